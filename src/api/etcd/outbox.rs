//! The messages that the node sends in one call. Sending waits for the client, so nothing queues.

use super::encoding::Answer;
use super::inbox::{PREFIX, within};
use super::status::{CLIENT_GONE, OUTCOME_UNKNOWN, Status};
use crate::api::budget;
use crate::api::listener::WRITE_TIMEOUT;
use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use hyper::http::header::CONTENT_TYPE;
use hyper::http::{HeaderMap, HeaderName, HeaderValue, Response};
use metrics::Counter;
use paxos_runtime::telemetry::log_throttle;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use std::future::poll_fn;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::spawn_blocking;
use tokio::time::Instant;

/// Messages up to this size, in bytes, don't count towards the [`budget`]. It is low, since a
/// connection may have many under way.
const SMALL_BYTES: usize = 2 << 10;
/// What is percent-encoded in the text of an error.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

static SENT_BYTES: LazyLock<Counter> = LazyLock::new(|| metrics::counter!("paxos_http_sent_bytes_total"));

/// From this size on, in bytes, encoding a message would delay other clients by milliseconds.
const LARGE_BYTES: usize = 2 << 20;
/// One permit for each large message that may be encoded at a time.
static ENCODERS: Semaphore = Semaphore::const_new(2);

enum Form {
    Protobuf,
    /// With the texts before and after it.
    Json(&'static str, &'static str),
}

impl Form {
    /// `None` if there is no memory for it. `length` is its size in protobuf.
    fn encode(self, message: impl Answer, length: usize) -> Option<Bytes> {
        let Form::Json(before, after) = self else {
            return budget::within(PREFIX + length, SMALL_BYTES, || {
                let mut bytes = Vec::with_capacity(PREFIX + length);
                write_prefix(length, &mut bytes);
                message.write_protobuf(&mut bytes);
                bytes
            });
        };
        let mut json = before.to_owned();
        message.into_json(&mut json);
        json.push_str(after);
        budget::within(json.len(), SMALL_BYTES, || json.into_bytes())
    }
}

fn write_prefix(length: usize, to: &mut Vec<u8>) {
    to.push(0);
    to.extend((length as u32).to_be_bytes());
}

/// Runs `encode` on a thread that may block.
async fn apart(encode: Box<dyn FnOnce() -> Option<Bytes> + Send>) -> Option<Bytes> {
    let permit = ENCODERS.acquire().await.ok()?;
    let encoded = spawn_blocking(move || {
        let _permit = permit;
        encode()
    });
    encoded.await.ok()?
}

pub(super) enum Outbox {
    Grpc(Mutex<GrpcResponse>),
    Gateway { lines: mpsc::Sender<Result<Bytes, Status>>, is_stream: bool },
}

/// The sending half of a stream of HTTP/2.
pub(super) struct GrpcResponse {
    head: SendResponse<Bytes>,
    /// Once the head is sent.
    body: Option<SendStream<Bytes>>,
}

fn head(mut headers: HeaderMap) -> Response<()> {
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    let mut response = Response::new(());
    *response.headers_mut() = headers;
    response
}

impl GrpcResponse {
    fn body(&mut self) -> Result<&mut SendStream<Bytes>, Status> {
        let body = match self.body.take() {
            Some(body) => body,
            None => self.head.send_response(head(HeaderMap::new()), false).map_err(|_| CLIENT_GONE)?,
        };
        Ok(self.body.insert(body))
    }

    /// Sends as much of `bytes` as the client has room for, and at least one.
    fn poll_send(&mut self, cx: &mut Context<'_>, bytes: &mut Bytes) -> Poll<Result<(), Status>> {
        let body = self.body()?;
        body.reserve_capacity(bytes.len());
        while body.capacity() == 0 {
            ready!(body.poll_capacity(cx)).and_then(Result::ok).ok_or(CLIENT_GONE)?;
        }
        let part = bytes.split_to(body.capacity().min(bytes.len()));
        Poll::Ready(body.send_data(part, false).map_err(|_| CLIENT_GONE))
    }

    fn finish(&mut self, result: &Result<(), Status>) {
        let mut trailers = HeaderMap::new();
        let code = result.as_ref().map_or_else(|error| (error.code as u16).into(), |()| HeaderValue::from_static("0"));
        trailers.insert(const { HeaderName::from_static("grpc-status") }, code);
        if let Err(error) = result
            && let Ok(message) = utf8_percent_encode(&error.message, ESCAPED).to_string().try_into()
        {
            trailers.insert("grpc-message", message);
        }
        // Either fails only if the client is gone.
        let _ = match &mut self.body {
            Some(body) => body.send_trailers(trailers),
            None => self.head.send_response(head(trailers), true).map(drop),
        };
    }
}

fn lock(response: &Mutex<GrpcResponse>) -> MutexGuard<'_, GrpcResponse> {
    response.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Outbox {
    pub(super) fn of_grpc(head: SendResponse<Bytes>) -> Outbox {
        Outbox::Grpc(Mutex::new(GrpcResponse { head, body: None }))
    }

    /// Tells the client that its stream is accepted. Some wait for that before they send.
    pub(super) fn open(&self) -> Result<(), Status> {
        if let Outbox::Grpc(response) = self { lock(response).body().map(drop) } else { Ok(()) }
    }

    pub(super) async fn send(&self, message: impl Answer) -> Result<(), Status> {
        let length = message.protobuf_len();
        let form = match self {
            Outbox::Grpc(_) => Form::Protobuf,
            Outbox::Gateway { is_stream: false, .. } => Form::Json("", ""),
            Outbox::Gateway { is_stream: true, .. } => Form::Json("{\"result\":", "}\n"),
        };
        let encode = move || form.encode(message, length);
        let encoded = if length < LARGE_BYTES { encode() } else { apart(Box::new(encode)).await };
        self.send_bytes(encoded).await
    }

    /// Sends a message for each of `heads`, which all end with the encoded `fields`. They share
    /// their frames, and so their system calls. Only for gRPC.
    pub(super) async fn send_each(&self, heads: &[impl Answer], fields: &[u8]) -> Result<(), Status> {
        let length = heads.iter().map(|head| PREFIX + head.protobuf_len() + fields.len()).sum();
        let encoded = budget::within(length, SMALL_BYTES, || {
            let mut bytes = Vec::with_capacity(length);
            for head in heads {
                write_prefix(head.protobuf_len() + fields.len(), &mut bytes);
                head.write_protobuf(&mut bytes);
                bytes.extend_from_slice(fields);
            }
            bytes
        });
        self.send_bytes(encoded).await
    }

    async fn send_bytes(&self, encoded: Option<Bytes>) -> Result<(), Status> {
        let Some(mut bytes) = encoded else {
            log_throttle::warn("no memory for an answer", "answers", "clients have not read earlier ones");
            // After this, clients repeat a read and resume a watch, and don't repeat a write.
            return Err(OUTCOME_UNKNOWN);
        };
        SENT_BYTES.increment(bytes.len() as u64);
        let response = match self {
            Outbox::Grpc(response) => response,
            Outbox::Gateway { lines, .. } => return lines.send(Ok(bytes)).await.map_err(|_| CLIENT_GONE),
        };
        while !bytes.is_empty() {
            let sending = poll_fn(|cx| lock(response).poll_send(cx, &mut bytes));
            let Some(sent) = within(|| Instant::now() + WRITE_TIMEOUT, sending).await else {
                // No status can follow half a message. After this code, clients resume a watch.
                lock(response).body()?.send_reset(Reason::INTERNAL_ERROR);
                return Err(CLIENT_GONE);
            };
            sent?;
        }
        Ok(())
    }

    /// Resolves when the client has given up the call.
    pub(super) async fn closed(&self) {
        match self {
            Outbox::Grpc(response) => {
                let reset = |cx: &mut Context<'_>| match &mut *lock(response) {
                    GrpcResponse { body: Some(body), .. } => body.poll_reset(cx),
                    GrpcResponse { head, .. } => head.poll_reset(cx),
                };
                let _ = poll_fn(reset).await;
            }
            Outbox::Gateway { lines, .. } => lines.closed().await,
        }
    }

    /// Ends the call.
    pub(super) async fn finish(self, result: Result<(), Status>) {
        match (self, result) {
            (Outbox::Grpc(response), result) => lock(&response).finish(&result),
            (Outbox::Gateway { lines, .. }, Err(error)) => drop(lines.send(Err(error)).await),
            (Outbox::Gateway { .. }, Ok(())) => {}
        }
    }
}
