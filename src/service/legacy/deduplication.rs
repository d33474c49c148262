//! Remembers the writes that have an `Idempotency-Key`, so that a retry at any node is not applied
//! a second time. Once the cluster is raised to level 2, the tables are read-only, and are
//! consulted until their sessions expire.
//!
//! A *deduplication table* is an ordinary client session that all nodes share. Its operations are
//! called *rows*: row N is the operation with sequence number N, and holds one write and the hash
//! of that write's idempotency key. A session applies only the first operation with a given
//! sequence number, and answers later ones with the cached result of the first. So if several nodes
//! submit different writes as row N, one write is applied, and each node learns which.
//!
//! **A write is applied once per idempotency key**: a node submits row N only after it has read
//! the earlier rows and found no record of that idempotency key.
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

use paxos_model::kv::{Put, Written};
use paxos_model::mvcc::{Command, Mvcc, Reply};
use paxos_model::replica::executor::{Executor, Session};
use paxos_model::replica::message::{Done, OperationId, SessionId};
use paxos_runtime::KEY_MAX;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::str::FromStr;
use std::sync::Arc;
use tokio::sync::Mutex;

/// The number of deduplication tables. Idempotency keys are distributed over them by hash.
pub(super) const DEDUPLICATION_TABLE_COUNT: usize = 16;
/// An idempotency key is remembered until this many further writes have been added to its
/// deduplication table.
const IDEMPOTENCY_KEY_LIFETIME_IN_WRITES: u64 = 4096;
/// The approximate maximum number of write results that the client session behind a deduplication
/// table caches. This stays below the hard limit of 1023 cached results per session.
const CACHED_WRITE_RESULTS_MAX: u64 = 900;
/// The maximum total size, in bytes, of the values in the write results that a deduplication table
/// caches. Above this size, the oldest results are dropped, even if the limit on their number
/// ([`CACHED_WRITE_RESULTS_MAX`]) has not been reached.
const CACHED_VALUE_BYTES_MAX: usize = 4 << 20;
/// Each new write in a deduplication table also carries copies of the idempotency records of old
/// writes, whose cached results are about to be dropped. Copying stops at this many bytes, so that
/// the copies and the longest possible value fit into one log entry.
const COPIED_BYTES_PER_ROW_MAX: usize = 64 << 10;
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

/// The session operation that adds one row (write) to a deduplication table.
pub(super) struct AppendRowOperation {
    pub(super) id: OperationId,
    /// The session may drop the cached results of operations with lower sequence numbers.
    pub(super) acknowledged_below: u64,
    pub(super) command: Command,
}

/// This node's view of one deduplication table, built from the rows (writes) that it has read so
/// far.
#[derive(Debug)]
pub(super) struct DeduplicationTable {
    number: usize,
    session: SessionId,
    ticket: SessionId,
    /// The sequence number that the table's next write will get.
    next_row_number: u64,
    /// The sequence number of the oldest write whose cached result is still needed, as stated in
    /// the header of the latest write.
    oldest_needed_row: u64,
    /// The value size and the hashed idempotency keys of each write that is still needed, by
    /// sequence number.
    rows: BTreeMap<u64, DeduplicationRowSummary>,
    records: BTreeMap<u128, IdempotencyRecord>,
}

/// What a node keeps in memory about one row (write) of a deduplication table.
#[derive(Debug)]
struct DeduplicationRowSummary {
    /// The hashes of the idempotency keys that are recorded with this write: its own key if the
    /// write was applied, and the keys that were copied from older writes.
    key_hashes: Vec<u128>,
    value_bytes: usize,
}

/// This node's cached view of each deduplication table. A write request holds the lock of its table
/// until its write has been added to that table.
pub(super) type DeduplicationTables = [Mutex<Option<DeduplicationTable>>; DEDUPLICATION_TABLE_COUNT];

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

    fn to_text(self) -> String {
        format!("{:x}.{:x}.{:x}.{:x}", self.key_hash, self.request_checksum, self.ver, self.row)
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

    fn to_text(self) -> String {
        let DeduplicationRowHeader {
            table,
            ticket: SessionId { slot, position },
            oldest_needed_row,
            key_hash,
            request_checksum,
        } = self;
        format!(
            "{METADATA_PUT_KEY_PREFIX} {table} {slot} {position} {oldest_needed_row} {key_hash:x} {request_checksum:x}"
        )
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

    /// Returns whether this write was made for the request with this hashed idempotency key and
    /// this checksum.
    pub(super) fn matches_request(&self, key_hash: u128, request_checksum: u32) -> bool {
        (self.header.key_hash, self.header.request_checksum) == (key_hash, request_checksum)
    }
}

/// Returns a dummy put that stores `text` in the session's cached results. The put has version 0,
/// so it is always rejected and changes no data, but its result contains its key, `text`.
fn dummy_put_carrying_metadata(text: impl Into<Arc<str>>) -> Put {
    Put { key: text.into(), val: "".into(), ver: Some(0) }
}

/// Returns the text that identifies a session as the deduplication table with the number `table`.
fn table_session_marker(table: usize) -> String {
    format!("{METADATA_PUT_KEY_PREFIX} {table}")
}

/// Returns the first command of the session behind a new deduplication table. The command changes
/// no data. Its cached result identifies the session as the table with the number `table`.
pub(super) fn table_marker_command(table: usize) -> Command {
    Command::Write { puts: vec![dummy_put_carrying_metadata(table_session_marker(table))], atomic: false }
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
        open.into_iter().find_map(|(ticket, session)| {
            let next_row_number = FIRST_WRITE_SEQUENCE_NUMBER;
            let oldest_needed_row = FIRST_WRITE_SEQUENCE_NUMBER;
            let rows = BTreeMap::new();
            let records = BTreeMap::new();
            let mut table =
                DeduplicationTable { number, session, ticket, next_row_number, oldest_needed_row, rows, records };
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
        let bytes = entry.val.len();
        if matches!(written, Written::Applied(_)) {
            key_hashes.push(header.key_hash);
            let DeduplicationRowHeader { key_hash, request_checksum, .. } = header;
            self.records
                .insert(key_hash, IdempotencyRecord { key_hash, request_checksum, ver: entry.ver, row: number });
        }
        self.rows.insert(number, DeduplicationRowSummary { key_hashes, value_bytes: bytes });
        self.oldest_needed_row = self.oldest_needed_row.max(header.oldest_needed_row);
        let kept = self.rows.split_off(&self.oldest_needed_row);
        for key_hash in std::mem::replace(&mut self.rows, kept).into_values().flat_map(|row| row.key_hashes) {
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

    /// Returns the hashes of all remembered idempotency keys, sorted.
    pub(super) fn key_hashes(&self) -> Vec<u128> {
        self.records.keys().copied().collect()
    }

    /// Builds an operation that writes no data, and only uses up the table's next sequence number.
    /// Once that number has a result, no delayed write with this or a lower number can be applied.
    pub(super) fn build_empty_row_operation(&self) -> AppendRowOperation {
        self.build_append_row_operation(0, 0, dummy_put_carrying_metadata(table_session_marker(self.number)))
    }

    /// Builds the operation that applies `put` with the table's next sequence number. `key_hash` is
    /// the hash of the idempotency key, and `request_checksum` is a checksum of the request.
    pub(super) fn build_append_row_operation(
        &self,
        key_hash: u128,
        request_checksum: u32,
        put: Put,
    ) -> AppendRowOperation {
        let number = self.next_row_number;
        let mut oldest_needed_row = self.oldest_needed_row;
        let mut bytes = put.val.len() + self.rows.values().map(|row| row.value_bytes).sum::<usize>();
        let mut markers = vec![String::new()];
        let mut copied_bytes = 0;
        // While the session caches too many results or too many bytes, release the result of the
        // oldest write, and copy its idempotency records into the new write.
        while oldest_needed_row < number
            && (number - oldest_needed_row >= CACHED_WRITE_RESULTS_MAX || bytes > CACHED_VALUE_BYTES_MAX)
            && (copied_bytes == 0 || copied_bytes < COPIED_BYTES_PER_ROW_MAX)
        {
            let (key_hashes, size) =
                self.rows.get(&oldest_needed_row).map_or((&[][..], 0), |row| (&row.key_hashes[..], row.value_bytes));
            let records = key_hashes.iter().filter_map(|key_hash| self.records.get(key_hash));
            for record in records.filter(|record| record.is_unexpired(number)) {
                let text = record.to_text();
                copied_bytes += text.len();
                match markers.last_mut().filter(|last| fits_in_metadata_key(last, &text)) {
                    Some(last) => {
                        last.push(' ');
                        last.push_str(&text);
                    }
                    None => markers.push(text),
                }
            }
            bytes -= size;
            oldest_needed_row += 1;
        }
        markers[0] = DeduplicationRowHeader {
            table: self.number,
            ticket: self.ticket,
            oldest_needed_row,
            key_hash,
            request_checksum,
        }
        .to_text();
        let puts = markers.into_iter().map(dummy_put_carrying_metadata).chain([put]).collect();
        // Let the session drop only those results whose idempotency records an earlier write has
        // already copied. The copies in the new write do not count yet: another node may use the
        // same sequence number first, and then the new write is never applied.
        AppendRowOperation {
            id: OperationId { session: self.session, sequence: number },
            acknowledged_below: self.oldest_needed_row,
            command: Command::Write { puts, atomic: false },
        }
    }
}

/// Returns whether `text` can be appended to `last`, the key of the last dummy put, without
/// exceeding the maximum key length. An empty `last` is reserved for the
/// [`DeduplicationRowHeader`], so nothing may be appended to that key.
fn fits_in_metadata_key(last: &str, text: &str) -> bool {
    !last.is_empty() && last.len() + 1 + text.len() <= KEY_MAX
}
