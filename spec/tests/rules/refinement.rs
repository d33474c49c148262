//! Tests that the abstract protocol in Rust is the same as the one in `spec/tla/`.

use crate::agreement::ballot;
use crate::clauses::read;
use paxos_consensus::replica::ballot::Ballot;
use paxos_spec::rules::refinement::explore::{Found, Instance};
use paxos_spec::rules::refinement::invariant::clauses;
use paxos_spec::rules::refinement::protocol::Protocol;
use stateright::actor::Id;
use std::collections::BTreeSet;

/// The bounds in a file of `tla/scopes/`, and the number of states that TLC finds in them.
fn scope(name: &str) -> (Instance, usize) {
    let text = read(&format!("scopes/{name}.cfg"));
    let states = text.lines().find_map(|line| line.strip_prefix("\\* ")?.strip_suffix(" distinct states"));
    let states = states.expect("the scope states its number of states").replace(',', "").parse().expect("a number");
    (Instance::of_scope(&text).unwrap_or_else(|| panic!("{name} lacks a bound")), states)
}

#[test]
#[ignore = "slow without optimisation: `.ci/run slow`"]
fn the_rust_protocol_reaches_as_many_states_as_tlc() {
    // In each scope, the Rust protocol must reach as many states as TLC does, and keep its
    // invariant. `exact-three-ballots` covers a candidate that learns of two earlier votes in a
    // slot, and must adopt the value of one but not of the other. That takes three ballots and more
    // than one quorum. The last two scopes cover membership changes.
    for name in ["exact-one-slot", "exact-two-slots", "exact-three-ballots", "exact-members", "exact-members-twice"] {
        let (bounds, states) = scope(name);
        assert_eq!(bounds.exhaust(), Found { states, broken: None }, "{name}");
    }
}

#[test]
fn the_rust_invariant_has_the_clauses_that_are_proved() {
    let module = read("MultiPaxos.tla");
    let (_, conjunction) = module.split_once("Inv == ").expect("it has the invariant");
    let conjunction = conjunction.split("THEOREM").next().expect("`split` yields at least one part");
    let words = conjunction.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
    let proved: BTreeSet<&str> = words.collect();
    let ours: BTreeSet<&str> = clauses::<u8>().iter().map(|(name, _)| *name).collect();
    assert_eq!(ours, proved);
    let page = read("README.md").split_whitespace().collect::<Vec<_>>().join(" ");
    for sentence in
        [format!("the {} clauses of the proved invariant", ours.len()), format!("all {} clauses hold", ours.len())]
    {
        assert!(page.contains(&sentence), "{sentence}");
    }
}

/// No clause follows from the others: for each there is a state that breaks this clause alone.
#[test]
fn each_clause_can_be_broken_alone() {
    let node = Id::from;
    let (bounds, _) = scope("clauses");
    let one = ballot(1);
    let two = ballot(2);
    type Change = fn(&mut Protocol<u8>, Ballot, Ballot, fn(usize) -> Id);
    // The valid state that each case below modifies. Nodes 0 and 1 voted for value 7 in slot 0 at
    // ballot `one`, and the slot is decided. Nodes 1 and 2 have since promised ballot `two`. The
    // decision of slot 0 determines the members of slot 1, so a case that removes this decision
    // makes those members unknown.
    let chosen = || {
        let mut state = Protocol::default();
        for voter in [0, 1].map(node) {
            state.promised.insert(voter, one);
            state.accepted.insert((voter, 0), (one, 7));
            state.votes.insert((one, 0, 7, voter));
        }
        state.promised.insert(node(1), two);
        state.promised.insert(node(2), two);
        state.proposals.insert((one, 0, 7));
        state.decided.insert((0, 7));
        state.reports.insert((node(1), two, 0), Some((one, 7)));
        state
    };
    let changes: [(&str, Change); 14] = [
        ("ProposalIsSafe", |state, _, two, _| {
            state.proposals.insert((two, 0, 8));
        }),
        ("OneProposal", |state, one, _, _| {
            state.proposals.insert((one, 0, 8));
        }),
        ("ProposalIsRuled", |state, one, _, _| {
            state.proposals.insert((one, 1, 7));
            state.decided.clear();
        }),
        ("VoteIsProposed", |state, _, _, _| state.proposals.clear()),
        ("VoteIsPromised", |state, _, _, node| {
            state.promised.remove(&node(0));
        }),
        ("AcceptedIsVote", |state, one, _, node| {
            state.accepted.insert((node(2), 0), (one, 7));
        }),
        ("AcceptedIsLatest", |state, _, _, node| {
            state.accepted.remove(&(node(0), 0));
        }),
        ("AcceptedIsOpen", |state, _, _, node| {
            state.log.insert(node(0), vec![7]);
        }),
        ("ReportIsPromised", |state, _, two, node| {
            state.reports.insert((node(0), two, 0), Some((Ballot { round: 1, node: node(0) }, 7)));
        }),
        ("ReportIsVote", |state, one, two, node| {
            state.reports.insert((node(2), two, 0), Some((one, 7)));
        }),
        ("ReportIsLatest", |state, _, two, node| {
            state.reports.insert((node(1), two, 0), None);
        }),
        ("DecidedIsChosen", |state, _, _, _| {
            state.decided.insert((0, 8));
        }),
        ("MarkedIsDecided", |state, one, _, _| {
            state.decided.clear();
            state.marks.insert(one, 1);
        }),
        ("LogIsDecided", |state, _, _, node| {
            state.accepted.remove(&(node(2), 0));
            state.log.insert(node(2), vec![8]);
        }),
    ];
    assert!(bounds.broken(&chosen()).is_empty());
    for (name, change) in changes {
        let mut state = chosen();
        change(&mut state, one, two, node);
        assert_eq!(bounds.broken(&state), [name]);
    }
}
