//! A minimal gRPC client. It reports whether a failed call may have reached the node.

use super::protobuf::Message;
use bytes::{Buf, Bytes, BytesMut};
use h2::client::{Builder, ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use hyper::http::{HeaderMap, Request};
use paxos_runtime::host::{self, Stream};
use percent_encoding::percent_decode;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

pub const PUT: &str = "/etcdserverpb.KV/Put";
pub const RANGE: &str = "/etcdserverpb.KV/Range";
pub const DELETE_RANGE: &str = "/etcdserverpb.KV/DeleteRange";
pub const TXN: &str = "/etcdserverpb.KV/Txn";
pub const LEASE_GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
pub const LEASE_KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
pub const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// gRPC's status codes.
pub mod code {
    pub const OK: u32 = 0;
    pub const DEADLINE_EXCEEDED: u32 = 4;
    pub const PERMISSION_DENIED: u32 = 7;
    pub const RESOURCE_EXHAUSTED: u32 = 8;
    pub const INTERNAL: u32 = 13;
    pub const UNAVAILABLE: u32 = 14;
    pub const UNAUTHENTICATED: u32 = 16;
}

/// The flow-control window of a connection and of each stream, in bytes.
const WINDOW_BYTES: u32 = 4 << 20;

/// Returns the first key after all that begin with `prefix`.
pub fn prefix_end(prefix: &str) -> Vec<u8> {
    let mut end = prefix.as_bytes().to_vec();
    *end.last_mut().expect("the prefix is not empty") += 1;
    end
}

/// Where a call goes, and on whose behalf.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    pub to: SocketAddr,
    pub path: &'a str,
    pub token: Option<&'a str>,
    /// The limit for a whole unary call, and for opening a stream.
    pub timeout: Duration,
}

/// Why a call has no response, or no further one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// There was no connection, so the request was not carried out.
    NotSent,
    /// The connection broke or the time ran out. The node may have carried out the request.
    Lost,
    /// The node ended the call with this status.
    Status { code: u32, message: String },
}

impl Failure {
    /// Whether a write that failed in this way may have been applied: see "Errors and deadlines" in
    /// `docs/reference/etcd.md`.
    pub fn is_outcome_unknown(&self) -> bool {
        match self {
            Failure::NotSent => false,
            Failure::Lost => true,
            Failure::Status { code, message } => {
                [code::DEADLINE_EXCEEDED, code::INTERNAL].contains(code) || message == "etcdserver: request timed out"
            }
        }
    }

    /// Whether faults, load or a lack of space explain this failure.
    pub fn is_temporary(&self) -> bool {
        let codes = [code::UNAVAILABLE, code::DEADLINE_EXCEEDED, code::RESOURCE_EXHAUSTED];
        matches!(self, Failure::NotSent | Failure::Lost) || codes.into_iter().any(|code| self.has_code(code))
    }

    pub fn has_code(&self, wanted: u32) -> bool {
        matches!(self, Failure::Status { code, .. } if *code == wanted)
    }

    /// Whether the node's message contains `words`.
    pub fn says(&self, words: &str) -> bool {
        matches!(self, Failure::Status { message, .. } if message.contains(words))
    }
}

/// One client's connections, by the address of the node.
#[derive(Clone, Default)]
pub struct Connections(BTreeMap<SocketAddr, SendRequest<Bytes>>);

impl Connections {
    /// Makes a call with one request and one response.
    pub async fn unary(&mut self, call: Call<'_>, request: Message) -> Result<Message, Failure> {
        let deadline = Instant::now() + call.timeout;
        let mut stream = self.begin(call, Some(call.timeout)).await?;
        stream.send(request);
        stream.close_sending();
        let response = timeout_at(deadline, stream.next()).await.unwrap_or(Err(Failure::Lost));
        if response == Err(Failure::Lost) {
            // The node's machine may have lost power, in which case the connection is dead.
            self.0.remove(&call.to);
        }
        response
    }

    pub fn close(&mut self, to: SocketAddr) {
        self.0.remove(&to);
    }

    /// Opens a streaming call without a deadline.
    pub async fn open(&mut self, call: Call<'_>) -> Result<CallStream, Failure> {
        self.begin(call, None).await
    }

    async fn begin(&mut self, call: Call<'_>, deadline: Option<Duration>) -> Result<CallStream, Failure> {
        let mut request = Request::post(format!("http://{}{}", call.to, call.path));
        request = request.header("content-type", "application/grpc");
        if let Some(token) = call.token {
            request = request.header("token", token);
        }
        if let Some(time) = deadline {
            request = request.header("grpc-timeout", format!("{}m", time.as_millis().max(1)));
        }
        let request = request.body(()).expect("the request is well-formed");
        let connection = timeout(call.timeout, self.connect(call.to)).await.ok().flatten();
        let (head, sent) =
            connection.and_then(|mut it| it.send_request(request, false).ok()).ok_or(Failure::NotSent)?;
        Ok(CallStream { head: Some(head), sent, body: None, buffer: BytesMut::new() })
    }

    /// Returns the connection to `to`. Opens one if there is none, or if it has broken.
    pub async fn connect(&mut self, to: SocketAddr) -> Option<SendRequest<Bytes>> {
        let known = match self.0.remove(&to) {
            Some(connection) => connection.ready().await.ok(),
            None => None,
        };
        let connection = match known {
            Some(connection) => connection,
            None => {
                let mut builder = Builder::new();
                builder.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
                let (connection, driver) = builder.handshake(Stream::connect(to).await.ok()?).await.ok()?;
                host::spawn(driver);
                connection.ready().await.ok()?
            }
        };
        self.0.insert(to, connection.clone());
        Some(connection)
    }
}

/// An open call. Dropping it cancels the call.
pub struct CallStream {
    head: Option<ResponseFuture>,
    sent: SendStream<Bytes>,
    body: Option<RecvStream>,
    buffer: BytesMut,
}

fn status_in(headers: &HeaderMap) -> Option<Failure> {
    let text = |name| headers.get(name).map(|value| percent_decode(value.as_bytes()).decode_utf8_lossy().into_owned());
    Some(Failure::Status {
        code: text("grpc-status")?.parse().ok()?,
        message: text("grpc-message").unwrap_or_default(),
    })
}

impl CallStream {
    /// Sends `message`. If that fails, [`CallStream::next`] says why.
    pub fn send(&mut self, message: Message) {
        let framed = [&[0], &(message.0.len() as u32).to_be_bytes()[..], &message.0].concat();
        let _ = self.sent.send_data(framed.into(), false);
    }

    /// Tells the node that no request follows.
    pub fn close_sending(&mut self) {
        let _ = self.sent.send_data(Bytes::new(), true);
    }

    /// Returns the next response. A call that has ended well fails with the status [`code::OK`].
    /// No response is lost if the future is dropped.
    pub async fn next(&mut self) -> Result<Message, Failure> {
        if let Some(head) = &mut self.head {
            let head = head.await;
            self.head = None;
            let (head, body) = head.map_err(|_| Failure::Lost)?.into_parts();
            status_in(&head.headers).map_or(Ok(()), Err)?;
            self.body = Some(body);
        }
        let body = self.body.as_mut().ok_or(Failure::Lost)?;
        loop {
            let length = self.buffer.get(1..5).map(|mut length| length.get_u32() as usize + 5);
            if let Some(length) = length.filter(|length| *length <= self.buffer.len()) {
                return Ok(Message(self.buffer.split_to(length)[5..].into()));
            }
            let Some(data) = body.data().await.transpose().map_err(|_| Failure::Lost)? else {
                let trailers = body.trailers().await.ok().flatten();
                return Err(trailers.as_ref().and_then(status_in).unwrap_or(Failure::Lost));
            };
            let _ = body.flow_control().release_capacity(data.len());
            self.buffer.extend(data);
        }
    }
}
