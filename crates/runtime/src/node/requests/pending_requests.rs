//! The clients that wait for an answer of this node.
//!
//! Every request is answered exactly once:
//!
//! - by the replica, once it knows the outcome;
//! - by this table when the client's time is up, even if the disk hangs and so holds back the
//!   replica's answer;
//! - by this table when the replica restarts from a full store, or when the node stops.
//!
//! A request is first *queued* for the loop and then *admitted* to the replica. If a request ends
//! before it was admitted, it was certainly not carried out. After that, only the replica can tell,
//! so the client is told that the outcome is unknown.

use super::waiter::{Waiter, WriteQueues};
use crate::machine::Hosted;
use crate::machine::sizes;
use crate::memory::Gauge;
use crate::memory::shares;
use crate::node::Timeouts;
use crate::util::mutex::Mutex;
use crate::{OutcomeOf, RequestOf};
use paxos_model::kv::Kv;
use paxos_model::replica::message::{Act, Outcome, Refusal, Request};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// How long past a request's deadline this table waits for the replica before it answers the client
/// itself.
const GRACE: Duration = Duration::from_millis(100);
/// Queued requests take at most this many bytes, unless a single one takes more.
const QUEUED_BYTES: usize = 64 << 20;
/// Admission pauses while admitted, unanswered writes take at least this many bytes, however fast
/// the links are. Further writes stay queued.
const ADMITTED_BYTES: usize = 32 << 20;
/// The node is overloaded while it has refused so many more writes than it has admitted.
const OVERLOAD_REFUSALS: usize = 16;
/// How long a write may then wait for admission.
const OVERLOAD_TIME: Duration = Duration::from_secs(2);
/// It is also overloaded if writes wait this long in a queue that grows. Large writes have long
/// deadlines, so their refusals would begin only when the queue outlasts the overload by far.
const STANDING_TIME: Duration = Duration::from_secs(8);
/// A write whose [`Waiter`] has given up is admitted only within this time.
const ABANDONED_TIME: Duration = Duration::from_millis(500);
/// A larger request is never urgent.
const URGENT_BYTES: usize = 64 << 10;

/// For how many refusals or admissions a write counts. Large writes are few, so their number alone
/// would show the beginning and the end of an overload too late.
fn weight(bytes: usize) -> usize {
    (bytes / URGENT_BYTES).clamp(1, OVERLOAD_REFUSALS / 2)
}

/// Whether `request` is admitted even under overload: a read, a renewal, or an act of an operator.
pub fn is_urgent<M: Hosted>(request: &RequestOf<M>) -> bool {
    let is_ordinary = matches!(request, Request::Write { act: Act::Apply(command), .. } if !M::is_urgent(command));
    !is_ordinary && sizes::of_request::<M>(request) <= URGENT_BYTES
}

/// The answer that a waiting client gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientAnswer<M: Hosted = Kv> {
    /// The outcome that the replica reports.
    Outcome(OutcomeOf<M>),
    /// The request brings values, and the store has no room for them. It was not carried out.
    Full,
    /// The outcome is unknown, as if the connection had broken: the replica restarted, the node
    /// stopped, or the disk hangs.
    Interrupted,
}

/// The loop's queue is full, or the node has stopped. The request was not carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overloaded;

/// The admitted, unanswered writes that are not urgent.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Admitted {
    pub(crate) writes: usize,
    pub(crate) bytes: usize,
    /// The size of the largest that was admitted since the last such one ended.
    pub(crate) largest: usize,
}

#[derive(Debug)]
struct Pending<M: Hosted> {
    client: oneshot::Sender<ClientAnswer<M>>,
    deadline: Instant,
    /// `None` for an urgent request.
    queued_at: Option<Instant>,
    bytes: usize,
    waiter: Waiter,
    /// Whether it has waited long for its admission.
    was_held: bool,
    /// When the replica was given the request. Without that, it was certainly not carried out.
    admitted_at: Option<Instant>,
}

/// The requests that are not answered yet, by their numbers.
#[derive(Debug)]
pub struct PendingRequests<M: Hosted = Kv>(Mutex<Table<M>>, Gauge);

impl<M: Hosted> Default for PendingRequests<M> {
    fn default() -> Self {
        PendingRequests::new(Gauge::default())
    }
}

#[derive(Debug, Default)]
struct Table<M: Hosted> {
    /// The number of the latest request.
    latest: u64,
    waiting: BTreeMap<u64, Pending<M>>,
    /// When this table must answer each request itself, if the replica has not.
    due: BTreeSet<(Instant, u64)>,
    /// The sizes of requests that were answered while they waited in the loop's queue. They take
    /// memory until the loop takes them out.
    answered_in_queue: BTreeMap<u64, usize>,
    queued_bytes: usize,
    /// These two leave out urgent requests.
    admitted_bytes: usize,
    admitted_writes: usize,
    /// The size and the number of the largest write that was admitted since the last such one
    /// ended.
    largest: (usize, u64),
    /// By how many the writes that waited too long have lately outnumbered the admitted ones.
    refusals: usize,
    /// The queued bytes when writes began to wait for longer than [`OVERLOAD_TIME`].
    standing_bytes: Option<usize>,
    /// The most bytes that were queued since then, and when.
    longest: Option<(usize, Instant)>,
    /// What a request takes while the cluster has no backlog.
    request_time: Duration,
    /// Whether a write that is not urgent was done since the last tick.
    has_written: bool,
    /// These two are those of [`WriteQueues`] at the last tick.
    advanced_at: Option<Instant>,
    outside_bytes: usize,
    closed: bool,
}

impl<M: Hosted> Pending<M> {
    fn due(&self) -> Instant {
        if self.admitted_at.is_some() { self.deadline + GRACE } else { self.deadline }
    }

    fn is_abandoned(&self) -> bool {
        self.waiter != Waiter::Detached && self.client.is_closed()
    }

    /// What it counts against the budget while it is admitted.
    fn cost(&self) -> usize {
        self.queued_at.map_or(0, |_| self.bytes)
    }
}

impl<M: Hosted> Table<M> {
    fn count_refusals(&mut self, count: usize) {
        // Writes are admitted in bursts, and one burst must not end the overload.
        self.refusals = (self.refusals + count).min(2 * (OVERLOAD_REFUSALS + self.admitted_writes));
    }

    /// A write is admitted after it has `waited`. The queue of a burst shrinks, and that of clients
    /// who wait for their answers stays as it is. Only an overload doubles it, and goes on.
    fn note_wait(&mut self, waited: Duration, queued_bytes: usize, now: Instant) {
        self.longest.take_if(|(bytes, _)| queued_bytes >= *bytes || waited <= OVERLOAD_TIME);
        let is_growing = now < self.longest.get_or_insert((queued_bytes, now)).1 + OVERLOAD_TIME;
        self.standing_bytes = self.standing_bytes.or(Some(queued_bytes)).filter(|_| waited > OVERLOAD_TIME);
        if is_growing
            && waited > STANDING_TIME.max(self.request_time)
            && self.standing_bytes.is_some_and(|before| queued_bytes > 2 * before)
        {
            self.count_refusals(OVERLOAD_REFUSALS);
        }
    }

    /// See [`PendingRequests::extend`].
    fn extend(&mut self, number: u64, now: Instant, once: Option<Duration>) -> Option<Duration> {
        let waiting = self.waiting.get_mut(&number).filter(|it| !it.is_abandoned())?;
        let (deadline, waiter) = match waiting.waiter {
            Waiter::Detached | Waiter::FixedDeadline => return None,
            Waiter::ExtendableDeadline => (now + once?, Waiter::FixedDeadline),
            Waiter::Sliding(sliding) => match self.advanced_at.map(|at| sliding.after_advance(at)) {
                Some(deadline) if deadline > now => (deadline, waiting.waiter),
                _ => (sliding.limit.min(now + once?), Waiter::FixedDeadline),
            },
        };
        let left = deadline.checked_duration_since(now).filter(|left| !left.is_zero())?;
        self.due.remove(&(waiting.due(), number));
        (waiting.deadline, waiting.waiter) = (deadline, waiter);
        self.due.insert((waiting.due(), number));
        Some(left)
    }

    /// Whether a write that has been queued `since` then would take capacity, and still fail.
    fn is_too_late(&self, write: &Pending<M>, since: Instant, now: Instant) -> bool {
        let is_half_over = |end: Instant| since + (end - since) / 2 <= now;
        let Waiter::Sliding(sliding) = write.waiter else { return is_half_over(write.deadline) };
        // The age of the oldest admitted write shows how long this one would take.
        let oldest = || self.waiting.values().find(|it| it.queued_at.is_some()).and_then(|it| it.admitted_at);
        is_half_over(sliding.limit) && oldest().is_some_and(|at| now + (now - at) * 3 / 2 >= sliding.limit)
    }

    fn remove(&mut self, number: u64) -> Option<Pending<M>> {
        let waiting = self.waiting.remove(&number)?;
        self.due.remove(&(waiting.due(), number));
        if waiting.admitted_at.is_some() {
            self.admitted_bytes -= waiting.cost();
            if self.largest.1 == number {
                self.largest = (0, 0);
            }
            self.admitted_writes -= usize::from(waiting.queued_at.is_some());
            if waiting.was_held && waiting.is_abandoned() {
                // Its client has given up, so it should have been refused instead of admitted.
                self.count_refusals(2);
            }
        } else {
            self.answered_in_queue.insert(number, waiting.bytes);
        }
        Some(waiting)
    }

    /// Records that the loop took the answered request `number` out of its queue.
    fn left_queue(&mut self, number: u64) {
        self.queued_bytes -= self.answered_in_queue.remove(&number).unwrap_or(0);
    }

    fn interrupt(&mut self, which: impl Fn(&Pending<M>) -> bool) {
        let numbers: Vec<u64> = self.waiting.iter().filter(|(_, waiting)| which(waiting)).map(|(n, _)| *n).collect();
        for number in numbers {
            if let Some(waiting) = self.remove(number) {
                let _ = waiting.client.send(ClientAnswer::Interrupted);
            }
        }
    }
}

impl<M: Hosted> PendingRequests<M> {
    pub(crate) fn new(memory: Gauge) -> Self {
        PendingRequests(Mutex::default(), memory)
    }

    /// Adds a request that must be answered within `timeout_ms` from `now`. Returns its number,
    /// counted from 1, and the receiver of its answer.
    pub fn begin(
        &self,
        request: &RequestOf<M>,
        timeout_ms: u32,
        now: Instant,
    ) -> Result<(u64, oneshot::Receiver<ClientAnswer<M>>), Overloaded> {
        self.begin_for(Waiter::Detached, request, timeout_ms, now)
    }

    /// The same for any kind of `waiter`.
    #[doc(hidden)]
    pub fn begin_for(
        &self,
        waiter: Waiter,
        request: &RequestOf<M>,
        timeout_ms: u32,
        now: Instant,
    ) -> Result<(u64, oneshot::Receiver<ClientAnswer<M>>), Overloaded> {
        let timeout = Duration::from_millis(timeout_ms.into());
        let waited = if let Waiter::Sliding(sliding) = waiter { sliding.waited } else { Duration::ZERO };
        let queued_at = (!is_urgent::<M>(request)).then(|| now.checked_sub(waited).unwrap_or(now));
        self.insert(waiter, now + timeout, queued_at, sizes::of_request::<M>(request))
    }

    /// Adds a request that takes `bytes` bytes and must be answered by `deadline`. Returns its
    /// number and the receiver of its answer, like [`PendingRequests::begin`].
    fn insert(
        &self,
        waiter: Waiter,
        deadline: Instant,
        queued_at: Option<Instant>,
        bytes: usize,
    ) -> Result<(u64, oneshot::Receiver<ClientAnswer<M>>), Overloaded> {
        self.1.note_arrival(bytes);
        let mut table = self.0.lock();
        let most = QUEUED_BYTES + if queued_at.is_none() { ADMITTED_BYTES } else { 0 };
        if table.closed || (table.queued_bytes > 0 && table.queued_bytes + bytes > most) {
            return Err(Overloaded);
        }
        if table.queued_bytes == 0 && table.admitted_writes == 0 {
            table.refusals = 0;
        }
        let (client, answer) = oneshot::channel();
        table.latest += 1;
        let number = table.latest;
        table.queued_bytes += bytes;
        table.due.insert((deadline, number));
        table
            .waiting
            .insert(number, Pending { client, deadline, queued_at, bytes, waiter, was_held: false, admitted_at: None });
        Ok((number, answer))
    }

    /// Removes a request for which the loop's queue had no place.
    pub(crate) fn forget(&self, number: u64) {
        let mut table = self.0.lock();
        table.remove(number);
        table.left_queue(number);
    }

    /// Call this on each resend tick. `is_receiving` says that entries are arriving.
    pub(crate) fn tick(&self, timeouts: Timeouts, queues: &WriteQueues, is_receiving: bool, now: Instant) {
        let mut table = self.0.lock();
        // The backlog is left out, or an overload would excuse itself.
        table.request_time = timeouts.request(0) - timeouts.backlog;
        if std::mem::take(&mut table.has_written) || is_receiving {
            table.advanced_at = Some(now);
            queues.advanced_at.store(Some(now));
        }
        table.outside_bytes = queues.bytes.load(Relaxed);
        if let refusals @ 1.. = queues.refusals.swap(0, Relaxed) {
            table.count_refusals(refusals);
        }
    }

    /// The number of requests that are not answered yet.
    pub fn waiting(&self) -> usize {
        self.0.lock().waiting.len()
    }

    pub(crate) fn admitted(&self) -> Admitted {
        let Table { admitted_writes: writes, admitted_bytes: bytes, largest: (largest, _), .. } = *self.0.lock();
        Admitted { writes, bytes, largest }
    }

    /// Whether another write may be admitted, given whether the links and disks allow it.
    pub(crate) fn admits(&self, flow_admits: impl FnOnce(Admitted) -> bool) -> bool {
        let admitted = self.admitted();
        admitted.bytes < self.1.share(shares::ADMITTED_WRITES, ADMITTED_BYTES) && flow_admits(admitted)
    }

    /// Moves the deadline of request `number`, which has run out, if its [`Waiter`] allows that.
    /// `once` is the [extension](Timeouts::extension). Returns the new time that is left.
    pub(crate) fn extend(&self, number: u64, now: Instant, once: Option<Duration>) -> Option<Duration> {
        self.0.lock().extend(number, now, once)
    }

    /// Admits request `number`, which the loop took out of its queue. Returns the time until its
    /// deadline. Returns `None` if the request is already answered, or if it is refused here
    /// because it has waited too long.
    pub(crate) fn admit(&self, number: u64, now: Instant) -> Option<Duration> {
        let mut table = self.0.lock();
        if table.waiting.get(&number).is_some_and(|it| it.deadline <= now) {
            table.extend(number, now, None);
        }
        // Under overload the queue is kept shorter, so that it is gone soon after the overload.
        let patience = if table.refusals >= OVERLOAD_REFUSALS { OVERLOAD_TIME } else { Duration::MAX };
        let Some(waiting) = table.waiting.get(&number) else {
            table.left_queue(number);
            return None;
        };
        let patience = if waiting.is_abandoned() { ABANDONED_TIME } else { patience };
        let has_waited_too_long = |since| now - since >= patience || table.is_too_late(waiting, since, now);
        if waiting.deadline <= now || waiting.queued_at.is_some_and(has_waited_too_long) {
            let waiting = table.remove(number)?;
            table.count_refusals(weight(waiting.bytes));
            table.left_queue(number);
            drop(table);
            let refusal = if waiting.deadline <= now { Refusal::Deadline } else { Refusal::Busy };
            let _ = waiting.client.send(ClientAnswer::Outcome(Outcome::Refused(refusal)));
            return None;
        }
        let waiting = table.waiting.get_mut(&number)?;
        let deadline = waiting.deadline;
        let bytes = waiting.bytes;
        let before = waiting.due();
        waiting.admitted_at = Some(now);
        let waited = waiting.queued_at.map_or(Duration::ZERO, |at| now.saturating_duration_since(at));
        waiting.was_held = waited >= ABANDONED_TIME;
        let due = waiting.due();
        let cost = waiting.cost();
        let queued_bytes = table.queued_bytes + table.outside_bytes;
        table.queued_bytes -= bytes;
        table.admitted_bytes += cost;
        if cost > 0 {
            table.admitted_writes += 1;
            table.largest = table.largest.max((cost, number));
            table.refusals = table.refusals.saturating_sub(weight(cost));
            table.note_wait(waited, queued_bytes, now);
        }
        table.due.remove(&(before, number));
        table.due.insert((due, number));
        Some(deadline - now)
    }

    /// Answers request `number`, unless it is answered already. The client may be gone.
    pub(crate) fn answer(&self, number: u64, answer: ClientAnswer<M>) {
        let waiting = self.0.lock().remove(number);
        if let Some(waiting) = waiting {
            let _ = waiting.client.send(answer);
        }
    }

    /// Sends each answer to its client, unless that request is already answered. The table's lock
    /// is released first, so that other threads do not wait for it while the clients are woken.
    pub(crate) fn answer_all(&self, answers: Vec<(u64, ClientAnswer<M>)>) {
        if answers.is_empty() {
            return;
        }
        let mut table = self.0.lock();
        let waiting = |(number, answer)| {
            let waiting = table.remove(number)?;
            table.has_written |=
                waiting.queued_at.is_some() && matches!(answer, ClientAnswer::Outcome(Outcome::Done(_)));
            Some((waiting.client, answer))
        };
        let woken: Vec<_> = answers.into_iter().filter_map(waiting).collect();
        drop(table);
        for (client, answer) in woken {
            let _ = client.send(answer);
        }
    }

    /// The next time at which [`PendingRequests::end_overdue`] has a request to answer.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.0.lock().due.first().map(|(at, _)| *at)
    }

    /// Answers the requests whose deadline has passed. A request that is still queued is refused.
    /// For one that the replica was given, the outcome is unknown: it may have been carried out
    /// while its answer still waits for the disk.
    pub(crate) fn end_overdue(&self, now: Instant) {
        let mut table = self.0.lock();
        while let Some((at, number)) = table.due.first().copied()
            && at <= now
        {
            if table.extend(number, now, None).is_none()
                && let Some(waiting) = table.remove(number)
            {
                let refused = ClientAnswer::Outcome(Outcome::Refused(Refusal::Deadline));
                let _ = waiting.client.send(if waiting.admitted_at.is_some() {
                    ClientAnswer::Interrupted
                } else {
                    refused
                });
            }
        }
    }

    /// Tells every client whose request was admitted that the outcome is unknown.
    pub(crate) fn interrupt_admitted(&self) {
        self.0.lock().interrupt(|waiting| waiting.admitted_at.is_some());
    }

    /// Tells every client that the outcome of its request is unknown, and accepts no further
    /// request.
    pub fn close(&self) {
        let mut table = self.0.lock();
        table.closed = true;
        table.interrupt(|_| true);
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "any moment will do, and there is no other way to have one")]
mod tests;
