//! Tests that the laws of a state machine are checked, using machines that deliberately break them.

use paxos_consensus::machine::StateMachine;
use paxos_spec::rules::properties::specified::Checkable;
use paxos_spec::rules::scopes::laws::broken_law;
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

thread_local! {
    /// External state, on which a machine must not depend.
    static OUTSIDE: Cell<u64> = const { Cell::new(0) };
}

/// A state machine that counts how many commands began with each letter. Each value of `MISTAKE`
/// except 0 adds a different bug.
#[derive(Clone, Debug, Default)]
struct Letters<const MISTAKE: u8> {
    counts: BTreeMap<char, u64>,
    shared: Arc<AtomicU64>,
    last: Arc<Mutex<Option<char>>>,
}

const SHARED: u8 = 1;
const RANDOM: u8 = 2;
const UNORDERED: u8 = 3;
const IGNORES_CURSOR: u8 = 4;
const FORGETS: u8 = 5;
const TOO_LONG: u8 = 6;
const UNREADABLE: u8 = 7;
const PANICS: u8 = 8;
const ALL_EQUAL: u8 = 9;
const OTHER_HASH: u8 = 10;
const HIDDEN: u8 = 11;
const INVARIANT: u8 = 12;
const POSTCONDITION: u8 = 13;

impl<const MISTAKE: u8> PartialEq for Letters<MISTAKE> {
    fn eq(&self, other: &Self) -> bool {
        MISTAKE == ALL_EQUAL || self.counts == other.counts
    }
}

impl<const MISTAKE: u8> Eq for Letters<MISTAKE> {}

impl<const MISTAKE: u8> Hash for Letters<MISTAKE> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.counts.hash(state);
        if MISTAKE == OTHER_HASH {
            Arc::as_ptr(&self.shared).hash(state);
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Written {
    count: u64,
    /// Nodes encode values without field names, so a skipped field shifts those that follow.
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String>,
}

impl<const MISTAKE: u8> StateMachine for Letters<MISTAKE> {
    type Command = String;
    type Reply = Option<Written>;
    type Query = char;
    type Answer = u64;
    type Place = char;
    type Item = u64;

    fn apply(&mut self, text: &String) -> Option<Written> {
        let letter = text.chars().next()?;
        assert!(MISTAKE != PANICS || self.counts.len() < 2, "no more letters");
        let outside = OUTSIDE.replace(OUTSIDE.get() + 1);
        let count = self.counts.entry(letter).or_default();
        *count += if MISTAKE == RANDOM { outside } else { 1 };
        self.shared.fetch_add(1, Relaxed);
        let before = self.last.lock().unwrap().replace(letter);
        let hides = MISTAKE == HIDDEN && before == Some('b');
        (MISTAKE == UNREADABLE || hides).then_some(Written { count: *count, note: None })
    }

    fn size(_: &String) -> usize {
        8
    }

    fn query(&self, letter: &char) -> u64 {
        self.counts.get(letter).copied().unwrap_or(0)
    }

    fn items(&self, after: Option<&char>) -> impl Iterator<Item = (char, u64)> {
        let all = self.counts.iter().map(|(letter, count)| (*letter, *count));
        let after = after.filter(|_| MISTAKE != IGNORES_CURSOR).copied();
        let mut all: Vec<_> = all.collect();
        if MISTAKE == SHARED && self.shared.load(Relaxed) > 0 {
            all.push(('z', self.shared.load(Relaxed)));
        }
        all.retain(|(letter, _)| after.is_none_or(|after| *letter > after));
        if MISTAKE == UNORDERED {
            all.reverse();
        }
        all.into_iter()
    }

    fn put(&mut self, letter: char, count: u64) {
        if MISTAKE != FORGETS || letter != 'b' {
            self.counts.insert(letter, count);
        }
    }

    fn reply_size(_: &Option<Written>) -> usize {
        16
    }

    fn item_size(_: &char, _: &u64) -> usize {
        16
    }
}

impl<const MISTAKE: u8> Checkable for Letters<MISTAKE> {
    fn commands() -> Vec<String> {
        let last = if MISTAKE == TOO_LONG { "much longer than the size that is given for it" } else { "c" };
        ["a", "b", last].map(String::from).into()
    }

    fn invariant(&self) -> Result<(), String> {
        if MISTAKE == INVARIANT && self.query(&'b') > 1 { Err("two of b".into()) } else { Ok(()) }
    }

    fn postcondition(&self, before: &Self, _: &String, _: &Option<Written>) -> Result<(), String> {
        if MISTAKE == POSTCONDITION && self.counts.len() == before.counts.len() {
            Err("no new letter".into())
        } else {
            Ok(())
        }
    }

    fn queries() -> Vec<char> {
        vec!['b']
    }
}

fn violation<const MISTAKE: u8>() -> String {
    broken_law::<Letters<MISTAKE>>().unwrap_or_default()
}

#[test]
fn each_broken_law_is_reported_with_the_commands_that_lead_to_it() {
    assert_eq!(violation::<0>(), "");
    for (message, why) in [
        (violation::<SHARED>(), "a clone shares its state"),
        (violation::<INVARIANT>(), "its invariant is violated: two of b\nin the state Letters { counts: {'b': 2}"),
        (violation::<INVARIANT>(), "after these commands: \"b\", \"b\""),
        (violation::<POSTCONDITION>(), "violated: no new letter\nbefore: Letters { counts: {'a': 1}"),
        (violation::<RANDOM>(), "it is not deterministic"),
        (violation::<UNORDERED>(), "which is not their order\nafter these commands: \"a\", \"b\""),
        (violation::<IGNORES_CURSOR>(), "has other items than those that follow it"),
        (violation::<FORGETS>(), "put together from its items it is"),
        (violation::<UNREADABLE>(), "a reply"),
        (violation::<PANICS>(), "it panics: no more letters"),
        (violation::<ALL_EQUAL>(), "`==` calls two states equal whose items are not"),
        (violation::<OTHER_HASH>(), "two equal states have different hashes"),
        (violation::<HIDDEN>(), "it is not deterministic"),
    ] {
        assert!(message.contains(why), "`{message}` should say: {why}");
    }
}

#[test]
fn a_size_that_leaves_out_the_text_is_reported() {
    let message = violation::<TOO_LONG>();
    assert!(message.starts_with("`size` says 8 bytes, and 47 are written"), "{message}");
}
