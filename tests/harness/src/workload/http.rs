//! Sends HTTP/1.1 requests to nodes. If no answer arrives, reports whether the request may have
//! reached the node.
//!
//! Each request has a connection of its own, and is never repeated without the caller's knowledge.

use paxos_runtime::host::Stream;
use serde_json::Value;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::{Instant, timeout_at};

/// A client waits this much longer than the node may take. After that it takes the node to be down.
const CLIENT_GRACE: Duration = Duration::from_millis(700);
/// The largest answer that a client reads, in bytes.
const ANSWER_BYTES_MAX: u64 = 64 << 20;

/// An HTTP request, without its address and headers.
#[derive(Clone, Copy, Debug)]
pub struct HttpRequest<'a> {
    method: &'a str,
    path: &'a str,
    body: &'a str,
}

impl<'a> HttpRequest<'a> {
    pub fn new(method: &'a str, path: &'a str, body: &'a str) -> HttpRequest<'a> {
        HttpRequest { method, path, body }
    }
}

/// The two timeouts of a request.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// How long the node may take, in milliseconds.
    pub server_ms: u64,
    /// How long the client waits for the answer.
    pub client: Duration,
}

/// A node's answer to a request.
pub struct HttpResponse {
    pub status: u16,
    /// The value of the header `paxos-revision`.
    pub revision: Option<i64>,
    pub body: Value,
}

/// The outcome of one attempt to send a request.
#[derive(Debug)]
pub enum Attempt {
    Answer(u16, Value),
    /// No node took the request, so it was not carried out.
    NotSent,
    /// No answer arrived. The node may have carried out the request.
    Lost,
}

/// How long a client waits for a request that the node may take `ms` milliseconds for.
pub fn client_timeout(ms: u64) -> Duration {
    Duration::from_millis(ms) + CLIENT_GRACE
}

/// The answer to a request, with its body still to be read.
struct OpenResponse {
    status: u16,
    revision: Option<i64>,
    /// The length of the body that is still unread. `None` if the body comes in chunks.
    remaining: Option<usize>,
    stream: BufReader<tokio::io::Take<Stream>>,
}

impl OpenResponse {
    async fn read_head(stream: Stream) -> io::Result<OpenResponse> {
        let stream = BufReader::new(stream.take(ANSWER_BYTES_MAX));
        let mut response = OpenResponse { status: 0, revision: None, remaining: None, stream };
        let status_line = response.read_line().await?;
        response.status = status_line.split(' ').nth(1).and_then(|it| it.parse().ok()).ok_or_else(invalid)?;
        // This status has neither a body nor a length.
        response.remaining = (response.status == 304).then_some(0);
        while let Some((name, value)) = response.read_line().await?.split_once(": ") {
            match &*name.to_lowercase() {
                "content-length" => response.remaining = value.parse().ok(),
                "paxos-revision" => response.revision = value.parse().ok(),
                _ => {}
            }
        }
        Ok(response)
    }

    async fn read_line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        self.stream.read_line(&mut line).await?;
        line.strip_suffix("\r\n").map(str::to_owned).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    /// Appends the next part of the body to `body`. Returns false at the end of the body.
    async fn read_part(&mut self, body: &mut Vec<u8>) -> io::Result<bool> {
        let length = match &mut self.remaining {
            Some(remaining) => std::mem::take(remaining),
            None => usize::from_str_radix(&self.read_line().await?, 16).map_err(|_| invalid())?,
        };
        let before = body.len();
        body.resize(before + length, 0);
        self.stream.read_exact(&mut body[before..]).await?;
        if self.remaining.is_none() {
            self.read_line().await?;
        }
        Ok(length > 0)
    }

    /// Calls `handle` with each whole line of the body, while that returns true. Fails if the body
    /// breaks off.
    async fn for_each_line(&mut self, mut handle: impl FnMut(&str) -> bool) -> io::Result<()> {
        let mut unhandled = Vec::new();
        while self.read_part(&mut unhandled).await? {
            let whole = unhandled.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
            if !String::from_utf8_lossy(&unhandled[..whole]).lines().all(&mut handle) {
                return Ok(());
            }
            unhandled.drain(..whole);
        }
        if !unhandled.is_empty() {
            handle(&String::from_utf8_lossy(&unhandled));
        }
        Ok(())
    }
}

fn invalid() -> io::Error {
    io::ErrorKind::InvalidData.into()
}

/// Sends requests in the name of one user.
#[derive(Default)]
pub struct Sender {
    token: Option<String>,
}

impl Sender {
    /// Sends in the name of the user who has `token`.
    pub fn with_token(token: Option<&str>) -> Sender {
        Sender { token: token.map(str::to_owned) }
    }

    pub fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    /// Sends a request, and reads the head of its answer. The node may take `server_ms`.
    async fn open(
        &self,
        to: SocketAddr,
        HttpRequest { method, path, body }: HttpRequest<'_>,
        headers: &[(&str, String)],
        server_ms: u64,
        deadline: Instant,
    ) -> Result<OpenResponse, Attempt> {
        let join = if path.contains('?') { '&' } else { '?' };
        let mut request = format!("{method} {path}{join}timeout_ms={server_ms} HTTP/1.1\r\nhost: {to}\r\n");
        request.extend(headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")));
        request.extend(self.token.iter().map(|token| format!("authorization: Bearer {token}\r\n")));
        request += &format!("content-length: {}\r\n\r\n{body}", body.len());
        let Ok(Ok(mut stream)) = timeout_at(deadline, Stream::connect(to)).await else { return Err(Attempt::NotSent) };
        let exchange = async {
            stream.write_all(request.as_bytes()).await?;
            OpenResponse::read_head(stream).await
        };
        timeout_at(deadline, exchange).await.ok().and_then(Result::ok).ok_or(Attempt::Lost)
    }

    pub async fn send(&self, to: SocketAddr, what: HttpRequest<'_>, headers: &[(&str, String)], ms: u64) -> Attempt {
        self.send_and_wait(to, what, headers, Timeouts { server_ms: ms, client: client_timeout(ms) }).await
    }

    /// Like [`Sender::send`], but with an explicit client-side timeout, which may be shorter than
    /// the node's.
    pub async fn send_and_wait(
        &self,
        to: SocketAddr,
        what: HttpRequest<'_>,
        headers: &[(&str, String)],
        timeouts: Timeouts,
    ) -> Attempt {
        let answer = self.exchange(to, what, headers, timeouts).await;
        answer.map_or_else(|attempt| attempt, |HttpResponse { status, body, .. }| Attempt::Answer(status, body))
    }

    /// Like [`Sender::send_and_wait`], but also returns the revision of the answer.
    pub async fn exchange(
        &self,
        to: SocketAddr,
        what: HttpRequest<'_>,
        headers: &[(&str, String)],
        timeouts: Timeouts,
    ) -> Result<HttpResponse, Attempt> {
        let deadline = Instant::now() + timeouts.client;
        let mut response = self.open(to, what, headers, timeouts.server_ms, deadline).await?;
        let mut bytes = Vec::new();
        let read_body = async {
            while response.read_part(&mut bytes).await? {}
            io::Result::Ok(())
        };
        timeout_at(deadline, read_body).await.ok().and_then(Result::ok).ok_or(Attempt::Lost)?;
        let body = serde_json::from_slice(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into());
        Ok(HttpResponse { status: response.status, revision: response.revision, body })
    }

    pub async fn get(&self, to: SocketAddr, path: &str, ms: u64) -> Option<Value> {
        match self.send(to, HttpRequest::new("GET", path, ""), &[], ms).await {
            Attempt::Answer(200, body) => Some(body),
            _ => None,
        }
    }

    /// Calls `line` with the status and each line of the answer to `request`, until it returns
    /// false, the answer ends or breaks off, or `wait` has passed.
    pub async fn stream(
        &self,
        to: SocketAddr,
        request: HttpRequest<'_>,
        wait: Duration,
        mut line: impl FnMut(u16, &str) -> bool,
    ) {
        let deadline = Instant::now() + wait;
        if let Ok(mut response) = self.open(to, request, &[], wait.as_millis() as u64, deadline).await {
            let status = response.status;
            let _ = timeout_at(deadline, response.for_each_line(|text| line(status, text))).await;
        }
    }

    /// Calls `line` with each line of the answer to a `GET`. Returns whether the status was 200 and
    /// the whole answer arrived.
    pub async fn lines(&self, to: SocketAddr, path: &str, ms: u64, line: impl FnMut(&str)) -> bool {
        self.status_of_lines(to, path, ms, line).await == Some(200)
    }

    /// Like [`Sender::lines`], for a backup in the newest format that the cluster has.
    pub async fn backup_lines(&self, to: SocketAddr, ms: u64, mut line: impl FnMut(&str)) -> bool {
        match self.status_of_lines(to, "/backup?format=2", ms, &mut line).await {
            // The node does not know the parameter, or its feature level is too low.
            Some(400 | 403) => self.lines(to, "/backup", ms, line).await,
            status => status == Some(200),
        }
    }

    /// Returns the status of the answer to a `GET`. If that is 200, calls `line` with each line,
    /// and returns `None` unless the whole answer arrives.
    async fn status_of_lines(&self, to: SocketAddr, path: &str, ms: u64, mut line: impl FnMut(&str)) -> Option<u16> {
        let deadline = Instant::now() + client_timeout(ms);
        let mut response = self.open(to, HttpRequest::new("GET", path, ""), &[], ms, deadline).await.ok()?;
        if response.status == 200 {
            let read_all = response.for_each_line(|text| {
                line(text);
                true
            });
            timeout_at(deadline, read_all).await.ok()?.ok()?;
        }
        Some(response.status)
    }
}
