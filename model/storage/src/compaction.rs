//! Advances the stored snapshot in small steps, by applying decided entries of the stored log to
//! it.
//!
//! A replica takes a snapshot every few hundred slots. Normally the store writes everything that
//! changed since the previous snapshot in one transaction. In two cases it instead keeps the older
//! snapshot and applies some log entries to it with each transaction:
//!
//! - *The snapshot has many changes, and no checkpoint can write it.* One transaction would take
//!   long, and no message would leave the node meanwhile.
//! - *The disk has little free space.* The new data might not fit twice, in the log and in the
//!   snapshot. Here the store also drops the entries that it has applied.
//!
//! The stored snapshot may therefore be of a different slot than the one that the replica saved.
//! This is safe because a starting replica applies all decided entries after its snapshot, and so
//! reaches the same state from either one. Promises, votes and undecided entries are not affected.

use crate::delta::changes;
use crate::{Disk, Stored};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::Configurations;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::operation::entry_bytes;
use std::sync::Arc;

/// How a store writes the snapshots of its replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SnapshotWriteMode {
    /// Each snapshot is written in one transaction. This mode is used when the disk is nearly full,
    /// because a snapshot frees space. It is also used when snapshots are written in the
    /// background, because then no commit waits for them.
    AtOnce,
    /// A snapshot with many changes is written over several transactions.
    InParts,
    /// The replica's snapshots are skipped because disk space is low. Instead, each transaction
    /// applies about this many bytes of log to the stored snapshot and truncates the log.
    Compacting(u64),
}

/// Lets the store advance its snapshot and truncate its log at its own pace, independently of the
/// replica. Tracks how the state on disk therefore differs from the state that the replica asked to
/// save.
#[derive(Clone, Debug, Hash)]
pub(crate) struct LogCompactor<S: StateMachine> {
    /// The cluster configurations, which are needed to apply entries.
    configurations: Configurations,
    /// The last committed durable state, exactly as the replica asked to save it. The state on disk
    /// may have a different snapshot and a shorter log. `None` until the replica has loaded or
    /// committed a state.
    saved: Option<Stored<S>>,
    /// The replica's snapshot that is being written over several transactions, if any.
    gradual: Option<GradualSnapshot>,
}

/// A snapshot of the replica that is written in parts, by applying some log entries to the stored
/// snapshot in each transaction.
#[derive(Clone, Debug, Hash)]
struct GradualSnapshot {
    /// The slot that the stored snapshot must reach, which is that of the replica's own snapshot.
    to: Slot,
    /// About how many bytes of the log each transaction moves into the stored snapshot.
    step: u64,
}

impl<S: StateMachine> LogCompactor<S> {
    pub(crate) fn new(configurations: Configurations, saved: Option<Stored<S>>) -> LogCompactor<S> {
        LogCompactor { configurations, saved, gradual: None }
    }

    /// Records the durable state that the replica has last saved, or that it has loaded at its
    /// start.
    pub(crate) fn set_saved_state(&mut self, saved: Option<Stored<S>>) {
        self.saved = saved;
    }

    /// Returns the durable state to write when the replica saves `value` and the store holds
    /// `stored`.
    ///
    /// Usually the result is `value` itself. But if the stored snapshot is newer than the one in
    /// `value`, the result keeps the stored snapshot. It also keeps an older stored snapshot if
    /// [`Self::with_advanced_snapshot`] will bring that up to date in steps. Log entries that the
    /// store has already dropped are left out.
    pub(crate) fn durable_state_to_write(
        &mut self,
        disk: &dyn Disk<S>,
        stored: &Stored<S>,
        value: &Stored<S>,
        pace: SnapshotWriteMode,
    ) -> Stored<S> {
        let Some(saved) = self.saved.clone() else { return value.clone() };
        // To advance its snapshot, the store needs a log without gaps. The store's decided entries
        // end at `saved.decided`. The log of `value` may start later, for example after the replica
        // has installed a peer's snapshot. That leaves a gap, so write `value` as it is.
        if value.first() > saved.decided {
            return value.clone();
        }
        let stored_slot = stored.snapshot.applied;
        let new_slot = value.snapshot.applied;
        let mut postpones_snapshot = || match pace {
            SnapshotWriteMode::AtOnce => false,
            SnapshotWriteMode::InParts => self.should_write_snapshot_in_parts(disk, stored, value),
            SnapshotWriteMode::Compacting(_) => true,
        };
        let keeps_stored_snapshot = new_slot < stored_slot || (new_slot > stored_slot && postpones_snapshot());
        if !keeps_stored_snapshot && value.first() >= stored.first() {
            return value.clone();
        }
        let mut next = Durable::clone(value);
        if keeps_stored_snapshot {
            next.snapshot = stored.snapshot.clone();
        }
        // Start from a clone of the stored log. The old and the new log then share structure, which
        // makes comparing them fast.
        next.log = stored.log.clone();
        for (slot, entry) in changes(&saved.log, &value.log) {
            if let Some(entry) = entry {
                next.log.insert(slot, entry);
            }
        }
        drop_log_entries_before(&mut next, value.first());
        Arc::new(next)
    }

    /// Whether the snapshot in the durable state `value` is to be written in parts, over several
    /// transactions. Once this has returned true, it does so for all later calls with the same
    /// snapshot.
    fn should_write_snapshot_in_parts(&mut self, disk: &dyn Disk<S>, stored: &Stored<S>, value: &Stored<S>) -> bool {
        let to = value.snapshot.applied;
        if self.gradual.as_ref().is_none_or(|gradual| gradual.to != to) {
            self.gradual = disk.gradual_step(stored, value).map(|step| GradualSnapshot { to, step });
        }
        self.gradual.is_some()
    }

    /// Returns a copy of the durable state `value` with more of the log applied to its snapshot.
    /// `pace` decides how many entries are applied. Returns `None` if there is nothing to apply at
    /// that pace. The caller must have passed `value` through [`Self::durable_state_to_write`].
    pub(crate) fn with_advanced_snapshot(&self, value: &Stored<S>, pace: SnapshotWriteMode) -> Option<Stored<S>> {
        match (pace, &self.gradual) {
            (SnapshotWriteMode::Compacting(bytes), _) => self.with_compacted_log(value, bytes),
            (SnapshotWriteMode::InParts, Some(GradualSnapshot { to, step })) if value.snapshot.applied < *to => {
                let next = self.with_entries_applied(value, *to, *step);
                // The replica has checked that its own snapshot can be stored, but not this
                // intermediate state. If the intermediate state cannot be stored, apply all
                // remaining entries at once.
                let is_storable = S::check_snapshot(&next.snapshot, &value.snapshot).is_ok();
                Some(Arc::new(if is_storable { next } else { self.with_entries_applied(value, *to, u64::MAX) }))
            }
            (SnapshotWriteMode::InParts | SnapshotWriteMode::AtOnce, _) => None,
        }
    }

    /// Returns a compacted copy of the durable state `value`: applies about `bytes` bytes of
    /// decided entries to the snapshot, then drops the entries that the snapshot covers. Returns
    /// `None` if the log has no decided entry, or if that snapshot cannot be stored.
    pub(crate) fn with_compacted_log(&self, value: &Stored<S>, bytes: u64) -> Option<Stored<S>> {
        if value.first() == value.decided {
            return None;
        }
        let mut next = self.with_entries_applied(value, value.decided, bytes);
        S::check_snapshot(&next.snapshot, &value.snapshot).ok()?;
        let applied = next.snapshot.applied;
        drop_log_entries_before(&mut next, applied);
        Some(Arc::new(next))
    }

    /// Returns a copy of the durable state `value` with log entries applied to its snapshot. Stops
    /// when the snapshot reaches slot `to`, or after about `bytes` bytes of entries.
    fn with_entries_applied(&self, value: &Durable<S>, to: Slot, bytes: u64) -> Durable<S> {
        let mut next = value.clone();
        let mut moved = 0;
        while next.snapshot.applied < to && moved < bytes {
            let slot = next.snapshot.applied;
            let entry = value
                .log
                .get(&slot)
                .expect("the log should hold every slot from the snapshot to the first undecided slot");
            moved += entry_bytes::<S>(entry) as u64;
            next.snapshot.apply(slot, entry, self.configurations.at(slot));
        }
        next
    }
}

/// Drops the log entries before slot `first`, but only those that the snapshot covers.
pub(crate) fn drop_log_entries_before<S: StateMachine>(value: &mut Durable<S>, first: Slot) {
    let first = first.min(value.snapshot.applied);
    for slot in Vec::from_iter(value.log.range(..first).map(|(slot, _)| *slot)) {
        value.log.remove(&slot);
    }
}
