//! Tests the rules of a replay with histories that break them. `tests/node/monitoring/trace.rs`
//! tests the reading of traces, with traces of real nodes.

use super::history::History;
use super::incarnation::Incarnation;
use super::verdicts::Violations;
use crate::properties::participants::Stored;
use paxos_consensus::kv::Put;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::{Act, Entry, Message, Operation, OperationId, Request, SessionId};
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::{Options, Replica};
use paxos_consensus::trace::line::{At, Begin, Digest, FORMAT};
use paxos_store::{Command, Mvcc};
use stateright::actor::{Actor, Id, Out};
use std::sync::Arc;

fn act(val: &str) -> Act<Command> {
    let puts = vec![Put { key: "k".into(), val: val.into(), ver: None }];
    Act::Apply(Command::Write { puts, atomic: false })
}

pub(super) fn entry(val: &str) -> Entry<Command> {
    let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: 1 };
    Entry::Batch(Arc::new([Operation::InSession { id, by_node: false, acknowledged_below: 1, act: act(val) }]))
}

pub(super) fn ballot(round: u64, node: usize) -> Ballot {
    Ballot { round, node: node.into() }
}

/// The stored state of a node that cast these votes.
pub(super) fn voted(votes: &[(Slot, Ballot, &str)]) -> Durable<Mvcc> {
    let mut durable = Durable::default();
    for (slot, ballot, val) in votes {
        durable.accepted.insert(*slot, *ballot);
        durable.log.insert(*slot, entry(val));
    }
    durable
}

/// The history of a cluster of three voters, whose clients have asked for `a` and `b`.
pub(super) fn history() -> History {
    let mut history = History::new(Configuration::of_voters(3));
    for val in ["a", "b"] {
        let request = Request::Write { session: None, act: act(val) };
        history.ask(&Message::Request { number: 0, timeout_ms: 1, request });
    }
    history
}

/// Adds `votes` to `history` in order, and returns the names of the rules that they break. Each
/// vote is added as if its node had stored nothing before.
fn broken(history: &mut History, votes: &[(usize, Slot, Ballot, &str)]) -> Vec<&'static str> {
    let mut broken = Violations::default();
    for (node, slot, ballot, val) in votes {
        history.stored((*node).into(), &Durable::default(), &voted(&[(*slot, *ballot, val)]), &mut broken);
    }
    broken.0.into_iter().map(|(rule, _)| rule).collect()
}

fn decided(history: &mut History, slot: Slot, entry: Option<&Entry<Command>>) -> Vec<&'static str> {
    let mut broken = Violations::default();
    history.decide(slot, entry, &mut broken);
    broken.0.into_iter().map(|(rule, _)| rule).collect()
}

#[test]
fn two_values_that_are_chosen_are_refused() {
    let mut history = history();
    let low = ballot(1, 0);
    let high = ballot(2, 1);
    assert!(
        broken(&mut history, &[(0, 0, low, "a"), (1, 0, low, "a"), (2, 0, high, "a"), (1, 0, high, "a")]).is_empty()
    );
    let higher = ballot(3, 2);
    assert_eq!(broken(&mut history, &[(1, 0, higher, "b"), (2, 0, higher, "b")]), ["agreement"]);
}

#[test]
fn two_values_in_a_ballot_are_refused_before_and_after_one_is_chosen() {
    let first = ballot(1, 0);
    assert_eq!(broken(&mut history(), &[(0, 0, first, "a"), (1, 0, first, "b")]), ["one-value-a-ballot"]);
    let chosen_first = [(0, 0, first, "a"), (1, 0, first, "a"), (2, 0, first, "b")];
    assert_eq!(broken(&mut history(), &chosen_first), ["one-value-a-ballot"]);
    // The other value gets a vote in a ballot in which the chosen value has votes but no quorum.
    let second = ballot(2, 1);
    let chosen = [(0, 0, first, "a"), (1, 0, first, "a")];
    for votes in [[&[(2, 0, second, "a")], &chosen[..]].concat(), [&chosen[..], &[(2, 0, second, "a")]].concat()] {
        assert_eq!(broken(&mut history(), &[&votes[..], &[(1, 0, second, "b")]].concat()), ["one-value-a-ballot"]);
    }
}

#[test]
fn what_no_quorum_voted_for_in_one_ballot_is_not_decided() {
    let mut history = history();
    assert!(broken(&mut history, &[(0, 0, ballot(1, 0), "a"), (1, 0, ballot(2, 1), "a")]).is_empty());
    assert_eq!(decided(&mut history, 0, Some(&entry("a"))), ["decided-is-chosen"]);
    assert_eq!(decided(&mut history, 0, None), ["decided-is-chosen"], "nor passed over");
    assert!(broken(&mut history, &[(2, 0, ballot(2, 1), "a")]).is_empty());
    assert!(decided(&mut history, 0, Some(&entry("a"))).is_empty() && decided(&mut history, 0, None).is_empty());
    assert_eq!(decided(&mut history, 0, Some(&entry("b"))), ["decided-is-chosen"]);
    history.unseen_below = 2;
    assert!(decided(&mut history, 1, Some(&entry("a"))).is_empty(), "its votes may not be in the traces");
    assert!(decided(&mut history, 0, Some(&entry("a"))).is_empty() && decided(&mut history, 0, None).is_empty());
    assert_eq!(
        decided(&mut history, 0, Some(&entry("b"))),
        ["decided-is-chosen"],
        "another value is chosen all the same"
    );
    assert_eq!(decided(&mut history, 1, Some(&entry("b"))), ["decided-is-chosen"], "another one was decided there");
    assert_eq!(broken(&mut history, &[(0, 1, ballot(1, 0), "b"), (1, 1, ballot(1, 0), "b")]), ["decided-is-chosen"]);
    let mut found = Violations::default();
    let begun = Durable { decided: 2, ..voted(&[(0, ballot(1, 0), "b"), (1, ballot(1, 0), "b")]) };
    history.decided_before(&begun, &mut found);
    assert_eq!(found.0.len(), 2, "a file begins with other decisions");
}

#[test]
fn a_quorum_is_counted_among_the_members_of_its_slot() {
    let mut history = history();
    let settings = Settings::of_file(&Configuration::of_voters(1), &Options::default());
    let configuration = (7, Configuration::of_voters(1));
    let configurations = serde_json::json!({"from": {"0": Configuration::of_voters(3), "7": configuration.1}});
    let configurations = serde_json::from_value(configurations).expect("configurations");
    history.learn_members(Some(&Settings { configurations, ..settings }));
    let first = ballot(1, 0);
    assert!(broken(&mut history, &[(0, 6, first, "a"), (0, 7, first, "a"), (1, 7, first, "a")]).is_empty());
    assert_eq!(decided(&mut history, 6, Some(&entry("a"))), ["decided-is-chosen"], "three rule there");
    assert!(decided(&mut history, 7, Some(&entry("a"))).is_empty());
}

#[test]
fn an_unrequested_value_violates_validity_if_the_traces_are_complete() {
    let mut history = history();
    assert!(broken(&mut history, &[(0, 0, ballot(1, 0), "c"), (1, 0, ballot(1, 0), "c")]).is_empty());
    assert_eq!(decided(&mut history, 0, Some(&entry("c"))), ["validity"]);
    history.fully_traced.clear();
    assert!(decided(&mut history, 0, Some(&entry("c"))).is_empty());
}

#[test]
fn one_slot_with_two_states_is_refused() {
    let mut history = history();
    let mut broken = Violations::default();
    let mut stored = Durable::<Mvcc>::default();
    stored.snapshot.applied = 4;
    history.stored(0.into(), &Durable::default(), &stored, &mut broken);
    history.stored(1.into(), &Durable::default(), &stored, &mut broken);
    assert!(broken.0.is_empty());
    stored.snapshot.sessions.insert(
        SessionId { slot: 1, position: 0 },
        paxos_consensus::replica::executor::Session {
            owner: None,
            used: 1,
            acknowledged_below: 1,
            done: Default::default(),
        },
    );
    history.stored(2.into(), &Durable::default(), &stored, &mut broken);
    assert_eq!(broken.0[0].0, "prefix");
}

/// The beginning of a trace file of node 0.
pub(super) fn begins(at: At<Mvcc>) -> Begin<Mvcc> {
    Begin {
        format: FORMAT,
        protocol: String::new(),
        cluster: String::new(),
        node: 0.into(),
        life: 0,
        file: 0,
        after: None,
        configuration: Configuration::of_voters(3),
        options: Options::default(),
        at,
    }
}

/// Returns the header of a file that begins in the middle of an incarnation which has saved
/// `saved`.
fn middle(saved: Option<Stored<Mvcc>>) -> At<Mvcc> {
    let replica = Replica::<Mvcc>::new(Configuration::of_voters(3), Options::default());
    At::Middle { step: 3, sent: 0, saved, state: Box::new(replica.on_start(0.into(), &None, &mut Out::new())) }
}

/// Returns an incarnation that has saved one of these values in each step, and sent a message after
/// each save.
pub(super) fn incarnation(saves: &[Durable<Mvcc>]) -> Incarnation {
    let mut incarnation = Incarnation::begin(&begins(At::Start(None)));
    for value in saves {
        incarnation.record_outputs(Some(Arc::new(value.clone())), [(Id::from(1), Digest(7))].into_iter());
    }
    incarnation
}

#[test]
fn no_message_leaves_before_the_state_that_it_depends_on_is_durable() {
    let saves = [voted(&[(0, ballot(1, 0), "a")]), voted(&[(0, ballot(1, 0), "a"), (1, ballot(1, 0), "b")])];
    let mut history = history();
    let mut broken = Violations::default();
    let mut incarnation = incarnation(&saves);
    assert!(!history.was_sent((0.into(), 1.into(), Digest(7))));
    incarnation.commit(0, &mut history, &mut broken);
    incarnation.release(1, &mut history, &mut broken);
    assert!(broken.0.is_empty() && history.was_sent((0.into(), 1.into(), Digest(7))));
    incarnation.release(2, &mut history, &mut broken);
    assert_eq!(broken.0.remove(0).0, "released-after-commit");
    incarnation.release(3, &mut history, &mut broken);
    assert_eq!(broken.0.remove(0).0, "released-after-commit", "there are but two");
    incarnation.commit(9, &mut history, &mut broken);
    assert_eq!(broken.0.remove(0).0, "released-after-commit", "that step was not taken");
}

#[test]
fn a_node_starts_from_what_was_durable_or_about_to_be() {
    let saves = [voted(&[(0, ballot(1, 0), "a")]), voted(&[(0, ballot(1, 0), "a"), (1, ballot(1, 0), "b")])];
    let start = |stored: Option<Stored<Mvcc>>, committed: bool| {
        let mut history = history();
        let mut broken = Violations::default();
        let mut incarnation = incarnation(&saves);
        if committed {
            incarnation.commit(0, &mut history, &mut broken);
        }
        incarnation.check_next_start(&stored, &mut history, &mut broken);
        broken.0.first().map(|(rule, _)| *rule)
    };
    let stored = |index: usize| Some(Arc::new(saves[index].clone()));
    for ok in [stored(0), stored(1)] {
        assert_eq!(start(ok, true), None);
    }
    assert_eq!(start(None, false), None, "nothing was durable");
    assert_eq!(start(None, true), Some("starts-from-what-it-saved"));
    assert_eq!(start(Some(Arc::new(voted(&[(0, ballot(1, 0), "b")]))), true), Some("starts-from-what-it-saved"));
}

/// If the trace lacks the beginning of an incarnation, no earlier save is known to be durable. But
/// the state from which the next incarnation starts is durable, so its votes count.
#[test]
fn votes_in_the_state_of_the_next_start_count_as_durable() {
    let mut history = history();
    let mut found = Violations::default();
    let stored = voted(&[(0, ballot(1, 0), "a")]);
    Incarnation::begin(&begins(middle(None))).check_next_start(&Some(Arc::new(stored)), &mut history, &mut found);
    assert!(found.0.is_empty());
    assert_eq!(broken(&mut history, &[(1, 0, ballot(1, 0), "b")]), ["one-value-a-ballot"]);
}

/// When a message leaves a node, the state saved before it counts as durable, even if that save
/// happened before the trace file begins.
#[test]
fn what_was_saved_before_a_file_is_durable_once_a_message_leaves() {
    let stored = Arc::new(voted(&[(0, ballot(1, 0), "a")]));
    let restarts_empty = |leaves: u64| {
        let mut history = history();
        let mut broken = Violations::default();
        let mut incarnation = Incarnation::begin(&begins(middle(Some(stored.clone()))));
        incarnation.record_outputs(None, [(Id::from(1), Digest(7))].into_iter());
        incarnation.release(leaves, &mut history, &mut broken);
        incarnation.check_next_start(&None, &mut history, &mut broken);
        broken.0.first().map(|(rule, _)| *rule)
    };
    assert_eq!(restarts_empty(0), None, "it may not have been durable");
    assert_eq!(restarts_empty(1), Some("starts-from-what-it-saved"));
}

#[test]
fn durable_state_must_survive_a_gap_in_the_traces() {
    let voted = |votes: &[(Slot, Ballot, &str)]| {
        let promised = votes.iter().map(|(_, ballot, _)| *ballot).max().unwrap_or_default();
        Durable { promised, ..voted(votes) }
    };
    let durable = voted(&[(0, ballot(2, 0), "a")]);
    let check_after_gap = |stored: Option<Durable<Mvcc>>| {
        let mut history = history();
        let mut broken = Violations::default();
        let mut incarnation = incarnation(std::slice::from_ref(&durable));
        incarnation.commit(0, &mut history, &mut broken);
        incarnation.check_after_gap(&stored.map(Arc::new), &mut broken);
        broken.0.first().map(|(rule, _)| *rule)
    };
    let refuted = Some("starts-from-what-it-saved");
    assert_eq!(check_after_gap(Some(durable.clone())), None);
    assert_eq!(
        check_after_gap(Some(voted(&[(0, ballot(3, 1), "b"), (1, ballot(3, 1), "c")]))),
        None,
        "it may have gone on"
    );
    assert_eq!(check_after_gap(None), refuted);
    let lower = Durable { promised: ballot(2, 0), ..voted(&[(0, ballot(1, 0), "a")]) };
    assert_eq!(check_after_gap(Some(lower)), refuted, "a lower vote");
    assert_eq!(check_after_gap(Some(voted(&[(0, ballot(2, 0), "b")]))), refuted, "another vote in the ballot");
    assert_eq!(check_after_gap(Some(Durable { promised: ballot(9, 0), ..Durable::default() })), refuted, "no vote");
}
