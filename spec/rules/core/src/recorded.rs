//! Replays a step that a deployed node has recorded in its trace, and checks it against the rules.
//!
//! The default methods of [`Recorded`] are compiled in the calling crate, without optimisation.
//! That is fast enough for `Kv`, which occurs only in traces of format 1.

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
    /// Calls [`paxos_model::trace::step`] for this machine.
    fn step(
        replica: &Replica<Self>,
        node: Id,
        state: Option<&State<Self>>,
        stored: &Option<Arc<Durable<Self>>>,
        input: &Input<MessageOf<Self>, Timer>,
    ) -> Step<Replica<Self>> {
        trace::step(replica, node, state, stored, input)
    }

    /// Returns the rules that a step breaks, each with an explanation. Checks only the slots that
    /// the step touches, because a real log is long.
    fn broken(replica: &Replica<Self>, seen: &Seen<'_, Self>) -> Vec<(Rule, String)> {
        broken_anyway(replica, replica.configurations.at(0), seen, Extent::AtWhatChanges)
    }
}

impl Recorded for Kv {}
