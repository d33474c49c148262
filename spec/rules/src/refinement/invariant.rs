//! The inductive invariant of the abstract protocol, clause by clause. Each clause has the same
//! name as in `spec/tla/MultiPaxos.tla`. The proofs are in `spec/proof/`.

use super::protocol::{Domain, Protocol};
use stateright::actor::Id;
use std::collections::BTreeSet;

/// Whether a clause holds in a state.
pub type Clause<V> = fn(&Protocol<V>, &Domain) -> bool;

/// The name of the clause that every decided value is chosen.
pub const DECIDED_IS_CHOSEN: &str = "DecidedIsChosen";

/// All clauses, each with its name.
pub fn clauses<V: Clone + Ord>() -> [(&'static str, Clause<V>); 14] {
    [
        ("ProposalIsSafe", |p, domain| {
            p.proposals.iter().all(|(ballot, slot, value)| {
                domain.ballots.iter().filter(|c| *c < ballot).all(|c| {
                    let others = p.votes.iter().filter(|(b, s, v, _)| (b, s) == (c, slot) && v != value);
                    // `None` stands for any value without a vote.
                    let others: Vec<Option<&V>> = others.map(|(_, _, v, _)| Some(v)).chain([None]).collect();
                    let safe = |quorum: &BTreeSet<Id>, other: Option<&V>| {
                        let against = |node| other.is_none_or(|other| !p.voted(node, *c, *slot, other));
                        quorum.iter().any(|node| p.promised(*node) > *c && against(*node))
                    };
                    domain
                        .quorums_at(*slot)
                        .accepting
                        .iter()
                        .all(|quorum| others.iter().all(|other| safe(quorum, *other)))
                })
            })
        }),
        ("OneProposal", |p, _| {
            p.proposals.iter().all(|(ballot, slot, value)| p.proposed(*ballot, *slot).all(|other| other == value))
        }),
        ("ProposalIsRuled", |p, domain| {
            p.proposals.iter().all(|(_, slot, _)| !domain.quorums_at(*slot).electing.is_empty())
        }),
        ("VoteIsProposed", |p, _| {
            p.votes.iter().all(|(ballot, slot, value, _)| p.proposals.contains(&(*ballot, *slot, value.clone())))
        }),
        ("VoteIsPromised", |p, _| p.votes.iter().all(|(ballot, _, _, node)| p.promised(*node) >= *ballot)),
        ("AcceptedIsVote", |p, _| {
            p.accepted.iter().all(|((node, slot), (ballot, value))| p.voted(*node, *ballot, *slot, value))
        }),
        ("AcceptedIsLatest", |p, _| {
            p.votes.iter().filter(|(_, slot, _, node)| *slot >= p.stored(*node)).all(|(ballot, slot, _, node)| {
                p.accepted.get(&(*node, *slot)).is_some_and(|(accepted, _)| accepted >= ballot)
            })
        }),
        ("AcceptedIsOpen", |p, _| p.accepted.keys().all(|(node, slot)| *slot >= p.stored(*node))),
        ("ReportIsPromised", |p, _| p.reports.keys().all(|(node, ballot, _)| p.promised(*node) >= *ballot)),
        ("ReportIsVote", |p, _| {
            p.reports.iter().all(|((node, _, slot), vote)| {
                vote.as_ref().is_none_or(|(ballot, value)| p.voted(*node, *ballot, *slot, value))
            })
        }),
        ("ReportIsLatest", |p, _| {
            p.reports.iter().all(|((node, ballot, slot), vote)| {
                let mut earlier = p.votes.iter().filter(|(b, s, _, n)| (n, s) == (node, slot) && b < ballot);
                earlier.all(|(b, ..)| vote.as_ref().is_some_and(|(reported, _)| reported >= b))
            })
        }),
        (DECIDED_IS_CHOSEN, |p, domain| {
            let chosen = |slot, value: &V| p.votes.iter().any(|(b, ..)| p.is_chosen_in(domain, *b, slot, value));
            p.decided.iter().all(|(slot, value)| chosen(*slot, value))
        }),
        ("MarkedIsDecided", |p, _| {
            let marked = p.proposals.iter().filter(|(ballot, slot, _)| *slot < p.marked(*ballot));
            marked.into_iter().all(|(_, slot, value)| p.decided.contains(&(*slot, value.clone())))
        }),
        ("LogIsDecided", |p, _| {
            p.log.values().all(|log| (0..).zip(log).all(|(slot, value)| p.decided.contains(&(slot, value.clone()))))
        }),
    ]
}

/// Says what is wrong in a state that violates the clause `name`, and why that matters.
pub fn meaning_of_violation(name: &str) -> Option<&'static str> {
    Some(match name {
        "ProposalIsSafe" => {
            "A leader has proposed a value, although an accepting quorum has chosen another in a lower ballot, or \
             still could. Its promises must come from nodes that overlap every accepting quorum, and it must adopt \
             the highest vote that they report."
        }
        "OneProposal" => "One ballot has two proposals in a slot, so votes for different values count together.",
        "ProposalIsRuled" => "A leader has proposed in a slot whose members are not decided yet.",
        "VoteIsProposed" => "A node has voted for a value that the leader of that ballot did not propose.",
        "VoteIsPromised" => "A node has voted in a ballot above its stored promise, so it may vote in a lower one.",
        "AcceptedIsVote" => "A node stores a vote that it never cast, and would report it to the next leader.",
        "AcceptedIsLatest" => "A node no longer stores its latest vote in an undecided slot, so no leader hears of it.",
        "AcceptedIsOpen" => "A node stores a vote in a slot that it has stored as decided.",
        "ReportIsPromised" => "A node has sent a promise that it does not store, so it may vote in a lower ballot.",
        "ReportIsVote" => "A promise reports a vote that its sender never cast.",
        "ReportIsLatest" => "A promise leaves out its sender's latest vote, so the leader may miss a chosen value.",
        DECIDED_IS_CHOSEN => "A node or a message calls a value decided, although no accepting quorum voted for it.",
        "MarkedIsDecided" => {
            "A leader announces a slot as decided, although its own proposal there is not. Its followers would \
             decide that proposal."
        }
        "LogIsDecided" => "A node stores a value as decided that nobody has decided.",
        _ => return None,
    })
}
