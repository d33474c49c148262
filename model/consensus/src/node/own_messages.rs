//! Queues the messages that a node sends to itself. A message enters the queue once the state on
//! which it depends is synced, and leaves when the replica handles it.

use crate::machine::StateMachine;
use crate::replica::ballot::Slot;
use crate::replica::message::{Message, MessageOf};
use stateright::actor::Id;
use std::collections::{BTreeMap, VecDeque};

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct OwnMessages<S: StateMachine> {
    pub(super) ready: VecDeque<MessageOf<S>>,
    /// The leader's votes for slots beyond the first undecided slot. Their number is bounded by how
    /// far ahead a node accepts proposals. The replica would ignore them now, so each waits here
    /// until its slot is next. Otherwise, after one lost vote, a follower under steady load would
    /// ignore all later votes and stay a round trip behind.
    early_votes: BTreeMap<Slot, MessageOf<S>>,
}

impl<S: StateMachine> OwnMessages<S> {
    /// Returns the next message to handle at node `id`, which has decided the slots below
    /// `decided`.
    pub(super) fn pop(&mut self, id: Id, decided: Slot) -> Option<MessageOf<S>> {
        loop {
            match self.ready.pop_front()? {
                vote @ Message::Accepted { ballot, slot } if ballot.node != id && slot > decided => {
                    self.early_votes.insert(slot, vote);
                }
                message => return Some(message),
            }
        }
    }

    /// Moves the held-back votes that the replica can now handle to the front of the queue. These
    /// are the votes for slots up to and including `decided`, the first undecided slot.
    pub(super) fn release_early_votes(&mut self, decided: Slot) {
        while let Some(vote) = self.early_votes.first_entry().filter(|vote| *vote.key() <= decided) {
            self.ready.push_front(vote.remove());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vote_waits_for_its_slot_only_if_another_node_leads() {
        let vote = |slot| Message::Accepted { ballot: Default::default(), slot };
        let mut own = OwnMessages::<crate::kv::Kv>::default();
        own.ready.extend([vote(5), vote(1), vote(2)]);
        assert_eq!([own.pop(0.into(), 0), own.pop(1.into(), 0)], [Some(vote(5)), None]);
        own.release_early_votes(1);
        assert_eq!([own.pop(1.into(), 1), own.pop(1.into(), 1)], [Some(vote(1)), None]);
    }
}
