//! Builds the Explorer's data for a scope's script: the fixed steps that set up the state from
//! which the search starts.
//!
//! The engine knows nothing of these steps, so they have no links and no messages in flight.

use super::moment::{self, ParticipantView};
use super::properties::meanings;
use super::vocabulary::Vocabulary;
use crate::engine::NO_PANIC;
use crate::gallery::narrator;
use crate::properties::effect::Effect;
use crate::properties::specified::Specified;
use crate::properties::step_checker::Rule;
use crate::report::Counterexample;
use crate::scopes::prefix::{self, BEGINNING, Broken, InitialState};
use crate::scopes::{ScopeOf, story};
use paxos_consensus::trace::Input;
use serde_json::{Value, json};
use stateright::actor::Actor;

/// The steps of a script, as the page shows them.
pub(super) struct Script<M: Specified> {
    /// The state before the first step, and the state after each step.
    pub(super) moments: Vec<Value>,
    /// A bit for each rule that some step exercised.
    pub(super) asked: u32,
    /// The short names of the scope's values, including the memberships seen in the script.
    pub(super) words: Vocabulary<M>,
}

impl<M: Specified> Script<M> {
    /// The whole script of `scope`, with a badge for each of the properties `names`. A script that
    /// cannot be played has no moments.
    pub(super) fn of(scope: &ScopeOf<M>, names: &[&str]) -> Self {
        let steps = scope.begin(Some(BEGINNING)).ok().map(|beginning| beginning.steps);
        let script = steps.and_then(|steps| Self::played(scope, &Broken { properties: Vec::new(), steps }, names));
        script.unwrap_or_else(|| Script { moments: Vec::new(), asked: 0, words: Vocabulary::new(scope) })
    }

    /// Builds the moments for the steps of `played`. The last step violates the properties that
    /// `played` lists.
    fn played(scope: &ScopeOf<M>, played: &Broken<M>, names: &[&str]) -> Option<Self> {
        let parties = scope.parties();
        let checker = scope.step_checker();
        let mut now = prefix::play(&parties, &checker, Some(BEGINNING), &[]).ok()?;
        let mut words = Vocabulary::new(scope);
        played.steps.iter().for_each(|step| words.note_state(&step.after.state));
        let moment = |now: &InitialState<M>, asked: u32, violated: &[(&str, String)]| {
            let participants = now.hosts.iter().map(|node| ParticipantView {
                state: &node.state,
                stored: &node.stored,
                timers: node.timers.iter().collect(),
            });
            let mut moment =
                moment::state(scope, &words, &participants.collect::<Vec<ParticipantView<'_, M>>>(), &now.record);
            moment["rules"] = badges(names, asked, violated, &words);
            moment
        };
        let mut moments = vec![moment(&now, 0, &[])];
        let mut asked = 0;
        for (step, mut exact) in played.steps.iter().zip(story::played(&parties, played)) {
            // Only the script itself changes a disk between two steps.
            let has_new_disk = step.input == Input::Start && step.before.stored != now.hosts[step.node].stored;
            if has_new_disk {
                exact.what = format!("{} starts with a new, empty disk", exact.actor);
            }
            now.hosts[step.node] = step.after.clone();
            let mut violated = if moments.len() == played.steps.len() { played.properties.clone() } else { Vec::new() };
            let chosen = now.record.chosen.clone();
            let has_ended = violated.iter().all(|(name, _)| *name != NO_PANIC);
            // The rules cannot check a step that panicked.
            if let Some(seen) = step.seen().filter(|_| has_ended) {
                let effect = Effect::of(&seen);
                asked |= Rule::asked(&seen, &effect);
                let (record, by_record) = checker.observe(&now.record, &effect);
                now.record = record;
                // A search for one property goes on past the violations of others.
                let found = checker.broken_anyway(&seen).into_iter().chain(by_record);
                violated.extend(found.map(|(rule, why)| (rule.name(), why)));
            }
            let mut moment = moment(&now, asked, &violated);
            let sends = step.sends.iter().map(|(dst, message)| (*dst, message));
            moment::add_step(&mut moment, &words, &exact, step.node, &step.input, sends.clone());
            let narrated = narrator::NarratedStep {
                node: step.node,
                input: &step.input,
                before: &step.before.state,
                after: &step.after.state,
                sends: sends.collect(),
                chosen_before: &chosen,
                chosen_after: &now.record.chosen,
                words: &words,
            };
            // The narrator would describe a start on a new disk as an ordinary restart.
            moment["say"] = json!((has_ended && !has_new_disk).then(|| narrated.say()));
            moments.push(moment);
        }
        Some(Script { moments, asked, words })
    }
}

/// Returns the page's data for a violation that occurs in the script, before the search starts.
/// Returns `None` if playing the script of `scope` does not lead to that violation.
pub(super) fn of_example<M: Specified>(scope: &ScopeOf<M>, example: &Counterexample) -> Option<Value> {
    let parties = scope.parties();
    // The run that found the violation asked for all properties, or for this one alone.
    let mut violations = [None, Some(example.property.as_str())].into_iter().filter_map(|it| scope.begin(it).err());
    let broken = violations.find(|broken| story::played(&parties, broken) == example.steps)?;
    // A panic, or a script that cannot be carried out, gets a badge only when it occurs.
    let occurs = |name: &&str| broken.properties.iter().any(|(other, _)| other == name);
    let names: Vec<&str> = [NO_PANIC, BEGINNING].into_iter().filter(occurs).chain(Rule::ALL.map(Rule::name)).collect();
    let Script { moments, words, .. } = Script::played(scope, &broken, &names)?;

    let nodes = parties.iter().enumerate().map(|(number, party)| format!("{} {number}", party.name()));
    let mut about = moment::about(scope, &words, nodes.collect());
    // The steps that are shown are the script's own, so nothing precedes them.
    about["beginning"] = json!([]);
    about["properties"] = meanings(names);
    Some(json!({"about": about, "moments": moments, "broken": moment::violation(&words, example), "script": true}))
}

/// Returns whether the bit of the rule `name` is set in `asked`, or `None` if that property is not
/// a rule.
pub(super) fn was_exercised(name: &str, asked: u32) -> Option<bool> {
    Rule::ALL.into_iter().find(|rule| rule.name() == name).map(|rule| asked & rule.bit() != 0)
}

/// Returns the status badges of one state. `violated` has the name and the reason of each failure,
/// and `asked` a bit for each rule that applied to some step so far. Properties of states are not
/// checked during a script.
fn badges<M: Specified>(names: &[&str], asked: u32, violated: &[(&str, String)], words: &Vocabulary<M>) -> Value {
    let badge = |name: &&str| {
        let why = violated.iter().find(|(other, _)| other == name).map(|(_, why)| words.explain(why));
        let asked = why.is_some() || was_exercised(name, asked).unwrap_or(*name == NO_PANIC && asked != 0);
        json!({"name": name, "broken": why, "asked": asked})
    };
    names.iter().map(badge).collect()
}

#[cfg(test)]
mod tests {
    use crate::explorer::page_of;
    use crate::report::{Counterexample, samples};
    use crate::scopes::prefix::SetupStep;
    use crate::scopes::{Scope, catalogue, story};
    use serde_json::Value;

    #[test]
    fn a_violation_in_a_script_has_a_page_with_the_state_after_each_step() {
        let mut scope: Scope = catalogue::find("members-amid-decisions").unwrap();
        scope.prefix.push(SetupStep::Admit(0));
        let broken = scope.begin(None).expect_err("node 0 is no client");
        let steps = story::played(&scope.parties(), &broken);
        let example = &Counterexample { steps, explore: String::new(), ..samples::counterexample() };

        let data = super::of_example(&scope, example).unwrap();
        let moments = data["moments"].as_array().unwrap();
        assert_eq!(moments.len(), example.steps.len() + 1);
        let first = &moments[0];
        let last = moments.last().unwrap();
        assert_eq!((&first["nodes"][1]["role"], &last["nodes"][1]["role"]), (&"follower".into(), &"leads".into()));
        assert_eq!(last["chosen"][3]["slot"], 3);
        let rules_with = |moment: &Value, field: &str| -> Vec<Value> {
            let rules = moment["rules"].as_array().unwrap().iter();
            rules
                .filter(|rule| rule[field].is_string() || rule[field] == true)
                .map(|rule| rule["name"].clone())
                .collect()
        };
        assert_eq!(rules_with(last, "broken"), ["beginning"]);
        assert!(moments.iter().rev().skip(1).all(|moment| rules_with(moment, "broken").is_empty()));
        assert!(rules_with(first, "asked").is_empty() && rules_with(last, "asked").contains(&"agreement".into()));
        assert!(page_of(&scope, example).unwrap().contains("client 0 has no request in flight"));

        scope.prefix.pop();
        assert_eq!(page_of(&scope, example), None, "this script breaks nothing");
    }
}
