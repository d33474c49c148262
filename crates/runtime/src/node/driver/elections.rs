//! The driver's part in the preference for a leader that is up to date (`flow/preference.rs`).

use super::ReplicaDriver;
use crate::MessageOf;
use crate::machine::RuntimeMachine;
use paxos_consensus::replica::Timer;
use paxos_consensus::replica::message::Message;
use stateright::actor::Id;
use std::time::Instant;

impl<M: RuntimeMachine> ReplicaDriver<M> {
    /// Whether this node may start an election, and its store has the space for it.
    pub(super) fn can_lead(&self) -> bool {
        !self.node.is_full() && self.node.participation().takes_timer(&Timer::Election, self.state().executor.applied)
    }

    /// Applies the preference to `message` from `src`. Returns whether to deliver the message.
    pub(super) fn apply_election_preference(&mut self, src: Id, message: &MessageOf<M>, now: Instant) -> bool {
        let Some(flow) = &mut self.environment.flow else { return true };
        let state = self.node.state();
        match message {
            _ if !self.node.participation().takes_message(message) => true,
            Message::PreVoted { ballot } => !flow.ignores_pre_vote(src, *ballot, self.node.replica(), state, now),
            // The socket of a leader that has crashed still delivers its buffer, for seconds on a
            // slow link. The heartbeats in it would make this node refuse the pre-vote meanwhile.
            Message::PreVote { .. } if flow.should_abandon_leader_for(src, state, now) => {
                self.run_out(&Timer::Election, now);
                true
            }
            // The sender has given up its leader, so it now grants the pre-vote that it has refused
            // so far. It will leave the election to this node. Ask it again at once, or else the
            // failover would take up to a resend tick longer than if the sender had won.
            Message::PreVote { .. } => {
                if flow.awaits_lagging_voter(src, state, now) {
                    self.environment.at(now).resend_now();
                }
                true
            }
            _ => true,
        }
    }
}
