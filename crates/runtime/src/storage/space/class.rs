//! Classifies commits by what they write: metadata, entries without client data, a snapshot, or
//! client data.
//!
//! As a store fills up, [`super::budget`] and the node refuse the later of these classes first.

use crate::machine::Hosted;
use imbl::ordmap::DiffItem;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::free_space::Credit;
use paxos_consensus::replica::message::{Act, Entry, Operation};
use paxos_storage::SpaceClass;
use paxos_storage::delta::changes_incoming_snapshot;

/// Classifies a commit of the durable state `value` by what it adds to `before`, the stored state.
///
/// `owed` is the space that this node has promised to keep for the leader's log entries. Entries
/// that fit in that space are classed as `Entries` even if they add client data. The store must not
/// refuse them, because deletes may be waiting behind them in the log.
///
/// If the store has compacted its log, `value` may have log entries that the store has already
/// dropped, and an older snapshot than the stored one. The store writes neither of these, so they
/// do not affect the class.
pub(crate) fn classify_commit_by_space_use<M: Hosted>(
    before: &Durable<M>,
    value: &Durable<M>,
    owed: Credit,
) -> SpaceClass {
    let first = before.first();
    let entries = || {
        before.log.diff(&value.log).filter_map(move |change| match change {
            DiffItem::Add(slot, entry) | DiffItem::Update { new: (slot, entry), .. } => {
                (*slot >= first).then_some(Some((*slot, entry)))
            }
            DiffItem::Remove(..) => Some(None),
        })
    };
    let last_value = entries().flatten().filter(|(_, entry)| entry_adds_client_data::<M>(entry)).last();
    if last_value.is_some_and(|(slot, _)| !owed.covers_slot(value, slot)) {
        SpaceClass::Values
    } else if value.snapshot.applied > before.snapshot.applied || changes_incoming_snapshot(before, value) {
        SpaceClass::Snapshot
    } else if entries().next().is_some() {
        SpaceClass::Entries
    } else {
        SpaceClass::Marks
    }
}

/// Whether the operation `act` adds client data to the store, as a put does and a delete does not.
fn operation_adds_client_data<M: Hosted>(act: &Act<M::Command>) -> bool {
    match act {
        Act::Apply(command) => M::brings_values(command),
        Act::OpenSession
        | Act::ExpireSession(_)
        | Act::ExpireUnused(_)
        | Act::RaiseLevel(_)
        | Act::ChangeSettings(_)
        | Act::ChangeMembers { .. }
        | Act::Register { .. } => false,
    }
}

fn entry_adds_client_data<M: Hosted>(entry: &Entry<M::Command>) -> bool {
    entry.operations().iter().any(|operation| match operation {
        Operation::InSession { act, .. } => operation_adds_client_data::<M>(act),
        Operation::Open { .. } => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;
    use paxos_consensus::kv::{Kv, Put};
    use paxos_consensus::replica::executor::Executor;
    use paxos_consensus::replica::message::{OperationId, SessionId};
    use paxos_consensus::replica::snapshot::Arriving;

    #[test]
    fn entries_dropped_by_compaction_do_not_affect_the_class() {
        let mut value = Durable::<Kv> { decided: 9, ..Durable::default() };
        value.log.extend((0..9u64).map(|slot| (slot, Entry::Noop)));
        let mut compacted = Durable { log: value.log.clone().skip(5), ..value.clone() };
        compacted.snapshot.applied = 5;
        assert_eq!(classify_commit_by_space_use(&compacted, &value, Credit::default()), SpaceClass::Marks);
        value.log.insert(9, Entry::Noop);
        assert_eq!(classify_commit_by_space_use(&compacted, &value, Credit::default()), SpaceClass::Entries);
    }

    #[test]
    fn a_commit_has_the_class_of_its_most_demanding_change() {
        let mut before = Durable::default();
        before.log.insert(0, Entry::Noop);
        let with_value = |val: &str| {
            let put = Put { key: "k".into(), val: val.into(), ver: None };
            let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: 1 };
            let act = Act::Apply(Command::Write { puts: vec![put], atomic: false });
            Entry::Batch(vec![Operation::InSession { id, by_node: true, acknowledged_below: 1, act }].into())
        };
        let mut value = before.clone();
        let mut expect = |needs, change: &dyn Fn(&mut Durable<Kv>)| {
            change(&mut value);
            assert_eq!(classify_commit_by_space_use(&before, &value, Credit::default()), needs);
            assert_eq!(classify_commit_by_space_use(&value, &value, Credit::default()), SpaceClass::Marks);
        };
        expect(SpaceClass::Marks, &|value| value.incarnation += 1);
        // Entries that were reloaded from the disk have other addresses in memory, but are still
        // equal.
        expect(SpaceClass::Marks, &|value| {
            value.log = value.log.iter().map(|(slot, entry)| (*slot, entry.clone())).collect()
        });
        expect(SpaceClass::Entries, &|value| drop(value.log.insert(1, with_value(""))));
        expect(SpaceClass::Snapshot, &|value| {
            value.arriving = Some(Arriving { executor: Executor::default(), after: None })
        });
        expect(SpaceClass::Snapshot, &|value| {
            value.arriving = None;
            value.snapshot.applied = 1;
        });
        expect(SpaceClass::Values, &|value| drop(value.log.insert(2, with_value("v"))));
        assert_eq!(
            classify_commit_by_space_use(&before, &value, Credit { from: 1, bytes: 1000 }),
            SpaceClass::Snapshot
        );
        assert_eq!(classify_commit_by_space_use(&before, &value, Credit { from: 1, bytes: 100 }), SpaceClass::Values);
    }
}
