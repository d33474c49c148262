//! How much room a store may take, and what happens when a commit finds no room.
//!
//! A nearly full store must still commit deletes and snapshots, because they free space. So log
//! entries that write values, such as puts, are refused first. In this table, the *limit* is the
//! configured maximum size of the store:
//!
//! | a commit brings | it fails if the store would then hold more than |
//! |---|---|
//! | values beyond its credit | 95 % of its limit, or nearly the whole *capacity* of its disk |
//! | a part of a peer's snapshot | the capacity of its disk, less the margin |
//! | a snapshot, or other entries | twice its limit, or twice what it held at its start |
//! | only ballots, slot numbers and counters | the map of LMDB, which is four times the limit |
//!
//! The history of old revisions and the log are *reclaimable*: the node frees them by itself. They
//! make values wait, by a lower [credit](paxos_model::replica::room), and never have them refused.
//! The exception is the log of an embedded node, which retries a refused value by itself.
//!
//! A disk's *capacity* is the size of the data file plus the free space. It is measured before each
//! LMDB transaction, which is cheap because most commits go to the journal.
//!
//! The *margin* is disk space that is held back from new writes: a tenth of the capacity, at most
//! 64 MiB. When only the margin is left, the node refuses values, and from half of it on it grants
//! no credit. Values that a quorum of others has credit for may use seven eighths of the margin.
//!
//! Other programs may still fill the disk. When a commit then finds no room, the store deletes its
//! *reserve*, a file that only occupies space, so that smaller commits and the values in flight
//! still succeed. The node asks [`SpaceBudget::has_room`] from time to time whether to try larger
//! commits again.

use super::full_disk::{self, probe};
use super::reserve::{self, CREDIT_MIN, SMALL_COMMIT_BYTES};
use crate::storage::lmdb::schema::Used;
use crate::storage::{SpaceClass, Usage};
use paxos_model::replica::room::Room;
use paxos_model::storage::Limits;
use std::path::{Path, PathBuf};

/// Commits without values may exceed the limit of the store by this factor.
const FACTOR_WITHOUT_VALUES: u64 = 2;
/// After this many commits without a reserve, the store tries to write one again.
const COMMITS_UNTIL_RESERVE: u32 = 1024;
/// The most bytes of a disk that are kept free of values.
pub(super) const MARGIN_MAX: u64 = 64 << 20;
/// The margin is this many times as large as the part of it that requests under way must leave.
const REQUESTS_PART: u64 = 8;
/// A disk is *tight* from this many margins of free room on.
const TIGHT_MARGINS: u64 = 4;
/// A disk with less capacity is always tight: one snapshot could fill it.
const SMALL_DISK: u64 = 512 << 20;
/// The smallest compaction step, in bytes of log. When disk space is low, each LMDB transaction
/// applies one step of log entries to the stored snapshot.
const STEP_BYTES_MIN: u64 = 1 << 20;
/// The largest step. No message leaves the node during it.
const STEP_BYTES_MAX: u64 = 32 << 20;

/// The room of one store.
pub(crate) struct SpaceBudget {
    path: PathBuf,
    /// How many bytes the store holds.
    used: u64,
    /// How many of them are the history of old revisions.
    history: u64,
    /// How many of them are the log.
    log: u64,
    /// The configured limit for these bytes.
    limit: u64,
    /// Whether a value is refused until it fits beside the log. A compaction may show that the
    /// log's values all stay, and a value that was admitted before that waits until its deadline.
    counts_log: bool,
    /// The limit for commits that must not fail.
    limit_without_values: u64,
    /// The bytes that the disk has free.
    free: u64,
    unused: UnusedPages,
    /// The bytes that the data file takes, and those that the disk has free for it.
    capacity: u64,
    /// A disk with less capacity is always tight.
    small_disk: u64,
    /// What was lacking when a commit last found no room. None once there is room again.
    shortage: Option<Shortage>,
    has_reserve: bool,
    /// The size of the journal for which the reserve is known to suffice, in bytes.
    reserved_journal: usize,
    /// The size of the largest entry.
    entry_bytes: usize,
    commits_without_reserve: u32,
}

/// The pages of the data file that hold no record. A large value needs adjacent ones, so they may
/// be of no use.
#[derive(Default)]
struct UnusedPages {
    bytes: u64,
    /// How many of those bytes LMDB has passed over when it last extended the file.
    passed_over: u64,
    /// The size of the file then.
    file: u64,
}

impl UnusedPages {
    fn measure(&mut self, file: u64, used: u64) {
        if file >= self.file + SMALL_COMMIT_BYTES as u64 {
            (self.passed_over, self.file) = (self.bytes, file);
        }
        self.bytes = file.saturating_sub(used);
        // A file that is mostly empty has adjacent pages.
        self.passed_over = self.passed_over.min(self.bytes).min(file / 2);
    }
}

/// Why there was no room for a commit.
pub(crate) enum Shortage {
    /// The store would have exceeded the limit for commits with values.
    Values,
    /// LMDB's memory map is full, or the store would have exceeded even the higher size limit that
    /// applies to commits without new values. The next commit is tried in any case, because it may
    /// hold a snapshot that frees space.
    Other,
    /// The disk was full.
    Disk {
        /// The bytes in the data file that held no record. They were not enough.
        free_in_file: u64,
        /// About how many bytes the commit needed.
        needed: u64,
    },
}

impl SpaceBudget {
    /// The budget of the store in `path`, which holds `used` bytes and is limited to `limit`.
    pub(crate) fn new(path: &Path, used: Used, limit: u64, counts_log: bool) -> SpaceBudget {
        SpaceBudget {
            path: path.into(),
            used: used.all,
            history: 0,
            log: used.log,
            limit,
            counts_log,
            limit_without_values: FACTOR_WITHOUT_VALUES * (limit.max(used.all) + CREDIT_MIN as u64),
            free: u64::MAX,
            unused: UnusedPages::default(),
            capacity: u64::MAX,
            small_disk: SMALL_DISK,
            shortage: None,
            has_reserve: false,
            reserved_journal: 0,
            entry_bytes: CREDIT_MIN,
            commits_without_reserve: 0,
        }
    }

    /// The configured limit.
    pub(crate) fn configured_limit(&self) -> u64 {
        self.limit
    }

    /// Returns the used bytes and the limit. The node refuses new client values at 90% of this
    /// limit. If the disk is too small for the configured limit, returns a lower one, chosen so
    /// that the store reaches 90% of it when only the disk's safety margin is still free.
    pub(crate) fn usage(&self) -> Usage {
        let without_margin = self.capacity - self.margin();
        Usage { used: self.used, limit: self.limit.min((without_margin / 9).saturating_mul(10)) }
    }

    /// What the store can promise to take. `usage` includes the journal.
    pub(crate) fn room(&self, usage: Usage) -> Room {
        self.assess(usage).0
    }

    /// Whether each commit must compact the log. Deletes count only then, so that goes on while
    /// large values are refused.
    pub(crate) fn compacts(&self, usage: Usage) -> bool {
        let (room, refuses_large) = self.assess(usage);
        room.is_tight || refuses_large
    }

    /// The room, and whether a large value is refused.
    fn assess(&self, usage: Usage) -> (Room, bool) {
        let backed = self.backed();
        let live = Usage { used: self.used.saturating_sub(self.history + self.log), ..usage };
        let below_quota = (self.limit + self.limit / 5 * 2).saturating_sub(usage.used);
        // A value that could never get its credit is refused, and does not wait.
        let largest = if backed < self.entry_bytes as u64 { backed } else { below_quota.max(self.limit / 2) };
        let below_limit = live.limit_of_values().saturating_sub(live.used);
        let fits = below_limit.min(largest);
        let beside_log = usage.limit_of_values().saturating_sub(usage.used.saturating_sub(self.history));
        // 0 would mean that the store is full.
        let fits_now = if self.counts_log { fits.min(beside_log.max(1)) } else { fits };
        let free = if live.is_nearly_full() { 0 } else { fits_now };
        // Credit goes on beyond the refusals, for the values that were taken just before them.
        let has_disk = usage.used < self.capacity - self.margin() / 2;
        let is_tight = usage.is_nearly_full() || backed < CREDIT_MIN as u64;
        let refuses_large = below_limit < (self.entry_bytes as u64).min(usage.limit / 4);
        let room = Room {
            held: if has_disk { backed.min(fits).min(below_quota) } else { 0 },
            held_max: self.limit.min(reserve::credit(Limits::SHIPPED.ring_max) as u64),
            free,
            is_tight,
        };
        (room, refuses_large || fits_now < fits.min(self.entry_bytes as u64))
    }

    /// The bytes of entries that the disk can take without touching the space for deletes.
    fn backed(&self) -> u64 {
        if self.has_reserve {
            return reserve::credit(self.reserved_journal) as u64;
        }
        let on_disk = self.free.saturating_sub(reserve::FOR_DELETES as u64);
        let bytes = on_disk.saturating_add(self.unused.bytes - self.unused.passed_over) / 2;
        // A thin-provisioned volume reports free space that it does not have.
        let has_failed = matches!(self.shortage, Some(Shortage::Disk { .. }));
        if has_failed || bytes < SMALL_COMMIT_BYTES as u64 { 0 } else { bytes.min(CREDIT_MIN as u64) }
    }

    /// Measures the capacity of the disk. The data file takes `file` bytes of it.
    pub(crate) fn measure_disk(&mut self, file: u64) {
        let before = self.lacks_disk();
        let reserve = if self.has_reserve { 0 } else { reserve::BYTES as u64 };
        self.free = full_disk::free_bytes(&self.path);
        // The file's own pages stay usable, whatever has become of the reserve.
        self.capacity = self.free.saturating_sub(reserve).saturating_add(file);
        self.unused.measure(file, self.used);
        if self.lacks_disk() && !before {
            let path = self.path.display();
            let free = self.capacity.saturating_sub(self.used);
            tracing::warn!(%path, free, "the file system is nearly full: free some space, or delete keys");
        }
    }

    /// How many bytes of the disk are kept free of values.
    fn margin(&self) -> u64 {
        (self.capacity / 10).min(MARGIN_MAX)
    }

    /// Whether only the margin is left of the disk.
    fn lacks_disk(&self) -> bool {
        self.used >= self.capacity - self.margin()
    }

    /// Whether the store has so little room that a snapshot might not fit beside the log.
    pub(crate) fn is_tight(&self) -> bool {
        self.capacity < self.small_disk || self.left() < TIGHT_MARGINS * self.margin() || self.compacts(self.usage())
    }

    /// Treats the disk as tight or not, whatever its capacity is.
    #[cfg(test)]
    pub(crate) fn set_tight(&mut self, is_tight: bool) {
        self.small_disk = if is_tight { u64::MAX } else { 0 };
    }

    /// Holds all commits to the configured limit, as if the store had outgrown it while it ran.
    #[cfg(test)]
    pub(crate) fn enforce_limit(&mut self) {
        self.limit_without_values = self.limit;
    }

    fn left(&self) -> u64 {
        self.capacity.saturating_sub(self.used)
    }

    /// On a tight disk, how many bytes of the log the next transaction moves into the snapshot.
    pub(crate) fn step(&self) -> u64 {
        (self.left() / 8).clamp(STEP_BYTES_MIN, STEP_BYTES_MAX)
    }

    /// The most bytes that the store may hold after a commit of this class, `history` included.
    pub(crate) fn limit(&self, class: SpaceClass, history: u64) -> u64 {
        match class {
            SpaceClass::Values => {
                let configured = Usage { used: self.used, limit: self.limit }.limit_of_values();
                // Values may come with deletes that free more.
                self.for_values(configured, history).max(self.used.saturating_sub(1))
            }
            SpaceClass::Snapshot | SpaceClass::Entries => self.limit_without_values,
            SpaceClass::Marks => u64::MAX,
        }
    }

    /// How far a peer's snapshot may fill the disk. It must leave the space for deletes.
    pub(crate) fn limit_for_peers(&self) -> u64 {
        self.used.max(self.capacity - self.margin())
    }

    /// How far values may fill the store, if they may fill it up to `bytes` beside the history.
    fn for_values(&self, bytes: u64, history: u64) -> u64 {
        // Half of what commits without values may add stays theirs.
        let on_disk = if self.backed() == 0 { 0 } else { self.capacity - self.margin() / REQUESTS_PART };
        (bytes + history.min(self.limit / 2)).min(on_disk)
    }

    /// Notes the size of the history in the stored snapshot.
    pub(crate) fn set_history(&mut self, bytes: u64) {
        self.history = bytes;
    }

    /// Notes that the store holds `used` bytes after a commit.
    pub(crate) fn set_used(&mut self, used: Used) {
        (self.used, self.log) = (used.all, used.log);
    }

    /// Writes the reserve if the disk has room for it.
    pub(crate) fn take_reserve(&mut self) {
        self.has_reserve = reserve::take(&self.path).is_ok();
    }

    /// Writes a missing reserve, unless the next commit would have to delete it again.
    pub(crate) fn retake_reserve(&mut self) {
        if !self.has_reserve && full_disk::free_bytes(&self.path) >= (reserve::BYTES + 2 * CREDIT_MIN) as u64 {
            self.take_reserve();
        }
    }

    /// Whether the reserve makes room for a full journal of `bytes`. Extends it if need be.
    pub(crate) fn reserve_for_journal(&mut self, bytes: usize) -> bool {
        if self.has_reserve && self.reserved_journal < bytes && reserve::extend(&self.path, bytes).unwrap_or(false) {
            self.reserved_journal = bytes;
        }
        self.reserved_journal >= bytes
    }

    /// Extends the reserve for entries of `bytes`, if the disk has ample room.
    pub(crate) fn expect_entries(&mut self, bytes: usize) {
        self.entry_bytes = bytes.max(CREDIT_MIN);
        if bytes > CREDIT_MIN {
            self.reserve_for_journal(2 * bytes);
        }
    }

    /// Counts a successful commit, and tries to write a missing reserve now and then.
    pub(crate) fn count_commit(&mut self) {
        if !self.has_reserve {
            self.commits_without_reserve += 1;
            if self.commits_without_reserve >= COMMITS_UNTIL_RESERVE {
                self.commits_without_reserve = 0;
                self.retake_reserve();
            }
        }
    }

    /// Records that a commit found no room. If the disk is full, deletes the reserve to make room
    /// for smaller commits. Returns whether a reserve was deleted.
    pub(crate) fn ran_out(&mut self, shortage: Shortage) -> bool {
        let gives_up = matches!(shortage, Shortage::Disk { .. });
        // Values fail at their limit while the disk is full, which does not end that shortage.
        if gives_up || !matches!(self.shortage, Some(Shortage::Disk { .. })) {
            self.shortage = Some(shortage);
        }
        if gives_up {
            (self.has_reserve, self.reserved_journal) = (false, 0);
            self.unused.passed_over = self.unused.bytes;
        }
        gives_up && reserve::give_up(&self.path)
    }

    /// Whether a commit may succeed that writes `bytes`, after which the store holds `used`. It
    /// cannot reuse the pages that it frees itself. It gets the reserve if it frees as much.
    pub(crate) fn has_room_for(&mut self, used: u64, bytes: u64, free_in_file: u64) -> bool {
        let on_disk = (2 * bytes + SMALL_COMMIT_BYTES as u64).saturating_sub(free_in_file);
        let with_reserve = self.free.saturating_add(reserve::bytes(&self.path));
        if on_disk > self.free && on_disk <= with_reserve && used + on_disk <= self.used {
            reserve::give_up(&self.path);
            (self.has_reserve, self.reserved_journal) = (false, 0);
        }
        let is_on_disk = || {
            on_disk <= full_disk::free_bytes(&self.path) && probe(&self.path, on_disk.min(CREDIT_MIN as u64)).is_ok()
        };
        let has_room = used <= self.limit_for_peers() && (on_disk == 0 || is_on_disk());
        self.shortage.take_if(|_| has_room);
        has_room
    }

    /// Whether a commit like the last one that found no room may succeed now. `free_in_file` is the
    /// number of bytes in the data file that hold no record.
    pub(crate) fn has_room(&mut self, free_in_file: u64) -> bool {
        let has_room = match &self.shortage {
            None | Some(Shortage::Other) => true,
            // Report room as soon as a little space is free. A commit with values may then fail
            // again, but waiting for more would also hold back the commits that free space.
            Some(Shortage::Values) => {
                let little = (SMALL_COMMIT_BYTES as u64).min(self.limit / 40);
                self.used + little <= self.for_values(self.limit, self.history)
            }
            // There is room if the data file has gained enough free pages for the failed commit, or
            // if the disk can hold that commit.
            Some(Shortage::Disk { free_in_file: before, needed }) => {
                free_in_file >= before + needed || probe(&self.path, *needed).is_ok()
            }
        };
        if has_room {
            self.shortage = None;
        }
        has_room
    }
}
