//! Gathers what the replica must know about its links, memory and disk space before it handles an
//! input.

use super::{ReplicaDriver, ReplicaInput};
use crate::machine::Hosted;
use crate::memory::MemoryPressure;
use crate::node::Common;
use paxos_consensus::replica::inputs::RuntimeMeasurements;
use paxos_consensus::replica::message::{Act, Message};
use paxos_consensus::replica::{Role, State, Timer};
use std::time::Instant;

/// Log entries that the snapshot already covers are kept for lagging peers, up to the size of the
/// state. If the state is smaller than this many bytes, this value is the limit instead.
const RETAINED_LOG_BYTES_MIN: usize = 4 << 20;

impl<M: Hosted> ReplicaDriver<M> {
    /// Measures the conditions (network links, memory and disk space) that limit what the replica
    /// may do while it handles the input `step`.
    pub(super) fn measure_resource_conditions(
        &mut self,
        step: &ReplicaInput<M>,
        state: &State<M>,
        now: Instant,
    ) -> RuntimeMeasurements {
        // Log entries that the snapshot already covers are kept, so that a lagging peer can fetch
        // them instead of a snapshot. Keeping more bytes of them than the state has would save
        // nothing.
        let tail_bytes = state.executor.machine.state_bytes().map(|bytes| RETAINED_LOG_BYTES_MIN.max(bytes as usize));
        let mut measured = RuntimeMeasurements {
            is_full: self.space.is_full(),
            saves_decisions: self.space.space_credit.compacts,
            lacks_memory: self.pressure == MemoryPressure::Exhausted,
            tail: self.flow.as_ref().and_then(|flow| flow.tail),
            tail_bytes: tail_bytes.filter(|bytes| *bytes < self.replica.options.tail_bytes),
            ..RuntimeMeasurements::default()
        };
        // The other measurements depend on the input. The resend timer needs to know which messages
        // to repeat, and a peer's fetch needs to know how many chunks may be sent in reply.
        match step {
            ReplicaInput::Timer(Timer::Flush) => {
                measured.flow = self.flow.as_ref().map(|flow| flow.batch_pacing_and_route(state, now));
                // Ask how much disk space a quorum has reserved only if something may be proposed.
                // If only reads are queued, nothing is proposed, and no space is needed.
                let has_entries = matches!(&state.role, Role::Leading(leader) if !leader.queue.is_empty());
                if has_entries || !state.gateway.writes.is_empty() || !Common::from_state(&state.executor).is_complete {
                    measured.credit = self.reports.quorum_reserved_bytes_left(&self.replica, state);
                }
                // A write that has already reached this replica can no longer be refused, so
                // holding it back would only make it time out. Do not report a lack of memory while
                // such a write is pending: its memory is already reserved, and new writes of values
                // are refused.
                let is_value = |act: &Act<M::Command>| matches!(act, Act::Apply(it) if M::brings_values(it));
                measured.lacks_memory =
                    self.holds_back_values() && !state.gateway.writes.values().any(|write| is_value(&write.act));
            }
            ReplicaInput::Timer(Timer::Resend) => {
                let admitted = self.router.clients().admitted_writes();
                let health_samples = &self.router.health_samples;
                measured.flow =
                    self.flow.as_mut().map(|flow| flow.tick(&self.replica, state, admitted, health_samples, now));
                measured.saves_decisions |= self.unsaved.must_save_on_tick(&self.stored, &state.durable);
                measured.takes_snapshot = std::mem::take(&mut self.is_snapshot_requested);
                // Sending or receiving a snapshot keeps a whole old state in memory. So while
                // memory is exhausted, do not wait longer than usual for a slow transfer.
                measured.flow.iter_mut().for_each(|flow| flow.awaits_chunk &= !measured.lacks_memory);
                self.update_space_on_tick(state);
            }
            ReplicaInput::Timer(Timer::Election) => {
                self.reports.forget_silent_nodes();
                self.reports.record_report(self.id, self.space.space_credit.own_report());
            }
            ReplicaInput::Message(src, message) => {
                if matches!(message, Message::KnownLevel { decided: Some(_), .. }) {
                    measured.slots_in_transit =
                        self.flow.as_ref().and_then(|flow| flow.slots_in_transit(*src, state, now));
                }
                measured.window =
                    self.flow.as_mut().and_then(|flow| flow.record_received_message(*src, message, state, now))
            }
            ReplicaInput::Timer(Timer::Deadline(_)) => {}
        }
        measured
    }
}
