//! Limits the log of an embedded machine that skips snapshots because its state is large.
//!
//! The replica counts slots, not bytes. So large commands could fill the memory before the next
//! snapshot of a large state, and that snapshot would stall a slow disk for a long time. The node
//! then requests an early snapshot. If the state cannot be stored at all, the node reports why, and
//! refuses writes once the log has reached its limit.

use crate::machine::Hosted;
use crate::storage::GRADUAL_BYTES_MIN;
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::operation::entry_bytes;
use paxos_model::replica::{Options, State};
use std::time::{Duration, Instant};

/// This many bytes of commands count as one slot toward the snapshot interval.
pub const SLOT_BYTES: u64 = 16 << 10;
/// From this size on, the bytes of a log count `LONG_LOG_WEIGHT` times. Otherwise a log of inserts
/// would never outweigh the state that it creates. A store writes a snapshot of this size in parts.
const LONG_LOG_BYTES: u64 = GRADUAL_BYTES_MIN * 3 / 2;
const LONG_LOG_WEIGHT: u64 = 8;
/// The memory that an entry takes in addition to its commands, in bytes.
const ENTRY_BYTES: u64 = 256;
/// The pause before retrying a snapshot that could not be stored. The state must also have changed.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Why the node cannot take a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoSnapshot {
    pub why: String,
    /// Whether the log has reached its size limit.
    pub is_log_full: bool,
}

#[derive(Default)]
pub(super) struct LogLimiter {
    /// The slot of the latest snapshot.
    snapshot: Slot,
    /// The slot up to which the log's size has been counted.
    counted_slot: Slot,
    /// The size of the log from `snapshot` to `counted_slot`.
    bytes: u64,
    /// The longest interval, in slots, that was found too short to justify a snapshot of the state.
    too_short_interval: u64,
    /// The slot and the time of the last snapshot attempt.
    last_attempt: Option<(Slot, Instant)>,
    pub(super) fault: Option<NoSnapshot>,
}

impl LogLimiter {
    /// Whether the replica should take a snapshot now.
    pub(super) fn is_due<M: Hosted>(&mut self, state: &State<M>, options: &Options, now: Instant) -> bool {
        let snapshot = &state.durable.snapshot;
        let applied = &state.executor;
        // The applied state moves back when the replica restarts from a full store.
        if self.snapshot != snapshot.applied || self.counted_slot > applied.applied {
            *self = LogLimiter { snapshot: snapshot.applied, counted_slot: snapshot.applied, ..LogLimiter::default() };
        }
        let entries = state.durable.log.range(self.counted_slot..applied.applied);
        self.bytes += entries.map(|(_, entry)| ENTRY_BYTES + entry_bytes::<M>(entry) as u64).sum::<u64>();
        self.counted_slot = applied.applied;

        let is_log_full = self.bytes >= options.kept_bytes as u64;
        self.fault.iter_mut().for_each(|fault| fault.is_log_full = is_log_full);
        let interval = self.interval();
        let is_long = interval >= applied.snapshot_every(options).max(2 * self.too_short_interval);
        if !is_long && !is_log_full
            || self.last_attempt.is_some_and(|(slot, at)| slot == self.counted_slot || now < at + RETRY_PAUSE)
        {
            return false;
        }
        if !is_log_full && self.fault.is_none() && !applied.machine.affords_snapshot(interval) {
            self.too_short_interval = interval;
            return false;
        }
        self.last_attempt = Some((self.counted_slot, now));
        let fault = M::check_snapshot(applied, snapshot).err().map(|why| NoSnapshot { why, is_log_full });
        if let (None, Some(NoSnapshot { why, .. })) = (&self.fault, &fault) {
            tracing::error!(why, "no snapshot can be taken, so the log grows until writes are refused");
        }
        self.fault = fault;
        self.fault.is_none()
    }

    /// Returns the length of the log since the snapshot in slots, where large entries count as
    /// several.
    fn interval(&self) -> u64 {
        let weight = if self.bytes >= LONG_LOG_BYTES { LONG_LOG_WEIGHT } else { 1 };
        (self.counted_slot - self.snapshot).max(weight * self.bytes / SLOT_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_log_justifies_the_snapshot_of_a_state_eight_times_its_size() {
        let interval = |mib: u64| {
            LogLimiter { snapshot: 10, counted_slot: 20, bytes: mib << 20, ..LogLimiter::default() }.interval()
        };
        assert_eq!(interval(0), 10);
        assert_eq!([23, 24].map(|mib| (interval(mib) * SLOT_BYTES) >> 20), [23, 192]);
    }
}
