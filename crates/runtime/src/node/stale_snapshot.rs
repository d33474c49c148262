//! Finds out when the snapshot and the log keep much memory that the applied state has let go.
//!
//! A compaction frees nothing while they still refer to the old values. A busy node soon takes its
//! next snapshot. An idle one would never reach that slot, so it takes one early.

use crate::machine::Hosted;
use paxos_model::replica::State;
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::operation::entry_bytes;
use std::time::{Duration, Instant};

/// The time for which a snapshot is left to be replaced by a regular one.
const AGE_MIN: Duration = Duration::from_secs(2);
/// An early snapshot must free so many bytes, and a 16th of the state.
const FREED_BYTES_MIN: u64 = 2 << 20;

pub(super) struct StaleSnapshot {
    /// The slot of the snapshot, and when it was first seen.
    seen: (Slot, Instant),
    /// A later slot, and the bytes of the log from the snapshot up to there.
    counted: (Slot, u64),
}

impl StaleSnapshot {
    pub(super) fn new(now: Instant) -> StaleSnapshot {
        StaleSnapshot { seen: (0, now), counted: (0, 0) }
    }

    /// Whether the replica should take a snapshot now.
    pub(super) fn is_due<M: Hosted>(&mut self, state: &State<M>, now: Instant) -> bool {
        let snapshot = &state.durable.snapshot;
        let applied = &state.executor;
        // The applied state goes back after a commit that found no space.
        if self.seen.0 != snapshot.applied || self.counted.0 > applied.applied {
            (self.seen, self.counted) = ((snapshot.applied, now), (snapshot.applied, 0));
        }
        let Some(needed) = applied.machine.state_bytes().filter(|_| now >= self.seen.1 + AGE_MIN) else { return false };
        let entries = state.durable.log.range(self.counted.0..applied.applied);
        let logged = self.counted.1 + entries.map(|(_, entry)| entry_bytes::<M>(entry) as u64).sum::<u64>();
        self.counted = (applied.applied, logged);
        snapshot.machine.state_bytes().unwrap_or(0) + logged >= needed + FREED_BYTES_MIN.max(needed / 16)
    }
}
