//! A path through a scope as the data that the page shows.

use crate::display;
use crate::engine::{Action, DEAD_STAYS_DEAD, State};
use crate::properties::audit::AuditOf;
use crate::properties::effect::digest;
use crate::properties::participants::{ParticipantStateOf, Stored};
use crate::properties::record::RecordOf;
use crate::properties::specified::Specified;
use crate::report::{Counterexample, StoryStep};
use crate::scopes::SystemOf;
use crate::scopes::{ScopeOf, display as states, story};
use paxos_model::kv::Kv;
use paxos_model::replica::ballot::{Ballot, Slot};
use paxos_model::replica::message::Entry;
use paxos_model::replica::{Role, State as Replica, Timer};
use serde_json::{Value, json};
use stateright::Model;
use std::path::Path;

/// The most steps of a path. The page would show no more.
const STEPS_MAX: usize = 2000;

/// Walks through the states of one scope.
pub struct Walk<M: Specified = Kv> {
    system: SystemOf<M>,
    /// The name, the bounds and the nodes of the scope.
    about: Value,
}

/// The role of a replica in words, with its ballot.
pub(crate) fn role<C: paxos_model::machine::Value>(role: &Role<C>) -> (&'static str, Option<Ballot>) {
    match role {
        Role::Following => ("follows", None),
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

/// A replica or a client, with all fields of its state.
pub(super) fn node<'a, M: Specified>(
    state: &ParticipantStateOf<M>,
    stored: &Option<Stored<AuditOf<M>>>,
    timers: impl IntoIterator<Item = &'a Timer>,
) -> Value {
    let mut node = state.replica().map_or_else(|| json!({"role": "client"}), replica);
    node["fields"] = json!(states::local(state, stored, timers));
    node
}

/// The values that are chosen in each slot.
pub(super) fn chosen<M: Specified>(record: &RecordOf<M>) -> Vec<Value> {
    let slots = record.chosen.iter().map(|(slot, values): (&Slot, _)| {
        json!({"slot": slot, "values": values.iter().map(display::entry::<AuditOf<M>>).collect::<Vec<_>>()})
    });
    slots.collect()
}

/// The name and the bounds of a scope, and the names of its `nodes`.
pub(super) fn about<M: Specified>(scope: &ScopeOf<M>, nodes: Vec<String>) -> Value {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap_or(Path::new(""));
    let sources = crate::record::fingerprint(root).map(|all| all.digest[..12].to_owned());
    json!({
        "scope": scope.name,
        "description": scope.description,
        "bounds": scope.bounds(),
        "beginning": scope.prefix.iter().map(|play| play.tell()).collect::<Vec<_>>(),
        "sources": sources.unwrap_or_default(),
        "replicas": scope.replicas,
        "nodes": nodes,
    })
}

/// The property that a counterexample breaks, and why.
pub(super) fn violation(example: &Counterexample) -> Value {
    json!({"property": example.property, "why": example.explanation})
}

/// A checksum of a step's name, by which a link recognises the step.
fn check(name: &str) -> String {
    format!("{:04x}", digest(&name) as u16)
}

impl<M: Specified> Walk<M> {
    /// Walks through `scope`, which is explored as `system`.
    pub fn new(scope: &ScopeOf<M>, system: SystemOf<M>) -> Walk<M> {
        let about = about(scope, (0..system.universe().actors().len()).map(|node| system.who(node)).collect());
        Walk { system, about }
    }

    /// Follows the path encoded in an Explorer URL, and returns the page's data for it.
    ///
    /// `steps` is a list of `INDEX.CHECKSUM`, separated by `/`. The index selects one of the
    /// actions possible in the current state; the checksum is that of the action's name. If they
    /// disagree, as they may after the sources have changed, the action is looked up by its
    /// checksum. If no action matches, the path ends there, and the data includes an error message.
    pub fn along(&self, steps: &str) -> Value {
        let mut state = self.system.start().clone();
        let (mut path, mut lost) = (Vec::new(), None);
        for (number, step) in (1..).zip(steps.split('/').filter(|step| !step.is_empty()).take(STEPS_MAX)) {
            let (place, wanted) = step.split_once('.').map_or((step, None), |(place, wanted)| (place, Some(wanted)));
            let possible = self.possible(&state);
            let is_wanted = |action: &&Action| wanted.is_none_or(|wanted| check(&self.system.name(action)) == wanted);
            let named = place.parse().ok().and_then(|place: usize| possible.get(place)).filter(is_wanted);
            let moved = || wanted.and_then(|_| possible.iter().find(is_wanted));
            let next =
                named.or_else(moved).and_then(|action| Some((*action, self.system.next_state(&state, *action)?)));
            let Some((action, next)) = next else {
                lost = Some(format!(
                    "step {number} of this link is not possible any more: the sources or the scope have changed"
                ));
                break;
            };
            path.push(action);
            state = next;
        }
        self.data(&path, lost.as_deref())
    }

    /// The page's data for the steps of a counterexample. Returns `None` if following the
    /// counterexample's Explorer URL yields different steps. That can happen if state-space
    /// reductions were on in the search and are off in this walk, or the other way round.
    pub fn of_example(&self, example: &Counterexample) -> Option<Value> {
        let address = example.explore.strip_prefix("#/steps/0")?;
        let mut data = self.along(address);
        let whats = |steps: &[StoryStep]| steps.iter().map(|step| step.what.clone()).collect::<Vec<_>>();
        let walked: Vec<StoryStep> = data["moments"]
            .as_array()?
            .iter()
            .filter_map(|moment| serde_json::from_value(moment["step"].clone()).ok())
            .collect();
        if whats(&walked) != whats(&example.steps) {
            return None;
        }
        data["broken"] = violation(example);
        Some(data)
    }

    fn possible(&self, state: &State) -> Vec<Action> {
        let mut possible = Vec::new();
        self.system.actions(state, &mut possible);
        possible
    }

    fn data(&self, path: &[Action], lost: Option<&str>) -> Value {
        let states = crate::engine::walk(&self.system, path);
        let mut steps = story::steps(&self.system, path).into_iter();
        let mut moments = Vec::new();
        for (length, state) in states.iter().enumerate() {
            let mut moment = self.moment(state, &path[..length]);
            if let Some(before) = length.checked_sub(1) {
                let place = self.possible(&states[before]).iter().position(|other| *other == path[before]);
                let link = format!("{}.{}", place.unwrap_or_default(), check(&self.system.name(&path[before])));
                moment["step"] = json!(steps.next());
                moment["link"] = link.into();
            }
            moments.push(moment);
        }
        json!({"about": self.about, "moments": moments, "lost": lost})
    }

    /// One state: the nodes, the messages in flight, what can happen, and the rules.
    fn moment(&self, state: &State, path: &[Action]) -> Value {
        let view = self.system.view(state);
        // Messages come first among the actions, in their order.
        let mut flight = view.messages();
        let actions = self.possible(state);
        let actions = actions.iter().enumerate().map(|(place, action)| {
            let does = self.system.next_state(state, *action).is_some();
            let name = self.system.name(action);
            let link = format!("{place}.{}", check(&name));
            match action {
                Action::Deliver(_) => {
                    let Some(message) = flight.next() else { return Value::Null };
                    let (src, dst) = (usize::from(message.src), usize::from(message.dst));
                    json!({"link": link, "src": src, "dst": dst, "label": display::message::<AuditOf<M>>(&message.msg), "does": does})
                }
                Action::Timeout(node, _) | Action::Restart(node) => {
                    let label = name.split_once(": ").map_or(name.as_str(), |(_, label)| label);
                    json!({"link": link, "node": node, "label": label, "does": does})
                }
            }
        });
        let violated = self.system.violated(state);
        let rules = self.system.violations_named().into_iter().map(|name| {
            let why = violated.contains(&name).then(|| match name {
                DEAD_STAYS_DEAD => self.system.universe().revived().into_iter().next().unwrap_or_default(),
                _ => story::why(&self.system, path, name),
            });
            json!({"name": name, "broken": why, "asked": self.system.universe().ghost().was_asked(name)})
        });
        json!({
            "nodes": view.locals().map(|local| node(&local.state, &local.stored, &local.timers)).collect::<Vec<_>>(),
            "actions": actions.collect::<Vec<_>>(),
            "chosen": chosen(view.record()),
            "rules": rules.collect::<Vec<_>>(),
        })
    }
}
