//! Watches that catch up over a long history. However they find their records, they must get the
//! events of a plain scan, and share the work.

use super::reference::has;
use super::requests::{call, delete, keys, put, txn};
use super::{Case, Check, raised};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::executor::Executor;
use paxos_spec::rules::{ensure, same};
use paxos_store::dispatcher::{HistoryIndex, Poll, State};
use paxos_store::{Caller, Cursor, Event, KeyRange, Mvcc, Request, Revision};
use std::cell::{Cell, RefCell};

pub(super) const CASES: [Case; 5] = [
    ("watches of all kinds share one index", all_kinds),
    ("an index serves older and newer states", other_states),
    ("a watch does not repeat the work of another", shared_work),
    ("a key that has become busy is found in the index", burst_of_one_key),
    ("only a long history is indexed", shortest_indexed_history),
];

/// The budget of a node's polls, in bytes.
const BUDGET: usize = 32 << 10;
/// The number of keys that each round writes. One of them is too rare for a scan.
const BUSY_KEYS: usize = 48;
/// A busy key has more records than a poll finds by their links.
const ROUNDS: usize = 300;

fn put_many(store: &mut Mvcc, prefix: &str, count: usize) {
    let puts = Vec::from_iter((0..count).map(|number| put(&format!("{prefix}{number:04}"), "x")));
    puts.chunks(100).for_each(|chunk| drop(store.apply(&txn(chunk))));
}

/// Adds `ROUNDS` revisions. Each changes all keys with the prefix `b`, in an order that rotates,
/// and adds a key with the prefix `c`. Some change one of the few keys with the prefix `f`.
fn write_rounds(store: &mut Mvcc) {
    for round in 0..ROUNDS {
        let busy = |index| format!("b{:02}", (round + index) % BUSY_KEYS);
        let mut writes = Vec::from_iter((1..BUSY_KEYS).map(|index| put(&busy(index), "x")));
        writes.extend([delete(&busy(0), ""), put(&format!("c{round:03}"), "x")]);
        writes.extend(round.is_multiple_of(10).then(|| put(&format!("f{}", round % 3), "x")));
        store.apply(&txn(writes));
    }
}

/// Returns a store whose history ends with a revision that is larger than a segment of the index.
fn long_history() -> Mvcc {
    let mut store = raised();
    put_many(&mut store, "m", 4200);
    write_rounds(&mut store);
    store.apply(&txn([delete("m", "n")]));
    store
}

/// A state, with all its events from a watch of all keys. Such a watch skips no record.
struct Scanned {
    state: State,
    events: Vec<Event>,
}

/// What it cost a watch to catch up.
#[derive(Debug)]
struct Work {
    polls: usize,
    lookups: usize,
}

impl Scanned {
    fn new(store: &Mvcc) -> Result<Scanned, String> {
        let all = store.watch(KeyRange::all(), store.compacted().max(1));
        let events = store.poll(&Caller::Anonymous, &all, usize::MAX).map_err(|error| error.to_string())?.events;
        Ok(Scanned { state: Executor { machine: store.clone(), ..Executor::default() }.into(), events })
    }

    fn watch(&self, keys: KeyRange, start: Revision) -> Cursor {
        self.state.machine.watch(keys, start)
    }

    /// Polls until the watch has caught up, and checks its events.
    fn catch_up(&self, index: &RefCell<HistoryIndex>, cursor: Cursor, budget: usize) -> Result<Work, String> {
        let store = &self.state.machine;
        let lookups = Cell::new(0);
        let lock_index = || {
            lookups.set(lookups.get() + 1);
            index.borrow_mut()
        };
        let mut poll =
            Poll { state: self.state.clone(), earlier: None, caller: Caller::Anonymous, cursor: cursor.clone() };
        let mut shown = Vec::new();
        let mut polls = 0;
        while poll.cursor.next <= store.revision() {
            let mut batch = poll.run_with_index(budget, lock_index).map_err(|error| error.to_string())?;
            shown.append(&mut batch.events);
            while batch.rest.is_some() {
                store.next_events_page(&mut batch, 1000);
                shown.append(&mut batch.events);
            }
            let next = batch.cursor.next;
            let is_valid = (poll.cursor.next + 1..=store.revision() + 1).contains(&next)
                && shown.last().is_none_or(|last| last.record.mod_revision < next);
            ensure!(is_valid, "{:?} goes on at revision {next}", poll.cursor);
            poll.cursor = batch.cursor;
            polls += 1;
        }
        let wanted = self.events.iter().filter(|Event { record, .. }| {
            let wants_type = if record.exists() { cursor.wants_puts } else { cursor.wants_deletions };
            wants_type && record.mod_revision >= cursor.next && has(&cursor.keys, &record.key)
        });
        ensure!(shown.iter().eq(wanted), "the {} events of {cursor:?} differ from those of a scan", shown.len());
        Ok(Work { polls, lookups: lookups.get() })
    }
}

fn all_kinds() -> Check {
    let scanned = Scanned::new(&long_history())?;
    let index = RefCell::default();
    // These starts leave gaps between the segments, which later watches scan or close.
    for start in [200, 190, 60, 1] {
        let ranges = [("b07", ""), ("b10", "b12"), ("c", "d"), ("c100", "c110"), ("f", "g"), ("m4100", "\0")];
        for (key, end) in ranges {
            scanned.catch_up(&index, scanned.watch(keys(key, end), start), BUDGET)?;
        }
    }
    // Each record next to the bounds of a segment is an event of one of these watches.
    for number in 0..BUSY_KEYS {
        scanned.catch_up(&index, scanned.watch(keys(&format!("b{number:02}"), ""), 1), usize::MAX)?;
    }
    for (wants_puts, wants_deletions) in [(true, false), (false, true), (false, false)] {
        for (key, end, budget) in [("b07", "", BUDGET), ("c", "\0", 1000), ("b", "c", BUDGET), ("f", "g", 0)] {
            let mut cursor = scanned.watch(keys(key, end), 2);
            cursor.wants_puts = wants_puts;
            cursor.wants_deletions = wants_deletions;
            scanned.catch_up(&index, cursor, budget)?;
        }
    }
    Ok(())
}

fn other_states() -> Check {
    let mut store = raised();
    write_rounds(&mut store);
    let older = Scanned::new(&store)?;
    write_rounds(&mut store);
    let newer = Scanned::new(&store)?;
    let catch_up =
        |scanned: &Scanned, index: &_, start| scanned.catch_up(index, scanned.watch(keys("b07", ""), start), BUDGET);
    let index = RefCell::default();
    for scanned in [&older, &newer, &older] {
        catch_up(scanned, &index, 1)?;
    }
    store.apply(&call(Request::Compact(100)));
    catch_up(&Scanned::new(&store)?, &index, 100)?;

    let start = store.revision() + 1;
    write_rounds(&mut store);
    store.apply(&call(Request::Compact(start)));
    let compacted = Scanned::new(&store)?;
    let fresh = RefCell::default();
    catch_up(&compacted, &index, start)?;
    catch_up(&compacted, &fresh, start)?;
    ensure!(index == fresh, "the index keeps segments that are compacted");
    Ok(())
}

fn shared_work() -> Check {
    let scanned = Scanned::new(&long_history())?;
    let segments = scanned.events.len() / 4096;
    let index = RefCell::default();
    let few_keys = scanned.catch_up(&index, scanned.watch(keys("f", "g"), 1), BUDGET)?;
    ensure!(few_keys.polls == 1 && few_keys.lookups == 0, "a watch of few keys needs {few_keys:?}");
    let all_keys = scanned.catch_up(&index, scanned.watch(KeyRange::all(), 1), BUDGET)?;
    same!(all_keys.lookups, 0, "the lookups of a watch that needs every record");

    let no_events = |start| {
        let mut cursor = scanned.watch(keys("c", "d"), start);
        cursor.wants_puts = false;
        cursor
    };
    let first = scanned.catch_up(&index, no_events(1), BUDGET)?;
    ensure!(first.polls >= segments / 2, "{} polls build {segments} segments", first.polls);
    let second = scanned.catch_up(&index, no_events(1), BUDGET)?;
    ensure!(second.polls <= 2 && second.lookups <= segments + 1, "a second watch needs {second:?}");

    let index = RefCell::default();
    for start in (1..ROUNDS as Revision).rev().step_by(10) {
        scanned.catch_up(&index, no_events(start), BUDGET)?;
    }
    scanned.catch_up(&index, no_events(1), BUDGET)?;
    let last = scanned.catch_up(&index, no_events(1), usize::MAX)?;
    ensure!(last.lookups <= 2 * segments + 2, "after watches with ever earlier starts, one needs {last:?}");
    Ok(())
}

/// A watch follows 32 links before it estimates how many records its key has.
fn burst_of_one_key() -> Check {
    let mut store = raised();
    write_rounds(&mut store);
    (0..32).for_each(|_| drop(store.apply(&txn([put("a", "x")]))));
    for uses_index in [false, true] {
        let scanned = Scanned::new(&store)?;
        let work = scanned.catch_up(&RefCell::default(), scanned.watch(keys("a", ""), 1), BUDGET)?;
        same!(work.lookups > 0, uses_index, "whether the index is used at revision {}", store.revision());
        store.apply(&txn([put("a", "x")]));
    }
    Ok(())
}

/// A watch scans 32 records of other keys, and the index needs more than 4,096 after those.
fn shortest_indexed_history() -> Check {
    let mut store = raised();
    put_many(&mut store, "a", 300);
    let start = store.revision() + 1;
    put_many(&mut store, "b", 32 + 4096);
    for is_indexed in [false, true] {
        let scanned = Scanned::new(&store)?;
        let index = RefCell::default();
        scanned.catch_up(&index, scanned.watch(keys("a", "b"), start), BUDGET)?;
        same!(index != RefCell::default(), is_indexed, "whether {} records are indexed", scanned.events.len() - 300);
        store.apply(&txn([put("b", "x")]));
    }
    Ok(())
}
