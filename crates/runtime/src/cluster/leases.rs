//! Gives [`LeaseTimers`] a clock, and proposes the expiries and the reports that they find due.

use super::maintenance::{submit, until_level};
pub use crate::compat::start::maintain as run;
use crate::node::{Consistency, NodeHandle, Status, Timeouts};
use crate::util::mutex::Mutex;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, OptionFuture};
use paxos_model::mvcc::{Command, Contact, LEVEL, Lease, LeaseId, LeaseTimers, Maintenance, Mvcc};
use paxos_model::replica::executor::Executor;
use paxos_model::replica::message::Act;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

/// The time between two ticks. A lease can end two ticks late: one passes until its renewal is
/// seen, and one until its end is.
#[doc(hidden)]
pub const TICK: Duration = Duration::from_millis(100);
/// The wait before an expiry or a report is proposed. A tick leaves the rest of a millisecond to
/// the next, which counts it for new timers, too.
#[doc(hidden)]
pub const ROUNDING: Duration = Duration::from_millis(1);
/// How long a read barrier waits for a quorum, at least.
#[doc(hidden)]
pub const BARRIER_TIMEOUT_MS: u32 = 2000;
/// The pause after a refused barrier. It is short, since clients take a busy node's free permits.
const BARRIER_PAUSE: Duration = Duration::from_millis(10);

/// The lease timers of a node. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Timers {
    timers: Arc<Mutex<LeaseTimers>>,
    /// The time of the last tick.
    ticked: Arc<watch::Sender<Option<Instant>>>,
}

impl Timers {
    /// The milliseconds that `lease` has left by this node's clock.
    pub fn remaining_ms(&self, id: LeaseId, lease: Lease) -> u64 {
        self.timers.lock().remaining_ms(id, lease)
    }

    /// Puts first the leases that expire first. Those that `store` lacks have ended.
    #[doc(hidden)]
    pub fn sort_by_expiry(&self, ids: &mut [LeaseId], store: &Mvcc) {
        // Renewals wait for the lock, and a copy is quicker than the lookups and the sorting.
        let timers = self.timers.lock().clone();
        // Leases that were granted within one tick have the same deadline.
        ids.sort_by_cached_key(|id| store.lease(*id).map(|lease| (timers.remaining_ms(*id, lease), lease.serial)));
    }

    /// The TTL of a lease and the time that it has left, if the timers have seen it.
    #[doc(hidden)]
    pub fn ttl_and_remaining(&self, id: LeaseId) -> Option<(Duration, Duration)> {
        let timers = self.timers.lock();
        let lease = timers.lease(id)?;
        Some((Duration::from_secs(lease.ttl.unsigned_abs()), Duration::from_millis(timers.remaining_ms(id, lease))))
    }

    /// Waits until [`LeaseTimers::is_catching_up`] ends, or until the `deadline`. Returns whether
    /// it had to wait.
    #[doc(hidden)]
    pub async fn catch_up(&self, level: u32, deadline: Instant) -> bool {
        let mut ticked = self.ticked.subscribe();
        let unread_ms = |at: &Option<Instant>| at.map_or(0, |at| at.elapsed().as_millis() as u64);
        let lags = |at: &Option<Instant>| self.timers.lock().is_catching_up(unread_ms(at), level);
        let must_wait = lags(&ticked.borrow());
        if must_wait {
            let _ = timeout_at(deadline, ticked.wait_for(|at| !lags(at))).await;
        }
        must_wait
    }
}

/// What a node decides at each tick. It has no clock or channel, so the simulation runs it, too.
#[doc(hidden)]
pub struct Ticker {
    timers: Timers,
    counted_until: std::time::Instant,
}

impl Ticker {
    /// Counts time for `timers` from `now` on.
    pub fn new(timers: Timers, now: std::time::Instant) -> Ticker {
        Ticker { timers, counted_until: now }
    }

    fn elapsed_ms(&mut self, now: std::time::Instant) -> u64 {
        let elapsed_ms = now.duration_since(self.counted_until).as_millis() as u64;
        self.counted_until += Duration::from_millis(elapsed_ms);
        elapsed_ms
    }

    /// Lets the time until `now` pass. `has_passed` says that a barrier has passed since the last
    /// call. Take `state` before you read the clock.
    pub fn observe(&mut self, now: std::time::Instant, status: &Status, has_passed: bool, state: &Executor<Mvcc>) {
        let contact =
            status.leader.map_or(Contact::NoLeader, |_| if has_passed { Contact::Quorum } else { Contact::Leader });
        let elapsed_ms = self.elapsed_ms(now);
        self.timers.timers.lock().observe(elapsed_ms, contact, state);
    }

    /// Adopts the timeouts in force. Call it only after a sign of a quorum: what piles up during an
    /// outage must not make that outage count.
    pub fn set_timeouts(&self, timeouts: Timeouts) {
        self.timers.timers.lock().set_allowance(timeouts.extend_ms(0));
    }

    /// For programs of version 0.2. It takes a known leader for a quorum.
    pub fn tick(&mut self, now: std::time::Instant, status: &Status, store: &Mvcc) {
        let elapsed_ms = self.elapsed_ms(now);
        self.timers.timers.lock().tick(elapsed_ms, status.leader.is_some(), store);
    }

    /// See [`LeaseTimers::needs_barrier`].
    pub fn needs_barrier(&self) -> bool {
        self.timers.timers.lock().needs_barrier()
    }

    /// The expiries that the node proposes after [`ROUNDING`], if any are due.
    pub fn due(&self, status: &Status) -> Option<Act<Command>> {
        let due = status.leader.map(|_| self.timers.timers.lock().due(status.role == "leader"))?;
        (!due.is_empty()).then(|| Act::Apply(Maintenance::Expire(due).into()))
    }

    /// The report that the node proposes after [`ROUNDING`]: see [`LeaseTimers::take_report`].
    pub fn take_report(&self, status: &Status) -> Option<Act<Command>> {
        status.leader.and_then(|_| self.timers.timers.lock().take_report()).map(|report| Act::Apply(report.into()))
    }

    /// See [`LeaseTimers::reported`].
    pub fn reported(&self, is_applied: bool) {
        self.timers.timers.lock().reported(is_applied);
    }
}

/// Runs until the task is aborted.
#[doc(hidden)]
pub async fn expire(node: &NodeHandle<Mvcc>, timers: &Timers) -> Option<()> {
    until_level(node, LEVEL).await?;
    let mut proposal: Option<BoxFuture<'_, bool>> = None;
    let mut barrier = None;
    let mut report = None;
    let mut applied = 0;
    let mut ticker = Ticker::new(timers.clone(), Instant::now().into_std());
    loop {
        let mut has_passed = false;
        tokio::select! {
            () = sleep(TICK) => {}
            // More leases may be due than one command takes.
            Some(_) = OptionFuture::from(proposal.as_mut()) => proposal = None,
            Some(is_applied) = OptionFuture::from(report.as_mut()) => {
                report = None;
                ticker.reported(is_applied);
            }
            Some(passed) = OptionFuture::from(barrier.as_mut()) => (barrier, has_passed) = (None, passed),
        }
        let status = node.status().borrow().clone();
        // A subscription between the ticks would slow every write down.
        let Ok(state) = node.applied_states().next().await else { continue };
        ticker.observe(Instant::now().into_std(), &status, has_passed, &state);
        if std::mem::replace(&mut applied, state.applied) < state.applied || has_passed {
            ticker.set_timeouts(node.timeouts());
        }
        timers.ticked.send_replace(Some(Instant::now()));
        if report.is_none() {
            report = ticker.take_report(&status).map(|act| propose(node, act).boxed());
        }
        if barrier.is_none() && ticker.needs_barrier() {
            barrier = Some(barrier_passes(node).boxed());
        }
        if proposal.is_none() {
            proposal = ticker.due(&status).map(|act| propose(node, act).boxed());
        }
    }
}

async fn barrier_passes(node: &NodeHandle<Mvcc>) -> bool {
    if let Ok(barrier) = node.queue_barrier(Consistency::Linearizable, node.timeouts().extend_ms(BARRIER_TIMEOUT_MS))
        && barrier.await.is_ok()
    {
        return true;
    }
    sleep(BARRIER_PAUSE).await;
    false
}

/// Returns whether `act` is known to be applied.
async fn propose(node: &NodeHandle<Mvcc>, act: Act<Command>) -> bool {
    sleep(ROUNDING).await;
    let is_applied = submit(node, act).await.is_some();
    if !is_applied {
        sleep(TICK).await;
    }
    is_applied
}
