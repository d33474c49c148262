//! Checks a state machine on its own, without replicas, for the *laws* that replication relies on.
//! For example, it must be deterministic, and a snapshot must restore its state exactly. The laws
//! are tested in states that the machine's sample commands lead to.
//!
//! Replicas need these laws because each applies the same log, and one replica's snapshot can
//! become another's state. A broken law may go unnoticed until a node crashes or falls behind.

use super::sequences::Commands;
use super::standalone::scope::{Found, StandaloneScope};
use crate::display::Words;
use crate::engine::panic_text;
use crate::properties::effect::digest;
use crate::properties::specified::{Checkable, SIZE_SLACK, written};
use crate::scopes::standalone::Method;
use paxos_consensus::encoding::{COMMAND_MAX, ITEM_MAX, check_round_trip};
use paxos_consensus::machine::{StateMachine, Value};
use std::fmt::Debug;
use std::hash::{Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The maximum number of states to visit. A machine may have infinitely many.
const STATES_MAX: usize = 2_000;

/// The items of a machine.
type Items<M> = Vec<(<M as StateMachine>::Place, <M as StateMachine>::Item)>;

/// The scope that tries the laws of `M`.
pub const fn scope<M: Checkable>() -> StandaloneScope {
    StandaloneScope {
        name: "machine-laws",
        description: "The state machine keeps its invariant, is deterministic, and has the right items, sizes and bytes.",
        bounds: "no replicas; the first 2,000 states that the commands of the machine lead to",
        method: Method::SingleSteps,
        default: true,
        property: "machine-laws",
        explore: explore::<M>,
    }
}

/// The law that `M` breaks, and the commands that lead there. `None` if no broken law is found.
pub fn broken_law<M: Checkable>() -> Option<String> {
    let (commands, why) = explore::<M>().broken?;
    Some(format!(
        "{why}\nafter these commands: {}",
        if commands.is_empty() { "none".into() } else { commands.join(", ") }
    ))
}

/// Hashes a machine by its snapshot items, because its own `Hash` is under test.
#[derive(Clone, Debug)]
struct ByItems<M>(M);

impl<M: StateMachine> Hash for ByItems<M> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        items_of(&self.0).hash(hasher);
    }
}

fn explore<M: Checkable>() -> Found {
    let start = M::default();
    let start = guarded(|| state_violation(&start).or_else(|| equality_mismatch(&start, &M::default())))
        .map_or(Ok(ByItems(start)), Err);
    let apply = |ByItems(machine): &mut ByItems<M>, (_, command): &(String, M::Command)| {
        check_command(&machine.clone(), machine, command).map_or(Ok(true), Err)
    };
    let steps = M::commands().into_iter().map(|command| (M::command(&command), command)).collect();
    let commands = Commands { steps, depth: usize::MAX, last: Vec::new() };
    let mut model = commands.model(vec![(Vec::new(), start)], apply, |_, _| Ok(()));
    model.states_max = STATES_MAX;
    model.found()
}

/// Checks a law. A panic in the machine counts as a violation.
fn guarded(law: impl FnOnce() -> Option<String>) -> Option<String> {
    catch_unwind(AssertUnwindSafe(law)).unwrap_or_else(|payload| Some(format!("it panics: {}", panic_text(&*payload))))
}

fn items_of<M: StateMachine>(machine: &M) -> Items<M> {
    machine.items(None).collect()
}

/// Applies `command` to `after`, which equals `before`. Says which law it breaks, if it does.
fn check_command<M: Checkable>(before: &M, after: &mut M, command: &M::Command) -> Option<String> {
    let items = items_of(before);
    let reply = after.apply(command);
    if items_of(before) != items {
        return Some("a clone shares its state with the machine that it was made of".into());
    }
    let mut other = from_items::<M>(&items);
    let second = other.apply(command);
    if second != reply || other != *after {
        let how = if second == reply {
            format!("come to the states {after:?} and {other:?}")
        } else {
            format!("reply `{reply:?}` and `{second:?}`")
        };
        return Some(format!("it is not deterministic: two equal machines {how}"));
    }
    if let Err(why) = after.postcondition(before, command, &reply) {
        return Some(format!(
            "its postcondition is violated: {why}\nbefore: {}\nreply: {}\nafter: {}",
            debug_prefix(before),
            debug_prefix(&reply),
            debug_prefix(after)
        ));
    }
    if M::size(command) > COMMAND_MAX {
        return Some(format!("`size` says {} bytes for a command, and the limit is {COMMAND_MAX}", M::size(command)));
    }
    round_trip_mismatch("a command", command, ITEM_MAX)
        .or_else(|| round_trip_mismatch("a reply", &reply, ITEM_MAX))
        .or_else(|| size_too_small("size", command, M::size(command)))
        .or_else(|| size_too_small("reply_size", &reply, M::reply_size(&reply)))
        .or_else(|| equality_mismatch(before, after))
        .or_else(|| state_violation(after))
}

fn from_items<M: StateMachine>(items: &Items<M>) -> M {
    let mut whole = M::default();
    items.iter().cloned().for_each(|(place, item)| whole.put(place, item));
    whole
}

/// Reports two machines for which `==` disagrees with a comparison of their snapshot items.
fn equality_mismatch<M: StateMachine>(one: &M, other: &M) -> Option<String> {
    let equal = one == other;
    let same = items_of(one) == items_of(other);
    (equal != same).then(|| {
        let (says, are) = if equal { ("equal", "not") } else { ("different", "equal") };
        format!("`==` calls two states {says} whose items are {are}: {one:?} and {other:?}")
    })
}

/// Describes a fault in a state's snapshot items or in its answers, if there is one.
fn state_violation<M: Checkable>(machine: &M) -> Option<String> {
    if let Err(why) = machine.invariant() {
        return Some(format!("its invariant is violated: {why}\nin the state {}", debug_prefix(machine)));
    }
    let items = items_of(machine);
    if let Some(pair) = items.windows(2).find(|pair| pair[0].0 >= pair[1].0) {
        return Some(format!("`items` has {:?} before {:?}, which is not their order", pair[0].0, pair[1].0));
    }
    for (index, (place, item)) in items.iter().enumerate() {
        if !machine.items(Some(place)).eq(items[index + 1..].iter().cloned()) {
            return Some(format!("`items` after {place:?} has other items than those that follow it"));
        }
        let wrong = round_trip_mismatch("a key", place, ITEM_MAX)
            .or_else(|| round_trip_mismatch("an item", item, ITEM_MAX - written(place)));
        let wrong = wrong.or_else(|| size_too_small("item_size", &(place, item), M::item_size(place, item)));
        if wrong.is_some() {
            return wrong;
        }
    }
    let whole = from_items::<M>(&items);
    if whole != *machine {
        return Some(format!("put together from its items it is {whole:?}, and was {machine:?}"));
    }
    if digest(&whole) != digest(machine) {
        return Some(format!("two equal states have different hashes: {machine:?}"));
    }
    M::queries().iter().find_map(|query| {
        let answer = machine.query(query);
        let second = whole.query(query);
        let differs = || format!("the same state answers `{query:?}` with {answer:?} and with {second:?}");
        (answer != second)
            .then(differs)
            .or_else(|| round_trip_mismatch("a query", query, usize::MAX))
            .or_else(|| round_trip_mismatch("an answer", &answer, usize::MAX))
    })
}

/// Reports a value that does not survive being serialized and read back as nodes do it.
fn round_trip_mismatch<T: Value>(what: &str, value: &T, bytes_max: usize) -> Option<String> {
    check_round_trip(value, bytes_max, usize::MAX)
        .err()
        .map(|why| format!("{what} {why}\nit is {}", debug_prefix(value)))
}

/// The first 2,000 characters of the debug output of `value`, which may be huge.
fn debug_prefix(value: &impl Debug) -> String {
    format!("{:.2000}", format!("{value:?}"))
}

/// Describes the violation if `size`, which `function` reported for `value`, is more than
/// [`SIZE_SLACK`] bytes below the serialized size. Reported sizes matter because the limits on
/// memory and on messages are computed from them.
fn size_too_small<T: serde::Serialize + Debug>(function: &str, value: &T, size: usize) -> Option<String> {
    let bytes = written(value);
    (bytes > size + SIZE_SLACK)
        .then(|| format!("`{function}` says {size} bytes, and {bytes} are written for {value:?}"))
}
