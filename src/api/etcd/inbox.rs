//! The messages that a client sends in one call.

use super::encoding::{self, JsonScanner, Message};
use super::request_body::RequestBody;
use super::status::{Code, Status, TOO_MANY_REQUESTS};
use bytes::{Buf, Bytes, BytesMut};
use hyper::body::{Body, Incoming};
use metrics::Counter;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::LazyLock;
use std::task::Poll;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

/// The largest message, in bytes of protobuf. It is etcd's limit, too.
pub(super) const MESSAGE_MAX: usize = 2 << 20;
/// The same in bytes of JSON.
const JSON_MAX: usize = 2 * MESSAGE_MAX;
/// The flag of compression and the length that come before a message of gRPC, in bytes.
pub(super) const PREFIX: usize = 5;
/// How long a message may take from its first byte to its last.
const ARRIVAL_TIME: Duration = Duration::from_secs(30);
/// Memory for the requests of all calls, in bytes. A message has its share until it is answered.
static FREE_BYTES: Semaphore = Semaphore::const_new(256 << 20);
static RECEIVED_BYTES: LazyLock<Counter> = LazyLock::new(|| metrics::counter!("paxos_http_received_bytes_total"));

pub(super) enum Source {
    Grpc(RequestBody),
    Gateway(Incoming, JsonScanner),
}

pub(super) struct Inbox {
    source: Source,
    /// What has arrived of the next messages.
    buffer: BytesMut,
    /// For `buffer`, and for the message that was taken last.
    share: Option<SemaphorePermit<'static>>,
    /// When the next message must be whole. After the first, a client may be silent for any time.
    due: Option<Instant>,
}

fn unreadable(why: String) -> Status {
    Code::InvalidArgument.because(format!("the request cannot be read: {why}"))
}

fn check_length(length: usize, most: usize) -> Result<(), Status> {
    if length <= most {
        return Ok(());
    }
    Err(Code::ResourceExhausted.because(format!("grpc: received message larger than max ({length} vs. {most})")))
}

/// The result of `work`, or `None` at the deadline. Most work is done at once, and sets no timer.
pub(super) async fn within<T>(deadline: impl FnOnce() -> Instant, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    match poll_fn(|cx| Poll::Ready(work.as_mut().poll(cx))).await {
        Poll::Ready(done) => Some(done),
        Poll::Pending => Box::pin(timeout_at(deadline(), work)).await.ok(),
    }
}

impl Source {
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        match self {
            Source::Grpc(body) => poll_fn(|_| body.poll_next()).await,
            Source::Gateway(body, _) => {
                let frame = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await.transpose();
                let frame = frame.map_err(|error| unreadable(error.to_string()))?;
                Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
            }
        }
    }
}

impl Inbox {
    /// The first message must be whole at `due`.
    pub(super) fn new(source: Source, due: Instant) -> Inbox {
        Inbox { source, buffer: BytesMut::new(), share: None, due: Some(due) }
    }

    /// The next message, or `None` at the end. None is lost if the future is dropped.
    pub(super) async fn receive<M: Message>(&mut self) -> Result<Option<M>, Status> {
        if let Some(share) = &mut self.share {
            share.split(share.num_permits().saturating_sub(self.buffer.len()));
        }
        loop {
            if let Some(message) = self.take()? {
                self.due = None;
                return Ok(Some(message));
            }
            if self.is_empty() {
                // An idle stream keeps no memory.
                self.buffer = BytesMut::new();
            } else {
                self.due.get_or_insert_with(|| Instant::now() + ARRIVAL_TIME);
            }
            let Some(data) = self.next_in_time().await? else {
                return if self.is_empty() { Ok(None) } else { Err(unreadable("it broke off".into())) };
            };
            RECEIVED_BYTES.increment(data.len() as u64);
            let count = u32::try_from(data.len()).unwrap_or(u32::MAX);
            let share = FREE_BYTES.try_acquire_many(count).map_err(|_| TOO_MANY_REQUESTS)?;
            match &mut self.share {
                Some(held) => held.merge(share),
                None => self.share = Some(share),
            }
            self.buffer.extend_from_slice(&data);
        }
    }

    async fn next_in_time(&mut self) -> Result<Option<Bytes>, Status> {
        let Some(due) = self.due else { return self.source.next().await };
        let late = Code::Unavailable.of("the request did not arrive in time, and was not carried out");
        within(|| due, self.source.next()).await.ok_or(late)?
    }

    fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    fn take<M: Message>(&mut self) -> Result<Option<M>, Status> {
        match &mut self.source {
            Source::Grpc(_) => {
                let Some([is_compressed, length @ ..]) = self.buffer.first_chunk::<PREFIX>() else { return Ok(None) };
                let length = u32::from_be_bytes(*length) as usize;
                check_length(length, MESSAGE_MAX)?;
                if *is_compressed != 0 {
                    return Err(Code::Unimplemented.of("grpc: compressed messages are not supported"));
                }
                if self.buffer.len() < PREFIX + length {
                    return Ok(None);
                }
                self.buffer.advance(PREFIX);
                encoding::from_protobuf(self.buffer.split_to(length).freeze()).map(Some).map_err(unreadable)
            }
            Source::Gateway(_, scanner) => {
                // The scanner has seen nothing yet if the buffer begins with white space.
                self.buffer.advance(self.buffer.len() - self.buffer.trim_ascii_start().len());
                let length = scanner.length(&self.buffer).map_err(unreadable)?;
                check_length(length.unwrap_or(self.buffer.len()), JSON_MAX)?;
                let Some(length) = length else { return Ok(None) };
                let message: M = encoding::from_json(&self.buffer.split_to(length)).map_err(unreadable)?;
                check_length(message.encoded_len(), MESSAGE_MAX).map(|()| Some(message))
            }
        }
    }

    /// The request of a call that has one. In JSON, it may be left out, and anything may follow.
    pub(super) async fn only<M: Message>(&mut self) -> Result<M, Status> {
        let (due, message) = (self.due, self.receive().await?);
        if let Source::Gateway(..) = self.source {
            return Ok(message.unwrap_or_default());
        }
        self.due = due;
        while let Some(more) = self.next_in_time().await? {
            if !more.is_empty() {
                return Err(unreadable("the call takes one message".into()));
            }
        }
        message.filter(|_| self.is_empty()).ok_or_else(|| unreadable("the call takes one message".into()))
    }

    /// Reads and drops the rest. Most clients of HTTP/1.1 read a response only after they have sent
    /// their whole request.
    pub(super) async fn drain(mut self, time: Duration) {
        (self.buffer, self.share, self.due) = (BytesMut::new(), None, Some(Instant::now() + time));
        while self.due.is_some_and(|due| Instant::now() < due) && matches!(self.next_in_time().await, Ok(Some(_))) {}
    }
}
