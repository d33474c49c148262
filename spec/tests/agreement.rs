//! Shows that the rule `agreement` can fail.
//!
//! Checking a mutant (a replica with a deliberate bug) never gets as far as breaking `agreement`.
//! By the safety proof, two values can be chosen only after some step has broken `refines-spec`,
//! and the search stops at that earlier violation. So these tests write conflicting votes directly
//! into the record of history, on which `agreement` is evaluated.

use paxos_consensus::kv::{Command, Put};
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::message::{Act, Entry, Operation, OperationId, SessionId};
use paxos_spec::properties::audit::Tagged;
use paxos_spec::properties::effect::Effect;
use paxos_spec::properties::record::Record;
use paxos_spec::scopes::catalogue;
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};

fn value(tag: u8) -> Entry<Tagged> {
    let puts = vec![Put { key: "k".into(), val: "v".into(), ver: None }];
    let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: tag.into() };
    let act = Act::Apply(Tagged { tag, command: Command::Write { puts, atomic: false } });
    Entry::Batch([Operation::InSession { id, by_node: false, acknowledged_below: 1, act }].into())
}

pub(crate) fn ballot(round: u64) -> Ballot {
    Ballot { round, node: Id::from(0) }
}

#[test]
fn two_values_with_a_quorum_each_are_a_disagreement_whatever_their_ballots() {
    let three = Configuration::of_voters(3);
    for collapse in [false, true] {
        let mut record = Record::new(collapse);
        let mut vote = |node: usize, slot, round, tag| {
            record.vote(node.into(), slot, ballot(round), &value(tag), &three);
            record.disagrees()
        };
        assert!(!vote(0, 0, 1, 1) && !vote(1, 0, 1, 1), "one value is chosen");
        assert!(!vote(1, 0, 2, 1) && !vote(2, 0, 2, 1), "the same value is chosen again");
        assert!(!vote(0, 1, 1, 2) && !vote(2, 1, 1, 2), "another value is chosen in another slot");
        assert!(!vote(2, 0, 3, 2), "one vote for another value is no disagreement");
        assert!(!vote(0, 0, 4, 2), "two votes in different ballots are no disagreement");
        assert!(vote(2, 0, 4, 2), "two votes in one ballot choose a second value");
    }
}

/// In most scopes the record of history forgets the ballot in which a value was chosen. The
/// description of a violation must still name the ballot of each of the two values.
#[test]
fn a_violation_names_both_values_with_their_ballots() {
    let checker = catalogue::find("one-slot-three-owners").expect("it is in the catalogue").step_checker();
    assert!(checker.collapse, "this scope forgets the votes for a chosen value");
    let vote = |(node, round, tag): (usize, u64, u8)| Effect {
        node: node.into(),
        votes: vec![(0, ballot(round), Some(value(tag)))],
        decided: Vec::new(),
        applied: Vec::new(),
        counts: BTreeMap::new(),
        proposed: BTreeSet::new(),
        settings: None,
        asked: None,
        answering: None,
    };
    let votes = [(0, 1, 1), (1, 1, 1), (1, 2, 2), (2, 2, 2)];
    assert_eq!(checker.disagreement(votes[..3].iter().copied().map(vote)), None);
    assert_eq!(
        checker.disagreement(votes.map(vote)).as_deref(),
        Some("in slot 0 `put k=v as s0.0#1` was chosen at ballot 1.0, `put k=v as s0.0#2` was chosen at ballot 2.0")
    );
}
