//! The key-value store: a state machine whose values have versions.
//!
//! - A write with a version is applied only if that version is above the version of the key. A
//!   write without one gets the next version.
//! - Writing the empty value deletes a key. The store keeps the key and the version of the deletion
//!   as a *tombstone*.
//! - A `Collect` command removes tombstones. Those with the lowest versions go first, and the
//!   store's *floor* rises to the highest version collected. An absent key has the floor as its
//!   version.
//!
//! So a delayed write that is older than a deletion is not applied, even after the tombstone is
//! gone.
//!
//! Every applied write raises the key's version, with one exception. A key at [`VERSION_MAX`] has
//! no higher version left, but a write without a version can still delete it. The key then keeps
//! its version.

use crate::machine::StateMachine;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use serde::{Deserialize, Serialize};
use std::hash::{Hash, Hasher};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

/// The longest key, in bytes.
pub const KEY_MAX: usize = 511;
/// The longest value, in bytes.
pub const VALUE_MAX: usize = 1 << 20;

/// The highest version that a key can have. JSON readers that use floating-point numbers represent
/// all integers up to this one exactly.
pub const VERSION_MAX: u64 = (1 << 53) - 1;

/// The highest version that absent keys can have. All absent keys share one version
/// ([`Kv::floor`]), which rises to the version of each tombstone that is removed. Tombstones above
/// this limit are never removed, so a client that writes the version it read plus one has plenty of
/// versions left below [`VERSION_MAX`].
pub const FLOOR_MAX: u64 = VERSION_MAX / 2;

/// A key with its value and version, as clients see it. An absent or deleted key has the empty
/// value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Entry {
    /// The key that was read or written.
    pub key: Arc<str>,
    /// The value; empty if the key is absent or deleted.
    pub val: Arc<str>,
    /// The key's version, which rises with each applied write.
    pub ver: u64,
}

/// A write of one key, as part of a [`Command::Write`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Put {
    /// The key to write.
    pub key: Arc<str>,
    /// The value. The empty value deletes the key.
    pub val: Arc<str>,
    /// The version to write. `None` means the key's current version plus one. A key at
    /// [`VERSION_MAX`] has no next version, so a write with `None` is then applied only if it
    /// deletes the key. Such a deletion leaves the version unchanged.
    pub ver: Option<u64>,
}

/// A command that changes the key-value store.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Command {
    /// Writes several keys, in order.
    Write {
        /// The keys and values to write, in the order in which they are applied.
        puts: Vec<Put>,
        /// If true, a version conflict in any of the writes means that none of them is applied.
        atomic: bool,
    },
    /// Removes tombstones (the records of deleted keys), lowest version first, until at most `keep`
    /// are left. Tombstones with a version above [`FLOOR_MAX`] stay.
    Collect {
        /// How many tombstones may stay.
        keep: u64,
    },
    /// Raises the version that all absent keys share. A restore uses this to bring back the version
    /// that absent keys had in the backup.
    RaiseFloor {
        /// The new version of absent keys. A value below the current one changes nothing, and a
        /// value above [`FLOOR_MAX`] counts as [`FLOOR_MAX`].
        to: u64,
    },
}

/// The result of one [`Put`]: applied, or refused because of a version conflict.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Written {
    /// The write was applied. This is the new entry.
    Applied(Entry),
    /// The write was not applied, because of its version. This is the key's current entry.
    Conflict(Entry),
}

/// The result of applying a [`Command`] to the key-value store.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Reply {
    /// The reply to [`Command::Write`]: one result for each put, in the order of the puts.
    Written(Vec<Written>),
    /// The reply to `Collect` and `RaiseFloor`: the version that absent keys have after the
    /// command.
    Collected(u64),
}

/// A read-only query of the key-value store.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Query {
    /// Asks for the entry of one key.
    Get(Arc<str>),
    /// Lists keys in ascending order. Deleted keys are left out.
    Keys {
        /// Only keys with this prefix are returned.
        prefix: Arc<str>,
        /// The lowest key that may be returned.
        start: Arc<str>,
        /// The maximum number of keys to return.
        limit: u64,
    },
}

/// The result of a [`Query`]: one entry, or a list of keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Answer {
    /// The answer to [`Query::Get`]: the value and version of the requested key.
    Entry(Entry),
    /// The answer to [`Query::Keys`]: the matching keys, in ascending order.
    Keys(Vec<Arc<str>>),
}

/// Identifies one record (an *item*) in a snapshot of the store. A snapshot has one record for each
/// key, and one for the version that all absent keys share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum StoreKey {
    /// The snapshot record that holds the version that all absent keys share. Its value is empty.
    Floor,
    /// The snapshot record of one key. A deleted key has a record, too, until its tombstone is
    /// removed.
    Key(Arc<str>),
}

/// The stored value of a key, with the version of the write that set it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Versioned {
    /// The value; empty if the key is deleted.
    pub val: Arc<str>,
    /// The key's version, which rises with each applied write.
    pub ver: u64,
}

/// The key-value store that a cluster uses at feature levels 0 and 1. Each key has a value and a
/// version, and earlier values are not kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Kv {
    entries: OrdMap<Arc<str>, Versioned>,
    /// The deleted keys, ordered by version and then by key.
    tombstones: OrdMap<(u64, Arc<str>), ()>,
    floor: u64,
}

/// `imbl` hashes the elements of a map but not its length, so the length is hashed here too. The
/// tombstones are not hashed, because they follow from the entries.
impl Hash for Kv {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_usize(self.entries.len());
        self.entries.hash(state);
        state.write_u64(self.floor);
    }
}

impl Kv {
    /// Returns the entry of `key`. An absent key has the empty value and the version [`Kv::floor`],
    /// which all absent keys share.
    pub fn get(&self, key: &Arc<str>) -> Entry {
        match self.entries.get(key) {
            Some(Versioned { val, ver }) => Entry { key: key.clone(), val: val.clone(), ver: *ver },
            None => Entry { key: key.clone(), val: Arc::from(""), ver: self.floor },
        }
    }

    /// The version of every absent key. A write of an absent key needs a higher version.
    pub fn floor(&self) -> u64 {
        self.floor
    }

    /// The number of tombstones: deleted keys whose versions the store still remembers.
    pub fn tombstones(&self) -> usize {
        self.tombstones.len()
    }

    /// Returns the snapshot records that differ from those of the state `before`, in key order.
    /// Each key comes with its current value, or with `None` if its record was removed. A deleted
    /// key keeps its record, as a tombstone, until a `Collect` command removes it.
    ///
    /// The comparison skips the parts of the map that both states share in memory, so it is fast
    /// when little has changed.
    pub fn changes<'a>(&'a self, before: &'a Kv) -> impl Iterator<Item = (StoreKey, Option<Versioned>)> + 'a {
        let floor = (self.floor != before.floor).then(|| (StoreKey::Floor, Some(self.version_floor_snapshot_item())));
        let keys = before.entries.diff(&self.entries).map(|change| match change {
            DiffItem::Add(key, value) | DiffItem::Update { new: (key, value), .. } => {
                (StoreKey::Key(key.clone()), Some(value.clone()))
            }
            DiffItem::Remove(key, _) => (StoreKey::Key(key.clone()), None),
        });
        floor.into_iter().chain(keys)
    }

    fn version_floor_snapshot_item(&self) -> Versioned {
        Versioned { val: Arc::from(""), ver: self.floor }
    }

    fn apply_put(&mut self, put: &Put) -> Written {
        let present = self.get(&put.key);
        let ver = match put.ver {
            Some(ver) if ver <= present.ver || ver > VERSION_MAX => return Written::Conflict(present),
            Some(ver) => ver,
            None if present.ver < VERSION_MAX => present.ver + 1,
            // No higher version is left, but the key can still be deleted.
            None if put.val.is_empty() => present.ver,
            None => return Written::Conflict(present),
        };
        if present.val.is_empty() {
            self.tombstones.remove(&(present.ver, put.key.clone()));
        }
        if put.val.is_empty() {
            self.tombstones.insert((ver, put.key.clone()), ());
        }
        self.entries.insert(put.key.clone(), Versioned { val: put.val.clone(), ver });
        Written::Applied(Entry { key: put.key.clone(), val: put.val.clone(), ver })
    }

    /// Removes tombstones, lowest version first, until no more than `keep` tombstones are left.
    /// Removing a tombstone raises the version of all absent keys to its version. So tombstones
    /// above [`FLOOR_MAX`] are kept: otherwise few higher versions would be left for writes to
    /// absent keys.
    fn purge_tombstones(&mut self, keep: u64) {
        while self.tombstones.len() as u64 > keep
            && let Some(((ver, key), ())) = self.tombstones.get_min().cloned()
            && ver <= FLOOR_MAX
        {
            self.tombstones.remove(&(ver, key.clone()));
            self.entries.remove(&key);
            self.floor = self.floor.max(ver);
        }
    }
}

/// A deleted key, and the version at which it was deleted.
pub struct Tombstone {
    /// The version of the key.
    pub ver: u64,
    /// The key.
    pub key: Arc<str>,
}

/// These methods exist for the crate `paxos-store`, which keeps its data in a `Kv` while the
/// cluster is at feature level 0 or 1.
impl Kv {
    /// Returns every key with its value and version.
    #[inline]
    pub fn entries(&self) -> &OrdMap<Arc<str>, Versioned> {
        &self.entries
    }

    /// Returns the deleted key with the lowest version.
    pub fn lowest_tombstone(&self) -> Option<Tombstone> {
        self.tombstones.get_min().map(|((ver, key), ())| Tombstone { ver: *ver, key: key.clone() })
    }

    /// Removes `key` entirely, without keeping a tombstone that records the deletion.
    pub fn remove(&mut self, key: &str) {
        if self.entries.contains_key(key)
            && let Some((key, entry)) = self.entries.remove_with_key(key)
        {
            self.tombstones.remove(&(entry.ver, key));
        }
    }

    /// Raises the version of every absent key to `to`: see [`Command::RaiseFloor`].
    pub fn raise_version_floor(&mut self, to: u64) {
        self.apply(&Command::RaiseFloor { to });
    }

    /// Returns the size of a command that consists of `puts`, in bytes.
    pub fn size_of_puts(puts: &[Put]) -> usize {
        puts.iter().map(|put| put.key.len() + put.val.len() + 24).sum()
    }

    /// Yields the snapshot records that follow the record `after`, or all records if `after` is
    /// `None`. Unlike [`StateMachine::items`], takes `after` by value.
    pub fn items_after(&self, after: Option<StoreKey>) -> impl Iterator<Item = (StoreKey, Versioned)> {
        let floor = (after.is_none() && self.floor > 0).then(|| (StoreKey::Floor, self.version_floor_snapshot_item()));
        let from = match after {
            Some(StoreKey::Key(key)) => Excluded(key),
            Some(StoreKey::Floor) | None => Unbounded,
        };
        let keys = self.entries.range((from, Unbounded));
        floor.into_iter().chain(keys.map(|(key, value)| (StoreKey::Key(key.clone()), value.clone())))
    }
}

fn is_valid_entry(key: &str, val: &str) -> bool {
    val.len() <= VALUE_MAX && key.len() <= KEY_MAX
}

impl StateMachine for Kv {
    type Command = Command;
    type Reply = Reply;
    type Query = Query;
    type Answer = Answer;
    type Place = StoreKey;
    type Item = Versioned;

    fn apply(&mut self, command: &Command) -> Reply {
        match command {
            Command::Write { puts, atomic } => {
                // An atomic write needs a clone to roll back to after a conflict. Other writes skip
                // the clone, because while it exists each change must copy the part of the map that
                // it touches.
                let before = atomic.then(|| self.clone());
                let written: Vec<Written> = puts.iter().map(|put| self.apply_put(put)).collect();
                if let Some(before) = before
                    && written.iter().any(|result| matches!(result, Written::Conflict(_)))
                {
                    *self = before;
                    return Reply::Written(puts.iter().map(|put| Written::Conflict(self.get(&put.key))).collect());
                }
                Reply::Written(written)
            }
            Command::Collect { keep } => {
                self.purge_tombstones(*keep);
                Reply::Collected(self.floor)
            }
            Command::RaiseFloor { to } => {
                self.floor = self.floor.max((*to).min(FLOOR_MAX));
                Reply::Collected(self.floor)
            }
        }
    }

    fn size(command: &Command) -> usize {
        match command {
            Command::Write { puts, .. } => Kv::size_of_puts(puts),
            Command::Collect { .. } | Command::RaiseFloor { .. } => 8,
        }
    }

    /// The check searches the confirmation of a raise with this machine, which has only one level.
    fn lowest_level() -> u32 {
        0
    }

    /// Returns the version of the key `""`, whose value holds the users and their permissions.
    /// Returns 0 if there are no users, because the version of an absent key rises whenever
    /// tombstones are collected.
    fn permissions_version(&self) -> u64 {
        let users = self.get(&Arc::default());
        if users.val.is_empty() { 0 } else { users.ver }
    }

    fn adds_data(command: &Command) -> bool {
        match command {
            Command::Write { puts, .. } => puts.iter().any(|put| !put.val.is_empty()),
            Command::Collect { .. } | Command::RaiseFloor { .. } => false,
        }
    }

    fn is_allowed(command: &Command) -> bool {
        match command {
            Command::Write { puts, .. } => puts.iter().all(|put| is_valid_entry(&put.key, &put.val)),
            Command::Collect { .. } | Command::RaiseFloor { .. } => true,
        }
    }

    fn is_allowed_at(place: &StoreKey, item: Option<&Versioned>) -> bool {
        match (place, item) {
            (StoreKey::Key(key), Some(item)) => is_valid_entry(key, &item.val),
            (StoreKey::Key(key), None) => key.len() <= KEY_MAX,
            (StoreKey::Floor, item) => item.is_none_or(|item| item.val.len() <= VALUE_MAX),
        }
    }

    fn query(&self, query: &Query) -> Answer {
        match query {
            Query::Get(key) => Answer::Entry(self.get(key)),
            Query::Keys { prefix, start, limit } => {
                let from = prefix.max(start).clone();
                let keys = self.entries.range(from..).take_while(|(key, _)| key.starts_with(&**prefix));
                let present = keys.filter(|(_, entry)| !entry.val.is_empty());
                Answer::Keys(
                    present.map(|(key, _)| key.clone()).take(usize::try_from(*limit).unwrap_or(usize::MAX)).collect(),
                )
            }
        }
    }

    /// Yields the records of a snapshot in order, starting after the record `after`. The first
    /// record holds the version of absent keys ([`StoreKey::Floor`]), and is omitted if that
    /// version is 0. One record for each key follows.
    fn items(&self, after: Option<&StoreKey>) -> impl Iterator<Item = (StoreKey, Versioned)> {
        self.items_after(after.cloned())
    }

    fn put(&mut self, place: StoreKey, item: Versioned) {
        match place {
            StoreKey::Floor => self.floor = item.ver,
            StoreKey::Key(key) => {
                if item.val.is_empty() {
                    self.tombstones.insert((item.ver, key.clone()), ());
                }
                self.entries.insert(key, item);
            }
        }
    }

    fn reply_size(reply: &Reply) -> usize {
        let size = |entry: &Entry| entry.key.len() + entry.val.len() + 24;
        match reply {
            Reply::Written(written) => {
                written.iter().map(|(Written::Applied(entry) | Written::Conflict(entry))| size(entry)).sum()
            }
            Reply::Collected(_) => 8,
        }
    }

    fn item_size(place: &StoreKey, item: &Versioned) -> usize {
        let key = match place {
            StoreKey::Floor => 0,
            StoreKey::Key(key) => key.len(),
        };
        key + item.val.len() + 24
    }
}
