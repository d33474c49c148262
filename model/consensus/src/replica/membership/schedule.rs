//! The configuration as a function of the slot. An entry of the log can change the membership;
//! [`super::members`] says at which slot the change takes effect.

use super::configuration::Configuration;
use crate::replica::ballot::Slot;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::ops::Range;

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

    /// Whether `nodes` contains an electing quorum of every configuration that applies to any slot
    /// in `slots`. Phase 1 needs this, because one `Prepare` covers many slots.
    pub fn can_elect_over(&self, slots: Range<Slot>, nodes: &BTreeSet<Id>) -> bool {
        self.over(slots).all(|configuration| configuration.can_elect(nodes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(numbers: &[usize]) -> BTreeSet<Id> {
        numbers.iter().map(|node| Id::from(*node)).collect()
    }

    #[test]
    fn phase_one_needs_a_quorum_in_every_configuration_of_the_undecided_slots() {
        let mut configurations = Configurations::new(Configuration::of_voters(3));
        configurations.from.insert(5, Configuration::of_voters(5));
        assert_eq!(configurations.at(4).members.len(), 3);
        assert_eq!(configurations.at(5).members.len(), 5);
        assert!(configurations.can_elect_over(3..5, &nodes(&[0, 1])));
        assert!(!configurations.can_elect_over(3..6, &nodes(&[0, 1])));
        assert!(!configurations.can_elect_over(3..6, &nodes(&[0, 3, 4])));
        assert!(configurations.can_elect_over(3..6, &nodes(&[0, 1, 4])));
        assert!(configurations.can_elect_over(7..7, &nodes(&[2, 3, 4])));
    }
}
