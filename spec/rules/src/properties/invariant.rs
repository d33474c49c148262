//! `inductive-invariant`: every state of a scope satisfies the invariant that is proved for the
//! abstract protocol. Each clause is checked on the part of the abstract state that can be
//! reconstructed from the scope's state. That state includes the *record*: the history of the run.
//!
//! The clauses are those of [`crate::refinement::invariant`]. They speak of the *abstract state*:
//! what acceptors have stored, and every message that was ever sent.
//!
//! The clauses are those of [`crate::refinement::invariant`]. They speak of the *abstract state*:
//! what acceptors have stored, and every message that was ever sent.
//!
//! # What a state of a scope shows of the abstract state
//!
//! - What the acceptors have stored.
//! - What each leader has proposed, and up to which slot it has marked everything as decided.
//! - The contents of the members' messages in flight.
//! - The proposals and votes in the scope's record.
//!
//! A replica may forget decisions in a crash, so a state does not show every decision ever made.
//! The rule uses the chosen values from the record in their place.
//!
//! # What is not checked here
//!
//! In most scopes the record forgets the proposals and votes for a value once that value is chosen.
//! This rule then sees a vote only if an acceptor still stores or reports it. It sees a proposal
//! only if a leader, a vote or a message still refers to it.
//!
//! The rule `refines-spec` covers the forgotten votes and proposals. Whenever an acceptor votes,
//! that rule checks that the value was proposed in that ballot.
//!
//! # How it is made fast
//!
//! Each clause looks at one [`Topic`] only, and is checked once for each set of facts on that
//! topic. Most states share these sets. A test checks that the clauses find nothing more when they
//! see all facts of a state together. Values are compared by their hashes.

mod facts;

pub use facts::{ClauseFacts, Facts, Topic, forgotten};

use super::refines;
use crate::collections::{VecSet, collect};
use crate::refinement::invariant::{DECIDED_IS_CHOSEN, clauses};
use crate::refinement::protocol::{Domain, SmallestQuorums};
use facts::Value;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::Configuration;
use std::collections::BTreeSet;

impl Topic {
    /// The names of the invariant's clauses that read this topic.
    pub fn clauses(self) -> &'static [&'static str] {
        match self {
            Topic::Safety => &["ProposalIsSafe"],
            Topic::Ballots => &["OneProposal", "ProposalIsRuled", "VoteIsProposed", DECIDED_IS_CHOSEN],
            Topic::Decisions => &["MarkedIsDecided"],
            Topic::Node(_) => &[
                "VoteIsPromised",
                "AcceptedIsVote",
                "AcceptedIsLatest",
                "AcceptedIsOpen",
                "ReportIsPromised",
                "ReportIsVote",
                "ReportIsLatest",
                "LogIsDecided",
            ],
        }
    }
}

/// Checks the invariant's clauses for `topic` against the union of `facts`, and returns the name of
/// the first clause that fails. `forgets` says whether the recorded history drops a value's votes
/// and proposals once the value is chosen.
pub fn broken<'a>(
    configuration: &Configuration,
    forgets: bool,
    topic: Topic,
    facts: impl Iterator<Item = &'a Facts>,
) -> Option<&'static str> {
    first_broken(configuration, forgets, topic.clauses(), &facts.collect::<Vec<_>>())
}

/// The first of the clauses named in `asked` that fails for the union of the facts in `shown`.
fn first_broken(
    configuration: &Configuration,
    forgets: bool,
    asked: &[&'static str],
    shown: &[&Facts],
) -> Option<&'static str> {
    let mut all = Facts::default();
    shown.iter().for_each(|facts| facts.join(&mut all));
    let mut known = std::mem::take(&mut all.known);
    let Facts { claimed, chosen, .. } = &all;
    let is_chosen = |slot, value| all.is_chosen(slot, value);
    if forgets {
        let cast = shown.iter().flat_map(|facts| facts.cast());
        let of_chosen = cast.filter(|(_, slot, (_, value))| is_chosen(*slot, *value));
        known.votes.extend(of_chosen.map(|(node, slot, (ballot, value))| (*ballot, slot, *value, node)));
        let voted = known.votes.iter().map(|(ballot, slot, value, _)| (*ballot, *slot, *value));
        let claimed = voted.chain(claimed.iter().copied()).filter(|(_, slot, value)| is_chosen(*slot, *value));
        known.proposals.extend(claimed);
    }
    let silent = || shown.iter().filter_map(|facts| facts.silent);
    let ends = known.votes.iter().map(|(_, slot, ..)| slot + 1).chain(silent().map(|(.., first)| first + 1));
    let end = ends.max().unwrap_or(0);
    for (node, ballot, first) in silent() {
        for slot in first..end {
            known.reports.insert((node, ballot, slot), None);
        }
    }
    // A slot that is truncated, or reported without its value, is taken to hold the chosen value.
    let value_in = |slot: Slot, value: Value| {
        value.or_else(|| chosen.range((slot, 0)..=(slot, u64::MAX)).next().map(|(_, chosen)| *chosen))
    };
    known.log.values_mut().for_each(|log| (0..).zip(log).for_each(|(slot, value)| *value = value_in(slot, *value)));
    let reported = std::mem::take(&mut known.decided);
    let mut decided: BTreeSet<_> = collect(reported.into_iter().map(|(slot, value)| (slot, value_in(slot, value))));
    if decided.iter().any(|(slot, value)| !is_chosen(*slot, *value)) {
        return Some(DECIDED_IS_CHOSEN);
    }
    decided.extend(chosen.iter().map(|(slot, value)| (*slot, Some(*value))));
    known.decided = decided;
    // For a proposal in ballot `b`, `ProposalIsSafe` must hold for every ballot below `b`. It
    // suffices to check the ballots in which some node voted, and `b.before()`, the ballot just
    // below `b`. If the clause holds for `b.before()`, it also holds for each lower ballot in which
    // no node voted.
    let voted = known.votes.iter().map(|(ballot, ..)| *ballot);
    let ballots: VecSet<Ballot> = known.proposals.iter().map(|(ballot, ..)| ballot.before()).chain(voted).collect();
    let quorums = match all.ruling.as_slice() {
        [] => refines::quorums_always(configuration),
        ruling => {
            collect(ruling.iter().map(|(from, voters)| (*from, SmallestQuorums::of(voters, configuration.quorums))))
        }
    };
    let domain = Domain::of_quorums(quorums, ballots.into_iter().collect(), 0..end);
    // If the history drops votes, this clause cannot be checked. The quorum for a chosen value was
    // counted when it voted.
    let is_asked = |name: &str| asked.contains(&name) && !(forgets && name == DECIDED_IS_CHOSEN);
    clauses().into_iter().find(|(name, holds)| is_asked(name) && !holds(&known, &domain)).map(|(name, _)| name)
}

/// The first clause that fails for the union of all these facts, regardless of their topics.
pub fn broken_together(configuration: &Configuration, forgets: bool, shown: &[&Facts]) -> Option<&'static str> {
    first_broken(configuration, forgets, &clauses::<Value>().map(|(name, _)| name), shown)
}
