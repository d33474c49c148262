//! Takes a step that a node of the key-value store has recorded, and judges it.
//!
//! Generic code is compiled in the crate that names its types. These functions name them here, so
//! trace replay runs the replica and the rules with this crate's optimisation.

use crate::properties::rule::Rule;
use crate::properties::step::{Extent, Seen, broken_anyway};
use paxos_model::kv::Kv;
use paxos_model::replica::durable::Durable;
use paxos_model::replica::message::MessageOf;
use paxos_model::replica::{Replica, State, Timer};
use paxos_model::trace::{self, Input, Step};
use stateright::actor::Id;
use std::sync::Arc;

/// [`trace::step`] for the key-value store.
#[inline(never)]
pub fn step(
    replica: &Replica<Kv>,
    node: Id,
    state: Option<&State<Kv>>,
    stored: &Option<Arc<Durable<Kv>>>,
    input: &Input<MessageOf<Kv>, Timer>,
) -> Step<Replica<Kv>> {
    trace::step(replica, node, state, stored, input)
}

/// The rules that a step breaks, each with a sentence that says how. Only the slots that the step
/// touches are looked at, since a real log is long.
#[inline(never)]
pub fn broken(replica: &Replica<Kv>, seen: &Seen<'_, Kv>) -> Vec<(Rule, String)> {
    broken_anyway(replica, replica.configurations.at(0), seen, Extent::AtWhatChanges)
}
