//! The messages that a client sends in one call.

use super::encoding::{self, JsonScanner, Message};
use super::request_body::RequestBody;
use super::status::{Code, Status, TOO_MANY_REQUESTS};
use crate::api::listener::ConnectionActivity;
use crate::api::shares::{SMALL_BYTES, Upload};
use crate::service::Service;
use bytes::{Buf, Bytes, BytesMut};
use flate2::read::GzDecoder;
use futures_util::future::OptionFuture;
use hyper::body::Body;
use metrics::Counter;
use paxos_model::mvcc::RequestLimits;
use std::future::poll_fn;
use std::io::Read;
use std::pin::{Pin, pin};
use std::sync::{Arc, LazyLock};
use std::task::Poll;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// A message may have this many bytes more than the limit of a request, as in etcd.
const OVERHEAD_BYTES: usize = 512 << 10;
/// The flag of compression and the length that come before a message of gRPC, in bytes.
pub(super) const PREFIX: usize = 5;
/// An authorized client is not taken for stalled while its request waits so long for its memory.
const UPLOAD_WAIT: Duration = Duration::from_secs(10);
/// An upload may be so many times slower than one of our own API.
const SLOWNESS: usize = 4;
/// A unary call waits at most so long for its turn, and as long for the cluster.
pub(super) const CALL_TIME_MAX: Duration = Duration::from_secs(120);
const LATE: Status = Code::Unavailable.of("the request did not arrive in time, and was not carried out");
static RECEIVED_BYTES: LazyLock<Counter> = LazyLock::new(|| metrics::counter!("paxos_http_received_bytes_total"));

/// The body of a request of either version of HTTP.
pub(in crate::api) type AnyBody = http_body_util::combinators::BoxBody<Bytes, String>;

pub(super) enum Source {
    Grpc { body: RequestBody, takes_gzip: bool },
    Gateway(AnyBody, JsonScanner),
}

pub(super) struct Inbox {
    source: Source,
    limits: RequestLimits,
    /// What has arrived of the next messages.
    buffer: BytesMut,
    service: Arc<Service>,
    activity: Arc<ConnectionActivity>,
    /// For a large message in `buffer`, and then until it is answered.
    upload: Option<Upload>,
    /// Whether the client owes bytes. Between two messages of a stream it owes none.
    is_due: bool,
    /// Since when the node has waited for them.
    due_since: Option<Instant>,
    /// That of a unary call, if its client has set one.
    pub(super) deadline: Option<Instant>,
    /// How long the node has let the request wait.
    pub(super) waited: Duration,
}

fn unreadable(why: String) -> Status {
    Code::InvalidArgument.because(format!("the request cannot be read: {why}"))
}

fn check_length(length: usize, most: usize) -> Result<usize, Status> {
    if length <= most {
        return Ok(length);
    }
    Err(Code::ResourceExhausted.because(format!("grpc: received message larger than max ({length} vs. {most})")))
}

/// The result of `work`, or `None` if `end` comes first. Most work is done at once, and sets no
/// timer.
pub(super) async fn within<T, F: Future>(end: impl FnOnce() -> F, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    match poll_fn(|cx| Poll::Ready(work.as_mut().poll(cx))).await {
        Poll::Ready(done) => Some(done),
        Poll::Pending => tokio::select! {
            biased;
            done = work => Some(done),
            _ = Box::pin(end()) => None,
        },
    }
}

/// The length that a `compressed` message says it has.
fn stated_length(compressed: &[u8]) -> usize {
    compressed.last_chunk().map_or(0, |length| u32::from_le_bytes(*length) as usize)
}

fn decompress(compressed: &[u8]) -> Result<Bytes, Status> {
    let length = stated_length(compressed);
    let mut message = Vec::new();
    // The decoder checks the length, if it gets that far.
    match GzDecoder::new(compressed).take(length as u64 + 1).read_to_end(&mut message) {
        Ok(read) if read == length => Ok(message.into()),
        Ok(_) => Err(unreadable("gzip: it has another length than it says".into())),
        Err(error) => Err(unreadable(format!("gzip: {error}"))),
    }
}

impl Source {
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        match self {
            Source::Grpc { body, .. } => poll_fn(|_| body.poll_next()).await,
            Source::Gateway(body, _) => {
                let frame = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await.transpose();
                Ok(frame.map_err(unreadable)?.map(|frame| frame.into_data().unwrap_or_default()))
            }
        }
    }
}

impl Inbox {
    pub(super) fn new(source: Source, service: Arc<Service>, activity: Arc<ConnectionActivity>) -> Inbox {
        let limits = service.request_limits().unwrap_or_default();
        let (buffer, upload, due_since, deadline, waited) = Default::default();
        Inbox { source, limits, buffer, service, activity, upload, is_due: true, due_since, deadline, waited }
    }

    /// Whether the client has ended its half of the stream, or has said where it will.
    pub(super) fn has_ended(&self) -> bool {
        match &self.source {
            Source::Grpc { body, .. } => body.has_ended(),
            Source::Gateway(body, _) => body.size_hint().exact().is_some(),
        }
    }

    /// The size of the first message, as far as the client has told it.
    pub(super) fn announced_bytes(&self) -> usize {
        let bytes = match &self.source {
            Source::Grpc { body, .. } => body.announced_bytes(),
            Source::Gateway(body, _) => body.size_hint().exact().map(|bytes| bytes as usize),
        };
        bytes.unwrap_or(0).min(self.message_max())
    }

    /// Waits for the `turn` of a request of `bytes`, while the node has a leader.
    pub(super) async fn queue<T>(
        &mut self,
        bytes: impl FnOnce(&Inbox) -> usize,
        turn: impl Future<Output = T>,
    ) -> Result<T, Status> {
        let inbox = &*self;
        let mut since = None;
        let end = || {
            let now = *since.insert(Instant::now());
            let queued = inbox.service.write_queues().enter(bytes(inbox));
            async move {
                let _queued = queued;
                let most = now + CALL_TIME_MAX;
                let _ = timeout_at(inbox.deadline.map_or(most, |own| own.min(most)), inbox.service.leader.leaderless())
                    .await;
                inbox.service.write_queues().note_refusal();
            }
        };
        let turn = within(end, turn).await.ok_or(TOO_MANY_REQUESTS);
        self.waited += since.map_or(Duration::ZERO, |since| since.elapsed());
        turn
    }

    async fn begin_upload(&mut self, bytes: usize) -> Result<Upload, Status> {
        let stalls = &self.activity.clone().stalls;
        let since = Instant::now() + if stalls.is_authorized() { UPLOAD_WAIT } else { Duration::ZERO };
        within(|| stalls.until_yields(since), self.queue(|_| bytes, stalls.share.upload(bytes)))
            .await
            .ok_or(TOO_MANY_REQUESTS)?
    }

    /// The largest message, in bytes of protobuf. In JSON it may have twice as many.
    fn message_max(&self) -> usize {
        self.limits.bytes + OVERHEAD_BYTES
    }

    /// The next message, or `None` at the end. None is lost if the future is dropped.
    pub(super) async fn receive<M: Message>(&mut self) -> Result<Option<M>, Status> {
        loop {
            let needed = self.needed()?;
            if needed <= SMALL_BYTES {
                self.upload = None;
            } else if self.upload.as_ref().is_none_or(|upload| upload.bytes < needed) {
                (self.upload, self.due_since) = (None, None);
                self.upload = Some(Box::pin(self.begin_upload(needed)).await?);
                self.buffer.reserve((PREFIX + needed).saturating_sub(self.buffer.len()));
            }
            if let Some(message) = self.take()? {
                (self.is_due, self.due_since) = (false, None);
                return Ok(Some(message));
            }
            if self.is_empty() {
                // An idle stream keeps no memory.
                self.buffer = BytesMut::new();
            } else {
                self.is_due = true;
            }
            let Some(data) = self.next_bytes().await? else {
                return if self.is_empty() { Ok(None) } else { Err(unreadable("it broke off".into())) };
            };
            RECEIVED_BYTES.increment(data.len() as u64);
            if self.buffer.capacity() == 0 {
                self.buffer = data.into();
            } else {
                self.buffer.extend_from_slice(&data);
            }
        }
    }

    async fn next_bytes(&mut self) -> Result<Option<Bytes>, Status> {
        let Inbox { source, buffer, upload, activity, is_due, due_since, deadline, .. } = self;
        if !*is_due {
            return source.next().await;
        }
        let end = move || async move {
            let _pending = activity.stalls.share.pending(upload.as_ref().map_or(buffer.capacity(), |it| it.bytes));
            let in_the_way = upload.as_ref().map(|upload| upload.is_in_the_way(SLOWNESS * buffer.len()));
            tokio::select! {
                () = activity.stalls.until_yields(*due_since.get_or_insert_with(Instant::now)) => {}
                Some(()) = OptionFuture::from(deadline.map(sleep_until)) => {}
                Some(()) = OptionFuture::from(in_the_way) => {}
            }
        };
        within(end, source.next()).await.ok_or(LATE)?
    }

    fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Whether the next message of gRPC is compressed, and its length.
    fn prefix(&self) -> Option<(bool, usize)> {
        let [is_compressed, length @ ..] = self.buffer.first_chunk::<PREFIX>()?;
        Some((*is_compressed != 0, u32::from_be_bytes(*length) as usize))
    }

    /// The memory that the next message needs, as far as that is known.
    fn needed(&self) -> Result<usize, Status> {
        match (&self.source, self.prefix()) {
            (Source::Gateway(..), _) if self.buffer.len() <= SMALL_BYTES => Ok(0),
            (Source::Gateway(body, _), _) => {
                let all = body.size_hint().exact().map(|rest| (rest as usize).saturating_add(self.buffer.len()));
                Ok(all.unwrap_or(usize::MAX).min(2 * self.message_max()))
            }
            (Source::Grpc { .. }, None) => Ok(0),
            (Source::Grpc { takes_gzip: false, .. }, Some((true, _))) => {
                Err(Code::Unimplemented.of("grpc: messages may be compressed only with gzip"))
            }
            (Source::Grpc { .. }, Some((is_compressed, length))) => {
                let whole = self.buffer[PREFIX..].get(..length).filter(|_| is_compressed);
                check_length(length.max(whole.map_or(0, stated_length)), self.message_max())
            }
        }
    }

    fn take<M: Message>(&mut self) -> Result<Option<M>, Status> {
        let prefix = self.prefix();
        let most = self.message_max();
        let fields = encoding::fields_max(self.limits);
        match &mut self.source {
            Source::Grpc { .. } => {
                let Some((is_compressed, length)) = prefix.filter(|(_, length)| self.buffer.len() >= PREFIX + length)
                else {
                    return Ok(None);
                };
                self.buffer.advance(PREFIX);
                let message = self.buffer.split_to(length).freeze();
                if self.buffer.is_empty() {
                    // The message alone keeps the memory.
                    self.buffer = BytesMut::new();
                }
                let message = if is_compressed { decompress(&message)? } else { message };
                encoding::from_protobuf(message, fields).map(Some).map_err(unreadable)
            }
            Source::Gateway(_, scanner) => {
                // The scanner has seen nothing yet if the buffer begins with white space.
                self.buffer.advance(self.buffer.len() - self.buffer.trim_ascii_start().len());
                let length = scanner.length(&self.buffer, fields).map_err(unreadable)?;
                check_length(length.unwrap_or(self.buffer.len()), 2 * most)?;
                let Some(length) = length else { return Ok(None) };
                let message: M = encoding::from_json(&self.buffer.split_to(length)).map_err(unreadable)?;
                check_length(message.encoded_len(), most).map(|_| Some(message))
            }
        }
    }

    /// The request of a call that has one. In JSON, it may be left out, and anything may follow.
    pub(super) async fn only<M: Message>(&mut self) -> Result<M, Status> {
        let message = self.receive().await?;
        if let Source::Gateway(..) = self.source {
            self.buffer = BytesMut::new();
            return Ok(message.unwrap_or_default());
        }
        self.is_due = true;
        while let Some(more) = self.next_bytes().await? {
            if !more.is_empty() {
                return Err(unreadable("the call takes one message".into()));
            }
        }
        message.filter(|_| self.is_empty()).ok_or_else(|| unreadable("the call takes one message".into()))
    }

    /// Gives back the memory of a request that is done. Its client may be slow to take the answer.
    pub(super) fn release(&mut self) {
        self.upload = None;
    }

    /// Reads and drops the rest. Most clients of HTTP/1.1 read a response only after they have sent
    /// their whole request.
    pub(super) async fn drain(mut self, time: Duration) {
        let end = Instant::now() + time;
        (self.buffer, self.upload, self.is_due, self.deadline) = (BytesMut::new(), None, true, Some(end));
        while Instant::now() < end && matches!(self.next_bytes().await, Ok(Some(_))) {}
    }
}
