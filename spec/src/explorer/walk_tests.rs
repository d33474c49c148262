//! Tests the Explorer's data for scopes with replicas.

use super::Walk;
use super::source::Source;
use crate::cli::Bounds;
use crate::engine::{decode, encode};
use crate::report::{Counterexample, files, samples};
use crate::scopes::{Scope, Variation, catalogue, story};
use serde_json::{Value, json};

fn walk_of(scope: &Scope) -> Walk {
    Walk::new(scope, scope.system(Variation::default()).unwrap())
}

fn walk(name: &str) -> Walk {
    walk_of(&catalogue::find(name).unwrap())
}

fn all<'a>(value: &'a Value, key: &str) -> &'a [Value] {
    value[key].as_array().unwrap_or_else(|| panic!("no {key} in {value}"))
}

fn last(data: &Value) -> &Value {
    all(data, "moments").last().unwrap()
}

fn is_asked(moment: &Value, name: &str) -> bool {
    all(moment, "rules").iter().any(|rule| rule["name"] == name && rule["asked"] == true)
}

#[test]
fn a_value_is_chosen_by_the_seven_steps_that_it_needs_and_has_a_letter() {
    let walk = walk("one-slot-two-ballots");
    let steps = walk.witness("sometimes a value is chosen").unwrap();
    // A timer, a prepare, a promise, the value's arrival, the flush, and two accepts.
    assert_eq!(steps.split('/').count(), 7);
    let data = walk.along(&steps);
    assert_eq!(last(&data)["chosen"], json!([{"slot": 0, "values": ["A"]}]));
    assert_eq!(last(&data)["step"]["label"], "accept(1.0, slot 0, A)");
    assert_eq!(data["about"]["values"][0], json!({"letter": "A", "meaning": "put k=v"}));
    let cells = |moment: &Value| -> Vec<Value> {
        all(moment, "nodes")[..3].iter().flat_map(|node| all(node, "log")).map(|cell| cell["chosen"].clone()).collect()
    };
    assert_eq!((cells(&data["moments"][6]), cells(last(&data))), (vec![false.into()], vec![true.into(); 2]));
    for moment in all(&data, "moments") {
        let fields: Vec<_> = all(moment, "nodes").iter().map(|node| &node["fields"]).collect();
        let labels: Vec<_> = all(moment, "actions").iter().map(|action| &action["label"]).collect();
        let shown = json!([moment["step"], fields, labels]).to_string();
        assert!(!shown.contains("put k=v"), "{shown}");
    }
    assert_eq!(walk.witness("agreement").unwrap_err(), "The scope one-slot-two-ballots has no such witness.");
}

#[test]
fn a_rule_is_exercised_from_its_first_step_on_this_path_whatever_was_seen_elsewhere() {
    let walk = walk("one-slot-two-ballots");
    let data = walk.along(&walk.witness("sometimes a value is chosen").unwrap());
    let asked: Vec<bool> = all(&data, "moments").iter().map(|moment| is_asked(moment, "agreement")).collect();
    assert_eq!(asked, [false, false, false, false, false, false, true, true]);
    assert!(!is_asked(last(&walk.along("")), "agreement"));
}

#[test]
fn a_step_without_effect_is_distinguished_from_one_beyond_the_bounds() {
    let data = walk("one-slot-two-ballots").along("");
    let idle = |node: usize, label: &str| {
        let is_it = |action: &&Value| action["label"] == label && (action["node"] == node || action["dst"] == node);
        all(last(&data), "actions").iter().find(is_it).unwrap()["idle"].clone()
    };
    assert_eq!(idle(0, "election timer"), Value::Null);
    assert_eq!(idle(2, "election timer"), "beyond the bounds", "node 2 may begin no ballot");
    assert_eq!(idle(0, "forward(A, relayed)"), "no effect", "node 0 does not lead");
}

#[test]
fn a_script_comes_first_as_steps_without_links_and_changes_the_members() {
    let data = walk("members-amid-decisions").along("0");
    let moments = all(&data, "moments");
    let scripted = data["about"]["scripted"].as_u64().unwrap() as usize;
    assert_eq!(moments.len(), scripted + 2);
    assert!(moments[..=scripted].iter().all(|moment| moment["scripted"] == true && moment["link"].is_null()));
    assert!(moments[1..].iter().all(|moment| moment["step"]["what"].is_string()));
    assert!(moments[scripted]["actions"].is_array() && moments[scripted - 1]["actions"].is_null());
    assert!(last(&data)["link"].is_string() && last(&data)["scripted"].is_null());
    let members = |moment: &Value| all(moment, "nodes").iter().map(|node| node["member"].clone()).collect::<Value>();
    assert_eq!(members(&moments[0]), json!(["voter", "voter", "voter", "learner", null, null]));
    assert_eq!(members(last(&data)), json!(["learner", "voter", "voter", "learner", null, null]));
    assert_eq!(last(&data)["chosen"][3]["values"], json!(["demote node 0"]));
}

/// A shortest path to a chosen value, as if it broke a property. It is explained by its last step.
fn example(scope: &Scope) -> Counterexample {
    let walk = walk_of(scope);
    let system = scope.system(Variation::default()).unwrap();
    let path = decode(&system, &walk.witness("sometimes a value is chosen").unwrap()).unwrap();
    let steps = story::steps(&system, &path);
    let explanation = steps.last().unwrap().what.clone();
    assert!(explanation.contains("put k=v as s"), "{explanation}");
    let explore = format!("#/steps/{}", encode(&system, &path));
    Counterexample { steps, explanation, explore, ..samples::counterexample() }
}

#[test]
fn sessions_and_timers_are_shown_only_if_relevant_to_the_violation() {
    let scope = catalogue::find("one-slot-two-ballots").unwrap();
    let root = tempfile::tempdir().unwrap();
    files::prepare(root.path()).unwrap();
    let example = example(&scope);
    for (why, has_ids, has_timers) in [
        ("It decides `session of node 1 in incarnation 1`.", false, false),
        ("`open a session as s0.0#1` and `open a session as s0.0#2` are chosen.", true, false),
        ("It has lost a session.", true, false),
        ("It has no timer.", false, true),
    ] {
        let example = Counterexample { explanation: why.into(), ..example.clone() };
        let written = super::files::write_folded(root.path(), &scope, &example).unwrap();
        let text = std::fs::read_to_string(root.path().join(&written.files[0])).unwrap();
        assert_eq!((text.contains("A as s1000.0#1"), text.contains("| timers")), (has_ids, has_timers), "{text}");
        assert!(text.contains("A = put k=v") && text.contains("node 0, node 1 and node 2"), "{text}");
        assert!(!text.contains("incarnation") && written.summary().steps == 7, "{text}");
    }
}

#[test]
fn a_counterexample_keeps_its_exact_words_and_its_page_has_the_script_and_the_letters() {
    let scope = catalogue::find("hole").unwrap();
    let example = example(&scope);
    let data = walk_of(&scope).of_example(&example).unwrap();
    let steps = example.steps.len();
    assert_eq!(data["broken"]["why"], last(&data)["step"]["what"]);
    assert!(!data["broken"]["why"].to_string().contains("put"), "{}", data["broken"]);
    assert_eq!((&data["moments"][1]["scripted"], &last(&data)["step"]["number"]), (&true.into(), &steps.into()));
}

#[test]
fn a_scope_of_check_run_offers_witnesses_though_it_demands_none() {
    let walk = walk_of(&Scope::own(&Bounds { replicas: Some(1), slots: Some(2), ..Bounds::default() }).unwrap());
    let data = walk.along("");
    let offered = all(&data["about"], "witnesses");
    assert!(offered.len() > 1, "{offered:?}");
    for witness in offered {
        assert!(!walk.witness(witness["name"].as_str().unwrap()).unwrap().is_empty());
    }
}
