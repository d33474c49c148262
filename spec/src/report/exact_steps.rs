//! Recovers the exact inputs and outputs of a counterexample, so that real nodes can repeat it.
//!
//! A [`Counterexample`] describes its steps only as text. But it also has a URL for the Explorer,
//! the checker's web interface. That URL identifies the action of each step, so [`Replay::of`] runs
//! these actions again and records their inputs and outputs.

use crate::engine::{self, Action};
use crate::properties::audit::{AuditOf, EntryOf};
use crate::properties::participants::{MsgOf, ParticipantOf, ParticipantStateOf, Stored};
use crate::properties::specified::Specified;
use crate::report::{Counterexample, StoryStep};
use crate::scopes::prefix::{Played, SetupStep};
use crate::scopes::{ScopeOf, SystemOf, Variation, catalogue, story};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::{Configuration, Quorums};
use paxos_consensus::replica::{Options, Replica, Role, Timer};
use paxos_consensus::trace::Input;
use serde::Serialize;
use stateright::actor::Id;
use std::collections::BTreeSet;

/// The prefix of the URL fragment of every state in the Explorer.
const STEPS: &str = "#/steps/0";

/// Everything that is needed to repeat a counterexample.
#[derive(Debug, Serialize)]
#[serde(bound = "")]
pub struct Replay<M: Specified = Kv> {
    /// The number of replicas. They come first; the nodes after them are clients.
    pub replicas: usize,
    /// The members of the cluster.
    pub configuration: Configuration,
    /// The options of the replicas.
    pub options: Options,
    /// How many of the steps belong to the scope's scripted beginning.
    pub beginning: usize,
    /// The steps, without the first start of each node.
    pub steps: Vec<Step<M>>,
}

/// One step of a node: its input and all its outputs.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(bound = "")]
pub struct Step<M: Specified = Kv> {
    /// The node that takes the step.
    pub node: usize,
    /// A message, a timer that runs out, or a restart.
    pub input: Input<MsgOf<M>, Timer>,
    /// The messages that the node sends, each once, with their receivers.
    pub sends: Vec<(Id, MsgOf<M>)>,
    /// The state that the node saves, if it saves.
    pub saves: Option<Saved<M>>,
    /// The status of the node after the step. `None` for a client.
    pub after: Option<Seen<M>>,
}

/// The status of a replica, as a deployed node reports it too.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(bound = "")]
pub struct Seen<M: Specified = Kv> {
    /// `leader`, `candidate` or `follower`.
    pub role: &'static str,
    /// The leader that it follows; itself if it leads.
    pub leader: Option<Id>,
    /// The highest ballot promised.
    pub promised: Ballot,
    /// The replica knows the decision of every slot below this one.
    pub decided: Slot,
    /// The replica has applied every slot below this one.
    pub applied: Slot,
    /// How many requests of clients wait for an answer.
    pub requests: usize,
    /// How many sessions are open.
    pub sessions: usize,
    /// The timers that are set.
    pub timers: BTreeSet<Timer>,
    /// The keys and values. The check also counts how many times each command is applied; these
    /// counts are left out, since a deployed node has none.
    pub store: Vec<(M::Place, M::Item)>,
}

impl<M: Specified> Seen<M> {
    fn of<'a>(state: &ParticipantStateOf<M>, timers: impl IntoIterator<Item = &'a Timer>) -> Option<Seen<M>> {
        let state = state.replica()?;
        let role = match state.role {
            Role::Leading(_) => "leader",
            Role::Following => "follower",
            Role::Polling { .. } | Role::Preparing(_) => "candidate",
        };
        Some(Seen {
            role,
            leader: state.following.map(|ballot| ballot.node),
            promised: state.durable.promised,
            decided: state.durable.decided,
            applied: state.executor.applied,
            requests: state.gateway.writes.len() + state.gateway.reads.len(),
            sessions: state.executor.sessions.len(),
            timers: timers.into_iter().cloned().collect(),
            store: state.executor.machine.kv.items(None).collect(),
        })
    }
}

/// The durable state of a replica, without the content of its snapshot.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(bound = "")]
pub struct Saved<M: Specified = Kv> {
    /// The highest ballot promised.
    pub promised: Ballot,
    /// The value of `decided` when the replica made that promise.
    pub promised_at: Slot,
    /// The decision of every slot below this one is known.
    pub decided: Slot,
    /// How many times the node has taken a new number for its session and its reads.
    pub incarnation: u64,
    /// The slot of the snapshot.
    pub snapshot: Slot,
    /// The ballot of the latest vote in each slot.
    pub accepted: Vec<(Slot, Ballot)>,
    /// The entries of the log.
    pub log: Vec<(Slot, EntryOf<M>)>,
}

impl<M: Specified> Saved<M> {
    fn of(stored: &Stored<AuditOf<M>>) -> Saved<M> {
        Saved {
            promised: stored.promised,
            promised_at: stored.promised_at,
            decided: stored.decided,
            incarnation: stored.incarnation,
            snapshot: stored.snapshot.applied,
            accepted: stored.accepted.iter().map(|(slot, ballot)| (*slot, *ballot)).collect(),
            log: stored.log.iter().map(|(slot, entry)| (*slot, entry.clone())).collect(),
        }
    }
}

impl Replay {
    /// Returns the exact steps of `example`, by following its Explorer URL. Returns `None` if its
    /// scope has no replicas, if it has no such URL, or if the URL leads to other steps than
    /// `example` describes.
    pub fn of(example: &Counterexample) -> Option<Replay> {
        Replay::of_scope(&catalogue::find(&example.scope)?, example)
    }
}

impl<M: Specified> Replay<M> {
    /// Like [`Replay::of`], for a scope that need not be in the catalogue.
    pub fn of_scope(scope: &ScopeOf<M>, example: &Counterexample) -> Option<Replay<M>> {
        // A `Step` cannot express a lost disk or measurements, and real nodes have majorities.
        let loses_disk = scope.prefix.iter().any(|play| matches!(play, SetupStep::ReplaceDisk(..)));
        if loses_disk || !scope.measured.is_empty() || scope.quorums != Quorums::Majorities {
            return None;
        }
        let mut steps = Vec::new();
        let mut beginning = 0;
        let sought = Some(example.property.as_str());
        match scope.system(Variation { sought, ..Variation::default() }) {
            Err(broken) => steps.extend(broken.steps.into_iter().map(played)),
            Ok(system) => {
                steps.extend(scope.begin(sought).ok()?.steps.into_iter().map(played));
                beginning = steps.len();
                let path = actions(&system, &example.explore)?;
                // `path` is the run that the counterexample's Explorer URL describes in `system`.
                // It may be the wrong run: the URL identifies each action by its index among the
                // possible actions, and state-space reductions change these indexes. `system` uses
                // reductions, but the counterexample may come from a search without reductions.
                let event = |step: &StoryStep| (step.actor.clone(), step.kind.clone());
                if story::steps(&system, &path).iter().map(event).ne(example.steps.iter().map(event)) {
                    return None;
                }
                steps.extend(walked(&system, &path));
            }
        }
        let Replica { options, .. } = scope.nodes().into_iter().next()?;
        let configuration = scope.step_checker().configuration;
        Some(Replay { replicas: scope.replicas, configuration, options, beginning, steps })
    }
}

fn played<M: Specified>(step: Played<M>) -> Step<M> {
    let saves = step.after.stored.as_ref().filter(|_| step.saved).map(Saved::of);
    Step {
        node: step.node,
        input: step.input,
        sends: step.sends,
        saves,
        after: Seen::of(&step.after.state, &step.after.timers),
    }
}

fn walked<M: Specified>(system: &SystemOf<M>, actions: &[Action]) -> Vec<Step<M>> {
    let records = engine::replay(system, actions).into_iter();
    let step = |record: engine::StepRecord<ParticipantOf<M>>| Step {
        node: record.node,
        saves: record.after.stored.as_ref().filter(|_| record.saved).map(Saved::of),
        after: Seen::of(&record.after.state, &record.after.timers),
        sends: record.sends.into_iter().map(|(dst, message, _)| (dst, message)).collect(),
        input: record.input,
    };
    records.map(step).collect()
}

/// The actions that lead to an address in the Explorer.
fn actions<M: Specified>(system: &SystemOf<M>, address: &str) -> Option<Vec<Action>> {
    engine::decode(&system.past_violations(), address.strip_prefix(STEPS)?)
}

#[cfg(test)]
mod tests {
    use super::{Replay, Saved, actions, walked};
    use crate::engine::{self, Action};
    use crate::report::{Counterexample, StepKind, StoryStep, samples};
    use crate::scopes::{Variation, catalogue, story};
    use stateright::Model;

    /// Takes `steps` steps in a scope, each time choosing the last possible action that changes the
    /// state. Returns the run as a counterexample, and its exact steps.
    fn walk(scope: &str, steps: usize, reduce: bool) -> (Counterexample, Vec<super::Step>) {
        let variation = Variation { reduce, ..Variation::default() };
        let system = catalogue::find(scope).unwrap().system(variation).unwrap();
        let last = |state: &engine::State| system.next_steps(state).pop();
        let taken = std::iter::successors(last(system.start()), |(_, state)| last(state));
        let path: Vec<Action> = taken.map(|(action, _)| action).take(steps).collect();
        assert_eq!(path.len(), steps, "something is possible");
        let mut example = samples::counterexample();
        example.scope = scope.into();
        example.explore = format!("#/steps/{}", engine::encode(&system, &path));
        example.steps = story::steps(&system, &path);
        assert_eq!(actions(&system, &example.explore), Some(path.clone()));
        (example, walked(&system, &path))
    }

    fn example(scope: &str, steps: usize) -> (Replay, Vec<super::Step>) {
        let (example, steps) = walk(scope, steps, true);
        (Replay::of(&example).expect("it leads somewhere"), steps)
    }

    #[test]
    fn the_steps_are_found_again_by_the_address() {
        let (replay, steps) = example("one-slot-three-owners", 6);
        assert_eq!((replay.replicas, replay.beginning), (3, 0));
        assert_eq!(replay.steps, steps);
        assert_eq!(steps.len(), 6);
        assert!(serde_json::to_string(&replay).is_ok());
    }

    #[test]
    fn the_replay_includes_the_steps_of_the_script() {
        let scopes = catalogue::scopes();
        let scope = scopes.iter().find(|scope| scope.prefix.len() > 2).expect("some have one");
        let (replay, steps) = example(scope.name, 2);
        assert_eq!(replay.steps[replay.beginning..], steps[..]);
        let begun = scope.begin(None).unwrap();
        for (node, host) in begun.hosts[..replay.replicas].iter().enumerate() {
            let last = replay.steps[..replay.beginning].iter().rev();
            let saved = last.filter(|step| step.node == node).find_map(|step| step.saves.as_ref());
            assert_eq!(saved, host.stored.as_ref().map(Saved::of).as_ref(), "{}", scope.name);
        }
    }

    #[test]
    fn there_is_no_replay_if_the_url_leads_to_different_steps() {
        let (mut example, _) = walk("one-slot-three-owners", 6, true);
        let last = example.steps.pop().unwrap();
        assert!(Replay::of(&example).is_none(), "a step is missing");
        example.steps.push(StoryStep { actor: "node 7".into(), ..last.clone() });
        assert!(Replay::of(&example).is_none(), "somebody else takes it");
        example.steps[5] =
            StoryStep { kind: StepKind::Timeout { node: last.actor.clone(), label: "another".into() }, ..last.clone() };
        assert!(Replay::of(&example).is_none(), "something else happens");
        example.steps[5] = last;
        assert!(Replay::of(&example).is_some());
    }

    #[test]
    fn a_url_from_an_unreduced_search_is_replayed_only_if_its_steps_match() {
        for steps in 1..=5 {
            let (example, steps) = walk("one-slot-three-owners", steps, false);
            if let Some(replay) = Replay::of(&example) {
                let inputs = |steps: &[super::Step]| {
                    steps.iter().map(|step| (step.node, step.input.clone())).collect::<Vec<_>>()
                };
                assert_eq!(inputs(&replay.steps), inputs(&steps));
            }
        }
    }

    #[test]
    fn there_is_no_replay_of_a_counterexample_that_cannot_be_followed() {
        assert!(Replay::of(&samples::counterexample()).is_none());
    }
}
