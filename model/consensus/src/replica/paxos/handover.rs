//! A planned change of the leader: when the leader's node is asked to stop, or an operator wants
//! another node to lead.
//!
//! The leader asks another voter to take over, and that voter begins a ballot at once. Nobody waits
//! for an election timeout. In all other respects this is a normal election, so it needs no extra
//! safety rule. The old leader keeps leading until it promises the higher ballot.

use super::ballot::{Ballot, Slot};
use crate::coverage::CoveragePoint;
use crate::machine::StateMachine;
use crate::replica::message::Message;
use crate::replica::{Handler, Role};
use stateright::actor::Id;
use std::cmp::Reverse;

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Asks the voter `to` to take over the leadership. If `to` is `None`, the leader chooses among
    /// the other voters. It prefers voters that it has heard from recently (`contacts`). Ties go to
    /// the voter that has voted for the most undecided proposals, and then to the lowest node
    /// number. The leader does not compare how far the voters' logs are decided.
    ///
    /// Does nothing at feature level 0, where some members may run an older release that does not
    /// know `TakeOver`.
    pub(crate) fn on_hand_over(&mut self, to: Option<Id>) {
        let Role::Leading(leader) = &self.state.role else { return };
        if self.state.executor.level() == 0 {
            CoveragePoint::HandOverTooEarly.hit();
            return;
        }
        let configurations = self.all_configurations();
        let (_, configuration) = configurations.latest();
        let others = configuration.voters().filter(|voter| *voter != self.id && to.is_none_or(|to| to == *voter));
        // Prefer a voter that was heard recently and has voted for the most undecided proposals,
        // because it has the fewest entries to fetch.
        let preference = |voter: &Id| {
            let voted = leader.proposals.values().filter(|proposal| proposal.votes.contains(voter)).count();
            (leader.contacts.contains(voter), voted, Reverse(*voter))
        };
        if let Some(successor) = others.max_by_key(preference) {
            let ballot = leader.ballot;
            let decided = self.state.durable.decided;
            self.out.send(successor, Message::TakeOver { ballot, decided });
        }
    }

    /// Handles a `TakeOver`, by which the leader of `ballot` asks this follower to lead. The
    /// follower begins a ballot without asking for pre-votes, because the other voters still follow
    /// the old leader and would grant none.
    ///
    /// `decided` is the leader's first undecided slot. A follower that is far behind that slot
    /// ignores the request: it would have to catch up before it could lead.
    pub(crate) fn on_take_over(&mut self, ballot: Ballot, decided: Slot) {
        let is_far_behind = !self.is_within_horizon(decided);
        if is_far_behind || self.state.following != Some(ballot) || !self.is_voter() {
            CoveragePoint::TakeOverOutdated.hit();
            return;
        }
        CoveragePoint::TakesOver.hit();
        self.start_prepare_phase();
    }
}
