//! The members of the cluster, their roles, and what a quorum is.
//!
//! Every quorum is computed here. [`Configurations`] says which configuration applies to a slot.
//!
//! The protocol asks three questions about a set of nodes:
//!
//! - [`Configuration::can_elect`]: may their promises, or their pre-votes, make a leader?
//! - [`Configuration::can_accept`]: do their votes choose a value? Such a set also confirms a
//!   leader for a read, and keeps it in office.
//! - [`Configuration::is_majority`]: are they more than half of the voters? Comparing digests,
//!   quotas and fencing need two such sets to overlap, whatever the other quorums. So do leases.
//!
//! Paxos is safe if every electing quorum shares a voter with every accepting one.

pub use super::schedule::Configurations;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};

/// The role of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Role {
    /// A full member: it acts as an acceptor in both Paxos phases, and may become the leader.
    Voter,
    /// Learns what is decided and serves clients, but counts in no quorum.
    Learner,
}

/// Which sets of voters elect a leader, and which accept a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Quorums {
    /// A majority does both.
    #[default]
    Majorities,
    /// Flexible Paxos. It is safe if the two sizes add up to more than the number of voters.
    Sizes {
        /// How many voters must promise.
        electing: usize,
        /// How many voters must vote.
        accepting: usize,
    },
}

/// The cluster's members and its limits on client sessions, as they hold for a range of slots.
///
/// The session limits affect the result of applying an entry. So all nodes must use the same
/// limits, and only an entry of the log may change them.
///
/// The node number (`Id`) of a removed member is never given to another node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Configuration {
    /// Every member with its role.
    pub members: OrdMap<Id, Role>,
    /// The most sessions that may be open; at least 1. When another one is opened, the least
    /// recently used session ends.
    pub sessions_max: usize,
    /// The maximum number of results that a client session stores; at least 1. An operation is
    /// applied only if its sequence number is below `n + replies_max`, where `n` is the lowest
    /// sequence number whose result the client has not acknowledged.
    pub replies_max: u64,
    /// Only the model checker sets this. It is neither stored nor sent, so deployed nodes always
    /// have majorities.
    #[serde(skip)]
    pub quorums: Quorums,
}

/// Written by hand to hash the length of the map too, because `imbl` hashes only a map's elements.
impl Hash for Configuration {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_usize(self.members.len());
        (&self.members, self.sessions_max, self.replies_max).hash(state);
    }
}

impl Configuration {
    /// The configuration with nodes 0 to `count` - 1, all of them voters.
    pub fn of_voters(count: usize) -> Self {
        let members = (0..count).map(|node| (Id::from(node), Role::Voter)).collect();
        Configuration { members, sessions_max: 4096, replies_max: 1024, quorums: Quorums::Majorities }
    }

    /// Whether `node` is a voter.
    pub fn is_voter(&self, node: Id) -> bool {
        self.members.get(&node) == Some(&Role::Voter)
    }

    /// The voters, in the order of their numbers.
    pub fn voters(&self) -> impl Iterator<Item = Id> + '_ {
        self.members.iter().filter(|(_, role)| **role == Role::Voter).map(|(node, _)| *node)
    }

    fn voters_among(&self, nodes: &BTreeSet<Id>) -> usize {
        self.voters().filter(|node| nodes.contains(node)).count()
    }

    /// Whether `nodes` contains a majority of the voters. Any two majorities share a voter.
    pub fn is_majority(&self, nodes: &BTreeSet<Id>) -> bool {
        let present = self.voters_among(nodes);
        present * 2 > self.voters().count()
    }

    /// Whether `nodes` contains an electing quorum, which phase 1 needs.
    pub fn can_elect(&self, nodes: &BTreeSet<Id>) -> bool {
        match self.quorums {
            Quorums::Majorities => self.is_majority(nodes),
            Quorums::Sizes { electing, .. } => self.voters_among(nodes) >= electing,
        }
    }

    /// Whether `nodes` contains an accepting quorum, which phase 2 needs.
    pub fn can_accept(&self, nodes: &BTreeSet<Id>) -> bool {
        match self.quorums {
            Quorums::Majorities => self.is_majority(nodes),
            Quorums::Sizes { accepting, .. } => self.voters_among(nodes) >= accepting,
        }
    }

    /// The number of voters that may fail while the others still form a majority.
    pub fn may_fail(&self) -> usize {
        self.voters().count().saturating_sub(1) / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(numbers: &[usize]) -> BTreeSet<Id> {
        numbers.iter().map(|node| Id::from(*node)).collect()
    }

    #[test]
    fn quorums_are_the_majorities_and_any_two_intersect() {
        for count in [1, 2, 3, 5, 7] {
            let configuration = Configuration::of_voters(count);
            let subsets: Vec<BTreeSet<Id>> = (0..1u32 << count)
                .map(|bits| (0..count).filter(|n| bits >> n & 1 == 1).map(Id::from).collect())
                .collect();
            let quorums: Vec<_> = subsets.iter().filter(|subset| configuration.is_majority(subset)).collect();
            assert!(quorums.iter().all(|a| quorums.iter().all(|b| !a.is_disjoint(b))), "{count}");
            assert!(
                subsets.iter().all(|subset| configuration.is_majority(subset) == (subset.len() > count / 2)),
                "{count}"
            );
            let lost = |nodes: &BTreeSet<Id>| count - nodes.len();
            assert_eq!(quorums.iter().map(|quorum| lost(quorum)).max(), Some(configuration.may_fail()));
        }
    }

    #[test]
    fn sizes_change_neither_the_majority_nor_what_is_stored() {
        let quorums = Quorums::Sizes { electing: 4, accepting: 2 };
        let flexible = Configuration { quorums, ..Configuration::of_voters(5) };
        let answers = |set| {
            [Configuration::can_accept, Configuration::is_majority, Configuration::can_elect]
                .map(|ask| ask(&flexible, &nodes(set)))
        };
        assert_eq!(answers(&[0, 9]), [false, false, false]);
        assert_eq!(answers(&[0, 1]), [true, false, false]);
        assert_eq!(answers(&[0, 1, 2]), [true, true, false]);
        assert_eq!(answers(&[0, 1, 2, 4]), [true, true, true]);
        let stored = postcard::to_vec(&flexible).unwrap();
        assert_eq!(postcard::from_bytes::<Configuration>(&stored).unwrap(), Configuration::of_voters(5));
    }

    #[test]
    fn learners_and_non_members_do_not_count() {
        let mut configuration = Configuration::of_voters(3);
        configuration.members.insert(Id::from(3), Role::Learner);
        assert!(!configuration.is_majority(&nodes(&[0, 3, 9])));
        assert!(configuration.is_majority(&nodes(&[0, 2, 3])));
    }
}
