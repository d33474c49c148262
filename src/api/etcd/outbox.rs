//! Sends the response messages of one call. Sending waits until the client is ready, so messages
//! never accumulate in memory.

use super::encoding::{EncodeResponse, WireFormat};
use super::inbox::GRPC_PREFIX_BYTES;
use super::response_stream::ResponseStream;
use super::slow_reader::guard_against_slow_reader;
use super::status::{CLIENT_GONE, CLIENT_STALLED, Code, Status};
use crate::api::body::{CHUNK_BYTES, ResponseBody};
use crate::api::shares::ConnectionMemoryShare;
use crate::service::Service;
use hyper::http::header::CONTENT_TYPE;
use hyper::http::{HeaderMap, HeaderName, HeaderValue, Response};
use metrics::Counter;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use std::sync::{Arc, LazyLock};
use tokio::sync::mpsc;

/// The largest message that gRPC clients accept, in bytes. etcd has the same limit.
const RESPONSE_MESSAGE_BYTES_MAX: usize = i32::MAX as usize;
/// The characters that are percent-encoded in the trailer `grpc-message`.
const GRPC_MESSAGE_ESCAPE_SET: &AsciiSet = &CONTROLS.add(b'%');

static SENT_BYTES_COUNTER: LazyLock<Counter> = LazyLock::new(|| metrics::counter!("paxos_http_sent_bytes_total"));

/// Sends the response messages of one call, over gRPC or the JSON gateway.
pub(super) struct ResponseSender {
    pub(super) sink: ResponseSink,
    pub(super) service: Arc<Service>,
    pub(super) share: Arc<ConnectionMemoryShare>,
}

/// The transport to which the responses are written.
pub(super) enum ResponseSink {
    Grpc(ResponseStream),
    Gateway { lines: mpsc::Sender<Result<ResponseBody, Status>>, is_stream: bool },
}

fn grpc_response_head(mut headers: HeaderMap) -> Response<()> {
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    let mut response = Response::new(());
    *response.headers_mut() = headers;
    response
}

fn grpc_trailers(result: &Result<(), Status>) -> HeaderMap {
    let mut grpc_trailers = HeaderMap::new();
    let code = result.as_ref().map_or_else(|error| (error.code as u16).into(), |()| HeaderValue::from_static("0"));
    grpc_trailers.insert(const { HeaderName::from_static("grpc-status") }, code);
    if let Err(error) = result
        && let Ok(message) = utf8_percent_encode(&error.message, GRPC_MESSAGE_ESCAPE_SET).to_string().try_into()
    {
        grpc_trailers.insert("grpc-message", message);
    }
    grpc_trailers
}

/// Appends `message` with gRPC's prefix: a zero compression flag, and the length.
pub(super) fn append_length_prefixed_message(message: ResponseBody, to: &mut ResponseBody) {
    to.tail.push(0);
    to.tail.extend((message.len() as u32).to_be_bytes());
    to.append(message);
}

impl ResponseSender {
    pub(super) fn format(&self) -> WireFormat {
        if let ResponseSink::Grpc(_) = &self.sink { WireFormat::Protobuf } else { WireFormat::Json }
    }

    /// Sends the response headers, which tell the client that its stream is accepted. Some clients
    /// send no request until they have received these headers.
    pub(super) fn send_headers(&self) -> Result<(), Status> {
        if let ResponseSink::Grpc(stream) = &self.sink {
            stream.send_headers(|| grpc_response_head(HeaderMap::new()))
        } else {
            Ok(())
        }
    }

    pub(super) async fn send(&self, message: impl EncodeResponse) -> Result<(), Status> {
        self.send_encoded_messages([message.encode(self.format()).await]).await
    }

    /// Sends encoded `messages`. Over gRPC, small messages are combined into one frame to save
    /// system calls.
    pub(super) async fn send_encoded_messages(
        &self,
        messages: impl IntoIterator<Item = ResponseBody>,
    ) -> Result<(), Status> {
        let mut messages = messages.into_iter().peekable();
        let mut all = ResponseBody::default();
        while let Some(message) = messages.next() {
            if let ResponseSink::Gateway { lines, is_stream } = &self.sink {
                let mut line = ResponseBody::default();
                line.push_str(if *is_stream { "{\"result\":" } else { "" });
                line.append(message);
                line.push_str(if *is_stream { "}\n" } else { "" });
                // Estimate the decoded size of a streamed JSON line, for memory accounting: base64
                // makes data a third longer. A unary response does not use this estimate, because
                // `gateway.rs` measures it exactly.
                let bytes = line.len() / 3 * 4;
                let line =
                    if *is_stream { guard_against_slow_reader(line, bytes, &self.service, &self.share) } else { line };
                lines.send(Ok(line)).await.map_err(|_| CLIENT_GONE)?;
                continue;
            }
            let length = message.len();
            if length > RESPONSE_MESSAGE_BYTES_MAX {
                let why =
                    format!("grpc: trying to send message larger than max ({length} vs. {RESPONSE_MESSAGE_BYTES_MAX})");
                return Err(Code::ResourceExhausted.with_message(why));
            }
            // Preallocate on the assumption that the remaining messages have about the same length.
            let each = GRPC_PREFIX_BYTES + message.tail.len();
            let count = 1 + messages.size_hint().0;
            all.tail.reserve(if all.is_empty() { each.saturating_mul(count).min(CHUNK_BYTES + each) } else { each });
            append_length_prefixed_message(message, &mut all);
            if all.len() >= CHUNK_BYTES || messages.peek().is_none() {
                self.send_length_prefixed_messages(std::mem::take(&mut all)).await?;
            }
        }
        Ok(())
    }

    /// Sends gRPC messages that [`append_length_prefixed_message`] has already prefixed with their
    /// lengths.
    pub(super) async fn send_length_prefixed_messages(&self, messages: ResponseBody) -> Result<(), Status> {
        let ResponseSink::Grpc(stream) = &self.sink else {
            return Err(Code::Unimplemented.with_static_message("this call is available only over gRPC"));
        };
        let bytes = messages.len();
        SENT_BYTES_COUNTER.increment(bytes as u64);
        self.send_headers()?;
        stream.send(guard_against_slow_reader(messages, bytes, &self.service, &self.share)).await
    }

    /// Aborts the gRPC call, even if a response message is only partly sent. Returns the error that
    /// the call's handler should return.
    pub(super) fn abort(&self) -> Status {
        if let ResponseSink::Grpc(stream) = &self.sink { stream.reset() } else { CLIENT_STALLED }
    }

    /// Resolves when the client has canceled the call or disconnected.
    pub(super) async fn closed(&self) {
        match &self.sink {
            ResponseSink::Grpc(stream) => stream.closed().await,
            ResponseSink::Gateway { lines, .. } => lines.closed().await,
        }
    }

    /// Ends the call, and reports `result` to the client.
    pub(super) async fn finish(self, result: Result<(), Status>) {
        match (self.sink, result) {
            (ResponseSink::Grpc(stream), result) => stream.finish(Some(grpc_trailers(&result)), grpc_response_head),
            (ResponseSink::Gateway { lines, .. }, Err(error)) => drop(lines.send(Err(error)).await),
            (ResponseSink::Gateway { .. }, Ok(())) => {}
        }
    }
}
