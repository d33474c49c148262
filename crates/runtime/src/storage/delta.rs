//! A *delta* is the change that one commit makes to a replica's durable state. The journal (the
//! store's write-ahead log) records each commit as a delta.
//!
//! A delta covers ballots, slot numbers, the log and the votes. It cannot express a change of
//! snapshots.

use crate::machine::{Hosted, in_bytes, of_bytes};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use paxos_model::replica::ballot::{Ballot, Slot};
use paxos_model::replica::durable::Durable;
use paxos_model::replica::message::Entry;
use paxos_model::replica::operation::{entry_bytes, entry_level};
use serde::{Deserialize, Serialize};

/// Most journal records fit into this many bytes beside their entries, so their memory need not grow.
const USUAL_BYTES: usize = 8 << 10;

/// The difference between two durable values, but for their snapshots.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound = "")]
pub(super) struct Delta<M: Hosted> {
    promised: Ballot,
    promised_at: Slot,
    decided: Slot,
    incarnation: u64,
    log: Vec<(Slot, Option<Entry<M::Command>>)>,
    votes: Vec<(Slot, Option<Ballot>)>,
}

impl<M: Hosted> Delta<M> {
    /// The change from `before` to `after`; none if their snapshots differ.
    pub(super) fn of(before: &Durable<M>, after: &Durable<M>) -> Option<Delta<M>> {
        (!changes_snapshots(before, after)).then(|| Delta::beside_snapshots(before, after))
    }

    /// The same for a store that keeps its snapshot and its log until a checkpoint. None if the log
    /// does not lead to the snapshot of `after`, which then is a peer's.
    pub(super) fn before_checkpoint(before: &Durable<M>, after: &Durable<M>) -> Option<Delta<M>> {
        let first = after.first();
        if first > before.decided || changes_arriving(before, after) {
            return None;
        }
        let mut delta = Delta::beside_snapshots(before, after);
        delta.log.retain(|(slot, _)| *slot >= first);
        Some(delta)
    }

    fn beside_snapshots(before: &Durable<M>, after: &Durable<M>) -> Delta<M> {
        let Durable { promised, promised_at, decided, incarnation, .. } = *after;
        let log = changes(&before.log, &after.log);
        let votes = changes(&before.accepted, &after.accepted);
        Delta { promised, promised_at, decided, incarnation, log, votes }
    }

    /// Changes `value` accordingly.
    pub(super) fn apply(self, value: &mut Durable<M>) {
        let Delta { promised, promised_at, decided, incarnation, log, votes } = self;
        (value.promised, value.promised_at, value.decided, value.incarnation) =
            (promised, promised_at, decided, incarnation);
        change(&mut value.log, log);
        change(&mut value.accepted, votes);
    }

    /// Whether the change adds or replaces entries of the log.
    pub(super) fn brings_entries(&self) -> bool {
        self.log.iter().any(|(_, entry)| entry.is_some())
    }

    /// The highest feature level of the new entries.
    pub(super) fn level(&self) -> u32 {
        level_of::<M>(&self.log)
    }

    /// The change as bytes of a journal record.
    pub(super) fn encode(&self) -> Vec<u8> {
        let entries: usize = self.log.iter().filter_map(|(_, entry)| entry.as_ref()).map(entry_bytes::<M>).sum();
        in_bytes(self, Vec::with_capacity(USUAL_BYTES + entries))
    }

    /// Reads the change from a journal record. An error says what is wrong with the record.
    pub(super) fn decode(record: &[u8]) -> Result<Delta<M>, String> {
        of_bytes(record)
    }
}

/// Whether two values have different snapshots, or different parts of an arriving one.
pub(crate) fn changes_snapshots<M: Hosted>(before: &Durable<M>, after: &Durable<M>) -> bool {
    before.snapshot.applied != after.snapshot.applied || changes_arriving(before, after)
}

/// Whether two values have different parts of an arriving snapshot.
pub(super) fn changes_arriving<M: Hosted>(before: &Durable<M>, after: &Durable<M>) -> bool {
    let arriving = |value: &Durable<M>| {
        value.arriving.as_ref().map(|arriving| (arriving.executor.applied, arriving.after.clone()))
    };
    arriving(before) != arriving(after)
}

/// Each slot whose value differs, with the new value, or with none if the slot was removed.
pub(super) fn changes<V: Clone + PartialEq>(
    before: &OrdMap<Slot, V>,
    after: &OrdMap<Slot, V>,
) -> Vec<(Slot, Option<V>)> {
    let told = |change| match change {
        DiffItem::Add(slot, value) | DiffItem::Update { new: (slot, value), .. } => (*slot, Some(Clone::clone(value))),
        DiffItem::Remove(slot, _) => (*slot, None),
    };
    before.diff(after).map(told).collect()
}

fn change<V: Clone>(values: &mut OrdMap<Slot, V>, changes: Vec<(Slot, Option<V>)>) {
    for (slot, value) in changes {
        match value {
            Some(value) => drop(values.insert(slot, value)),
            None => drop(values.remove(&slot)),
        }
    }
}

/// The highest feature level of the new entries among these [`changes`] of a log.
pub(super) fn level_of<M: Hosted>(changes: &[(Slot, Option<Entry<M::Command>>)]) -> u32 {
    let level = changes.iter().filter_map(|(_, entry)| entry.as_ref()).map(entry_level::<M>).max();
    level.unwrap_or(0).min(M::highest_level())
}
