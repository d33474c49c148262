//! Checks the key-value state machine by itself, without replicas, against a simple reference
//! store. The check tries every command of a fixed list in every reachable state, within bounds on
//! keys and versions. The machine and the reference store must give the same answers.
//!
//! Checks with replicas can afford only a few commands, because each command multiplies their
//! states. This check can afford many:
//!
//! - writes of up to two puts, and one of three, atomic or not;
//! - puts without a version, with a small version, and with a version around the upper limits;
//! - deletes, and garbage collection of the tombstones that they leave;
//! - raising the floor, which is the version reported for absent keys.

use super::fields;
use super::sequences::Commands;
use super::standalone::scope::{Found, StandaloneScope};
use crate::collections::{VecMap, VecSet};
use crate::display::{self, Words, contrast, listed};
use crate::properties::sequential::{Op, Ret, Store};
use crate::scopes::standalone::Method;
use paxos_consensus::kv::{Command, FLOOR_MAX, Kv, Put, Query, StoreKey, VERSION_MAX, Versioned};
use paxos_consensus::machine::StateMachine;
use stateright::semantics::SequentialSpec;

/// The scope that checks the key-value machine against the reference store.
pub const SCOPE: StandaloneScope = StandaloneScope {
    name: "key-value-machine",
    description: "The state machine does what a naive store does, for every command in every state.",
    bounds: "no replicas; 2 keys, versions up to 3 and the two highest, commands of up to three puts, collection",
    method: Method::SingleSteps,
    default: true,
    property: "machine-as-specified",
    explore,
};

/// The highest small version that is explored. The higher explored versions lie around the limits
/// `FLOOR_MAX` and `VERSION_MAX`. Those in between are skipped, because the machine treats them
/// like the small ones.
const VERSION_SMALL: u64 = 3;

fn puts() -> Vec<Put> {
    let high = [FLOOR_MAX, FLOOR_MAX + 1, VERSION_MAX - 1, VERSION_MAX, VERSION_MAX + 1];
    let versions: Vec<Option<u64>> = [0, 1, 2, 3].into_iter().chain(high).map(Some).chain([None]).collect();
    let mut all = Vec::new();
    for key in ["a", "ab"] {
        for val in ["", "x"] {
            all.extend(versions.iter().map(|ver| Put { key: key.into(), val: val.into(), ver: *ver }));
        }
    }
    all
}

pub fn commands() -> Vec<Command> {
    let write =
        |puts: &[&Put], atomic| Command::Write { puts: puts.iter().map(|put| (*put).clone()).collect(), atomic };
    let puts = puts();
    let low: Vec<&Put> = puts.iter().filter(|put| put.ver.is_none_or(|ver| ver == 1 || ver == 2)).collect();
    let mut all: Vec<Command> = puts.iter().map(|put| write(&[put], false)).collect();
    for atomic in [false, true] {
        all.push(write(&[], atomic));
        // Only the middle put names a version, so only it can conflict.
        let three = [("a", None), ("ab", Some(2)), ("a", None)];
        let puts = three.map(|(key, ver)| Put { key: key.into(), val: "x".into(), ver }).into();
        all.push(Command::Write { puts, atomic });
        for first in &low {
            all.extend(low.iter().map(|second| write(&[first, second], atomic)));
        }
    }
    all.extend([0, 1, 2, 1 << 32].map(|keep| Command::Collect { keep }));
    all.extend([1, 3, FLOOR_MAX + 1].map(|to| Command::RaiseFloor { to }));
    all
}

fn queries() -> Vec<Query> {
    let keys = |prefix: &str, start: &str, limit| Query::Keys { prefix: prefix.into(), start: start.into(), limit };
    vec![
        Query::Get("a".into()),
        Query::Get("ab".into()),
        Query::Get("b".into()),
        keys("", "", u64::MAX),
        keys("", "", 1),
        keys("", "", 0),
        keys("ab", "", 9),
        keys("a", "aa", 9),
        keys("aa", "", 9),
        keys("b", "a", 9),
    ]
}

/// Carries out `command` on both the state machine and the reference store. Returns a description
/// of the difference if their replies or their states differ.
pub fn carry_out(machine: &mut Kv, store: &mut Store, command: &Command) -> Option<String> {
    reply_mismatch(machine, store, command).or_else(|| answer_mismatch(machine, store))
}

fn reply_mismatch(machine: &mut Kv, store: &mut Store, command: &Command) -> Option<String> {
    fields::note("Command", || command);
    let reply = Ret::Reply(machine.apply(command));
    let wanted = store.invoke(&Op::Command(command.clone()));
    let [reply, wanted] = (reply != wanted).then(|| contrast([&reply, &wanted], Ret::in_words))?;
    Some(format!("the machine replies `{reply}` instead of `{wanted}`"))
}

fn answer_mismatch(machine: &Kv, store: &mut Store) -> Option<String> {
    queries().into_iter().find_map(|query| {
        fields::note("Query", || &query);
        let answer = Ret::Answer(machine.query(&query));
        let wanted = store.invoke(&Op::Query(query.clone()));
        let [answer, wanted] = (answer != wanted).then(|| contrast([&answer, &wanted], Ret::in_words))?;
        Some(format!("the machine answers a read of {} with `{answer}` instead of `{wanted}`", display::query(&query)))
    })
}

/// Checks that splitting the machine into snapshot items and restoring it gives an equal machine,
/// and describes any difference. Also checks that a snapshot resumed after any item yields exactly
/// the remaining items.
fn round_trip_mismatch(machine: &Kv) -> Option<String> {
    let items: Vec<_> = machine.items(None).collect();
    let mut whole = Kv::default();
    for (index, (place, item)) in items.iter().enumerate() {
        fields::note("Item", || (place, item));
        if !machine.items(Some(place)).eq(items[index + 1..].iter().cloned()) {
            return Some(format!("a snapshot that resumes after {} has the wrong items", Kv::place(place)));
        }
        whole.put(place.clone(), item.clone());
    }
    (whole != *machine).then(|| {
        let show = |machine: &Kv| listed(machine.items(None), |(key, item)| describe_item(&key, Some(&item)));
        let [machine, whole] = contrast([machine, &whole], show);
        format!("the machine with `{machine}` differs from the one restored from its snapshot, with `{whole}`")
    })
}

/// A snapshot item, or its removal: `key a=x v1`.
fn describe_item(key: &StoreKey, item: Option<&Versioned>) -> String {
    let name = Kv::place(key);
    match (key, item) {
        (_, None) => format!("{name} removed"),
        (StoreKey::Floor, Some(item)) => format!("{name} at {}", item.ver),
        (StoreKey::Key(_), Some(item)) if item.val.is_empty() => format!("tombstone of {name} v{}", item.ver),
        (StoreKey::Key(_), Some(item)) => format!("{name}={} v{}", item.val, item.ver),
    }
}

/// Checks that the changes which the machine reports from `before` to `after` are exactly the items
/// that differ, and describes any mismatch.
fn changes_mismatch(before: &Kv, after: &Kv) -> Option<String> {
    let old: VecMap<_, _> = before.items(None).collect();
    let new: VecMap<_, _> = after.items(None).collect();
    let places: VecSet<&StoreKey> = old.keys().chain(new.keys()).collect();
    let differ = places.into_iter().filter(|place| old.get(place) != new.get(place));
    let wanted: Vec<_> = differ.map(|place| (place.clone(), new.get(place).cloned())).collect();
    let changes: Vec<_> = after.changes(before).collect();
    (changes != wanted).then(|| {
        let [changes, wanted] =
            contrast([&changes, &wanted], |all| listed(all, |(key, item)| describe_item(key, item.as_ref())));
        format!("the machine reports the changes `{changes}` instead of `{wanted}`")
    })
}

/// Whether a state lies within the bounds.
fn within(machine: &Kv) -> bool {
    ["a", "ab"].iter().all(|key| {
        let ver = machine.get(&(*key).into()).ver;
        ver <= VERSION_SMALL || (FLOOR_MAX..=FLOOR_MAX + 1).contains(&ver) || ver >= VERSION_MAX - 1
    })
}

fn explore() -> Found {
    let with_description = |command| (format!("the machine carries out {}", display::command(&command)), command);
    let apply = |(machine, store): &mut (Kv, Store), (_, command): &(String, Command)| {
        let differs = reply_mismatch(machine, store, command);
        // `inspect` compares the answers of a state within the bounds, once per state.
        let is_within = within(machine);
        differs.or_else(|| if is_within { None } else { answer_mismatch(machine, store) }).map_or(Ok(is_within), Err)
    };
    let inspect = |(before, _): &(Kv, Store), (machine, store): &(Kv, Store)| {
        let differs = answer_mismatch(machine, &mut store.clone()).or_else(|| round_trip_mismatch(machine));
        differs.or_else(|| changes_mismatch(before, machine)).map_or(Ok(()), Err)
    };
    let commands =
        Commands { steps: commands().into_iter().map(with_description).collect(), depth: usize::MAX, last: Vec::new() };
    commands.model(vec![(Vec::new(), Ok(Default::default()))], apply, inspect).found()
}
