//! Tests the clauses of the invariant on hand-built facts.

use crate::agreement::ballot;
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::message::{Entry, Message, MessageOf, Vote};
use paxos_spec::rules::properties::audit::{Audit, Tagged};
use paxos_spec::rules::properties::effect::digest;
use paxos_spec::rules::properties::invariant::{ClauseFacts, Facts, Topic, broken_together};
use paxos_spec::rules::refinement::invariant::{DECIDED_IS_CHOSEN, clauses};
use stateright::actor::Id;

fn noop() -> Option<u64> {
    Some(digest(&Entry::Noop::<Tagged>))
}

/// Node 0 has promised ballot 2 and reports a vote in ballot 1.
fn reports() -> Facts {
    let vote = Vote { slot: 0, ballot: ballot(1), entry: Entry::Noop };
    let promise = Message::Promise { ballot: ballot(2), first: 0, votes: vec![vote] };
    facts_of_message(0, &promise)
}

/// All facts that a message shows.
fn facts_of_message(src: usize, message: &MessageOf<Audit>) -> Facts {
    let mut all = Facts::default();
    for ClauseFacts { facts, .. } in Facts::of_message::<Kv>(&Configuration::of_voters(3), src.into(), message) {
        facts.join(&mut all);
        all.silent = facts.silent.or(all.silent);
    }
    all
}

/// These nodes have promised the ballot of `round`. Two are a quorum.
fn promised(nodes: &[usize], round: u64) -> Facts {
    let mut facts = Facts::default();
    facts.known.promised.extend(nodes.iter().map(|node| (Id::from(*node), ballot(round))));
    facts
}

fn chosen() -> Facts {
    let mut facts = Facts::default();
    facts.chosen.insert((0, digest(&Entry::Noop::<Tagged>)));
    facts
}

fn clause(forgets: bool, all: &[Facts]) -> Option<&'static str> {
    broken_together(&Configuration::of_voters(3), forgets, &all.iter().collect::<Vec<_>>())
}

#[test]
fn a_reported_vote_must_be_on_record_unless_its_value_is_chosen() {
    let voted = |node: usize| {
        let mut facts = Facts::default();
        facts.known.proposals.insert((ballot(1), 0, noop()));
        facts.known.votes.insert((ballot(1), 0, noop(), node.into()));
        facts
    };
    for forgets in [false, true] {
        assert_eq!(clause(forgets, &[reports(), promised(&[0, 2], 2)]), Some("ReportIsVote"));
        // Here the record has a vote that the node has not stored, or a vote of another node.
        assert_eq!(clause(forgets, &[reports(), promised(&[0, 2], 2), voted(0)]), Some("AcceptedIsLatest"));
        assert_eq!(clause(forgets, &[reports(), promised(&[0, 2], 2), voted(1)]), Some("VoteIsPromised"));
    }
    let all = [reports(), promised(&[0, 2], 2), chosen()];
    assert_eq!(clause(false, &all), Some("ReportIsVote"));
    let mut all = all.to_vec();
    all[1].known.accepted.insert((0.into(), 0), (ballot(1), noop()));
    assert_eq!(clause(true, &all), None);
}

#[test]
fn a_proposal_must_be_on_record_unless_its_value_is_chosen() {
    let mut voted = Facts::default();
    voted.known.votes.insert((ballot(1), 0, noop(), 0.into()));
    let mut all = vec![voted, promised(&[0, 2], 1)];
    all[1].known.accepted.insert((0.into(), 0), (ballot(1), noop()));
    let accept = Message::Accept { ballot: ballot(1), slot: 0, entry: Entry::Noop };
    all.push(facts_of_message(0, &accept));
    assert_eq!((clause(false, &all), clause(true, &all)), (Some("VoteIsProposed"), Some("VoteIsProposed")));
    all.push(chosen());
    assert_eq!(clause(false, &all), Some("VoteIsProposed"));
    assert_eq!(clause(true, &all), None);
}

#[test]
fn a_proposal_must_be_safe_from_lower_ballots_that_no_fact_mentions() {
    let mut proposed = Facts::default();
    proposed.known.proposals.insert((ballot(2), 0, noop()));
    for forgets in [false, true] {
        let clause = |promised| clause(forgets, &[proposed.clone(), promised]);
        assert_eq!(clause(promised(&[0, 1], 2)), None);
        // A quorum may still vote in a lower ballot.
        assert_eq!(clause(promised(&[0], 2)), Some("ProposalIsSafe"));
        assert_eq!(clause(promised(&[0, 1], 1)), Some("ProposalIsSafe"));
    }
}

#[test]
fn a_promise_without_votes_is_a_report_too() {
    let promise = Message::Promise { ballot: ballot(2), first: 0, votes: Vec::new() };
    let reported = facts_of_message(0, &promise);
    assert_eq!(clause(true, &[reported.clone(), promised(&[0, 2], 2)]), None);
    assert_eq!(clause(true, &[reported, promised(&[0, 2], 1)]), Some("ReportIsPromised"));
}

#[test]
fn a_slot_reported_as_decided_must_be_chosen_with_or_without_its_value() {
    let decided = Message::Decided { from: 0, entries: vec![Entry::Noop] };
    let reported = facts_of_message(0, &decided);
    let mut cut = Facts::default();
    cut.known.log.insert(0.into(), vec![None]);
    for (facts, broken) in [(reported, DECIDED_IS_CHOSEN), (cut, "LogIsDecided")] {
        assert_eq!(clause(true, std::slice::from_ref(&facts)), Some(broken));
        assert_eq!(clause(true, &[facts, chosen()]), None);
    }
}

#[test]
fn a_message_from_a_non_member_yields_no_facts() {
    let decided = Message::Decided { from: 0, entries: vec![Entry::Noop] };
    assert_eq!(Facts::of_message::<Kv>(&Configuration::of_voters(3), 7.into(), &decided), []);
}

#[test]
fn each_clause_belongs_to_one_topic() {
    let topics = [Topic::Safety, Topic::Ballots, Topic::Decisions, Topic::Node(0.into())];
    let mut asked: Vec<&str> = topics.iter().flat_map(|topic| topic.clauses()).copied().collect();
    let mut all = clauses::<u8>().map(|(name, _)| name);
    asked.sort_unstable();
    all.sort_unstable();
    assert_eq!(asked, all);
}
