//! Queues the requests of a watch stream until they can be processed.
//!
//! A watch is created only after a read barrier. Create requests that arrive together share one
//! barrier, and later requests start their own barrier without waiting for it. Requests are
//! processed in order, and never delay the delivery of events.
//!
//! A watch "from now" begins at the revision that the node had when it read the request. So the
//! queue also reads requests while the stream waits for its client to take a response.

use super::call::Call;
use super::inbox::RequestReceiver;
use super::messages::{WatchCreateRequest, WatchRequest};
use super::status::{STREAM_OVERLOADED, Status};
use crate::api::shares::MemoryReservation;
use crate::service::{ReadBarrierPosition, WatchArrival};
use futures_util::FutureExt;
use futures_util::future::OptionFuture;
use paxos_runtime::host;
use std::collections::VecDeque;
use std::pin::Pin;
use tokio::task::JoinSet;

/// The approximate memory of a watch, excluding its keys, in bytes.
const WATCH_MEMORY_BYTES: usize = 1 << 10;
/// The approximate memory, in bytes, of a queued request that does not create a watch.
const QUEUED_REQUEST_MEMORY_BYTES: usize = 256;
/// Maximum number of watch requests that are read as one batch, and so share one read barrier.
const REQUESTS_PER_BARRIER_MAX: usize = 1024;
/// The node stops reading from a watch stream while this many of its requests are queued.
const QUEUED_REQUESTS_MAX: usize = 64 << 10;
/// The same limit while the stream waits to send a response. It is lower, so that flow control
/// slows a client that does not read, before its requests use up the connection's share of memory.
const QUEUED_REQUESTS_WHILE_SENDING_MAX: usize = 1024;

pub(super) enum ReadyWatchRequest {
    Create(WatchCreateRequest, MemoryReservation, Option<WatchArrival>, ReadBarrierPosition),
    Cancel(i64),
    Progress,
}

enum QueueEntry {
    /// A read barrier (a wait until this node has applied all completed writes), which must finish
    /// before the requests behind it are processed.
    ///
    /// The barrier runs in its own task, so that a slow client cannot delay it. A delayed barrier
    /// would keep an old version of the store in memory.
    Barrier(JoinSet<Result<ReadBarrierPosition, Status>>),
    Request(QueuedRequest),
}

struct QueuedRequest {
    request: WatchRequest,
    reservation: MemoryReservation,
    /// `None` unless the request creates a watch.
    arrival: Option<WatchArrival>,
}

pub(super) struct RequestQueue<'a> {
    call: &'a Call,
    inbox: &'a mut RequestReceiver,
    waiting: VecDeque<QueueEntry>,
    /// The result of the latest read barrier that has completed and left the queue.
    last_barrier: Option<ReadBarrierPosition>,
    /// Set once the client has closed its side of the stream, or reading has failed. [`Self::next`]
    /// reports this after the queued requests.
    end: Option<Result<(), Status>>,
}

/// Waits for a read barrier, retrying for as long as the node lacks a quorum or lags behind.
pub(super) async fn wait_for_read_barrier(call: &Call) -> Result<ReadBarrierPosition, Status> {
    call.retry_on_transient_errors(|| true, || async { call.service().watches.read_barrier(&call.context()).await })
        .await
}

impl<'a> RequestQueue<'a> {
    pub(super) fn new(call: &'a Call, inbox: &'a mut RequestReceiver) -> RequestQueue<'a> {
        RequestQueue { call, inbox, waiting: VecDeque::new(), last_barrier: None, end: None }
    }

    /// Returns the next request that is ready to be processed, or `None` at the end of the stream.
    /// This method is cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<ReadyWatchRequest>, Status> {
        loop {
            if let Some(request) = self.pop_ready_request() {
                return Ok(Some(request));
            }
            let reads = self.end.is_none() && self.waiting.len() < QUEUED_REQUESTS_MAX;
            let barrier = if let Some(QueueEntry::Barrier(task)) = self.waiting.front_mut() {
                Some(task.join_next())
            } else {
                None
            };
            tokio::select! {
                Some(Some(passed)) = OptionFuture::from(barrier) => {
                    self.last_barrier = Some(passed.unwrap_or(Err(super::status::SERVER_STOPPED))?);
                    self.waiting.pop_front();
                }
                first = self.inbox.receive(), if reads => self.queue_arrived_requests(first),
                else => return self.end.clone().transpose().map(|_| None),
            }
        }
    }

    /// Runs `work` to its end. Queues the requests that arrive meanwhile.
    pub(super) async fn read_during<T>(&mut self, mut work: Pin<&mut impl Future<Output = T>>) -> T {
        loop {
            let reads = self.end.is_none() && self.waiting.len() < QUEUED_REQUESTS_WHILE_SENDING_MAX;
            tokio::select! {
                biased;
                done = &mut work => return done,
                first = self.inbox.receive(), if reads => self.queue_arrived_requests(first),
            }
        }
    }

    /// Removes and returns the first queued request. Returns `None` if there is none, or if it
    /// still waits for a read barrier.
    fn pop_ready_request(&mut self) -> Option<ReadyWatchRequest> {
        while let Some(QueueEntry::Request(QueuedRequest { request, reservation, arrival })) =
            self.waiting.pop_front_if(|it| matches!(it, QueueEntry::Request(..)))
        {
            if self.waiting.is_empty() {
                // Free the queue's memory while the stream is idle.
                self.waiting = VecDeque::new();
            }
            match request {
                WatchRequest { create_request: Some(create), .. } => {
                    let passed = self
                        .last_barrier
                        .expect("a read barrier should have completed, because one precedes each create request");
                    return Some(ReadyWatchRequest::Create(create, reservation, arrival, passed));
                }
                WatchRequest { cancel_request: Some(cancel), .. } => {
                    return Some(ReadyWatchRequest::Cancel(cancel.watch_id));
                }
                WatchRequest { progress_request: Some(_), .. } => return Some(ReadyWatchRequest::Progress),
                _ => {}
            }
        }
        None
    }

    /// Queues `first` and the requests that have already arrived after it, and starts one barrier
    /// for the create requests among them.
    fn queue_arrived_requests(&mut self, first: Result<Option<WatchRequest>, Status>) {
        let before = self.waiting.len();
        let mut first_creation = None;
        for received in [first]
            .into_iter()
            .chain(std::iter::from_fn(|| self.inbox.receive().now_or_never()))
            .take(REQUESTS_PER_BARRIER_MAX)
        {
            let Ok(Some(request)) = received else {
                self.end = Some(received.map(drop));
                break;
            };
            let create = request.create_request.as_ref();
            let bytes = create.map_or(QUEUED_REQUEST_MEMORY_BYTES, |it| {
                WATCH_MEMORY_BYTES + 2 * (it.key.len() + it.range_end.len()) + 4 * it.filters.len()
            });
            let Some(reservation) = self.call.share.reserve(bytes) else {
                self.end = Some(Err(STREAM_OVERLOADED));
                break;
            };
            first_creation = first_creation.or(create.map(|_| self.waiting.len()));
            let arrival = create.is_some().then(|| self.call.service().watches.note_request());
            self.waiting.push_back(QueueEntry::Request(QueuedRequest { request, reservation, arrival }));
        }
        if self.waiting.len() > before {
            self.call.postpone_token_expiry();
        }
        if let Some(index) = first_creation {
            let mut task = JoinSet::new();
            let call = self.call.clone();
            host::spawn_in(&mut task, async move { wait_for_read_barrier(&call).await });
            self.waiting.insert(index, QueueEntry::Barrier(task));
        }
    }
}
