//! Builds the Explorer page's data for a violation in a scope's script, the fixed steps that set up
//! the state from which the search starts.
//!
//! Such a violation comes before the first state of the search, so there is no path that
//! [`Walk`](super::Walk) could follow. The states come from the steps of the script instead.

use super::walk::{about, chosen, node, violation};
use crate::engine::NO_PANIC;
use crate::properties::effect::Effect;
use crate::properties::judge::Rule;
use crate::properties::specified::Specified;
use crate::report::Counterexample;
use crate::scopes::prefix::{self, BEGINNING, Seat};
use crate::scopes::{ScopeOf, story};
use serde_json::{Value, json};
use stateright::actor::Actor;

/// The data of a counterexample. `None` if playing the script of `scope` does not lead to it.
pub(super) fn of_example<M: Specified>(scope: &ScopeOf<M>, example: &Counterexample) -> Option<Value> {
    let (parties, judge) = (scope.parties(), scope.judge());
    // The run that found the violation asked for all properties, or for this one alone.
    let mut violations = [None, Some(example.property.as_str())].into_iter().filter_map(|it| scope.begin(it).err());
    let broken = violations.find(|broken| story::played(&parties, broken) == example.steps)?;

    let mut now = prefix::play(&parties, &judge, Some(BEGINNING), &[]).ok()?;
    let nodes = |seats: &[Seat<M>]| -> Vec<Value> {
        seats.iter().map(|seat| node(&seat.state, &seat.stored, &seat.timers)).collect()
    };
    let mut moments = vec![json!({"nodes": nodes(&now.seats), "chosen": [], "rules": badges(0, &[])})];
    let mut asked = 0;
    for (played, step) in broken.steps.iter().zip(&example.steps) {
        now.seats[played.node] = played.after.clone();
        let mut violated = Vec::new();
        if moments.len() == broken.steps.len() {
            violated.clone_from(&broken.properties);
        }
        // The rules cannot judge a step that panicked.
        if let Some(seen) = played.seen().filter(|_| violated.iter().all(|(name, _)| *name != NO_PANIC)) {
            let effect = Effect::of(&seen);
            asked |= Rule::asked(&seen, &effect);
            let (record, by_record) = judge.observe(&now.record, &effect);
            now.record = record;
            // A search for one property goes on past the violations of others.
            let found = judge.broken_anyway(&seen).into_iter().chain(by_record);
            violated.extend(found.map(|(rule, why)| (rule.name(), why)));
        }
        let rules = badges(asked, &violated);
        moments.push(json!({"step": step, "nodes": nodes(&now.seats), "chosen": chosen(&now.record), "rules": rules}));
    }

    let names = parties.iter().enumerate().map(|(number, party)| format!("{} {number}", party.name()));
    let mut about = about(scope, names.collect());
    // The steps that are shown are the script's own, so nothing precedes them.
    about["beginning"] = json!([]);
    Some(json!({"about": about, "moments": moments, "broken": violation(example), "script": true}))
}

/// Builds the status badges that the page shows for one state: one for each rule. A panic, or a
/// setup script that cannot be carried out, gets a badge only when it occurs. `violated` gives the
/// name and explanation of each failure. `asked` has a bit for each rule that applied to some step
/// so far, which the badge shows too.
fn badges(asked: u32, violated: &[(&str, String)]) -> Vec<Value> {
    let why = |name: &str| violated.iter().find(|(other, _)| *other == name).map(|(_, why)| why);
    let rules = Rule::ALL.map(|rule| (rule.name(), asked & rule.bit() != 0));
    let others = [NO_PANIC, BEGINNING].into_iter().filter(|name| why(name).is_some()).map(|name| (name, true));
    others.chain(rules).map(|(name, asked)| json!({"name": name, "broken": why(name), "asked": asked})).collect()
}

#[cfg(test)]
mod tests {
    use crate::explorer::page_of;
    use crate::report::{Counterexample, samples};
    use crate::scopes::prefix::Play;
    use crate::scopes::{Scope, catalogue, story};
    use serde_json::Value;

    #[test]
    fn a_violation_in_a_script_has_a_page_with_the_state_after_each_step() {
        let mut scope: Scope = catalogue::find("members-amid-decisions").unwrap();
        scope.prefix.push(Play::Admit(0));
        let broken = scope.begin(None).expect_err("node 0 is no client");
        let steps = story::played(&scope.parties(), &broken);
        let example = &Counterexample { steps, explore: String::new(), ..samples::counterexample() };

        let data = super::of_example(&scope, example).unwrap();
        let moments = data["moments"].as_array().unwrap();
        assert_eq!(moments.len(), example.steps.len() + 1);
        let (first, last) = (&moments[0], moments.last().unwrap());
        assert_eq!((&first["nodes"][1]["role"], &last["nodes"][1]["role"]), (&"follows".into(), &"leads".into()));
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
