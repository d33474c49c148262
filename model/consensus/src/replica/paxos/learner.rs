//! The learner: how every replica finds out which entries are decided (*Paxos Made Simple*,
//! section 2.3).
//!
//! The leader counts the votes, and its heartbeats say how far the log is decided. If a replica
//! voted in a decided slot in the leader's ballot, it already has that slot's entry. It fetches the
//! other entries. If the node that it asks has truncated them from its log, the replica receives a
//! [snapshot](crate::replica::snapshot) instead.

use super::ballot::{Ballot, Slot};
use super::leader::Proposal;
use crate::coverage::CoveragePoint;
use crate::machine::StateMachine;
use crate::replica::message::Message;
use crate::replica::operation::Entry;
use crate::replica::{Handler, Role};
use stateright::actor::Id;

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Counts a vote, once for each voter, and decides the entries that have a quorum.
    pub(crate) fn on_accepted(&mut self, src: Id, ballot: Ballot, slot: Slot) {
        let Role::Leading(leader) = &self.state.role else {
            return self.on_leader_vote(src, ballot, slot);
        };
        if leader.ballot != ballot {
            CoveragePoint::VoteOutdated.hit();
            return;
        }
        let counts = leader.proposals.get(&slot).is_some_and(|proposal| !proposal.votes.contains(&src));
        if counts || !leader.contacts.contains(&src) {
            let leader = self.leader_mut();
            leader.contacts.insert(src);
            if counts && let Some(proposal) = leader.proposals.get_mut(&slot) {
                proposal.votes.insert(src);
            }
        }
        if counts && self.decide_entries_with_quorum() {
            self.send_heartbeats();
        } else if counts && src == self.id {
            self.send_leader_vote(ballot, slot);
        }
    }

    /// Decides the entries that a quorum has voted for, in slot order, up to the first one without
    /// a quorum. Returns true if it decided any entry; the caller must then send heartbeats to
    /// announce the decisions.
    ///
    /// One exception: a decided entry may change the membership, which makes this replica begin a
    /// new ballot. The result is then false, because the replica sends heartbeats when it starts to
    /// lead in that ballot.
    pub(crate) fn decide_entries_with_quorum(&mut self) -> bool {
        let ballot = self.state.durable.promised;
        let mut has_decided = false;
        while let Role::Leading(leader) = &self.state.role {
            let chosen =
                |slot: Slot, proposal: &Proposal<_>| self.all_configurations().at(slot).can_accept(&proposal.votes);
            let slot = self.state.durable.decided;
            match leader.proposals.get(&slot) {
                Some(proposal) if chosen(slot, proposal) => {
                    let entry = proposal.entry.clone();
                    self.learn(slot, entry);
                    has_decided = true;
                }
                _ => {
                    if leader.proposals.iter().any(|(slot, proposal)| chosen(*slot, proposal)) {
                        CoveragePoint::DecidedOutOfOrder.hit();
                    }
                    break;
                }
            }
        }
        has_decided && self.state.durable.promised == ballot
    }

    /// Records `entry` as decided in `slot`, which must be the first undecided slot. The decision
    /// need not be saved to disk, because it can be recovered from the votes that a quorum has
    /// saved.
    pub(crate) fn learn(&mut self, slot: Slot, entry: Entry<S::Command>) {
        assert_eq!(slot, self.state.durable.decided, "slots should be decided in order");
        assert_eq!(slot, self.state.executor.applied, "every earlier decided slot should have been applied");
        let durable = self.durable_mut();
        durable.accepted.remove(&slot);
        durable.log.insert(slot, entry.clone());
        durable.decided = slot + 1;
        self.apply_decided_entry(slot, entry);
    }

    /// Handles a heartbeat: follows its sender as the leader, and acknowledges it.
    ///
    /// If this replica has promised a higher ballot, it does neither, and the sender needs to learn
    /// of that promise. But this replica reports its promise only to nodes that it knows as voters.
    /// So if it does not know the sender as a voter, it fetches the entries that made the sender
    /// one.
    ///
    /// All slots below `decided` are decided. If this replica voted in such a slot **in the
    /// leader's ballot**, the entry that it voted for is the decided one. A vote in another ballot
    /// may be for another entry, so the replica must fetch the decided entry. If this replica has
    /// decided more slots than the leader, it sends the leader the missing entries.
    pub(crate) fn on_heartbeat(&mut self, src: Id, ballot: Ballot, decided: Slot, round: u64) {
        if ballot < self.state.durable.promised {
            CoveragePoint::HeartbeatBelowPromise.hit();
            if decided > self.state.durable.decided && !self.is_voter_in_any_undecided_slot(src) {
                self.send_fetch(src);
            }
            return;
        }
        if self.state.following != Some(ballot) {
            if !matches!(self.state.role, Role::Following) {
                CoveragePoint::HeartbeatEndsCandidacy.hit();
            }
            let state = self.state.to_mut();
            state.role = Role::Following;
            state.following = Some(ballot);
            self.set_flush_timer_if_needed();
        }
        self.reset_election_timer();
        self.out.send(src, Message::HeartbeatAck { ballot, round });
        while self.state.durable.decided < decided
            && self.state.durable.accepted.get(&self.state.durable.decided) == Some(&ballot)
        {
            CoveragePoint::DecidedByHeartbeat.hit();
            let slot = self.state.durable.decided;
            let entry = self.state.durable.log[&slot].clone();
            self.learn(slot, entry);
        }
        if self.state.durable.decided < decided && !self.state.fetching {
            CoveragePoint::FetchAfterHeartbeat.hit();
            self.fetch_from_leader(src);
        }
        if self.state.durable.decided > decided {
            CoveragePoint::LeaderBehind.hit();
            self.send_decided_entries(src, decided, None);
        }
    }
}
