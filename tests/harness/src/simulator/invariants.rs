//! Checks what nodes store, send and apply, whether or not a client would notice a violation.

use super::cluster::{Cluster, MACHINES, Member};
use super::requests::Timeline;
use super::{journal, rules};
use paxos::{MessageOf, StoredOf};
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Entry, Message};
use paxos_consensus::replica::settings::Settings;
use paxos_runtime::node::NodeHandle;
use paxos_runtime::node::observer::Observer;
use paxos_store::{Command, Mvcc};
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

type Stored = StoredOf<Mvcc>;

/// States are compared only once in this many slots, because a comparison reads both whole. They
/// are also compared after each start, and whenever a snapshot is stored.
const SLOTS_PER_COMPARISON: Slot = 32;
/// Entries and states are forgotten after this many slots, which bounds the memory of a run.
const SLOTS_REMEMBERED: Slot = 1024;

/// The votes that were synced for one slot in one ballot.
struct Votes {
    entry: Entry<Command>,
    voters: BTreeSet<Id>,
}

/// What the invariants know of one disk.
pub(super) struct DiskRecord(Option<Stored>);

/// All entries that were decided, and states that were applied, at any node.
pub(super) struct Invariants {
    decided: BTreeMap<Slot, Entry<Command>>,
    states: BTreeMap<Slot, Executor<Mvcc>>,
    /// The last value that each machine stored.
    stored: Vec<Option<Stored>>,
    /// The first slot that each machine's node has not applied.
    applied: Vec<Slot>,
    /// Whether each machine's node has applied nothing since its start.
    has_just_started: Vec<bool>,
    /// The number of voters at feature level 0.
    initial_voters: usize,
    /// The first slot that no node has applied.
    unapplied: Slot,
    /// The synced votes in each ballot of each slot from `unapplied` on.
    votes: BTreeMap<Slot, BTreeMap<Ballot, Votes>>,
    /// The settings of the latest state that any node has applied.
    pub(super) latest_settings: Option<Arc<Settings>>,
    pub(super) timeline: Timeline,
    /// Set when the run goes on with new clusters, to which these records do not apply.
    pub(super) has_ended: bool,
}

impl Invariants {
    pub(super) fn new(initial_voters: usize) -> Invariants {
        Invariants {
            decided: BTreeMap::new(),
            states: BTreeMap::new(),
            stored: vec![None; MACHINES],
            applied: vec![0; MACHINES],
            has_just_started: vec![false; MACHINES],
            initial_voters,
            unapplied: 0,
            votes: BTreeMap::new(),
            latest_settings: None,
            timeline: Timeline::new(),
            has_ended: false,
        }
    }

    pub(super) fn begin_timeline(&mut self) {
        self.timeline.begin(&self.states[&self.unapplied]);
    }

    /// Returns the voters of the first slot that no node has applied.
    pub(super) fn voters_in_effect(&self) -> Vec<Id> {
        match &self.latest_settings {
            Some(settings) => settings.configurations.at(self.unapplied).voters().collect(),
            None => (0..self.initial_voters).map(Id::from).collect(),
        }
    }

    /// Notes that `machine` has another disk, of which nothing is known. Returns the old record.
    pub(super) fn take_disk(&mut self, machine: usize) -> DiskRecord {
        DiskRecord(self.stored[machine].take())
    }

    pub(super) fn put_disk_back(&mut self, machine: usize, record: DiskRecord) {
        self.stored[machine] = record.0;
    }

    /// Checks that a store has come back with all that it had reported as durable.
    fn check_loaded(&mut self, machine: usize, id: Id, loaded: &Stored) {
        let before = self.stored[machine].clone().unwrap_or_default();
        let is_kept = |slot: &Slot, ballot| loaded.decided > *slot || loaded.accepted.get(slot) >= Some(ballot);
        if let Some((slot, ballot)) = before.accepted.iter().find(|(slot, ballot)| !is_kept(slot, *ballot)) {
            journal::violate(rules::STORED, format_args!("m{machine} has lost its vote {ballot} in slot {slot}"));
        }
        self.check_committed(machine, id, loaded);
        self.has_just_started[machine] = true;
        self.timeline.note_applied(machine, 0);
    }

    fn check_committed(&mut self, machine: usize, id: Id, value: &Stored) {
        let before = self.stored[machine].replace(value.clone()).unwrap_or_default();
        let marks = |stored: &Stored| (stored.promised, stored.decided, stored.incarnation);
        if value.promised < before.promised || value.decided < before.decided || value.incarnation < before.incarnation
        {
            let what = "promise, first undecided slot and incarnation";
            let why = format!("the {what} of m{machine} go back from {:?} to {:?}", marks(&before), marks(value));
            return journal::violate(rules::STORED, why);
        }
        for (slot, ballot) in value.accepted.range(self.unapplied..).filter(|(_, it)| **it > Ballot::default()) {
            let Some(entry) = value.log.get(slot) else { continue };
            let new = || Votes { entry: entry.clone(), voters: BTreeSet::new() };
            self.votes.entry(*slot).or_default().entry(*ballot).or_insert_with(new).voters.insert(id);
        }
        let is_new = |slot: &Slot, ballot: &Ballot| before.accepted.get(slot) != Some(ballot);
        let below_promise = |(slot, ballot): &(&Slot, &Ballot)| {
            (Ballot::default() < **ballot && **ballot < before.promised) && is_new(slot, ballot)
        };
        if let Some((slot, ballot)) = value.accepted.range(value.decided..).find(below_promise) {
            let why = format!("m{machine} votes {ballot} in slot {slot}, although it has promised {}", before.promised);
            journal::violate(rules::PROMISES, why);
        }
        for (slot, entry) in value.log.range(before.decided..value.decided) {
            let first = self.decided.entry(*slot).or_insert_with(|| entry.clone());
            if first != entry {
                journal::violate(
                    rules::AGREEMENT,
                    format_args!("slot {slot} is {first:?}, and {entry:?} at m{machine}"),
                );
            }
        }
        if value.snapshot.applied != before.snapshot.applied {
            journal::count("snapshots stored");
            self.check_state(machine, &value.snapshot);
        }
    }

    fn check_applied(&mut self, machine: usize, state: &Executor<Mvcc>) {
        self.timeline.note_applied(machine, state.machine.revision());
        if std::mem::replace(&mut self.applied[machine], state.applied) == state.applied {
            return;
        }
        let cluster_ids = [&state.settings, &self.latest_settings].map(|it| it.as_ref().map(|it| it.cluster_id));
        if let [Some(own), Some(first)] = cluster_ids
            && own != first
        {
            journal::violate(rules::ONE_CLUSTER, format_args!("m{machine} is in cluster {own}, and not in {first}"));
        }
        while self.unapplied < state.applied {
            self.check_chosen(machine, state);
            self.unapplied += 1;
            self.latest_settings.clone_from(&state.settings);
        }
        if std::mem::take(&mut self.has_just_started[machine]) || state.applied.is_multiple_of(SLOTS_PER_COMPARISON) {
            self.check_state(machine, state);
        }
        self.states.entry(state.applied).or_insert_with(|| state.clone());
        let is_old = |slot: &Slot| slot + SLOTS_REMEMBERED < self.unapplied;
        while self.states.first_key_value().is_some_and(|(slot, _)| is_old(slot)) {
            self.states.pop_first();
        }
        while self.decided.first_key_value().is_some_and(|(slot, _)| is_old(slot)) {
            self.decided.pop_first();
        }
    }

    /// Compares `state` with the first state that any node had at the same slot.
    fn check_state(&mut self, machine: usize, state: &Executor<Mvcc>) {
        let first = self.states.entry(state.applied).or_insert_with(|| state.clone());
        if first != state {
            let parts = [("keys", first.machine != state.machine), ("sessions", first.sessions != state.sessions)];
            let part = parts.into_iter().find(|(_, differs)| *differs).map_or("settings", |(part, _)| part);
            let why = format!("at slot {}, m{machine} has other {part} than another node", state.applied);
            journal::violate(rules::EQUAL_STATES, why);
        }
    }

    /// Checks that a quorum has synced its votes in the slot `self.unapplied`, and that no later
    /// ballot has another entry there.
    fn check_chosen(&mut self, machine: usize, state: &Executor<Mvcc>) {
        let slot = self.unapplied;
        let votes = self.votes.remove(&slot).unwrap_or_default();
        let voters: BTreeSet<Id> = match &state.settings {
            Some(settings) => settings.configurations.at(slot).voters().collect(),
            None => (0..self.initial_voters).map(Id::from).collect(),
        };
        let mut since_quorum =
            votes.iter().skip_while(|(_, it)| 2 * it.voters.intersection(&voters).count() <= voters.len());
        let Some((ballot, chosen)) = since_quorum.next() else {
            let votes = Vec::from_iter(votes.iter().map(|(ballot, it)| (ballot, &it.voters)));
            return journal::violate(
                rules::SYNCED,
                format_args!("m{machine} applies slot {slot} with the votes {votes:?}"),
            );
        };
        self.timeline.apply(&chosen.entry);
        if let Some((later, _)) = since_quorum.find(|(_, it)| it.entry != chosen.entry) {
            let why = format!("slot {slot} was chosen in ballot {ballot}, but has another entry in ballot {later}");
            journal::violate(rules::AGREEMENT, why);
        }
    }

    fn check_sent(&self, machine: usize, message: &MessageOf<Mvcc>) {
        let stored = self.stored[machine].as_deref();
        let is_stored = match message {
            Message::Promise { ballot, .. } => stored.is_some_and(|stored| stored.promised >= *ballot),
            Message::Accepted { ballot, slot } => {
                stored.is_some_and(|stored| stored.decided > *slot || stored.accepted.get(slot) >= Some(ballot))
            }
            // Only an acceptor's answers in phases 1 and 2 are compared with the store.
            _ => true,
        };
        if !is_stored {
            journal::violate(rules::DURABLE, format_args!("m{machine} sends {message:?}, which it has not stored"));
        }
    }
}

/// Passes what the nodes of one machine do to the [`Invariants`].
pub(super) struct MemberObserver {
    pub(super) cluster: &'static Cluster,
    pub(super) member: &'static Member,
}

impl MemberObserver {
    fn check(&self, check: impl FnOnce(&mut Invariants, usize)) {
        let mut invariants = self.cluster.invariants.lock();
        // A process that is killed at a sync runs on until its next `await`, without any effect.
        if self.member.machine.is_running() && !invariants.has_ended {
            check(&mut invariants, self.member.index);
        }
    }
}

impl Observer<Mvcc> for MemberObserver {
    fn started(&self, id: Id, node: &NodeHandle<Mvcc>, stored: &Stored) {
        let mut state = self.member.state();
        state.id = Some(id);
        state.node = Some(node.clone());
        // A repair exchanges the disk between two starts.
        if state.awaits_repair {
            self.cluster.invariants.lock().take_disk(self.member.index);
        }
        drop(state);
        self.member.has_started.notify_waiters();
        self.check(|invariants, machine| invariants.check_loaded(machine, id, stored));
    }

    fn committed(&self, value: &Stored) {
        let id = self.member.state().id.expect("a node starts before it commits");
        self.check(|invariants, machine| invariants.check_committed(machine, id, value));
    }

    fn sent(&self, message: &MessageOf<Mvcc>) {
        self.check(|invariants, machine| invariants.check_sent(machine, message));
    }

    fn applied(&self, state: &Executor<Mvcc>) {
        self.check(|invariants, machine| invariants.check_applied(machine, state));
    }
}
