//! The clauses of the invariant, on facts that the tests put together.

use crate::agreement::ballot;
use paxos_model::kv::Kv;
use paxos_model::replica::configuration::Configuration;
use paxos_model::replica::message::{Entry, Message, MessageOf, Vote};
use paxos_rules::properties::audit::{Audit, Tagged};
use paxos_rules::properties::effect::digest;
use paxos_rules::properties::invariant::{ClauseFacts, Facts, Topic, broken_together};
use paxos_rules::refinement::invariant::{DECIDED_IS_CHOSEN, clauses};
use stateright::actor::Id;

fn noop() -> Option<u64> {
    Some(digest(&Entry::Noop::<Tagged>))
}

/// Node 0 has promised ballot 2 and reports a vote in ballot 1.
fn reports() -> Facts {
    let vote = Vote { slot: 0, ballot: ballot(1), entry: Entry::Noop };
    let promise = Message::Promise { ballot: ballot(2), first: 0, votes: vec![vote] };
    told_by(0, &promise)
}

/// All facts that a message shows.
fn told_by(src: usize, message: &MessageOf<Audit>) -> Facts {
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

fn clause(forgets: bool, told: &[Facts]) -> Option<&'static str> {
    broken_together(&Configuration::of_voters(3), forgets, &told.iter().collect::<Vec<_>>())
}

#[test]
fn a_reported_vote_is_on_record_or_for_what_is_chosen_and_may_be_forgotten() {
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
fn what_was_proposed_is_on_record_or_claimed_of_what_is_chosen() {
    let mut voted = Facts::default();
    voted.known.votes.insert((ballot(1), 0, noop(), 0.into()));
    let mut all = vec![voted, promised(&[0, 2], 1)];
    all[1].known.accepted.insert((0.into(), 0), (ballot(1), noop()));
    let accept = Message::Accept { ballot: ballot(1), slot: 0, entry: Entry::Noop };
    all.push(told_by(0, &accept));
    assert_eq!((clause(false, &all), clause(true, &all)), (Some("VoteIsProposed"), Some("VoteIsProposed")));
    all.push(chosen());
    assert_eq!(clause(false, &all), Some("VoteIsProposed"));
    assert_eq!(clause(true, &all), None);
}

#[test]
fn a_proposal_is_safe_from_ballots_that_nobody_speaks_of() {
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
    let told = told_by(0, &promise);
    assert_eq!(clause(true, &[told.clone(), promised(&[0, 2], 2)]), None);
    assert_eq!(clause(true, &[told, promised(&[0, 2], 1)]), Some("ReportIsPromised"));
}

#[test]
fn what_is_told_to_be_decided_is_chosen_with_or_without_its_value() {
    let told = Message::Decided { from: 0, entries: vec![Entry::Noop] };
    let told = told_by(0, &told);
    let mut cut = Facts::default();
    cut.known.log.insert(0.into(), vec![None]);
    for (facts, broken) in [(told, DECIDED_IS_CHOSEN), (cut, "LogIsDecided")] {
        assert_eq!(clause(true, std::slice::from_ref(&facts)), Some(broken));
        assert_eq!(clause(true, &[facts, chosen()]), None);
    }
}

#[test]
fn a_stranger_tells_nothing() {
    let told = Message::Decided { from: 0, entries: vec![Entry::Noop] };
    assert_eq!(Facts::of_message::<Kv>(&Configuration::of_voters(3), 7.into(), &told), []);
}

#[test]
fn each_clause_is_asked_on_one_topic() {
    let topics = [Topic::Safety, Topic::Ballots, Topic::Decisions, Topic::Node(0.into())];
    let mut asked: Vec<&str> = topics.iter().flat_map(|topic| topic.clauses()).copied().collect();
    let mut all = clauses::<u8>().map(|(name, _)| name);
    asked.sort_unstable();
    all.sort_unstable();
    assert_eq!(asked, all);
}
