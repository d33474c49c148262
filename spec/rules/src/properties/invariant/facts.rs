//! Extracts the data that the invariant reads, called *facts*, from the nodes, the messages and the
//! recorded history of a state. The facts are grouped by *topic*: a part of the abstract protocol's
//! state that some clauses of the invariant read.

use crate::collections::{VecSet, collect};
use crate::messages::row;
use crate::properties::audit::AuditOf;
use crate::properties::effect::digest;
use crate::properties::record::RecordOf;
use crate::properties::refines::{self, Known};
use crate::properties::specified::Specified;
use crate::refinement::protocol::{Domain, Protocol, QuorumsBySlot};
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::{Message, MessageOf};
use paxos_consensus::replica::{Role, State};
use stateright::actor::Id;
use std::collections::BTreeSet;

/// The hash of a slot's entry, or `None` if the entry is truncated.
pub(super) type Value = Option<u64>;

fn hashed<M: Specified>(known: Known<AuditOf<M>>) -> Protocol<Value> {
    known.map(|value| value.as_ref().map(digest))
}

/// A part of the abstract state that some of the clauses look at.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Topic {
    /// A single proposal, with the promises and the votes that may contradict it.
    Safety,
    /// All proposals and votes, ballot by ballot.
    Ballots,
    /// The decisions that messages report, with the proposals and the chosen values.
    Decisions,
    /// The promise, the votes, the reported votes and the stored decisions of one node.
    Node(Id),
}

/// Facts on one topic, and the conditions under which the checker uses them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClauseFacts {
    /// The topic.
    pub topic: Topic,
    /// Whether the invariant is evaluated separately for these facts, as it is for each single
    /// proposal. If false, these facts are shared context, such as the promises: every evaluation
    /// on their topic includes them.
    pub alone: bool,
    /// The checker's history may drop the proposals and votes for a value once it is chosen, so the
    /// checker also infers them from nodes and messages. For such inferred facts, this field is the
    /// hash of their slot and value. For other facts it is `None`.
    ///
    /// Facts with a hash are used only if the history has dropped that value's proposals and votes
    /// ([`forgotten`]), and if they can change the verdict (`Facts::bears`). Facts with `None` are
    /// always used.
    pub of: Option<u64>,
    /// The facts.
    pub facts: Facts,
}

fn given(topic: Topic, facts: Facts) -> ClauseFacts {
    ClauseFacts { topic, alone: false, of: None, facts }
}

fn asked(topic: Topic, facts: Facts) -> ClauseFacts {
    ClauseFacts { topic, alone: true, of: None, facts }
}

/// The chosen values whose proposals and votes the history has dropped, each hashed with its slot.
pub fn forgotten<M: Specified>(forgets: bool, record: &RecordOf<M>) -> Vec<u64> {
    let chosen = record.chosen.iter().filter(|_| forgets);
    chosen.flat_map(|(slot, values)| values.iter().map(|value| digest(&(*slot, Some(digest(value)))))).collect()
}

/// A proposal: its ballot, its slot and its value.
pub(super) type Proposal = (Ballot, Slot, Value);

/// The facts about the abstract state that one node, message or record gives on one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Facts {
    /// The known part of the abstract state.
    pub known: Protocol<Value>,
    /// Proposals inferred from a leader's state, an acceptor's vote or a message. They fill gaps in
    /// the checker's recorded history, which may drop the proposals of a value once it is chosen.
    /// For values that are not chosen, the history is complete and this set is not used.
    pub(super) claimed: BTreeSet<Proposal>,
    /// A node, a ballot that it promised, and the slot from which its promise reported no votes.
    pub silent: Option<(Id, Ballot, Slot)>,
    /// The chosen values.
    pub chosen: BTreeSet<(Slot, u64)>,
    /// Each set of voters with the first slot in which it is in effect. Empty if the log never
    /// changes the members.
    pub(super) ruling: Vec<(Slot, Vec<Id>)>,
}

impl Facts {
    /// The facts that follow from a replica's storage and, if it leads, from its proposals.
    pub fn of_replica<M: Specified>(
        node: Id,
        state: &State<AuditOf<M>>,
        stored: &Durable<AuditOf<M>>,
    ) -> Vec<ClauseFacts> {
        let mut known = Known::<AuditOf<M>>::default();
        refines::add_stored_facts::<AuditOf<M>>(&mut known, node, stored);
        let mut known = hashed::<M>(known);
        // The recorded history supplies the votes and proposals.
        known.votes.clear();
        known.proposals.clear();
        let mut all = votes(&known);
        let promised = Protocol { promised: known.promised.clone(), ..Protocol::default() };
        all.push(given(Topic::Safety, Facts { known: promised, ..Facts::default() }));
        all.push(given(Topic::Node(node), Facts { known, ..Facts::default() }));
        // `refines-spec` checks the promises that a candidate receives, as they arrive.
        if let Role::Leading(leader) = &state.role {
            let proposed = leader.proposals.iter();
            let proposed = proposed.map(|(slot, proposal)| (leader.ballot, *slot, Some(digest(&proposal.entry))));
            all.extend(proposed.flat_map(claims));
            all.extend(marks(leader.ballot, state.durable.decided));
        }
        all
    }

    /// The facts that follow from a message. A message from a non-member gives none.
    pub fn of_message<M: Specified>(
        configuration: &Configuration,
        src: Id,
        message: &MessageOf<AuditOf<M>>,
    ) -> Vec<ClauseFacts> {
        if !configuration.members.contains_key(&src) {
            return Vec::new();
        }
        let mut known = Known::<AuditOf<M>>::default();
        let end = row(message).end();
        let domain = Domain::of_quorums(QuorumsBySlot::new(), Vec::new(), 0..end);
        refines::add_message_facts::<AuditOf<M>>(&domain, &mut known, None, src, message);
        let known = hashed::<M>(known);
        let mut all = votes(&known);
        all.extend(known.proposals.into_iter().flat_map(claims));
        all.extend(known.marks.into_iter().flat_map(|(ballot, mark)| marks(ballot, mark)));
        if !known.decided.is_empty() {
            let decided = Protocol { decided: known.decided, ..Protocol::default() };
            all.push(given(Topic::Decisions, Facts { known: decided, ..Facts::default() }));
        }
        if let Message::Promise { ballot, .. } = message {
            let known = Protocol { reports: known.reports, ..Protocol::default() };
            all.push(given(Topic::Node(src), Facts { known, silent: Some((src, *ballot, end)), ..Facts::default() }));
        }
        all
    }

    /// Turns the run's recorded proposals, votes and chosen values into facts for the invariant.
    /// `ruling` lists each set of voters with the first slot that it governs; it is empty if no
    /// entry of the log sets the members, and then the voters never change.
    pub fn of_record_with_voters<M: Specified>(
        configuration: &Configuration,
        ruling: &[(Slot, Vec<Id>)],
        record: &RecordOf<M>,
    ) -> Vec<ClauseFacts> {
        let mut known = Protocol::<Value>::default();
        let proposed = record.proposals.iter();
        known.proposals.extend(proposed.map(|(slot, ballot, entry)| (*ballot, *slot, Some(digest(entry)))));
        for ((slot, ballot), entries) in &record.votes {
            for (entry, voters) in entries {
                let vote = |node: &Id| (*ballot, *slot, Some(digest(entry)), *node);
                known.votes.extend(voters.iter().map(vote));
            }
        }
        let chosen = record.chosen.iter();
        let chosen: BTreeSet<(Slot, u64)> =
            collect(chosen.flat_map(|(slot, values)| values.iter().map(|value| (*slot, digest(value)))));
        let facts = |known| Facts { known, chosen: chosen.clone(), ruling: ruling.to_vec(), ..Facts::default() };
        let voters = known.votes.iter().map(|(.., node)| *node);
        let nodes: VecSet<Id> = configuration.members.keys().copied().chain(voters).collect();
        let mut all = Vec::new();
        for node in nodes {
            let votes = collect(known.votes.iter().filter(|(.., voter)| *voter == node).cloned());
            all.push(given(Topic::Node(node), facts(Protocol { votes, ..Protocol::default() })));
        }
        // Collects the facts for checking that each proposal is safe.
        //
        // - In a slot with no chosen value, `record` has every proposal. Each proposal is checked
        //   separately, against the votes for other values in lower ballots.
        // - In a slot with a chosen value, `record` may have dropped that value's proposals. They
        //   are inferred elsewhere, from nodes and messages (`Facts::claimed`), so it is not known
        //   here which votes they must be checked against. Every check therefore gets all recorded
        //   proposals and votes of these slots.
        let is_open = |slot: &Slot| !record.chosen.contains_key(slot);
        for proposal in known.proposals.iter().filter(|(_, slot, _)| is_open(slot)) {
            let (ballot, slot, value) = proposal;
            let against = known.votes.iter().filter(|(b, s, v, _)| s == slot && b < ballot && v != value);
            let votes = collect(against.cloned());
            let known = Protocol { proposals: collect([*proposal]), votes, ..Protocol::default() };
            all.push(asked(Topic::Safety, Facts { known, ..Facts::default() }));
        }
        let proposals = collect(known.proposals.iter().filter(|(_, slot, _)| !is_open(slot)).cloned());
        let votes = collect(known.votes.iter().filter(|(_, slot, ..)| !is_open(slot)).cloned());
        all.push(given(Topic::Safety, facts(Protocol { proposals, votes, ..Protocol::default() })));
        let proposals = Protocol { proposals: known.proposals.clone(), ..Protocol::default() };
        all.push(given(Topic::Decisions, facts(proposals)));
        all.push(given(Topic::Ballots, facts(known)));
        all
    }

    /// Whether these facts about a chosen value can change the result of [`broken`](super::broken).
    /// If not, the engine skips them, so that more states share a cached result. `alone` says
    /// whether they get a check of their own, or are context for other checks. `record` holds the
    /// facts on the same topic from the run's recorded history.
    pub fn bears(&self, topic: Topic, alone: bool, record: &Facts) -> bool {
        let proposed = &record.known.proposals;
        // Whether a proposal in the record conflicts with one in `self.claimed`: the slots are
        // equal, the values differ, and `compares(recorded_ballot, claimed_ballot)` holds.
        let contests = |compares: fn(&Ballot, &Ballot) -> bool| {
            let of_slot =
                |(b, s, v): &Proposal, claim: &Proposal| *s == claim.1 && *v != claim.2 && compares(b, &claim.0);
            self.claimed.iter().any(|claim| proposed.iter().any(|proposal| of_slot(proposal, claim)))
        };
        match topic {
            // The vote may contradict a later proposal.
            Topic::Safety if !alone => contests(|ballot, claimed| ballot > claimed),
            Topic::Ballots => contests(|ballot, claimed| ballot == claimed),
            Topic::Safety | Topic::Decisions | Topic::Node(_) => true,
        }
    }

    /// The votes that a node has stored or reported.
    pub(super) fn cast(&self) -> impl Iterator<Item = (Id, Slot, &(Ballot, Value))> {
        let accepted = self.known.accepted.iter().map(|((node, slot), vote)| (*node, *slot, vote));
        let reported = self.known.reports.iter();
        accepted.chain(reported.filter_map(|((node, _, slot), vote)| Some((*node, *slot, vote.as_ref()?))))
    }

    pub(super) fn is_chosen(&self, slot: Slot, value: Value) -> bool {
        value.is_some_and(|value| self.chosen.contains(&(slot, value)))
    }

    /// Adds these facts to `all`.
    pub fn join(&self, all: &mut Facts) {
        let own = &self.known;
        let known = &mut all.known;
        known.promised.extend(&own.promised);
        known.accepted.extend(&own.accepted);
        known.log.extend(own.log.iter().map(|(node, log)| (*node, log.clone())));
        for (place, vote) in &own.reports {
            // A report is the vote that a promise lists for a slot. Two reports for the same
            // promise and slot should be equal; `refines-spec` checks that. If they differ, keep
            // the lower vote, because it is the more likely one to violate `ReportIsLatest`.
            known.reports.entry(*place).and_modify(|known| *known = (*known).min(*vote)).or_insert(*vote);
        }
        known.proposals.extend(&own.proposals);
        known.votes.extend(&own.votes);
        for (ballot, mark) in &own.marks {
            let known = known.marks.entry(*ballot).or_default();
            *known = (*known).max(*mark);
        }
        known.decided.extend(&own.decided);
        all.claimed.extend(&self.claimed);
        all.chosen.extend(&self.chosen);
        if !self.ruling.is_empty() {
            all.ruling = self.ruling.clone();
        }
    }
}

/// The facts that follow from the votes that a node has stored or reported.
fn votes(known: &Protocol<Value>) -> Vec<ClauseFacts> {
    let accepted = known.accepted.iter().map(|(place, vote)| {
        (Protocol { accepted: collect([(*place, *vote)]), ..Protocol::default() }, (vote.0, place.1, vote.1))
    });
    let reported = known.reports.iter().filter_map(|(place, vote)| {
        let (ballot, value) = (*vote)?;
        Some((Protocol { reports: collect([(*place, *vote)]), ..Protocol::default() }, (ballot, place.2, value)))
    });
    let shows = |(known, proposal): (Protocol<Value>, Proposal)| {
        let vote = given(Topic::Safety, Facts { known, claimed: collect([proposal]), ..Facts::default() });
        let (_, slot, value) = proposal;
        claims(proposal).into_iter().chain([ClauseFacts { of: value_digest(slot, value), ..vote }])
    };
    accepted.chain(reported).flat_map(shows).collect()
}

/// The facts that follow if a node or a message refers to a proposal.
fn claims(proposal: Proposal) -> [ClauseFacts; 2] {
    let facts = Facts { claimed: collect([proposal]), ..Facts::default() };
    let claims = [asked(Topic::Safety, facts.clone()), given(Topic::Ballots, facts)];
    let (_, slot, value) = proposal;
    claims.map(|claim| ClauseFacts { of: value_digest(slot, value), ..claim })
}

fn value_digest(slot: Slot, value: Value) -> Option<u64> {
    Some(digest(&(slot, value)))
}

/// The facts that follow if the leader of `ballot` says that the slots below `mark` are decided.
/// Returns `None` if `mark` is 0, because the leader then claims nothing.
fn marks(ballot: Ballot, mark: Slot) -> Option<ClauseFacts> {
    let known = Protocol { marks: collect([(ballot, mark)]), ..Protocol::default() };
    (mark > 0).then(|| given(Topic::Decisions, Facts { known, ..Facts::default() }))
}
