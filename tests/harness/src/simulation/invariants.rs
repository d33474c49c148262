//! Checks invariants that must hold throughout a simulation run, whether or not a client would
//! notice a violation. No slot has two different decided entries. Two nodes that have applied the
//! same slots have the same state. No store forgets a promise. No message reports a promise or a
//! vote that its sender has not stored. No node applies a slot before a quorum has synced its votes
//! there.

use super::{Command, Msg, Stored};
use paxos_model::mvcc::Mvcc;
use paxos_model::replica::ballot::{Ballot, Slot};
use paxos_model::replica::executor::Executor;
use paxos_model::replica::message::{Entry, Message};
use std::collections::{BTreeMap, BTreeSet};

/// All entries that were decided, and all states that were applied, at any node.
pub(crate) struct Invariants {
    decided: BTreeMap<Slot, Entry<Command>>,
    states: BTreeMap<Slot, Executor<Mvcc>>,
    /// The last value that each node stored.
    stored: Vec<Option<Stored>>,
    /// The slot up to which each node has applied the log.
    applied: Vec<Option<Slot>>,
    /// The ID of the cluster.
    cluster: Option<u64>,
    /// The number of voters at feature level 0.
    initial_voters: usize,
    /// The first slot that no node has applied, and who has synced a vote in each slot and ballot.
    unapplied: Slot,
    votes: BTreeMap<Slot, BTreeMap<Ballot, BTreeSet<usize>>>,
}

impl Invariants {
    pub(crate) fn new(nodes: usize, initial_voters: usize) -> Invariants {
        let (decided, states, votes) = Default::default();
        Invariants {
            decided,
            states,
            stored: vec![None; nodes],
            applied: vec![None; nodes],
            cluster: None,
            initial_voters,
            unapplied: 0,
            votes,
        }
    }

    /// Checks a value that a node has just stored.
    pub(crate) fn committed(&mut self, node: usize, value: &Stored) -> Result<(), String> {
        let before = self.stored[node].replace(value.clone()).unwrap_or_default();
        if value.promised < before.promised || value.decided < before.decided || value.incarnation < before.incarnation
        {
            return Err(format!("no store goes back: that of node {node} went from {before:?} to {value:?}"));
        }
        for (slot, ballot) in value.accepted.range(self.unapplied..).filter(|(_, it)| **it > Ballot::default()) {
            self.votes.entry(*slot).or_default().entry(*ballot).or_default().insert(node);
        }
        for (slot, entry) in value.log.range(before.decided..value.decided) {
            match self.decided.get(slot) {
                Some(other) if other != entry => {
                    return Err(format!("agreement: slot {slot} is {other:?}, and {entry:?} at node {node}"));
                }
                Some(_) => {}
                None => drop(self.decided.insert(*slot, entry.clone())),
            }
        }
        if value.snapshot.applied == before.snapshot.applied { Ok(()) } else { self.state(node, &value.snapshot) }
    }

    /// Notes that a node has another disk, which holds `value`.
    pub(crate) fn disk_replaced(&mut self, node: usize, value: &Stored) {
        self.stored[node] = Some(value.clone());
    }

    /// Checks the state that a node has applied.
    pub(crate) fn applied(&mut self, node: usize, executor: &Executor<Mvcc>) -> Result<(), String> {
        if self.applied[node].replace(executor.applied) == Some(executor.applied) {
            return Ok(());
        }
        if let Some(cluster) = executor.settings.as_ref().map(|settings| settings.cluster_id)
            && *self.cluster.get_or_insert(cluster) != cluster
        {
            return Err(format!("no second cluster: node {node} is in cluster {cluster}, not in {:?}", self.cluster));
        }
        // A node publishes its applied state without waiting for its disk.
        while self.unapplied < executor.applied {
            let slot = self.unapplied;
            let votes = self.votes.remove(&self.unapplied).unwrap_or_default();
            let voters: BTreeSet<usize> = match &executor.settings {
                Some(settings) => settings.configurations.at(slot).voters().map(usize::from).collect(),
                None => (0..self.initial_voters).collect(),
            };
            if !votes.values().any(|synced| 2 * synced.intersection(&voters).count() > voters.len()) {
                return Err(format!("synced before applied: node {node} applies slot {slot} with the votes {votes:?}"));
            }
            self.unapplied += 1;
        }
        self.state(node, executor)
    }

    fn state(&mut self, node: usize, executor: &Executor<Mvcc>) -> Result<(), String> {
        match self.states.get(&executor.applied) {
            Some(other) if other != executor => Err(format!(
                "equal states: at slot {} node {node} has {executor:?}, and another {other:?}",
                executor.applied
            )),
            Some(_) => Ok(()),
            None => {
                self.states.insert(executor.applied, executor.clone());
                Ok(())
            }
        }
    }

    /// Notes that a node's process ended. After the restart, the node's applied state is checked
    /// again, even if its applied slot is the same as before.
    pub(crate) fn process_ended(&mut self, node: usize) {
        self.applied[node] = None;
    }

    /// Checks a message that a node sends.
    pub(crate) fn sent(&self, node: usize, message: &Msg) -> Result<(), String> {
        let stored = self.stored[node].as_deref();
        let is_stored = match message {
            Message::Promise { ballot, .. } => stored.is_some_and(|stored| stored.promised >= *ballot),
            Message::Accepted { ballot, slot } => stored.is_some_and(|stored| {
                stored.decided > *slot || stored.accepted.get(slot).is_some_and(|accepted| accepted >= ballot)
            }),
            // Only an acceptor's answers in phases 1 and 2 are compared with the store.
            _ => true,
        };
        let violation = || format!("durable before visible: node {node} sends {message:?}, and stored is {stored:?}");
        if is_stored { Ok(()) } else { Err(violation()) }
    }
}
