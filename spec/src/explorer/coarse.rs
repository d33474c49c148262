//! Shows scopes with coarse steps in the Explorer, and describes the steps of their
//! counterexamples. A coarse step is a whole exchange of messages between hosts.

use super::stepwise::{self, BEYOND_THE_BOUNDS, Choice, NO_EFFECT, Stepwise};
use crate::engine::{NO_PANIC, now};
use crate::report::{Counterexample, StepKind, StoryStep};
use crate::rules::scopes::coarse::{Coarse, CoarseScope, caught};
use crate::rules::scopes::display::{Fields, changes};
use crate::rules::scopes::explanation::sentence;
use crate::rules::scopes::identity::Findings;
use crate::rules::scopes::run::RunOptions;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// The time limit of the search for a witness, so that the page always gets an answer.
const SEARCH_TIME: Duration = Duration::from_secs(30);

/// The state of a scope with coarse steps, with the descriptions that the Explorer's page needs.
pub(crate) trait DescribeWorld: Coarse + Send + Sync {
    /// Returns the host in whose lane of the sequence diagram an action appears, and the action's
    /// label.
    fn headline(action: &Self::Action) -> (usize, String);

    /// Returns the fields of the page's data that describe the last step: `step`, `meets` and
    /// `say`.
    fn step(&self, scope: &CoarseScope<Self>, taken: &TakenStep<Self>) -> Value;

    /// Returns the data for the card that shows `host` on the page.
    fn card(&self, host: usize, host_config: &Self::HostConfig) -> Value;
}

pub(super) fn host_name(host: usize) -> String {
    format!("host {host}")
}

/// A state, with the step that has led to it.
#[derive(Clone)]
pub(crate) struct CoarseState<W: Coarse> {
    world: Rc<W>,
    by: Option<TakenStep<W>>,
    /// How many steps are left of each set of actions.
    left: Vec<u8>,
    /// The properties violated so far, each with the reason.
    violated: BTreeMap<&'static str, String>,
    /// The properties that have had something to check so far.
    exercised: BTreeSet<&'static str>,
}

/// A step that was taken.
#[derive(Clone)]
pub(crate) struct TakenStep<W: Coarse> {
    pub(super) before: Rc<W>,
    pub(super) action: W::Action,
    pub(super) findings: Findings,
    /// The steps of the script and those of the search each count from 1.
    number: usize,
    is_scripted: bool,
}

impl<W: Coarse> CoarseState<W> {
    fn after(&self, action: &W::Action, is_scripted: bool) -> Self {
        let mut world = W::clone(&self.world);
        let findings = caught(|| world.apply(action));
        let mut next = self.clone();
        // Keep the old state after a panic, which leaves a host in the middle of a handler.
        if !findings.violated.contains_key(NO_PANIC) {
            next.world = Rc::new(world);
        }
        next.note(&findings);
        let number = self.by.as_ref().filter(|by| by.is_scripted == is_scripted).map_or(1, |by| by.number + 1);
        next.by =
            Some(TakenStep { before: Rc::clone(&self.world), action: action.clone(), findings, number, is_scripted });
        next
    }

    fn note(&mut self, findings: &Findings) {
        self.exercised.extend(&findings.seen);
        for (property, why) in &findings.violated {
            self.violated.entry(property).or_insert_with(|| why.clone());
        }
    }

    fn has_panicked(&self) -> bool {
        self.violated.contains_key(NO_PANIC)
    }

    fn shows(&self, witness: &str) -> bool {
        self.by.as_ref().is_some_and(|by| by.findings.seen.contains(witness))
    }
}

impl<W: DescribeWorld> TakenStep<W> {
    /// Describes how the step changes the `fields` of each host. `hosts` is the number of hosts.
    pub(super) fn changes(&self, after: &W, hosts: usize, fields: impl Fn(&W, usize) -> Fields) -> Vec<String> {
        let of = |host| changes(&fields(&self.before, host), &fields(after, host));
        (0..hosts).flat_map(|host| of(host).into_iter().map(move |change| format!("host {host}, {change}"))).collect()
    }

    /// Builds the JSON that [`DescribeWorld::step`] returns.
    pub(super) fn to_step_json(&self, changes: Vec<String>, meets: Value, say: &str) -> Value {
        let (host, label) = W::headline(&self.action);
        let step = StoryStep {
            number: self.number,
            actor: host_name(host),
            what: self.action.to_string(),
            kind: StepKind::Timeout { node: host_name(host), label },
            changes,
            sends: Vec::new(),
            broke: self.findings.violated.iter().map(|(property, why)| format!("{property}: {why}")).collect(),
        };
        json!({"step": step, "meets": meets, "say": sentence(say)})
    }

    /// Returns whether the step did nothing at all. A refused handshake changes no state either,
    /// but is worth showing.
    fn is_idle(&self, after: &W) -> bool {
        let Findings { events, violated, .. } = &self.findings;
        events.is_empty() && violated.is_empty() && self.before.fingerprint() == after.fingerprint()
    }
}

/// Replaces the steps of `example` by the Explorer's more detailed ones, and adds its Explorer URL.
pub(crate) fn add_explorer_steps<W: DescribeWorld>(scope: &CoarseScope<W>, example: &mut Counterexample) {
    let mut state = scope.beginning().1;
    let mut path = Vec::new();
    let mut steps = Vec::<StoryStep>::new();
    for step in &example.steps {
        let is_step = |(_, choice): &(usize, Choice<CoarseState<W>>)| choice.detail.as_ref() == Some(&step.what);
        let Some((index, Choice { next: Ok(next), .. })) = scope.choices(&state).into_iter().enumerate().find(is_step)
        else {
            return;
        };
        state = next;
        path.push(index);
        steps.extend(serde_json::from_value(scope.moment(&state)["step"].take()));
    }
    example.steps = steps;
    example.explore = stepwise::address(scope, &path);
}

impl<W: DescribeWorld> Stepwise for CoarseScope<W> {
    type State = CoarseState<W>;

    fn about(&self) -> Value {
        let witness = |name: &&str| json!({"name": name, "text": name.trim_start_matches("sometimes ")});
        json!({
            "scope": self.name,
            "description": self.description,
            "bounds": self.bounds(),
            "beginning": self.script.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "sources": "",
            "replicas": self.host_configs.len(),
            "nodes": (0..self.host_configs.len()).map(host_name).collect::<Vec<_>>(),
            "properties": super::properties::meanings(self.properties()),
            "witnesses": self.witnesses.iter().map(witness).collect::<Vec<_>>(),
        })
    }

    fn beginning(&self) -> (Vec<CoarseState<W>>, CoarseState<W>) {
        let mut state = CoarseState {
            world: Rc::new(W::new(&self.host_configs)),
            by: None,
            left: self.moves.iter().map(|(steps, _)| *steps).collect(),
            violated: BTreeMap::new(),
            exercised: BTreeSet::new(),
        };
        let mut script = Vec::new();
        for action in &self.script {
            if !state.has_panicked() {
                let next = state.after(action, true);
                script.push(std::mem::replace(&mut state, next));
            }
        }
        (script, state)
    }

    fn choices(&self, state: &CoarseState<W>) -> Vec<Choice<CoarseState<W>>> {
        let choice = |set: Option<usize>, action: &W::Action| {
            let next = if set.is_some_and(|set| state.left[set] == 0) || state.has_panicked() {
                Err(BEYOND_THE_BOUNDS)
            } else {
                let mut next = state.after(action, false);
                if let Some(set) = set {
                    next.left[set] -= 1;
                }
                if next.by.as_ref().is_some_and(|by| by.is_idle(&next.world)) { Err(NO_EFFECT) } else { Ok(next) }
            };
            let (node, label) = W::headline(action);
            Choice { node, src: None, label, detail: Some(action.to_string()), next }
        };
        self.actions(&state.world).iter().map(|next| choice(next.set, &next.action)).collect()
    }

    fn moment(&self, state: &CoarseState<W>) -> Value {
        let mut state = state.clone();
        let is_searched = state.by.as_ref().is_some_and(|by| !by.is_scripted || by.number == self.script.len());
        if is_searched && !self.recovering.is_empty() {
            let recovery = caught(|| state.world.check_recovery(&self.recovering));
            state.note(&recovery);
            state.by.iter_mut().for_each(|by| by.findings.violated.extend(recovery.violated.clone()));
        }
        let rule =
            |name| json!({"name": name, "broken": state.violated.get(name), "asked": state.exercised.contains(name)});
        let mut moment = state.by.as_ref().map_or_else(|| json!({}), |by| state.world.step(self, by));
        moment["nodes"] = self
            .host_configs
            .iter()
            .enumerate()
            .map(|(host, host_config)| state.world.card(host, host_config))
            .collect();
        moment["chosen"] = json!([]);
        moment["rules"] = self.properties().into_iter().map(rule).collect();
        moment
    }

    /// Searches for the witness `name`. As in the check, an event in the script does not count as a
    /// witness. The exception is a fenced node: it stays fenced, so the first state of the search
    /// may already show it.
    fn path_to(&self, name: &str) -> Result<Vec<usize>, String> {
        if !self.witnesses.contains(&name) {
            return Err(format!("The scope {} has no witness called {name}.", self.name));
        }
        let (_, first) = self.beginning();
        if name.ends_with("is fenced") && first.shows(name) {
            return Ok(Vec::new());
        }
        let options = RunOptions { property: Some(name.into()), threads: 1, ..RunOptions::default() };
        let outcome = W::model(self).check(&options, Some(now() + SEARCH_TIME));
        match (outcome.discovered.is_empty(), outcome.is_exhausted) {
            (false, _) => Ok(outcome.path),
            (true, true) => Err("It happens in no run of this scope.".into()),
            (true, false) => {
                Err(format!("It does not happen in the first {} states of this scope.", outcome.found.unique))
            }
        }
    }
}
