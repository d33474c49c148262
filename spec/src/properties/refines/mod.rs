//! `refines-spec`: every step of a replica is a sequence of steps of the abstract protocol in
//! `spec/tla/MultiPaxos.tla`, or no step at all.
//!
//! *The abstract state* holds what every node has stored and every message that was ever sent. A
//! scope's states do not contain it. The rule therefore judges a step from its *premises*: what the
//! replica had stored, what it knew, and the message that arrived. All of them are true of the
//! history:
//!
//! 1. The premises are translated into a part of the abstract state (`premises.rs`).
//! 2. The step is translated into actions of the abstract protocol. Each must be allowed by the
//!    guards for which the protocol is proved (`actions.rs`).
//! 3. Everything that the replica stores, sends and knows after the step must follow from the
//!    result (`outcome.rs`).
//!
//! By induction over its steps, everything that a replica knows is true of the history: what it
//! knew before was true, the message was sent, and the step adds nothing else.
//!
//! *Guards on everything that was sent.* A leader may propose a value only if no other value was
//! proposed in the same slot and ballot. The replica can judge this alone for three reasons. A
//! ballot belongs to one node, and that node begins it only once, in the step that promises it. A
//! leader remembers what it has proposed in its ballot. A candidate has proposed nothing yet.
//!
//! *Reads* are not actions of the abstract protocol. A theorem about it says when a read misses
//! nothing, and `reads.rs` judges that its premises hold.
//!
//! *Not judged here.* A truncated slot is represented by `None`, since its value is no longer
//! known. The contents of snapshots are judged by `prefix` and `snapshots`. That storage and memory
//! agree is judged by `promises-kept`.

mod actions;
mod known;
mod outcome;
mod premises;
mod reads;

use super::judged::Judged;
use super::seen::{Extent, Seen};
use crate::refinement::protocol::Domain;
use actions::take_actions;
use paxos_model::replica::configuration::Configuration;

#[cfg(test)]
pub(crate) use known::Value;
pub(crate) use known::{Known, quorums_always};
pub(crate) use outcome::{has_come_about, remembers};
pub(crate) use premises::{end_of_message, premises};
pub(super) use premises::{stores, tells};

/// How a step departs from the abstract protocol, if it does.
pub fn broken<S: Judged>(configuration: &Configuration, seen: &Seen<'_, S>, extent: Extent) -> Option<String> {
    let (domain, known) = premises(configuration, seen, extent);
    broken_from(configuration, &domain, known, seen)
}

/// The same, from the given part of the abstract state before the step.
pub(crate) fn broken_from<S: Judged>(
    configuration: &Configuration,
    domain: &Domain,
    mut known: Known<S>,
    seen: &Seen<'_, S>,
) -> Option<String> {
    take_actions(domain, &mut known, seen).and_then(|_| has_come_about(configuration, domain, &known, seen)).err()
}

/// The actions that a step consists of, in order.
#[cfg(test)]
pub(crate) fn actions<S: Judged>(
    configuration: &Configuration,
    seen: &Seen<'_, S>,
) -> Result<Vec<crate::refinement::protocol::Action<Value<S>>>, String> {
    let (domain, mut known) = premises(configuration, seen, Extent::Everywhere);
    take_actions(&domain, &mut known, seen)
}
