//! Remembers the writes that have an `Idempotency-Key`, so that a retry at any node is not applied
//! a second time.
//!
//! A *ledger* is an ordinary client session that all nodes share. Its operations are called
//! *pages*: page N is the operation with sequence number N, and holds one write and the hash of
//! that write's idempotency key. A session applies only the first operation with a given sequence
//! number, and answers later ones with the cached result of the first. So if several nodes submit
//! different writes as page N, one write is applied, and each node learns which.
//!
//! **A write is applied once per idempotency key**: a node submits page N only after it has read
//! the earlier pages and found no record of that idempotency key.
//!
//! # Form of a page
//!
//! A page is one write command with several puts. The last put is the client's write. The others
//! are *notes*, which store text in the session without changing any data. A note is a put with
//! version 0 whose key is the text to store. This put is always rejected, because a put needs a
//! version higher than the key's current one. But the command's result includes the rejected key,
//! and the session caches that result, where every node can read it.
//!
//! The first note identifies the ledger and has the hash of the idempotency key. A session caches
//! only a limited number of results. So further notes copy the records (hash, request checksum and
//! version of a write) from old pages whose results are about to be dropped.
//!
//! # Which session is the ledger
//!
//! Several nodes may each open a session for the same ledger at once. Operation 1 of each session
//! is a note with the ledger's number. Operation 2 returns its own position in the log, called the
//! *ticket*. All nodes use the open session with the lowest ticket. They agree because the log is
//! applied in order: a node that sees one ticket has also seen all lower ones.
//!
//! A ledger's pages are written sequentially, so idempotency keys are sharded by hash over several
//! ledgers.

use crate::{Command, KEY_MAX, Machine};
use paxos_model::kv::{Put, Reply, Written};
use paxos_model::replica::executor::{Executor, Session};
use paxos_model::replica::message::{Done, OperationId, SessionId};
use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;
use tokio::sync::Mutex;

/// The number of ledgers.
pub(super) const LEDGERS: usize = 16;
/// A key is remembered until its ledger has this many further pages.
const REMEMBERED: u64 = 4096;
/// The session keeps the results of about this many pages. It could keep 1023.
const PAGES_MAX: u64 = 900;
/// The session keeps fewer pages if their values take more than this many bytes.
const VALUES_BYTES_MAX: usize = 4 << 20;
/// Limits the bytes of idempotency records that a page (one write in a ledger) copies from older
/// pages. Copying stops once this size is reached, so that the copies and the longest value fit
/// into one log entry.
const REPEATED_BYTES_MAX: usize = 64 << 10;
/// The first words of each page.
const MARK: &str = "paxos idempotency 1";
/// The number of the first page. Operation 1 is the first note alone, and operation 2 the ticket.
const FIRST_PAGE: u64 = 3;

/// What is remembered of a write that was carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Record {
    /// The hash of the idempotency key.
    pub(super) name: u128,
    /// A checksum of the request, so that another request with the same key is noticed.
    pub(super) request: u32,
    /// The version that was written.
    pub(super) ver: u64,
    /// The number of the page that holds the write.
    page: u64,
}

/// The first note of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Title {
    ledger: usize,
    ticket: SessionId,
    /// Every record that is still remembered is in a page from this number on.
    below: u64,
    name: u128,
    request: u32,
}

/// A page as it is found in the result of its operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Page {
    title: Title,
    repeated: Vec<Record>,
    /// What became of the write.
    pub(super) written: Written,
}

/// A ledger, as far as this node has read it.
#[derive(Debug)]
pub(super) struct Ledger {
    number: usize,
    session: SessionId,
    ticket: SessionId,
    /// The number of the next page.
    next: u64,
    /// [`Title::below`] of the latest page.
    below: u64,
    /// For each page from `below` on, the names that it has and the bytes of its value.
    pages: BTreeMap<u64, (Vec<u128>, usize)>,
    records: BTreeMap<u128, Record>,
}

/// This node's cached view of each ledger, up to the last page that it has read. A write request
/// holds the lock of its ledger until it has written its page.
pub(super) type Ledgers = [Mutex<Option<Ledger>>; LEDGERS];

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
            page: hex(words)?.try_into().ok()?,
        };
        words.next().is_none().then_some(record)
    }

    fn text(&self) -> String {
        format!("{:x}.{:x}.{:x}.{:x}", self.name, self.request, self.ver, self.page)
    }

    /// Whether the record still counts when page `number` is written.
    fn is_remembered(&self, number: u64) -> bool {
        self.page.saturating_add(REMEMBERED) > number
    }
}

impl Title {
    fn parse(text: &str) -> Option<Title> {
        let words = &mut text.strip_prefix(MARK)?.split_ascii_whitespace();
        Some(Title {
            ledger: decimal(words)?,
            ticket: SessionId { slot: decimal(words)?, position: decimal(words)? },
            below: decimal(words)?,
            name: hex(words)?,
            request: hex(words)?.try_into().ok()?,
        })
    }

    fn text(&self) -> String {
        let Title { ledger, ticket: SessionId { slot, position }, below, name, request } = self;
        format!("{MARK} {ledger} {slot} {position} {below} {name:x} {request:x}")
    }
}

impl Page {
    /// The page whose command had this result.
    pub(super) fn parse(reply: &Reply) -> Option<Page> {
        let Reply::Written(results) = reply else { return None };
        let (written, notes) = results.split_last()?;
        let mut texts = notes.iter().map(|(Written::Applied(entry) | Written::Conflict(entry))| &*entry.key);
        let title = Title::parse(texts.next()?)?;
        let repeated = texts.flat_map(|text| text.split(' ')).map(Record::parse).collect::<Option<_>>()?;
        Some(Page { title, repeated, written: written.clone() })
    }

    /// Whether the page holds this request with this idempotency key.
    pub(super) fn is_of(&self, name: u128, request: u32) -> bool {
        (self.title.name, self.title.request) == (name, request)
    }
}

/// A write that changes nothing, and whose result repeats `text`.
fn note(text: impl Into<Arc<str>>) -> Put {
    Put { key: text.into(), val: "".into(), ver: Some(0) }
}

/// The first note of a ledger that has no ticket yet.
fn label(ledger: usize) -> String {
    format!("{MARK} {ledger}")
}

/// Operation 1 of a ledger.
pub(super) fn first_note(ledger: usize) -> Command {
    Command::Write { puts: vec![note(label(ledger))], atomic: false }
}

/// The ticket of `session`, if it is ledger `number`. Its latest result tells.
fn ticket(session: &Session<Machine>, number: usize) -> Option<SessionId> {
    let is_label = |done: &_| match done {
        Done::Applied(Reply::Written(results)) => match results.as_slice() {
            [Written::Conflict(entry)] => *entry.key == *label(number),
            _ => false,
        },
        _ => false,
    };
    match session.done.get_max()? {
        (2, Done::Opened(ticket)) => session.done.get(&1).is_some_and(is_label).then_some(*ticket),
        (_, Done::Applied(reply)) => {
            Page::parse(reply).filter(|page| page.title.ledger == number).map(|p| p.title.ticket)
        }
        _ => None,
    }
}

impl Ledger {
    /// Ledger `number`, if the applied state has it.
    pub(super) fn find(executor: &Executor<Machine>, number: usize) -> Option<Ledger> {
        let clients = executor.sessions.iter().filter(|(_, session)| session.owner.is_none());
        let mut open: Vec<_> = clients.filter_map(|(id, session)| Some((ticket(session, number)?, *id))).collect();
        open.sort_unstable();
        open.into_iter().find_map(|(ticket, session)| {
            let (next, below, pages, records) = (FIRST_PAGE, FIRST_PAGE, BTreeMap::new(), BTreeMap::new());
            let mut ledger = Ledger { number, session, ticket, next, below, pages, records };
            ledger.read(executor).then_some(ledger)
        })
    }

    /// Reads the pages written since the last call, and returns whether the ledger is still valid.
    /// It becomes invalid for all nodes if its session ends, or if a client guesses the session's
    /// name and uses it.
    pub(super) fn read(&mut self, executor: &Executor<Machine>) -> bool {
        let Some(session) = executor.sessions.get(&self.session) else { return false };
        for (number, done) in session.done.range(self.next..) {
            let page = match done {
                Done::Applied(reply) => Page::parse(reply),
                Done::Opened(_) | Done::Expired | Done::Set { .. } => None,
            };
            let (Some(page), Some(next)) = (page, number.checked_add(1)) else { return false };
            self.next = next;
            self.add(*number, page);
        }
        !session.done.is_empty() && session.acknowledged_below <= self.next
    }

    fn add(&mut self, number: u64, Page { title, repeated, written }: Page) {
        let mut names: Vec<u128> = repeated.iter().map(|record| record.name).collect();
        self.records.extend(repeated.into_iter().map(|record| (record.name, record)));
        let (Written::Applied(entry) | Written::Conflict(entry)) = &written;
        let bytes = entry.val.len();
        if matches!(written, Written::Applied(_)) {
            names.push(title.name);
            let Title { name, request, .. } = title;
            self.records.insert(name, Record { name, request, ver: entry.ver, page: number });
        }
        self.pages.insert(number, (names, bytes));
        self.below = self.below.max(title.below);
        let kept = self.pages.split_off(&self.below);
        for name in std::mem::replace(&mut self.pages, kept).into_values().flat_map(|(names, _)| names) {
            if self.records.get(&name).is_some_and(|record| !record.is_remembered(number)) {
                self.records.remove(&name);
            }
        }
    }

    /// What is remembered of the write with this idempotency key.
    pub(super) fn record(&self, name: u128) -> Option<Record> {
        self.records.get(&name).copied()
    }

    /// Builds the next page for `put`. `name` is the hash of the idempotency key, and `request` is
    /// a checksum of the request. Returns the operation ID, the sequence number below which cached
    /// results may be dropped, and the command.
    pub(super) fn next_page(&self, name: u128, request: u32, put: Put) -> (OperationId, u64, Command) {
        let number = self.next;
        let mut below = self.below;
        let mut bytes = put.val.len() + self.pages.values().map(|(_, bytes)| bytes).sum::<usize>();
        let mut notes = vec![String::new()];
        let mut repeated = 0;
        while below < number
            && (number - below >= PAGES_MAX || bytes > VALUES_BYTES_MAX)
            && (repeated == 0 || repeated < REPEATED_BYTES_MAX)
        {
            let (names, size) = self.pages.get(&below).map_or((&[][..], 0), |(names, size)| (names, *size));
            let records = names.iter().filter_map(|name| self.records.get(name));
            for record in records.filter(|record| record.is_remembered(number)) {
                let text = record.text();
                repeated += text.len();
                match notes.last_mut().filter(|last| notes_fit(last, &text)) {
                    Some(last) => {
                        last.push(' ');
                        last.push_str(&text);
                    }
                    None => notes.push(text),
                }
            }
            bytes -= size;
            below += 1;
        }
        notes[0] = Title { ledger: self.number, ticket: self.ticket, below, name, request }.text();
        let puts = notes.into_iter().map(note).chain([put]).collect();
        // Only what an earlier page repeated may be forgotten: another node may win this number.
        (OperationId { session: self.session, sequence: number }, self.below, Command::Write { puts, atomic: false })
    }
}

/// Whether `text` fits into the note `last`. The first note is empty until the end, and takes none.
fn notes_fit(last: &str, text: &str) -> bool {
    !last.is_empty() && last.len() + 1 + text.len() <= KEY_MAX
}
