//! `refines-spec`: every step of a replica is a sequence of steps of the abstract protocol in
//! `spec/tla/MultiPaxos.tla`, or no step at all.
//!
//! *The abstract state* holds what every node has stored and every message that was ever sent. The
//! model checker's states do not include this history. So the rule checks each step from local
//! facts, called its *premises*: the replica's stored state, its knowledge in memory, and the
//! message that arrived. The premises are taken to be true of the history. A step is checked in
//! three stages:
//!
//! 1. The premises are translated into a part of the abstract state (`premises.rs`).
//! 2. The step is translated into actions of the abstract protocol. Each must be allowed by the
//!    guards for which the protocol is proved (`actions.rs`).
//! 3. Everything that the replica stores, sends and knows after the step must follow from the
//!    result (`outcome.rs`).
//!
//! Relying on the premises is sound, by induction over the steps. Suppose that the replica's
//! knowledge holds in the abstract state before a step. The message that arrives was really sent.
//! Stage 3 admits only facts that follow from that knowledge, that message and the step's actions.
//! So the replica's knowledge holds after the step, too.
//!
//! *Guards on everything that was sent.* A leader may propose a value only if no other value was
//! ever proposed in the same slot and ballot. This guard refers to the whole history, yet the state
//! of one replica is enough to check it. Only the ballot's owner proposes in a ballot, and it
//! begins the ballot only once, in the step that promises it. As a candidate it proposes nothing,
//! and as the leader it remembers its proposals.
//!
//! *Reads* are not actions of the abstract protocol. The theorem `ReadMissesNothing` gives the
//! conditions under which a read sees every value chosen before it, and `reads.rs` checks them.
//!
//! *Not checked here.* A truncated slot is represented by `None`, since its value is no longer
//! known. The contents of snapshots are checked by `prefix` and `snapshots`. That storage and
//! memory agree is checked by `promises-kept`.

mod actions;
mod known;
mod outcome;
mod premises;
mod reads;

use super::checked_machine::CheckedMachine;
use super::seen::{Extent, Seen};
use crate::refinement::protocol::Domain;
use actions::take_actions;
use paxos_consensus::replica::configuration::Configuration;

pub use known::{Known, Value, quorums_always};
pub(crate) use outcome::remembers;
pub use outcome::{has_come_about, is_sent};
pub(crate) use premises::premises;
pub(super) use premises::{add_message_facts, add_stored_facts};

/// Describes how a step departs from the abstract protocol, if it does.
pub fn broken<S: CheckedMachine>(configuration: &Configuration, seen: &Seen<'_, S>, extent: Extent) -> Option<String> {
    let (domain, known) = premises(configuration, seen, extent);
    broken_from(configuration, &domain, known, seen)
}

/// Like [`broken`], but starts from `known`, the given part of the abstract state before the step.
pub(crate) fn broken_from<S: CheckedMachine>(
    configuration: &Configuration,
    domain: &Domain,
    mut known: Known<S>,
    seen: &Seen<'_, S>,
) -> Option<String> {
    take_actions(domain, &mut known, seen).and_then(|_| has_come_about(configuration, domain, &known, seen)).err()
}

/// The abstract actions that a step consists of, in order.
pub fn actions<S: CheckedMachine>(
    configuration: &Configuration,
    seen: &Seen<'_, S>,
) -> Result<Vec<crate::refinement::protocol::Action<Value<S>>>, String> {
    let (domain, mut known) = premises(configuration, seen, Extent::Everywhere);
    take_actions(&domain, &mut known, seen)
}
