//! Gathers what the replica may do in a step.

use super::{ReplicaDriver, Step, is_learner};
use crate::machine::Hosted;
use crate::memory::Pressure;
use paxos_model::replica::message::Message;
use paxos_model::replica::room::Allowance;
use paxos_model::replica::{State, Timer};
use std::time::Instant;

/// So much of the log's tail stays, however small the state is.
const TAIL_BYTES_MIN: usize = 4 << 20;

impl<M: Hosted> ReplicaDriver<M> {
    /// What the links, the memory and the space on the disks allow the replica in `step`.
    pub(super) fn allowance(&mut self, step: &Step<M>, state: &State<M>, now: Instant) -> Allowance {
        // Traces record the allowance, so only the steps that read it get it.
        let has_shortcut = matches!(
            step,
            Step::Timer(Timer::Flush | Timer::Resend)
                | Step::Message(_, Message::Accepted { .. } | Message::ReadIndex { .. })
        );
        let mut allowance = Allowance { takes_shortcuts: has_shortcut && self.flow.is_some(), ..Allowance::default() };
        if !matches!(step, Step::Message(_, Message::Request { .. })) {
            allowance.saves_permissions = !self.space.is_full();
            allowance.tail = self.flow.as_ref().and_then(|flow| flow.tail);
            // The tail spares a lagging peer the snapshot, so it need not be larger than the state.
            let bytes = state.executor.machine.state_bytes().map(|bytes| TAIL_BYTES_MIN.max(bytes as usize));
            allowance.tail_bytes = bytes.filter(|bytes| *bytes < self.replica.options.tail_bytes);
        }
        match step {
            Step::Timer(Timer::Flush) => {
                allowance.flow = self.flow.as_ref().map(|flow| flow.flush(state, now));
                allowance.credit = self.reports.credit(&self.replica, state);
                allowance.lacks_memory = self.pressure == Pressure::Exhausted;
            }
            Step::Timer(Timer::Resend) => {
                let (admitted, vitals) = (self.router.clients().admitted(), &self.router.vitals);
                allowance.flow = self.flow.as_mut().map(|flow| flow.tick(&self.replica, state, admitted, vitals, now));
                allowance.is_full = self.space.is_full();
                allowance.takes_snapshot = std::mem::take(&mut self.frees_log);
                allowance.lacks_memory = self.pressure == Pressure::Exhausted;
                // A transfer keeps a whole old state, so it gets no more time while memory lacks.
                allowance.flow.iter_mut().for_each(|flow| flow.awaits_chunk &= !allowance.lacks_memory);
                allowance.saves_decisions = self.space.granted.room.is_some_and(|it| it.is_tight);
                self.router.granted().is_full_learner =
                    (allowance.is_full || allowance.lacks_memory) && is_learner(state, self.id);
                self.router.granted().grant.report.free_at_quorum = self.reports.free(&self.replica, state);
            }
            Step::Timer(Timer::Election) => {
                self.reports.age();
                self.reports.note(self.id, self.space.granted.grant.report);
            }
            Step::Message(_, Message::Part { .. }) => allowance.is_full = self.space.is_full(),
            Step::Message(src, message) => {
                allowance.window = self.flow.as_mut().and_then(|flow| flow.receive(*src, message, state))
            }
            Step::Timer(Timer::Deadline(_)) => {}
        }
        allowance
    }
}
