//! How much room a store may take, and what happens when a commit finds no room.
//!
//! A nearly full store must still commit deletes and snapshots, because they free space. So log
//! entries that write values, such as puts, are refused first. In this table, the *limit* is the
//! configured maximum size of the store:
//!
//! | a commit brings | it fails if the store would then hold more than |
//! |---|---|
//! | entries with values | 95 % of its limit, or nearly the whole *capacity* of its disk |
//! | a snapshot, or entries without values | twice its limit |
//! | only ballots, slot numbers and counters | the map of LMDB, which is four times the limit |
//!
//! The history of old revisions does not count towards the first row. Only a later entry of the log
//! frees it, and that cannot be decided while an earlier one finds no room.
//!
//! A disk's *capacity* is the size of the data file plus the free space. It is measured before each
//! LMDB transaction, which is cheap because most commits go to the journal.
//!
//! The *margin* is disk space that is held back from new writes: a tenth of the capacity, at most
//! 64 MiB. When only the margin is left, the node refuses new client requests that write values.
//! Writes that are already in flight must still be stored, because a leader cannot withdraw a
//! proposal and all later slots wait for it. They may use seven eighths of the margin. The last
//! eighth is kept for commits without values.
//!
//! Other programs may still fill the disk. When a commit then finds no room, the store deletes its
//! *reserve*, a file that only occupies space, so that smaller commits still succeed. The node asks
//! [`SpaceBudget::has_room`] from time to time whether to try larger commits again.

use super::full_disk::{self, probe};
use super::reserve::{self, SMALL_COMMIT_BYTES};
use super::{SpaceClass, Usage};
use std::path::{Path, PathBuf};

/// Commits without values may exceed the limit of the store by this factor.
const FACTOR_WITHOUT_VALUES: u64 = 2;
/// After this many commits without a reserve, the store tries to write one again.
const COMMITS_UNTIL_RESERVE: u32 = 1024;
/// The most bytes of a disk that are kept free of values.
const MARGIN_MAX: u64 = 64 << 20;
/// The margin is this many times as large as the part of it that requests under way must leave.
const REQUESTS_PART: u64 = 8;
/// A disk is *tight* from this many margins of free room on.
const TIGHT_MARGINS: u64 = 4;
/// A disk with less capacity is always tight: one snapshot could fill it.
const SMALL_DISK: u64 = 512 << 20;
/// The smallest compaction step, in bytes of log. When disk space is low, each LMDB transaction
/// applies one step of log entries to the stored snapshot.
const STEP_BYTES_MIN: u64 = 1 << 20;

/// The room of one store.
pub(super) struct SpaceBudget {
    path: PathBuf,
    /// How many bytes the store holds.
    used: u64,
    /// How many of them are the history of old revisions.
    history: u64,
    /// The configured limit for these bytes.
    limit: u64,
    /// The bytes that the data file takes, and those that the disk has free for it.
    capacity: u64,
    /// A disk with less capacity is always tight.
    small_disk: u64,
    /// What was lacking when a commit last found no room. None once there is room again.
    shortage: Option<Shortage>,
    has_reserve: bool,
    /// The size of the journal for which the reserve is known to suffice, in bytes.
    reserved_journal: usize,
    commits_without_reserve: u32,
}

/// Why there was no room for a commit.
pub(super) enum Shortage {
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
    pub(super) fn new(path: &Path, used: u64, limit: u64) -> SpaceBudget {
        SpaceBudget {
            path: path.into(),
            used,
            history: 0,
            limit,
            capacity: u64::MAX,
            small_disk: SMALL_DISK,
            shortage: None,
            has_reserve: false,
            reserved_journal: 0,
            commits_without_reserve: 0,
        }
    }

    /// The configured limit.
    pub(super) fn configured_limit(&self) -> u64 {
        self.limit
    }

    /// Returns the used bytes and the limit. The node refuses new client values at 90% of this
    /// limit. If the disk is too small for the configured limit, returns a lower one, chosen so
    /// that the store reaches 90% of it when only the disk's safety margin is still free.
    pub(super) fn usage(&self) -> Usage {
        let without_margin = self.capacity - self.margin();
        Usage { used: self.used, limit: self.limit.min((without_margin / 9).saturating_mul(10)) }
    }

    /// Measures the capacity of the disk. The data file takes `file` bytes of it.
    pub(super) fn measure_disk(&mut self, file: u64) {
        let before = self.lacks_disk();
        let reserve = if self.has_reserve { 0 } else { reserve::BYTES as u64 };
        self.capacity = full_disk::free_bytes(&self.path).saturating_add(file).saturating_sub(reserve);
        if self.lacks_disk() && !before {
            let (path, free) = (self.path.display(), self.capacity.saturating_sub(self.used));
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

    /// Whether the disk has so little room that a snapshot might not fit beside the log.
    pub(super) fn is_tight(&self) -> bool {
        self.capacity < self.small_disk || self.room() < TIGHT_MARGINS * self.margin()
    }

    /// Treats the disk as tight or not, whatever its capacity is.
    #[cfg(test)]
    pub(super) fn set_tight(&mut self, is_tight: bool) {
        self.small_disk = if is_tight { u64::MAX } else { 0 };
    }

    fn room(&self) -> u64 {
        self.capacity.saturating_sub(self.used)
    }

    /// On a tight disk, how many bytes of the log the next transaction moves into the snapshot.
    pub(super) fn step(&self) -> u64 {
        (self.room() / 8).max(STEP_BYTES_MIN)
    }

    /// The most bytes that the store may hold after a commit of this class.
    pub(super) fn limit(&self, class: SpaceClass) -> u64 {
        match class {
            SpaceClass::Values => {
                let configured = Usage { used: self.used, limit: self.limit }.limit_of_values();
                self.for_values(configured)
            }
            SpaceClass::Snapshot | SpaceClass::Entries => self.limit * FACTOR_WITHOUT_VALUES,
            SpaceClass::Marks => u64::MAX,
        }
    }

    /// How far values may fill the store, if they may fill it up to `bytes` beside the history.
    fn for_values(&self, bytes: u64) -> u64 {
        // Half of what commits without values may add stays theirs.
        (bytes + self.history.min(self.limit / 2)).min(self.capacity - self.margin() / REQUESTS_PART)
    }

    /// Notes the size of the history in the snapshot that is being committed.
    pub(super) fn set_history(&mut self, bytes: u64) {
        self.history = bytes;
    }

    /// Notes that the store holds `used` bytes after a commit.
    pub(super) fn set_used(&mut self, used: u64) {
        self.used = used;
    }

    /// Writes the reserve if the disk has room for it.
    pub(super) fn take_reserve(&mut self) {
        self.has_reserve = reserve::take(&self.path).is_ok();
    }

    /// Whether the reserve makes room for a full journal of `bytes`. Extends it if need be.
    pub(super) fn reserve_for_journal(&mut self, bytes: usize) -> bool {
        if self.has_reserve && self.reserved_journal < bytes && reserve::extend(&self.path, bytes).unwrap_or(false) {
            self.reserved_journal = bytes;
        }
        self.reserved_journal >= bytes
    }

    /// Counts a successful commit, and tries to write a missing reserve now and then.
    pub(super) fn count_commit(&mut self) {
        if !self.has_reserve {
            self.commits_without_reserve += 1;
            if self.commits_without_reserve >= COMMITS_UNTIL_RESERVE {
                self.commits_without_reserve = 0;
                self.take_reserve();
            }
        }
    }

    /// Records that a commit found no room. If the disk is full, deletes the reserve to make room
    /// for smaller commits. Returns whether a reserve was deleted.
    pub(super) fn ran_out(&mut self, shortage: Shortage) -> bool {
        let gives_up = matches!(shortage, Shortage::Disk { .. });
        self.shortage = Some(shortage);
        if gives_up {
            (self.has_reserve, self.reserved_journal) = (false, 0);
        }
        gives_up && reserve::give_up(&self.path)
    }

    /// Whether a commit like the last one that found no room may succeed now. `free_in_file` is the
    /// number of bytes in the data file that hold no record.
    pub(super) fn has_room(&mut self, free_in_file: u64) -> bool {
        let has_room = match &self.shortage {
            None | Some(Shortage::Other) => true,
            // Report room as soon as a little space is free. A commit with values may then fail
            // again, but waiting for more would also hold back the commits that free space.
            Some(Shortage::Values) => {
                let little = (SMALL_COMMIT_BYTES as u64).min(self.limit / 40);
                self.used + little <= self.for_values(self.limit)
            }
            // There is room if the data file has gained enough free pages for the failed commit, or
            // if the disk can hold both that commit and a new reserve file.
            Some(Shortage::Disk { free_in_file: before, needed }) => {
                free_in_file >= before + needed || probe(&self.path, reserve::BYTES as u64 + needed).is_ok()
            }
        };
        if has_room {
            self.take_reserve();
            self.shortage = None;
        }
        has_room
    }
}
