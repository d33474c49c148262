//! Limits the size of the log for an application's own state machine, which may skip snapshots
//! because its state is large.
//!
//! The replica measures its snapshot interval in slots, not bytes. So large commands could fill the
//! memory before the next snapshot is due, and writing that snapshot would stall a slow disk for a
//! long time. To prevent this, the node requests an early snapshot. If the state cannot be stored
//! at all, the node reports why, and refuses writes once the log has reached its size limit.
//!
//! A new member begins with a snapshot, so the node also requests one if it has none to send.

use crate::machine::RuntimeMachine;
use crate::storage::INCREMENTAL_SNAPSHOT_BYTES_MIN;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::Role;
use paxos_consensus::replica::message::{Message, MessageOf};
use paxos_consensus::replica::operation::entry_bytes;
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::{Options, State};
use stateright::actor::Id;
use std::time::{Duration, Instant};

/// When the node decides whether a snapshot is due, this many bytes of commands count as one slot.
pub const BYTES_COUNTED_AS_ONE_SLOT: u64 = 16 << 10;
/// The log size, in bytes, from which each byte counts `LONG_LOG_BYTE_MULTIPLIER` times in deciding
/// whether a snapshot is due. Without this weight, a log of inserts would never trigger a snapshot,
/// because the state grows as fast as the log.
const LONG_LOG_THRESHOLD_BYTES: u64 = INCREMENTAL_SNAPSHOT_BYTES_MIN * 3 / 2;
const LONG_LOG_BYTE_MULTIPLIER: u64 = 8;
/// The memory that an entry takes in addition to its commands, in bytes.
const ENTRY_OVERHEAD_BYTES: u64 = 256;
/// The minimum pause before a snapshot that could not be stored is tried again. It is retried only
/// if more slots have been applied since.
const SNAPSHOT_RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Why the node cannot take a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotFailure {
    /// The cause, in words for the operator.
    pub why: String,
    /// Whether the log has reached its size limit.
    pub is_log_full: bool,
}

/// Measures the log since the latest snapshot, and decides when its size requires a new snapshot.
#[derive(Default)]
pub(super) struct LogSizeSnapshotTrigger {
    /// The slot of the latest snapshot.
    snapshot: Slot,
    /// The slot up to which the log's size has been counted.
    counted_slot: Slot,
    /// The size of the log from `snapshot` to `counted_slot`.
    bytes: u64,
    /// The log length, in slots, at which the state machine last declined a snapshot as too costly.
    /// The node asks the state machine again when the log is twice as long.
    declined_at_log_slots: u64,
    /// The slot and the time of the last snapshot attempt.
    last_attempt: Option<(Slot, Instant)>,
    /// Why the last attempt to take a snapshot failed, if it did.
    pub(super) snapshot_failure: Option<SnapshotFailure>,
}

impl LogSizeSnapshotTrigger {
    /// Whether the replica should take a snapshot now.
    pub(super) fn check_snapshot_due<M: RuntimeMachine>(
        &mut self,
        state: &State<M>,
        options: &Options,
        now: Instant,
    ) -> bool {
        let snapshot = &state.durable.snapshot;
        let applied = &state.executor;
        // Count from the start again after a new snapshot, or if the applied slot has moved back.
        // It moves back when the replica restarts from its saved state because the disk is full.
        if self.snapshot != snapshot.applied || self.counted_slot > applied.applied {
            *self = LogSizeSnapshotTrigger {
                snapshot: snapshot.applied,
                counted_slot: snapshot.applied,
                ..LogSizeSnapshotTrigger::default()
            };
        }
        let entries = state.durable.log.range(self.counted_slot..applied.applied);
        self.bytes += entries.map(|(_, entry)| ENTRY_OVERHEAD_BYTES + entry_bytes::<M>(entry) as u64).sum::<u64>();
        self.counted_slot = applied.applied;

        let is_log_full = self.bytes >= options.kept_bytes as u64;
        self.snapshot_failure.iter_mut().for_each(|failure| failure.is_log_full = is_log_full);
        let weighted_log_slots = self.weighted_log_slots();
        let is_long = weighted_log_slots >= applied.snapshot_every(options).max(2 * self.declined_at_log_slots);
        let is_needed = is_log_full || has_learner_but_no_snapshot(state);
        if !is_long && !is_needed
            || self.last_attempt.is_some_and(|(slot, at)| slot == self.counted_slot || now < at + SNAPSHOT_RETRY_PAUSE)
        {
            return false;
        }
        if !is_needed && self.snapshot_failure.is_none() && !applied.machine.affords_snapshot(weighted_log_slots) {
            self.declined_at_log_slots = weighted_log_slots;
            return false;
        }
        self.last_attempt = Some((self.counted_slot, now));
        let snapshot_failure =
            M::check_snapshot(applied, snapshot).err().map(|why| SnapshotFailure { why, is_log_full });
        if let (None, Some(SnapshotFailure { why, .. })) = (&self.snapshot_failure, &snapshot_failure) {
            tracing::error!(why, "no snapshot can be taken, so the replicated log grows until writes are refused");
        }
        self.snapshot_failure = snapshot_failure;
        self.snapshot_failure.is_none()
    }

    /// Whether `message` asks for a first snapshot, which is known to fail. The replica would
    /// examine the whole state again for each such request, and so have no time for anything else.
    pub(super) fn is_futile_fetch<M: RuntimeMachine>(&self, state: &State<M>, src: Id, message: &MessageOf<M>) -> bool {
        self.snapshot_failure.is_some()
            && matches!(message, Message::Fetch { from: 0, .. })
            && has_learner_but_no_snapshot(state)
            && !state.serving.contains_key(&src)
            && state.executor.settings.as_ref().is_some_and(|settings| !settings.latest().is_voter(src))
    }

    /// Returns the number of slots in the log since the latest snapshot, counting a large entry as
    /// several slots.
    fn weighted_log_slots(&self) -> u64 {
        let weight = if self.bytes >= LONG_LOG_THRESHOLD_BYTES { LONG_LOG_BYTE_MULTIPLIER } else { 1 };
        (self.counted_slot - self.snapshot).max(weight * self.bytes / BYTES_COUNTED_AS_ONE_SLOT)
    }
}

/// A snapshot from before the cluster had settings is of no use to a new member.
fn has_learner_but_no_snapshot<M: RuntimeMachine>(state: &State<M>) -> bool {
    let snapshot = &state.durable.snapshot;
    let has_learner = |settings: &Settings| settings.latest().members.values().any(|role| *role == Role::Learner);
    (snapshot.applied == 0 || snapshot.settings.is_none())
        && state.executor.settings.as_deref().is_some_and(has_learner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_log_justifies_the_snapshot_of_a_state_eight_times_its_size() {
        let weighted_log_slots = |mib: u64| {
            LogSizeSnapshotTrigger {
                snapshot: 10,
                counted_slot: 20,
                bytes: mib << 20,
                ..LogSizeSnapshotTrigger::default()
            }
            .weighted_log_slots()
        };
        assert_eq!(weighted_log_slots(0), 10);
        assert_eq!([23, 24].map(|mib| (weighted_log_slots(mib) * BYTES_COUNTED_AS_ONE_SLOT) >> 20), [23, 192]);
    }
}
