//! Stores a snapshot in two LMDB tables: the state machine's items and the client sessions. The
//! snapshot is either this replica's own, or one that it is receiving from another replica.
//!
//! | table | key | value |
//! |---|---|---|
//! | items | from [`RuntimeMachine::key`] | from [`RuntimeMachine::write_item`] |
//! | sessions | slot and position of a session, big-endian | the session |
//! | sessions | slot, position and sequence number, big-endian | the result of one operation |
//!
//! In the key-value store, an item is a value with its version. Its key is stored unchanged, except
//! that the empty key is replaced by a placeholder that begins with the byte 0xff.
//!
//! A session is identified by the operation that opened it: its slot, and its position in that
//! slot's entry. With the keys above, the results of a session sort directly after the session.
//!
//! Two numbers are stored elsewhere, in the `marks` record of the `meta` table: the snapshot's
//! slot, and the version that is reported for keys that do not exist. See [`SnapshotHeader`].

use super::codec::DecodeMemoryCheck;
use super::codec::{decode, encode, encode_into_buffer, verify_and_strip_checksum};
use super::split_table::{SplitTable, write_changes};
use crate::machine::RuntimeMachine;
use heed::{CommitToken, OnCommit, RoTxn, RwTxn, WithoutTls};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::executor::{Executor, Session};
use paxos_consensus::replica::message::{Done, OperationId, SessionId};
use paxos_consensus::replica::snapshot_items::{SnapshotItem, SnapshotItemOf, SnapshotKey, SnapshotKeyOf};
use serde::{Deserialize, Serialize};

/// The two numbers of a snapshot that are stored in the `marks` record of the `meta` table: its
/// slot, and the version reported for absent keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotHeader {
    pub(crate) applied: Slot,
    /// The version that the key-value store reports for keys that do not exist.
    floor: u64,
}

impl SnapshotHeader {
    pub(crate) fn from_state<M: RuntimeMachine>(state: &Executor<M>) -> SnapshotHeader {
        SnapshotHeader { applied: state.applied, floor: state.machine.floor() }
    }
}

/// The pair of tables that holds one snapshot.
#[derive(Clone, Copy)]
pub(crate) struct SnapshotTables<'e> {
    pub(crate) items: SplitTable<'e>,
    pub(crate) sessions: SplitTable<'e>,
}

impl OnCommit for SnapshotTables<'_> {
    type Committed = SnapshotTables<'static>;

    fn on_commit(self, token: &CommitToken) -> SnapshotTables<'static> {
        SnapshotTables { items: self.items.on_commit(token), sessions: self.sessions.on_commit(token) }
    }
}

impl SnapshotTables<'_> {
    pub(crate) fn is_empty(&self, txn: &RoTxn<'_, WithoutTls>) -> heed::Result<bool> {
        Ok(self.items.is_empty(txn)? && self.sessions.is_empty(txn)?)
    }

    pub(crate) fn clear(&self, txn: &mut RwTxn<'_>) -> heed::Result<()> {
        self.items.clear(txn)?;
        self.sessions.clear(txn)
    }

    /// Reads the snapshot that `header` describes. An error says what is wrong with the stored
    /// data.
    pub(crate) fn read<M: RuntimeMachine>(
        &self,
        txn: &RoTxn<'_, WithoutTls>,
        header: SnapshotHeader,
        check_memory: DecodeMemoryCheck<'_>,
    ) -> Result<Executor<M>, String> {
        let mut state = Executor::<M> { applied: header.applied, ..Executor::default() };
        if header.floor > 0 {
            state.machine.set_floor(header.floor);
        }
        for record in self.items.iter(txn).map_err(|error| error.to_string())? {
            let (key, record) = record.map_err(|error| error.to_string())?;
            check_memory(record.len())?;
            let item = verify_and_strip_checksum(key, &record).and_then(|value| M::read_item(key, value));
            let (place, item) = item.map_err(|why| {
                format!("the item {:?} of the stored snapshot cannot be read: {why}", String::from_utf8_lossy(key))
            })?;
            state.machine.put(place, item);
        }
        for record in self.sessions.iter(txn).map_err(|error| error.to_string())? {
            let (key, record) = record.map_err(|error| error.to_string())?;
            check_memory(record.len())?;
            let place = decode_session_table_key::<M>(key)
                .ok_or("in the stored snapshot, the key of a session has a wrong length")?;
            let item = decode(key, &record).map_err(|why| format!("{place:?}: {why}"))?;
            match (&place, &item) {
                (SnapshotKey::Session(_), SnapshotItem::Session { .. }) => {}
                (SnapshotKey::Done(id), SnapshotItem::Done(_)) if state.sessions.contains_key(&id.session) => {}
                (SnapshotKey::Done(_), SnapshotItem::Done(_)) => {
                    return Err(format!(
                        "{place:?}: this stored operation result belongs to no session in the table of client sessions"
                    ));
                }
                (SnapshotKey::Item(_) | SnapshotKey::Session(_) | SnapshotKey::Done(_) | SnapshotKey::Settings, _) => {
                    return Err(format!(
                        "{place:?}: this record in the table of client sessions is of another \
                         kind than its key indicates"
                    ));
                }
            }
            state.put(place, item);
        }
        Ok(state)
    }

    /// Writes the differences between `before`, which the tables hold, and `after`. Returns the
    /// number of bytes written.
    pub(crate) fn write<M: RuntimeMachine>(
        &self,
        txn: &mut RwTxn<'_>,
        before: &Executor<M>,
        after: &Executor<M>,
    ) -> heed::Result<u64> {
        let mut bytes = 0;
        let mut record = Vec::new();
        for (place, item) in after.machine.changes(&before.machine) {
            let Some(key) = M::key(&place) else { continue };
            match item {
                Some(item) => {
                    record = encode_into_buffer(&key, record, |record| M::write_item(&place, &item, record));
                    bytes += self.items.put(txn, &key, &record)?;
                }
                None => self.items.delete(txn, &key)?,
            }
        }
        for change in before.sessions.diff(&after.sessions) {
            bytes += match change {
                DiffItem::Add(id, after) => self.write_session(txn, *id, None, Some(after))?,
                DiffItem::Update { old: (_, before), new: (id, after) } => {
                    self.write_session(txn, *id, Some(before), Some(after))?
                }
                DiffItem::Remove(id, before) => self.write_session(txn, *id, Some(before), None)?,
            };
        }
        Ok(bytes)
    }

    fn write_session<M: RuntimeMachine>(
        &self,
        txn: &mut RwTxn<'_>,
        id: SessionId,
        before: Option<&Session<M>>,
        after: Option<&Session<M>>,
    ) -> heed::Result<u64> {
        let key = session_key(id);
        let bytes = match (before.map(session_to_snapshot_item), after.map(session_to_snapshot_item)) {
            (before, after) if before == after => 0,
            (_, Some(item)) => self.sessions.put(txn, &key, &encode(&key, &item))?,
            (_, None) => {
                self.sessions.delete(txn, &key)?;
                0
            }
        };
        let no_results = OrdMap::new();
        let done = |session: Option<&Session<M>>| session.map_or(no_results.clone(), |session| session.done.clone());
        let key = |sequence: &u64| result_key(OperationId { session: id, sequence: *sequence });
        let done = write_changes(txn, self.sessions, &done(before), &done(after), key, |key, done: &Done<_>| {
            encode(key, &SnapshotItemOf::<M>::Done(done.clone()))
        })?;
        Ok(bytes + done)
    }
}

/// Converts a client session to the record that a snapshot stores for it. The results of the
/// session's operations are stored as separate records.
fn session_to_snapshot_item<M: RuntimeMachine>(session: &Session<M>) -> SnapshotItemOf<M> {
    let Session { owner, used, acknowledged_below, done: _ } = session;
    SnapshotItem::Session { owner: *owner, used: *used, acknowledged_below: *acknowledged_below }
}

/// The length of a session's database key, in bytes. The key consists of the log slot that opened
/// the session, and the position of that operation within the slot's entry.
const SESSION_KEY_BYTES: usize = 12;
/// The length of the key of an operation's result: the session's key and a sequence number.
const RESULT_KEY_BYTES: usize = 20;

fn session_key(SessionId { slot, position }: SessionId) -> [u8; SESSION_KEY_BYTES] {
    let mut key = [0; SESSION_KEY_BYTES];
    key[..8].copy_from_slice(&slot.to_be_bytes());
    key[8..].copy_from_slice(&position.to_be_bytes());
    key
}

fn result_key(OperationId { session, sequence }: OperationId) -> [u8; RESULT_KEY_BYTES] {
    let mut key = [0; RESULT_KEY_BYTES];
    key[..SESSION_KEY_BYTES].copy_from_slice(&session_key(session));
    key[SESSION_KEY_BYTES..].copy_from_slice(&sequence.to_be_bytes());
    key
}

fn decode_session_table_key<M: RuntimeMachine>(key: &[u8]) -> Option<SnapshotKeyOf<M>> {
    let (slot, rest) = key.split_first_chunk()?;
    let (position, rest) = rest.split_first_chunk()?;
    let session = SessionId { slot: Slot::from_be_bytes(*slot), position: u32::from_be_bytes(*position) };
    if rest.is_empty() {
        return Some(SnapshotKey::Session(session));
    }
    let sequence = u64::from_be_bytes(rest.try_into().ok()?);
    Some(SnapshotKey::Done(OperationId { session, sequence }))
}
