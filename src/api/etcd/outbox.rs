//! The messages that the node sends in one call. Sending waits for the client, so nothing queues.

use super::encoding::{Answer, Form};
use super::inbox::PREFIX;
use super::response_stream::ResponseStream;
use super::slow_reader::for_any_reader;
use super::status::{CLIENT_GONE, Code, STALLED, Status};
use crate::api::body::{Body, CHUNK_BYTES};
use crate::api::shares::Share;
use crate::service::Service;
use hyper::http::header::CONTENT_TYPE;
use hyper::http::{HeaderMap, HeaderName, HeaderValue, Response};
use metrics::Counter;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use std::sync::{Arc, LazyLock};
use tokio::sync::mpsc;

/// The largest message that clients of gRPC take, in bytes. It is etcd's limit, too.
const MESSAGE_MAX: usize = i32::MAX as usize;
/// What is percent-encoded in the text of an error.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

static SENT_BYTES: LazyLock<Counter> = LazyLock::new(|| metrics::counter!("paxos_http_sent_bytes_total"));

pub(super) struct Outbox {
    pub(super) sink: Sink,
    pub(super) service: Arc<Service>,
    pub(super) share: Arc<Share>,
}

pub(super) enum Sink {
    Grpc(ResponseStream),
    Gateway { lines: mpsc::Sender<Result<Body, Status>>, is_stream: bool },
}

fn head(mut headers: HeaderMap) -> Response<()> {
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    let mut response = Response::new(());
    *response.headers_mut() = headers;
    response
}

fn trailers(result: &Result<(), Status>) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    let code = result.as_ref().map_or_else(|error| (error.code as u16).into(), |()| HeaderValue::from_static("0"));
    trailers.insert(const { HeaderName::from_static("grpc-status") }, code);
    if let Err(error) = result
        && let Ok(message) = utf8_percent_encode(&error.message, ESCAPED).to_string().try_into()
    {
        trailers.insert("grpc-message", message);
    }
    trailers
}

/// Appends `message` with gRPC's prefix: that it is not compressed, and its length.
pub(super) fn append_framed(message: Body, to: &mut Body) {
    to.end.push(0);
    to.end.extend((message.len() as u32).to_be_bytes());
    to.append(message);
}

impl Outbox {
    pub(super) fn form(&self) -> Form {
        if let Sink::Grpc(_) = &self.sink { Form::Protobuf } else { Form::Json }
    }

    /// Tells the client that its stream is accepted. Some wait for that before they send.
    pub(super) fn open(&self) -> Result<(), Status> {
        if let Sink::Grpc(stream) = &self.sink { stream.open(|| head(HeaderMap::new())) } else { Ok(()) }
    }

    pub(super) async fn send(&self, message: impl Answer) -> Result<(), Status> {
        self.send_each([message.encode(self.form()).await]).await
    }

    /// Sends encoded `messages`. In gRPC small ones share their frames, and so their system calls.
    pub(super) async fn send_each(&self, messages: impl IntoIterator<Item = Body>) -> Result<(), Status> {
        let mut messages = messages.into_iter().peekable();
        let mut all = Body::default();
        while let Some(message) = messages.next() {
            if let Sink::Gateway { lines, is_stream } = &self.sink {
                let mut line = Body::default();
                line.text(if *is_stream { "{\"result\":" } else { "" });
                line.append(message);
                line.text(if *is_stream { "}\n" } else { "" });
                // Base64 adds a third. The gateway measures a single answer itself.
                let bytes = line.len() / 3 * 4;
                let line = if *is_stream { for_any_reader(line, bytes, &self.service, &self.share) } else { line };
                lines.send(Ok(line)).await.map_err(|_| CLIENT_GONE)?;
                continue;
            }
            let length = message.len();
            if length > MESSAGE_MAX {
                let why = format!("grpc: trying to send message larger than max ({length} vs. {MESSAGE_MAX})");
                return Err(Code::ResourceExhausted.because(why));
            }
            // Those that follow are about as long.
            let each = PREFIX + message.end.len();
            let count = 1 + messages.size_hint().0;
            all.end.reserve(if all.is_empty() { each.saturating_mul(count).min(CHUNK_BYTES + each) } else { each });
            append_framed(message, &mut all);
            if all.len() >= CHUNK_BYTES || messages.peek().is_none() {
                self.send_framed(std::mem::take(&mut all)).await?;
            }
        }
        Ok(())
    }

    /// Sends messages of gRPC that have their prefixes already: see [`append_framed`].
    pub(super) async fn send_framed(&self, messages: Body) -> Result<(), Status> {
        let Sink::Grpc(stream) = &self.sink else {
            return Err(Code::Unimplemented.of("only gRPC has this call"));
        };
        let bytes = messages.len();
        SENT_BYTES.increment(bytes as u64);
        self.open()?;
        stream.send(for_any_reader(messages, bytes, &self.service, &self.share)).await
    }

    /// The result of a call that is given up, perhaps in the middle of a message.
    pub(super) fn break_off(&self) -> Status {
        if let Sink::Grpc(stream) = &self.sink { stream.reset() } else { STALLED }
    }

    /// Resolves when the client has given up the call.
    pub(super) async fn closed(&self) {
        match &self.sink {
            Sink::Grpc(stream) => stream.closed().await,
            Sink::Gateway { lines, .. } => lines.closed().await,
        }
    }

    /// Ends the call.
    pub(super) async fn finish(self, result: Result<(), Status>) {
        match (self.sink, result) {
            (Sink::Grpc(stream), result) => stream.finish(Some(trailers(&result)), head),
            (Sink::Gateway { lines, .. }, Err(error)) => drop(lines.send(Err(error)).await),
            (Sink::Gateway { .. }, Ok(())) => {}
        }
    }
}
