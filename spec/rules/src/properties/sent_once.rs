//! `sent-once`: no step of a replica sends the same message twice to one receiver.
//!
//! The model's network is a set, so a step's recorded messages show no duplicates. The rule
//! therefore runs the handler again and inspects its raw outputs. Sending a message again in a
//! later step is no violation.

use super::checked_machine::CheckedMachine;
use super::seen::Seen;
use crate::collections::VecSet;
use crate::display;
use paxos_consensus::replica::Replica;
use paxos_consensus::trace::step;
use stateright::actor::Command;

/// The message that a step sends twice to one receiver, if there is one.
pub fn sent_twice<S: CheckedMachine>(replica: &Replica<S>, seen: &Seen<'_, S>) -> Option<String> {
    if seen.sends.is_empty() {
        return None;
    }
    let rerun = step(replica, seen.node, Some(seen.before), seen.stored_before, seen.input);
    let mut sent = VecSet::new();
    rerun.outputs.iter().find_map(|output| {
        let Command::Send(dst, message) = output else { return None };
        let is_new = sent.insert((*dst, message));
        (!is_new).then(|| {
            format!("sends {} twice to node {} in one step", display::message::<S>(message), usize::from(*dst))
        })
    })
}
