//! What an event of a script must achieve, once all its messages have been delivered.

use super::{InitialState, Played};
use crate::properties::specified::Specified;
use paxos_consensus::replica::Role;
use paxos_consensus::replica::message::Message;
use paxos_consensus::trace::Input;
use std::fmt;

/// The purpose of a [`SetupStep`](super::SetupStep).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// This node leads.
    Leads(usize),
    /// This node does not lead.
    DoesNotLead(usize),
    /// This client is sent an answer. An operator gets none: a slot is decided for its request.
    Served(usize),
    /// This client is sent no answer.
    Unanswered(usize),
    /// Some node decides a slot.
    Decision,
    /// This node answers a client.
    Answers(usize),
    /// This node has decided as many slots as each node that has taken part in the event.
    InStep(usize),
    /// This node has decided fewer slots than another.
    Behind(usize),
}

impl Goal {
    /// Whether an event has achieved this. It consisted of `steps`, and has led to `now`.
    pub(super) fn is_achieved<M: Specified>(self, now: &InitialState<M>, steps: &[Played<M>]) -> bool {
        let state = |node: usize| now.hosts.get(node).and_then(|host| host.state.replica());
        let leads = |node| state(node).is_some_and(|state| matches!(state.role, Role::Leading(_)));
        let decided = |node| state(node).map(|state| state.durable.decided);
        let mut answers = steps.iter().flat_map(|step| {
            let replies = step.sends.iter().filter(|(_, message)| matches!(message, Message::Reply { .. }));
            replies.map(|(client, _)| (step.node, usize::from(*client)))
        });
        let decides = |step: &Played<M>| {
            let [before, after] = [&step.before, &step.after].map(|it| it.state.replica().map(|it| it.durable.decided));
            before < after
        };
        let is_from_operator =
            |step: &Played<M>| matches!(step.input, Input::Deliver { msg: Message::Forward { .. }, .. });
        match self {
            Goal::Leads(node) => leads(node),
            Goal::DoesNotLead(node) => !leads(node),
            Goal::Served(_) if steps.first().is_some_and(is_from_operator) => steps.iter().any(decides),
            Goal::Served(client) => answers.any(|(_, to)| to == client),
            Goal::Decision => steps.iter().any(decides),
            Goal::Unanswered(client) => !answers.any(|(_, to)| to == client),
            Goal::Answers(node) => answers.any(|(from, _)| from == node),
            Goal::InStep(node) => {
                steps.iter().filter_map(|step| decided(step.node)).all(|it| Some(it) == decided(node))
            }
            Goal::Behind(node) => (0..now.hosts.len()).any(|other| decided(other) > decided(node)),
        }
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Goal::Leads(node) => write!(f, "node {node} must lead"),
            Goal::DoesNotLead(node) => write!(f, "node {node} must not lead"),
            Goal::Served(client) => write!(f, "the request of client {client} must be served"),
            Goal::Decision => write!(f, "a slot must be decided"),
            Goal::Unanswered(client) => write!(f, "client {client} must get no answer"),
            Goal::Answers(node) => write!(f, "node {node} must answer a client"),
            Goal::InStep(node) => write!(f, "node {node} and the nodes that it reaches must decide the same slots"),
            Goal::Behind(node) => write!(f, "node {node} must stay behind"),
        }
    }
}
