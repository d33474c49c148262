//! The data that an expression sees of a state: four lists, and the fields of their elements.

use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::{Entry, Message, MessageOf};
use paxos_consensus::replica::{Role, State};
use serde_json::{Value, json};
use stateright::actor::Id;

/// A list that an expression can name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum List {
    Nodes,
    Messages,
    Chosen,
    Clients,
}

pub(crate) const LISTS: [List; 4] = [List::Nodes, List::Messages, List::Chosen, List::Clients];

/// The fields of an element of a node's `log`.
const OF_LOG: [&str; 4] = ["slot", "value", "ballot", "decided"];

impl List {
    pub(crate) fn name(self) -> &'static str {
        match self {
            List::Nodes => "nodes",
            List::Messages => "messages",
            List::Chosen => "chosen",
            List::Clients => "clients",
        }
    }

    pub(crate) fn fields(self) -> &'static [&'static str] {
        match self {
            List::Nodes => &[
                "id", "role", "leads", "ballot", "promised", "follows", "decided", "stored", "applied", "first", "log",
            ],
            List::Messages => &["kind", "from", "to", "ballot", "slot", "text"],
            List::Chosen => &["slot", "value"],
            List::Clients => &["id", "answered"],
        }
    }
}

pub(super) fn exists(field: &str) -> bool {
    LISTS.iter().flat_map(|list| list.fields()).chain(&OF_LOG).any(|known| *known == field)
}

const ROLES: [&str; 4] = ["follower", "pre-candidate", "candidate", "leader"];

/// Fails if `field` can never equal `constant`. CEL would just call such a comparison false.
pub(super) fn may_equal(field: &str, constant: &Value) -> Result<(), String> {
    let (fits, values) = match field {
        "role" => (ROLES.iter().any(|role| constant == role), format!("one of {ROLES:?}")),
        "kind" => {
            let is_kind = |text: &str| text.chars().all(|c| c.is_ascii_lowercase() || c == '-');
            (constant.as_str().is_some_and(is_kind), "a word in lower case, such as \"pre-vote\"".into())
        }
        "text" | "value" => (constant.is_string(), "a text in quotes".into()),
        "leads" => (constant.is_boolean(), "true or false".into()),
        "decided" => (!constant.is_string(), "a number, or in a log true or false".into()),
        _ => (constant.is_number(), "a number".into()),
    };
    if fits { Ok(()) } else { Err(format!("`{field}` is never {constant}: it is {values}")) }
}

/// The lists with their fields, and an example.
pub(crate) fn describe_fields() -> String {
    let line = |name: &str, fields: &[&str]| format!("  {name:<13} {}\n", fields.join(", "));
    let mut lines = Vec::from_iter(LISTS.map(|list| line(list.name(), list.fields())));
    lines.insert(1, line("nodes[i].log", &OF_LOG));
    format!(
        "The lists, and the fields of their elements:\n{}For example, two nodes lead: \
         nodes.filter(n, n.leads).size() >= 2",
        lines.concat()
    )
}

/// Ballot 2.1 as the number 2.1, so that it is written as everywhere else and can be compared.
fn ballot(ballot: Ballot) -> f64 {
    ballot.to_string().parse().unwrap_or_default()
}

/// The data of a replica. Its `log` has the slots from `first_shown` on, each named by `value`.
pub(crate) fn node<S: StateMachine>(
    id: usize,
    state: &State<S>,
    stored: Option<&Durable<S>>,
    first_shown: Slot,
    value: &dyn Fn(&Entry<S::Command>) -> String,
) -> Value {
    let durable = &state.durable;
    let (role, own) = match &state.role {
        Role::Following => ("follower", Ballot::default()),
        Role::Polling { ballot, .. } => ("pre-candidate", *ballot),
        Role::Preparing(proposer) => ("candidate", proposer.ballot),
        Role::Leading(leader) => ("leader", leader.ballot),
    };
    let log = durable.log.range(first_shown..).map(|(slot, entry)| {
        let voted = ballot(durable.accepted.get(slot).copied().unwrap_or_default());
        json!({"slot": slot, "value": value(entry), "ballot": voted, "decided": *slot < durable.decided})
    });
    json!({
        "id": id,
        "role": role,
        "leads": matches!(state.role, Role::Leading(_)),
        "ballot": ballot(own),
        "promised": ballot(durable.promised),
        "follows": state.following.map_or(-1, |leader| usize::from(leader.node) as i64),
        "decided": durable.decided,
        "stored": stored.map_or(0, |stored| stored.decided),
        "applied": state.executor.applied,
        "first": durable.first(),
        "log": Value::from_iter(log),
    })
}

/// The data of a message in flight, whose label is `text`.
pub(crate) fn message<S: StateMachine>(src: Id, dst: Id, message: &MessageOf<S>, text: &str) -> Value {
    let (own, slot) = match *message {
        Message::Accept { ballot, slot, .. } | Message::Accepted { ballot, slot } => (ballot, slot.cast_signed()),
        Message::Prepare { ballot }
        | Message::Promise { ballot, .. }
        | Message::Heartbeat { ballot, .. }
        | Message::HeartbeatAck { ballot, .. }
        | Message::PreVote { ballot, .. } => (ballot, -1),
        _ => (Ballot::default(), -1),
    };
    let kind = text.split('(').next();
    let [from, to] = [src, dst].map(usize::from);
    json!({"kind": kind, "from": from, "to": to, "ballot": ballot(own), "slot": slot, "text": text})
}
