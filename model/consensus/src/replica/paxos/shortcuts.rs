//! Two optimisations that let a follower answer its clients after a single round trip to the
//! leader. Both apply only if the follower and its leader form a quorum, as they do in a cluster of
//! three voters.
//!
//! **A write.** The leader sends the follower its own vote. With the follower's vote in the same
//! ballot that makes a quorum, so the follower decides without waiting for a heartbeat.
//!
//! - The proposal is no evidence of the leader's vote: the leader sends its proposal before its own
//!   vote is synced.
//! - The follower's vote may not be synced either, and a node shows applied state without waiting
//!   for its disk. So the follower passes the leader's vote on to itself, and decides when that
//!   message returns. No message leaves before the saves that precede it are synced.
//!
//! **A read.** A round of heartbeats shows that a quorum had promised no higher ballot when the
//! read began. A follower can give its own part of that confirmation in its `ReadIndex` request;
//! this is called *vouching* for the leader. The follower follows a ballot of the receiver, so it
//! has promised no higher one. The receiver's ballots only rise, so the request need not name the
//! ballot. Only the leader checks whether the two are a quorum, because the follower may have
//! missed a change of the members.
//!
//! A follower can thus be ahead of its leader. So every read waits for all that the leader has
//! proposed, not only for what it has decided.

use super::ballot::{Ballot, Slot};
use super::leader::Leader;
use crate::coverage::CoveragePoint;
use crate::machine::StateMachine;
use crate::replica::message::{Message, ReadId};
use crate::replica::operation::{Act, Operation};
use crate::replica::{Handler, Role};
use stateright::actor::Id;

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Sends the leader's own vote in `slot`, which is synced, to each voter that forms a quorum
    /// with the leader.
    pub(crate) fn send_leader_vote(&mut self, ballot: Ballot, slot: Slot) {
        if self.leader_if_fast_path_allowed().is_none() {
            return;
        }
        for voter in self.all_configurations().clone().at(slot).voters() {
            if voter != self.id && self.forms_quorum_with_peer(voter, slot) {
                CoveragePoint::VoteShared.hit();
                self.out.send(voter, Message::Accepted { ballot, slot });
            }
        }
    }

    /// Handles the leader's own vote in `slot`, which the leader shares so that this follower can
    /// decide early. The message arrives twice. It comes first from the leader, and this node then
    /// forwards it to itself. The forwarded copy arrives only after this node's own vote is synced.
    pub(crate) fn on_leader_vote(&mut self, src: Id, ballot: Ballot, slot: Slot) {
        let follows = self.replica.options.shortcuts && self.state.following == Some(ballot);
        let has_voted = self.state.durable.accepted.get(&slot) == Some(&ballot);
        CoveragePoint::SharedVoteOfSecondBallot.hit_if(
            follows
                && self
                    .state
                    .durable
                    .accepted
                    .get(&slot)
                    .is_some_and(|voted| voted.node == ballot.node && *voted < ballot),
        );
        CoveragePoint::SharedVoteUnfollowed.hit_if(has_voted && !follows);
        if !(follows && has_voted && self.forms_quorum_with_peer(ballot.node, slot)) {
            return;
        }
        CoveragePoint::SharedVoteOutOfOrder.hit_if(slot > self.state.durable.decided);
        if src == ballot.node {
            CoveragePoint::SharedVoteAwaitsSync.hit();
            self.out.send(self.id, Message::Accepted { ballot, slot });
        } else if src == self.id && slot == self.state.durable.decided {
            CoveragePoint::DecidedByShortcut.hit();
            self.learn(slot, self.state.durable.log[&slot].clone());
        }
    }

    /// Returns whether this node's `ReadIndex` requests to `peer` also confirm that `peer` is the
    /// leader. They do if this node follows `peer`, and the one-round-trip optimisations are
    /// enabled.
    pub(crate) fn read_index_confirms_leader(&self, peer: Id) -> bool {
        self.replica.options.shortcuts && self.state.following.is_some_and(|leader| leader.node == peer)
    }

    /// Answers `read` with a read index at once, without a round of heartbeats. Call this only if
    /// `src` has stated in its request that it follows this leader. That statement confirms the
    /// leadership if the reads come from the clients of `src`, and the two nodes form a quorum.
    /// Returns false if the read needs a round of heartbeats after all.
    pub(crate) fn try_answer_read_without_heartbeats(&mut self, src: Id, read: ReadId) -> bool {
        let Some(slot) = self.leader_if_fast_path_allowed().map(|leader| leader.next) else { return false };
        let is_confirmed = src == read.origin && self.forms_quorum_with_peer(src, slot);
        CoveragePoint::VouchedWithoutQuorum.hit_if(src == read.origin && !is_confirmed);
        CoveragePoint::VouchedForDemotedLeader.hit_if(!is_confirmed && !self.is_voter());
        if is_confirmed {
            CoveragePoint::ReadVouchedFor.hit();
            self.out.send(src, Message::ReadSlot { read, slot });
        }
        is_confirmed
    }

    fn forms_quorum_with_peer(&self, peer: Id, slot: Slot) -> bool {
        self.all_configurations().at(slot).can_accept(&[self.id, peer].into())
    }

    /// Returns the leader's state, if this replica leads and may let a follower answer after a
    /// single round trip. Returns `None` while a membership change is proposed or incomplete. A
    /// follower could otherwise learn of a removal before the leader does, and then stop listening
    /// to the leader, or be switched off.
    fn leader_if_fast_path_allowed(&self) -> Option<&Leader<S::Command>> {
        let Role::Leading(leader) = &self.state.role else { return None };
        CoveragePoint::ShortcutAwaitsMembers
            .hit_if(self.replica.options.shortcuts && self.is_leading_membership_change());
        let mut proposed = leader.proposals.values().flat_map(|proposal| proposal.entry.operations());
        let is_change =
            |operation: &Operation<_>| matches!(operation, Operation::InSession { act: Act::ChangeMembers { .. }, .. });
        (self.replica.options.shortcuts && !self.is_leading_membership_change() && !proposed.any(is_change))
            .then_some(leader)
    }
}
