//! Classifies commits by what they write: metadata, entries without client data, a snapshot, or
//! client data.
//!
//! As a disk fills up, the data directory and the node refuse the later of these classes first.

use crate::machine::StateMachine;
use crate::replica::catching_up::changes_incoming_snapshot;
use crate::replica::durable::Durable;
use crate::replica::free_space::{Credit, adds_data};
use imbl::ordmap::DiffItem;

/// Classifies a commit by what it writes, so that a nearly full disk can refuse some commits and
/// accept others. A disk that has no space for one class may still accept the classes listed before
/// it. A commit that fits several classes belongs to the last of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SpaceClass {
    /// The commit adds no log entries. It changes only ballots, slot numbers and counts.
    Marks,
    /// The commit adds only log entries that carry no values: deletes, session operations or
    /// no-ops.
    Entries,
    /// The commit replaces the snapshot, or stores a further part of a snapshot that is being
    /// received. A newer snapshot frees space, because it replaces part of the log.
    Snapshot,
    /// The commit adds log entries that carry clients' values.
    Values,
}

impl SpaceClass {
    /// Classifies a commit of the durable state `value` by what it adds to `before`, the stored
    /// state.
    ///
    /// `owed` is the space that this node has promised to keep for the leader's log entries.
    /// Entries that fit in that space are classed as `Entries` even if they add client data. The
    /// disk must not refuse them, because deletes may be waiting behind them in the log.
    ///
    /// If storage has compacted its log, `value` may have entries that it has already dropped, and
    /// an older snapshot than the stored one. Neither is written, so they do not affect the class.
    pub fn of_commit<S: StateMachine>(before: &Durable<S>, value: &Durable<S>, owed: Credit) -> SpaceClass {
        let first = before.first();
        let entries = || {
            before.log.diff(&value.log).filter_map(move |change| match change {
                DiffItem::Add(slot, entry) | DiffItem::Update { new: (slot, entry), .. } => {
                    (*slot >= first).then_some(Some((*slot, entry)))
                }
                DiffItem::Remove(..) => Some(None),
            })
        };
        let last_value = entries().flatten().filter(|(_, entry)| entry.operations().iter().any(adds_data::<S>)).last();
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
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::{Command, Kv, Put};
    use crate::replica::executor::Executor;
    use crate::replica::message::{Act, Entry, Operation, OperationId, SessionId};
    use crate::replica::snapshot::Arriving;

    #[test]
    fn entries_dropped_by_compaction_do_not_affect_the_class() {
        let mut value = Durable::<Kv> { decided: 9, ..Durable::default() };
        value.log.extend((0..9u64).map(|slot| (slot, Entry::Noop)));
        let mut compacted = Durable { log: value.log.clone().skip(5), ..value.clone() };
        compacted.snapshot.applied = 5;
        assert_eq!(SpaceClass::of_commit(&compacted, &value, Credit::default()), SpaceClass::Marks);
        value.log.insert(9, Entry::Noop);
        assert_eq!(SpaceClass::of_commit(&compacted, &value, Credit::default()), SpaceClass::Entries);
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
            assert_eq!(SpaceClass::of_commit(&before, &value, Credit::default()), needs);
            assert_eq!(SpaceClass::of_commit(&value, &value, Credit::default()), SpaceClass::Marks);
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
        assert_eq!(SpaceClass::of_commit(&before, &value, Credit { from: 1, bytes: 1000 }), SpaceClass::Snapshot);
        assert_eq!(SpaceClass::of_commit(&before, &value, Credit { from: 1, bytes: 100 }), SpaceClass::Values);
    }
}
