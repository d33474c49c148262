//! Decides which proposals a leader withholds from a voter, and which it sends again.

use super::conditions::LinkAndDiskConditions;
use super::retry::ResendTimer;
use paxos_consensus::machine::Value;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::inputs::ProposalsToResend;
use paxos_consensus::replica::leader::Leader;
use stateright::actor::Id;
use std::time::Duration;

/// Tracks which of the leader's proposals in one ballot must still be sent, or sent again, to one
/// voter.
#[derive(Default)]
pub(super) struct ProposalTracker {
    /// The slot below which the leader is waiting for this voter's votes, and the state that
    /// decides when to repeat those proposals.
    awaited: Option<(Slot, ResendTimer)>,
    /// The first slot for which this voter had not voted when the proposals were last resent.
    repeated_from: Option<Slot>,
    /// The first and the last slot whose proposal the leader has held back from this voter. The
    /// next tick sends them.
    withheld: Option<(Slot, Slot)>,
}

impl ProposalTracker {
    pub(super) fn record_withheld_proposal(&mut self, slot: Slot) {
        self.withheld = Some(self.withheld.map_or((slot, slot), |(first, last)| (first.min(slot), last.max(slot))));
    }

    /// Returns the proposals to send to `voter` on this tick, if any.
    pub(super) fn proposals_to_send<C: Value>(
        &mut self,
        voter: Id,
        leader: &Leader<C>,
        conditions: &LinkAndDiskConditions,
    ) -> Option<ProposalsToResend> {
        let unvoted = |below: Slot| leader.proposals.range(..below).filter(|(_, it)| !it.votes.contains(&voter));
        if let Some((from, last)) = self.withheld.take() {
            self.awaited.iter_mut().for_each(|(below, _)| *below = from.min(*below));
            return Some(ProposalsToResend { voter, from, below: last + 1 });
        }
        if let Some((below, retry)) = &mut self.awaited
            && let Some(bytes) = unvoted(*below).map(|(_, it)| it.bytes).reduce(usize::saturating_add)
        {
            return retry.poll_resend_due(conditions, bytes, Duration::ZERO).then(|| {
                // Reset the backoff if the voter has made progress since the last resend.
                // Otherwise, a voter that loses some proposals of each resend would wait longer and
                // longer for the next one.
                let first = unvoted(*below).next().map(|(slot, _)| *slot);
                if std::mem::replace(&mut self.repeated_from, first).is_some_and(|before| Some(before) < first) {
                    *retry = ResendTimer::new(voter, conditions);
                }
                // Extend the awaited range to all proposals made so far. The newer proposals can
                // then be resent even if the votes on the older ones are still missing.
                ProposalsToResend { voter, from: 0, below: std::mem::replace(below, leader.next) }
            });
        }
        self.repeated_from = None;
        self.awaited = unvoted(leader.next).next().map(|_| (leader.next, ResendTimer::new(voter, conditions)));
        None
    }
}
