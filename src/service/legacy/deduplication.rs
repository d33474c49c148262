//! Remembers the writes that have an `Idempotency-Key`, so that a retry at any node is not applied
//! a second time. The raise to level 2 freezes the tables, and they are read until their sessions
//! expire.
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

/// The number of tables.
pub(super) const TABLES: usize = 16;
/// A key is remembered until its table has this many further rows.
const REMEMBERED: u64 = 4096;
/// The session keeps the results of about this many rows. It could keep 1023.
const ROWS_MAX: u64 = 900;
/// The session keeps fewer rows if their values take more than this many bytes.
const VALUES_BYTES_MAX: usize = 4 << 20;
/// Limits the bytes of idempotency records that a row (one write in a table) copies from older
/// rows. Copying stops once this size is reached, so that the copies and the longest value fit
/// into one log entry.
const REPEATED_BYTES_MAX: usize = 64 << 10;
/// The first words of each row.
const MARK: &str = "paxos idempotency 1";
/// The number of the first row. Operation 1 is the first marker alone, and operation 2 the ticket.
const FIRST_ROW: u64 = 3;

/// What is remembered of a write that was carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Record {
    /// The hash of the idempotency key.
    pub(super) name: u128,
    /// A checksum of the request, so that another request with the same key is noticed.
    pub(super) request: u32,
    /// The version that was written.
    pub(super) ver: u64,
    /// The number of the row that holds the write.
    row: u64,
}

/// The first marker of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Title {
    table: usize,
    ticket: SessionId,
    /// Every record that is still remembered is in a row from this number on.
    below: u64,
    name: u128,
    request: u32,
}

/// A row as it is found in the result of its operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Row {
    title: Title,
    repeated: Vec<Record>,
    /// What became of the write.
    pub(super) written: Written,
}

/// A table, as far as this node has read it.
#[derive(Debug)]
pub(super) struct Table {
    number: usize,
    session: SessionId,
    ticket: SessionId,
    /// The number of the next row.
    next: u64,
    /// [`Title::below`] of the latest row.
    below: u64,
    /// For each row from `below` on, the names that it has and the bytes of its value.
    rows: BTreeMap<u64, (Vec<u128>, usize)>,
    records: BTreeMap<u128, Record>,
}

/// This node's cached view of each table, up to the last row that it has read. A write request
/// holds the lock of its table until it has written its row.
pub(super) type Tables = [Mutex<Option<Table>>; TABLES];

/// The next word of a text as a number, from hexadecimal digits.
fn hex(words: &mut dyn Iterator<Item = &str>) -> Option<u128> {
    u128::from_str_radix(words.next()?, 16).ok()
}

/// The next word of a text as a number, from decimal digits.
fn decimal<T: FromStr>(words: &mut dyn Iterator<Item = &str>) -> Option<T> {
    words.next()?.parse().ok()
}

impl Record {
    fn parse(text: &str) -> Option<Record> {
        let words = &mut text.split('.');
        let record = Record {
            name: hex(words)?,
            request: hex(words)?.try_into().ok()?,
            ver: hex(words)?.try_into().ok()?,
            row: hex(words)?.try_into().ok()?,
        };
        words.next().is_none().then_some(record)
    }

    fn text(&self) -> String {
        format!("{:x}.{:x}.{:x}.{:x}", self.name, self.request, self.ver, self.row)
    }

    /// Whether the record still counts when row `number` is written.
    fn is_remembered(&self, number: u64) -> bool {
        self.row.saturating_add(REMEMBERED) > number
    }
}

impl Title {
    fn parse(text: &str) -> Option<Title> {
        let words = &mut text.strip_prefix(MARK)?.split_ascii_whitespace();
        Some(Title {
            table: decimal(words)?,
            ticket: SessionId { slot: decimal(words)?, position: decimal(words)? },
            below: decimal(words)?,
            name: hex(words)?,
            request: hex(words)?.try_into().ok()?,
        })
    }

    fn text(&self) -> String {
        let Title { table, ticket: SessionId { slot, position }, below, name, request } = self;
        format!("{MARK} {table} {slot} {position} {below} {name:x} {request:x}")
    }
}

impl Row {
    /// The row whose command had this result.
    pub(super) fn parse(reply: &Reply) -> Option<Row> {
        let Reply::Written(results) = reply else { return None };
        let (written, markers) = results.split_last()?;
        let mut texts = markers.iter().map(|(Written::Applied(entry) | Written::Conflict(entry))| &*entry.key);
        let title = Title::parse(texts.next()?)?;
        let repeated = texts.flat_map(|text| text.split(' ')).map(Record::parse).collect::<Option<_>>()?;
        Some(Row { title, repeated, written: written.clone() })
    }

    /// Whether the row holds this request with this idempotency key.
    pub(super) fn is_of(&self, name: u128, request: u32) -> bool {
        (self.title.name, self.title.request) == (name, request)
    }
}

/// A write that changes nothing, and whose result repeats `text`.
fn marker(text: impl Into<Arc<str>>) -> Put {
    Put { key: text.into(), val: "".into(), ver: Some(0) }
}

/// The first marker of a table that has no ticket yet.
fn label(table: usize) -> String {
    format!("{MARK} {table}")
}

/// Operation 1 of a table.
pub(super) fn first_marker(table: usize) -> Command {
    Command::Write { puts: vec![marker(label(table))], atomic: false }
}

/// The ticket of `session`, if it is table `number`. Its latest result tells.
fn ticket(session: &Session<Mvcc>, number: usize) -> Option<SessionId> {
    let is_label = |done: &_| match done {
        Done::Applied(Reply::Written(results)) => match results.as_slice() {
            [Written::Conflict(entry)] => *entry.key == *label(number),
            _ => false,
        },
        _ => false,
    };
    match session.done.get_max()? {
        (2, Done::Opened(ticket)) => session.done.get(&1).is_some_and(is_label).then_some(*ticket),
        (_, Done::Applied(reply)) => Row::parse(reply).filter(|row| row.title.table == number).map(|p| p.title.ticket),
        _ => None,
    }
}

impl Table {
    /// Table `number`, if the applied state has it.
    pub(super) fn find(executor: &Executor<Mvcc>, number: usize) -> Option<Table> {
        let clients = executor.sessions.iter().filter(|(_, session)| session.owner.is_none());
        let mut open: Vec<_> = clients.filter_map(|(id, session)| Some((ticket(session, number)?, *id))).collect();
        open.sort_unstable();
        open.into_iter().find_map(|(ticket, session)| {
            let next = FIRST_ROW;
            let below = FIRST_ROW;
            let rows = BTreeMap::new();
            let records = BTreeMap::new();
            let mut table = Table { number, session, ticket, next, below, rows, records };
            table.read(executor).then_some(table)
        })
    }

    /// Reads the rows written since the last call, and returns whether the table is still valid.
    /// It becomes invalid for all nodes if its session ends, or if a client guesses the session's
    /// name and uses it.
    pub(super) fn read(&mut self, executor: &Executor<Mvcc>) -> bool {
        let Some(session) = executor.sessions.get(&self.session) else { return false };
        for (number, done) in session.done.range(self.next..) {
            let row = match done {
                Done::Applied(reply) => Row::parse(reply),
                Done::Opened(_) | Done::Expired | Done::Set { .. } => None,
            };
            let (Some(row), Some(next)) = (row, number.checked_add(1)) else { return false };
            self.next = next;
            self.add(*number, row);
        }
        !session.done.is_empty() && session.acknowledged_below <= self.next
    }

    fn add(&mut self, number: u64, Row { title, repeated, written }: Row) {
        let mut names: Vec<u128> = repeated.iter().map(|record| record.name).collect();
        self.records.extend(repeated.into_iter().map(|record| (record.name, record)));
        let (Written::Applied(entry) | Written::Conflict(entry)) = &written;
        let bytes = entry.val.len();
        if matches!(written, Written::Applied(_)) {
            names.push(title.name);
            let Title { name, request, .. } = title;
            self.records.insert(name, Record { name, request, ver: entry.ver, row: number });
        }
        self.rows.insert(number, (names, bytes));
        self.below = self.below.max(title.below);
        let kept = self.rows.split_off(&self.below);
        for name in std::mem::replace(&mut self.rows, kept).into_values().flat_map(|(names, _)| names) {
            if self.records.get(&name).is_some_and(|record| !record.is_remembered(number)) {
                self.records.remove(&name);
            }
        }
    }

    /// What is remembered of the write with this idempotency key.
    pub(super) fn record(&self, name: u128) -> Option<Record> {
        self.records.get(&name).copied()
    }

    /// The hashes of all idempotency keys that are remembered, in order.
    pub(super) fn names(&self) -> Vec<u128> {
        self.records.keys().copied().collect()
    }

    /// Builds a next row that writes nothing. Once it has a result, no row can be applied any more
    /// that a node has built from this state or an earlier one.
    pub(super) fn next_empty_row(&self) -> (OperationId, u64, Command) {
        self.next_row(0, 0, marker(label(self.number)))
    }

    /// Builds the next row for `put`. `name` is the hash of the idempotency key, and `request` is
    /// a checksum of the request. Returns the operation ID, the sequence number below which cached
    /// results may be dropped, and the command.
    pub(super) fn next_row(&self, name: u128, request: u32, put: Put) -> (OperationId, u64, Command) {
        let number = self.next;
        let mut below = self.below;
        let mut bytes = put.val.len() + self.rows.values().map(|(_, bytes)| bytes).sum::<usize>();
        let mut markers = vec![String::new()];
        let mut repeated = 0;
        while below < number
            && (number - below >= ROWS_MAX || bytes > VALUES_BYTES_MAX)
            && (repeated == 0 || repeated < REPEATED_BYTES_MAX)
        {
            let (names, size) = self.rows.get(&below).map_or((&[][..], 0), |(names, size)| (names, *size));
            let records = names.iter().filter_map(|name| self.records.get(name));
            for record in records.filter(|record| record.is_remembered(number)) {
                let text = record.text();
                repeated += text.len();
                match markers.last_mut().filter(|last| markers_fit(last, &text)) {
                    Some(last) => {
                        last.push(' ');
                        last.push_str(&text);
                    }
                    None => markers.push(text),
                }
            }
            bytes -= size;
            below += 1;
        }
        markers[0] = Title { table: self.number, ticket: self.ticket, below, name, request }.text();
        let puts = markers.into_iter().map(marker).chain([put]).collect();
        // Only what an earlier row repeated may be forgotten: another node may win this number.
        (OperationId { session: self.session, sequence: number }, self.below, Command::Write { puts, atomic: false })
    }
}

/// Whether `text` fits into the marker `last`. The first marker is empty until the end, and takes
/// none.
fn markers_fit(last: &str, text: &str) -> bool {
    !last.is_empty() && last.len() + 1 + text.len() <= KEY_MAX
}
