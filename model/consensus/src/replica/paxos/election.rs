//! Elections: when a replica tries to lead, and when a leader stops.
//!
//! A replica that hears no leader for its election timeout asks a quorum whether it would promise
//! the replica's next ballot (pre-votes: D. Ongaro's thesis, section 9.6). It begins that ballot
//! only if the quorum agrees. So a node that returns from a partition does not depose a working
//! leader. A leader that hears no quorum for an election timeout steps down, so that its followers
//! look for another leader.
//!
//! A replica may have promised a ballot above the leader's, to a candidate that then failed. It can
//! neither follow that leader nor vote for its proposals, so its election timer fires. Its pre-vote
//! requests carry the promised ballot. A leader that receives such a request begins a still higher
//! ballot, in which the replica can vote again. Other receivers remember the promised ballot and
//! choose their next ballot above it.

use super::ballot::Ballot;
use crate::coverage::CoveragePoint;
use crate::machine::StateMachine;
use crate::replica::message::{Message, MessageOf};
use crate::replica::{Handler, Role, Timer};
use stateright::actor::Id;
use std::collections::BTreeSet;

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Handles the expiry of the election timer.
    ///
    /// A leader steps down if it has not heard from a quorum since the previous expiry. Any other
    /// voter starts an election.
    ///
    /// A learner stops following its leader. A learner that may once have been a voter also reports
    /// its promised ballot to the voters, because that promise may prevent it from following the
    /// current leader.
    pub(crate) fn on_election_timeout(&mut self) {
        self.reset_election_timer();
        if !self.is_voter() {
            CoveragePoint::LearnerWaits.hit();
            self.become_leaderless_follower();
            if self.may_have_been_demoted() {
                self.send_to_other_voters(self.promised_ballot_message());
            }
            return;
        }
        if let Role::Leading(leader) = &self.state.role {
            if leader.heard_quorum(self.id, self.all_configurations()) {
                CoveragePoint::LeaderKept.hit();
                self.leader_mut().contacts.clear();
                let leader = self.leader_mut();
                leader.levels.clear();
                leader.caught_up.clear();
            } else {
                CoveragePoint::LeaderLostQuorum.hit();
                self.become_leaderless_follower();
            }
            return;
        }
        if matches!(self.state.role, Role::Preparing(_)) {
            CoveragePoint::CandidateRetries.hit();
        }
        if self.replica.options.pre_vote {
            self.begin_pre_vote();
        } else {
            self.start_prepare_phase();
        }
    }

    /// Asks the other voters for pre-votes for this node's next ballot.
    fn begin_pre_vote(&mut self) {
        let ballot = self.next_ballot();
        self.become_leaderless_follower();
        self.state.to_mut().role = Role::Polling { ballot, granted: BTreeSet::from([self.id]) };
        self.send_pre_votes();
        self.prepare_if_pre_vote_won();
    }

    pub(crate) fn send_pre_votes(&mut self) {
        if let Role::Polling { ballot, .. } = &self.state.role {
            let message = Message::PreVote { ballot: *ballot, promised: self.state.durable.promised };
            self.send_to_other_voters(message);
        }
    }

    /// Grants a pre-vote if this replica follows no leader and `ballot` is above its own promise.
    ///
    /// `promised` is the ballot that the sender has promised. A leader grants no pre-vote, but if
    /// `promised` is above the leader's ballot, the sender cannot vote for its proposals. The
    /// leader then begins a ballot above `promised`, in which the sender can vote again.
    ///
    /// A sender that was removed from the cluster is only told how far the log is decided, so that
    /// it catches up and learns of its removal.
    pub(crate) fn on_pre_vote(&mut self, src: Id, ballot: Ballot, promised: Ballot) {
        if self.is_removed(src) {
            CoveragePoint::PreVoteOfRemoved.hit();
            self.out.send(src, Message::Decided { from: self.state.durable.decided, entries: Vec::new() });
            return;
        }
        if promised > self.state.durable.promised.max(self.state.outbid) {
            CoveragePoint::Outbid.hit();
            self.state.to_mut().outbid = promised;
        }
        match &self.state.role {
            Role::Leading(leader) => {
                if promised > leader.ballot {
                    CoveragePoint::LeaderOutbid.hit();
                    self.start_prepare_phase();
                }
            }
            _ if self.state.following.is_some() => CoveragePoint::PreVoteWhileFollowing.hit(),
            _ if ballot <= self.state.durable.promised => {
                CoveragePoint::PreVoteBelowPromise.hit();
                self.send_promised_ballot_if_needed(src);
            }
            Role::Following | Role::Polling { .. } | Role::Preparing(_) => {
                CoveragePoint::PreVoteGranted.hit();
                self.out.send(src, Message::PreVoted { ballot });
            }
        }
    }

    /// Tells `candidate` which ballot this replica has promised, so that it can choose a higher
    /// one. Called when this replica refuses it a pre-vote because its ballot is too low.
    ///
    /// Sends nothing if this replica regards both itself and the candidate as voters. Its own next
    /// pre-vote request will then carry the promised ballot to the candidate. Otherwise this
    /// replica may never send such a request, although log entries that it lacks may have made both
    /// nodes voters.
    fn send_promised_ballot_if_needed(&mut self, candidate: Id) {
        if !(self.is_voter() && self.is_voter_in_any_undecided_slot(candidate)) {
            CoveragePoint::PromiseTold.hit();
            self.out.send(candidate, self.promised_ballot_message());
        }
    }

    /// Returns a message that tells a peer which ballot this replica has promised. A `PreVote`
    /// request serves this purpose, because it carries the sender's promised ballot.
    fn promised_ballot_message(&self) -> MessageOf<S> {
        Message::PreVote { ballot: self.next_ballot(), promised: self.state.durable.promised }
    }

    /// Counts a pre-vote, once for each voter.
    pub(crate) fn on_pre_voted(&mut self, src: Id, granted_for: Ballot) {
        match &self.state.role {
            Role::Polling { ballot, granted } if *ballot == granted_for && !granted.contains(&src) => {}
            _ => {
                CoveragePoint::PreVotedOutdated.hit();
                return;
            }
        }
        if let Role::Polling { granted, .. } = &mut self.state.to_mut().role {
            granted.insert(src);
        }
        self.prepare_if_pre_vote_won();
    }

    /// Starts phase 1 of Paxos if a quorum has granted its pre-votes.
    fn prepare_if_pre_vote_won(&mut self) {
        if let Role::Polling { granted, .. } = &self.state.role
            && self.all_configurations().can_elect_over(self.undecided_slots(), granted)
        {
            CoveragePoint::PreVoteWon.hit();
            self.start_prepare_phase();
        }
    }

    /// Makes this replica a follower without a leader. It gives up any leadership or candidacy.
    pub(crate) fn become_leaderless_follower(&mut self) {
        if self.state.following.is_some() || !matches!(self.state.role, Role::Following) {
            let state = self.state.to_mut();
            state.following = None;
            state.role = Role::Following;
        }
        self.reset_election_timer();
    }

    pub(crate) fn reset_election_timer(&mut self) {
        self.out.set_timer(Timer::Election, self.replica.options.election.clone());
    }
}
