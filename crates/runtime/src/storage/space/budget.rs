//! How much space a store may use, and what happens when a commit runs out of space.
//!
//! A nearly full store must still commit deletes and snapshots, because they free space. So log
//! entries that write values, such as puts, are refused first. In this table, the *limit* is the
//! configured maximum size of the store:
//!
//! | what a commit adds | the commit fails if the store would then hold more than |
//! |---|---|
//! | client data beyond the credit | the *ceiling*, or nearly the disk's whole *capacity* |
//! | a part of a peer's snapshot | the disk's capacity minus half of the *margin* |
//! | a snapshot, or other entries | twice the limit, or twice its size when it was opened |
//! | only ballots, slot numbers and counters | LMDB's memory map: four times the limit |
//!
//! The node refuses new values once the data takes 90 % of the limit. Values that a node has
//! already admitted cannot be refused, so the store takes them up to its *ceiling*: 95 % of the
//! limit, plus 35 % or 32 MiB, whichever is less. Nodes keep the values in flight below that. A
//! restore may fill the store up to the ceiling, too.
//!
//! The history of old revisions and the log are *reclaimable*: the node frees them by itself. So
//! they never cause a write to be refused. They only delay writes, by lowering the node's
//! [credit](paxos_consensus::replica::free_space): the bytes of log entries that it promises the leader
//! to accept. The exception is the log of a machine with costly snapshots, which the node cannot
//! free at will.
//!
//! A disk's *capacity* is the size of the data file plus the free space. It is measured before each
//! LMDB transaction, which is cheap because most commits go to the journal.
//!
//! The *margin* is disk space that new writes may not use: a tenth of the capacity, at most 64 MiB.
//! When only the margin is left, the node refuses client writes that add data. When half of the
//! margin is used, it also stops granting credit. The leader may still propose entries that other
//! nodes have granted credit for. Those entries may use seven eighths of the margin.
//!
//! Other programs may still fill the disk. When a commit then runs out of space, the store deletes
//! its *reserve*, a file that only occupies space, so that smaller commits and the values in flight
//! still succeed. The node calls [`SpaceBudget::should_retry_commit`] from time to time to decide
//! whether to try larger commits again.

use super::full_disk::{self, probe_free_space};
use super::reserve::{self, IN_FLIGHT_ENTRY_BYTES_MIN, SMALL_COMMIT_BYTES};
use crate::machine::RuntimeMachine;
use crate::storage::lmdb::schema::TableSizes;
use crate::storage::{SpaceClass, Usage};
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::free_space::FreeSpace;
use paxos_storage::Limits;
use std::path::{Path, PathBuf};

/// Commits that add no client data, such as deletes and snapshots, may grow the store to this
/// multiple of its configured size limit.
const LIMIT_FACTOR_WITHOUT_CLIENT_DATA: u64 = 2;
/// If the reserve file (which sets disk space aside for when the disk is full) is missing, the
/// store tries to recreate it once per this many commits.
const RESERVE_FILE_RETRY_INTERVAL_COMMITS: u32 = 1024;
/// The maximum size in bytes of the safety margin: the disk space that new writes may not use.
pub(super) const SAFETY_MARGIN_BYTES_MAX: u64 = 64 << 20;
/// Writes that are already in flight may use the disk's safety margin, which is closed to new
/// writes. The margin divided by this number is the part that even they must leave free.
const IN_FLIGHT_MARGIN_DIVISOR: u64 = 8;
/// A disk counts as low on space when its free space is less than this multiple of the safety
/// margin (see [`SpaceBudget::safety_margin_bytes`]).
const LOW_SPACE_MARGIN_FACTOR: u64 = 4;
/// A disk whose capacity is below this many bytes always counts as low on space, because one
/// snapshot could fill it.
const SMALL_DISK_THRESHOLD_BYTES: u64 = 512 << 20;
/// The minimum number of bytes of log entries that one LMDB transaction applies to the stored
/// snapshot, when the log is compacted in steps because disk space is low.
const COMPACTION_STEP_BYTES_MIN: u64 = 1 << 20;
/// The maximum number of bytes of log entries that one LMDB transaction applies to the stored
/// snapshot. It is bounded because the node sends no messages during that transaction.
const COMPACTION_STEP_BYTES_MAX: u64 = 32 << 20;
/// The most that admitted writes may add beyond 95 % of the limit, in bytes.
const OVERSHOOT_BYTES_MAX: u64 = 32 << 20;
/// A disk is near its end if it has space for fewer than this many of the largest entries.
const ENTRIES_NEAR_END_OF_DISK: u64 = 8;
/// The data and its history may fill this percentage of the limit before the history is trimmed.
const HISTORY_FILL_PERCENT: u64 = 80;
/// The same on a disk that is smaller than the limit. Free pages need more space there.
const HISTORY_FILL_PERCENT_OF_DISK: u64 = 66;
/// The pages of an almost empty store say nothing about how densely records are stored. So this
/// many bytes are added to both sides of that ratio.
const DENSITY_SMOOTHING_BYTES: u64 = 1 << 20;

/// Returns how far admitted writes may fill a store beyond 95 % of its configured `limit`.
fn overshoot_bytes(limit: u64) -> u64 {
    (limit / 20 * 7).min(OVERSHOOT_BYTES_MAX)
}

/// Returns the size in bytes of the largest backup that is accepted by a store with this configured
/// `limit`. Clients cannot fill a store further, and the restore's log still fits below the
/// ceiling.
pub fn restore_limit_bytes(limit: u64) -> u64 {
    Usage { used: 0, limit }.limit_for_client_data() + overshoot_bytes(limit) / 4 * 3
}

/// Returns the size of the largest value that each of `writers` nodes may admit into `free_bytes`
/// at the same time. A fifth is left for the small writes in flight.
pub(crate) fn value_share_bytes(free_bytes: u64, writers: u64) -> u64 {
    free_bytes / 5 * 4 / writers
}

/// What the budget needs to know about the stored snapshot.
#[derive(Clone, Copy, Default)]
pub(crate) struct SnapshotSummary {
    /// See [`RuntimeMachine::state_bytes`].
    state_bytes: Option<u64>,
    /// The part of `state_bytes` that is the history of old revisions.
    history_bytes: u64,
    is_restoring: bool,
}

impl SnapshotSummary {
    pub(crate) fn of<M: RuntimeMachine>(snapshot: &Executor<M>) -> SnapshotSummary {
        SnapshotSummary {
            state_bytes: snapshot.machine.state_bytes(),
            history_bytes: snapshot.machine.history_bytes(),
            is_restoring: M::request_constraints(snapshot).awaits_restore,
        }
    }
}

/// How a store's space is divided between the data and its history, as of the stored snapshot.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct DataSpace {
    /// The pages that hold neither history nor log, in bytes.
    pub live_bytes: u64,
    /// The limit on the pages of a backup, in bytes.
    pub restore_limit_bytes: u64,
    /// How many bytes of values can be added before a backup exceeds `restore_limit_bytes`.
    pub(crate) shared_free_bytes: u64,
    /// The size of the state from which its history is trimmed, in the units of
    /// [`RuntimeMachine::state_bytes`].
    pub(crate) state_bytes_to_trim: u64,
    /// The size of the state at which the store is full, in the same units.
    pub(crate) state_bytes_max: u64,
}

impl Default for DataSpace {
    fn default() -> DataSpace {
        DataSpace {
            live_bytes: 0,
            restore_limit_bytes: u64::MAX,
            shared_free_bytes: u64::MAX,
            state_bytes_to_trim: u64::MAX,
            state_bytes_max: u64::MAX,
        }
    }
}

impl DataSpace {
    /// Returns how much history the store has space for beside data of `data_bytes`. Data that
    /// leaves less than is usually kept free shares the rest with its history.
    pub fn history_bytes_max(self, data_bytes: u64) -> u64 {
        self.state_bytes_to_trim.saturating_sub(data_bytes).max(self.state_bytes_max.saturating_sub(data_bytes) / 2)
    }
}

/// Tracks the used and the free space of one store.
pub(crate) struct SpaceBudget {
    path: PathBuf,
    /// The size of the store in bytes.
    used: u64,
    snapshot: SnapshotSummary,
    /// The part of `used` that holds the log.
    log: u64,
    /// The configured limit for `used`.
    limit: u64,
    /// Whether the log counts as used space when deciding if a client write fits. True for a
    /// machine with costly snapshots. The library retries a refused write by itself.
    ///
    /// If such a node ignored the log, it could accept a write that does not fit. Unless compacting
    /// the log then freed space, the write would wait until its deadline.
    counts_log: bool,
    /// The size limit in bytes for commits that add no client data, such as deletes and snapshots.
    /// It is higher than `limit`, so that a full store can still free space.
    limit_without_values: u64,
    /// The free space on the disk, in bytes.
    free: u64,
    unused: UnusedPageTracker,
    /// The size of the data file plus the free disk space that it may use, in bytes.
    capacity: u64,
    /// The capacity in bytes below which the disk always counts as low on space. Only tests change
    /// it.
    small_disk_bytes: u64,
    /// Why the last commit ran out of space. `None` once there is space again.
    shortage: Option<SpaceShortage>,
    /// Whether the reserve file exists. It holds disk space that the store frees when the disk is
    /// full.
    has_reserve: bool,
    /// The size in bytes of the largest journal that can be moved into LMDB on a full disk, using
    /// only the space that deleting the reserve file frees.
    reserved_journal_bytes: usize,
    /// The size in bytes of the largest log entry that the store expects to be asked to write.
    entry_bytes: usize,
    /// The number of nodes that admit values. At least 1.
    writers: u64,
    commits_without_reserve: u32,
}

/// Tracks the pages of the data file that hold no record. A large value needs adjacent pages, so
/// scattered free pages may be unusable.
#[derive(Default)]
struct UnusedPageTracker {
    bytes: u64,
    /// The number of unused bytes that are assumed to be too scattered to hold a large value. It is
    /// estimated from the bytes that were unused when LMDB last extended the file, because LMDB
    /// would have reused those if it could.
    fragmented: u64,
    /// The size of the file in bytes after LMDB last extended it.
    file: u64,
}

impl UnusedPageTracker {
    fn update_from_file_usage(&mut self, file: u64, used: u64) {
        if file >= self.file + SMALL_COMMIT_BYTES as u64 {
            self.fragmented = self.bytes;
            self.file = file;
        }
        self.bytes = file.saturating_sub(used);
        // Assume that at most half of the file is unusable: a mostly empty file has adjacent free
        // pages.
        self.fragmented = self.fragmented.min(self.bytes).min(file / 2);
    }
}

/// Why a commit ran out of space.
pub(crate) enum SpaceShortage {
    /// The store would have exceeded its size limit for commits that add client data.
    Values,
    /// Either LMDB's memory map is full, or a commit that adds no client data would have exceeded
    /// the higher size limit for such commits.
    ///
    /// The node still attempts its next commit, because that commit may hold a snapshot that frees
    /// space.
    Other,
    /// The disk was full.
    Disk {
        /// The unused bytes in the data file at the time of the failure.
        free_bytes_in_file: u64,
        /// About how many bytes the commit needed.
        needed: u64,
    },
}

/// How much space the store has left, and whether that is too little for a large value.
struct SpaceAssessment {
    space: FreeSpace,
    /// Whether a large value would be refused for lack of space.
    refuses_large_values: bool,
}

impl SpaceBudget {
    /// Creates the budget of the store in `path`, whose tables have the sizes `used`. `limit` is
    /// the configured size limit in bytes.
    pub(crate) fn new(path: &Path, used: TableSizes, limit: u64, counts_log: bool) -> SpaceBudget {
        SpaceBudget {
            path: path.into(),
            used: used.all,
            snapshot: SnapshotSummary::default(),
            log: used.log,
            limit,
            counts_log,
            limit_without_values: LIMIT_FACTOR_WITHOUT_CLIENT_DATA
                * (limit.max(used.all) + IN_FLIGHT_ENTRY_BYTES_MIN as u64),
            free: u64::MAX,
            unused: UnusedPageTracker::default(),
            capacity: u64::MAX,
            small_disk_bytes: SMALL_DISK_THRESHOLD_BYTES,
            shortage: None,
            has_reserve: false,
            reserved_journal_bytes: 0,
            entry_bytes: IN_FLIGHT_ENTRY_BYTES_MIN,
            writers: 1,
            commits_without_reserve: 0,
        }
    }

    /// The configured size limit in bytes.
    pub(crate) fn configured_limit_bytes(&self) -> u64 {
        self.limit
    }

    /// Returns the store's size and its effective size limit, in bytes. The node refuses client
    /// writes that add data once the size reaches 90% of that limit.
    ///
    /// The effective limit is normally the configured one. On a disk that is too small, it is
    /// lowered so that refusals begin when only the disk's safety margin is still free.
    pub(crate) fn usage(&self) -> Usage {
        let without_margin = self.capacity - self.safety_margin_bytes();
        Usage { used: self.used, limit: self.limit.min((without_margin / 9).saturating_mul(10)) }
    }

    /// Returns the ratio of the snapshot's pages to its `state_bytes`.
    fn page_bytes_per_state_byte(&self) -> f64 {
        let pages = self.used.saturating_sub(self.log) + DENSITY_SMOOTHING_BYTES;
        self.snapshot.state_bytes.map_or(1.0, |bytes| pages as f64 / (bytes + DENSITY_SMOOTHING_BYTES) as f64)
    }

    /// Estimates the part of the store's pages that holds the history of old revisions, in bytes.
    fn history_page_bytes(&self) -> u64 {
        (self.snapshot.history_bytes as f64 * self.page_bytes_per_state_byte()) as u64
    }

    fn live_bytes(&self) -> u64 {
        self.used.saturating_sub(self.history_page_bytes() + self.log)
    }

    /// Returns how far admitted writes and a restore may fill the store, if the disk allows.
    fn ceiling_bytes(&self) -> u64 {
        Usage { used: 0, limit: self.limit }.limit_for_client_data() + overshoot_bytes(self.limit)
    }

    /// Returns how far admitted writes and a restore may fill the disk. New writes are refused once
    /// only the safety margin is free, which leaves half of it for these.
    fn disk_ceiling_bytes(&self) -> u64 {
        self.capacity - self.safety_margin_bytes() / 2
    }

    /// Returns how far clients may fill the disk. A backup may be a little larger, and the log of
    /// its restore still fits below the disk's ceiling.
    fn disk_limit_for_clients(&self) -> u64 {
        self.capacity - self.safety_margin_bytes() / 8 * 5
    }

    /// Estimates how many bytes of values fit into pages of this total size.
    fn value_bytes_in(&self, page_bytes: u64) -> u64 {
        ((page_bytes as f64 / self.page_bytes_per_state_byte()) as u64).clamp(page_bytes / 2, page_bytes)
    }

    /// Returns how many bytes of values can be added to the stored snapshot before its backup would
    /// be too large to restore.
    fn shared_free_bytes(&self) -> u64 {
        let limit = restore_limit_bytes(self.limit).min(self.disk_limit_for_clients());
        self.value_bytes_in(limit.saturating_sub(self.live_bytes()))
    }

    /// `usage` must include the size of the journal.
    pub(crate) fn data_space(&self, usage: Usage) -> DataSpace {
        let limit = self.usage().limit;
        let percent = if limit < self.limit { HISTORY_FILL_PERCENT_OF_DISK } else { HISTORY_FILL_PERCENT };
        let to_state_bytes = |page_bytes: u64| (page_bytes as f64 / self.page_bytes_per_state_byte()) as u64;
        let live_bytes = self.live_bytes();
        // A log that is compacted with each commit holds only values that are about to be applied.
        let pending = if self.must_compact_on_commit(usage) { self.log } else { 0 };
        let free_on_disk = self.value_bytes_in(self.disk_limit_for_clients().saturating_sub(live_bytes));
        DataSpace {
            live_bytes,
            restore_limit_bytes: restore_limit_bytes(self.limit)
                .min(self.capacity - self.safety_margin_bytes() / 16 * 9),
            shared_free_bytes: self.shared_free_bytes().min(free_on_disk.saturating_sub(pending)),
            state_bytes_to_trim: to_state_bytes(limit / 100 * percent),
            state_bytes_max: to_state_bytes(limit - limit / 10),
        }
    }

    /// Returns how much space the store has for new data. The node uses the result to tell the
    /// leader how many bytes of log entries it can accept. `usage` must include the size of the
    /// journal.
    pub(crate) fn space_for_new_data(&self, usage: Usage) -> FreeSpace {
        self.assess_remaining_space(usage).space
    }

    /// Whether every commit must also compact the log. True while space is low or large writes are
    /// refused, because the space of deleted keys is freed only when the log is compacted.
    pub(crate) fn must_compact_on_commit(&self, usage: Usage) -> bool {
        let SpaceAssessment { space, refuses_large_values } = self.assess_remaining_space(usage);
        // The values in the log may take twice their size in the snapshot. If that could fill the
        // store, move them there, so that the node refuses new values in time.
        let with_log_applied = usage.used.saturating_sub(self.history_page_bytes()) + self.log;
        let may_be_full = !self.counts_log && Usage { used: with_log_applied, ..usage }.is_nearly_full();
        // Near the end of a disk, the values that other nodes admit must be counted at once.
        let near_end = (ENTRIES_NEAR_END_OF_DISK * self.entry_bytes as u64).min(self.capacity / 4);
        let is_near_end = with_log_applied.saturating_add(near_end) >= self.disk_limit_for_clients();
        // A node also refuses a value that exceeds its share of the free space.
        let share = value_share_bytes(self.shared_free_bytes(), self.writers);
        let has_small_share = share < (self.entry_bytes as u64).min(usage.limit / 4);
        space.is_tight || refuses_large_values || has_small_share || may_be_full || is_near_end
    }

    /// Computes how much space is left for new log entries and client data, and whether a large
    /// value would be refused.
    fn assess_remaining_space(&self, usage: Usage) -> SpaceAssessment {
        let guaranteed_log_space_bytes = self.guaranteed_log_space_bytes();
        let live = Usage { used: self.live_bytes(), ..usage };
        let below_hard_limit = (self.limit + self.limit / 5 * 2).saturating_sub(usage.used);
        // Cap the size of a single value at the most space that this node could ever offer the
        // leader. A larger value is then refused at once, instead of waiting for space that never
        // comes.
        let largest = if guaranteed_log_space_bytes < self.entry_bytes as u64 {
            guaranteed_log_space_bytes
        } else {
            below_hard_limit.max(self.limit / 2)
        };
        let below_disk_ceiling = self.disk_ceiling_bytes().saturating_sub(live.used);
        let below_ceiling = self.ceiling_bytes().saturating_sub(live.used).min(below_disk_ceiling);
        let below_limit = if self.snapshot.is_restoring {
            below_ceiling
        } else if live.is_nearly_full() {
            0
        } else {
            (live.limit_for_client_data() - live.used).min(below_disk_ceiling)
        };
        let fits = below_limit.min(largest);
        let with_log = usage.used.saturating_sub(self.history_page_bytes());
        // Report at least 1 byte, because 0 means that the store is full.
        let free_with_log = usage.limit_for_client_data().saturating_sub(with_log).max(1);
        let free = if self.counts_log && !self.snapshot.is_restoring { fits.min(free_with_log) } else { fits };
        let has_disk_space = usage.used < self.disk_ceiling_bytes();
        let is_tight = usage.is_nearly_full() || guaranteed_log_space_bytes < IN_FLIGHT_ENTRY_BYTES_MIN as u64;
        let refuses_large_values = below_limit < (self.entry_bytes as u64).min(usage.limit / 4);
        let space = FreeSpace {
            held: if has_disk_space { guaranteed_log_space_bytes.min(below_ceiling).min(below_hard_limit) } else { 0 },
            held_max: self.limit.min(reserve::in_flight_entry_bytes(Limits::PRODUCTION.ring_max) as u64),
            free,
            is_tight,
        };
        let is_limited_by_log = free < fits.min(self.entry_bytes as u64);
        SpaceAssessment { space, refuses_large_values: refuses_large_values || is_limited_by_log }
    }

    /// Returns how many bytes of new log entries are sure to fit on the disk, without using the
    /// space that is reserved for deletes.
    fn guaranteed_log_space_bytes(&self) -> u64 {
        if self.has_reserve {
            return reserve::in_flight_entry_bytes(self.reserved_journal_bytes) as u64;
        }
        let on_disk = self.free.saturating_sub(reserve::RESERVE_BYTES_FOR_DELETES as u64);
        let bytes = on_disk.saturating_add(self.unused.bytes - self.unused.fragmented) / 2;
        // After a write has failed, distrust the reported free space: a thin-provisioned volume may
        // not have it.
        let has_failed = matches!(self.shortage, Some(SpaceShortage::Disk { .. }));
        if has_failed || bytes < SMALL_COMMIT_BYTES as u64 { 0 } else { bytes.min(IN_FLIGHT_ENTRY_BYTES_MIN as u64) }
    }

    /// Measures the capacity of the disk. `file` is the size of the data file in bytes.
    pub(crate) fn refresh_free_disk_space(&mut self, file: u64) {
        let before = self.has_reached_safety_margin();
        let reserve = if self.has_reserve { 0 } else { reserve::INITIAL_RESERVE_BYTES as u64 };
        self.free = full_disk::free_disk_bytes(&self.path);
        // If the reserve file is missing, subtract the space needed to recreate it. Subtract it
        // only from the free space, because the data file's own pages stay usable.
        self.capacity = self.free.saturating_sub(reserve).saturating_add(file);
        self.unused.update_from_file_usage(file, self.used);
        if self.has_reached_safety_margin() && !before {
            let path = self.path.display();
            let free = self.capacity.saturating_sub(self.used);
            tracing::warn!(%path, free, "the file system is nearly full: free some space, or delete keys");
        }
    }

    /// Returns the safety margin in bytes: the disk space that new writes may not use.
    fn safety_margin_bytes(&self) -> u64 {
        (self.capacity / 10).min(SAFETY_MARGIN_BYTES_MAX)
    }

    /// Whether the store has filled the disk up to the safety margin, which new writes may not use.
    fn has_reached_safety_margin(&self) -> bool {
        self.used >= self.capacity - self.safety_margin_bytes()
    }

    /// Whether space is so low that a snapshot might not fit in addition to the log.
    pub(crate) fn is_low_on_space(&self) -> bool {
        self.capacity < self.small_disk_bytes
            || self.remaining_capacity_bytes() < LOW_SPACE_MARGIN_FACTOR * self.safety_margin_bytes()
            || self.must_compact_on_commit(self.usage())
    }

    /// For tests: `true` makes the disk always count as low on space. `false` turns off the rule
    /// that a small disk always counts as low on space.
    #[cfg(test)]
    pub(crate) fn set_low_on_space(&mut self, is_tight: bool) {
        self.small_disk_bytes = if is_tight { u64::MAX } else { 0 };
    }

    /// For tests: applies the configured size limit even to commits that add no client data, which
    /// normally have a higher limit.
    #[cfg(test)]
    pub(crate) fn apply_size_limit_to_all_commits(&mut self) {
        self.limit_without_values = self.limit;
    }

    fn remaining_capacity_bytes(&self) -> u64 {
        self.capacity.saturating_sub(self.used)
    }

    /// Returns how many bytes of log entries the next transaction applies to the stored snapshot
    /// while disk space is low.
    pub(crate) fn compaction_step_bytes(&self) -> u64 {
        (self.remaining_capacity_bytes() / 8).clamp(COMPACTION_STEP_BYTES_MIN, COMPACTION_STEP_BYTES_MAX)
    }

    /// The maximum size of the store after a commit of `class`, in bytes. `history` is the size of
    /// the old revisions.
    pub(crate) fn size_limit_for_commit_class(&self, class: SpaceClass, history: u64) -> u64 {
        match class {
            SpaceClass::Values => {
                // Even above the limit, allow a commit that shrinks the store: a commit may contain
                // both puts and deletes, and the deletes may free more space than the puts use.
                self.size_limit_for_client_data(history).max(self.used.saturating_sub(1))
            }
            SpaceClass::Snapshot | SpaceClass::Entries => self.limit_without_values,
            SpaceClass::Marks => u64::MAX,
        }
    }

    /// Returns the size in bytes beyond which the store certainly does not fit on the disk. Such a
    /// commit is not tried, because it would leave a data file that fills the disk for good.
    pub(crate) fn size_limit_of_disk(&self) -> u64 {
        let with_reserve = self.capacity.saturating_add(reserve::RESERVE_BYTES_FOR_DELETES as u64);
        with_reserve.max(self.used + reserve::file_size_bytes(&self.path).max(reserve::INITIAL_RESERVE_BYTES as u64))
    }

    /// Returns the maximum size of the store, in bytes, while it receives a peer's snapshot. That
    /// is as far as the peer can have filled an equal disk, and deletes still fit.
    pub(crate) fn size_limit_for_incoming_snapshot(&self) -> u64 {
        self.used.max(self.disk_ceiling_bytes())
    }

    /// Returns the maximum size of the store after a commit that adds client data. `history` is the
    /// size of the old revisions, which is allowed on top of the ceiling.
    fn size_limit_for_client_data(&self, history: u64) -> u64 {
        let on_disk = if self.guaranteed_log_space_bytes() == 0 {
            0
        } else {
            self.capacity - self.safety_margin_bytes() / IN_FLIGHT_MARGIN_DIVISOR
        };
        // Commits that add no client data may use twice the limit, so more than half of the limit
        // always remains for them.
        (self.ceiling_bytes() + history).min(self.limit / 20 * 29).min(on_disk)
    }

    pub(crate) fn set_snapshot(&mut self, snapshot: SnapshotSummary) {
        self.snapshot = snapshot;
    }

    /// Records the size of the tables after a commit.
    pub(crate) fn set_table_sizes(&mut self, used: TableSizes) {
        self.used = used.all;
        self.log = used.log;
    }

    /// Creates the reserve file, which sets disk space aside for when the disk is full. Does
    /// nothing if the disk has no space for the file.
    pub(crate) fn create_reserve_file(&mut self) {
        self.has_reserve = reserve::create(&self.path).is_ok();
    }

    /// Recreates the reserve file, which sets disk space aside, if it is missing. Does nothing
    /// while the disk is so full that the next commit would have to delete the file again.
    pub(crate) fn recreate_reserve_file(&mut self) {
        if !self.has_reserve
            && full_disk::free_disk_bytes(&self.path)
                >= (reserve::INITIAL_RESERVE_BYTES + 2 * IN_FLIGHT_ENTRY_BYTES_MIN) as u64
        {
            self.create_reserve_file();
        }
    }

    /// Extends the reserve file, if necessary, so that deleting it frees enough space to move a
    /// full journal of `bytes` bytes into LMDB. Returns whether the reserve is now that large.
    pub(crate) fn grow_reserve_for_journal(&mut self, bytes: usize) -> bool {
        if self.has_reserve
            && self.reserved_journal_bytes < bytes
            && reserve::extend_for_journal(&self.path, bytes).unwrap_or(false)
        {
            self.reserved_journal_bytes = bytes;
        }
        self.reserved_journal_bytes >= bytes
    }

    /// Records that log entries of up to `bytes` bytes are expected. Extends the reserve file to
    /// hold space for such an entry, if the disk has ample free space.
    pub(crate) fn reserve_space_for_entries(&mut self, bytes: usize) {
        self.entry_bytes = bytes.max(IN_FLIGHT_ENTRY_BYTES_MIN);
        if bytes > IN_FLIGHT_ENTRY_BYTES_MIN {
            self.grow_reserve_for_journal(2 * bytes);
        }
    }

    pub(crate) fn set_writers(&mut self, writers: u64) {
        self.writers = writers.max(1);
    }

    /// Counts a successful commit, and periodically tries to recreate a missing reserve file.
    pub(crate) fn record_successful_commit(&mut self) {
        if !self.has_reserve {
            self.commits_without_reserve += 1;
            if self.commits_without_reserve >= RESERVE_FILE_RETRY_INTERVAL_COMMITS {
                self.commits_without_reserve = 0;
                self.recreate_reserve_file();
            }
        }
    }

    /// Records that a commit ran out of space. If the disk is full, deletes the reserve file to
    /// free space for smaller commits. Returns whether a reserve was deleted.
    pub(crate) fn record_shortage(&mut self, shortage: SpaceShortage) -> bool {
        let is_disk_full = matches!(shortage, SpaceShortage::Disk { .. });
        // A commit may hit the size limit while the disk is also full. In that case keep
        // `SpaceShortage::Disk`, and do not replace it with the new cause.
        if is_disk_full || !matches!(self.shortage, Some(SpaceShortage::Disk { .. })) {
            self.shortage = Some(shortage);
        }
        if is_disk_full {
            self.has_reserve = false;
            self.reserved_journal_bytes = 0;
            self.unused.fragmented = self.unused.bytes;
        }
        is_disk_full && reserve::delete(&self.path)
    }

    /// Whether the disk has space for a commit that writes `bytes` bytes and leaves the store with
    /// `used` bytes. The commit needs this space even if it shrinks the store, because LMDB cannot
    /// reuse pages in the transaction that frees them.
    ///
    /// If the commit fits only without the reserve file, and will free at least as much space as it
    /// needs, this function deletes the reserve file.
    pub(crate) fn try_make_space_for_commit(&mut self, used: u64, bytes: u64, free_bytes_in_file: u64) -> bool {
        let on_disk = (2 * bytes + SMALL_COMMIT_BYTES as u64).saturating_sub(free_bytes_in_file);
        let free_with_reserve = self.free.saturating_add(reserve::file_size_bytes(&self.path));
        if on_disk > self.free && on_disk <= free_with_reserve && used + on_disk <= self.used {
            reserve::delete(&self.path);
            self.has_reserve = false;
            self.reserved_journal_bytes = 0;
        }
        let fits_on_disk = || {
            on_disk <= full_disk::free_disk_bytes(&self.path)
                && probe_free_space(&self.path, on_disk.min(IN_FLIGHT_ENTRY_BYTES_MIN as u64)).is_ok()
        };
        let has_space = used <= self.size_limit_for_incoming_snapshot() && (on_disk == 0 || fits_on_disk());
        self.shortage.take_if(|_| has_space);
        has_space
    }

    /// Whether it is worth retrying after a commit has run out of space: returns true if a similar
    /// commit may succeed now. `free_bytes_in_file` is the number of bytes in the data file that
    /// hold no record.
    pub(crate) fn should_retry_commit(&mut self, free_bytes_in_file: u64) -> bool {
        let has_space = match &self.shortage {
            None | Some(SpaceShortage::Other) => true,
            // Return true as soon as a little space is free. A commit that adds client data may
            // then fail again, but waiting for more space would also delay the commits that free
            // space.
            Some(SpaceShortage::Values) => {
                let min_free = (SMALL_COMMIT_BYTES as u64).min(self.limit / 40);
                self.used + min_free <= self.size_limit_for_client_data(self.snapshot.history_bytes)
            }
            // There is enough space if the data file has gained enough free pages for the failed
            // commit, or if the disk can hold that commit.
            Some(SpaceShortage::Disk { free_bytes_in_file: before, needed }) => {
                free_bytes_in_file >= before + needed || probe_free_space(&self.path, *needed).is_ok()
            }
        };
        if has_space {
            self.shortage = None;
        }
        has_space
    }
}
