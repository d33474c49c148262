//! Formats messages and steps as text, for counterexamples and for stateright's UI.

use crate::actor_model::{Msg, Proposal};
use paxos_consensus::kv::{Command, Kv};
use paxos_consensus::replica::message::{Act, Entry, Message, Operation, Vote};
use paxos_consensus::replica::{State, Timer};
use stateright::actor::{ActorModelAction, Id};
use std::fmt::{self, Debug, Formatter};
use std::sync::Arc;

/// Formats a message briefly, because stateright uses the text to label the arrows of its diagram,
/// and clips long labels.
impl Debug for Msg {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Message::Prepare { ballot } => write!(f, "prepare({ballot})"),
            Message::Promise { ballot, first, votes } => {
                let from = if *first == 0 { String::new() } else { format!(", from slot {first}") };
                let vote =
                    |it: &Vote<Command>| format!("{} in slot {} at {}", describe_entry(&it.entry), it.slot, it.ballot);
                let votes = if votes.is_empty() {
                    "no votes".into()
                } else {
                    format!("voted {}", comma_separated(votes, vote))
                };
                write!(f, "promise({ballot}{from}, {votes})")
            }
            Message::Accept { ballot, slot, entry } => {
                write!(f, "accept({ballot}, slot {slot}, {})", describe_entry(entry))
            }
            Message::Accepted { ballot, slot } => write!(f, "accepted({ballot}, slot {slot})"),
            Message::Heartbeat { ballot, decided, .. } => write!(f, "heartbeat({ballot}, {decided} decided)"),
            Message::Fetch { from, .. } => write!(f, "fetch(from slot {from})"),
            Message::Decided { from, entries } => {
                write!(f, "decided(from slot {from}: {})", comma_separated(entries, describe_entry))
            }
            other => other.fmt(f),
        }
    }
}

pub(crate) fn describe_step<M: Debug>(action: &ActorModelAction<M, Timer, ()>) -> String {
    let node = |id: &Id| format!("node {}", usize::from(*id));
    match action {
        ActorModelAction::Deliver { src, dst, msg } => format!("{} receives {msg:?} from {}", node(dst), node(src)),
        ActorModelAction::Timeout(id, _) => format!("the election timer of {} runs out", node(id)),
        ActorModelAction::Crash(id) => format!("{} crashes", node(id)),
        ActorModelAction::Recover(id) => format!("{} starts again", node(id)),
        other => format!("{other:?}"),
    }
}

pub(crate) fn describe_chosen_value(proposals: &[&Proposal]) -> String {
    if proposals.is_empty() {
        return "nothing was chosen".into();
    }
    comma_separated(proposals, |it| {
        format!("in slot {} `{}` was chosen at ballot {}", it.slot, describe_entry(&it.value), it.ballot)
    })
}

pub(crate) fn describe_decided_entry(states: &[Arc<State<Kv>>]) -> String {
    let mut all = Vec::new();
    for (node, durable) in states.iter().map(|state| &state.durable).enumerate() {
        let describe = |(slot, entry)| format!("node {node} has decided `{}` in slot {slot}", describe_entry(entry));
        all.extend(durable.log.range(..durable.decided).map(describe));
    }
    all.join(", ")
}

/// Formats an entry as the letter that it writes. Each value in the model writes a different
/// letter.
fn describe_entry(entry: &Entry<Command>) -> String {
    let Entry::Batch(operations) = entry else { return "no-op".into() };
    comma_separated(operations, |operation| match operation {
        Operation::InSession { act: Act::Apply(Command::Write { puts, .. }), .. } => {
            comma_separated(puts, |it| it.val.to_string())
        }
        other => format!("{other:?}"),
    })
}

fn comma_separated<T>(items: &[T], show: fn(&T) -> String) -> String {
    items.iter().map(show).collect::<Vec<_>>().join(", ")
}
