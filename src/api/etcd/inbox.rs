//! Receives and decodes the request messages of one call, within limits on their size, memory and
//! arrival time.

use super::encoding::{self, JsonScanner, Message};
use super::request_body::RequestBody;
use super::status::{Code, Status, TOO_MANY_REQUESTS};
use crate::api::listener::ConnectionActivity;
use crate::api::shares::{SMALL_REQUEST_BYTES_MAX, UploadReservation};
use crate::service::Service;
use bytes::{Buf, Bytes, BytesMut};
use flate2::read::GzDecoder;
use futures_util::future::OptionFuture;
use hyper::body::Body;
use metrics::Counter;
use paxos_store::RequestLimits;
use std::future::poll_fn;
use std::io::Read;
use std::pin::{Pin, pin};
use std::sync::{Arc, LazyLock};
use std::task::Poll;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// As in etcd, a message may exceed the request size limit by this many bytes.
const MESSAGE_OVERHEAD_BYTES: usize = 512 << 10;
/// The length of the prefix of a gRPC message, in bytes: a compression flag and the message length.
pub(super) const GRPC_PREFIX_BYTES: usize = 5;
/// How long an authorized client's large request may wait for memory before the client counts as
/// stalled. When memory is short, the node ends the calls of stalled clients.
const AUTHORIZED_UPLOAD_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// A client of etcd's API may take this many times as long per byte to send a large request as a
/// client of the native HTTP API.
const ETCD_UPLOAD_TIMEOUT_FACTOR: usize = 4;
/// The longest time that a unary call may wait in a queue before it runs. Once it runs, it may wait
/// as long again for the cluster's answer.
pub(super) const UNARY_CALL_QUEUE_WAIT_MAX: Duration = Duration::from_secs(120);
const RECEIVE_TIMED_OUT: Status =
    Code::Unavailable.with_static_message("the request did not arrive in time, and was not carried out");
static RECEIVED_BYTES_COUNTER: LazyLock<Counter> =
    LazyLock::new(|| metrics::counter!("paxos_http_received_bytes_total"));

/// A request body of either HTTP/1.1 or HTTP/2.
pub(in crate::api) type AnyBody = http_body_util::combinators::BoxBody<Bytes, String>;

/// The transport from which the bytes of the requests are read.
pub(super) enum RequestSource {
    Grpc { body: RequestBody, uses_gzip: bool },
    Gateway(AnyBody, JsonScanner),
}

/// Receives and decodes the request messages of one call, over gRPC or the JSON gateway.
pub(super) struct RequestReceiver {
    source: RequestSource,
    limits: RequestLimits,
    /// Received bytes that have not been decoded yet.
    buffer: BytesMut,
    service: Arc<Service>,
    activity: Arc<ConnectionActivity>,
    /// The memory reserved for a large message in `buffer`. It is kept until the message is
    /// answered.
    upload: Option<UploadReservation>,
    /// Whether the node expects more bytes from the client. This is false between two messages of a
    /// stream.
    expects_bytes: bool,
    /// When the node began to wait for the expected bytes.
    waiting_since: Option<Instant>,
    /// The client's deadline, if the call is unary and has one.
    pub(super) deadline: Option<Instant>,
    /// The total time that the request has spent in queues.
    pub(super) waited: Duration,
}

fn unreadable_request_error(why: String) -> Status {
    Code::InvalidArgument.with_message(format!("the request cannot be read: {why}"))
}

fn check_message_length(length: usize, max: usize) -> Result<usize, Status> {
    if length <= max {
        return Ok(length);
    }
    Err(Code::ResourceExhausted.with_message(format!("grpc: received message larger than max ({length} vs. {max})")))
}

/// Returns the result of `work`, or `None` if the future that `interrupt` creates resolves first.
/// `interrupt` is called only if `work` is not ready immediately, which usually avoids creating a
/// timer.
pub(super) async fn run_unless_interrupted<T, F: Future>(
    interrupt: impl FnOnce() -> F,
    work: impl Future<Output = T>,
) -> Option<T> {
    let mut work = pin!(work);
    match poll_fn(|cx| Poll::Ready(work.as_mut().poll(cx))).await {
        Poll::Ready(done) => Some(done),
        Poll::Pending => tokio::select! {
            biased;
            done = work => Some(done),
            _ = Box::pin(interrupt()) => None,
        },
    }
}

/// Returns the uncompressed length stated in the trailer of a gzip message.
fn gzip_uncompressed_length(compressed: &[u8]) -> usize {
    compressed.last_chunk().map_or(0, |length| u32::from_le_bytes(*length) as usize)
}

fn decompress(compressed: &[u8]) -> Result<Bytes, Status> {
    let length = gzip_uncompressed_length(compressed);
    let mut message = Vec::new();
    // Read at most one byte more than the stated length. The decoder itself checks the length only
    // at the end of the data.
    match GzDecoder::new(compressed).take(length as u64 + 1).read_to_end(&mut message) {
        Ok(read) if read == length => Ok(message.into()),
        Ok(_) => Err(unreadable_request_error("gzip: the decompressed length differs from the stated length".into())),
        Err(error) => Err(unreadable_request_error(format!("gzip: {error}"))),
    }
}

impl RequestSource {
    async fn next_chunk(&mut self) -> Result<Option<Bytes>, Status> {
        match self {
            RequestSource::Grpc { body, .. } => poll_fn(|_| body.poll_next()).await,
            RequestSource::Gateway(body, _) => {
                let frame = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await.transpose();
                Ok(frame.map_err(unreadable_request_error)?.map(|frame| frame.into_data().unwrap_or_default()))
            }
        }
    }
}

/// The prefix of a gRPC message.
struct GrpcPrefix {
    is_compressed: bool,
    /// The length of the message after the prefix, in bytes.
    length: usize,
}

impl RequestReceiver {
    pub(super) fn new(
        source: RequestSource,
        service: Arc<Service>,
        activity: Arc<ConnectionActivity>,
    ) -> RequestReceiver {
        let limits = service.request_limits();
        RequestReceiver {
            source,
            limits,
            buffer: BytesMut::new(),
            service,
            activity,
            upload: None,
            expects_bytes: true,
            waiting_since: None,
            deadline: None,
            waited: Duration::ZERO,
        }
    }

    /// Whether the client can add no further requests: it has closed its side of the gRPC stream
    /// or, at the JSON gateway, has fixed the body's length in advance.
    pub(super) fn has_ended(&self) -> bool {
        match &self.source {
            RequestSource::Grpc { body, .. } => body.has_ended(),
            RequestSource::Gateway(body, _) => body.size_hint().exact().is_some(),
        }
    }

    /// Returns the size that the client has announced for the first message, or 0 if it is unknown.
    pub(super) fn next_grpc_message_length(&self) -> usize {
        let bytes = match &self.source {
            RequestSource::Grpc { body, .. } => body.next_grpc_message_length(),
            RequestSource::Gateway(body, _) => body.size_hint().exact().map(|bytes| bytes as usize),
        };
        bytes.unwrap_or(0).min(self.message_bytes_max())
    }

    /// Waits for `permit`. While the request waits, it is included in the node's statistics of
    /// queued writes, with the size that `bytes` returns. Fails if the deadline passes or the node
    /// loses its leader.
    pub(super) async fn wait_for_permit_as_queued_write<T>(
        &mut self,
        bytes: impl FnOnce(&RequestReceiver) -> usize,
        permit: impl Future<Output = T>,
    ) -> Result<T, Status> {
        let inbox = &*self;
        let mut since = None;
        let end = || {
            let now = *since.insert(Instant::now());
            let queued = inbox.service.write_queues().track_queued_write(bytes(inbox));
            async move {
                let _queued = queued;
                let latest = now + UNARY_CALL_QUEUE_WAIT_MAX;
                let deadline = inbox.deadline.map_or(latest, |own| own.min(latest));
                let _ = timeout_at(deadline, inbox.service.leader.wait_until_leader_lost()).await;
                inbox.service.write_queues().count_refused_write();
            }
        };
        let permit = run_unless_interrupted(end, permit).await.ok_or(TOO_MANY_REQUESTS);
        self.waited += since.map_or(Duration::ZERO, |since| since.elapsed());
        permit
    }

    async fn reserve_upload_memory(&mut self, bytes: usize) -> Result<UploadReservation, Status> {
        let stalls = &self.activity.clone().stalls;
        let since =
            Instant::now() + if stalls.is_authorized() { AUTHORIZED_UPLOAD_GRACE_PERIOD } else { Duration::ZERO };
        run_unless_interrupted(
            || stalls.wait_until_call_evicted(since),
            self.wait_for_permit_as_queued_write(|_| bytes, stalls.share.reserve_upload(bytes)),
        )
        .await
        .ok_or(TOO_MANY_REQUESTS)?
    }

    /// Returns the maximum size of a request message in protobuf, in bytes. A request in JSON may
    /// be twice as large.
    fn message_bytes_max(&self) -> usize {
        self.limits.bytes + MESSAGE_OVERHEAD_BYTES
    }

    /// Returns the next message, or `None` at the end of the stream. This method is cancel safe.
    pub(super) async fn receive<M: Message>(&mut self) -> Result<Option<M>, Status> {
        loop {
            let needed = self.next_message_memory_bytes()?;
            if needed <= SMALL_REQUEST_BYTES_MAX {
                self.upload = None;
            } else if self.upload.as_ref().is_none_or(|upload| upload.bytes < needed) {
                self.upload = None;
                self.waiting_since = None;
                self.upload = Some(Box::pin(self.reserve_upload_memory(needed)).await?);
                self.buffer.reserve((GRPC_PREFIX_BYTES + needed).saturating_sub(self.buffer.len()));
            }
            if let Some(message) = self.decode_next()? {
                self.expects_bytes = false;
                self.waiting_since = None;
                return Ok(Some(message));
            }
            if self.is_empty() {
                // Free the buffer while the stream is idle.
                self.buffer = BytesMut::new();
            } else {
                self.expects_bytes = true;
            }
            let Some(data) = self.next_bytes().await? else {
                return if self.is_empty() {
                    Ok(None)
                } else {
                    Err(unreadable_request_error("the client's request stream ended in the middle of a message".into()))
                };
            };
            RECEIVED_BYTES_COUNTER.increment(data.len() as u64);
            if self.buffer.capacity() == 0 {
                self.buffer = data.into();
            } else {
                self.buffer.extend_from_slice(&data);
            }
        }
    }

    async fn next_bytes(&mut self) -> Result<Option<Bytes>, Status> {
        let RequestReceiver { source, buffer, upload, activity, expects_bytes, waiting_since, deadline, .. } = self;
        if !*expects_bytes {
            return source.next_chunk().await;
        }
        let end = move || async move {
            let _pending =
                activity.stalls.share.track_pending_message(upload.as_ref().map_or(buffer.capacity(), |it| it.bytes));
            let too_slow = upload
                .as_ref()
                .map(|upload| upload.wait_until_upload_too_slow(ETCD_UPLOAD_TIMEOUT_FACTOR * buffer.len()));
            tokio::select! {
                () = activity.stalls.wait_until_call_evicted(*waiting_since.get_or_insert_with(Instant::now)) => {}
                Some(()) = OptionFuture::from(deadline.map(sleep_until)) => {}
                Some(()) = OptionFuture::from(too_slow) => {}
            }
        };
        run_unless_interrupted(end, source.next_chunk()).await.ok_or(RECEIVE_TIMED_OUT)?
    }

    fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Parses the prefix of the next gRPC message.
    fn parse_grpc_prefix(&self) -> Option<GrpcPrefix> {
        let [is_compressed, length @ ..] = self.buffer.first_chunk::<GRPC_PREFIX_BYTES>()?;
        Some(GrpcPrefix { is_compressed: *is_compressed != 0, length: u32::from_be_bytes(*length) as usize })
    }

    /// Returns the number of bytes of memory that the next message needs, judging by what has
    /// arrived so far. Fails if a gRPC message is too large, or uses an unsupported compression.
    fn next_message_memory_bytes(&self) -> Result<usize, Status> {
        match (&self.source, self.parse_grpc_prefix()) {
            (RequestSource::Gateway(..), _) if self.buffer.len() <= SMALL_REQUEST_BYTES_MAX => Ok(0),
            (RequestSource::Gateway(body, _), _) => {
                let all = body.size_hint().exact().map(|rest| (rest as usize).saturating_add(self.buffer.len()));
                Ok(all.unwrap_or(usize::MAX).min(2 * self.message_bytes_max()))
            }
            (RequestSource::Grpc { .. }, None) => Ok(0),
            (RequestSource::Grpc { uses_gzip: false, .. }, Some(GrpcPrefix { is_compressed: true, .. })) => {
                Err(Code::Unimplemented.with_static_message("grpc: messages may be compressed only with gzip"))
            }
            (RequestSource::Grpc { .. }, Some(GrpcPrefix { is_compressed, length })) => {
                let whole = self.buffer[GRPC_PREFIX_BYTES..].get(..length).filter(|_| is_compressed);
                check_message_length(length.max(whole.map_or(0, gzip_uncompressed_length)), self.message_bytes_max())
            }
        }
    }

    /// Decodes and removes the next message from the buffer. Returns `None` if it is incomplete.
    fn decode_next<M: Message>(&mut self) -> Result<Option<M>, Status> {
        let prefix = self.parse_grpc_prefix();
        let max = self.message_bytes_max();
        let fields = encoding::request_fields_max(self.limits);
        match &mut self.source {
            RequestSource::Grpc { .. } => {
                let Some(GrpcPrefix { is_compressed, length }) =
                    prefix.filter(|prefix| self.buffer.len() >= GRPC_PREFIX_BYTES + prefix.length)
                else {
                    return Ok(None);
                };
                self.buffer.advance(GRPC_PREFIX_BYTES);
                let message = self.buffer.split_to(length).freeze();
                if self.buffer.is_empty() {
                    // `message` shares its allocation with the buffer. Replace the empty buffer, so
                    // that the allocation is freed together with the message.
                    self.buffer = BytesMut::new();
                }
                let message = if is_compressed { decompress(&message)? } else { message };
                encoding::from_protobuf(message, fields).map(Some).map_err(unreadable_request_error)
            }
            RequestSource::Gateway(_, scanner) => {
                // Drop white space before the JSON object. This cannot shift bytes that the scanner
                // has already examined: white space is at the front of the buffer only before the
                // scanner starts on an object.
                self.buffer.advance(self.buffer.len() - self.buffer.trim_ascii_start().len());
                let length = scanner.scan_object_length(&self.buffer, fields).map_err(unreadable_request_error)?;
                check_message_length(length.unwrap_or(self.buffer.len()), 2 * max)?;
                let Some(length) = length else { return Ok(None) };
                let message: M =
                    encoding::from_json(&self.buffer.split_to(length)).map_err(unreadable_request_error)?;
                check_message_length(message.encoded_len(), max).map(|_| Some(message))
            }
        }
    }

    /// Receives the request of a call that takes exactly one request message. At the JSON gateway,
    /// an empty body counts as the default request, and anything after the first request is
    /// ignored.
    pub(super) async fn receive_single_request<M: Message>(&mut self) -> Result<M, Status> {
        let message = self.receive().await?;
        if let RequestSource::Gateway(..) = self.source {
            self.buffer = BytesMut::new();
            return Ok(message.unwrap_or_default());
        }
        self.expects_bytes = true;
        while let Some(more) = self.next_bytes().await? {
            if !more.is_empty() {
                return Err(unreadable_request_error(
                    "this call requires exactly one request message, but the client sent more data after the first"
                        .into(),
                ));
            }
        }
        message
            .filter(|_| self.is_empty())
            .ok_or_else(|| unreadable_request_error("this call requires exactly one request message".into()))
    }

    /// Releases the memory that was reserved for receiving a large request. Call this once the
    /// request has been executed, so that the memory is not held while the client reads the
    /// response.
    pub(super) fn release_upload_memory(&mut self) {
        self.upload = None;
    }

    /// Reads and discards the rest of the request, for at most `time`. Most HTTP/1.1 clients read
    /// the response only after they have sent their whole request.
    pub(super) async fn drain(mut self, time: Duration) {
        let end = Instant::now() + time;
        self.buffer = BytesMut::new();
        self.upload = None;
        self.expects_bytes = true;
        self.deadline = Some(end);
        while Instant::now() < end && matches!(self.next_bytes().await, Ok(Some(_))) {}
    }
}
