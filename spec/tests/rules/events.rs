//! Tests that a scope exercises a main property only if it reaches that property's event.

use paxos_spec::rules::bounds::{Ballots, Bounds};
use paxos_spec::rules::scopes::identity::{Action, Bootstrap, IdentityScope};
use paxos_spec::rules::scopes::run::{RunOptions, compiled};
use paxos_spec::rules::scopes::sequences::Commands;
use paxos_spec::rules::scopes::standalone::StandaloneScope;
use paxos_spec::rules::scopes::{Scope, catalogue, identity, level_2, machine};
use paxos_spec::rules::verdict::{ScopeReport, Verdict};

fn options() -> RunOptions {
    RunOptions { threads: 1, ..RunOptions::default() }
}

fn search(scope: &Scope) -> ScopeReport {
    compiled(scope).search(&options(), None, &mut |_| {}).report
}

fn own(bounds: Bounds) -> ScopeReport {
    search(&Scope::own(&bounds).unwrap())
}

/// Whether `property` holds in the scope because of its event, and not vacuously.
#[track_caller]
fn is_exercised(report: &ScopeReport, property: &str) -> bool {
    match report.properties.iter().find(|reported| reported.name == property).unwrap().verdict {
        Verdict::Holds => true,
        Verdict::NotAsked => false,
        other => panic!("`{property}` is {other:?} in `{}`", report.name),
    }
}

#[test]
fn answered_writes_do_not_exercise_linearizable_reads() {
    let bounds = Bounds { replicas: Some(2), ballots: Some(Ballots(vec![1])), ..Bounds::default() };
    let without_reads = own(Bounds { lose: Some("heartbeats".into()), ..bounds.clone() });
    assert!(is_exercised(&without_reads, "one-answer") && !is_exercised(&without_reads, "linearizable"));
    assert!(is_exercised(&own(bounds), "linearizable"));
}

/// The engine computes the elections of this scope, and then finds them beyond the bounds.
#[test]
fn steps_that_no_run_takes_exercise_no_main_property() {
    let idle = own(Bounds { ballots: Some(Ballots(vec![0])), clients: Some(0), ..Bounds::default() });
    for property in ["agreement", "promises-kept", "refines-spec", "bounded", "one-answer", "no-panic"] {
        assert!(!is_exercised(&idle, property), "{property}");
    }
}

#[test]
fn a_single_replica_with_one_request_compares_no_states_and_repeats_no_command() {
    let alone = own(Bounds { replicas: Some(1), ..Bounds::default() });
    for property in ["agreement", "promises-kept", "refines-spec", "bounded", "no-panic"] {
        assert!(is_exercised(&alone, property), "{property}");
    }
    for property in ["prefix", "exactly-once", "snapshots", "members", "level-is-supported"] {
        assert!(!is_exercised(&alone, property), "{property}");
    }
}

#[test]
fn the_scope_that_was_written_for_a_property_exercises_it() {
    for (name, property) in [
        ("catch-up", "prefix"),
        ("superseded", "exactly-once"),
        ("snapshot-resent", "snapshots"),
        ("member-exchanged", "members"),
        ("level-not-supported", "level-is-supported"),
        ("recovered-amid-a-change", "recovery"),
    ] {
        assert!(is_exercised(&search(&catalogue::find(name).unwrap()), property), "{name}");
    }
}

#[test]
fn answered_writes_are_at_risk_only_if_a_disk_is_lost() {
    let scope = |moves: Vec<Action>| {
        let mut scope: IdentityScope = identity::find("replaced-at-level-1").unwrap();
        scope.script = (0..3).map(|host| Action::Empty(host, Bootstrap::Init)).collect();
        scope.script.push(Action::Write(0, vec![0, 1, 2]));
        scope.moves = vec![(2, moves)];
        scope.recovering.clear();
        scope.witnesses.clear();
        scope.search(&options(), None).report
    };
    let read = Action::Read(0, vec![0, 1]);
    assert!(!is_exercised(&scope(vec![read.clone()]), "no-answered-write-lost"));
    assert!(is_exercised(&scope(vec![read, Action::Empty(2, Bootstrap::RequireInit)]), "no-answered-write-lost"));
}

#[test]
fn the_replicated_store_exercises_only_the_features_that_a_scope_uses() {
    let watches = level_2::find("watches").unwrap().search(&options(), None).report;
    assert!(is_exercised(&watches, "watches-show-history") && !is_exercised(&watches, "lease-lasts-its-ttl"));
}

#[test]
fn a_standalone_search_without_a_step_exercises_nothing() {
    let explore = || {
        let commands = Commands::<(String, ())> { steps: Vec::new(), depth: 1, last: Vec::new() };
        commands.search(vec![(Vec::new(), Ok(0))], |_, _| Ok(()), |_, _| Ok(()))
    };
    let idle = StandaloneScope { explore, ..machine::SCOPE };
    assert!(!is_exercised(&idle.run().0, idle.property));
}
