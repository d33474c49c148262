//! Drives [`LeaseTimers`] with a clock. Proposes the expiry of leases that have run out, and the
//! reports by which nodes exchange the remaining times of leases. Marked leases, which are renewed
//! in memory, have their timers in `lease_quorum.rs`.

use super::lease_quorum::LeaseQuorum;
use super::maintenance::{submit_in_shared_session, wait_for_lowest_level};
use crate::node::{Consistency, NodeHandle, Status, Timeouts};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, OptionFuture, join_all};
use parking_lot::Mutex;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::Act;
use paxos_store::lease_quorum::Question;
use paxos_store::{Call, Caller, Command, Lease, LeaseId, LeaseTimerInput, LeaseTimers, Maintenance, Mvcc};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

/// The time between two updates (*ticks*) of the lease timers. A lease can expire up to two ticks
/// late: the timers need one tick to notice its renewal, and another to notice its end.
pub const TICK: Duration = Duration::from_millis(100);
/// How long the node waits before it proposes a lease expiry or a report of the leases' remaining
/// times. The wait makes up for rounding: the timers count whole milliseconds, so a new timer can
/// run up to 1 ms fast, and its lease could otherwise end early.
pub const ROUNDING: Duration = Duration::from_millis(1);
/// The minimum time that a read barrier waits for a quorum, in milliseconds.
pub const BARRIER_TIMEOUT_MS: u32 = 2000;
/// The pause before a failed read barrier is retried. It is short, because on a busy node the
/// barrier competes with client requests for admission.
const BARRIER_RETRY_DELAY: Duration = Duration::from_millis(10);

/// The TTL of a lease, and how much of it is left.
#[derive(Clone, Copy, Debug)]
pub struct LeaseTtlAndRemaining {
    /// The time to live with which the lease was granted.
    pub ttl: Duration,
    /// The time until the lease expires, unless it is renewed.
    pub remaining: Duration,
}

/// The lease timers of a node. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Timers {
    timers: Arc<Mutex<LeaseTimers>>,
    /// When the timers were last advanced, or `None` if they have not been advanced yet.
    ticked: Arc<watch::Sender<Option<Instant>>>,
    quorum: Arc<LeaseQuorum>,
}

impl Timers {
    /// Returns the milliseconds that `lease` has left by this node's clock.
    pub fn remaining_ms(&self, id: LeaseId, lease: Lease) -> u64 {
        // A lease has only one of the two timers. The other reports the whole TTL.
        let unmarked_ms = self.timers.lock().remaining_ms(id, lease);
        unmarked_ms.min(self.quorum.voter().remaining_ms(id, lease))
    }

    /// Returns the milliseconds that a marked lease has left, or `None` if no voter tells. With
    /// [`Consistency::Local`], a voter reads its own timer and asks no other.
    pub async fn remaining_ms_of_marked(&self, id: LeaseId, lease: Lease, consistency: Consistency) -> Option<u64> {
        if consistency == Consistency::Local && self.quorum.is_voter() {
            return Some(self.remaining_ms(id, lease));
        }
        self.quorum.ask(Question::Remaining { id, lease }).await?.remaining_ms()
    }

    /// Renews up to [`LEASE_BATCH_MAX`](paxos_store::limits::LEASE_BATCH_MAX) leases in the
    /// memory of a quorum. Returns `None` for each lease that must be renewed through the log.
    pub async fn renew_in_memory(&self, caller: Caller, leases: &[LeaseId]) -> Vec<Option<Lease>> {
        self.quorum.renew(caller, leases).await
    }

    /// Whether a quorum of voters answers this node, so that it can renew leases in memory.
    pub async fn can_renew_in_memory(&self) -> bool {
        self.quorum.reaches_quorum().await
    }

    /// Sorts `ids` by expiry, earliest first. Leases that are not in `store` have ended, and come
    /// first.
    pub fn sort_by_expiry(&self, ids: &mut [LeaseId], store: &Mvcc) {
        // Sort with a copy of the timers, because holding their lock during the sort would block
        // lease renewals.
        let timers = self.timers.lock().clone();
        // Leases that were granted within one timer update have the same deadline. Order those by
        // their serial number, which increases with each grant and renewal.
        let remaining_ms = |id, lease| match store.marked_lease(id) {
            Some(_) => self.quorum.voter().remaining_ms(id, lease),
            None => timers.remaining_ms(id, lease),
        };
        ids.sort_by_cached_key(|id| store.lease(*id).map(|lease| (remaining_ms(*id, lease), lease.serial)));
    }

    /// Returns the TTL of a lease and its remaining time, or `None` if the timers have not seen it
    /// or it is marked.
    pub fn ttl_and_remaining_time(&self, id: LeaseId) -> Option<LeaseTtlAndRemaining> {
        let timers = self.timers.lock();
        let lease = timers.lease(id)?;
        Some(LeaseTtlAndRemaining {
            ttl: Duration::from_secs(lease.ttl.unsigned_abs()),
            remaining: Duration::from_millis(timers.remaining_ms(id, lease)),
        })
    }

    /// Waits until the remaining times of the leases are reliable (see
    /// [`LeaseTimers::may_overstate_remaining_ttl`]), or until `deadline`. Returns whether it had
    /// to wait.
    pub async fn wait_until_caught_up(&self, deadline: Instant) -> bool {
        let mut ticked = self.ticked.subscribe();
        let unread_ms = |at: &Option<Instant>| at.map_or(0, |at| at.elapsed().as_millis() as u64);
        let lags = |at: &Option<Instant>| {
            self.timers.lock().may_overstate_remaining_ttl(unread_ms(at), paxos_store::LEVEL_MIN)
        };
        let must_wait = lags(&ticked.borrow());
        if must_wait {
            let _ = timeout_at(deadline, ticked.wait_for(|at| !lags(at))).await;
        }
        must_wait
    }
}

/// Advances the lease timers, and returns the commands that the node should propose: lease expiries
/// and reports of remaining times. The caller passes in the current time, so that the simulation
/// can use this type too.
pub struct Ticker {
    timers: Timers,
    counted_until: std::time::Instant,
}

impl Ticker {
    /// Creates a ticker that advances `timers` by the time that passes after `now`.
    pub fn new(timers: Timers, now: std::time::Instant) -> Ticker {
        Ticker { timers, counted_until: now }
    }

    fn take_elapsed_ms(&mut self, now: std::time::Instant) -> u64 {
        let elapsed_ms = now.duration_since(self.counted_until).as_millis() as u64;
        self.counted_until += Duration::from_millis(elapsed_ms);
        elapsed_ms
    }

    /// Advances the timers to `now`. `has_passed` says whether a linearizable read barrier has
    /// succeeded since the last call, which proves contact with a quorum. The caller must obtain
    /// `state` before it reads the clock for `now`.
    fn advance(
        &mut self,
        now: std::time::Instant,
        status: &Status,
        has_passed: bool,
        timeouts: Timeouts,
        state: &Executor<Mvcc>,
    ) {
        let input = LeaseTimerInput {
            elapsed_ms: self.take_elapsed_ms(now),
            knows_leader: status.leader.is_some(),
            has_barrier_passed: has_passed,
            allowance_ms: timeouts.add_request_latency_ms(0),
        };
        self.timers.timers.lock().advance(input, state);
    }

    /// Whether the timers need a read barrier to confirm contact with a quorum: see
    /// [`LeaseTimers::needs_read_barrier`].
    pub fn needs_barrier(&self) -> bool {
        self.timers.timers.lock().needs_read_barrier()
    }

    /// Returns the command that expires the leases whose time has run out, if there are any. The
    /// node waits for [`ROUNDING`] before it proposes the command.
    pub fn due(&self, status: &Status) -> Option<Act<Command>> {
        let due = status.leader.map(|_| self.timers.timers.lock().due(status.role == "leader"))?;
        (!due.is_empty()).then(|| Act::Apply(Maintenance::Expire(due).into()))
    }

    /// Returns the command that reports the leases' remaining times to the other nodes, if a report
    /// is due: see [`LeaseTimers::take_report`]. The node waits for [`ROUNDING`] before it proposes
    /// the command.
    pub fn take_report(&self, status: &Status) -> Option<Act<Command>> {
        status.leader.and_then(|_| self.timers.timers.lock().take_report()).map(|report| Act::Apply(report.into()))
    }

    /// Tells the timers whether the report from [`Ticker::take_report`] was applied: see
    /// [`LeaseTimers::record_report_outcome`].
    pub fn reported(&self, is_applied: bool) {
        self.timers.timers.lock().record_report_outcome(is_applied);
    }
}

/// Advances `timers` every [`TICK`], and proposes the lease expiries and the reports of remaining
/// times that are due. Runs until the task is aborted.
pub async fn run_lease_expiry(node: &NodeHandle<Mvcc>, timers: &Timers) -> Option<()> {
    wait_for_lowest_level(node).await?;
    let mut proposal: Option<BoxFuture<'_, bool>> = None;
    let mut barrier = None;
    let mut report = None;
    let mut consent = None;
    let mut renewals = None;
    let mut ticker = Ticker::new(timers.clone(), Instant::now().into_std());
    let mut voter = timers.quorum.attach(node);
    // Run the voter's first barrier at once. Leases that are renewed before it has passed need one
    // more write each.
    let mut pause = Duration::ZERO;
    loop {
        let mut passed = None;
        tokio::select! {
            () = sleep(std::mem::replace(&mut pause, TICK)) => {}
            // The expiry proposal has finished. Check again at once, because more leases may have
            // run out than fit in one command.
            Some(_) = OptionFuture::from(proposal.as_mut()) => proposal = None,
            Some(is_applied) = OptionFuture::from(report.as_mut()) => {
                report = None;
                ticker.reported(is_applied);
            }
            Some(slot) = OptionFuture::from(barrier.as_mut()) => (barrier, passed) = (None, slot),
            Some(()) = OptionFuture::from(consent.as_mut()) => consent = None,
            Some(()) = OptionFuture::from(renewals.as_mut()) => renewals = None,
        }
        let status = node.status().borrow().clone();
        // Subscribe to the applied states just long enough to get one. A permanent subscription
        // would slow down every write.
        let Ok(state) = node.applied_states().next().await else { continue };
        ticker.advance(Instant::now().into_std(), &status, passed.is_some(), node.timeouts(), &state);
        voter.tick(status.leader.is_some(), passed, &state);
        timers.ticked.send_replace(Some(Instant::now()));
        if report.is_none() {
            report = ticker.take_report(&status).map(|act| propose_after_rounding_delay(node, act).boxed());
        }
        if barrier.is_none() && (ticker.needs_barrier() || timers.quorum.voter().needs_read_barrier(&state.machine)) {
            barrier = Some(run_read_barrier(node).boxed());
        }
        if proposal.is_none() {
            proposal = ticker.due(&status).map(|act| propose_after_rounding_delay(node, act).boxed());
        }
        if consent.is_none() && status.leader.is_some() {
            let questions = timers.quorum.voter().due(status.role == "leader");
            if !questions.is_empty() && timers.quorum.is_voter() {
                let rounds = questions.into_iter().map(|question| expire_by_consent(node, &timers.quorum, question));
                consent = Some(join_all(rounds).map(drop).boxed());
            }
        }
        if renewals.is_none() {
            let calls = timers.quorum.voter().take_renewals_to_log(&state.machine);
            renewals = (!calls.is_empty()).then(|| log_renewals(node, calls).boxed());
        }
    }
}

/// Asks the voters for their consent to the expiries in `question`, and proposes the agreed ones.
async fn expire_by_consent(node: &NodeHandle<Mvcc>, quorum: &Arc<LeaseQuorum>, question: Question) {
    let Some(tally) = quorum.ask(question).await else { return sleep(TICK).await };
    let agreed = quorum.voter().conclude(&tally);
    if !agreed.is_empty() {
        propose_after_rounding_delay(node, Act::Apply(Maintenance::Expire(agreed).into())).await;
    }
}

/// Proposes renewals that no client waits for.
async fn log_renewals(node: &NodeHandle<Mvcc>, calls: Vec<Call>) {
    join_all(calls.into_iter().map(|call| submit_in_shared_session(node, Act::Apply(call.into())))).await;
}

/// Runs a linearizable read barrier. If it passes, returns the slot up to which a state must be
/// applied to be that recent.
async fn run_read_barrier(node: &NodeHandle<Mvcc>) -> Option<Slot> {
    if let Ok(barrier) =
        node.queue_read_barrier(Consistency::Linearizable, node.timeouts().add_request_latency_ms(BARRIER_TIMEOUT_MS))
        && let Ok(slot) = barrier.await
    {
        return Some(slot);
    }
    sleep(BARRIER_RETRY_DELAY).await;
    None
}

/// Proposes `act`, and returns whether it is known to be applied.
async fn propose_after_rounding_delay(node: &NodeHandle<Mvcc>, act: Act<Command>) -> bool {
    sleep(ROUNDING).await;
    let is_applied = submit_in_shared_session(node, act).await.is_some();
    if !is_applied {
        sleep(TICK).await;
    }
    is_applied
}
