//! The state and the actions of `MultiPaxos.tla`, with the guards of each action.

use crate::collections::collect;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::{Configuration, Quorums};
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A vote: its ballot and its value.
pub type Vote<V> = (Ballot, V);

/// The smallest quorums of one set of members. There are none while the members are not known.
#[derive(Clone, Debug, Default, Hash)]
pub struct SmallestQuorums {
    /// Their promises allow a proposal.
    pub electing: Vec<BTreeSet<Id>>,
    /// Their votes choose a value.
    pub accepting: Vec<BTreeSet<Id>>,
}

impl SmallestQuorums {
    /// Lists the quorums of `voters`. This avoids the replica's own code, so that a bug in that
    /// code cannot hide itself.
    pub fn of(voters: &[Id], quorums: Quorums) -> Self {
        let of_size = |size: usize| {
            let sets = (0u32..1 << voters.len()).filter(|set| set.count_ones() as usize == size);
            let members = |set: u32| voters.iter().enumerate().filter(move |(index, _)| set & 1 << index != 0);
            sets.map(|set| members(set).map(|(_, node)| *node).collect()).collect::<Vec<_>>()
        };
        match quorums {
            Quorums::Majorities => {
                let majorities = of_size(voters.len() / 2 + 1);
                SmallestQuorums { electing: majorities.clone(), accepting: majorities }
            }
            Quorums::Sizes { electing, accepting } => {
                SmallestQuorums { electing: of_size(electing), accepting: of_size(accepting) }
            }
        }
    }

    /// Lists the quorums of a configuration's voters.
    pub fn of_configuration(configuration: &Configuration) -> Self {
        Self::of(&configuration.voters().collect::<Vec<_>>(), configuration.quorums)
    }
}

/// Maps a slot to the quorums that apply from that slot up to the next key.
pub type QuorumsBySlot = BTreeMap<Slot, SmallestQuorums>;

/// The constants of the protocol, limited to the ballots and slots that a caller checks.
#[derive(Clone, Debug, Hash)]
pub struct Domain {
    /// The quorums of slot 0, and of every slot before the first one in `later`.
    pub quorums: SmallestQuorums,
    /// The quorums after each change of the members.
    pub later: QuorumsBySlot,
    /// The ballots for which the invariant is checked.
    pub ballots: Vec<Ballot>,
    /// The slots for which the invariant is checked.
    pub slots: Range<Slot>,
}

impl Domain {
    /// The domain in which the slots have these quorums.
    pub fn of_quorums(mut quorums: QuorumsBySlot, ballots: Vec<Ballot>, slots: Range<Slot>) -> Self {
        Domain { quorums: quorums.remove(&0).unwrap_or_default(), later: quorums, ballots, slots }
    }

    /// The quorums of the members of a slot.
    pub fn quorums_at(&self, slot: Slot) -> &SmallestQuorums {
        self.later.range(..=slot).next_back().map_or(&self.quorums, |(_, quorums)| quorums)
    }
}

/// The state: what acceptors have stored, and every message that was ever sent. The fields have the
/// names of the TLA+ module.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Protocol<V: Ord> {
    /// For each node, the highest ballot in which it promised or voted. A node without an entry has
    /// not promised anything.
    pub promised: BTreeMap<Id, Ballot>,
    /// For each node and slot, its latest vote. A slot that the node has stored as decided has no
    /// entry.
    pub accepted: BTreeMap<(Id, Slot), Vote<V>>,
    /// Every node has stored the slots below this one as decided, so they are not checked.
    pub first: Slot,
    /// For each node, the values that it has stored as decided, from slot `first` on.
    pub log: BTreeMap<Id, Vec<V>>,
    /// The contents of all promises (phase 1b). Maps a node, its promised ballot and a slot to the
    /// vote that the promise reports for that slot, or to `None` if it reports no vote.
    pub reports: BTreeMap<(Id, Ballot, Slot), Option<Vote<V>>>,
    /// The values that leaders proposed: ballot, slot, value.
    pub proposals: BTreeSet<(Ballot, Slot, V)>,
    /// The votes of all nodes: ballot, slot, value, node.
    pub votes: BTreeSet<(Ballot, Slot, V, Id)>,
    /// For each ballot, the slot below which its leader says that everything is decided.
    pub marks: BTreeMap<Ballot, Slot>,
    /// The values that some replica considers decided.
    pub decided: BTreeSet<(Slot, V)>,
}

/// An action of the protocol.
#[allow(missing_docs, reason = "the fields are the parameters that the actions have in the module")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action<V> {
    /// Phase 1b: a node promises a ballot and reports its votes.
    Promise { node: Id, ballot: Ballot },
    /// Phase 2a: the leader of a ballot proposes a value.
    Propose { ballot: Ballot, slot: Slot, value: V },
    /// Phase 2b: a node votes for a proposal.
    CastVote { node: Id, ballot: Ballot, slot: Slot, value: V },
    /// A leader decides a value that a quorum voted for.
    Decide { ballot: Ballot, slot: Slot, value: V },
    /// A leader says that one more slot is decided.
    Mark { ballot: Ballot, slot: Slot, value: V },
    /// A node decides the value that it voted for, because the leader says that the slot is
    /// decided.
    DecideMarked { node: Id, ballot: Ballot, slot: Slot, value: V },
    /// A node stores one more slot as decided.
    Store { node: Id, slot: Slot, value: V },
}

impl<V> Action<V> {
    /// Describes the action as a phrase, such as `votes for a in slot 0 at ballot 1.0`.
    pub fn phrase(&self, format_value: impl Fn(&V) -> String) -> String {
        match self {
            Action::Promise { ballot, .. } => format!("promises ballot {ballot}"),
            Action::Propose { ballot, slot, value } => {
                format!("proposes {} in slot {slot} at ballot {ballot}", format_value(value))
            }
            Action::CastVote { ballot, slot, value, .. } => {
                format!("votes for {} in slot {slot} at ballot {ballot}", format_value(value))
            }
            Action::Decide { ballot, slot, value } => {
                format!("decides {} in slot {slot} at ballot {ballot}", format_value(value))
            }
            Action::Mark { ballot, slot, .. } => {
                format!("says as the leader of ballot {ballot} that slot {slot} is decided")
            }
            Action::DecideMarked { ballot, slot, value, .. } => {
                format!("decides {} in slot {slot}, for which it voted at ballot {ballot}", format_value(value))
            }
            Action::Store { slot, value, .. } => format!("stores {} as decided in slot {slot}", format_value(value)),
        }
    }
}

impl<V: Clone + Ord> Default for Protocol<V> {
    fn default() -> Self {
        Protocol {
            first: 0,
            promised: BTreeMap::new(),
            accepted: BTreeMap::new(),
            log: BTreeMap::new(),
            reports: BTreeMap::new(),
            proposals: BTreeSet::new(),
            votes: BTreeSet::new(),
            marks: BTreeMap::new(),
            decided: BTreeSet::new(),
        }
    }
}

/// Checks a guard. The error continues a phrase of [`Action::phrase`] with "but".
fn guard(holds: bool, otherwise: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(otherwise) }
}

impl<V: Ord> Protocol<V> {
    /// The same state with every value replaced.
    pub fn map<W: Ord>(self, convert: impl Fn(V) -> W) -> Protocol<W> {
        let vote = |(ballot, value): Vote<V>| (ballot, convert(value));
        Protocol {
            promised: self.promised,
            accepted: collect(self.accepted.into_iter().map(|(place, accepted)| (place, vote(accepted)))),
            first: self.first,
            log: collect(self.log.into_iter().map(|(node, log)| (node, log.into_iter().map(&convert).collect()))),
            reports: collect(self.reports.into_iter().map(|(place, reported)| (place, reported.map(vote)))),
            proposals: collect(self.proposals.into_iter().map(|(ballot, slot, value)| (ballot, slot, convert(value)))),
            votes: collect(
                self.votes.into_iter().map(|(ballot, slot, value, node)| (ballot, slot, convert(value), node)),
            ),
            marks: self.marks,
            decided: collect(self.decided.into_iter().map(|(slot, value)| (slot, convert(value)))),
        }
    }
}

impl<V: Clone + Ord> Protocol<V> {
    /// The highest ballot that a node has promised.
    pub fn promised(&self, node: Id) -> Ballot {
        self.promised.get(&node).copied().unwrap_or_default()
    }

    /// The end of the slots that a node has stored as decided.
    pub fn stored(&self, node: Id) -> Slot {
        self.first + self.log.get(&node).map_or(0, |log| log.len() as Slot)
    }

    /// The slot below which the leader of a ballot says that everything is decided.
    pub fn marked(&self, ballot: Ballot) -> Slot {
        self.marks.get(&ballot).copied().unwrap_or(self.first)
    }

    /// The values that were proposed in a slot at a ballot.
    pub fn proposed(&self, ballot: Ballot, slot: Slot) -> impl Iterator<Item = &V> {
        self.proposals.iter().filter(move |(b, s, _)| (*b, *s) == (ballot, slot)).map(|(.., value)| value)
    }

    /// Whether a node voted for this value in this slot at this ballot.
    pub fn voted(&self, node: Id, ballot: Ballot, slot: Slot, value: &V) -> bool {
        self.votes.contains(&(ballot, slot, value.clone(), node))
    }

    /// Whether an accepting quorum of the slot's members voted for this value at this ballot.
    pub fn is_chosen_in(&self, domain: &Domain, ballot: Ballot, slot: Slot, value: &V) -> bool {
        domain
            .quorums_at(slot)
            .accepting
            .iter()
            .any(|quorum| quorum.iter().all(|node| self.voted(*node, ballot, slot, value)))
    }

    /// Takes an action. If a guard forbids it, nothing changes, and the error says why.
    pub fn take(&mut self, domain: &Domain, action: &Action<V>) -> Result<(), &'static str> {
        match action {
            Action::Promise { node, ballot } => {
                guard(*ballot > self.promised(*node), "it has promised that ballot or a higher one before")?;
                self.promised.insert(*node, *ballot);
                let stored = self.stored(*node);
                for slot in domain.slots.clone().filter(|slot| *slot >= stored) {
                    let vote = self.accepted.get(&(*node, slot)).cloned();
                    self.reports.insert((*node, *ballot, slot), vote);
                }
            }
            Action::Propose { ballot, slot, value } => {
                guard(
                    self.proposed(*ballot, *slot).next().is_none(),
                    "a value was proposed there at that ballot before",
                )?;
                guard(*slot >= self.marked(*ballot), "the leader of the ballot has said that the slot is decided")?;
                let quorums = &domain.quorums_at(*slot).electing;
                guard(!quorums.is_empty(), "the members of the slot are not known")?;
                let has_reported = |quorum: &&BTreeSet<Id>| self.all_reported(quorum, *ballot, *slot);
                guard(
                    quorums.iter().any(|quorum| has_reported(&quorum)),
                    "no quorum has promised the ballot and reported its votes in the slot",
                )?;
                let is_allowed =
                    quorums.iter().filter(has_reported).any(|quorum| self.allows_value(quorum, *ballot, *slot, value));
                guard(is_allowed, "another value was reported there with the highest ballot")?;
                self.proposals.insert((*ballot, *slot, value.clone()));
            }
            Action::CastVote { node, ballot, slot, value } => {
                guard(*ballot >= self.promised(*node), "it has promised a higher ballot")?;
                guard(*slot >= self.stored(*node), "it has stored the slot as decided")?;
                guard(self.proposals.contains(&(*ballot, *slot, value.clone())), "nobody proposed it")?;
                self.promised.insert(*node, *ballot);
                self.accepted.insert((*node, *slot), (*ballot, value.clone()));
                self.votes.insert((*ballot, *slot, value.clone(), *node));
            }
            Action::Decide { ballot, slot, value } => {
                guard(self.is_chosen_in(domain, *ballot, *slot, value), "no quorum voted for it at that ballot")?;
                self.decided.insert((*slot, value.clone()));
            }
            Action::Mark { ballot, slot, value } => {
                guard(*slot == self.marked(*ballot), "the leader has not said that every slot before is decided")?;
                guard(self.decided.contains(&(*slot, value.clone())), "that value is not decided")?;
                let own = self.proposed(*ballot, *slot).all(|own| own == value);
                guard(own, "the leader proposed another value there")?;
                self.marks.insert(*ballot, slot + 1);
            }
            Action::DecideMarked { node, ballot, slot, value } => {
                guard(*slot < self.marked(*ballot), "the leader of the ballot has not said that the slot is decided")?;
                let vote = self.accepted.get(&(*node, *slot));
                guard(vote == Some(&(*ballot, value.clone())), "it did not vote for that value at that ballot")?;
                self.decided.insert((*slot, value.clone()));
            }
            Action::Store { node, slot, value } => {
                guard(*slot == self.stored(*node), "it has not stored every slot before")?;
                guard(self.decided.contains(&(*slot, value.clone())), "that value is not decided")?;
                self.log.entry(*node).or_default().push(value.clone());
                self.accepted.remove(&(*node, *slot));
            }
        }
        Ok(())
    }

    /// Whether every node of a quorum has promised the ballot and reported on the slot.
    fn all_reported(&self, quorum: &BTreeSet<Id>, ballot: Ballot, slot: Slot) -> bool {
        quorum.iter().all(|node| self.reports.contains_key(&(*node, ballot, slot)))
    }

    /// The rule of phase 2a: whether the promises of `quorum` allow `value` to be proposed.
    ///
    /// If the quorum reported no vote in the slot, any value is allowed. Otherwise, take the
    /// highest ballot among the quorum's reported votes. Some node must have reported a vote for
    /// `value` in that ballot or a higher one. That node need not be in the quorum.
    fn allows_value(&self, quorum: &BTreeSet<Id>, ballot: Ballot, slot: Slot, value: &V) -> bool {
        let reported = self.reports.iter().filter(|((_, b, s), _)| (*b, *s) == (ballot, slot));
        let reported = reported.filter_map(|((node, ..), vote)| Some((node, vote.as_ref()?)));
        let highest = reported.clone().filter(|(node, _)| quorum.contains(node)).map(|(_, vote)| vote.0).max();
        highest.is_none_or(|highest| reported.clone().any(|(_, (top, val))| *top >= highest && val == value))
    }
}
