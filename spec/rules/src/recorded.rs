//! Takes a step that a node of the key-value store has recorded, and judges it.
//!
//! Generic code is compiled in the crate that names its types. [`Recorded`] names them here, so
//! trace replay runs the replica and the rules with this crate's optimisation.

use crate::properties::judged::Judged;
use crate::properties::rule::Rule;
use crate::properties::step::Seen;
use paxos_model::kv::Kv;
use paxos_model::replica::durable::Durable;
use paxos_model::replica::message::MessageOf;
use paxos_model::replica::{Replica, State, Timer};
use paxos_model::trace::{Input, Step};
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
    ) -> Step<Replica<Self>>;

    /// The rules that a step breaks, each with a sentence that says how. Only the slots that the
    /// step touches are looked at, since a real log is long.
    fn broken(replica: &Replica<Self>, seen: &Seen<'_, Self>) -> Vec<(Rule, String)>;
}

/// Provided methods would be generic, and so be compiled by their caller.
macro_rules! recorded {
    ($machine:ty) => {
        const _: () = {
            use ::paxos_model::replica::{Replica, State, Timer, durable::Durable, message::MessageOf};
            use ::paxos_model::trace::{self, Input, Step};
            use ::stateright::actor::Id;
            use ::std::sync::Arc;
            use $crate::properties::rule::Rule;
            use $crate::properties::step::{Extent, Seen, broken_anyway};

            impl $crate::recorded::Recorded for $machine {
                #[inline(never)]
                fn step(
                    replica: &Replica<Self>,
                    node: Id,
                    state: Option<&State<Self>>,
                    stored: &Option<Arc<Durable<Self>>>,
                    input: &Input<MessageOf<Self>, Timer>,
                ) -> Step<Replica<Self>> {
                    trace::step(replica, node, state, stored, input)
                }

                #[inline(never)]
                fn broken(replica: &Replica<Self>, seen: &Seen<'_, Self>) -> Vec<(Rule, String)> {
                    broken_anyway(replica, replica.configurations.at(0), seen, Extent::AtWhatChanges)
                }
            }
        };
    };
}

pub(crate) use recorded;

recorded!(Kv);
