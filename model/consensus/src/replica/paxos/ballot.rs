//! Ballots and slots, the two numbers that order everything in the protocol.

use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::fmt;

/// A ballot number. Ballots are compared by round first and then by node, so two nodes never own
/// the same one.
///
/// *Paxos Made Simple*, section 2.5: "different proposers choose their numbers from disjoint sets
/// of numbers". The default, round 0 of node 0, is lower than any ballot that a node starts.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ballot {
    /// The round number, which only increases. Round 0 means that no ballot has been started yet.
    pub round: u64,
    /// The owner: only this node proposes in the ballot.
    pub node: Id,
}

impl Ballot {
    /// Returns the ballot that `node` owns in the next round. It is higher than every ballot of the
    /// current round.
    pub fn next(self, node: Id) -> Ballot {
        Ballot { round: self.round + 1, node }
    }

    /// Returns the ballot that directly precedes this one in the order of all possible ballots,
    /// whichever node owns it. The lowest ballot has no predecessor and is returned unchanged.
    pub fn before(self) -> Ballot {
        match (usize::from(self.node).checked_sub(1), self.round.checked_sub(1)) {
            (Some(node), _) => Ballot { node: node.into(), ..self },
            (None, Some(round)) => Ballot { round, node: usize::MAX.into() },
            (None, None) => self,
        }
    }
}

impl fmt::Debug for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.round, usize::from(self.node))
    }
}

impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A position in the log, counted from 0.
pub type Slot = u64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ballots_are_ordered_by_round_then_node() {
        let ballot = |round, node: usize| Ballot { round, node: node.into() };
        assert!(Ballot::default() < ballot(1, 0));
        assert!(ballot(1, 2) < ballot(2, 0));
        assert!(ballot(1, 0) < ballot(1, 1));
        assert_eq!(ballot(3, 2).next(0.into()), ballot(4, 0));
        assert_eq!(ballot(3, 2).before(), ballot(3, 1));
        assert_eq!(ballot(0, 0).before(), ballot(0, 0));
        let before = ballot(3, 0).before();
        assert!(ballot(2, 1000) < before && before < ballot(3, 0));
    }
}
