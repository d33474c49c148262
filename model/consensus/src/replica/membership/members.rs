//! How the members change while the cluster serves (L. Lamport and others, *Reconfiguring a State
//! Machine*).
//!
//! Membership changes are entries in the log. A change takes effect after a delay, so that replicas
//! know the members of a slot before they vote in it. The delay comes from the setting `horizon`,
//! which limits how far an acceptor may vote ahead of its decided slots.
//!
//! A change in slot s takes effect at slot s + `horizon` + 1. So a replica whose first undecided
//! slot is d knows the members of all slots up to and including d + `horizon`. As an acceptor, it
//! votes only in slots below d + `horizon`. Take a candidate that has decided at least as many
//! slots as the acceptors that promised its ballot. It knows the members of every slot in which
//! they voted, and of the slot after the last of those.
//!
//! The rules for a change:
//!
//! - A leader that learns of a membership change begins a new ballot, and a candidate needs a
//!   quorum of both the old and the new members. So a leader has promises from the members of every
//!   slot in which it may propose.
//! - A candidate that learns of a membership change begins a new ballot, too. A voter may have been
//!   demoted, given a new disk and promoted again, and the new disk keeps no earlier promise.
//! - A removed node may be switched off once the change is *complete*: the new members have decided
//!   their first `horizon` slots. To vote in the last of these slots, an acceptor must have decided
//!   every slot of the old configuration. So by then a quorum of the new members has stored all the
//!   old slots.
//! - An idle cluster completes the change with no-ops.
//! - The next change is refused until the one before is complete.
//! - A node joins as a learner, and must catch up before it becomes a voter.
//! - A node number is never used again. So a replica knows which nodes were removed: those whose
//!   number was given out and that are not members now.
//! - A non-voter that hears no leader tells the voters how far it has decided, and fetches any
//!   later entries from them. Either side may have missed a membership change, and this exchange
//!   lets the side that is behind catch up.

use super::configuration::{Configuration, Role as MemberRole};
use super::settings::Settings;
use crate::coverage::CoveragePoint;
use crate::machine::StateMachine;
use crate::replica::ballot::{Ballot, Slot};
use crate::replica::inputs::HandoverTarget;
use crate::replica::message::Message;
use crate::replica::operation::Entry;
use crate::replica::{Handler, Role, State};
use stateright::actor::Id;

/// The exclusive upper bound on node numbers.
const NODE_NUMBER_LIMIT: usize = 1 << 16;

impl Settings {
    /// Returns the slot at which the latest membership change is complete. Once all slots below
    /// that slot are decided, removed nodes may be switched off, and the next change may begin.
    pub fn complete_at(&self) -> Slot {
        let (effective_from, _) = self.configurations.latest();
        if effective_from == 0 { 0 } else { effective_from + self.horizon }
    }

    /// Whether `node` is or was a member.
    pub fn has_had(&self, node: Id) -> bool {
        usize::from(node) < self.next_number
    }

    /// Returns the settings that result when the entry in `slot` changes the membership to
    /// `members`. Returns `None` if the change is refused, for example because:
    ///
    /// - the change was requested for other settings than the current ones (`based_on` differs from
    ///   `self.since`);
    /// - the previous change is not complete;
    /// - `members` reuses the number of a removed node;
    /// - a new voter was not a learner first.
    pub(crate) fn with_members(&self, slot: Slot, based_on: Slot, members: &[(Id, MemberRole)]) -> Option<Settings> {
        let latest = self.latest();
        let is_new = |node: &Id| !latest.members.contains_key(node);
        // A new member must be a learner, and must have a node number that was never used before.
        let is_valid_member =
            |(node, role): &(Id, MemberRole)| !is_new(node) || *role == MemberRole::Learner && !self.has_had(*node);
        let configuration = Configuration { members: members.iter().copied().collect(), ..latest.clone() };
        let is_allowed = based_on == self.since
            && self.complete_at() <= slot
            && configuration.members.len() == members.len()
            && configuration.voters().next().is_some()
            && members.iter().all(is_valid_member)
            && members.iter().all(|(node, _)| usize::from(*node) < NODE_NUMBER_LIMIT);
        let next_number_needed = members.iter().map(|(node, _)| usize::from(*node) + 1).max();
        is_allowed.then(|| {
            let configurations =
                self.configurations.with_next_configuration(slot, slot + 1 + self.horizon, configuration);
            let is_member =
                |node: &Id| configurations.iter().any(|(_, scheduled)| scheduled.members.contains_key(node));
            Settings {
                since: slot + 1,
                next_number: next_number_needed.unwrap_or(0).max(self.next_number),
                registered: self.registered.iter().filter(|(node, _)| is_member(node)).cloned().collect(),
                configurations,
                ..self.clone()
            }
        })
    }
}

impl<S: StateMachine> State<S> {
    /// Whether this replica, whose node number is `id`, was removed from the cluster by a
    /// membership change that is now complete. If so, the node can safely be switched off.
    pub fn has_left(&self, id: Id) -> bool {
        let settings = self.executor.settings.as_ref();
        settings.is_some_and(|settings| {
            let was_removed = settings.has_had(id) && !settings.latest().members.contains_key(&id);
            was_removed && self.durable.decided >= settings.complete_at()
        })
    }
}

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Whether this replica is a voter, and so may lead. The replica also counts as a voter if a
    /// decided membership change makes it one, but has not taken effect yet.
    pub(crate) fn is_voter(&self) -> bool {
        self.is_voter_in_any_undecided_slot(self.id)
    }

    /// Whether `node` is a voter in the configuration of any undecided slot, according to the
    /// entries that this replica has applied.
    pub(crate) fn is_voter_in_any_undecided_slot(&self, node: Id) -> bool {
        let slots = self.undecided_slots();
        self.all_configurations().over(slots).any(|configuration| configuration.is_voter(node))
    }

    /// Whether this non-voter may have been demoted from a voter: it has made a promise, the
    /// membership has changed, and it is still a member.
    pub(crate) fn may_have_been_demoted(&self) -> bool {
        let (effective_from, latest) = self.all_configurations().latest();
        self.state.durable.promised > Ballot::default() && effective_from > 0 && latest.members.contains_key(&self.id)
    }

    /// Whether to accept that `node` votes or leads. At feature level 0, the configuration file has
    /// to list `node` as a voter, unless the file lists no members. From level 1 on every member is
    /// accepted, because this replica may lack the entry that promoted `node`.
    pub(crate) fn may_be_voter(&self, node: Id) -> bool {
        let file = self.replica.configurations.at(0);
        self.is_listed(node) && (self.state.executor.level() > 0 || file.members.is_empty() || file.is_voter(node))
    }

    /// Whether `node` was removed, and the configuration without it has taken effect.
    pub(crate) fn is_removed(&self, node: Id) -> bool {
        let Some(settings) = &self.state.executor.settings else { return false };
        let (effective_from, latest) = settings.configurations.latest();
        settings.has_had(node) && !latest.members.contains_key(&node) && effective_from <= self.state.durable.decided
    }

    /// Returns whether every learner that `members` would promote to voter has caught up with this
    /// leader. Sends an `AskLevel` to each one that has not yet reported so, to ask for its
    /// progress.
    ///
    /// Only the nodes that this leader knows as learners are checked. This skips a node that
    /// becomes a learner through an earlier membership change that the leader has not applied yet.
    /// Skipping is safe, because the executor will refuse that promotion: the leader drops its
    /// queue when it applies the earlier change, so the promotion is proposed at most `window`
    /// slots after that change, which is not complete by then.
    pub(crate) fn have_promoted_learners_caught_up(&mut self, members: &[(Id, MemberRole)]) -> bool {
        let Role::Leading(leader) = &self.state.role else { return false };
        let present = self.all_configurations().latest().1.clone();
        let mut all_caught_up = true;
        for (node, _) in members.iter().filter(|(_, role)| *role == MemberRole::Voter) {
            let was_learner = present.members.get(node) == Some(&MemberRole::Learner);
            if was_learner && *node != self.id && !leader.caught_up.contains(node) {
                all_caught_up = false;
                self.out.send(*node, Message::AskLevel { ballot: leader.ballot });
            }
        }
        if !all_caught_up {
            CoveragePoint::VoterBehind.hit();
        }
        all_caught_up
    }

    /// Makes a leader begin a new ballot if the entry that was just applied changed the membership,
    /// because the leader needs promises from the new members. `before` is the slot at which the
    /// previous configuration took effect.
    pub(crate) fn restart_ballot_if_members_changed(&mut self, before: Slot) {
        let (effective_from, _) = self.all_configurations().latest();
        if !matches!(self.state.role, Role::Leading(_)) {
            return;
        }
        if effective_from > before {
            CoveragePoint::MembersNamed.hit();
            self.start_prepare_phase();
        } else if self.is_leading_membership_change() {
            self.set_flush_timer_if_needed();
        }
    }

    /// If this replica is a candidate, returns its ballot and the slot at which the latest
    /// configuration takes effect. Every membership change raises that slot, even one that restores
    /// earlier members.
    pub(crate) fn candidate_ballot_and_slot(&self) -> Option<(Ballot, Slot)> {
        let Role::Preparing(proposer) = &self.state.role else { return None };
        Some((proposer.ballot, self.all_configurations().latest().0))
    }

    /// Restarts phase 1 if the membership changed while this replica was a candidate. Call this
    /// after applying entries or a snapshot; `before` is what `candidate_ballot_and_slot` returned
    /// before they were applied. A membership change voids the promises collected so far. The
    /// replica then begins a new ballot if it is still a voter, and otherwise gives up.
    pub(crate) fn restart_candidacy_if_members_changed(&mut self, before: Option<(Ballot, Slot)>) {
        if before.is_none() || before == self.candidate_ballot_and_slot() {
            return;
        }
        if self.is_voter() {
            self.start_prepare_phase();
        } else {
            self.become_leaderless_follower();
        }
    }

    /// Whether this replica leads, and the latest change of the members is not complete.
    pub(crate) fn is_leading_membership_change(&self) -> bool {
        matches!(self.state.role, Role::Leading(_)) && self.membership_change_end_slot() > self.state.durable.decided
    }

    fn membership_change_end_slot(&self) -> Slot {
        self.state.executor.settings.as_ref().map_or(0, |settings| settings.complete_at())
    }

    /// Proposes no-ops while the leader's queue is empty and a membership change is incomplete. A
    /// change completes only after enough further slots are decided, and an idle cluster would
    /// otherwise never fill those slots.
    pub(crate) fn propose_noops_for_membership_change(&mut self) {
        while let Role::Leading(leader) = &self.state.role
            && leader.queue.is_empty()
            && leader.next < self.membership_change_end_slot()
            && leader.next < self.state.durable.decided + self.state.executor.window(&self.replica.options)
        {
            CoveragePoint::FilledUp.hit();
            self.propose(Entry::Noop);
        }
    }

    /// Asks another voter to take over the leadership, if the runtime has chosen a successor or
    /// this leader is being removed or demoted. Runs when the resend timer fires.
    pub(crate) fn hand_over_leadership_if_due(&mut self) {
        match self.replica.measured.flow.unwrap_or_default().successor {
            HandoverTarget::Unmeasured => self.hand_over_leadership_if_removed(),
            HandoverTarget::Nobody => {}
            HandoverTarget::Voter(voter) => self.on_hand_over(Some(voter)),
        }
    }

    /// Hands over the leadership if this leader is not a voter in the latest configuration.
    fn hand_over_leadership_if_removed(&mut self) {
        let leads = matches!(self.state.role, Role::Leading(_));
        if leads && self.state.executor.level() > 0 && !self.all_configurations().latest().1.is_voter(self.id) {
            CoveragePoint::LeaderLeaves.hit();
            self.on_hand_over(None);
        }
    }

    /// Runs on each resend tick. If this replica is a non-voter and hears no leader, it sends each
    /// voter its first undecided slot and asks for the decided entries from that slot on. Does
    /// nothing at feature level 0, or once this replica has left the cluster.
    pub(crate) fn fetch_log_if_leaderless_learner(&mut self) {
        let hears_leader = self.state.following.is_some() || matches!(self.state.role, Role::Leading(_));
        if hears_leader || self.state.executor.level() == 0 || self.state.has_left(self.id) || self.is_voter() {
            return;
        }
        CoveragePoint::HearsNoLeader.hit();
        for voter in self.all_configurations().clone().latest().1.voters() {
            self.out.send(voter, Message::Decided { from: self.state.durable.decided, entries: Vec::new() });
            self.fetch_missing_entries(voter);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::Options;

    /// A member list with the voters 0 and 1, followed by `others`.
    fn members_with(others: &[(usize, MemberRole)]) -> Vec<(Id, MemberRole)> {
        let first = [(0, MemberRole::Voter), (1, MemberRole::Voter)];
        first.iter().chain(others).map(|(node, role)| (Id::from(*node), *role)).collect()
    }

    #[test]
    fn changes_take_effect_after_the_horizon_and_one_at_a_time() {
        use MemberRole::{Learner, Voter};
        let settings = Settings::of_file(&Configuration::of_voters(2), &Options::default());
        let changed = settings.with_members(10, 0, &members_with(&[(2, Learner)])).expect("a learner is added");
        assert_eq!((changed.since, changed.next_number), (11, 3));
        let effective_from = 11 + settings.horizon;
        let count = |slot| changed.configurations.at(slot).members.len();
        assert_eq!((count(effective_from - 1), count(effective_from)), (2, 3));
        let complete = changed.complete_at();
        assert_eq!(complete, effective_from + settings.horizon);
        assert_eq!(
            changed.with_members(complete - 1, 11, &members_with(&[(2, Voter)])),
            None,
            "the previous change is not complete"
        );
        let voting = changed.with_members(complete, 11, &members_with(&[(2, Voter)])).expect("the learner is promoted");
        let gone = voting.with_members(2 * complete, complete + 1, &members_with(&[])).expect("node 2 is removed");
        let mut refused = vec![
            settings.with_members(10, 0, &members_with(&[(2, Voter)])),
            settings.with_members(10, 1, &members_with(&[(2, Learner)])),
            settings.with_members(10, 0, &members_with(&[(1, Voter)])),
            settings.with_members(10, 0, &[(Id::from(0), Learner)]),
            settings.with_members(10, 0, &members_with(&[(NODE_NUMBER_LIMIT, Learner)])),
        ];
        refused.push(gone.with_members(4 * complete, gone.since, &members_with(&[(2, Learner)])));
        assert!(refused.iter().all(Option::is_none), "{refused:?}");
        assert!(gone.with_members(4 * complete, gone.since, &members_with(&[(3, Learner)])).is_some());
    }
}
