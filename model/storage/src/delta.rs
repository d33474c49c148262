//! A *delta* is the change that one commit makes to a replica's durable state. The journal (the
//! store's write-ahead log) records each commit as a delta.
//!
//! A delta covers ballots, slot numbers, the log and the votes. It cannot express a change of
//! snapshots.

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::catching_up::changes_incoming_snapshot;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::Entry;
use serde::{Deserialize, Serialize};

/// The difference between two durable states, apart from their snapshots.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Delta<S: StateMachine> {
    promised: Ballot,
    promised_at: Slot,
    decided: Slot,
    incarnation: u64,
    log: Vec<(Slot, Option<Entry<S::Command>>)>,
    votes: Vec<(Slot, Option<Ballot>)>,
}

impl<S: StateMachine> Delta<S> {
    /// Returns the change from `before` to `after`, or `None` if their snapshots differ.
    pub fn between(before: &Durable<S>, after: &Durable<S>) -> Option<Delta<S>> {
        (!changes_snapshots(before, after)).then(|| Delta::between_ignoring_snapshots(before, after))
    }

    /// Like [`Delta::between`], but ignores a new snapshot and the log truncation that goes with
    /// it, which a later checkpoint writes. Returns `None` if the snapshot comes from a peer,
    /// because applying the stored log would not reproduce such a snapshot.
    pub(crate) fn between_ignoring_own_snapshot(before: &Durable<S>, after: &Durable<S>) -> Option<Delta<S>> {
        let first = after.first();
        if first > before.decided || changes_incoming_snapshot(before, after) {
            return None;
        }
        let mut delta = Delta::between_ignoring_snapshots(before, after);
        delta.log.retain(|(slot, _)| *slot >= first);
        Some(delta)
    }

    fn between_ignoring_snapshots(before: &Durable<S>, after: &Durable<S>) -> Delta<S> {
        let Durable { promised, promised_at, decided, incarnation, .. } = *after;
        let log = changes(&before.log, &after.log);
        let votes = changes(&before.accepted, &after.accepted);
        Delta { promised, promised_at, decided, incarnation, log, votes }
    }

    /// Applies this delta to the durable state `value`.
    pub(crate) fn apply_to(self, value: &mut Durable<S>) {
        let Delta { promised, promised_at, decided, incarnation, log, votes } = self;
        value.promised = promised;
        value.promised_at = promised_at;
        value.decided = decided;
        value.incarnation = incarnation;
        apply_changes(&mut value.log, log);
        apply_changes(&mut value.accepted, votes);
    }

    /// Returns the log entries that the change adds or replaces.
    pub fn entries(&self) -> impl Iterator<Item = &Entry<S::Command>> {
        self.log.iter().filter_map(|(_, entry)| entry.as_ref())
    }
}

/// Whether two durable states differ in their snapshot, or in a partly received snapshot.
pub fn changes_snapshots<S: StateMachine>(before: &Durable<S>, after: &Durable<S>) -> bool {
    before.snapshot.applied != after.snapshot.applied || changes_incoming_snapshot(before, after)
}

/// Returns each slot whose value differs, with the new value, or with `None` if the slot was
/// removed.
pub fn changes<V: Clone + PartialEq>(before: &OrdMap<Slot, V>, after: &OrdMap<Slot, V>) -> Vec<(Slot, Option<V>)> {
    let new_value = |change| match change {
        DiffItem::Add(slot, value) | DiffItem::Update { new: (slot, value), .. } => (*slot, Some(Clone::clone(value))),
        DiffItem::Remove(slot, _) => (*slot, None),
    };
    before.diff(after).map(new_value).collect()
}

fn apply_changes<V: Clone>(values: &mut OrdMap<Slot, V>, changes: Vec<(Slot, Option<V>)>) {
    for (slot, value) in changes {
        match value {
            Some(value) => drop(values.insert(slot, value)),
            None => drop(values.remove(&slot)),
        }
    }
}
