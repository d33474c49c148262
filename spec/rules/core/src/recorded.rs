//! Takes a step that a node of the key-value store has recorded, and judges it.
//!
//! A provided method of [`Recorded`] is compiled by its caller. That suffices for `Kv`, which only
//! traces of format 1 have.

use crate::properties::judged::Judged;
use crate::properties::rule::Rule;
use crate::properties::step::{Extent, Seen, broken_anyway};
use paxos_model::kv::Kv;
use paxos_model::replica::durable::Durable;
use paxos_model::replica::message::MessageOf;
use paxos_model::replica::{Replica, State, Timer};
use paxos_model::trace::{self, Input, Step};
use stateright::actor::Id;
use std::sync::Arc;

/// A state machine that deployed nodes run.
pub trait Recorded: Judged {
    /// [`paxos_model::trace::step`] for this machine.
    fn step(
        replica: &Replica<Self>,
        node: Id,
        state: Option<&State<Self>>,
        stored: &Option<Arc<Durable<Self>>>,
        input: &Input<MessageOf<Self>, Timer>,
    ) -> Step<Replica<Self>> {
        trace::step(replica, node, state, stored, input)
    }

    /// The rules that a step breaks, each with a sentence that says how. Only the slots that the
    /// step touches are looked at, since a real log is long.
    fn broken(replica: &Replica<Self>, seen: &Seen<'_, Self>) -> Vec<(Rule, String)> {
        broken_anyway(replica, replica.configurations.at(0), seen, Extent::AtWhatChanges)
    }
}

impl Recorded for Kv {}
