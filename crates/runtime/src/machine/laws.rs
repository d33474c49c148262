//! Tests that a state machine obeys the laws of [`RuntimeMachine`]: the requirements that its
//! methods document, and on which the storage layer relies.

use super::RuntimeMachine;
use super::readable::{
    LMDB_KEY_BYTES_MAX, check_command_is_allowed_and_decodable, check_item_is_decodable, check_reply_is_decodable,
};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// The number of steps for which [`broken_law`] cycles through the given commands.
const LAW_CHECK_COMMAND_COUNT: usize = 200;

/// Applies `commands` to a machine of type `M`, and checks that its methods of [`RuntimeMachine`]
/// meet their documented requirements (laws). Returns a description of the first violation, if any.
/// `paxos_spec::broken_law` checks the requirements of `StateMachine` instead.
///
/// ```
/// use paxos_consensus::kv::{Command, Kv, Put};
///
/// let put = |val: &str| {
///     let puts = vec![Put { key: "k".into(), val: val.into(), ver: None }];
///     Command::Write { puts, atomic: false }
/// };
/// assert_eq!(paxos_runtime::machine::broken_law::<Kv>(&[put("v"), put("")]), None);
/// ```
pub fn broken_law<M: RuntimeMachine>(commands: &[M::Command]) -> Option<String> {
    let mut machine = M::default();
    // Cycle through the commands, but skip one in every second cycle, so that each command is
    // applied after varying predecessors.
    let steps = (0..LAW_CHECK_COMMAND_COUNT).filter(|step| commands.len() < 2 || step % (2 * commands.len() + 1) != 0);
    for command in steps.filter_map(|step| commands.get(step % commands.len().max(1))) {
        let before = machine.clone();
        let reply = machine.apply(command);
        let violation =
            find_misreported_changes(&before, &machine).or_else(|| find_disk_round_trip_violation(&machine));
        let violation = violation.or_else(|| {
            let items =
                || machine.items(None).try_for_each(|(place, item)| check_item_is_decodable::<M>(&place, &item));
            // A command that `is_allowed` rejects never enters the log, so it need not survive
            // encoding.
            let command_check =
                if M::is_allowed(command) { check_command_is_allowed_and_decodable::<M>(command) } else { Ok(()) };
            command_check.and(check_reply_is_decodable::<M>(&reply)).and_then(|()| items()).err()
        });
        if let Some(violation) = violation {
            return Some(format!("{violation}\nafter {command:?}, in the state {before:?}"));
        }
    }
    None
}

/// Checks that `after.changes(before)` reports exactly the entries in which the two machines
/// differ. Returns a description of the mismatch, or `None` if there is none.
fn find_misreported_changes<M: RuntimeMachine>(before: &M, after: &M) -> Option<String> {
    // This does not call `changed_items`, which is the default of `changes`, and so is under test.
    let old: BTreeMap<_, _> = before.items(None).collect();
    let new: BTreeMap<_, _> = after.items(None).collect();
    let mut expected = Vec::new();
    for place in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
        let old_entry = old.get_key_value(place);
        let new_entry = new.get_key_value(place);
        if let Some((old_place, _)) = old_entry
            && !new_entry.is_some_and(|(new_place, _)| is_identical(old_place, new_place))
        {
            expected.push((old_place.clone(), None));
        }
        if let Some((new_place, item)) = new_entry
            && !is_identical(&old_entry, &new_entry)
        {
            expected.push((new_place.clone(), Some(item.clone())));
        }
    }
    let reported: Vec<_> = after.changes(before).collect();
    (reported != expected)
        .then(|| format!("the method `changes` reports {reported:?}, but these items differ: {expected:?}"))
}

/// Whether two values are equal, and are encoded alike.
fn is_identical<T: PartialEq + Serialize>(one: &T, other: &T) -> bool {
    one == other && postcard::to_vec(one).ok() == postcard::to_vec(other).ok()
}

/// Checks that each entry of `machine` has its own key on disk, and that reading all records back
/// restores an equal machine. Returns a description of the first violation, or `None` if there is
/// none.
fn find_disk_round_trip_violation<M: RuntimeMachine>(machine: &M) -> Option<String> {
    let mut records = BTreeMap::new();
    let mut restored = M::default();
    restored.set_floor(machine.floor());
    for (place, item) in machine.items(None) {
        let Some(key) = M::key(&place) else { continue };
        if key.len() > LMDB_KEY_BYTES_MAX {
            return Some(format!(
                "the method `key` returns a disk key of {} bytes for {place:?}, but at most {LMDB_KEY_BYTES_MAX} are allowed",
                key.len()
            ));
        }
        let record = M::write_item(&place, &item, Vec::new());
        match M::read_item(&key, &record) {
            Ok((read, as_written)) if (&read, &as_written) == (&place, &item) => restored.put(read, as_written),
            Ok(read) => return Some(format!("{:?} was written to disk, but {read:?} was read back", (place, item))),
            Err(why) => return Some(format!("the disk record of the item {place:?} cannot be read: {why}")),
        }
        if let Some(other) = records.insert(key.into_owned(), place.clone()) {
            return Some(format!(
                "{other:?} and {place:?} have the same `key` on disk, so one would overwrite the other"
            ));
        }
    }
    (restored != *machine)
        .then(|| format!("the state read back from disk is {restored:?}, but {machine:?} was written"))
}

#[cfg(test)]
mod tests {
    use super::broken_law;
    use crate::machine::{RuntimeMachine, changed_items};
    use paxos_consensus::kv::{Command, Kv, Put};
    use paxos_consensus::machine::StateMachine;
    use std::borrow::Cow;

    #[test]
    fn the_store_obeys_the_laws() {
        let put = |key: &str, val: &str| {
            let puts = vec![Put { key: key.into(), val: val.into(), ver: None }];
            Command::Write { puts, atomic: false }
        };
        let commands = [put("a", "1"), put("b", "2"), put("a", ""), Command::Collect { keep: 0 }];
        assert_eq!(broken_law::<Kv>(&commands), None);
    }

    /// A deliberately faulty machine whose state is two numbers. It stores both under one key on
    /// disk, and may have a second fault.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    struct FaultyMachine<const FAULT: u8>(u64, u64);

    const NO_SECOND_FAULT: u8 = 0;
    const HIDES_CHANGES: u8 = 1;
    const HAS_UNSORTED_ITEMS: u8 = 2;

    impl<const FAULT: u8> StateMachine for FaultyMachine<FAULT> {
        type Command = u64;
        type Reply = ();
        type Query = ();
        type Answer = ();
        type Place = bool;
        type Item = u64;

        fn apply(&mut self, add: &u64) {
            *self = FaultyMachine(self.0 + add, self.1 + 1);
        }

        fn size(_: &u64) -> usize {
            8
        }

        fn query(&self, (): &()) {}

        fn items(&self, after: Option<&bool>) -> impl Iterator<Item = (bool, u64)> {
            let after = after.copied();
            let mut items = [(false, self.0), (true, self.1)];
            if FAULT == HAS_UNSORTED_ITEMS {
                items.reverse();
            }
            items.into_iter().filter(move |(place, _)| after.is_none_or(|it| *place && !it))
        }

        fn put(&mut self, place: bool, item: u64) {
            *(if place { &mut self.1 } else { &mut self.0 }) = item;
        }

        fn reply_size((): &()) -> usize {
            0
        }

        fn item_size(_: &bool, _: &u64) -> usize {
            9
        }
    }

    impl<const FAULT: u8> RuntimeMachine for FaultyMachine<FAULT> {
        type Gauges = ();
        const NAME: &'static str = "pair";

        fn changes<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = (bool, Option<u64>)> + 'a {
            changed_items(before.items(None), self.items(None)).filter(|_| FAULT != HIDES_CHANGES)
        }

        fn key(_: &bool) -> Option<Cow<'_, [u8]>> {
            Some(b"both".into())
        }
    }

    #[test]
    fn an_unreported_change_and_a_shared_key_are_detected() {
        let violation = broken_law::<FaultyMachine<HIDES_CHANGES>>(&[1]).unwrap_or_default();
        assert!(violation.starts_with("the method `changes` reports []"), "{violation}");
        let violation = broken_law::<FaultyMachine<NO_SECOND_FAULT>>(&[1]).unwrap_or_default();
        assert!(violation.starts_with("false and true have the same `key`"), "{violation}");
    }

    #[test]
    fn unsorted_items_that_mislead_the_default_changes_are_detected() {
        let violation = broken_law::<FaultyMachine<HAS_UNSORTED_ITEMS>>(&[1]).unwrap_or_default();
        assert!(violation.starts_with("the method `changes` reports [(true"), "{violation}");
    }
}
