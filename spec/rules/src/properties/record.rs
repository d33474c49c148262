//! The history of a run, kept as ghost state for checking properties. It holds facts about all
//! nodes, such as the votes cast so far. Replicas cannot read it.
//!
//! This record is part of every state of the search, so extra detail would multiply the states. It
//! keeps only the facts that the properties need.

use super::audit::{EntryOf, Tagged};
use super::sequential::{OpOf, RetOf};
use super::specified::Specified;
use crate::refinement::protocol::SmallestQuorums;
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::message::Entry;
use stateright::actor::Id;
use stateright::semantics::{ConsistencyTester, LinearizabilityTester};
use std::collections::{BTreeMap, BTreeSet};

/// For each slot and ballot, the nodes that voted for each entry.
pub type Votes<C = Tagged> = BTreeMap<(Slot, Ballot), BTreeMap<Entry<C>, BTreeSet<Id>>>;

/// The recorded history of a run with the key-value store.
pub type Record = RecordOf<Kv>;
/// The status of a client's operation on the key-value store.
pub type Progress = ProgressOf<Kv>;

/// The status of a client's operation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ProgressOf<M: Specified> {
    /// The attempts that reached a node and were not refused.
    pub open: BTreeSet<u64>,
    /// The attempts that were refused, or that the same node answers through a later attempt.
    pub refused: BTreeSet<u64>,
    /// Whether an attempt has reached a node.
    pub invoked: bool,
    /// Whether the client has received an outcome.
    pub returned: bool,
    /// The first outcome that the client received.
    pub done: Option<RetOf<M>>,
}

/// The history of a run: its votes, proposals, chosen values and client operations.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RecordOf<M: Specified> {
    /// All votes. If `collapse` is set, those for chosen values are left out.
    pub votes: Votes<Tagged<M::Command>>,
    /// All proposals, as slot, ballot and entry. If `collapse` is set, the proposals of a value are
    /// dropped once it is chosen.
    pub proposals: BTreeSet<(Slot, Ballot, EntryOf<M>)>,
    /// The values chosen in each slot.
    pub chosen: BTreeMap<Slot, BTreeSet<EntryOf<M>>>,
    /// The first entry that any replica has decided in each slot, whether or not it is chosen.
    pub first_decisions: BTreeMap<Slot, EntryOf<M>>,
    /// A digest of the applied state after each number of applied slots.
    pub applied: BTreeMap<Slot, u64>,
    /// The requests and answers that `linearizable` checks.
    pub history: LinearizabilityTester<u8, M::Sequential>,
    /// The clients' operations, by client and index in its script.
    pub operations: BTreeMap<(Id, usize), ProgressOf<M>>,
    /// The tags of the commands that were refused.
    pub refused: BTreeSet<u8>,
    /// The tags of the commands that some node has applied.
    pub performed: BTreeSet<u8>,
    /// For each node, how many slots were applied in the latest state that it showed to a reader.
    pub shown: BTreeMap<Id, Slot>,
    /// Whether votes for a chosen value, and proposals of it, are forgotten: see [`Record::vote`].
    pub collapse: bool,
}

impl<M: Specified> RecordOf<M> {
    /// The record before anything has happened.
    pub fn new(collapse: bool) -> Self {
        RecordOf {
            votes: BTreeMap::new(),
            proposals: BTreeSet::new(),
            chosen: BTreeMap::new(),
            first_decisions: BTreeMap::new(),
            applied: BTreeMap::new(),
            history: LinearizabilityTester::new(M::Sequential::default()),
            operations: BTreeMap::new(),
            refused: BTreeSet::new(),
            performed: BTreeSet::new(),
            shown: BTreeMap::new(),
            collapse,
        }
    }

    /// Records a vote. Returns false if the record has a vote for another value in the same slot
    /// and ballot, and true otherwise.
    ///
    /// With `collapse`, the votes for a value are forgotten once it is chosen. This keeps the
    /// number of states small and hides no violation of `agreement`: that rule asks whether
    /// *another* value gets a quorum, too, and the votes for other values are all kept.
    pub fn vote(
        &mut self,
        node: Id,
        slot: Slot,
        ballot: Ballot,
        entry: &EntryOf<M>,
        configuration: &Configuration,
    ) -> bool {
        let known = self.chosen.get(&slot).is_some_and(|values| values.contains(entry));
        let values = self.votes.entry((slot, ballot)).or_default();
        let alone = values.keys().all(|other| other == entry);
        if !(known && self.collapse) {
            let voters = values.entry(entry.clone()).or_default();
            voters.insert(node);
            if is_quorum(voters, configuration) {
                self.chosen.entry(slot).or_default().insert(entry.clone());
            }
        }
        if self.collapse {
            self.forget_chosen(slot);
        }
        self.votes.retain(|_, values| !values.is_empty());
        alone
    }

    /// Records a proposal. With `collapse`, a proposal of a chosen value is left out.
    pub fn propose(&mut self, slot: Slot, ballot: Ballot, entry: &EntryOf<M>) {
        let known = self.chosen.get(&slot).is_some_and(|values| values.contains(entry));
        if !(known && self.collapse) {
            self.proposals.insert((slot, ballot, entry.clone()));
        }
    }

    fn forget_chosen(&mut self, slot: Slot) {
        let Some(chosen) = self.chosen.get(&slot) else { return };
        for ((_, _), values) in self.votes.range_mut((slot, Ballot::default())..).take_while(|((s, _), _)| *s == slot) {
            values.retain(|entry, _| !chosen.contains(entry));
        }
        self.proposals.retain(|(other, _, entry)| *other != slot || !chosen.contains(entry));
    }

    /// The value that is chosen in a slot, if there is one.
    pub fn decided(&self, slot: Slot) -> Option<&EntryOf<M>> {
        self.chosen.get(&slot)?.first()
    }

    /// The lowest ballot in which a quorum voted for `entry` in `slot`. `None` if there is none, or
    /// if the record has forgotten these votes.
    pub fn chosen_at(&self, slot: Slot, entry: &EntryOf<M>, configuration: &Configuration) -> Option<Ballot> {
        let mut votes = self.votes.range((slot, Ballot::default())..).take_while(|((other, _), _)| *other == slot);
        let chosen = votes.find(|(_, values)| values.get(entry).is_some_and(|voters| is_quorum(voters, configuration)));
        chosen.map(|((_, ballot), _)| *ballot)
    }

    /// Whether two values are chosen in one slot.
    pub fn disagrees(&self) -> bool {
        self.chosen.values().any(|values| values.len() > 1)
    }

    /// Records that an attempt at an operation reached a node. From then on the operation may take
    /// effect.
    pub fn invoke(&mut self, client: Id, item: usize, attempt: u64, op: Option<OpOf<M>>) {
        let progress = self.operations.entry((client, item)).or_default();
        let first = !progress.invoked;
        progress.invoked = true;
        progress.open.insert(attempt);
        if first && let Some(op) = op {
            // An error makes the history invalid, and `is_consistent` reports that.
            let _ = self.history.on_invoke(thread(client), op);
        }
    }

    /// Records the answer to an operation. Only the first answer counts.
    pub fn answer(&mut self, client: Id, item: usize, ret: RetOf<M>, in_history: bool) {
        let progress = self.operations.entry((client, item)).or_default();
        if !progress.returned {
            progress.returned = true;
            progress.done = Some(ret.clone());
            if in_history {
                let _ = self.history.on_return(thread(client), ret);
            }
        }
    }

    /// Whether some order of the operations explains all answers.
    pub fn is_linearizable(&self) -> bool {
        self.history.is_consistent()
    }
}

/// Whether `voters` include an accepting quorum.
fn is_quorum(voters: &BTreeSet<Id>, configuration: &Configuration) -> bool {
    SmallestQuorums::of_configuration(configuration).accepting.iter().any(|quorum| quorum.is_subset(voters))
}

fn thread(client: Id) -> u8 {
    u8::try_from(usize::from(client)).expect("a scope has few clients")
}
