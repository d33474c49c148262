//! Builds the parts of the Explorer's data that are the same for a scope's script and for a path
//! through its states. A *moment* is one state, with the step that led to it.

use super::vocabulary::Vocabulary;
use crate::display;
use crate::properties::audit::AuditOf;
use crate::properties::participants::{MsgOf, ParticipantStateOf, Stored};
use crate::properties::record::RecordOf;
use crate::properties::specified::Specified;
use crate::report::{Counterexample, StepKind, StoryStep};
use crate::scopes::{ScopeOf, display as states};
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::Role as Membership;
use paxos_consensus::replica::message::Entry;
use paxos_consensus::replica::{Role, State as Replica, Timer};
use paxos_consensus::trace::Input;
use serde_json::{Value, json};
use stateright::actor::Id;

/// A replica or a client: its state in memory, what it has stored, and its timers.
pub(super) struct ParticipantView<'a, M: Specified> {
    pub(super) state: &'a ParticipantStateOf<M>,
    pub(super) stored: &'a Option<Stored<AuditOf<M>>>,
    pub(super) timers: Vec<&'a Timer>,
}

/// The role of a replica in words, with its ballot.
fn role<C: paxos_consensus::machine::Value>(role: &Role<C>) -> (&'static str, Option<Ballot>) {
    match role {
        Role::Following => ("follower", None),
        Role::Polling { ballot, .. } => ("asks for pre-votes", Some(*ballot)),
        Role::Preparing(proposer) => ("prepares", Some(proposer.ballot)),
        Role::Leading(leader) => ("leads", Some(leader.ballot)),
    }
}

/// The log, the promise and the role of a replica.
pub(crate) fn replica<S: display::Words>(state: &Replica<S>) -> Value {
    let durable = &state.durable;
    let cell = |(slot, entry): (&Slot, &Entry<S::Command>)| {
        let is_decided = *slot < durable.decided;
        json!({
            "slot": slot,
            "value": display::entry::<S>(entry),
            "ballot": durable.accepted.get(slot).map(Ballot::to_string),
            "decided": is_decided,
        })
    };
    let (role, ballot) = role(&state.role);
    json!({
        "role": role,
        "ballot": ballot.map(|ballot| ballot.to_string()),
        "promised": (durable.promised.round > 0).then(|| durable.promised.to_string()),
        "decided": durable.decided,
        "applied": state.executor.applied,
        // The slots before this one are truncated.
        "first": durable.first(),
        "log": durable.log.iter().map(cell).collect::<Vec<_>>(),
    })
}

/// Returns the data of one state: its nodes, and the values that are chosen.
pub(super) fn state<M: Specified>(
    scope: &ScopeOf<M>,
    words: &Vocabulary<M>,
    parties: &[ParticipantView<'_, M>],
    record: &RecordOf<M>,
) -> Value {
    let node = |(number, ParticipantView { state, stored, timers }): (usize, &ParticipantView<'_, M>)| {
        let mut node = state.replica().map_or_else(|| json!({"role": "client"}), replica);
        for (index, (slot, entry)) in state.replica().iter().flat_map(|state| &state.durable.log).enumerate() {
            let cell = &mut node["log"][index];
            cell["detail"] = std::mem::replace(&mut cell["value"], words.entry(entry).into());
            cell["chosen"] = record.chosen.get(slot).is_some_and(|values| values.contains(entry)).into();
        }
        node["member"] = state.replica().map(|_| member(scope, parties, number)).into();
        let fields = states::local(state, stored, timers.iter().copied()).into_iter();
        node["fields"] =
            fields.map(|(name, text)| Value::Array(vec![name.into(), words.shorten(&text).into()])).collect();
        node
    };
    let chosen = record.chosen.iter().map(|(slot, values)| {
        json!({"slot": slot, "values": values.iter().map(|value| words.entry(value)).collect::<Vec<_>>()})
    });
    let mut moment = json!({"chosen": chosen.collect::<Vec<_>>()});
    moment["nodes"] = parties.iter().enumerate().map(node).collect();
    moment
}

/// Returns the membership role of `node` in the next slot of the most advanced replica. The node
/// itself may not know that role yet.
fn member<M: Specified>(scope: &ScopeOf<M>, parties: &[ParticipantView<'_, M>], node: usize) -> &'static str {
    let executors = parties.iter().filter_map(|party| Some(&party.state.replica()?.executor));
    let furthest = executors.max_by_key(|executor| executor.applied);
    let configuration =
        furthest.and_then(|executor| Some(executor.settings.as_ref()?.configurations.at(executor.applied)));
    membership(match configuration {
        Some(configuration) => configuration.members.get(&Id::from(node)).copied(),
        None if scope.joining.contains(&node) => None,
        None if scope.learners.contains(&node) => Some(Membership::Learner),
        None => Some(Membership::Voter),
    })
}

pub(crate) fn membership(role: Option<Membership>) -> &'static str {
    match role {
        Some(Membership::Voter) => "voter",
        Some(Membership::Learner) => "learner",
        None => "none",
    }
}

/// Adds to `moment` the step that led to it, with the page's short names for values. `exact` is the
/// step of `node` as reports describe it, and `sends` are the messages that it lists.
pub(super) fn add_step<'a, M: Specified>(
    moment: &mut Value,
    words: &Vocabulary<M>,
    exact: &StoryStep,
    node: usize,
    input: &Input<MsgOf<M>, Timer>,
    sends: impl Iterator<Item = (Id, &'a MsgOf<M>)>,
) {
    let mut step = exact.clone();
    if let (StepKind::Deliver { src, dst, label }, Input::Deliver { msg, .. }) = (&mut step.kind, input) {
        *label = words.message(node.into(), msg);
        step.what = format!("{dst} receives {label} from {src}");
    }
    for ((_, label, _), (dst, message)) in step.sends.iter_mut().zip(sends) {
        *label = words.message(dst, message);
    }
    step.changes = exact.changes.iter().map(|change| words.shorten(change)).collect();
    step.broke = exact.broke.iter().map(|why| words.explain(why)).collect();
    moment["step"] = json!(step);
    moment["detail"] = exact.what.as_str().into();
}

/// The name and the bounds of a scope, the names of its `nodes`, and the legend of its values.
pub(super) fn about<M: Specified>(scope: &ScopeOf<M>, words: &Vocabulary<M>, nodes: Vec<String>) -> Value {
    // Systematic mutation testing writes thousands of pages that nobody reads. It sets this
    // variable to save the time for computing the digest.
    let built = std::env::var_os("CHECK_NO_PAGE_DIGEST").is_none().then(crate::record::built::digests);
    let sources = built.and_then(Result::ok).map(|built| built.fingerprint.digest[..12].to_owned());
    json!({
        "scope": scope.name,
        "description": scope.description,
        "bounds": scope.bounds(),
        "beginning": scope.prefix.iter().map(|play| play.tell()).collect::<Vec<_>>(),
        "sources": sources.unwrap_or_default(),
        "replicas": scope.replicas,
        "nodes": nodes,
        "values": words.legend(),
    })
}

/// The property that a counterexample breaks, and why.
pub(super) fn violation<M: Specified>(words: &Vocabulary<M>, example: &Counterexample) -> Value {
    json!({"property": example.property, "why": words.explain(&example.explanation)})
}
