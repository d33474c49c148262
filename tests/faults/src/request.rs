//! Sends HTTP requests to nodes. If no answer arrives, reports whether the request may have reached
//! the node.

use serde_json::Value;
use std::io::{self, BufRead, BufReader};
use std::net::SocketAddr;
use std::time::Duration;
use ureq::Agent;
use ureq::http::Request;

/// A client waits this much longer than the node may take. After that it takes the node to be down.
const CLIENT_GRACE: Duration = Duration::from_millis(700);
/// The largest answer that a client reads, in bytes.
const ANSWER_MAX: u64 = 64 << 20;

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
pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    /// The value of the header `paxos-revision`.
    pub(crate) revision: Option<i64>,
    pub(crate) body: Value,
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

/// Sends requests, each on a connection of its own. If connections were reused, the HTTP library
/// would resend some requests without the caller's knowledge.
pub struct Sender {
    agent: Agent,
    /// The value of the header `authorization`.
    authorization: Option<String>,
}

impl Default for Sender {
    fn default() -> Sender {
        Sender::with_token(None)
    }
}

impl Sender {
    /// Sends in the name of the user who has `token`.
    pub fn with_token(token: Option<&str>) -> Sender {
        let config = Agent::config_builder().http_status_as_error(false).proxy(None).max_idle_connections(0).build();
        Sender { agent: config.into(), authorization: token.map(|token| format!("Bearer {token}")) }
    }

    /// Sends a request, and passes the status, the revision and the body of the answer to `take`.
    fn run<T>(
        &self,
        to: SocketAddr,
        HttpRequest { method, path, body }: HttpRequest<'_>,
        headers: &[(&str, String)],
        Timeouts { server_ms: ms, client: wait }: Timeouts,
        take: impl FnOnce(u16, Option<i64>, &mut dyn BufRead) -> io::Result<T>,
    ) -> Result<T, Attempt> {
        let join = if path.contains('?') { '&' } else { '?' };
        let mut request = Request::builder().method(method).uri(format!("http://{to}{path}{join}timeout_ms={ms}"));
        for (name, value) in headers {
            request = request.header(*name, value);
        }
        if let Some(authorization) = &self.authorization {
            request = request.header("authorization", authorization);
        }
        let request = request.body(body.to_owned()).map_err(|_| Attempt::NotSent)?;
        let request = self.agent.configure_request(request).timeout_global(Some(wait)).build();
        let response = self.agent.run(request).map_err(|error| match error {
            ureq::Error::Io(error) if error.kind() == io::ErrorKind::ConnectionRefused => Attempt::NotSent,
            ureq::Error::ConnectionFailed => Attempt::NotSent,
            _ => Attempt::Lost,
        })?;
        let status = response.status().as_u16();
        let revision = response.headers().get("paxos-revision").and_then(|value| value.to_str().ok()?.parse().ok());
        let reader = response.into_body().into_with_config().limit(ANSWER_MAX).reader();
        take(status, revision, &mut BufReader::new(reader)).map_err(|_| Attempt::Lost)
    }

    pub fn send(&self, to: SocketAddr, what: HttpRequest<'_>, headers: &[(&str, String)], ms: u64) -> Attempt {
        self.send_and_wait(to, what, headers, Timeouts { server_ms: ms, client: client_timeout(ms) })
    }

    /// Like [`Sender::send`], but with an explicit client-side timeout, which may be shorter than
    /// the node's.
    pub fn send_and_wait(
        &self,
        to: SocketAddr,
        what: HttpRequest<'_>,
        headers: &[(&str, String)],
        timeouts: Timeouts,
    ) -> Attempt {
        let answer = self.exchange(to, what, headers, timeouts);
        answer.map_or_else(|attempt| attempt, |HttpResponse { status, body, .. }| Attempt::Answer(status, body))
    }

    /// Like [`Sender::send_and_wait`], but also returns the revision of the answer.
    pub(crate) fn exchange(
        &self,
        to: SocketAddr,
        what: HttpRequest<'_>,
        headers: &[(&str, String)],
        timeouts: Timeouts,
    ) -> Result<HttpResponse, Attempt> {
        self.run(to, what, headers, timeouts, |status, revision, from| {
            let mut text = String::new();
            from.read_to_string(&mut text)?;
            let body = serde_json::from_str(&text).unwrap_or(Value::String(text));
            Ok(HttpResponse { status, revision, body })
        })
    }

    /// Calls `line` with the status and each line of the answer to a `GET`, until it returns false,
    /// the answer ends or breaks off, or `wait` has passed.
    pub(crate) fn stream(&self, to: SocketAddr, path: &str, wait: Duration, mut line: impl FnMut(u16, &str) -> bool) {
        let _ = self.run(
            to,
            HttpRequest::new("GET", path, ""),
            &[],
            Timeouts { server_ms: wait.as_millis() as u64, client: wait },
            |status, _, from| {
                let mut text = String::new();
                // A stream that breaks off may end within a line.
                while from.read_line(&mut text)? > 0 && (status != 200 || text.ends_with('\n')) && line(status, &text) {
                    text.clear();
                }
                Ok(())
            },
        );
    }

    pub fn get(&self, to: SocketAddr, path: &str, ms: u64) -> Option<Value> {
        match self.send(to, HttpRequest::new("GET", path, ""), &[], ms) {
            Attempt::Answer(200, body) => Some(body),
            _ => None,
        }
    }

    /// Calls `line` with each line of the answer to a `GET`. Returns whether the status was 200 and
    /// the whole answer arrived.
    pub fn lines(&self, to: SocketAddr, path: &str, ms: u64, mut line: impl FnMut(&str)) -> bool {
        let taken = self.run(
            to,
            HttpRequest::new("GET", path, ""),
            &[],
            Timeouts { server_ms: ms, client: client_timeout(ms) },
            |status, _, from| {
                let mut text = String::new();
                while status == 200 && from.read_line(&mut text)? > 0 {
                    line(&text);
                    text.clear();
                }
                Ok(status)
            },
        );
        matches!(taken, Ok(200))
    }
}
