//! Handles a decided entry: applies it, answers the waiting clients, and saves it if necessary.

use super::operation::Entry;
use crate::coverage::CoveragePoint;
use crate::machine::StateMachine;
use crate::replica::Handler;
use crate::replica::ballot::Slot;
use crate::replica::inputs::RuntimeMeasurements;

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Applies `entry`, which was just decided in `slot`. Then answers this node's clients whose
    /// writes are in the entry or whose reads waited for this slot.
    ///
    /// A change of permissions is saved at once: a node that restarts without a quorum must not
    /// admit users whom it has already locked out. A node with a full disk skips this save.
    pub(crate) fn apply_decided_entry(&mut self, slot: Slot, entry: Entry<S::Command>) {
        let durable = self.durable_mut();
        if durable.arriving.as_ref().is_some_and(|arriving| arriving.executor.applied <= slot + 1) {
            CoveragePoint::ArrivingOvertaken.hit();
            durable.arriving = None;
            self.state.to_mut().source = None;
        }
        self.add_entry_to_transfer_backlogs(slot, &entry);
        let (effective_from, _) = self.all_configurations().latest();
        let saves_permissions = !self.replica.measured.is_full;
        let permissions = saves_permissions.then(|| self.permissions_version());
        let verdicts = self.state.to_mut().executor.apply(slot, &entry, self.replica.configurations.at(slot));
        self.take_snapshot();
        if permissions.is_some_and(|before| before != self.permissions_version()) {
            CoveragePoint::PermissionsSaved.hit();
            self.request_save();
        }
        self.forget_proposal(slot);
        for (key, verdict) in verdicts {
            self.complete_operation(key, verdict);
        }
        self.serve_reads();
        self.restart_ballot_if_members_changed(effective_from);
    }

    fn permissions_version(&self) -> u64 {
        self.state.executor.machine.permissions_version()
    }

    /// Writes newly decided slots to disk when the resend timer fires. Normally they are written
    /// later, together with this node's next vote, and this method does nothing.
    ///
    /// A non-voter never votes, so without this save a crash would lose everything that it has
    /// learned since it started. A voter saves here only if
    /// [`RuntimeMeasurements::saves_decisions`] is set, for example because disk space is low.
    pub(crate) fn save_decisions_if_due(&mut self) {
        let RuntimeMeasurements { saves_decisions, is_full, .. } = self.replica.measured;
        let casts_no_vote = self.state.durable.decided > 0 && !self.is_voter_in_any_undecided_slot(self.id);
        if (casts_no_vote || saves_decisions) && !is_full {
            self.request_save();
        }
    }
}
