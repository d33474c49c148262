//! Shows the Go original in the Explorer, and describes the steps of its counterexamples.

use super::stepwise::{self, BEYOND_THE_BOUNDS, Choice, Stepwise};
use crate::original::{
    AGREEMENT, COMMITTED, Event, Exhibit, INITIAL, Mechanism, NODES, Run, SCOPES, Scope, Step, Write, ballot, find_run,
};
use crate::report::{Counterexample, StepKind, StoryStep};
use crate::scopes::display;
use serde_json::{Value, json};

/// A scope of the Go original.
#[derive(Clone, Copy)]
pub(crate) struct Original {
    pub(crate) name: &'static str,
    /// What its violation shows.
    pub(crate) claim: &'static str,
    /// The way in which the bug shows in this scope.
    mechanism: Mechanism,
    pub(crate) scope: Scope,
}

/// The scopes that `check original` refutes.
pub(crate) const ORIGINALS: [Original; 2] = [
    Original {
        name: "original-tie",
        claim: "the Go original: a tie between two answers, two proposers",
        mechanism: SCOPES[0].0,
        scope: SCOPES[0].1,
    },
    Original {
        name: "original-overwritten",
        claim: "the Go original: a promise overwrites the accepted ballot, three ballots",
        mechanism: SCOPES[1].0,
        scope: SCOPES[1].1,
    },
];

/// A state, with the step that has led to it and the sentence about that step.
pub(crate) struct OriginalState {
    run: Run,
    by: Option<(StoryStep, String)>,
}

fn node_name(node: usize) -> String {
    format!("node {node}")
}

fn fields(run: &Run, node: usize) -> Vec<(String, String)> {
    run.fields(node).into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

impl OriginalState {
    fn after(&self, event: Event) -> Option<OriginalState> {
        let (Step { label, sends, lesson, departure, .. }, run) = self.run.after(event)?;
        let node = event.node();
        let actor = node_name(event.node());
        let (what, kind) = match event.sender().map(node_name) {
            Some(src) => {
                (format!("{actor} receives {label} from {src}"), StepKind::Deliver { src, dst: actor.clone(), label })
            }
            None => {
                let label = match (self.run.node(node).write, run.node(node).write) {
                    (Write::Preparing { .. }, Write::Accepting { value, .. }) => {
                        format!("{label}; it proposes {}", value.letter())
                    }
                    _ => label,
                };
                (format!("{actor}: {label}"), StepKind::Timeout { node: actor.clone(), label })
            }
        };
        let mut changes = display::changes(&fields(&self.run, node), &fields(&run, node));
        let chosen = run.chosen().into_iter().filter(|vote| !self.run.chosen().contains(vote));
        changes.extend(chosen.map(|(at, value)| format!("{} is chosen at ballot {}", value.letter(), ballot(at))));
        let disagreement = run.disagreement().filter(|_| self.run.disagreement().is_none());
        let departure = departure.map(|why| format!("P2c: {why}"));
        let step = StoryStep {
            number: self.by.as_ref().map_or(1, |(step, _)| step.number + 1),
            actor,
            what,
            kind,
            changes,
            sends: sends.into_iter().map(|(dst, label)| (node_name(dst), label, None)).collect(),
            broke: departure.into_iter().chain(disagreement.map(|why| format!("{AGREEMENT}: {why}"))).collect(),
        };
        Some(OriginalState { run, by: Some((step, lesson)) })
    }

    /// Describes a node as a replica with one slot. The log cell shows the true ballot of the vote,
    /// which the original overwrites with its next promise.
    fn node(&self, node: usize) -> Value {
        let state = self.run.node(node);
        let (role, own) = match state.write {
            Write::Preparing { proposal, .. } => ("prepares", Some(proposal)),
            Write::Accepting { proposal, .. } => ("leads", Some(proposal)),
            _ => ("follower", None),
        };
        let is_decided = state.log.proposal == COMMITTED;
        let held = (!is_decided && state.log.proposal != INITIAL).then(|| ballot(state.log.proposal));
        let voted = state.ghost.votes.last().filter(|_| !is_decided).map(|(at, _)| ballot(*at));
        let cell = state.log.value.map(|value| {
            let is_chosen = self.run.chosen().iter().any(|(_, chosen)| *chosen == value);
            json!({"slot": 0, "value": value.letter(), "ballot": voted, "decided": is_decided, "chosen": is_chosen})
        });
        json!({
            "role": role,
            "member": "voter",
            "ballot": own.map(ballot),
            "promised": held,
            "decided": u8::from(is_decided),
            "applied": u8::from(is_decided),
            "first": 0,
            "log": cell.as_slice(),
            "fields": fields(&self.run, node),
        })
    }
}

impl Original {
    pub(crate) fn bounds(&self) -> String {
        let Scope { attempts, ties, .. } = self.scope;
        let ties = if ties { "" } else { ", no tie between answers" };
        format!("{NODES} nodes, one slot, {} ballots{ties}", attempts.iter().sum::<u8>())
    }

    /// Finds the shortest run in which two values are chosen. Returns the result of the search, the
    /// index of each choice on the path, and the steps.
    fn search(&self) -> Option<(Exhibit, Vec<usize>, Vec<StoryStep>)> {
        let (exhibit, events) = find_run(self.mechanism, self.scope, AGREEMENT)?;
        let mut state = self.beginning().1;
        let mut path = Vec::new();
        let mut steps = Vec::new();
        for event in events {
            path.extend(state.run.events().iter().position(|other| *other == event));
            state = state.after(event).expect("the search has taken this step");
            steps.extend(state.by.iter().map(|(step, _)| step.clone()));
        }
        Some((exhibit, path, steps))
    }

    /// Searches the scope. `None` if agreement holds there.
    pub(crate) fn refute(&self) -> Option<(Exhibit, Counterexample)> {
        let (exhibit, path, steps) = self.search()?;
        let example = Counterexample {
            scope: self.name.into(),
            property: AGREEMENT.into(),
            explanation: exhibit.broken.clone(),
            beginning: Vec::new(),
            steps,
            explore: stepwise::address(self, &path),
        };
        Some((exhibit, example))
    }
}

impl Stepwise for Original {
    type State = OriginalState;

    fn about(&self) -> Value {
        let writers = (0..NODES as u8).filter(|node| self.scope.attempts[usize::from(*node)] > 0);
        let value = |node| {
            let letter = crate::original::Value(node).letter();
            json!({"letter": letter, "meaning": format!("a client's write at node {node}")})
        };
        json!({
            "scope": self.name,
            "description": self.claim,
            "bounds": self.bounds(),
            "beginning": [],
            "sources": "",
            "replicas": NODES,
            "nodes": (0..NODES).map(node_name).collect::<Vec<_>>(),
            "values": writers.map(value).collect::<Vec<_>>(),
            "properties": super::properties::meanings([AGREEMENT]),
            "witnesses": [{"name": AGREEMENT, "text": "two values are chosen"}],
        })
    }

    fn beginning(&self) -> (Vec<OriginalState>, OriginalState) {
        (Vec::new(), OriginalState { run: Run::new(self.scope), by: None })
    }

    fn choices(&self, state: &OriginalState) -> Vec<Choice<OriginalState>> {
        let choice = |event: Event| Choice {
            node: event.node(),
            src: event.sender(),
            label: state.run.label(event),
            detail: None,
            next: state.after(event).ok_or(BEYOND_THE_BOUNDS),
        };
        state.run.events().into_iter().map(choice).collect()
    }

    fn moment(&self, state: &OriginalState) -> Value {
        let mut values = Vec::new();
        for (_, value) in state.run.chosen() {
            if !values.contains(&value.letter()) {
                values.push(value.letter());
            }
        }
        let chosen = (!values.is_empty()).then(|| json!({"slot": 0, "values": values}));
        let mut moment = json!({
            "nodes": (0..NODES).map(|node| state.node(node)).collect::<Vec<_>>(),
            "chosen": chosen.as_slice(),
            "rules": [{"name": AGREEMENT, "broken": state.run.disagreement(), "asked": chosen.is_some()}],
        });
        if let Some((step, say)) = &state.by {
            moment["step"] = json!(step);
            moment["say"] = json!(say);
        }
        moment
    }

    fn path_to(&self, name: &str) -> Result<Vec<usize>, String> {
        if name != AGREEMENT {
            return Err(format!("The scope {} has no witness called {name}.", self.name));
        }
        self.search().map(|(_, path, _)| path).ok_or_else(|| "No run of this scope chooses two values.".into())
    }
}
