//! What a node needs from a state machine, beyond [`StateMachine`].
//!
//! The key-value store implements [`RuntimeMachine`] directly. An application implements the small
//! trait `paxos_embed::Hosted` instead, and that crate adapts it.
//!
//! This crate is internal. Programs use it through `paxos-embed`.

mod changes;
mod kv;
#[cfg(feature = "store")]
pub mod store;

pub use changes::changed_items;

use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::executor::Executor;
use serde::Serialize;
use sha2::{Digest, Sha256};
use stateright::actor::Id;
use std::borrow::Cow;
use std::sync::Arc;

/// The maximum length of a key on disk, in bytes. LMDB allows 511.
const KEY_BYTES_MAX: usize = 480;

/// The version and the serialized text of a machine's table of users and permissions. The text is
/// empty if the machine has no such table.
pub type PermissionsRecord = (u64, Arc<str>);

/// The conditions in a node's applied state that restrict which requests the node accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestConstraints {
    /// Whether a backup is only partly restored, so that the node must not serve clients.
    pub awaits_restore: bool,
    /// Whether the data has reached the memory quota: the most that a quorum of nodes can hold in
    /// memory.
    pub lacks_memory: bool,
    /// The size of the largest command that any node accepts, in bytes. The disk space that a node
    /// reserves for future log entries must cover such a command. 0 if the minimum reservation is
    /// enough for every command.
    pub command_bytes: usize,
}

/// A summary of a node's data: its current revision and its number of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct DataSummary {
    /// The current revision.
    pub revision: i64,
    /// The number of keys.
    pub keys: u64,
}

/// A state machine that nodes run. Only `NAME` and `Gauges` are required.
pub trait RuntimeMachine: StateMachine {
    /// What the node's loop tells the program's other threads about the applied state.
    type Gauges: Default + Send + Sync;

    /// The name of the machine. A node refuses data directories and peers that belong to a machine
    /// with another name.
    const NAME: &'static str;

    /// The version of the machine. Raise it if new code derives different snapshot items from the
    /// same log. Nodes compare their states only with peers of the same version.
    const VERSION: u32 = 0;

    /// Whether this is the key-value store, which has its own store format and its own bounds on
    /// decoded messages.
    const IS_KEY_VALUE_STORE: bool = false;

    /// Whether a snapshot visits the whole state, so that the machine may put it off (see
    /// [`StateMachine::affords_snapshot`]). The node then limits the log by its size, and counts it
    /// as used space.
    const HAS_COSTLY_SNAPSHOTS: bool = false;

    /// Whether [`RuntimeMachine::key`] keeps neighbouring items together on disk. If it does not,
    /// the node saves the chunks of an arriving snapshot in batches.
    const HAS_CLUSTERED_KEYS: bool = true;

    /// The maximum nesting depth of a message. Fields, elements and the contents of variants each
    /// count as one level. Set this if one of the machine's types is recursive; otherwise a peer
    /// can overflow the decoder's stack. The replica's own types take fewer than 16 levels.
    const NESTING_MAX: usize = usize::MAX;

    /// The snapshot items that changed since `before`, ordered by their keys (`Place`). Each key
    /// comes with the new item, or `None` if the item was removed. The store saves a snapshot by
    /// writing only these changes.
    ///
    /// An item has also changed if `==` calls it equal but its encoding differs, as with `0.0` and
    /// `-0.0`. The default compares all items in both ways.
    fn changes<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = (Self::Place, Option<Self::Item>)> + 'a {
        changed_items(before.items(None), self.items(None))
    }

    /// Whether `command` is too urgent to wait in a queue behind ordinary writes. A lease renewal
    /// is an example.
    fn is_urgent(_command: &Self::Command) -> bool {
        false
    }

    /// Whether every query that the node's event loop answers takes only microseconds.
    const HAS_QUICK_QUERIES: bool = false;

    /// Whether applying `command` takes only microseconds, whatever the state is. Such a command
    /// blocks no thread for long, so any thread may apply it.
    fn is_quick_to_apply(_command: &Self::Command) -> bool {
        false
    }

    /// Counts an applied `command` for the metrics. `reply` is `None` if the client's session no
    /// longer caches the command's reply.
    fn count_operations(_command: &Self::Command, _reply: Option<&Self::Reply>, _gauges: &Self::Gauges) {}

    /// Updates the `gauges` after `state` has changed. This is called often, so it must be cheap.
    fn update_gauges(_state: &Executor<Self>, _gauges: &Self::Gauges) {}

    /// Returns the limits that `state` puts on requests. This is called often, so it must be cheap.
    fn request_constraints(_state: &Executor<Self>) -> RequestConstraints {
        RequestConstraints::default()
    }

    /// Returns the copy of this machine that background tasks can read. A machine that is expensive
    /// to copy may leave out the data that those tasks do not need.
    fn clone_for_background_tasks(&self) -> Self {
        self.clone()
    }

    /// Returns the current revision, or 0 if the machine has no revisions. The node loop calls this
    /// in every iteration.
    fn applied_revision(&self) -> i64 {
        0
    }

    /// Returns the revision and the number of keys. This may scan the whole state.
    fn data_summary(&self) -> Option<DataSummary> {
        None
    }

    /// Returns the name that the operator has given to member `node`.
    fn member_name(&self, _node: u64) -> Option<&str> {
        None
    }

    /// Whether `learner` has the capacity to hold the state, and so may be promoted to a voter.
    fn is_fit_to_vote(_state: &Executor<Self>, _learner: Id) -> bool {
        true
    }

    /// Deduplicates memory while a snapshot is being received. If this state already contains data
    /// equal to the received snapshot `item`, makes `item` share the existing allocation.
    fn deduplicate_snapshot_item(&self, _item: &mut Self::Item) {}

    /// Estimates the memory that `command` takes, in bytes. Queues use this to limit their size.
    fn memory(command: &Self::Command) -> usize {
        Self::size(command)
    }

    /// Estimates how much more space than [`RuntimeMachine::memory`] the state needs for what
    /// `command` adds, in the units of [`RuntimeMachine::free_memory_bytes`].
    fn space_overhead_bytes(_command: &Self::Command) -> usize {
        0
    }

    /// Returns the serialized table of users and permissions, with a version that rises when the
    /// table changes. A node publishes the table to its request handlers before it answers any
    /// request, so that a read is authorized against the same state that answers it. This is called
    /// often, so it must be cheap.
    fn permissions(&self) -> PermissionsRecord {
        PermissionsRecord::default()
    }

    /// Returns the size in bytes of the history: the old revisions, which the node compacts on its
    /// own when space is low.
    fn history_bytes(&self) -> u64 {
        0
    }

    /// Estimates the size of the whole state in bytes. Returns `None` if that would need a scan of
    /// the state.
    fn state_bytes(&self) -> Option<u64> {
        None
    }

    /// Returns the size of the current data as `--quota-backend-bytes` counts it.
    fn data_etcd_bytes(&self) -> u64 {
        0
    }

    /// Returns how many bytes of values can be added before a backup of the state exceeds the
    /// cluster's memory quota. This is called often, so it must be cheap.
    fn free_memory_bytes(_state: &Executor<Self>) -> u64 {
        u64::MAX
    }

    /// Returns the number of tombstones: the records that the machine keeps of deleted entries.
    fn tombstones(&self) -> usize {
        0
    }

    /// Returns a number that the machine saves on disk separately from its snapshot items.
    ///
    /// The key-value store saves its version floor here: the version that it reports for keys that
    /// do not exist. A snapshot item that holds only this number needs no record on disk.
    fn floor(&self) -> u64 {
        0
    }

    /// Restores the separately saved number that [`RuntimeMachine::floor`] returned, when the state
    /// is loaded from disk.
    fn set_floor(&mut self, _floor: u64) {}

    /// Returns the database key for the snapshot item whose position in the snapshot is `place`.
    /// Different positions must have different keys, of at most 511 bytes.
    ///
    /// Returns `None` for an item that needs no record, because it holds only the separately saved
    /// number of [`RuntimeMachine::floor`].
    fn key(place: &Self::Place) -> Option<Cow<'_, [u8]>> {
        Some(default_key(place).into())
    }

    /// Encodes the snapshot entry `item`, whose key is `place`, as a record for the disk. Appends
    /// the record to the buffer `to`, and returns the buffer.
    fn write_item(place: &Self::Place, item: &Self::Item, to: Vec<u8>) -> Vec<u8> {
        append_encoded(&(place, item), to)
    }

    /// Decodes the record that is stored under `key`. An error describes what is wrong with the
    /// record.
    fn read_item(_key: &[u8], record: &[u8]) -> Result<(Self::Place, Self::Item), String> {
        decode_exact(record)
    }
}

/// Returns the database key of `place` for a machine that defines none: its encoding, shortened if
/// necessary.
pub fn default_key(place: &impl Serialize) -> Vec<u8> {
    shorten_key(append_encoded(place, vec![0]))
}

/// Shortens a key that is longer than `KEY_BYTES_MAX` by replacing its end with a hash.
fn shorten_key(mut key: Vec<u8>) -> Vec<u8> {
    if key.len() > KEY_BYTES_MAX {
        let hash = Sha256::digest(&key);
        key.truncate(KEY_BYTES_MAX - hash.len());
        key.extend(hash);
    }
    key
}

/// Encodes `value`, and appends the bytes to `to`.
pub fn append_encoded<T: Serialize + ?Sized>(value: &T, to: Vec<u8>) -> Vec<u8> {
    postcard::serialize_with_flavor(value, to)
        .expect("encoding should succeed, because the state machine's types must be serializable")
}

/// Decodes a value that must span all of `bytes`. An error describes what is wrong with them.
pub fn decode_exact<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        Ok((_, rest)) => Err(format!("{} unexpected trailing bytes follow the encoded value", rest.len())),
        Err(error) => Err(format!("cannot be decoded: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::RuntimeMachine;
    use paxos_consensus::kv::{Command, Kv, Put};
    use paxos_consensus::machine::StateMachine;
    use std::collections::BTreeMap;

    /// A user-defined machine that relies on the default methods of `RuntimeMachine`.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    pub(crate) struct WordCounts(BTreeMap<String, u64>);

    impl StateMachine for WordCounts {
        type Command = (String, u64);
        type Reply = ();
        type Query = ();
        type Answer = u64;
        type Place = String;
        type Item = u64;

        fn apply(&mut self, (word, count): &(String, u64)) {
            if *count == 0 {
                self.0.remove(word)
            } else {
                self.0.insert(word.clone(), *count)
            };
        }
        fn size((word, _): &(String, u64)) -> usize {
            word.len() + 8
        }
        fn query(&self, (): &()) -> u64 {
            self.0.len() as u64
        }
        fn items(&self, after: Option<&String>) -> impl Iterator<Item = (String, u64)> {
            let later = self.0.iter().filter(move |(word, _)| after.is_none_or(|after| *word > after));
            later.map(|(word, count)| (word.clone(), *count))
        }
        fn put(&mut self, place: String, item: u64) {
            self.0.insert(place, item);
        }
        fn reply_size((): &()) -> usize {
            0
        }
        fn item_size(place: &String, _: &u64) -> usize {
            place.len() + 8
        }
    }

    impl RuntimeMachine for WordCounts {
        type Gauges = ();
        const NAME: &'static str = "words";
    }

    #[test]
    fn by_default_the_changes_are_the_items_that_differ() {
        let words =
            |all: &[(&str, u64)]| WordCounts(all.iter().map(|(word, count)| ((*word).to_owned(), *count)).collect());
        let before = words(&[("a", 1), ("b", 1), ("d", 1)]);
        let after = words(&[("a", 2), ("c", 1), ("d", 1)]);
        let changes: Vec<_> = after.changes(&before).collect();
        assert_eq!(changes, [("a".to_owned(), Some(2)), ("b".into(), None), ("c".into(), Some(1))]);
        assert_eq!(after.changes(&after).next(), None);
    }

    #[test]
    fn places_of_any_length_get_distinct_keys() {
        let long = "x".repeat(4096);
        let places = [String::new(), "a".into(), long.clone(), long + "y"];
        let keys: Vec<_> = places.iter().map(|place| WordCounts::key(place).unwrap().into_owned()).collect();
        for (number, key) in keys.iter().enumerate() {
            assert!((1..=511).contains(&key.len()) && !keys[..number].contains(key), "{number}");
            let record = WordCounts::write_item(&places[number], &7, Vec::new());
            assert_eq!(WordCounts::read_item(key, &record), Ok((places[number].clone(), 7)));
        }
    }

    #[test]
    fn the_key_value_store_keeps_the_record_format_of_the_first_release() {
        let mut store = Kv::default();
        let put = |key: &str, val: &str| Put { key: key.into(), val: val.into(), ver: None };
        store.apply(&Command::Write { puts: vec![put("k", "v"), put("", "users")], atomic: false });
        let records: Vec<_> = store
            .items(None)
            .map(|(place, item)| (Kv::key(&place).unwrap().into_owned(), Kv::write_item(&place, &item, Vec::new())))
            .collect();
        let expected: [(&[u8], &[u8]); 2] = [(b"\xffusers", b"\x05users\x01"), (b"k", b"\x01v\x01")];
        assert!(records.iter().map(|(key, record)| (&key[..], &record[..])).eq(expected), "{records:?}");
    }
}
