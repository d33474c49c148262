//! The table of client requests that wait for an answer from this node.
//!
//! Every request is answered exactly once:
//!
//! - by the replica, once it knows the outcome;
//! - by this table when the client's time is up, even if the disk hangs and so holds back the
//!   replica's answer;
//! - by this table when the replica restarts from a full store, or when the node stops.
//!
//! A request is first *queued* for the loop and then *admitted* to the replica. If a request ends
//! before it was admitted, it was certainly not executed. After admission, only the replica knows,
//! so the client is told that the outcome is unknown.
//!
//! A write that times out after admission is *overdue*. Its value may still occupy the links, so it
//! keeps its share of the admission budget until a *barrier* ends. That is a linearizable read,
//! which travels behind the value, and which the replica repeats if it is lost.

use super::shedding::{Shedding, WriteClass};
use super::waiter::{WaitMode, WriteQueues};
use crate::RequestOf;
use crate::machine::RuntimeMachine;
use crate::machine::sizes::{self, RequestSize};
use crate::memory::Gauge;
use crate::memory::shares;
use crate::node::Timeouts;
use crate::node::channels::NumberedRequest;
use crate::node::health::timeouts::transfer_time;
use parking_lot::Mutex;
use paxos_consensus::kv::Kv;
pub use paxos_consensus::node::ClientAnswer;
use paxos_consensus::replica::message::{Act, Outcome, Refusal, Request, Uncertainty};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// How long past a request's deadline this table waits for the replica before it answers the client
/// itself.
const REPLICA_ANSWER_GRACE_PERIOD: Duration = Duration::from_millis(100);
/// The limit on the total size of queued requests, in bytes. An empty queue accepts a larger
/// request.
const QUEUED_BYTES_MAX: usize = 64 << 20;
/// The limit on the total size of the writes that the replica is working on, in bytes. At this
/// limit further writes stay queued, however fast the links are.
const ADMITTED_BYTES_MAX: usize = 32 << 20;
/// The node counts as overloaded while the writes that it has recently refused outnumber those that
/// it has passed to the replica by at least this many.
const OVERLOAD_REFUSALS_MIN: usize = 16;
/// While the node is overloaded, a write is refused if it has waited this long in the queue.
const OVERLOAD_WAIT_MAX: Duration = Duration::from_secs(2);
/// The node counts as overloaded if writes wait this long in a growing queue.
///
/// This complements the count of refused writes, which reacts too slowly to large writes. Large
/// writes have long deadlines, so the queue would be very long before the first one is refused.
const OVERLOAD_QUEUE_WAIT_THRESHOLD: Duration = Duration::from_secs(8);
/// A write is *delayed* if it was queued for longer than its timeout divided by this number.
const DELAYED_WRITE_TIMEOUT_DIVISOR: u32 = 8;
/// A write whose client no longer waits for the answer is dropped if it has been queued for this
/// long. Before that, it is still passed to the replica.
const ABANDONED_WRITE_QUEUE_TIME_MAX: Duration = Duration::from_millis(500);
/// The timeout of a barrier on fast links and disks.
const BARRIER_TIMEOUT_MIN: Duration = Duration::from_secs(5);
/// The maximum size of an urgent request: a read, lease renewal or administrative operation, which
/// bypasses the queue of ordinary writes.
const PRIORITY_REQUEST_BYTES_MAX: usize = 64 << 10;

/// Returns by how much a write of `bytes` bytes changes the overload counter (`refusals`) when it
/// is refused or accepted. A large write counts several times, because large writes are few, and
/// the start and the end of an overload would otherwise be detected too late.
fn overload_weight(bytes: usize) -> usize {
    (bytes / PRIORITY_REQUEST_BYTES_MAX).clamp(1, OVERLOAD_REFUSALS_MIN / 2)
}

/// Returns whether `request` bypasses the queue of ordinary writes, so that it is served even under
/// overload. This applies to small reads, lease renewals and administrative operations.
pub fn is_priority_request<M: RuntimeMachine>(request: &RequestOf<M>) -> bool {
    let is_ordinary = matches!(request, Request::Write { act: Act::Apply(command), .. } if !M::is_urgent(command));
    !is_ordinary && sizes::request_memory_bytes::<M>(request) <= PRIORITY_REQUEST_BYTES_MAX
}

/// The error for a request that was not accepted, because the event loop's queue is full or the
/// node has stopped. The request was not executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overloaded;

/// Totals of the ordinary writes that were passed to the replica and are not answered yet, or are
/// overdue. Urgent requests, such as lease renewals, do not count.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AdmittedWrites {
    pub(crate) writes: usize,
    pub(crate) bytes: usize,
    /// The sum of their [`RequestSize::space_bytes`].
    pub(crate) space_bytes: usize,
    /// The size of the largest of these writes, in bytes. It can be too low: once the largest write
    /// is answered, only writes that are passed to the replica later are considered.
    pub(crate) largest: usize,
}

/// The links to a quorum, which this node's writes share with those of its peers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SharedLinks {
    /// The measured bandwidth, in bytes per second.
    pub(crate) bandwidth: u64,
    /// The size of the writes that the peers have admitted.
    pub(crate) peers_admitted_bytes: usize,
}

/// A request that has not been answered yet.
#[derive(Debug)]
struct PendingRequest<M: RuntimeMachine> {
    client: oneshot::Sender<ClientAnswer<M>>,
    deadline: Instant,
    /// When an ordinary write began to wait in the queues. `None` for an urgent request, such as a
    /// read.
    queued_at: Option<Instant>,
    size: RequestSize,
    waiter: WaitMode,
    /// Whether the request was queued for at least [`ABANDONED_WRITE_QUEUE_TIME_MAX`] before it was
    /// passed to the replica.
    has_waited_long: bool,
    /// When the request was passed to the replica. If `None`, it was certainly not executed.
    admitted_at: Option<Instant>,
}

/// A write that has timed out after admission, and still counts as admitted.
#[derive(Debug)]
struct OverdueWrite {
    number: u64,
    size: RequestSize,
    admitted_at: Instant,
}

/// The requests that are not answered yet, by their numbers.
#[derive(Debug)]
pub struct PendingRequests<M: RuntimeMachine = Kv> {
    table: Mutex<RequestTable<M>>,
    memory: Gauge,
}

impl<M: RuntimeMachine> Default for PendingRequests<M> {
    fn default() -> Self {
        PendingRequests::new(Gauge::default())
    }
}

/// Identifies the largest write that was passed to the replica. Values compare by size, and then by
/// request number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct LargestWrite {
    bytes: usize,
    number: u64,
}

#[derive(Debug, Default)]
struct RequestTable<M: RuntimeMachine> {
    /// The number of the latest request.
    latest_number: u64,
    waiting: BTreeMap<u64, PendingRequest<M>>,
    /// The time at which each request times out if the replica has not answered it, with the
    /// request's number. The earliest comes first.
    due: BTreeSet<(Instant, u64)>,
    /// The size in bytes of each request that is already answered but still in the event loop's
    /// queue, by request number. Such a request takes memory until the loop dequeues it.
    answered_in_queue: BTreeMap<u64, usize>,
    queued_bytes: usize,
    /// The size of the ordinary writes that were passed to the replica and are not answered yet,
    /// or are overdue. Urgent requests count neither here nor in `admitted_writes`.
    admitted_bytes: usize,
    admitted_space_bytes: usize,
    admitted_writes: usize,
    /// The largest unanswered write that was passed to the replica. Once that write is answered,
    /// this field is reset, and only later writes are considered.
    largest: LargestWrite,
    overdue: Vec<OverdueWrite>,
    /// The request number of the running barrier, and when it began.
    barrier: Option<(u64, Instant)>,
    /// Selects the writes that [`RequestTable::is_short_of_time`] may refuse.
    shedding: Shedding,
    /// The overload counter. It rises when a write is refused for waiting too long in the queue,
    /// and falls when a write is passed to the replica. See [`OVERLOAD_REFUSALS_MIN`].
    refusals: usize,
    /// The bytes that were queued when a write first waited for longer than [`OVERLOAD_WAIT_MAX`].
    /// Later queue sizes are compared with this one to detect an overload.
    bytes_at_first_long_wait: Option<usize>,
    /// The peak size of the queue, in bytes, since writes began to wait for longer than
    /// [`OVERLOAD_WAIT_MAX`], and when that peak was reached.
    queue_peak: Option<(usize, Instant)>,
    /// The estimates of the last tick.
    timeouts: Timeouts,
    /// `None` if the links are not measured.
    links: Option<SharedLinks>,
    /// Whether a non-urgent write has completed since the last tick.
    has_written: bool,
    /// When this node last made progress, by completing a write or receiving log entries. A
    /// [`SlidingDeadline`](super::waiter::SlidingDeadline) is a deadline that counts from this
    /// time.
    last_write_progress_time: Option<Instant>,
    /// The bytes in the [`WriteQueues`] at the last tick.
    api_queue_bytes: usize,
    closed: bool,
}

impl<M: RuntimeMachine> PendingRequest<M> {
    /// Returns the time at which the request times out if the replica has not answered it.
    fn times_out_at(&self) -> Instant {
        if self.admitted_at.is_some() { self.deadline + REPLICA_ANSWER_GRACE_PERIOD } else { self.deadline }
    }

    fn is_abandoned(&self) -> bool {
        self.waiter != WaitMode::Detached && self.client.is_closed()
    }

    /// Returns the time for which an ordinary write may wait, or zero for an urgent request.
    fn write_timeout(&self) -> Duration {
        self.queued_at.map_or(Duration::ZERO, |since| self.latest_deadline() - since)
    }

    fn class(&self) -> WriteClass {
        WriteClass { bytes: self.size.bytes, timeout: self.write_timeout() }
    }

    fn latest_deadline(&self) -> Instant {
        if let WaitMode::Sliding(sliding) = self.waiter { sliding.limit } else { self.deadline }
    }

    /// Whether this is an ordinary write that is delayed if it is admitted at `at`.
    fn is_delayed_at(&self, at: Instant) -> bool {
        self.queued_at.is_some_and(|since| at - since > self.write_timeout() / DELAYED_WRITE_TIMEOUT_DIVISOR)
    }
}

impl<M: RuntimeMachine> RequestTable<M> {
    fn add_refusals_to_overload_count(&mut self, count: usize) {
        // Cap the overload counter. Each write that is passed to the replica lowers the counter,
        // and writes are passed on in bursts. The cap is high enough that a single burst does not
        // bring the counter below the overload threshold.
        self.refusals = (self.refusals + count).min(2 * (OVERLOAD_REFUSALS_MIN + self.admitted_writes));
    }

    /// Records that `request`, which was just removed, has timed out. An admitted write becomes
    /// overdue. If its budget were free at once, writes would enter the links faster than they
    /// leave them.
    fn record_timeout(&mut self, number: u64, request: &PendingRequest<M>, now: Instant) {
        let Some(admitted_at) = request.admitted_at.filter(|_| request.queued_at.is_some()) else { return };
        self.charge_budget(number, request.size);
        self.overdue.push(OverdueWrite { number, size: request.size, admitted_at });
        if request.is_delayed_at(admitted_at) {
            self.shedding.record_timeout(request.class(), now);
        }
    }

    /// Whether the node is shedding writes, and `write` may have too little time left. Otherwise
    /// each write of an overload would wait until it is too late: the links would stay busy, and no
    /// client would get an answer.
    ///
    /// The estimates are cautious, and too high on links that were idle: they can refuse a write
    /// that would have met its deadline. So they apply only after a write has really missed one.
    fn is_short_of_time(&self, write: &PendingRequest<M>, now: Instant) -> bool {
        if write.queued_at.is_none() || !self.shedding.applies_to(write.class(), now) {
            return false;
        }
        let time_left = write.latest_deadline() - now;
        // A newer write has a better chance, so a delayed one must have time for the worst case.
        if write.is_delayed_at(now) && time_left < self.timeouts.request(0) {
            return true;
        }
        // A deadline can also be too short for the writes that the budgets allow ahead of this one.
        let Some(SharedLinks { bandwidth, peers_admitted_bytes }) = self.links else { return false };
        // One large value is no reason to refuse small writes, nor are small writes a reason to
        // refuse a large one.
        let bytes_ahead =
            self.admitted_bytes - self.largest.bytes.saturating_sub(write.size.bytes) + peers_admitted_bytes;
        if bytes_ahead < write.size.bytes / 2 {
            return false;
        }
        let needed = 2 * self.timeouts.round + transfer_time(bytes_ahead + write.size.bytes, bandwidth) * 5 / 4;
        time_left < needed
    }

    fn charge_budget(&mut self, number: u64, size: RequestSize) {
        self.admitted_bytes += size.bytes;
        self.admitted_space_bytes += size.space_bytes;
        self.admitted_writes += 1;
        self.largest = self.largest.max(LargestWrite { bytes: size.bytes, number });
    }

    fn release_budget(&mut self, number: u64, size: RequestSize) {
        self.admitted_bytes -= size.bytes;
        self.admitted_space_bytes -= size.space_bytes;
        self.admitted_writes -= 1;
        if self.largest.number == number {
            self.largest = LargestWrite::default();
        }
    }

    /// Releases the budget of the overdue writes for which `is_selected` holds.
    fn release_overdue_writes(&mut self, is_selected: impl Fn(&OverdueWrite) -> bool) {
        for write in Vec::from_iter(self.overdue.extract_if(.., |it| is_selected(it))) {
            self.release_budget(write.number, write.size);
        }
    }

    /// Marks the node as overloaded if writes wait long in a queue that has doubled in size and is
    /// still growing. `waited` is the queueing time of the write that was just passed to the
    /// replica.
    ///
    /// A long wait alone does not show an overload. After a burst, the queue shrinks again. With
    /// clients that wait for each answer, the queue keeps its size.
    fn mark_overloaded_if_queue_grows(&mut self, waited: Duration, queued_bytes: usize, now: Instant) {
        self.queue_peak.take_if(|(bytes, _)| queued_bytes >= *bytes || waited <= OVERLOAD_WAIT_MAX);
        let (_, peak_at) = *self.queue_peak.get_or_insert((queued_bytes, now));
        let is_growing = now < peak_at + OVERLOAD_WAIT_MAX;
        self.bytes_at_first_long_wait =
            self.bytes_at_first_long_wait.or(Some(queued_bytes)).filter(|_| waited > OVERLOAD_WAIT_MAX);
        // Exclude the transfer time of the values in flight. An overload lengthens that time, and
        // so would raise the threshold for its own detection.
        let request_time = || self.timeouts.request(0) - self.timeouts.backlog;
        if is_growing
            && waited > OVERLOAD_QUEUE_WAIT_THRESHOLD
            && waited > request_time()
            && self.bytes_at_first_long_wait.is_some_and(|before| queued_bytes > 2 * before)
        {
            self.add_refusals_to_overload_count(OVERLOAD_REFUSALS_MIN);
        }
    }

    /// Extends the expired deadline of request `number` if that is allowed, and returns the time
    /// until the new deadline. See [`PendingRequests::extend_deadline`].
    fn extend_deadline(&mut self, number: u64, now: Instant, extension: Option<Duration>) -> Option<Duration> {
        let waiting = self.waiting.get_mut(&number).filter(|it| !it.is_abandoned())?;
        let (deadline, waiter) = match waiting.waiter {
            WaitMode::Detached | WaitMode::FixedDeadline => return None,
            WaitMode::ExtendableDeadline => (now + extension?, WaitMode::FixedDeadline),
            WaitMode::Sliding(sliding) => {
                match self.last_write_progress_time.map(|at| sliding.deadline_after_progress(at)) {
                    Some(deadline) if deadline > now => (deadline, waiting.waiter),
                    _ => (sliding.limit.min(now + extension?), WaitMode::FixedDeadline),
                }
            }
        };
        let left = deadline.checked_duration_since(now).filter(|left| !left.is_zero())?;
        self.due.remove(&(waiting.times_out_at(), number));
        waiting.deadline = deadline;
        waiting.waiter = waiter;
        self.due.insert((waiting.times_out_at(), number));
        Some(left)
    }

    /// Whether `write`, which was queued at `since`, has waited so long that it would probably miss
    /// its deadline. Executing it would then waste capacity.
    fn would_miss_deadline(&self, write: &PendingRequest<M>, since: Instant, now: Instant) -> bool {
        let is_half_over = |end: Instant| since + (end - since) / 2 <= now;
        let WaitMode::Sliding(sliding) = write.waiter else { return is_half_over(write.deadline) };
        // Estimate how long this write would take from how long the replica has already been
        // working on its oldest unanswered write. Even on an idle replica, it takes a round.
        let oldest = || self.waiting.values().find(|it| it.queued_at.is_some()).and_then(|it| it.admitted_at);
        let needed = || oldest().map_or(Duration::ZERO, |at| (now - at) * 3 / 2).max(self.timeouts.round);
        is_half_over(sliding.limit) && now + needed() >= sliding.limit
    }

    fn remove(&mut self, number: u64) -> Option<PendingRequest<M>> {
        let waiting = self.waiting.remove(&number)?;
        self.due.remove(&(waiting.times_out_at(), number));
        if let Some((_, began_at)) = self.barrier.take_if(|(barrier, _)| *barrier == number) {
            // A barrier that has failed counts too, so that no budget is held for ever.
            self.release_overdue_writes(|it| it.admitted_at < began_at);
        }
        if waiting.admitted_at.is_some() {
            if waiting.queued_at.is_some() {
                self.release_budget(number, waiting.size);
            }
            if waiting.has_waited_long && waiting.is_abandoned() {
                // The write waited long in the queue and its client has gone, so executing it was
                // wasted work. Count that as a sign of overload.
                self.add_refusals_to_overload_count(2);
            }
        } else {
            self.answered_in_queue.insert(number, waiting.size.bytes);
        }
        Some(waiting)
    }

    /// Subtracts the size of request `number` from `queued_bytes`. Call this when the event loop
    /// dequeues a request that has already been answered.
    fn record_dequeued(&mut self, number: u64) {
        self.queued_bytes -= self.answered_in_queue.remove(&number).unwrap_or(0);
    }

    /// Answers each request for which `is_selected` holds with "outcome unknown", and forgets the
    /// overdue writes.
    fn fail_matching_as_unknown(&mut self, is_selected: impl Fn(&PendingRequest<M>) -> bool) {
        self.release_overdue_writes(|_| true);
        let numbers: Vec<u64> =
            self.waiting.iter().filter(|(_, waiting)| is_selected(waiting)).map(|(n, _)| *n).collect();
        for number in numbers {
            if let Some(waiting) = self.remove(number) {
                let _ = waiting.client.send(ClientAnswer::Interrupted);
            }
        }
    }
}

impl<M: RuntimeMachine> PendingRequests<M> {
    pub(crate) fn new(memory: Gauge) -> Self {
        PendingRequests { table: Mutex::default(), memory }
    }

    /// Adds a request that must be answered within `timeout_ms` from `now`. Returns its number,
    /// counted from 1, and the receiver of its answer.
    pub fn begin(
        &self,
        request: &RequestOf<M>,
        timeout_ms: u32,
        now: Instant,
    ) -> Result<(u64, oneshot::Receiver<ClientAnswer<M>>), Overloaded> {
        self.begin_with_wait_mode(WaitMode::Detached, request, timeout_ms, now)
    }

    /// Like [`PendingRequests::begin`], but `waiter` says whether the request's deadline may move,
    /// and whether its client can give up.
    pub fn begin_with_wait_mode(
        &self,
        waiter: WaitMode,
        request: &RequestOf<M>,
        timeout_ms: u32,
        now: Instant,
    ) -> Result<(u64, oneshot::Receiver<ClientAnswer<M>>), Overloaded> {
        let timeout = Duration::from_millis(timeout_ms.into());
        let waited = if let WaitMode::Sliding(sliding) = waiter { sliding.waited } else { Duration::ZERO };
        let queued_at = (!is_priority_request::<M>(request)).then(|| now.checked_sub(waited).unwrap_or(now));
        self.insert(waiter, now + timeout, queued_at, RequestSize::of::<M>(request))
    }

    /// Adds a request of this `size` that must be answered by `deadline`. Returns its number
    /// and the receiver of its answer, like [`PendingRequests::begin`].
    fn insert(
        &self,
        waiter: WaitMode,
        deadline: Instant,
        queued_at: Option<Instant>,
        size: RequestSize,
    ) -> Result<(u64, oneshot::Receiver<ClientAnswer<M>>), Overloaded> {
        let bytes = size.bytes;
        self.memory.record_message_size(bytes);
        let mut table = self.table.lock();
        let queued_bytes_max = QUEUED_BYTES_MAX + if queued_at.is_none() { ADMITTED_BYTES_MAX } else { 0 };
        if table.closed || (table.queued_bytes > 0 && table.queued_bytes + bytes > queued_bytes_max) {
            return Err(Overloaded);
        }
        if table.queued_bytes == 0 && table.admitted_writes == 0 {
            table.refusals = 0;
        }
        let (client, answer) = oneshot::channel();
        table.latest_number += 1;
        let number = table.latest_number;
        table.queued_bytes += bytes;
        table.due.insert((deadline, number));
        let request =
            PendingRequest { client, deadline, queued_at, size, waiter, has_waited_long: false, admitted_at: None };
        table.waiting.insert(number, request);
        Ok((number, answer))
    }

    /// Removes request `number` without answering it. Call this if the event loop's queue was too
    /// full to take the request.
    pub(crate) fn remove_unanswered(&self, number: u64) {
        let mut table = self.table.lock();
        table.remove(number);
        table.record_dequeued(number);
    }

    /// Updates the overload counter, and records whether the node has made progress, which extends
    /// the deadlines of waiting writes. Call this each time the resend timer fires. `is_receiving`
    /// says whether log entries are arriving from a peer.
    pub(crate) fn update_progress_and_overload(
        &self,
        timeouts: Timeouts,
        links: Option<SharedLinks>,
        queues: &WriteQueues,
        is_receiving: bool,
        now: Instant,
    ) {
        let mut table = self.table.lock();
        table.timeouts = timeouts;
        table.links = links;
        if std::mem::take(&mut table.has_written) || is_receiving {
            table.last_write_progress_time = Some(now);
            queues.last_write_progress_time.store(Some(now));
        }
        table.api_queue_bytes = queues.bytes.load(Relaxed);
        if let refusals @ 1.. = queues.refusals.swap(0, Relaxed) {
            table.add_refusals_to_overload_count(refusals);
        }
    }

    /// Begins a barrier if writes are overdue and none is running. Returns the request, which the
    /// caller must pass to the replica.
    pub(crate) fn begin_barrier_if_needed(&self, now: Instant) -> Option<NumberedRequest<M>> {
        let table = self.table.lock();
        if table.overdue.is_empty() || table.barrier.is_some() {
            return None;
        }
        let deadline = now + table.timeouts.failover_timeout(BARRIER_TIMEOUT_MIN);
        drop(table);
        let read = Request::Barrier;
        let (number, _) = self.insert(WaitMode::Detached, deadline, None, RequestSize::of::<M>(&read)).ok()?;
        self.table.lock().barrier = Some((number, now));
        Some((number, read))
    }

    /// Releases the budget of the overdue writes without a barrier.
    pub(crate) fn forget_overdue_writes(&self) {
        self.table.lock().release_overdue_writes(|_| true);
    }

    /// The number of requests that are not answered yet.
    pub fn waiting(&self) -> usize {
        self.table.lock().waiting.len()
    }

    pub(crate) fn admitted_writes(&self) -> AdmittedWrites {
        let table = self.table.lock();
        AdmittedWrites {
            writes: table.admitted_writes,
            bytes: table.admitted_bytes,
            space_bytes: table.admitted_space_bytes,
            largest: table.largest.bytes,
        }
    }

    /// Returns whether another write may be passed to the replica now. Two conditions must hold:
    /// the unanswered writes are below their memory limit, and the flow control callback
    /// `flow_admits` reports that the links and disks can handle more.
    pub(crate) fn can_admit_write(&self, flow_admits: impl FnOnce(AdmittedWrites) -> bool) -> bool {
        let admitted = self.admitted_writes();
        admitted.bytes < self.memory.share(shares::ADMITTED_WRITES, ADMITTED_BYTES_MAX) && flow_admits(admitted)
    }

    /// Gives request `number` more time after its deadline has passed, if the request's
    /// [`WaitMode`] allows a later deadline. `extension` is the extra time that a request can get
    /// once: see [`Timeouts::deadline_extension`]. Returns the time until the new deadline, or
    /// `None` if the deadline stays.
    pub(crate) fn extend_deadline(&self, number: u64, now: Instant, extension: Option<Duration>) -> Option<Duration> {
        self.table.lock().extend_deadline(number, now, extension)
    }

    /// Passes request `number` from the queued state to the state in which the replica handles it.
    /// Call this when the event loop dequeues the request. Returns the time until its deadline.
    /// Returns `None` if the request is already answered, or if it is refused here because it has
    /// waited too long.
    pub(crate) fn try_admit(&self, number: u64, now: Instant) -> Option<Duration> {
        let mut table = self.table.lock();
        if table.waiting.get(&number).is_some_and(|it| it.deadline <= now) {
            table.extend_deadline(number, now, None);
        }
        // Under overload, keep the queue short, so that it drains soon after the overload ends.
        let wait_max = if table.refusals >= OVERLOAD_REFUSALS_MIN { OVERLOAD_WAIT_MAX } else { Duration::MAX };
        let Some(waiting) = table.waiting.get(&number) else {
            table.record_dequeued(number);
            return None;
        };
        let wait_max = if waiting.is_abandoned() { ABANDONED_WRITE_QUEUE_TIME_MAX } else { wait_max };
        let has_waited_too_long = |since| now - since >= wait_max || table.would_miss_deadline(waiting, since, now);
        let is_shed = table.is_short_of_time(waiting, now);
        if is_shed || waiting.deadline <= now || waiting.queued_at.is_some_and(has_waited_too_long) {
            let waiting = table.remove(number)?;
            table.add_refusals_to_overload_count(overload_weight(waiting.size.bytes));
            table.record_dequeued(number);
            drop(table);
            let refusal = if waiting.deadline <= now { Refusal::Deadline } else { Refusal::Busy };
            let _ = waiting.client.send(ClientAnswer::Outcome(Outcome::Refused(refusal)));
            return None;
        }
        let waiting = table.waiting.get_mut(&number)?;
        let deadline = waiting.deadline;
        let size = waiting.size;
        let previous_due = waiting.times_out_at();
        waiting.admitted_at = Some(now);
        let waited = waiting.queued_at.map_or(Duration::ZERO, |at| now.saturating_duration_since(at));
        waiting.has_waited_long = waited >= ABANDONED_WRITE_QUEUE_TIME_MAX;
        let due = waiting.times_out_at();
        let is_ordinary_write = waiting.queued_at.is_some();
        let queued_bytes = table.queued_bytes + table.api_queue_bytes;
        table.queued_bytes -= size.bytes;
        if is_ordinary_write {
            table.charge_budget(number, size);
            table.refusals = table.refusals.saturating_sub(overload_weight(size.bytes));
            table.mark_overloaded_if_queue_grows(waited, queued_bytes, now);
        }
        table.due.remove(&(previous_due, number));
        table.due.insert((due, number));
        Some(deadline - now)
    }

    /// Answers request `number`, unless it is answered already. The client may be gone.
    pub(crate) fn answer(&self, number: u64, answer: ClientAnswer<M>) {
        let waiting = self.table.lock().remove(number);
        if let Some(waiting) = waiting {
            let _ = waiting.client.send(answer);
        }
    }

    /// Sends each answer to its client, unless that request is already answered. The table's lock
    /// is released first, so that other threads do not wait for it while the clients are woken.
    pub(crate) fn send_answers(&self, answers: Vec<(u64, ClientAnswer<M>)>, now: Instant) {
        if answers.is_empty() {
            return;
        }
        let mut table = self.table.lock();
        let waiting = |(number, answer)| {
            let waiting = table.remove(number)?;
            if matches!(answer, ClientAnswer::Outcome(Outcome::Unknown(Uncertainty::Deadline))) {
                table.record_timeout(number, &waiting, now);
            }
            if let (Some(_), Some(admitted_at), ClientAnswer::Outcome(Outcome::Done(_))) =
                (waiting.queued_at, waiting.admitted_at, &answer)
            {
                table.has_written = true;
                table.shedding.record_success(waiting.class(), now - admitted_at, now);
            }
            Some((waiting.client, answer))
        };
        let woken: Vec<_> = answers.into_iter().filter_map(waiting).collect();
        drop(table);
        for (client, answer) in woken {
            let _ = client.send(answer);
        }
    }

    /// Returns the next time at which [`PendingRequests::time_out_overdue_requests`] has a request
    /// to answer.
    pub(crate) fn next_timeout_at(&self) -> Option<Instant> {
        self.table.lock().due.first().map(|(at, _)| *at)
    }

    /// Answers the requests whose deadline has passed. A request that is still queued is refused.
    /// For an admitted one the outcome is unknown: it may have been executed while its answer still
    /// waits for the disk.
    pub(crate) fn time_out_overdue_requests(&self, now: Instant) {
        let mut table = self.table.lock();
        while let Some((at, number)) = table.due.first().copied()
            && at <= now
        {
            if table.extend_deadline(number, now, None).is_none()
                && let Some(waiting) = table.remove(number)
            {
                table.record_timeout(number, &waiting, now);
                let _ = waiting.client.send(ClientAnswer::at_deadline(waiting.admitted_at.is_some()));
            }
        }
    }

    /// Answers "outcome unknown" to each request that was already passed to the replica.
    pub(crate) fn fail_admitted_as_unknown(&self) {
        self.table.lock().fail_matching_as_unknown(|waiting| waiting.admitted_at.is_some());
    }

    /// Tells every client that the outcome of its request is unknown, and accepts no further
    /// request.
    pub fn close(&self) {
        let mut table = self.table.lock();
        table.closed = true;
        table.fail_matching_as_unknown(|_| true);
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests need an arbitrary `Instant`")]
mod tests;
