//! The one policy for the history: when the store compacts without being asked.
//!
//! Each rule names a command that is due, and [`run`] proposes them.
//!
//! | rule | applied by | compacts |
//! |---|---|---|
//! | retention | the leader | as the operator has asked |
//! | memory | the leader, and a node that is short of it | by age and size: see [`Retention`] |
//! | space | a node that is short of it | all; with a retention, the oldest part |
//! | deleted values | the leader | the revision of a client's compaction, if that deleted much |
//!
//! The leader also sweeps what is compacted, and forgets old idempotency keys.

use super::maintenance::{Limits, Samples, submit, until_level};
use crate::memory::{Headroom, Pressure};
use crate::node::NodeHandle;
use crate::telemetry::log_throttle;
use paxos_model::mvcc::{AutoCompaction, BY_AGE, HistoryRetention, LEVEL, Maintenance, Mvcc, Retention, Revision};
use paxos_model::replica::{executor::Executor, message::Act};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

/// The time between two looks at the history.
const PAUSE: Duration = Duration::from_millis(100);
/// The time between two entries of a node that is out of memory and has no history to trim.
const STUCK_PAUSE: Duration = Duration::from_secs(1);
/// The time between two compactions while values wait for the space of the history.
const SHORT_PAUSE: Duration = Duration::from_millis(200);
/// A full follower compacts for this time, and then again after deletes or after [`RETRY_PAUSE`].
const TRY_TIME: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_secs(300);
/// The time in which a nearly full store frees the space of its log, or of a trim.
const FREEING_TIME: Duration = Duration::from_secs(1);
/// How long the revision of a client's compaction stays readable in any case.
const DELETED_TIME: Duration = Duration::from_secs(5);
/// It stays for good unless it has deleted so many bytes, and a quarter of what the keys take.
const DELETED_BYTES_MIN: u64 = 16 << 20;

/// Keeps one full disk from keeping the history of all nodes empty, which would end their paged
/// listings and resumed watches. It holds the size of the keys when the last try began.
#[derive(Default)]
struct Tries(Option<(u64, Instant)>);

impl Tries {
    fn allow(&mut self, is_full_follower: bool, present_bytes: u64, now: Instant) -> bool {
        self.0.take_if(|(bytes, begun)| !is_full_follower || present_bytes < *bytes || now >= *begun + RETRY_PAUSE);
        !is_full_follower || now < self.0.get_or_insert((present_bytes, now)).1 + TRY_TIME
    }
}

/// What a node lacks. A compaction for that may break the operator's retention.
#[derive(PartialEq)]
enum Shortage {
    Memory,
    Space,
}

type Due = Option<(Maintenance, Option<Shortage>)>;
type State = Arc<Executor<Mvcc>>;

/// What the rules remember from one look to the next.
#[derive(Default)]
pub struct Policy {
    /// The number under which this node declares its quota. Without it, no quota is kept.
    number: Option<u64>,
    store_bytes_max: u64,
    leads: bool,
    asked_for: Option<AutoCompaction>,
    ages: Retention,
    freed_memory_at: Option<Instant>,
    /// The revision at the last look at the space. Watchers that keep up have read it since.
    earlier_revision: Option<Revision>,
    tries: Tries,
    nearly_full_since: Option<Instant>,
    /// The revision of the last compaction by a client, and when to look at what it has left.
    by_client: (Revision, Option<Instant>),
}

impl Policy {
    /// `kept` is the operator's retention.
    pub fn new(number: Option<u64>, kept: Option<HistoryRetention>, store_bytes_max: u64) -> Policy {
        let ages = if kept.is_some() { Retention::by_size_only() } else { Retention::default() };
        Policy { number, store_bytes_max, asked_for: kept.map(AutoCompaction::new), ages, ..Policy::default() }
    }

    fn retention(&mut self, node: &NodeHandle<Mvcc>, store: &Mvcc, now_ms: u64) -> Due {
        store.ceiling()?;
        self.ages.observe(now_ms, store.revision());
        let due = self.asked_for.as_mut().and_then(|it| it.due(now_ms, store));
        let oldest_wanted = self.asked_for.as_ref().map(|it| it.oldest_wanted(now_ms, store));
        node.vitals().set_retention(oldest_wanted.or((store.history_bytes_max() != BY_AGE).then_some(0)));
        Some((due.filter(|_| self.leads)?, None))
    }

    async fn memory(&mut self, node: &NodeHandle<Mvcc>, state: State, now_ms: u64) -> Due {
        let number = state.machine.ceiling().and(self.number)?;
        let pressure = node.memory.pressure();
        if pressure >= Pressure::Short || Mvcc::lacks_memory(&state) {
            let detail = "its quota is nearly used: it refuses values if need be, and serves reads and deletes";
            log_throttle::warn("the node or its cluster is short of memory", "memory", detail);
        }
        // No trim brings an outgrown node back within its quota. It would keep the history of all
        // nodes empty, so it trims only in order not to drop out.
        let may_help = !Mvcc::has_outgrown(&state, number) || node.memory.headroom() != Headroom::Enough;
        let is_short = pressure >= Pressure::Short && may_help;
        let quota = Mvcc::memory_quota(&state).filter(|_| !is_short).unwrap_or(node.memory.quota());
        let shortage = (is_short || state.machine.history_bytes_max() == BY_AGE).then_some(Shortage::Memory);
        // The log that was kept for a silent member goes only with a snapshot of a later slot.
        let has_paused = self.freed_memory_at.is_none_or(|at| at.elapsed() >= STUCK_PAUSE);
        let mut due = (is_short && pressure == Pressure::Exhausted && has_paused).then_some(Maintenance::Sweep);
        if (self.leads || is_short) && state.machine.history_bytes() > 0 {
            let ages = self.ages.clone();
            due = spawn_blocking(move || ages.due(now_ms, &state.machine, quota, is_short)).await.ok()?.or(due);
        }
        due.inspect(|_| self.freed_memory_at = Some(Instant::now())).map(|due| (due, shortage))
    }

    /// A delete alone frees no space. A store may also be so small that the history would fill it.
    fn space(&mut self, node: &NodeHandle<Mvcc>, store: &Mvcc, now: Instant) -> Due {
        let (usage, room) = node.vitals().space();
        let is_full = node.status().borrow().full;
        let is_tight = is_full || room.is_some_and(|room| room.is_tight);
        let is_full_follower = is_full && !self.leads;
        // A follower that cannot even hold the present keys leaves the history to the others.
        let may_help = self.tries.allow(is_full_follower, store.present_bytes(), now)
            && !(is_full_follower && store.present_bytes() > usage.limit);
        let last = self.earlier_revision.replace(store.revision()).filter(|_| may_help && store.history_bytes() > 0)?;
        let lacks_disk = is_tight && (usage.limit < self.store_bytes_max || !usage.is_nearly_full());
        let revision = if node.vitals().has_retention() && !is_full && !lacks_disk {
            // The log goes first, unless the store is beyond its limit. Then a fifth is made free.
            self.nearly_full_since = usage.is_nearly_full().then(|| self.nearly_full_since.unwrap_or(now));
            self.nearly_full_since.take_if(|since| now >= *since + FREEING_TIME || usage.used > usage.limit)?;
            (!store.needs_sweep()).then(|| store.revision_that_frees(usage.used - usage.limit / 5 * 4, last))?
        } else {
            (is_tight || store.history_bytes() > self.store_bytes_max.min(usage.limit) / 3).then_some(last)?
        };
        (revision >= store.compacted() || store.needs_sweep())
            .then_some((Maintenance::Trim(revision), Some(Shortage::Space)))
    }

    /// A client's compaction keeps the values that its own revision has deleted.
    async fn deleted_values(&mut self, state: State, now: Instant) -> Due {
        let revision = self.leads.then(|| state.machine.compacted_by_client())?;
        if self.by_client.0 != revision {
            self.by_client = (revision, Some(now + DELETED_TIME));
        }
        self.by_client.1.filter(|due| now >= *due && revision == state.machine.compacted())?;
        let least = DELETED_BYTES_MIN.max(state.machine.present_bytes() / 4);
        let bytes = spawn_blocking(move || state.machine.compacted_revision_bytes()).await.unwrap_or(0);
        self.by_client.1.take_if(|_| bytes < least);
        (bytes >= least).then_some((Maintenance::Trim(revision), None))
    }
}

/// Applies `policy` until the task is aborted.
pub async fn run(node: &NodeHandle<Mvcc>, mut policy: Policy, limits: Limits) -> Option<()> {
    until_level(node, LEVEL).await?;
    let begun = Instant::now();
    let mut serials = Samples::default();
    let mut sized_at = begun;
    let mut looked_at = begun;
    let mut has_swept = false;
    loop {
        if !has_swept {
            sleep(PAUSE.min(Samples::pause(&limits))).await;
        }
        let state = node.applied_states().next().await.ok()?;
        let now = Instant::now();
        let store = &state.machine;
        let now_ms = (now - begun).as_millis() as u64;
        policy.leads = node.status().borrow().role == "leader";
        let mut due = Vec::from_iter(policy.retention(node, store, now_ms));
        if due.is_empty() && now >= sized_at + PAUSE {
            sized_at = now;
            due.extend(policy.memory(node, state.clone(), now_ms).await);
        }
        let values_wait = node.vitals().space().1.is_some_and(|room| room.is_tight && room.free > 0);
        if now >= looked_at + if values_wait { SHORT_PAUSE } else { Samples::pause(&limits) } {
            looked_at = now;
            let is_remembered = |serial: &_| policy.leads && store.oldest_remembered().is_some_and(|it| it <= *serial);
            let forgotten = serials.timed_out(now, store.last_serial(), &limits).filter(is_remembered);
            due.extend(forgotten.map(|serial| (Maintenance::Forget(serial), None)));
            due.extend(policy.deleted_values(state.clone(), now).await);
            due.extend(if has_swept { None } else { policy.space(node, store, now) });
        }
        let sweeps = (has_swept || looked_at == now) && policy.leads && store.needs_sweep();
        drop(state);
        for (command, shortage) in due {
            let is_applied = submit(node, Act::Apply(command.clone().into())).await.is_some();
            if let (true, Maintenance::Trim(revision), Some(shortage)) = (is_applied, command, shortage) {
                node.vitals().note_forced_trim(revision, shortage == Shortage::Memory);
                if shortage == Shortage::Space {
                    tracing::info!(revision, "the store is nearly full: compacted the history");
                }
            }
        }
        has_swept = sweeps && submit(node, Act::Apply(Maintenance::Sweep.into())).await.is_some();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_that_stays_full_compacts_only_after_deletes_or_a_long_time() {
        let mut tries = Tries::default();
        let start = Instant::now();
        let steps =
            [(true, 9, 0), (true, 9, 6), (true, 12, 7), (true, 8, 8), (true, 8, 14), (true, 8, 308), (false, 8, 320)];
        let allowed =
            steps.map(|(is_full, bytes, seconds)| tries.allow(is_full, bytes, start + Duration::from_secs(seconds)));
        assert_eq!(allowed, [true, false, false, true, false, true, true]);
    }
}
