//! Tests user-defined scopes with membership changes and wiped disks, and their option errors.

use crate::cli::{Catalogue, RunOptions, subject::ScopeOptions};
use crate::report::{OWN, ScopeReport, Verdict};
use crate::scopes::run::Scopes;
use clap::Parser;

fn own(options: &str) -> Result<Box<dyn Catalogue>, String> {
    let ScopeOptions { bounds, events, .. } = ScopeOptions::parse_from(format!("run {options}").split(' '));
    Scopes.own_with(&bounds, &events)
}

fn search(options: &str, property: Option<&str>) -> ScopeReport {
    let run = RunOptions { threads: 1, property: property.map(String::from), ..RunOptions::default() };
    own(options).unwrap().run(OWN, &run, &mut |_| {}).report
}

fn passes_with_a_witness(options: &str) {
    let report = search(options, None);
    let has = |verdict| report.properties.iter().any(|property| property.verdict == verdict);
    assert!(report.exhausted && has(Verdict::Witnessed), "{options}: {report:?}");
    assert!(!has(Verdict::Violated) && !has(Verdict::NotWitnessed), "{options}: {report:?}");
}

#[test]
fn each_change_of_members_takes_effect() {
    for change in ["1 --add 1", "2 --learners 1 --promote 1", "2 --demote 0", "2 --remove 1"] {
        passes_with_a_witness(&format!("--replicas {change}"));
    }
}

#[test]
fn progress_is_checked_with_the_pre_votes_that_keep_a_removed_node_quiet() {
    assert!(own("--remove 2 --progress").unwrap().bounds(OWN).contains("pre-vote"));
}

#[test]
fn a_change_that_cannot_take_effect_does_not_pass() {
    let report = search("--replicas 2 --remove 1 --ballots 0", None);
    assert!(report.properties.iter().any(|property| property.verdict == Verdict::NotWitnessed), "{report:?}");
}

#[test]
fn a_wiped_node_comes_back_safely_in_each_deployed_way() {
    for wipe in ["0", "1 --rejoin replaced", "2 --rejoin new-number", "1 --replicas 2 --learners 1"] {
        passes_with_a_witness(&format!("--wipe {wipe}"));
    }
}

#[test]
fn a_wiped_voter_that_votes_unchecked_breaks_agreement() {
    for node in 0..3 {
        let report = search(&format!("--wipe {node} --rejoin unchecked"), Some("agreement"));
        assert_eq!(report.properties[0].verdict, Verdict::Violated, "{node}");
    }
}

#[test]
fn conflicting_options_are_refused_in_one_line() {
    for (options, why) in [
        ("--add 1", "numbered from 3 on"),
        ("--add 4", "numbered from 3 on"),
        ("--add 3 --promote 3", "a second change"),
        ("--promote 1", "votes already"),
        ("--learners 1 --demote 2", "a learner already"),
        ("--demote 1 --remove 1", "twice"),
        ("--remove 3", "the last of 3 replicas"),
        ("--remove 0,1 --demote 2", "no voter"),
        ("--remove 1 --slots 2", "at least 6"),
        ("--remove 1 --lose counting", "`lose"),
        ("--rejoin replaced", "`wipe`"),
        ("--wipe 3", "the last of 3 replicas"),
        ("--wipe 1 --remove 1", "new-number"),
        ("--wipe 1 --replicas 2", "3 voters"),
        ("--wipe 1 --slots 4", "only `replicas` and `crashes`"),
        ("--wipe 1 --crashes any", "a number"),
        ("--wipe 2 --learners 1 --rejoin replaced", "is a learner"),
        ("--wipe 1 --rejoin unchecked --replicas 4", "odd number"),
        ("--wipe 1 --rejoin unchecked --ballots 1", "node 2"),
        ("--wipe 1 --rejoin unchecked --timers resend", "node 2"),
    ] {
        let error = own(options).err().unwrap_or_default();
        assert!(error.contains(why) && !error.contains('\n'), "{options}: {error}");
    }
}

#[test]
fn the_hints_for_a_new_member_name_only_options_that_change_the_scope() {
    let hints = |options| own(options).unwrap().hints(OWN).concat();
    assert_eq!(hints("--add 3 --lose none"), "node 2 cut off, if no quorum needs it (leave out --lose)");
    assert_eq!(hints("--replicas 4 --add 4"), "three replicas (--replicas 3)");
}
