//! The messages of a node to itself that are released and not yet handled.

use crate::MessageOf;
use crate::machine::Hosted;
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::message::Message;
use stateright::actor::Id;
use std::collections::{BTreeMap, VecDeque};

#[derive(Default)]
pub(super) struct OwnMessages<M: Hosted> {
    pub(super) ready: VecDeque<MessageOf<M>>,
    /// The leader's votes that wait for their slot to be the next; at most one horizon of them. The
    /// replica would ignore them now. After one lost vote, a follower under a steady load would
    /// then ignore all later ones, and stay a round trip behind.
    early: BTreeMap<Slot, MessageOf<M>>,
}

impl<M: Hosted> OwnMessages<M> {
    /// The next message for node `id`, which has decided the slots below `decided`.
    pub(super) fn pop(&mut self, id: Id, decided: Slot) -> Option<MessageOf<M>> {
        loop {
            match self.ready.pop_front()? {
                vote @ Message::Accepted { ballot, slot } if ballot.node != id && slot > decided => {
                    self.early.insert(slot, vote);
                }
                message => return Some(message),
            }
        }
    }

    /// Notes that the slots below `decided` are decided.
    pub(super) fn advance(&mut self, decided: Slot) {
        while let Some(vote) = self.early.first_entry().filter(|vote| *vote.key() <= decided) {
            self.ready.push_front(vote.remove());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_vote_of_another_leader_waits_for_its_slot() {
        let vote = |slot| Message::Accepted { ballot: Default::default(), slot };
        let mut own = OwnMessages::<paxos_model::kv::Kv>::default();
        own.ready.extend([vote(5), vote(1), vote(2)]);
        assert_eq!([own.pop(0.into(), 0), own.pop(1.into(), 0)], [Some(vote(5)), None]);
        own.advance(1);
        assert_eq!([own.pop(1.into(), 1), own.pop(1.into(), 1)], [Some(vote(1)), None]);
    }
}
