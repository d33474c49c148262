//! `same-answer-again`: a prepare or accept that arrives a second time gets the same answer and
//! changes nothing, so that retransmission converges.
//!
//! After each step in which a replica receives a prepare or an accept, the rule runs the handler
//! once more with the same message. It compares the state, and the replies to the sender, with
//! those of the first delivery.

use super::checked_machine::CheckedMachine;
use super::seen::Seen;
use crate::display;
use crate::scopes::cluster;
use paxos_consensus::replica::message::{Message, MessageOf};
use paxos_consensus::replica::{Replica, State};
use paxos_consensus::trace::{Input, step};
use stateright::actor::Id;

/// Reports a replica that changes its state, or answers differently, when the step's prepare or
/// accept is delivered a second time.
pub fn answered_otherwise<S: CheckedMachine>(
    replica: &Replica<S>,
    seen: &Seen<'_, S>,
    after: &State<S>,
) -> Option<String> {
    let (src, message) = seen.delivered()?;
    if !matches!(message, Message::Prepare { .. } | Message::Accept { .. }) {
        return None;
    }
    let input = Input::Deliver { src, msg: message.clone() };
    let second = step(replica, seen.node, Some(after), seen.stored_after, &input);
    let request = || display::message::<S>(message);
    if second.state.is_some_and(|state| state != *after) {
        return Some(format!("changes its state again when {} arrives a second time", request()));
    }
    let to_sender = |(dst, message): &(Id, MessageOf<S>)| (*dst == src).then(|| message.clone());
    let first: Vec<MessageOf<S>> = seen.sends.iter().filter_map(to_sender).collect();
    let repeated: Vec<MessageOf<S>> =
        cluster::split(second.outputs, |_, _| {}).1.iter().filter_map(to_sender).collect();
    let answers = |all: &[MessageOf<S>]| display::listed(all, display::message::<S>);
    (first != repeated).then(|| {
        format!("answers {} with {}, and the second time with {}", request(), answers(&first), answers(&repeated))
    })
}
