//! Converts a path through a scope with replicas into the data that the Explorer's page shows.

use super::moment::{self, ParticipantView};
use super::properties::meanings;
use super::script::{Script, was_exercised};
use super::source::{Questions, Source};
use super::stepwise::{find_linked_choice, stale_link_message};
use super::vocabulary::Vocabulary;
use super::witnesses::Witnesses;
use crate::engine::{self, Action, State, StepRecord};
use crate::gallery::narrator;
use crate::properties::effect::{Effect, digest};
use crate::properties::participants::ParticipantOf;
use crate::properties::specified::Specified;
use crate::properties::step_checker::Rule;
use crate::report::{Counterexample, StoryStep};
use crate::scopes::oracle::Oracle;
use crate::scopes::{ScopeOf, SystemOf, story};
use paxos_consensus::kv::Kv;
use serde_json::{Value, json};
use stateright::Model;

/// The maximum number of steps in a path. The page would not show more.
const STEPS_MAX: usize = 2000;

/// Walks through the states of one scope.
pub struct Walk<M: Specified = Kv> {
    pub(super) scope: ScopeOf<M>,
    pub(super) system: SystemOf<M>,
    /// What the page shows of the scope as a whole.
    about: Value,
    pub(super) script: Script<M>,
    witnesses: Witnesses,
}

/// A checksum of a step's name, by which a link recognises the step.
pub(super) fn checksum(name: &str) -> String {
    format!("{:04x}", digest(&name) as u16)
}

/// Returns a bit for each rule that `step` exercises.
fn exercised_by<M: Specified>(step: &StepRecord<ParticipantOf<M>>) -> u32 {
    let sends: Vec<_> = step.sends.iter().map(|(dst, message, _)| (*dst, message.clone())).collect();
    let seen = Oracle::seen_of_path(step, &sends).filter(|_| step.panicked.is_none());
    seen.map_or(0, |seen| Rule::asked::<M>(&seen, &Effect::of(&seen)))
}

impl<M: Specified> Walk<M> {
    /// Walks through `scope`, which is explored as `system`.
    pub fn new(scope: &ScopeOf<M>, system: SystemOf<M>) -> Walk<M> {
        let names = system.violations_named();
        let script = Script::of(scope, &names);
        let nodes = (0..system.interner().actors().len()).map(|node| system.who(node)).collect();
        let mut about = moment::about(scope, &script.words, nodes);
        about["scripted"] = script.moments.len().saturating_sub(1).into();
        about["properties"] = meanings(names);
        about["witnesses"] = Witnesses::listed(scope);
        about["questions"] = super::about_questions();
        Walk { scope: scope.clone(), system, about, script, witnesses: Witnesses::default() }
    }

    /// Follows the path encoded in an Explorer URL, and returns the page's data for it.
    ///
    /// `steps` is a list of `INDEX.CHECKSUM`, separated by `/`. The index selects one of the
    /// actions possible in the current state; the checksum is that of the action's name. If they
    /// disagree, as they may after the sources have changed, the action is looked up by its
    /// checksum. If no action matches, the path ends there, and the data includes an error message.
    ///
    /// The steps of the scope's script come first in the data. They are no part of `steps`.
    pub fn along(&self, steps: &str) -> Value {
        let (path, lost) = self.follow(steps);
        self.data(&path, lost.as_deref())
    }

    /// The page's data for the steps of a counterexample. Returns `None` if following the
    /// counterexample's Explorer URL yields different steps. That can happen if state-space
    /// reductions were on in the search and are off in this walk, or the other way round.
    pub fn of_example(&self, example: &Counterexample) -> Option<Value> {
        let (path, lost) = self.follow(example.explore.strip_prefix("#/steps/0")?);
        let whats = |steps: &[StoryStep]| steps.iter().map(|step| step.what.clone()).collect::<Vec<_>>();
        if whats(&story::steps(&self.system, &path)) != whats(&example.steps) {
            return None;
        }
        let mut data = self.data(&path, lost.as_deref());
        data["broken"] = moment::violation(&self.script.words, example);
        Some(data)
    }

    /// Returns the actions that `steps` selects. If one is not possible, stops there and also
    /// returns an error message.
    pub(super) fn follow(&self, steps: &str) -> (Vec<Action>, Option<String>) {
        let mut state = self.system.start().clone();
        let mut path = Vec::new();
        for (number, step) in (1..).zip(steps.split('/').filter(|step| !step.is_empty()).take(STEPS_MAX)) {
            let possible = self.possible(&state);
            let action = find_linked_choice(&possible, step, |action| checksum(&self.system.name(action)))
                .map(|place| possible[place]);
            let Some((action, next)) = action.and_then(|it| Some((it, self.system.next_state(&state, it)?))) else {
                return (path, Some(stale_link_message(number)));
            };
            path.push(action);
            state = next;
        }
        (path, None)
    }

    pub(super) fn possible(&self, state: &State) -> Vec<Action> {
        let mut possible = Vec::new();
        self.system.actions(state, &mut possible);
        possible
    }

    /// The link of `action`, which is possible in `state`.
    fn link(&self, state: &State, action: &Action) -> String {
        let place = self.possible(state).iter().position(|other| other == action);
        format!("{}.{}", place.unwrap_or_default(), checksum(&self.system.name(action)))
    }

    /// The links of the steps of `path`, as [`Self::along`] takes them.
    pub(super) fn links(&self, path: &[Action]) -> String {
        let states = engine::walk(&self.system, path);
        states.iter().zip(path).map(|(state, action)| self.link(state, action)).collect::<Vec<_>>().join("/")
    }

    /// The names of values and memberships on a path with these steps.
    fn words_after(&self, records: &[StepRecord<ParticipantOf<M>>]) -> Vocabulary<M> {
        let mut words = self.script.words.clone();
        records.iter().for_each(|record| words.note_state(&record.after.state));
        words
    }

    /// The data of a path.
    fn data(&self, path: &[Action], lost: Option<&str>) -> Value {
        let states = engine::walk(&self.system, path);
        let records = engine::replay(&self.system, path);
        let words = self.words_after(&records);

        let mut moments = self.script.moments.clone();
        let mut asked = self.script.asked;
        let mut first = self.moment(&states[0], &[], &[], asked, &words);
        // The script's last state is the first of the search, which knows what can happen in it.
        if let Some(mut last) = moments.pop().filter(|_| !moments.is_empty()) {
            first["step"] = last["step"].take();
            first["detail"] = last["detail"].take();
            first["say"] = last["say"].take();
            moments.push(first);
            moments.iter_mut().for_each(|moment| moment["scripted"] = true.into());
        } else {
            moments.push(first);
        }
        for (before, (record, exact)) in records.iter().zip(story::steps(&self.system, path)).enumerate() {
            asked |= exercised_by(record);
            let mut moment = self.moment(&states[before + 1], &path[..=before], &records[..=before], asked, &words);
            let sends = record.sends.iter().map(|(dst, message, _)| (*dst, message));
            moment::add_step(&mut moment, &words, &exact, record.node, &record.input, sends);
            let chosen = |state| &self.system.view(state).record().chosen;
            let narrated = narrator::NarratedStep {
                node: record.node,
                input: &record.input,
                before: &record.before.state,
                after: &record.after.state,
                sends: record.sends.iter().map(|(dst, message, _)| (*dst, message)).collect(),
                chosen_before: chosen(&states[before]),
                chosen_after: chosen(&states[before + 1]),
                words: &words,
            };
            moment["say"] = json!(record.panicked.is_none().then(|| narrated.say()));
            moment["link"] = self.link(&states[before], &record.action).into();
            moments.push(moment);
        }
        let mut data = json!({"about": self.about, "lost": lost});
        data["moments"] = moments.into();
        data
    }

    /// One state: the nodes, the messages in flight, what can happen, and the rules. `asked` has a
    /// bit for each rule that has applied to a step of the script or of `path`.
    fn moment(
        &self,
        state: &State,
        path: &[Action],
        records: &[StepRecord<ParticipantOf<M>>],
        asked: u32,
        words: &Vocabulary<M>,
    ) -> Value {
        let view = self.system.view(state);
        let violated = self.system.violated(state);
        let rules = self.system.violations_named().into_iter().map(|name| {
            let why = violated.contains(&name).then(|| story::why(&self.system, path, name));
            // Properties that are not rules are checked in every state.
            let asked = why.is_some() || was_exercised(name, asked).unwrap_or(true);
            json!({"name": name, "broken": why.map(|why| words.explain(&why)), "asked": asked})
        });
        let parties = view.locals().map(|local| ParticipantView {
            state: &local.state,
            stored: &local.stored,
            timers: local.timers.iter().collect(),
        });
        let mut moment =
            moment::state(&self.scope, words, &parties.collect::<Vec<ParticipantView<'_, M>>>(), view.record());
        moment["actions"] = self.actions(state, records, words);
        moment["rules"] = rules.collect();
        moment
    }
}

impl<M: Specified> Source for Walk<M> {
    fn along(&self, steps: &str) -> Value {
        Walk::along(self, steps)
    }

    fn witness(&self, name: &str) -> Result<String, String> {
        let places: Vec<String> = self.witnesses.path(&self.scope, name)?.iter().map(usize::to_string).collect();
        let (path, None) = self.follow(&places.join("/")) else {
            return Err("The path that the search found cannot be taken in this Explorer.".into());
        };
        Ok(self.links(&path))
    }

    fn choices(&self, steps: &str) -> Value {
        let (path, _) = self.follow(steps);
        let records = engine::replay(&self.system, &path);
        self.actions(&engine::walk(&self.system, &path)[path.len()], &records, &self.words_after(&records))
    }

    fn questions(&self) -> Option<&dyn Questions> {
        Some(self)
    }
}
