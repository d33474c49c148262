//! Tests the summary of a run: its size, its counts, and which guarantees it states.

use super::{Context, GUARANTEES, summary};
use crate::cli::Catalogue;
use crate::report::{CoverageReport, PropertyReport, ScopeReport, Verdict, samples, samples::run};
use crate::scopes::run::Scopes;

fn scope(name: &str, unique_states: u64, properties: &[(&str, Verdict)]) -> ScopeReport {
    let properties =
        properties.iter().map(|(name, verdict)| PropertyReport { name: (*name).into(), verdict: *verdict });
    ScopeReport { unique_states, properties: properties.collect(), ..samples::report(name) }
}

/// The numbers of scopes and states in the row of `topic`.
fn counts<'a>(text: &'a str, topic: &str) -> Option<[&'a str; 2]> {
    let mut words = text.lines().find(|line| line.starts_with(topic))?.split_whitespace().rev();
    let states = words.next()?;
    Some([words.next()?, states])
}

fn last(text: &str) -> &str {
    text.lines().last().unwrap()
}

#[track_caller]
fn assert_fits(text: &str, lines: usize) {
    assert!(text.lines().count() <= lines, "{} lines:\n{text}", text.lines().count());
    assert!(text.lines().all(|line| line.chars().count() <= 100), "{text}");
}

#[track_caller]
fn assert_plain(text: &str) {
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    for term in [" script", "coarse", " mode ", " mode,", "exhausted", "heartbeats lost"] {
        assert!(!words.contains(term), "`{term}` needs the glossary:\n{text}");
    }
}

#[test]
fn a_pass_of_all_scopes_fits_into_48_lines_of_a_hundred_columns() {
    let report = |name: &str| {
        let properties = Scopes.properties(name, true);
        let holding: Vec<_> = properties.iter().map(|name| (name.as_str(), Verdict::Holds)).collect();
        ScopeReport { bounds: Scopes.bounds(name), ..scope(name, 9_999_999, &holding) }
    };
    let mut run = run(Scopes.scopes().iter().map(|scope| report(&scope.name)).collect(), 0);
    run.marks = Some(CoverageReport { total: 300, unreached: vec![] });
    run.record = Some(format!("spec/record.json differs in {}", "the counts of a-scope, ".repeat(200)));
    let text = summary(&run, &Context { larger_left_out: 100, rules_are_proved: true, ..Context::default() });
    // `cargo run` prints two lines of its own.
    assert_fits(&text, 46);
    assert!(text.contains("Record: spec/record.json differs") && !text.contains("has tested"), "{text}");
    assert!(text.starts_with("Agreement holds") && text.contains("The largest scope that starts empty"), "{text}");
    assert!(last(&text).starts_with("PASSED: "), "{text}");
    assert_plain(&text);
    for scope in &run.scopes {
        let context = Context { default_left_out: 100, explore: Some(&scope.name), ..Context::default() };
        let text = summary(&self::run(vec![scope.clone()], 0), &context);
        assert_fits(&text, 40);
        assert_plain(&text);
    }
}

#[test]
fn every_sentence_fits_in_one_line_with_its_numbers() {
    for guarantee in GUARANTEES {
        let scopes = vec![scope("one", 9_999_999, &[(guarantee.property, Verdict::Holds)]); 999];
        let text = summary(&run(scopes, 0), &Context::default());
        assert!(text.contains(guarantee.sentence), "{text}");
        assert_fits(&text, 40);
    }
}

#[test]
fn only_scopes_that_exercise_a_guarantee_count_for_it() {
    let scopes = vec![
        scope("a", 1000, &[("agreement", Verdict::Holds), ("linearizable", Verdict::NotAsked)]),
        scope("b", 200, &[("agreement", Verdict::Holds), ("timers-set", Verdict::Holds)]),
        scope("c", 30, &[("agreement", Verdict::NotAsked), ("one-value-a-ballot", Verdict::Holds)]),
    ];
    let text = summary(&run(scopes, 0), &Context::default());
    assert_eq!(counts(&text, "agreement"), Some(["2", "1,200"]));
    assert_eq!((counts(&text, "linearizable"), counts(&text, "progress")), (None, None));
    assert!(text.contains("Also holds: `timers-set`\n") && text.contains(" linearizable,"), "{text}");
    assert_eq!(last(&text), "PASSED: no property is violated in 1,230 states of 3 scopes (1.00 s).");
}

#[test]
fn nothing_is_called_proved_after_a_change_of_the_rules() {
    let run = run(vec![scope("hole", 7, &[("refines-spec", Verdict::Holds)])], 0);
    for rules_are_proved in [false, true] {
        let text = summary(&run, &Context { rules_are_proved, ..Context::default() });
        assert_eq!(text.contains("proved"), rules_are_proved, "{text}");
    }
}

#[test]
fn induction_and_seeded_runs_are_counted_apart() {
    let properties = [("store-as-specified", Verdict::Holds), ("refines-spec", Verdict::Holds)];
    let of = |name| ScopeReport { bounds: Scopes.bounds(name), generated_states: 50, ..scope(name, 7, &properties) };
    let others = ["store-seeded", "store-seeded-wide", "store-timers-seeded", "one-step-from-anywhere"].map(of);
    let all = [&others[..], &["store-leases", "store-users"].map(of)].concat();
    let text = summary(&run(all, 0), &Context { larger_left_out: 4, ..Context::default() });
    assert_eq!([counts(&text, "state machine"), counts(&text, "refinement")], [Some(["2", "14"]); 2]);
    let opening = "Checked 6 of 10 scopes (small, bounded models): 2 exhaustively, 1 by induction, 3 by random runs. \
                   The random runs checked 150 steps, but not every state. \
                   Induction: every single step from every state that the invariant allows (50 steps).";
    assert!(text.replace('\n', " ").starts_with(opening), "{text}");
    assert_eq!(last(&text), "PASSED: no property is violated in 6 scopes (2 exhaustive, with 14 states; 1.00 s).");
    for scope in others {
        let text = summary(&run(vec![scope], 0), &Context::default());
        assert!(!text.contains("Visited every state") && !text.contains("What holds"), "{text}");
        assert_eq!(last(&text), "PASSED: no property is violated in 1 scope, without an exhaustive search (1.00 s).");
    }
}

#[test]
fn a_search_for_one_property_claims_no_other() {
    let properties = [("agreement", Verdict::Holds), ("no-panic", Verdict::Holds), ("prefix", Verdict::NotAsked)];
    let run = run(vec![scope("a", 7, &properties)], 0);
    let of = |property| summary(&run, &Context { property: Some(property), ..Context::default() });
    let text = of("agreement");
    assert_eq!((counts(&text, "agreement"), counts(&text, "no panic")), (Some(["1", "7"]), None));
    assert_eq!(last(&text), "PASSED: `agreement` holds in 7 states of 1 scope (1.00 s).");
    let text = of("prefix");
    assert!(!text.to_lowercase().contains("holds"), "{text}");
    assert_eq!(last(&text), "NOTHING SHOWN: no step exercised `prefix`.");
}

#[test]
fn a_scope_that_did_not_end_counts_for_nothing() {
    let stopped = ScopeReport { exhausted: false, ..scope("b", 50, &[("agreement", Verdict::Holds)]) };
    let text = summary(&run(vec![stopped.clone()], 2), &Context::default());
    assert!(!text.contains("holds") && text.starts_with("Scope `b` stopped after 50 states"), "{text}");
    let text = summary(&run(vec![scope("a", 7, &[("agreement", Verdict::Holds)]), stopped], 2), &Context::default());
    assert_eq!(counts(&text, "agreement"), Some(["1", "7"]));
    assert!(last(&text).starts_with("INCOMPLETE: 1 of 2 scopes did not end."), "{text}");
}

#[test]
fn a_failure_states_no_guarantee_and_names_its_cause() {
    let good = scope("a", 7, &[("agreement", Verdict::Holds)]);
    let text =
        |bad: Verdict| summary(&run(vec![good.clone(), scope("b", 5, &[("prefix", bad)])], 1), &Context::default());
    assert_eq!(text(Verdict::Violated), "FAILED: `prefix` is violated in 1 of 2 scopes.");
    assert!(text(Verdict::NotWitnessed).starts_with("Scope `b` never reaches `prefix`\n\nFAILED: 1 of 2 scopes"));
    assert!(text(Verdict::Holds).starts_with("FAILED: no property is violated, but the record"));
}

#[test]
fn another_machine_is_not_sent_to_the_commands_of_the_store() {
    let run = run(vec![scope("requests", 7, &[("machine-laws", Verdict::Holds)])], 0);
    let text = summary(&run, &Context { is_other_machine: true, explore: Some("requests"), ..Context::default() });
    assert!(text.contains("`explore requests`") && !text.contains("cargo") && !text.contains("key-value"), "{text}");
    assert_eq!(text.matches("state machine").count(), 1, "{text}");
}
