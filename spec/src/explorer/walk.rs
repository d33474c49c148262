//! Converts a path through a scope with replicas into the data that the Explorer's page shows.

use super::moment::{self, ParticipantView};
use super::properties::meanings;
use super::script::{Script, was_exercised};
use super::source::Source;
use super::stepwise::{find_linked_choice, stale_link_message};
use super::vocabulary::Vocabulary;
use super::witnesses::Witnesses;
use crate::display;
use crate::engine::{self, Action, Cost, Ghost, State, StepRecord, StepView};
use crate::gallery::narrator;
use crate::properties::audit::AuditOf;
use crate::properties::effect::{Effect, digest};
use crate::properties::participants::{MsgOf, ParticipantOf};
use crate::properties::specified::Specified;
use crate::properties::step_checker::Rule;
use crate::report::{Counterexample, StoryStep};
use crate::scopes::oracle::Oracle;
use crate::scopes::{ScopeOf, SystemOf, story};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::Timer;
use paxos_consensus::trace::{Input, step};
use serde_json::{Value, json};
use stateright::Model;
use stateright::actor::Command;

/// The maximum number of steps in a path. The page would not show more.
const STEPS_MAX: usize = 2000;

/// Walks through the states of one scope.
pub struct Walk<M: Specified = Kv> {
    /// Boxed, like `script`, so that `Walk` is `Unpin` for every state machine. The released API
    /// promises that.
    scope: Box<ScopeOf<M>>,
    system: SystemOf<M>,
    /// What the page shows of the scope as a whole.
    about: Value,
    script: Box<Script<M>>,
    witnesses: Witnesses,
}

/// A checksum of a step's name, by which a link recognises the step.
fn checksum(name: &str) -> String {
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
        let script = Box::new(Script::of(scope, &names));
        let nodes = (0..system.interner().actors().len()).map(|node| system.who(node)).collect();
        let mut about = moment::about(scope, &script.words, nodes);
        about["scripted"] = script.moments.len().saturating_sub(1).into();
        about["properties"] = meanings(names);
        about["witnesses"] = Witnesses::listed(scope);
        Walk { scope: Box::new(scope.clone()), system, about, script, witnesses: Witnesses::default() }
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
    fn follow(&self, steps: &str) -> (Vec<Action>, Option<String>) {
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

    fn possible(&self, state: &State) -> Vec<Action> {
        let mut possible = Vec::new();
        self.system.actions(state, &mut possible);
        possible
    }

    /// The link of `action`, which is possible in `state`.
    fn link(&self, state: &State, action: &Action) -> String {
        let place = self.possible(state).iter().position(|other| other == action);
        format!("{}.{}", place.unwrap_or_default(), checksum(&self.system.name(action)))
    }

    /// The data of a path.
    fn data(&self, path: &[Action], lost: Option<&str>) -> Value {
        let states = engine::walk(&self.system, path);
        let records = engine::replay(&self.system, path);
        let mut words = self.script.words.clone();
        records.iter().for_each(|record| words.note_state(&record.after.state));

        let mut moments = self.script.moments.clone();
        let mut asked = self.script.asked;
        let mut first = self.moment(&states[0], &[], asked, &words);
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
            let mut moment = self.moment(&states[before + 1], &path[..=before], asked, &words);
            let sends = record.sends.iter().filter(|(.., is_new)| *is_new).map(|(dst, message, _)| (*dst, message));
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
    fn moment(&self, state: &State, path: &[Action], asked: u32, words: &Vocabulary<M>) -> Value {
        let view = self.system.view(state);
        // The actions list the messages in order, and then the timers in order. Variants with
        // different measurements come last.
        let timers = || view.locals().flat_map(|local| &local.timers);
        let actions = self.possible(state);
        let actions = actions.iter().enumerate().map(|(place, action)| {
            let name = self.system.name(action);
            let label = name.split_once(": ").map_or(name.as_str(), |(_, label)| label);
            let plain = actions.iter().position(|other| *other == action.plain()).unwrap_or(place);
            let (mut shown, node, input) = match *action {
                Action::Deliver(_) => {
                    let Some(message) = view.messages().nth(plain) else { return Value::Null };
                    let src = usize::from(message.src);
                    let dst = usize::from(message.dst);
                    let measured = self.system.interner().ghost().describe_variant(dst, action.variant());
                    let label = words.message(message.dst, &message.msg) + &measured;
                    let detail = display::message::<AuditOf<M>>(&message.msg);
                    let input = Input::Deliver { src: message.src, msg: message.msg.clone() };
                    (json!({"src": src, "dst": dst, "label": label, "detail": detail}), dst, input)
                }
                Action::Timeout(node, _) => {
                    let Some(timer) = timers().nth(plain - state.messages()) else { return Value::Null };
                    (json!({"node": node, "label": label}), node as usize, Input::Timeout(timer.clone()))
                }
                Action::Restart(node) => (json!({"node": node, "label": label}), node as usize, Input::Start),
            };
            let does = self.system.next_state(state, *action).is_some();
            shown["link"] = format!("{place}.{}", checksum(&name)).into();
            shown["does"] = does.into();
            if !does {
                let is_beyond = self.is_beyond_bounds(state, node, &input);
                shown["idle"] = if is_beyond { "beyond the bounds" } else { "no effect" }.into();
            }
            shown
        });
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
        moment["actions"] = actions.collect();
        moment["rules"] = rules.collect();
        moment
    }

    /// Returns whether the engine skips a step because the step exceeds the scope's bounds. The
    /// only other reason to skip a step is that it changes nothing. This calls the same cost
    /// function as the engine.
    fn is_beyond_bounds(&self, state: &State, node: usize, input: &Input<MsgOf<M>, Timer>) -> bool {
        // The engine marks a state beyond the bounds with a bit that belongs to no rule. Such a
        // state has no successors.
        if self.system.rules().iter().fold(state.broken(), |bits, rule| bits & !rule.bit) != 0 {
            return true;
        }
        let interner = self.system.interner();
        let before = self.system.view(state).local(node);
        let taken = step(&interner.actors()[node], node.into(), Some(&before.state), &before.stored, input);
        let mut sends = Vec::new();
        let mut stored = before.stored.clone();
        for output in &taken.outputs {
            match output {
                Command::Send(dst, message) => sends.push((*dst, message)),
                Command::Save(saved) => stored = Some(saved.clone()),
                Command::SetTimer(..) | Command::CancelTimer(_) | Command::ChooseRandom(..) => {}
            }
        }
        let view = StepView {
            node,
            input,
            before: &before.state,
            stored_before: &before.stored,
            after: taken.state.as_ref().unwrap_or(&before.state),
            stored_after: &stored,
            sends: &sends,
            restart: *input == Input::Start,
            first: false,
        };
        interner.ghost().cost(&view) != Cost::Free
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
        let states = engine::walk(&self.system, &path);
        Ok(states.iter().zip(&path).map(|(state, action)| self.link(state, action)).collect::<Vec<_>>().join("/"))
    }
}
