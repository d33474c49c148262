//! The members of the cluster, their roles, and what a quorum is.
//!
//! The configuration is a function of the slot, and every quorum is computed here. An entry of the
//! log can change the membership; [`super::members`] says at which slot the change takes effect.

use crate::replica::ballot::Slot;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::ops::Range;

/// The role of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Role {
    /// A full member: it acts as an acceptor in both Paxos phases, and may become the leader.
    Voter,
    /// Learns what is decided and serves clients, but counts in no quorum.
    Learner,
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
        Configuration { members, sessions_max: 4096, replies_max: 1024 }
    }

    /// Whether `node` is a voter.
    pub fn is_voter(&self, node: Id) -> bool {
        self.members.get(&node) == Some(&Role::Voter)
    }

    /// The voters, in the order of their numbers.
    pub fn voters(&self) -> impl Iterator<Item = Id> + '_ {
        self.members.iter().filter(|(_, role)| **role == Role::Voter).map(|(node, _)| *node)
    }

    /// Whether `nodes` contains a majority of the voters. Any two quorums of one configuration
    /// share a voter.
    pub fn is_quorum(&self, nodes: &BTreeSet<Id>) -> bool {
        let present = self.voters().filter(|node| nodes.contains(node)).count();
        present * 2 > self.voters().count()
    }

    /// The number of voters that may fail while the others still form a quorum.
    pub fn may_fail(&self) -> usize {
        self.voters().count().saturating_sub(1) / 2
    }
}

/// The configuration of every slot, keyed by the slot at which it takes effect. Only the latest two
/// are kept; a lookup of an earlier slot returns the older of them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Configurations {
    from: OrdMap<Slot, Configuration>,
}

/// Written by hand to hash the length of the map too, because `imbl` hashes only a map's elements.
impl Hash for Configurations {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_usize(self.from.len());
        self.from.hash(state);
    }
}

impl Configurations {
    /// Creates a schedule in which `initial` applies to every slot.
    pub fn new(initial: Configuration) -> Self {
        Configurations { from: OrdMap::unit(0, initial) }
    }

    /// Builds the schedule from pairs of a first slot and a configuration. `None` if slot 0 has no
    /// configuration.
    pub(crate) fn from_schedule(all: impl Iterator<Item = (Slot, Configuration)>) -> Option<Self> {
        let from: OrdMap<Slot, Configuration> = all.collect();
        from.contains_key(&0).then_some(Configurations { from })
    }

    /// The configuration of `slot`.
    pub fn at(&self, slot: Slot) -> &Configuration {
        let (_, configuration) =
            self.from.get_prev(&slot).expect("a configuration should exist, because every schedule has one for slot 0");
        configuration
    }

    /// Returns the slot at which the latest configuration takes effect, and that configuration.
    pub fn latest(&self) -> (Slot, &Configuration) {
        let (from, configuration) =
            self.from.get_max().expect("a configuration should exist, because every schedule has one for slot 0");
        (*from, configuration)
    }

    /// Whether `node` is a member, or was one before the latest change.
    pub fn lists(&self, node: Id) -> bool {
        self.from.values().any(|configuration| configuration.members.contains_key(&node))
    }

    /// Iterates over the configurations in order, each with the slot at which it takes effect.
    pub fn iter(&self) -> impl Iterator<Item = (Slot, &Configuration)> {
        self.from.iter().map(|(from, configuration)| (*from, configuration))
    }

    /// Returns a new schedule in which `configuration` takes effect at slot `from`. All earlier
    /// slots get the configuration that `self` has for slot `now`.
    pub(crate) fn with_next_configuration(&self, now: Slot, from: Slot, configuration: Configuration) -> Self {
        Configurations { from: OrdMap::from_iter([(0, self.at(now).clone()), (from, configuration)]) }
    }

    /// Sets the limits on sessions for all slots.
    pub(crate) fn set_session_limits(&mut self, sessions_max: usize, replies_max: u64) {
        let limited =
            |configuration: &Configuration| Configuration { sessions_max, replies_max, ..configuration.clone() };
        self.from = self.from.iter().map(|(from, configuration)| (*from, limited(configuration))).collect();
    }

    /// Returns the configurations that apply to any slot in `slots`. An empty range counts as the
    /// single slot `slots.start`.
    pub fn over(&self, slots: Range<Slot>) -> impl Iterator<Item = &Configuration> {
        std::iter::once(self.at(slots.start)).chain(
            self.from.range(slots.start + 1..slots.end.max(slots.start + 1)).map(|(_, configuration)| configuration),
        )
    }

    /// Whether `nodes` contains a quorum of every configuration that applies to any slot in
    /// `slots`. Phase 1 needs this, because one `Prepare` covers many slots.
    pub fn is_quorum_over(&self, slots: Range<Slot>, nodes: &BTreeSet<Id>) -> bool {
        self.over(slots).all(|configuration| configuration.is_quorum(nodes))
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
            let quorums: Vec<_> = subsets.iter().filter(|subset| configuration.is_quorum(subset)).collect();
            assert!(quorums.iter().all(|a| quorums.iter().all(|b| !a.is_disjoint(b))), "{count}");
            assert!(
                subsets.iter().all(|subset| configuration.is_quorum(subset) == (subset.len() > count / 2)),
                "{count}"
            );
            let lost = |nodes: &BTreeSet<Id>| count - nodes.len();
            assert_eq!(quorums.iter().map(|quorum| lost(quorum)).max(), Some(configuration.may_fail()));
        }
    }

    #[test]
    fn learners_and_non_members_do_not_count() {
        let mut configuration = Configuration::of_voters(3);
        configuration.members.insert(Id::from(3), Role::Learner);
        assert!(!configuration.is_quorum(&nodes(&[0, 3, 9])));
        assert!(configuration.is_quorum(&nodes(&[0, 2, 3])));
    }

    #[test]
    fn phase_one_needs_a_quorum_in_every_configuration_of_the_undecided_slots() {
        let mut configurations = Configurations::new(Configuration::of_voters(3));
        configurations.from.insert(5, Configuration::of_voters(5));
        assert_eq!(configurations.at(4).members.len(), 3);
        assert_eq!(configurations.at(5).members.len(), 5);
        assert!(configurations.is_quorum_over(3..5, &nodes(&[0, 1])));
        assert!(!configurations.is_quorum_over(3..6, &nodes(&[0, 1])));
        assert!(!configurations.is_quorum_over(3..6, &nodes(&[0, 3, 4])));
        assert!(configurations.is_quorum_over(3..6, &nodes(&[0, 1, 4])));
        assert!(configurations.is_quorum_over(7..7, &nodes(&[2, 3, 4])));
    }
}
