//! Checks a step that a deployed node has recorded in its trace against the rules. It is in this
//! optimised crate, since traces can be long.

use crate::properties::rule::Rule;
use crate::properties::step::{Extent, Seen, broken_anyway};
use paxos_consensus::replica::Replica;
use paxos_store::Mvcc;

/// Returns the rules that a step breaks, each with an explanation. Checks only the slots that the
/// step touches, because a real log is long.
#[inline(never)]
pub fn broken_rules(replica: &Replica<Mvcc>, seen: &Seen<'_, Mvcc>) -> Vec<(Rule, String)> {
    broken_anyway(replica, replica.configurations.at(0), seen, Extent::AtWhatChanges)
}
