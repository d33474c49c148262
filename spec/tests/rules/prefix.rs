//! Tests of the setup scripts that lead to a scope's initial state.

use paxos_consensus::replica::Timer;
use paxos_engine::NO_PANIC;
use paxos_spec::rules::properties::participants::Client;
use paxos_spec::rules::scopes::prefix::{BEGINNING, Broken, Goal, SetupStep, play};
use paxos_spec::rules::scopes::run::{RunOptions, compiled};
use paxos_spec::rules::scopes::shortening::shorten;
use paxos_spec::rules::scopes::{Scope, Variation, catalogue, story};
use paxos_spec::rules::verdict::Verdict;
use std::time::Duration;

fn scope() -> Scope {
    catalogue::find("local-reads").unwrap()
}

fn broken(scope: &Scope) -> Box<Broken> {
    scope.begin(None).expect_err("a beginning that is broken")
}

#[test]
fn every_scope_of_the_catalogue_can_begin() {
    for scope in catalogue::scopes() {
        assert!(scope.begin(None).is_ok(), "{}: {}", scope.name, broken(&scope).why());
    }
}

#[test]
fn a_step_that_misses_its_goal_is_named_and_its_scope_is_not_searched() {
    let alone = SetupStep::FireWithout(1, Timer::Election, vec![0, 2]);
    let with = |last| Scope { prefix: vec![SetupStep::Fire(0, Timer::Election), last], ..scope() };
    let why = broken(&with(alone.clone())).why();
    assert!(why.contains("step 2 of the script misses its goal") && why.contains("node 1 must lead"), "{why}");
    assert!(with(alone.so_that(Goal::DoesNotLead(1))).begin(None).is_ok());
}

#[test]
fn shortening_keeps_only_the_steps_that_a_violation_needs() {
    let needed = [3, 40, 41, 77];
    let replay = &mut |steps: &[usize]| needed.iter().all(|step| steps.contains(step)).then(|| steps.to_vec());
    assert_eq!(shorten(100, Duration::MAX, replay), needed);
    assert_eq!(shorten(100, Duration::ZERO, replay).len(), 100);
}

#[test]
fn a_script_that_cannot_be_played_is_a_violation_that_says_why() {
    for (script, why) in [
        (
            vec![SetupStep::Admit(4).so_that(Goal::Unanswered(4)), SetupStep::Admit(4)],
            "the request of client 4 arrives, and all that follows happens: client 4 has no request in flight",
        ),
        (vec![SetupStep::Fire(1, Timer::Deadline(7))], "the deadline of request 7 timer of node 1 runs out"),
    ] {
        let broken = broken(&Scope { prefix: script, ..scope() });
        assert_eq!(broken.properties.iter().map(|(name, _)| *name).collect::<Vec<_>>(), [BEGINNING]);
        assert!(broken.why().contains(why), "{}", broken.why());
    }
}

#[test]
fn a_violation_during_the_script_is_reported_with_the_relevant_steps() {
    let scope = scope();
    let mut checker = scope.step_checker();
    checker.scripts.clear();
    let broken = play(&scope.parties(), &checker, None, &scope.prefix).expect_err("nobody asked for what is decided");
    assert_eq!(broken.properties[0].0, "validity", "{}", broken.why());
    let steps = story::played(&scope.parties(), &broken);
    let last = steps.last().unwrap();
    assert!(last.broke[0].starts_with("validity: "), "{last:?}");
    assert!(steps.len() < 15, "{} steps", steps.len());
    assert!(steps[0].what == "node 0: its election timer runs out", "{:?}", steps[0]);
    assert!(steps.iter().any(|step| step.what.contains("from client 3")), "{steps:#?}");
    // A search for another property plays the beginning on past the violation.
    let begin = |sought| play(&scope.parties(), &checker, Some(sought), &scope.prefix);
    assert_eq!(begin("validity").expect_err("the same").properties[0].0, "validity");
    let begun = begin("agreement").expect("it breaks nothing else");
    assert_eq!(begun.steps.len(), scope.begin(None).unwrap().steps.len());
}

#[test]
fn a_panic_is_a_violation_at_the_start_and_during_the_script() {
    let with_nobody_to_ask = |at: usize| {
        let mut scope = scope();
        if let Client::Script(items) = &mut scope.clients[0] {
            items[at].nodes.clear();
        }
        broken(&scope)
    };
    for (at, steps) in [(0, false), (1, true)] {
        let broken = with_nobody_to_ask(at);
        assert_eq!(broken.properties[0].0, NO_PANIC);
        assert!(broken.why().contains("a handler panicked"), "{}", broken.why());
        assert_eq!(!broken.steps.is_empty(), steps);
    }
}

#[test]
fn a_run_and_random_runs_report_a_broken_beginning() {
    let scope = Scope { prefix: vec![SetupStep::Admit(0)], ..scope() };
    assert!(scope.system(Variation::default()).is_err());
    let run = compiled(&scope).search(&RunOptions::default(), None, &mut |_| {});
    let verdict = |name: &str| run.report.properties.iter().find(|p| p.name == name).unwrap().verdict;
    assert_eq!((verdict(BEGINNING), verdict("agreement")), (Verdict::Violated, Verdict::Incomplete));
    assert!(!run.report.exhausted);
    assert_eq!(run.counterexamples.len(), 1);
    assert!(run.counterexamples[0].explanation.contains("client 0 has no request in flight"));
}
