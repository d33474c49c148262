//! Compiles the replay of the store's traces in this optimised crate, since traces can be long.

use crate::properties::rule::Rule;
use crate::properties::step::{Extent, Seen, broken_anyway};
use crate::recorded::Recorded;
use paxos_model::mvcc::Mvcc;
use paxos_model::replica::Replica;

impl Recorded for Mvcc {
    #[inline(never)]
    fn broken(replica: &Replica<Mvcc>, seen: &Seen<'_, Mvcc>) -> Vec<(Rule, String)> {
        broken_anyway(replica, replica.configurations.at(0), seen, Extent::AtWhatChanges)
    }
}
