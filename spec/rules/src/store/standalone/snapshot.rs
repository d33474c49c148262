//! Checks that a store survives snapshots and that its values survive messages.

use super::{Check, brief};
use crate::collections::{VecMap, VecSet};
use crate::scopes::fields;
use crate::scopes::space::salted;
use paxos_consensus::machine::{StateMachine, Value};
use paxos_store::{Caller, Item, ItemKey, KeyRange, Maintenance, Mvcc, Record};
use rustc_hash::FxHashSet;
use std::cell::RefCell;

thread_local! {
    /// The hashes of the values that have already passed the check. Most values occur in many
    /// states.
    static ROUND_TRIPPED: RefCell<FxHashSet<u64>> = RefCell::default();
}

/// Checks that `value` survives a round trip through postcard and through JSON, and takes at most
/// `size` bytes.
pub fn check_round_trip<T: Value>(value: &T, size: usize) -> Check {
    let hash = salted(0, &(std::any::type_name::<T>(), value, size));
    if ROUND_TRIPPED.with_borrow(|known| known.contains(&hash)) {
        return Ok(());
    }
    let bytes = postcard::to_vec(value).map_err(|error| error.to_string())?;
    ensure!(bytes.len() <= size, "`{}` takes {} bytes, but its size is {size}", brief(value), bytes.len());
    let back = postcard::take_from_bytes::<T>(&bytes).ok().filter(|(_, rest)| rest.is_empty());
    ensure!(back.is_some_and(|(back, _)| back == *value), "`{}` does not come back from a message", brief(value));
    let json = serde_json::to_string(value).map_err(|error| error.to_string())?;
    let back = serde_json::from_str::<T>(&json);
    ensure!(back.is_ok_and(|back| back == *value), "`{}` does not come back from JSON", brief(value));
    ROUND_TRIPPED.with_borrow_mut(|known| known.insert(hash));
    Ok(())
}

fn restored<'a>(items: impl Iterator<Item = &'a (ItemKey, Item)>) -> Mvcc {
    let mut machine = Mvcc::default();
    items.cloned().for_each(|(place, item)| machine.put(place, item));
    machine
}

/// `machine` as a node has it after a restart.
pub fn reloaded(machine: &Mvcc) -> Mvcc {
    restored(Vec::from_iter(machine.items(None)).iter())
}

/// `machine` after a sweep of its whole history, which follows every link between records.
fn swept(mut machine: Mvcc) -> Mvcc {
    machine.apply(&Maintenance::Trim(i64::MAX).into());
    machine
}

fn all_events(machine: &Mvcc) -> Vec<(Record, Option<Record>)> {
    let cursor = machine.watch(KeyRange::all(), machine.compacted().max(1));
    let events = machine.poll(&Caller::Anonymous, &cursor, usize::MAX).into_iter().flat_map(|batch| batch.events);
    events.map(|event| (event.record, event.previous)).collect()
}

/// Checks the items of `machine`, and its changes since `before`.
pub fn check(before: &Mvcc, machine: &Mvcc) -> Check {
    let items: Vec<_> = machine.items(None).collect();
    ensure!(items.is_sorted_by(|a, b| a.0 < b.0), "the items are out of order: `{}`", brief(&items));
    for (place, item) in &items {
        fields::note("ItemKey", || place);
        fields::note("Item", || item);
    }
    let interleaved = items.iter().step_by(2).chain(items.iter().skip(1).step_by(2));
    let without_history = swept(machine.clone());
    for copy in [restored(items.iter()), restored(items.iter().rev()), restored(interleaved)] {
        ensure!(copy == *machine, "the machine differs from the one restored from its items `{}`", brief(&items));
        // Equality leaves out the links between the records of a key, which events follow.
        same!(all_events(&copy), all_events(machine), "the events of the machine that is restored from its items");
        ensure!(swept(copy) == without_history, "a sweep frees other records after a restart from `{}`", brief(&items));
    }
    let old: VecMap<_, _> = before.items(None).collect();
    let new: VecMap<_, _> = items.iter().cloned().collect();
    let places: VecSet<&ItemKey> = old.keys().chain(new.keys()).collect();
    let mut changes = Vec::new();
    for place in places {
        let rest = items.iter().filter(|(later, _)| later > place).cloned();
        ensure!(machine.items(Some(place)).eq(rest), "a snapshot that resumes after {} is wrong", brief(place));
        if old.get(place) != new.get(place) {
            changes.push((place.clone(), new.get(place).cloned()));
        }
    }
    same!(machine.changes(before).collect::<Vec<_>>(), changes, "the changed items");
    check_changes_back(before, machine, &items)?;
    for (place, item) in changes {
        if let Some(item) = item {
            let size = Mvcc::item_size(&place, &item);
            check_round_trip(&(place, item), size)?;
        }
    }
    Ok(())
}

/// Checks that the changes from `machine`, which has `items`, back to `before` restore `before`.
/// Few commands remove an item, but in this direction every new item is a removed one.
fn check_changes_back(before: &Mvcc, machine: &Mvcc, items: &[(ItemKey, Item)]) -> Check {
    let changes: VecMap<_, _> = before.changes(machine).collect();
    let kept = items.iter().filter(|(place, _)| changes.get(place).is_none());
    let written = Vec::from_iter(changes.iter().filter_map(|(place, item)| Some((place.clone(), item.clone()?))));
    ensure!(restored(kept.chain(&written)) == *before, "the changes back to the earlier machine are incomplete");
    Ok(())
}
