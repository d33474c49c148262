//! Searches what could have followed a state of a trace, for a state that a user describes.
//!
//! The search runs the nodes that ran then. Any message that was on its way may arrive, once or
//! never, and any timer may fire. No node crashes, and no client sends a new request.

use super::shown::NodeState;
use super::verdicts::Replayed;
use crate::display;
use crate::engine::{Limits, breadth_first};
use crate::properties::effect::digest;
use crate::question::fields::{self, List};
use crate::question::{AddElement, Evaluator, Question, Sought};
use crate::rules::scopes::cluster::advance;
use paxos_consensus::replica::Timer;
use paxos_consensus::replica::message::MessageOf;
use paxos_consensus::trace::Input;
use paxos_store::Mvcc;
use stateright::actor::Id;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// A message that no step has received after this many others counts as lost.
const IN_FLIGHT_STEPS: usize = 64;
/// An expression sees this many decided slots of each log.
const DECIDED_SLOTS: u64 = 12;

type Msg = MessageOf<Mvcc>;

/// The state of each node and the messages in flight, as their digests in [`Parts`].
#[derive(Clone, Hash)]
struct Cluster {
    nodes: BTreeMap<Id, u64>,
    messages: Vec<u64>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Deliver(u64),
    Fire(Id, Timer),
}

/// The nodes' states and the messages that the search has seen. A state of a deployed node may be
/// large, so each is kept once, and each of its steps is run once.
#[derive(Default)]
struct Parts {
    nodes: BTreeMap<u64, NodeState>,
    messages: BTreeMap<u64, (Id, Id, Msg)>,
    /// The state after a step in a state, and the messages that it sends.
    steps: BTreeMap<(u64, Step), (u64, Vec<u64>)>,
}

impl Parts {
    fn node(&mut self, id: Id, node: NodeState) -> u64 {
        let key = digest(&(id, &node.state, &node.timers));
        self.nodes.entry(key).or_insert(node);
        key
    }

    fn message(&mut self, envelope: (Id, Id, Msg)) -> u64 {
        let key = digest(&envelope);
        self.messages.entry(key).or_insert(envelope);
        key
    }

    /// The cluster after the first `count` steps that `replayed` shows.
    fn start(&mut self, replayed: &Replayed, count: usize) -> Cluster {
        let shown = &replayed.shown;
        let mut cluster = Cluster { nodes: BTreeMap::new(), messages: Vec::new() };
        let runs = |id: &Id| replayed.timeline.absence(*id, replayed.dropped() + count as u64).is_none();
        for id in replayed.timeline.nodes().filter(runs) {
            let earlier = shown.range(..count).rfind(|step| step.node == id).map(|step| &step.after);
            let state = earlier.or_else(|| shown.range(count..).find(|step| step.node == id)?.before.as_ref());
            cluster.nodes.extend(state.map(|state| (id, self.node(id, state.clone()))));
        }
        for step in shown.range(count.saturating_sub(IN_FLIGHT_STEPS)..count) {
            if let Input::Deliver { src, msg } = &step.input {
                let received = digest(&(*src, step.node, msg.clone()));
                cluster.messages.retain(|key| *key != received);
            }
            let sent = Vec::from_iter(step.sends.iter().map(|(dst, msg)| self.message((step.node, *dst, msg.clone()))));
            self.send(&mut cluster, &sent);
        }
        cluster
    }

    fn send(&self, cluster: &mut Cluster, sent: &[u64]) {
        cluster.messages.extend(sent.iter().filter(|key| cluster.nodes.contains_key(&self.messages[key].1)));
        cluster.messages.sort_unstable();
        cluster.messages.dedup();
    }

    fn input(&self, step: &Step) -> (Id, Input<Msg, Timer>) {
        match step {
            Step::Deliver(key) => {
                let (src, dst, msg) = self.messages[key].clone();
                (dst, Input::Deliver { src, msg })
            }
            Step::Fire(id, timer) => (*id, Input::Timeout(timer.clone())),
        }
    }

    fn successors(&mut self, replayed: &Replayed, cluster: &Cluster, all: &mut Vec<(Step, Cluster)>) {
        let mut steps = Vec::from_iter(cluster.messages.iter().map(|key| (self.messages[key].1, Step::Deliver(*key))));
        for (id, key) in &cluster.nodes {
            steps.extend(self.nodes[key].timers.iter().map(|timer| (*id, Step::Fire(*id, timer.clone()))));
        }
        for (id, step) in steps {
            let key = (cluster.nodes[&id], step.clone());
            if !self.steps.contains_key(&key) {
                let NodeState { mut state, mut saved, timers } = self.nodes[&key.0].clone();
                let mut timers = timers.into_iter().collect();
                let input = self.input(&step).1;
                let taken =
                    advance(&replayed.replicas[&id], id.into(), &mut state, &mut saved, &mut timers, &input, |_| {});
                let after = self.node(id, NodeState { state, saved, timers: timers.into_iter().collect() });
                let sent = taken.sends.into_iter().map(|(dst, msg)| self.message((id, dst, msg))).collect();
                self.steps.insert(key.clone(), (after, sent));
            }
            let (after, sent) = &self.steps[&key];
            // To lose a message is the same as never to deliver it.
            if *after == key.0 && sent.is_empty() {
                continue;
            }
            let mut next = cluster.clone();
            next.nodes.insert(id, *after);
            next.messages.retain(|key| step != Step::Deliver(*key));
            self.send(&mut next, sent);
            all.push((step, next));
        }
    }

    /// Hands over the elements of `list`. A trace has no clients, and no votes beyond its end.
    fn elements(&self, cluster: &Cluster, list: List, add: AddElement<'_>) {
        match list {
            List::Nodes => cluster.nodes.iter().for_each(|(id, key)| {
                let NodeState { state, saved, .. } = &self.nodes[key];
                let first = state.durable.decided.saturating_sub(DECIDED_SLOTS);
                add((0, *key), &|| fields::node((*id).into(), state, saved.as_deref(), first, &display::entry::<Mvcc>));
            }),
            List::Messages => cluster.messages.iter().for_each(|key| {
                let (src, dst, msg) = &self.messages[key];
                add((0, *key), &|| fields::message::<Mvcc>(*src, *dst, msg, &display::message::<Mvcc>(msg)));
            }),
            List::Chosen | List::Clients => {}
        }
    }

    fn describe(&self, step: &Step) -> String {
        match self.input(step) {
            (id, Input::Deliver { src, msg }) => {
                format!("{}: {} from {}", display::node(id), display::message::<Mvcc>(&msg), display::node(src))
            }
            (id, Input::Timeout(timer)) => format!("{}: {} timer", display::node(id), display::timer(&timer)),
            (id, Input::Start) => format!("{}: start", display::node(id)),
        }
    }
}

/// Searches from the state after `count` of the shown steps for one in which `expression` is true.
/// The path to it has a line for each step. An error says what is wrong with the expression.
pub(super) fn find(
    replayed: &Replayed,
    count: usize,
    expression: &str,
    limits: Limits,
) -> Result<Sought<Vec<String>>, String> {
    let question = Question::parse(expression)?;
    if let Some(list) = [List::Chosen, List::Clients].into_iter().find(|list| question.names(*list)) {
        return Err(format!("a search from a trace has no list `{}`, only `nodes` and `messages`", list.name()));
    }
    let parts = RefCell::new(Parts::default());
    let start = parts.borrow_mut().start(replayed, count.min(replayed.shown.len()));
    let mut evaluator = Evaluator::new(&question);
    let mut result = Ok(false);
    let expand = &mut |cluster: &Cluster, all: &mut Vec<_>| parts.borrow_mut().successors(replayed, cluster, all);
    let tree = breadth_first(start, expand, limits, &mut |transition| {
        if let Some(cluster) = transition.new {
            result = evaluator.is_true(&|list, add| parts.borrow().elements(cluster, list, add));
        }
        if result == Ok(false) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    result?;
    let path = tree.found.map(|found| tree.path_to(found).iter().map(|step| parts.borrow().describe(step)).collect());
    Ok(Sought { path, states: tree.states(), stop: tree.stop, note: evaluator.note_on_texts() })
}
