//! Searches every sequence of a few steps from the state that a random run has reached.
//!
//! A run takes one of the many orders in which its messages, timers and restarts could follow each
//! other. The search takes all of them, with a few new requests beside. It uses the engine, so the
//! steps and the properties are those of the exhaustive scopes.

use super::Draw;
use super::clients;
use super::cluster::{Checked, Cluster, Envelope};
use super::features::NODES;
use super::workload::Workload;
use crate::engine::{self, Action, Local, Settings, State, System};
use crate::properties::inputs;
use crate::properties::participants::ParticipantOf;
use crate::scopes::oracle::Oracle;
use crate::scopes::prefix::{Host, Played};
use crate::scopes::{SystemOf, Timers, arrives_once, explanation};
use rustc_hash::FxHashSet;
use stateright::Model;

/// The number of delayed messages that a search may deliver, beside those in flight.
const LATE_MESSAGES: usize = 4;

/// Searches every sequence of up to `depth` steps. The cluster stays in its state, unless a
/// sequence violates a property: its steps are then appended to those of the run.
pub(super) fn search<M: Workload>(cluster: &mut Cluster<M>, late: &[Envelope<M>], depth: usize) -> Checked {
    let system = system(cluster, late);
    let is_at_running_node = |action: &Action| match *action {
        Action::Deliver(_) => true,
        Action::Timeout(node, _) | Action::Restart(node) => cluster.up.contains(&(node as usize)),
    };
    let (states, violating_path) = shortest_violation(&system, depth, &is_at_running_node);
    cluster.searched_states += states;
    violating_path.map_or(Ok(()), |path| report(cluster, &system, &path))
}

/// Returns the present state of `cluster` as a system in which no step is out of bounds.
fn system<M: Workload>(cluster: &mut Cluster<M>, late: &[Envelope<M>]) -> SystemOf<M> {
    let mut checker = cluster.checker.clone();
    for (node, party) in cluster.parties.iter().enumerate() {
        if let ParticipantOf::Replica { replica, .. } = party {
            checker.differing.insert(node.into(), replica.clone());
        }
    }
    let mut beginning = cluster.present_state(&[]);
    for _ in 0..LATE_MESSAGES.min(late.len()) {
        beginning.network.push(late[cluster.random.next_below(late.len())].clone());
    }
    beginning.network.retain(|(_, dst, _)| cluster.up.contains(&(*dst).into()));
    let up = Vec::from_iter(cluster.up.iter().copied());
    let nodes = [(); clients::NEW_REQUESTS].map(|()| cluster.random.pick(&up));
    beginning.network.extend(clients::new_requests(&mut checker, &mut cluster.random, nodes));

    let mut scope = cluster.scope.clone();
    scope.timers = Timers { election: true, step_down: true, resend: true, deadline: true };
    scope.elections = vec![u8::MAX; NODES];
    scope.slots = u64::MAX;
    scope.rounds = u64::MAX;
    let settings = Settings {
        restarts: vec![true; NODES],
        caps: scope.elections.clone(),
        once: |_, message| arrives_once(message),
        ..Settings::plain()
    };
    System::new(cluster.parties.clone(), Oracle::new(scope, checker), settings).beginning(beginning.into_engine())
}

/// Searches breadth first. Returns the number of new states, and the path to the first violation.
fn shortest_violation<M: Workload>(
    system: &SystemOf<M>,
    depth: usize,
    is_possible: &dyn Fn(&Action) -> bool,
) -> (usize, Option<Vec<Action>>) {
    let mut seen = FxHashSet::<State>::default();
    let mut frontier = vec![(system.start().clone(), Vec::new())];
    for _ in 0..depth {
        for (state, path) in std::mem::take(&mut frontier) {
            let mut actions = Vec::new();
            system.actions(&state, &mut actions);
            for action in actions.into_iter().filter(is_possible) {
                let Some(next) = system.next_state(&state, action).filter(|next| seen.insert(next.clone())) else {
                    continue;
                };
                let path = [&path[..], &[action]].concat();
                if !system.violated(&next).is_empty() {
                    return (seen.len(), Some(path));
                }
                frontier.push((next, path));
            }
        }
    }
    (seen.len(), None)
}

/// Appends the steps of `path` to those of the run, and returns the properties that it violates.
fn report<M: Workload>(cluster: &mut Cluster<M>, system: &SystemOf<M>, path: &[Action]) -> Checked {
    let host = |local: &Local<ParticipantOf<M>>| Host {
        state: local.state.clone(),
        stored: local.stored.clone(),
        timers: local.timers.iter().cloned().collect(),
    };
    cluster.note("a search of all steps begins".into());
    for step in engine::replay(system, path) {
        if let ParticipantOf::Replica { replica, .. } = &cluster.parties[step.node] {
            cluster.all_measured.push(replica.measurements());
            if !inputs::in_words(&replica.measurements()).is_empty() {
                cluster.measured.push((cluster.now.steps.len(), replica.measurements()));
            }
        }
        cluster.now.steps.push(Played {
            node: step.node,
            before: host(&step.before),
            after: host(&step.after),
            input: step.input,
            sends: step.sends.into_iter().map(|(dst, message, _)| (dst, message)).collect(),
            saved: step.saved,
        });
    }
    let states = engine::walk(system, path);
    let violated = system.violated(&states[path.len()]).into_iter();
    Err(violated.map(|name| (name, explanation::why(system, path, name))).collect())
}
