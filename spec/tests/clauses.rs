//! Compares the clauses of the invariant in Rust with those of `tla/MultiPaxos.tla` in states where
//! they do not hold.
//!
//! All clauses hold in reachable states, so those states cannot reveal a difference.
//! `tla/Changes.tla` therefore alters reachable states in one place each, and lists for each clause
//! how many of the altered states violate it. This test requires the same counts from the Rust
//! clauses. TLC checks the counts for the TLA+ clauses, and `proof/changes.py` for the formulas of
//! the proof.

#![allow(clippy::disallowed_types, reason = "the order of a set of states does not matter")]

use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_spec::refinement::explore::Instance;
use paxos_spec::refinement::invariant::clauses;
use paxos_spec::refinement::protocol::Protocol;
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::Path;

pub(crate) fn read(path: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tla").join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The number that follows `before` in `text`.
fn number(text: &str, before: &str) -> usize {
    let (_, after) = text.split_once(before).unwrap_or_else(|| panic!("the text lacks {before:?}"));
    let digits: String = after.trim_start().chars().take_while(|c| c.is_ascii_digit() || *c == ',').collect();
    digits.replace(',', "").parse().unwrap_or_else(|error| panic!("after {before:?}: {error}"))
}

/// The set with `element`, or without it if it was there.
fn toggled<T: Ord + Clone>(set: &BTreeSet<T>, element: T) -> BTreeSet<T> {
    let mut set = set.clone();
    if !set.remove(&element) {
        set.insert(element);
    }
    set
}

/// The map with `value` at `key`, or without an entry there if `value` is `None`.
fn with<K: Ord + Clone, V: Clone>(map: &BTreeMap<K, V>, key: K, value: Option<V>) -> BTreeMap<K, V> {
    let mut map = map.clone();
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
    map
}

/// Adds to `found` every state that differs from `state` by one change, as `Change` in
/// `tla/Changes.tla` does. A change may also write the value that is already there, which yields
/// `state` itself.
fn changes(bounds: &Instance, state: &Protocol<u8>, found: &mut HashSet<Protocol<u8>>) {
    let domain = bounds.domain(state);
    let slots = || domain.slots.clone();
    let ballots = || domain.ballots.iter().copied();
    let values = bounds.values();
    let votes: Vec<(Ballot, u8)> =
        ballots().flat_map(|ballot| values.clone().map(move |value| (ballot, value))).collect();
    let maybe = || [None].into_iter().chain(votes.iter().copied().map(Some));
    let old = || state.clone();
    let logs = |end: Slot| {
        (0..end).fold(vec![Vec::new()], |logs: Vec<Vec<u8>>, _| {
            let longer =
                |log: &Vec<u8>| values.clone().map(|value| [log.as_slice(), &[value]].concat()).collect::<Vec<_>>();
            logs.iter().flat_map(longer).collect()
        })
    };
    for node in (0..bounds.nodes).map(Id::from) {
        for promised in [None].into_iter().chain(ballots().map(Some)) {
            found.insert(Protocol { promised: with(&state.promised, node, promised), ..old() });
        }
        for entries in (0..=bounds.slots).flat_map(logs) {
            let entries = Some(entries).filter(|entries| !entries.is_empty());
            found.insert(Protocol { log: with(&state.log, node, entries), ..old() });
        }
        for (slot, vote) in slots().flat_map(|slot| maybe().map(move |vote| (slot, vote))) {
            found.insert(Protocol { accepted: with(&state.accepted, (node, slot), vote), ..old() });
        }
        for (slot, ballot) in slots().flat_map(|slot| ballots().map(move |ballot| (slot, ballot))) {
            for report in [None].into_iter().chain(maybe().map(Some)) {
                found.insert(Protocol { reports: with(&state.reports, (node, ballot, slot), report), ..old() });
            }
        }
        for (slot, (ballot, value)) in slots().flat_map(|slot| votes.iter().map(move |vote| (slot, *vote))) {
            found.insert(Protocol { votes: toggled(&state.votes, (ballot, slot, value, node)), ..old() });
        }
    }
    for (slot, (ballot, value)) in slots().flat_map(|slot| votes.iter().map(move |vote| (slot, *vote))) {
        found.insert(Protocol { proposals: toggled(&state.proposals, (ballot, slot, value)), ..old() });
    }
    for end in (0..=bounds.slots).map(|end| Some(end).filter(|end| *end > 0)) {
        found.extend(ballots().map(|ballot| Protocol { marks: with(&state.marks, ballot, end), ..old() }));
    }
    for (slot, value) in slots().flat_map(|slot| values.clone().map(move |value| (slot, value))) {
        found.insert(Protocol { decided: toggled(&state.decided, (slot, value)), ..old() });
    }
}

/// Compares the numbers of states for one scope of TLC.
fn compare_violation_counts(scope: &str) {
    let module = read("Changes.tla");
    let scope = read(&format!("scopes/{scope}.cfg"));
    let bounds = Instance::of_scope(&scope).expect("the scope defines all bounds");
    let (_, table) = scope.split_once("Breaks <- ").expect("the scope names its table of counts");
    let table = format!("{} ==", table.lines().next().expect("a name"));
    let (_, breaks) = module.split_once(&table).expect("the module defines the table of counts");
    let (_, breaks) = breaks.split_once('[').expect("a record");
    let breaks = breaks.split(']').next().expect("`split` yields at least one part");
    let expected = breaks.split(',').map(|line| {
        let (name, _) = line.split_once("|->").expect("a clause and a number");
        (name.trim(), number(line, "|->"))
    });
    let expected: BTreeMap<&str, usize> = expected.collect();

    let states = bounds.within(number(&scope, "Steps ="));
    let mut changed = HashSet::new();
    for state in &states {
        changes(&bounds, state, &mut changed);
    }
    assert_eq!(states.len() + changed.len(), number(&scope, "\\* "));
    let mut found: BTreeMap<&str, usize> = clauses::<u8>().into_iter().map(|(name, _)| (name, 0)).collect();
    for clause in changed.iter().flat_map(|state| bounds.broken(state)) {
        *found.entry(clause).or_default() += 1;
    }
    assert_eq!(found, expected);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn each_clause_is_violated_in_as_many_states_as_in_tla() {
    compare_violation_counts("changes-one-slot");
    compare_violation_counts("changes-two-slots");
    compare_violation_counts("changes-members");
}
