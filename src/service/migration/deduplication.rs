//! Reads the tables in which releases without revisions recorded the writes that had an
//! `Idempotency-Key`. The tables are consulted until their sessions expire.
//!
//! A *deduplication table* is a client session that all nodes shared. Its operations are called
//! *rows*: row N is the operation with sequence number N, and holds one write and the hash of that
//! write's idempotency key.
//!
//! # Form of a row
//!
//! A row is one write command with several puts. The last put is the client's write. The others
//! are *markers*, which store text in the session without changing any data. A marker is a put with
//! version 0 whose key is the text to store. This put is always rejected, because a put needs a
//! version higher than the key's current one. But the command's result includes the rejected key,
//! and the session caches that result, where every node can read it.
//!
//! The first marker identifies the table and has the hash of the idempotency key. A session caches
//! only a limited number of results. So further markers copy the records (hash, request checksum
//! and version of a write) from old rows whose results are about to be dropped.
//!
//! # Which session is the table
//!
//! Several nodes may each open a session for the same table at once. Operation 1 of each session
//! is a marker with the table's number. Operation 2 returns its own position in the log, called the
//! *ticket*. All nodes use the open session with the lowest ticket. They agree because the log is
//! applied in order: a node that sees one ticket has also seen all lower ones.
//!
//! A table's rows are written sequentially, so idempotency keys are sharded by hash over several
//! tables.

use paxos_consensus::kv::Written;
use paxos_consensus::replica::executor::{Executor, Session};
use paxos_consensus::replica::message::{Done, SessionId};
use paxos_store::{Mvcc, Reply};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::str::FromStr;

/// The number of deduplication tables. Idempotency keys are distributed over them by hash.
pub(super) const DEDUPLICATION_TABLE_COUNT: usize = 16;
/// An idempotency key is remembered until this many further writes have been added to its
/// deduplication table.
const IDEMPOTENCY_KEY_LIFETIME_IN_WRITES: u64 = 4096;
/// A deduplication table stores its metadata in the keys of dummy puts ("markers"), which are
/// always rejected. The key of the first dummy put in each command begins with this text.
const METADATA_PUT_KEY_PREFIX: &str = "paxos idempotency 1";
/// The session sequence number of the first write in a deduplication table. Sequence numbers 1 and
/// 2 are taken by the two operations that set up the table (see the module's documentation).
const FIRST_WRITE_SEQUENCE_NUMBER: u64 = 3;

/// The record of an applied write that had an idempotency key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IdempotencyRecord {
    /// The hash of the idempotency key.
    pub(super) key_hash: u128,
    /// A checksum of the request, which detects a different request that reuses the key.
    pub(super) request_checksum: u32,
    /// The version that was written.
    pub(super) ver: u64,
    /// The sequence number of the write in its deduplication table.
    row: u64,
}

/// The metadata that is stored with each write in a deduplication table. It identifies the table
/// and the client's request. It is encoded in the key of a dummy put that precedes the client's
/// put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct DeduplicationRowHeader {
    table: usize,
    ticket: SessionId,
    /// The sequence number of the oldest write whose cached result is still needed. The idempotency
    /// records of earlier writes have expired, or were copied into a write that is still cached.
    oldest_needed_row: u64,
    key_hash: u128,
    request_checksum: u32,
}

/// One write in a deduplication table, parsed from the result that the table's session has cached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DeduplicationRow {
    header: DeduplicationRowHeader,
    /// The idempotency records of older writes, which were copied into this write so that they
    /// outlive the cached results of those writes.
    copied: Vec<IdempotencyRecord>,
    /// The result of the client's write.
    pub(super) written: Written,
}

/// This node's view of one deduplication table, built from the rows (writes) that it has read so
/// far.
#[derive(Debug)]
pub(super) struct DeduplicationTable {
    session: SessionId,
    /// The sequence number that the table's next write will get.
    next_row_number: u64,
    /// The sequence number of the oldest write whose cached result is still needed, as stated in
    /// the header of the latest write.
    oldest_needed_row: u64,
    /// The hashed idempotency keys of each write that is still needed, by
    /// sequence number.
    rows: BTreeMap<u64, Vec<u128>>,
    records: BTreeMap<u128, IdempotencyRecord>,
}

/// Parses the next word as a hexadecimal number.
fn parse_next_hex_word(words: &mut dyn Iterator<Item = &str>) -> Option<u128> {
    u128::from_str_radix(words.next()?, 16).ok()
}

/// Parses the next word as a decimal number.
fn parse_next_decimal_word<T: FromStr>(words: &mut dyn Iterator<Item = &str>) -> Option<T> {
    words.next()?.parse().ok()
}

impl IdempotencyRecord {
    fn parse(text: &str) -> Option<IdempotencyRecord> {
        let words = &mut text.split('.');
        let record = IdempotencyRecord {
            key_hash: parse_next_hex_word(words)?,
            request_checksum: parse_next_hex_word(words)?.try_into().ok()?,
            ver: parse_next_hex_word(words)?.try_into().ok()?,
            row: parse_next_hex_word(words)?.try_into().ok()?,
        };
        words.next().is_none().then_some(record)
    }

    /// Returns whether this idempotency record is still unexpired when its table reaches the
    /// sequence number `number`.
    fn is_unexpired(&self, number: u64) -> bool {
        self.row.saturating_add(IDEMPOTENCY_KEY_LIFETIME_IN_WRITES) > number
    }
}

impl DeduplicationRowHeader {
    fn parse(text: &str) -> Option<DeduplicationRowHeader> {
        let words = &mut text.strip_prefix(METADATA_PUT_KEY_PREFIX)?.split_ascii_whitespace();
        Some(DeduplicationRowHeader {
            table: parse_next_decimal_word(words)?,
            ticket: SessionId { slot: parse_next_decimal_word(words)?, position: parse_next_decimal_word(words)? },
            oldest_needed_row: parse_next_decimal_word(words)?,
            key_hash: parse_next_hex_word(words)?,
            request_checksum: parse_next_hex_word(words)?.try_into().ok()?,
        })
    }
}

impl DeduplicationRow {
    /// Parses the cached `reply` to a write in a deduplication table. Returns `None` if the reply
    /// belongs to any other command.
    pub(super) fn parse(reply: &Reply) -> Option<DeduplicationRow> {
        let Reply::Written(results) = reply else { return None };
        let (written, markers) = results.split_last()?;
        let mut texts = markers.iter().map(|(Written::Applied(entry) | Written::Conflict(entry))| &*entry.key);
        let header = DeduplicationRowHeader::parse(texts.next()?)?;
        let copied = texts.flat_map(|text| text.split(' ')).map(IdempotencyRecord::parse).collect::<Option<_>>()?;
        Some(DeduplicationRow { header, copied, written: written.clone() })
    }
}

/// Returns the text that identifies a session as the deduplication table with the number `table`.
fn table_session_marker(table: usize) -> String {
    format!("{METADATA_PUT_KEY_PREFIX} {table}")
}

/// Returns the log position at which `session` was set up as deduplication table `number`, or
/// `None` if the session is not that table. If several sessions were set up as the same table, all
/// nodes use the one with the lowest position (the "ticket").
fn table_setup_log_position(session: &Session<Mvcc>, number: usize) -> Option<SessionId> {
    let is_label = |done: &_| match done {
        Done::Applied(Reply::Written(results)) => match results.as_slice() {
            [Written::Conflict(entry)] => *entry.key == *table_session_marker(number),
            _ => false,
        },
        _ => false,
    };
    match session.done.get_max()? {
        (2, Done::Opened(ticket)) => session.done.get(&1).is_some_and(is_label).then_some(*ticket),
        (_, Done::Applied(reply)) => {
            DeduplicationRow::parse(reply).filter(|row| row.header.table == number).map(|row| row.header.ticket)
        }
        _ => None,
    }
}

impl DeduplicationTable {
    /// Finds and reads deduplication table `number` in the applied state. If several valid sessions
    /// were opened for this table, all nodes choose the one that was set up first in the log.
    pub(super) fn find(executor: &Executor<Mvcc>, number: usize) -> Option<DeduplicationTable> {
        let clients = executor.sessions.iter().filter(|(_, session)| session.owner.is_none());
        let mut open: Vec<_> =
            clients.filter_map(|(id, session)| Some((table_setup_log_position(session, number)?, *id))).collect();
        open.sort_unstable();
        open.into_iter().find_map(|(_, session)| {
            let next_row_number = FIRST_WRITE_SEQUENCE_NUMBER;
            let oldest_needed_row = FIRST_WRITE_SEQUENCE_NUMBER;
            let rows = BTreeMap::new();
            let records = BTreeMap::new();
            let mut table = DeduplicationTable { session, next_row_number, oldest_needed_row, rows, records };
            table.catch_up(executor).then_some(table)
        })
    }

    /// Reads the writes that were added to the table since the last call, and returns whether the
    /// table is still valid. A table becomes invalid for all nodes if its session ends, or if a
    /// client guesses the session's ID and submits its own operations in that session.
    pub(super) fn catch_up(&mut self, executor: &Executor<Mvcc>) -> bool {
        let Some(session) = executor.sessions.get(&self.session) else { return false };
        for (number, done) in session.done.range(self.next_row_number..) {
            let row = match done {
                Done::Applied(reply) => DeduplicationRow::parse(reply),
                Done::Opened(_) | Done::Expired | Done::Set { .. } => None,
            };
            let (Some(row), Some(next)) = (row, number.checked_add(1)) else { return false };
            self.next_row_number = next;
            self.add_row(*number, row);
        }
        !session.done.is_empty() && session.acknowledged_below <= self.next_row_number
    }

    /// Adds the write with the sequence number `number` to this node's view of the table. Drops the
    /// old writes and idempotency records that are no longer needed.
    fn add_row(&mut self, number: u64, DeduplicationRow { header, copied, written }: DeduplicationRow) {
        let mut key_hashes: Vec<u128> = copied.iter().map(|record| record.key_hash).collect();
        self.records.extend(copied.into_iter().map(|record| (record.key_hash, record)));
        let (Written::Applied(entry) | Written::Conflict(entry)) = &written;
        if matches!(written, Written::Applied(_)) {
            key_hashes.push(header.key_hash);
            let DeduplicationRowHeader { key_hash, request_checksum, .. } = header;
            self.records
                .insert(key_hash, IdempotencyRecord { key_hash, request_checksum, ver: entry.ver, row: number });
        }
        self.rows.insert(number, key_hashes);
        self.oldest_needed_row = self.oldest_needed_row.max(header.oldest_needed_row);
        let kept = self.rows.split_off(&self.oldest_needed_row);
        for key_hash in std::mem::replace(&mut self.rows, kept).into_values().flatten() {
            if self.records.get(&key_hash).is_some_and(|record| !record.is_unexpired(number)) {
                self.records.remove(&key_hash);
            }
        }
    }

    /// Returns the record of the applied write whose idempotency key has the hash `key_hash`, if
    /// the table still remembers that write.
    pub(super) fn find_idempotency_record(&self, key_hash: u128) -> Option<IdempotencyRecord> {
        self.records.get(&key_hash).copied()
    }
}
