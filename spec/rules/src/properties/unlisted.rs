//! `unlisted-gets-nothing`: a node that a replica's applied log does not list gets no entry, vote,
//! operation, snapshot, digest or read index from it, and has no operation accepted.
//!
//! The rule reads the members from the applied state, or at feature level 0 from the configuration
//! file. It cannot check a joining replica that knows no members yet.

use super::checked_machine::CheckedMachine;
use super::seen::Seen;
use crate::display;
use crate::messages::{Payload, row};
use paxos_consensus::replica::configuration::Configurations;
use paxos_consensus::replica::message::{Message, MessageOf};
use paxos_consensus::replica::{Replica, State};
use paxos_consensus::trace::step;
use stateright::actor::Id;

/// Whether `replica`, in `state`, knows members and `node` is none of them.
pub fn is_unlisted<S: CheckedMachine>(replica: &Replica<S>, state: &State<S>, node: Id) -> bool {
    let settings = state.executor.settings.as_ref();
    is_left_out(settings.map_or(&replica.configurations, |settings| &settings.configurations), node)
}

/// Whether `schedule` has members, and `node` is none of them.
pub(super) fn is_left_out(schedule: &Configurations, node: Id) -> bool {
    let mut members = schedule.iter().flat_map(|(_, configuration)| configuration.members.keys()).peekable();
    members.peek().is_some() && members.all(|member| *member != node)
}

/// Whether the receiver of `message` learns something about the data, or may answer a read.
fn gives_data<S: CheckedMachine>(message: &MessageOf<S>) -> bool {
    match row(message).payload {
        Payload::Nothing => matches!(message, Message::ReadSlot { .. } | Message::Compared { .. }),
        Payload::Decisions(entries) => !entries.is_empty(),
        Payload::Forwarded(_) | Payload::Proposed(_) | Payload::Votes(_) | Payload::Chunk(_) => true,
    }
}

/// Describes what a step gives to an unlisted node, or accepts from it.
pub fn served<S: CheckedMachine>(replica: &Replica<S>, seen: &Seen<'_, S>) -> Option<String> {
    let is_stranger =
        |node: Id| node != seen.node && [seen.before, seen.after].iter().all(|state| is_unlisted(replica, state, node));
    if let Some((dst, message)) = seen.sends.iter().find(|(dst, sent)| gives_data::<S>(sent) && is_stranger(*dst)) {
        let message = display::message::<S>(message);
        return Some(format!("sends {message} to node {}, which its log does not list", usize::from(*dst)));
    }
    let (src, message) = seen.delivered()?;
    let asks = matches!(message, Message::Forward { .. } | Message::ReadIndex { .. } | Message::Compare { .. });
    if !asks || !is_stranger(src) {
        return None;
    }
    // Run the handler itself, because a scope delivers a client's `Forward` in a member's name.
    let taken = step(replica, seen.node, Some(seen.before), seen.stored_before, seen.input);
    let has_acted = !taken.outputs.is_empty() || taken.state.is_some_and(|state| state != *seen.before);
    has_acted.then(|| {
        format!(
            "acts on {} from node {}, which its log does not list",
            display::message::<S>(message),
            usize::from(src)
        )
    })
}
