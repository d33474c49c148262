//! Checks when a store proposes to remove tombstones, from both sides of each limit.

use super::requests::{delete, put, txn};
use super::{Case, Check, raised};
use paxos_consensus::machine::StateMachine;
use paxos_spec::rules::same;
use paxos_store::{Mvcc, TombstoneLimits};

pub(super) const CASES: [Case; 2] =
    [("tombstones exceed a limit", limits), ("a key that is written again has no tombstone", written_again)];

/// What the tombstone of a [`key`] takes.
const BYTES: u64 = 40 + 2 * 100;
const NO_LIMITS: TombstoneLimits = TombstoneLimits { count: usize::MAX, bytes: u64::MAX, per_command: usize::MAX };

fn key(number: usize) -> String {
    format!("{number:0100}")
}

fn with_ten_tombstones() -> Mvcc {
    let mut store = raised();
    for number in 0..10 {
        store.apply(&txn([put(&key(number), "v")]));
        store.apply(&txn([delete(&key(number), "")]));
    }
    store
}

/// Applies the collection that `limits` call for. Returns how many tombstones are left, or `None`
/// if there is no collection.
fn collect(store: &mut Mvcc, limits: TombstoneLimits) -> Option<usize> {
    store.apply(&store.tombstone_collection(limits)?);
    Some(store.tombstones())
}

fn limits() -> Check {
    let left = |limits| collect(&mut with_ten_tombstones(), limits);
    same!([10, 9].map(|count| left(TombstoneLimits { count, ..NO_LIMITS })), [None, Some(9)], "what a count leaves");
    let by_size = [10 * BYTES, 10 * BYTES - 1, 8 * BYTES, 0].map(|bytes| left(TombstoneLimits { bytes, ..NO_LIMITS }));
    same!(by_size, [None, Some(4), Some(4), Some(0)], "what a size leaves");
    let in_steps = [TombstoneLimits { count: 0, ..NO_LIMITS }, TombstoneLimits { bytes: 0, ..NO_LIMITS }];
    same!(in_steps.map(|it| left(TombstoneLimits { per_command: 3, ..it })), [Some(7); 2], "what one command leaves");
    Ok(())
}

fn written_again() -> Check {
    let mut store = with_ten_tombstones();
    store.apply(&txn([put(&key(0), "v")]));
    let limits = |count: u64| TombstoneLimits { bytes: count * BYTES, ..NO_LIMITS };
    same!([9, 8, 4].map(|count| collect(&mut store, limits(count))), [None, Some(4), None], "what is left each time");
    Ok(())
}
