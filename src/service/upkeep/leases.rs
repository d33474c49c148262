//! Runs the checked [`LeaseDriver`] with a clock, and tells the service how much time leases have
//! left. `lease_quorum.rs` carries the questions to voters.

use super::lease_quorum::{LeaseQuorum, longest_round_trip_to_a_voter};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use paxos_consensus::replica::message::Outcome;
use paxos_runtime::RequestOf;
use paxos_runtime::cluster::maintenance::{MAINTENANCE_COMMAND_TIMEOUT_MS, wait_for_lowest_level};
use paxos_runtime::node::{ClientAnswer, Consistency, NodeHandle};
use paxos_store::lease_driver::{LeaseDriver, LeaseTask, LeaseTick, Purpose};
use paxos_store::lease_quorum::Question;
use paxos_store::{Caller, Lease, LeaseId, Mvcc};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

/// The time between two updates (*ticks*) of the lease timers. A lease can expire up to two ticks
/// late: the timers need one tick to notice its renewal, and another to notice its end.
pub(crate) const TICK: Duration = Duration::from_millis(100);
/// How long the node waits before it proposes a command for leases. The wait makes up for rounding:
/// the timers count whole milliseconds, so a new timer can run up to 1 ms fast, and its lease could
/// otherwise end early.
pub(crate) const ROUNDING: Duration = Duration::from_millis(1);
/// The minimum time that a read barrier waits for a quorum, in milliseconds.
pub(crate) const BARRIER_TIMEOUT_MS: u32 = 2000;
/// The pause before a failed read barrier is retried. It is short, because on a busy node the
/// barrier competes with client requests for admission.
const BARRIER_RETRY_DELAY: Duration = Duration::from_millis(10);

/// The TTL of a lease, and how much of it is left.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseTtlAndRemaining {
    /// The time to live with which the lease was granted.
    pub(crate) ttl: Duration,
    /// The time until the lease expires, unless it is renewed.
    pub(crate) remaining: Duration,
}

/// The lease timers of a node. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Timers {
    driver: Arc<Mutex<LeaseDriver>>,
    /// When the timers were last advanced, or `None` if they have not been advanced yet.
    ticked: Arc<watch::Sender<Option<Instant>>>,
    quorum: Arc<LeaseQuorum>,
}

impl Timers {
    /// Returns the milliseconds that `lease` has left by this node's clock.
    pub(crate) fn remaining_ms(&self, id: LeaseId, lease: Lease) -> u64 {
        // A lease has only one of the two timers. The other reports the whole TTL.
        let unmarked_ms = self.driver.lock().timers.remaining_ms(id, lease);
        unmarked_ms.min(self.quorum.voter().remaining_ms(id, lease))
    }

    /// Returns the milliseconds that a marked lease has left, or `None` if no voter tells. With
    /// [`Consistency::Local`], a voter reads its own timer and asks no other.
    pub(crate) async fn remaining_ms_of_marked(
        &self,
        id: LeaseId,
        lease: Lease,
        consistency: Consistency,
    ) -> Option<u64> {
        if consistency == Consistency::Local && self.quorum.is_voter() {
            return Some(self.remaining_ms(id, lease));
        }
        self.quorum.ask(Question::Remaining { id, lease }).await.remaining_ms()
    }

    /// Renews up to [`LEASE_BATCH_MAX`](paxos_store::limits::LEASE_BATCH_MAX) leases in the
    /// memory of a quorum. Returns `None` for each lease that must be renewed through the log.
    pub(crate) async fn renew_in_memory(&self, caller: Caller, leases: &[LeaseId]) -> Vec<Option<Lease>> {
        self.quorum.renew(caller, leases).await
    }

    /// Whether a quorum of voters answers this node, so that it can renew leases in memory.
    pub(crate) async fn can_renew_in_memory(&self) -> bool {
        self.quorum.reaches_quorum().await
    }

    /// Sorts `ids` by expiry, earliest first. Leases that are not in `store` have ended, and come
    /// first.
    pub(crate) fn sort_by_expiry(&self, ids: &mut [LeaseId], store: &Mvcc) {
        // Sort with a copy of the timers, because holding their lock during the sort would block
        // lease renewals.
        let timers = self.driver.lock().timers.clone();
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
    pub(crate) fn ttl_and_remaining_time(&self, id: LeaseId) -> Option<LeaseTtlAndRemaining> {
        let timers = &self.driver.lock().timers;
        let lease = timers.lease(id)?;
        Some(LeaseTtlAndRemaining {
            ttl: Duration::from_secs(lease.ttl.unsigned_abs()),
            remaining: Duration::from_millis(timers.remaining_ms(id, lease)),
        })
    }

    /// Waits until the remaining times of the leases are reliable (see
    /// [`paxos_store::LeaseTimers::may_overstate_remaining_ttl`]), or until `deadline`. Returns
    /// whether it had to wait.
    pub(crate) async fn wait_until_caught_up(&self, deadline: Instant) -> bool {
        let mut ticked = self.ticked.subscribe();
        let unread_ms = |at: &Option<Instant>| at.map_or(0, |at| at.elapsed().as_millis() as u64);
        let lags = |at: &Option<Instant>| {
            self.driver.lock().timers.may_overstate_remaining_ttl(unread_ms(at), paxos_store::LEVEL_MIN)
        };
        let must_wait = lags(&ticked.borrow());
        if must_wait {
            let _ = timeout_at(deadline, ticked.wait_for(|at| !lags(at))).await;
        }
        must_wait
    }
}

/// Advances `timers` every [`TICK`], and carries out the tasks that are due. Runs until it is
/// aborted.
pub(crate) async fn run_lease_expiry(node: &NodeHandle<Mvcc>, timers: &Timers) -> Option<()> {
    wait_for_lowest_level(node).await?;
    let _voter = timers.quorum.attach(node);
    *timers.driver.lock() = LeaseDriver::default();
    let mut timers_counted_until = Instant::now();
    let mut voter_counted_until = Instant::now();
    let mut tasks = FuturesUnordered::new();
    // Run the voter's first barrier at once. Leases that are renewed before it has passed need one
    // more write each.
    let mut pause = Duration::ZERO;
    loop {
        tokio::select! {
            () = sleep(std::mem::replace(&mut pause, TICK)) => {}
            // Tick again at once, because more leases may have run out than fit in one command.
            Some(()) = tasks.next() => while let Some(Some(())) = tasks.next().now_or_never() {},
        }
        let leader = node.status().borrow().leader.map(usize::from);
        // Subscribe to the applied states just long enough to get one. A permanent subscription
        // would slow down every write.
        let Ok(state) = node.applied_states().next().await else { continue };
        if timers.quorum.voter().has_missed_change(&state) {
            timers.quorum.notice_replica(node).await;
        }
        let allowance_ms = node.timeouts().add_request_latency_ms(0);
        let round_trip_ms = longest_round_trip_to_a_voter(node).as_millis() as u32;
        let tick = |counted_until: &mut Instant| {
            let elapsed_ms = counted_until.elapsed().as_millis() as u64;
            *counted_until += Duration::from_millis(elapsed_ms);
            LeaseTick { node: node.id.into(), leader, elapsed_ms, allowance_ms, round_trip_ms }
        };
        let mut due = timers.driver.lock().tick_timers(tick(&mut timers_counted_until), &state);
        // The clock is read under the voter's lock. A timer that is restarted in between would
        // begin early.
        due.extend(timers.driver.lock().tick_voter(&mut timers.quorum.voter(), tick(&mut voter_counted_until), &state));
        timers.ticked.send_replace(Some(Instant::now()));
        tasks.extend(due.into_iter().map(|task| carry_out(task, node, timers)));
    }
}

/// Carries out `task`, and those that follow from it.
async fn carry_out(task: LeaseTask, node: &NodeHandle<Mvcc>, Timers { driver, quorum, .. }: &Timers) {
    let mut next = Some(task);
    while let Some(task) = next.take() {
        match task {
            LeaseTask::Submit(purpose, request) => {
                let answer = submit(node, purpose, request).await;
                driver.lock().on_answer(purpose, &answer);
            }
            LeaseTask::Ask(question) => {
                let tally = quorum.ask(question).await;
                next = driver.lock().on_tally(&mut quorum.voter(), &tally);
            }
        }
    }
}

/// Submits a request of the driver. Pauses after a failure, since the driver may repeat it at once.
async fn submit(node: &NodeHandle<Mvcc>, purpose: Purpose, request: RequestOf<Mvcc>) -> ClientAnswer<Mvcc> {
    let (timeout_ms, retry_delay) = if purpose == Purpose::Barrier {
        (BARRIER_TIMEOUT_MS, BARRIER_RETRY_DELAY)
    } else {
        sleep(ROUNDING).await;
        (MAINTENANCE_COMMAND_TIMEOUT_MS, TICK)
    };
    let answer = match node.request(request, node.timeouts().add_request_latency_ms(timeout_ms)) {
        Ok(answer) => answer.await.unwrap_or(ClientAnswer::Interrupted),
        Err(_) => ClientAnswer::Interrupted,
    };
    if !matches!(answer, ClientAnswer::Outcome(Outcome::Done(_) | Outcome::Passed { .. })) {
        sleep(retry_delay).await;
    }
    answer
}
