//! Checks which waiting watches a write wakes.

use super::reference::has;
use super::requests::{call, write};
use super::{Check, raised};
use paxos_consensus::machine::StateMachine;
use paxos_spec::rules::{ensure, same};
use paxos_store::{Bytes, KeyRange, Request, Waiting, Write};

/// A change wakes a watch exactly if its range has the key, whatever their bytes have in common.
pub(super) fn ranges() -> Check {
    let texts: [&[u8]; 11] = [b"\0", b"\0a", b"a", b"a\0", b"aa", b"ab", b"ab\xff", b"ac", b"b", b"\xff", b"\xff\xff"];
    let ranges =
        texts.iter().flat_map(|key| texts.iter().chain(&[&b""[..]]).map(move |end| (*key, *end)).collect::<Vec<_>>());
    let ranges = Vec::from_iter((0..).zip(ranges.map(|(key, end)| KeyRange { key: key.into(), end: end.into() })));
    for key in texts.map(Bytes::from) {
        let mut store = raised();
        let mut waiting = Waiting::default();
        waiting.advance(&store);
        for (number, keys) in &ranges {
            ensure!(waiting.insert(*number, store.watch(keys.clone(), 0)).is_ok(), "a new watch cannot wait");
        }
        store.apply(&call(Request::Write(Write { key: key.clone(), ..write("", "x") })));
        let woken = Vec::from_iter(waiting.advance(&store).into_iter().map(|(_, cursor)| cursor.keys));
        let wanted = Vec::from_iter(ranges.iter().map(|(_, keys)| keys.clone()).filter(|keys| has(keys, &key)));
        same!(woken, wanted, "the watches that a write of {key:?} wakes");
    }
    Ok(())
}
