//! Detects when the snapshot and the log hold much memory that the applied state no longer needs.
//!
//! Compacting the history frees no memory while the snapshot or the log still refers to the old
//! values. A busy node soon takes its next regular snapshot, which frees them. An idle node would
//! never reach the slot of that snapshot, so it takes a snapshot early.

use crate::machine::RuntimeMachine;
use paxos_consensus::replica::State;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::operation::entry_bytes;
use std::time::{Duration, Instant};

/// The minimum age of a snapshot before it is replaced early. A busy node replaces it sooner
/// anyway.
const STALE_SNAPSHOT_AGE_MIN: Duration = Duration::from_secs(2);
/// The replica takes a snapshot ahead of schedule only if that frees at least this many bytes of
/// memory, and at least a 16th of the state's size.
const EARLY_SNAPSHOT_FREED_BYTES_MIN: u64 = 2 << 20;

/// Decides when a new snapshot would free enough memory to be worth taking early.
pub(super) struct StaleSnapshotDetector {
    /// The slot of the replica's current snapshot, as of the last check.
    snapshot_slot: Slot,
    /// When this detector first saw the snapshot at `snapshot_slot`.
    seen_at: Instant,
    /// The slot up to which the log's size has been counted.
    counted_slot: Slot,
    /// The size of the log from `snapshot_slot` to `counted_slot`.
    log_bytes: u64,
}

impl StaleSnapshotDetector {
    pub(super) fn new(now: Instant) -> StaleSnapshotDetector {
        StaleSnapshotDetector { snapshot_slot: 0, seen_at: now, counted_slot: 0, log_bytes: 0 }
    }

    /// Whether the replica should take a snapshot now.
    pub(super) fn check_snapshot_due<M: RuntimeMachine>(&mut self, state: &State<M>, now: Instant) -> bool {
        let snapshot = &state.durable.snapshot;
        let applied = &state.executor;
        // Count from the start again after a new snapshot, or if the applied slot has moved back.
        // It moves back when the replica restarts from its saved state because the disk is full.
        if self.snapshot_slot != snapshot.applied || self.counted_slot > applied.applied {
            *self = StaleSnapshotDetector {
                snapshot_slot: snapshot.applied,
                seen_at: now,
                counted_slot: snapshot.applied,
                log_bytes: 0,
            };
        }
        let is_old_enough = now >= self.seen_at + STALE_SNAPSHOT_AGE_MIN;
        let Some(needed_bytes) = applied.machine.state_bytes().filter(|_| is_old_enough) else { return false };
        let entries = state.durable.log.range(self.counted_slot..applied.applied);
        self.log_bytes += entries.map(|(_, entry)| entry_bytes::<M>(entry) as u64).sum::<u64>();
        self.counted_slot = applied.applied;
        let held_bytes = snapshot.machine.state_bytes().unwrap_or(0) + self.log_bytes;
        held_bytes >= needed_bytes + EARLY_SNAPSHOT_FREED_BYTES_MIN.max(needed_bytes / 16)
    }
}
