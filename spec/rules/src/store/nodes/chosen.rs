//! The chosen log, as the disks show it. Checks messages and applied states against it.

use super::cluster::Cluster;
use super::witness;
use paxos_consensus::node::limits::is_allowed_from_peer;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Entry, Message, MessageOf, ReadId};
use paxos_store::{Command, Mvcc};
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

#[derive(Clone, Debug)]
pub(super) struct Chosen {
    /// The state before each slot, up to the first slot that no node has applied.
    states: Vec<Arc<Executor<Mvcc>>>,
    /// That slot at the time when each read index was first requested.
    read_floors: BTreeMap<ReadId, Slot>,
}

/// Between two coarse steps no read index is on its way, so the floors do not count.
impl Hash for Chosen {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.latest().hash(hasher);
    }
}

impl Chosen {
    /// No node has a state before `first`.
    pub(super) fn beginning_with(first: &Executor<Mvcc>) -> Chosen {
        let first = Arc::new(first.clone());
        Chosen { states: vec![first.clone(); first.applied as usize + 1], read_floors: BTreeMap::new() }
    }

    pub(super) fn latest(&self) -> &Arc<Executor<Mvcc>> {
        &self.states[self.states.len() - 1]
    }

    /// The states from the one before `slot` on.
    pub(super) fn since(&self, slot: Slot) -> &[Arc<Executor<Mvcc>>] {
        self.states.get(slot as usize..).unwrap_or_default()
    }

    pub(super) fn record_reads(&mut self, reads: &[ReadId]) {
        for read in reads {
            let floor = self.latest().applied;
            self.read_floors.entry(*read).or_insert(floor);
        }
    }
}

impl Cluster {
    /// Checks a message that node `at` has released, to a peer or to itself.
    pub(super) fn check_message(&mut self, at: usize, message: &MessageOf<Mvcc>) {
        let stored = &self.hosts[at].disk.stored;
        let is_synced = match *message {
            Message::Prepare { ballot }
            | Message::Promise { ballot, .. }
            | Message::Accept { ballot, .. }
            | Message::Heartbeat { ballot, .. } => stored.promised >= ballot,
            Message::Accepted { ballot, slot } => stored.decided > slot || stored.accepted.get(&slot) >= Some(&ballot),
            Message::ReadIndex { read, .. } => read.origin != at.into() || stored.incarnation >= read.incarnation,
            _ => true,
        };
        let kind = message.properties().name;
        self.require(is_synced, || format!("node {at} sends `{kind}` before the state behind it is synced"));
        self.require(is_allowed_from_peer::<Mvcc>(message), || format!("node {at} sends a `{kind}` that peers refuse"));
        if let Message::ReadSlot { read, slot } = *message {
            let floor = self.chosen.read_floors.get(&read).copied().unwrap_or(0);
            self.require(slot >= floor, || {
                format!("node {at} gives the read index {slot} to a read that began when {floor} slots were applied")
            });
        }
    }

    /// Checks the state that node `at` has applied.
    pub(super) fn check_applied(&mut self, at: usize) {
        let applied = self.hosts[at].node.state().executor.applied;
        while self.chosen.latest().applied < applied {
            let slot = self.chosen.latest().applied;
            let Some(entry) = self.entry_of_a_quorum(slot) else {
                return self.require(false, || format!("node {at} applies slot {slot} before a quorum has synced it"));
            };
            let before = self.chosen.latest().clone();
            let mut after = Executor::clone(&before);
            after.apply(slot, &entry, self.hosts[at].node.replica().configurations.at(slot));
            self.check_chosen_puts(&entry, &before.machine, &after.machine);
            self.check_chosen_leases(&entry, &before.machine, &after.machine);
            let effective_from = after.settings.as_ref().map(|settings| settings.configurations.latest().0);
            self.witness(witness::MEMBERS_CHANGED, effective_from > Some(0));
            self.chosen.states.push(after.into());
        }
        let is_equal = *self.chosen.states[applied as usize] == self.hosts[at].node.state().executor;
        self.require(is_equal, || format!("the state of node {at} at slot {applied} is not that of the chosen log"));
    }

    /// Returns the entry that the disks of a majority have in `slot`.
    fn entry_of_a_quorum(&self, slot: Slot) -> Option<Entry<Command>> {
        let voters = self.chosen.latest().configurations(&self.hosts[0].node.replica().configurations).at(slot);
        let stored =
            || self.hosts.iter().enumerate().filter_map(|(at, host)| Some((at, host.disk.stored.log.get(&slot)?)));
        let holders = |entry| BTreeSet::from_iter(stored().filter(|(_, it)| *it == entry).map(|(at, _)| Id::from(at)));
        stored().map(|(_, entry)| entry).find(|entry| voters.is_majority(&holders(*entry))).cloned()
    }
}
