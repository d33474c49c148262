//! The compaction policy: decides when the store compacts its history without a client's request.
//!
//! Each rule returns a maintenance command if one is due, and [`run`] proposes these commands.
//!
//! | rule | applied by | compacts |
//! |---|---|---|
//! | retention | the leader | what the operator's retention no longer covers |
//! | memory | the leader, and any node short of memory | by age and size: see [`HistoryTrimScheduler`] |
//! | space | any node short of space | the oldest revisions; on a full disk, all history |
//! | deleted values | the leader | the revision that a client compacted to, if it deleted much |
//!
//! The leader also frees the records of compacted revisions (a *sweep*), and makes the store forget
//! old idempotency keys and tombstones.

use super::tombstones;
use futures_util::future::join_all;
use paxos_consensus::replica::{executor::Executor, message::Act};
use paxos_runtime::cluster::maintenance::{CounterSamples, Limits, submit_in_shared_session, wait_for_lowest_level};
use paxos_runtime::host;
use paxos_runtime::memory::{MemoryHeadroom, MemoryPressure};
use paxos_runtime::node::NodeHandle;
use paxos_runtime::node::health_samples::HealthSamples;
use paxos_runtime::telemetry::log_throttle;
use paxos_store::{
    AutoCompaction, HistoryRetention, HistoryTrimScheduler, Maintenance, Mvcc, OLD_HISTORY_BYTES, RETAIN_BY_AGE,
    Revision,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The interval at which the node checks whether a compaction is due.
const COMPACTION_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The minimum time between two [`Maintenance::Sweep`] commands of a node that is out of memory and
/// has nothing to compact.
const OUT_OF_MEMORY_SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The time between two compactions while writes wait for the space that the history occupies.
const LOW_SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How long a follower with a full disk keeps proposing compactions before it pauses.
const FULL_DISK_COMPACTION_PERIOD: Duration = Duration::from_secs(5);
/// The time after which a follower with a full disk may propose compactions again. It may do so
/// earlier if keys were deleted.
const COMPACTION_RETRY_INTERVAL: Duration = Duration::from_secs(300);
/// How long the policy waits before it compacts a nearly full store. In this time the store may
/// free enough space by truncating its log or by finishing the last compaction.
const NEARLY_FULL_COMPACTION_DELAY: Duration = Duration::from_secs(1);
/// How many sweeps a full node proposes at once if one was not enough. Its commits can be slow
/// until the sweeps are done, because each of them tries in vain to compact the log.
const SWEEPS_OF_FULL_NODE: usize = 64;
const TRIM_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// After a client has compacted to a revision, the node waits this long before it may compact that
/// revision too, to free the values that were deleted in it.
const DELETED_VALUES_COMPACTION_DELAY: Duration = Duration::from_secs(5);
/// The minimum size, in bytes, of the values deleted in one revision that justifies an extra
/// compaction to free them. See [`CompactionPolicy::compaction_for_deleted_values`].
const DELETED_BYTES_TO_COMPACT_MIN: u64 = 16 << 20;

/// Limits how often a follower with a full disk compacts. Otherwise it would keep the history of
/// all nodes empty, which would break paged listings and resumed watches.
#[derive(Default)]
struct CompactionThrottle(Option<CompactionAttempt>);

/// A period in which a follower with a full disk may propose compactions.
struct CompactionAttempt {
    /// The size of the current keys when the attempt began, in bytes.
    current_keys_disk_bytes: u64,
    began_at: Instant,
}

impl CompactionThrottle {
    /// Returns whether this node may propose a compaction to free disk space at `now`.
    /// `current_keys_disk_bytes` is the size of the current keys.
    fn try_admit_compaction(&mut self, is_full_follower: bool, current_keys_disk_bytes: u64, now: Instant) -> bool {
        self.0.take_if(|last| {
            !is_full_follower
                || current_keys_disk_bytes < last.current_keys_disk_bytes
                || now >= last.began_at + COMPACTION_RETRY_INTERVAL
        });
        if !is_full_follower {
            return true;
        }
        let attempt = self.0.get_or_insert(CompactionAttempt { current_keys_disk_bytes, began_at: now });
        now < attempt.began_at + FULL_DISK_COMPACTION_PERIOD
    }
}

/// The resource that a node is short of. To free this resource, the node may compact revisions that
/// the operator's retention setting would otherwise keep.
#[derive(PartialEq)]
enum ResourceShortage {
    Memory,
    Space,
}

/// The maintenance command that is due, if any. The second element is set if a lack of memory or of
/// disk space forces the command.
type DueMaintenance = Option<(Maintenance, Option<ResourceShortage>)>;
type AppliedState = Arc<Executor<Mvcc>>;

/// The compaction policy of one node, with the state that it keeps between two evaluations.
pub(crate) struct CompactionPolicy {
    /// This node's number, under which its memory quota is recorded in the log. If it is `None`,
    /// the node never compacts to free memory.
    number: Option<u64>,
    store_bytes_max: u64,
    is_leader: bool,
    /// Computes the compactions that the configured history retention requires. `None` if no
    /// retention is configured.
    auto_compaction: Option<AutoCompaction>,
    /// Tracks the age of revisions, to choose which ones to compact when freeing memory.
    ages: HistoryTrimScheduler,
    freed_memory_at: Option<Instant>,
    /// The store's revision at the previous check of disk space. Compacting up to it does not
    /// disturb watchers that keep up, because they have read it by now.
    earlier_revision: Option<Revision>,
    throttle: CompactionThrottle,
    nearly_full_since: Option<Instant>,
    /// The revision of the last compaction by a client.
    client_compaction: Revision,
    /// When to check how many bytes were deleted in the revision `client_compaction`. `None` if no
    /// check is pending.
    check_deleted_at: Option<Instant>,
}

impl CompactionPolicy {
    /// Creates the compaction policy for the node with this `number`. `retention` says how much
    /// history the operator wants to keep, if that is configured.
    pub(crate) fn new(
        number: Option<u64>,
        retention: Option<HistoryRetention>,
        store_bytes_max: u64,
    ) -> CompactionPolicy {
        let ages = if retention.is_some() {
            HistoryTrimScheduler::by_size_only()
        } else {
            HistoryTrimScheduler::keeping(OLD_HISTORY_BYTES)
        };
        CompactionPolicy {
            number,
            store_bytes_max,
            auto_compaction: retention.map(AutoCompaction::new),
            ages,
            is_leader: false,
            freed_memory_at: None,
            earlier_revision: None,
            throttle: CompactionThrottle::default(),
            nearly_full_since: None,
            client_compaction: 0,
            check_deleted_at: None,
        }
    }

    /// Returns the compaction that the configured history retention requires, if one is due and
    /// this node leads. Also tells the node's health monitoring the oldest revision that should
    /// stay readable.
    fn compaction_for_retention(&mut self, node: &NodeHandle<Mvcc>, store: &Mvcc, now_ms: u64) -> DueMaintenance {
        store.hard_request_limits()?;
        self.ages.observe(now_ms, store.revision());
        let due = self.auto_compaction.as_mut().and_then(|it| it.due(now_ms, store));
        let oldest_revision_to_keep = self.auto_compaction.as_ref().map(|it| it.oldest_revision_to_keep(now_ms, store));
        node.health_samples().set_oldest_revision_to_keep(
            oldest_revision_to_keep.or((store.history_bytes_max() != RETAIN_BY_AGE).then_some(0)),
        );
        Some((due.filter(|_| self.is_leader)?, None))
    }

    /// Returns the command that keeps the history within the memory quota, if one is due.
    async fn command_to_free_memory(
        &mut self,
        node: &NodeHandle<Mvcc>,
        state: AppliedState,
        now_ms: u64,
    ) -> DueMaintenance {
        let number = state.machine.hard_request_limits().and(self.number)?;
        let pressure = node.memory.pressure();
        if pressure >= MemoryPressure::Short || Mvcc::is_memory_quota_exhausted(&state) {
            let detail =
                "the memory quota is nearly used up: writes may be refused, but reads and deletes are still served";
            log_throttle::warn("the node or its cluster is short of memory", "memory", detail);
        }
        // If the current data alone fills this node's quota, no compaction brings the node back
        // within it, and trying would keep the history of all nodes empty. So such a node compacts
        // only when it comes close to the system's memory limit, to avoid dropping out of the
        // cluster.
        let may_help =
            !Mvcc::is_node_short_of_memory(&state, number) || node.memory.headroom() != MemoryHeadroom::Enough;
        let is_short = pressure >= MemoryPressure::Short && may_help;
        let quota = Mvcc::cluster_memory_quota(&state).filter(|_| !is_short).unwrap_or(node.memory.quota_bytes());
        let shortage =
            (is_short || state.machine.history_bytes_max() == RETAIN_BY_AGE).then_some(ResourceShortage::Memory);
        // Log entries that were kept for an unreachable member are freed only by a snapshot at a
        // later slot. So a node that is out of memory proposes `Sweep` commands just to advance the
        // log until that snapshot is taken.
        let has_paused = self.freed_memory_at.is_none_or(|at| at.elapsed() >= OUT_OF_MEMORY_SWEEP_INTERVAL);
        let mut due = (is_short && pressure == MemoryPressure::Exhausted && has_paused).then_some(Maintenance::Sweep);
        if (self.is_leader || is_short) && state.machine.history_bytes() > 0 {
            let ages = self.ages.clone();
            due = host::spawn_blocking(move || ages.due(now_ms, &state.machine, quota, is_short)).await.ok()?.or(due);
        }
        due.inspect(|_| self.freed_memory_at = Some(Instant::now())).map(|due| (due, shortage))
    }

    /// Returns the compaction that frees disk space, if one is due.
    async fn compaction_for_disk_space(
        &mut self,
        node: &NodeHandle<Mvcc>,
        state: AppliedState,
        now: Instant,
    ) -> DueMaintenance {
        let store = &state.machine;
        let health_samples = node.health_samples();
        let (usage, free_space) = health_samples.disk_space();
        let is_full = node.status().borrow().full;
        let is_full_follower = is_full && !self.is_leader;
        // A follower whose limit is too low even for the current keys must not empty the history of
        // all nodes.
        let quota = health_samples.etcd_quota();
        let is_outgrown = store.current_keys_disk_bytes() > usage.limit
            || quota.is_some_and(|quota| store.current_keys_etcd_bytes() > quota.restore_limit_bytes());
        let may_help = self.throttle.try_admit_compaction(is_full_follower, store.current_keys_disk_bytes(), now)
            && !(is_full_follower && is_outgrown);
        let last = self.earlier_revision.replace(store.revision()).filter(|_| may_help && store.history_bytes() > 0)?;
        let is_only_quota_full = quota.is_some_and(|quota| store.current_keys_etcd_bytes() >= quota.bytes());
        let lacks_reserve = free_space.is_some_and(|free_space| free_space.is_tight) && !usage.is_nearly_full();
        let revision = if lacks_reserve || is_full && !is_only_quota_full {
            last
        } else {
            // A nearly full store may free enough space by truncating its log, so wait for that if
            // it can grow meanwhile. Then leave a fifth of the limit free.
            let can_grow = usage.used <= usage.limit && usage.limit == self.store_bytes_max;
            self.nearly_full_since = usage.is_nearly_full().then(|| self.nearly_full_since.unwrap_or(now));
            let is_due = |since: &mut Instant| now >= *since + NEARLY_FULL_COMPACTION_DELAY || !can_grow;
            let beyond_limit = self.nearly_full_since.take_if(is_due).map_or(0, |_| usage.used - usage.limit / 5 * 4);
            let beyond_share = store.history_bytes().saturating_sub(history_bytes_max_on_disk(&health_samples, store));
            let excess = Some(beyond_limit.max(beyond_share)).filter(|bytes| *bytes > 0 && !store.needs_sweep())?;
            let state = state.clone();
            host::spawn_blocking(move || state.machine.compaction_revision_for_bytes(excess, last)).await.ok()?
        };
        (revision >= store.compacted() || store.needs_sweep())
            .then_some((Maintenance::Trim(revision), Some(ResourceShortage::Space)))
    }

    /// Returns a compaction that frees large deleted values, if one is due. When a client compacts
    /// to revision R, the values that were deleted in R itself stay stored. Compacting R too frees
    /// them.
    async fn compaction_for_deleted_values(&mut self, state: AppliedState, now: Instant) -> DueMaintenance {
        let revision = self.is_leader.then(|| state.machine.client_compacted_revision())?;
        if self.client_compaction != revision {
            self.client_compaction = revision;
            self.check_deleted_at = Some(now + DELETED_VALUES_COMPACTION_DELAY);
        }
        self.check_deleted_at.filter(|due| now >= *due && revision == state.machine.compacted())?;
        let threshold = DELETED_BYTES_TO_COMPACT_MIN.max(state.machine.current_keys_disk_bytes() / 4);
        let bytes =
            host::spawn_blocking(move || state.machine.unreadable_bytes_at_compacted_revision()).await.unwrap_or(0);
        self.check_deleted_at.take_if(|_| bytes < threshold);
        (bytes >= threshold).then_some((Maintenance::Trim(revision), None))
    }
}

/// Returns how much history a node has disk space for beside the keys of `store`, in the units of
/// [`Mvcc::history_bytes`].
pub(crate) fn history_bytes_max_on_disk(health_samples: &HealthSamples, store: &Mvcc) -> u64 {
    let in_pages = health_samples.data_space().history_bytes_max(store.current_keys_disk_bytes());
    let Some(quota) = health_samples.etcd_quota() else { return in_pages };
    let ratio = store.history_bytes().max(1) as f64 / store.history_etcd_bytes().max(1) as f64;
    in_pages.min((quota.history_bytes_max(store.current_keys_etcd_bytes()) as f64 * ratio) as u64)
}

/// Periodically proposes the compactions and other maintenance commands that are due under
/// `policy`. Runs until the task is aborted or the node stops.
pub(crate) async fn run(node: &NodeHandle<Mvcc>, mut policy: CompactionPolicy, limits: Limits) -> Option<()> {
    wait_for_lowest_level(node).await?;
    let begun = Instant::now();
    let mut serials = CounterSamples::default();
    let mut memory_checked_at = begun;
    let mut space_checked_at = begun;
    let mut has_swept = false;
    let mut has_collected = false;
    let mut logged_at = None;
    loop {
        if !has_swept && !has_collected {
            sleep(COMPACTION_CHECK_INTERVAL.min(CounterSamples::check_interval(&limits))).await;
        }
        let state = node.applied_states().next().await.ok()?;
        let now = Instant::now();
        let store = &state.machine;
        let now_ms = (now - begun).as_millis() as u64;
        policy.is_leader = node.status().borrow().role == "leader";
        let mut due = Vec::from_iter(policy.compaction_for_retention(node, store, now_ms));
        if due.is_empty() && now >= memory_checked_at + COMPACTION_CHECK_INTERVAL {
            memory_checked_at = now;
            due.extend(policy.command_to_free_memory(node, state.clone(), now_ms).await);
        }
        let writes_wait_for_space =
            node.health_samples().disk_space().1.is_some_and(|reserve| reserve.is_tight && reserve.free > 0);
        if now
            >= space_checked_at
                + if writes_wait_for_space { LOW_SPACE_CHECK_INTERVAL } else { CounterSamples::check_interval(&limits) }
        {
            space_checked_at = now;
            let is_remembered =
                |serial: &_| policy.is_leader && store.oldest_remembered().is_some_and(|it| it <= *serial);
            let forgotten =
                serials.record_and_get_value_one_timeout_ago(now, store.last_serial(), &limits).filter(is_remembered);
            due.extend(forgotten.map(|serial| (Maintenance::Forget(serial), None)));
            due.extend(policy.compaction_for_deleted_values(state.clone(), now).await);
            if !has_swept {
                tombstones::collect_if_short_of_space(node, state.clone()).await;
                due.extend(policy.compaction_for_disk_space(node, state.clone(), now).await);
            }
        }
        let should_sweep = (has_swept || space_checked_at == now) && policy.is_leader && store.needs_sweep();
        has_collected =
            policy.is_leader && tombstones::collect_beyond_limits(node, &state, limits.tombstones_max).await;
        drop(state);
        for (command, shortage) in due {
            let is_applied = submit_in_shared_session(node, Act::Apply(command.clone().into())).await.is_some();
            if let (true, Maintenance::Trim(revision), Some(shortage)) = (is_applied, command, shortage) {
                node.health_samples().record_forced_compaction(revision, shortage == ResourceShortage::Memory);
                if shortage == ResourceShortage::Space {
                    log_trim_for_space(&mut logged_at, revision);
                }
            }
        }
        let is_full = node.status().borrow().full;
        has_swept = should_sweep && sweep(node, if has_swept && is_full { SWEEPS_OF_FULL_NODE } else { 1 }).await;
    }
}

/// Proposes `count` sweeps at once, and returns whether all were applied.
async fn sweep(node: &NodeHandle<Mvcc>, count: usize) -> bool {
    let sweeps = (0..count).map(|_| submit_in_shared_session(node, Act::Apply(Maintenance::Sweep.into())));
    join_all(sweeps).await.iter().all(Option::is_some)
}

/// Logs a compaction for disk space, unless one was logged recently. A store whose history fills
/// its space is trimmed every second.
fn log_trim_for_space(logged_at: &mut Option<Instant>, revision: Revision) {
    if logged_at.is_none_or(|at| at.elapsed() >= TRIM_LOG_INTERVAL) {
        *logged_at = Some(Instant::now());
        tracing::info!(revision, "the store is nearly full: compacted the history of old revisions to free space");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_that_stays_full_compacts_only_after_deletes_or_a_long_time() {
        let mut throttle = CompactionThrottle::default();
        let start = Instant::now();
        let steps =
            [(true, 9, 0), (true, 9, 6), (true, 12, 7), (true, 8, 8), (true, 8, 14), (true, 8, 308), (false, 8, 320)];
        let allowed = steps.map(|(is_full, bytes, seconds)| {
            throttle.try_admit_compaction(is_full, bytes, start + Duration::from_secs(seconds))
        });
        assert_eq!(allowed, [true, false, false, true, false, true, true]);
    }
}
