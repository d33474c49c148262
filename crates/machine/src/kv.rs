//! Implements `RuntimeMachine` for [`Kv`]: the machine of the runtime's tests, and the encoding of
//! the entries and keys that the key-value store keeps from before it had revisions.
//!
//! No `match` on a command has a wildcard arm. So a new kind of command does not compile until its
//! size is defined here.

use super::{RuntimeMachine, append_encoded, decode_exact};
use paxos_consensus::kv::{Command, Kv, Put, StoreKey, Versioned};
use paxos_consensus::machine::StateMachine;
use std::borrow::Cow;
use std::sync::Arc;

/// The estimated memory, in bytes, that each key write in a command takes beyond its key and value.
const WRITE_OVERHEAD_BYTES: usize = 128;
/// Stands for the empty key on disk, because LMDB does not allow empty keys. No UTF-8 text contains
/// the byte 0xff.
const EMPTY_KEY_ON_DISK: &[u8] = b"\xffusers";

pub(super) fn key_on_disk(key: &str) -> &[u8] {
    if key.is_empty() { EMPTY_KEY_ON_DISK } else { key.as_bytes() }
}

impl RuntimeMachine for Kv {
    type Gauges = ();
    const NAME: &'static str = "kv";
    const IS_KEY_VALUE_STORE: bool = true;

    fn changes<'a>(&'a self, before: &'a Kv) -> impl Iterator<Item = (StoreKey, Option<Versioned>)> + 'a {
        Kv::changes(self, before)
    }

    fn memory(command: &Command) -> usize {
        let put_bytes = |put: &Put| put.key.len() + put.val.len() + WRITE_OVERHEAD_BYTES;
        match command {
            Command::Write { puts, .. } => puts.iter().map(put_bytes).sum(),
            Command::Collect { .. } | Command::RaiseFloor { .. } => 0,
        }
    }

    fn tombstones(&self) -> usize {
        Kv::tombstones(self)
    }

    fn floor(&self) -> u64 {
        Kv::floor(self)
    }

    fn set_floor(&mut self, floor: u64) {
        self.put(StoreKey::Floor, Versioned { val: Arc::from(""), ver: floor });
    }

    fn key(place: &StoreKey) -> Option<Cow<'_, [u8]>> {
        match place {
            StoreKey::Floor => None,
            StoreKey::Key(key) => Some(key_on_disk(key).into()),
        }
    }

    fn write_item(_: &StoreKey, item: &Versioned, to: Vec<u8>) -> Vec<u8> {
        append_encoded(item, to)
    }

    fn read_item(key: &[u8], record: &[u8]) -> Result<(StoreKey, Versioned), String> {
        let key =
            if key == EMPTY_KEY_ON_DISK { "" } else { str::from_utf8(key).map_err(|_| "its key is not UTF-8")? };
        Ok((StoreKey::Key(key.into()), decode_exact(record)?))
    }
}
