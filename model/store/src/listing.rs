//! Answers whose records stay in the store until the client takes them.
//!
//! Such an answer has empty lists of records, and a [`Listing`] for each: one for each range and
//! each deletion, in the order of the operations. So it costs a page of memory, whatever its size.

use super::Mvcc;
use super::draft::Draft;
use super::error::Error;
use super::keyspace::Keyspace;
use super::permission::{Caller, Required};
use super::range::{Range, RangeResponse};
use super::record::{KeyRange, Position, Record, Revision};
use super::request::{Read, Response, Returned};
use super::txn::{Operation, OperationResponse, Txn, TxnResponse};
use std::cell::Cell;
use std::sync::Arc;

/// Records that are read page by page. A clone goes on from the same place.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    /// The number of records that are left.
    left: usize,
    /// They are the last of these, unless they are `stored`.
    listed: Option<Arc<Vec<Record>>>,
    stored: Option<Box<Stored>>,
}

#[derive(Clone, Debug)]
struct Stored {
    keyspace: Keyspace,
    /// It begins with the next key.
    range: Range,
    until: Position,
}

impl From<Vec<Record>> for Listing {
    fn from(records: Vec<Record>) -> Listing {
        Listing { left: records.len(), listed: (!records.is_empty()).then(|| Arc::new(records)), stored: None }
    }
}

impl Listing {
    /// The number of records that are left.
    pub fn left(&self) -> usize {
        self.left
    }

    /// The memory that [`Listing::sort`] takes, in bytes.
    pub fn sort_bytes(&self) -> usize {
        let is_unsorted = self.stored.as_ref().is_some_and(|stored| !stored.range.is_in_key_order());
        if is_unsorted { 2 * self.left * size_of::<Record>() } else { 0 }
    }

    /// Reads all records at once, if they are not wanted in the order of their keys. The first page
    /// does that otherwise.
    pub fn sort(&mut self) {
        if let Some(stored) = self.stored.take_if(|stored| !stored.range.is_in_key_order()) {
            let found = stored.keyspace.scan_until(&stored.range.keys, stored.until, || ()).filter(Record::exists);
            *self = stored.range.select(0, found.map(Ok), None).unwrap_or_default().records.into();
        }
    }

    /// The next records, or `None` at the end. A page may be empty: it ends after `visits` keys and
    /// old records.
    pub fn next_page(&mut self, visits: usize) -> Option<Vec<Record>> {
        self.sort();
        if self.left == 0 {
            return None;
        }
        let (page, is_last) = match (&self.listed, &mut self.stored) {
            (Some(all), _) => (all[all.len() - self.left..].iter().take(visits).cloned().collect(), false),
            (None, stored) => stored.as_mut()?.next_page(visits, self.left)?,
        };
        self.left = if is_last { 0 } else { self.left - page.len() };
        Some(page)
    }
}

impl Stored {
    /// Also returns whether the page is the last.
    fn next_page(&mut self, visits: usize, most: usize) -> Option<(Vec<Record>, bool)> {
        let keys = self.range.keys.clone();
        let visited = Cell::new(0);
        let mut page = Vec::new();
        let visit = || visited.set(visited.get() + 1);
        let mut found = self.keyspace.scan_until(&keys, self.until, visit);
        let mut record = found.next()?;
        loop {
            visit();
            if record.exists() && self.range.passes_filters(&record) {
                page.push(if self.range.keys_only { Record { value: Default::default(), ..record } } else { record });
            }
            let Some(next) = found.next().filter(|_| page.len() < most) else { return Some((page, true)) };
            if visited.get() >= visits {
                self.range.keys.key = next.key;
                return Some((page, false));
            }
            record = next;
        }
    }
}

impl TxnResponse {
    /// Drops the records, which [`Mvcc::expand`] finds again.
    pub(super) fn abridge(&mut self) {
        for response in &mut self.responses {
            match response {
                OperationResponse::Range(RangeResponse { records, .. })
                | OperationResponse::Delete { previous: records, .. } => *records = Vec::new(),
                OperationResponse::Put { previous, .. } => *previous = None,
                OperationResponse::Txn(nested) => nested.abridge(),
            }
        }
    }
}

/// Goes through the operations of a transaction that was done.
struct Expansion<'a> {
    store: &'a Mvcc,
    /// The number of records that the operations so far have written.
    writes: u32,
    listings: Vec<Listing>,
}

impl Expansion<'_> {
    /// The last record that an operation has seen, whose response has `revision`.
    fn until(&self, revision: Revision, has_written: bool) -> Position {
        match self.writes.checked_sub(1) {
            Some(index) => Position { revision, index },
            None => Position::last_of(revision - Revision::from(has_written)),
        }
    }

    fn list(&mut self, range: Range, until: Position, left: usize) {
        let stored = (left > 0).then(|| Box::new(Stored { keyspace: self.store.keyspace.clone(), range, until }));
        self.listings.push(Listing { left, listed: None, stored });
    }

    fn range(&mut self, range: &Range, response: &mut RangeResponse) -> Result<(), Error> {
        let until = match range.revision {
            ..=0 => self.until(response.revision, false),
            revision => self.store.check_revision(revision).map(|()| Position::last_of(revision))?,
        };
        let keyspace = &self.store.keyspace;
        let limit = range.most();
        let count = keyspace.count(&range.keys, until);
        let found = match (range.count_only, range.has_filter()) {
            (true, _) => 0,
            (false, false) => count,
            (false, true) => {
                let found = keyspace.scan_until(&range.keys, until, || ());
                found.filter(|it| it.exists() && range.passes_filters(it)).take(limit.saturating_add(1)).count()
            }
        };
        (response.count, response.more) = (count as i64, found > limit);
        self.list(range.clone(), until, found.min(limit));
        Ok(())
    }

    fn txn(&mut self, txn: &Txn, response: &mut TxnResponse) -> Result<(), Error> {
        let operations = if response.succeeded { &txn.success } else { &txn.failure };
        // A session may have kept the response to another request.
        if operations.len() != response.responses.len() {
            return Err(Error::IdempotencyKeyReused);
        }
        for step in operations.iter().zip(&mut response.responses) {
            match step {
                (Operation::Range(range), OperationResponse::Range(response)) => self.range(range, response)?,
                (Operation::Put(put), OperationResponse::Put { revision, previous }) => {
                    let keys = KeyRange::one(put.key.clone());
                    let until = self.until(*revision, true);
                    let before = put.previous.then(|| self.store.keyspace.scan_until(&keys, until, || ()).next());
                    *previous = before.flatten().filter(Record::exists).map(Box::new);
                    self.writes += 1;
                }
                (Operation::Delete(delete), OperationResponse::Delete { revision, deleted, .. }) => {
                    let shown = if delete.previous { *deleted as usize } else { 0 };
                    self.list(Range::of(delete.keys.clone()), self.until(*revision, true), shown);
                    self.writes += *deleted as u32;
                }
                (Operation::Txn(nested), OperationResponse::Txn(response)) => self.txn(nested, response)?,
                _ => return Err(Error::IdempotencyKeyReused),
            }
        }
        Ok(())
    }
}

impl Mvcc {
    fn expansion(&self) -> Expansion<'_> {
        Expansion { store: self, writes: 0, listings: Vec::new() }
    }

    /// The number of present keys in `keys`, whoever asks.
    #[doc(hidden)]
    pub fn count(&self, keys: &KeyRange) -> usize {
        self.keyspace.count(keys, Position::last_of(self.revision()))
    }

    /// [`Mvcc::read`], or `None` if that takes more than `visits` keys and old records.
    #[doc(hidden)]
    pub fn read_bounded(&self, caller: &Caller, read: &Read, visits: usize) -> Option<Returned> {
        Some(self.answer(caller, read, Draft::for_bounded_read(self, visits)))
            .filter(|it| it.result != Err(Error::TooManyKeys))
    }

    /// [`Mvcc::read`] with listings in place of records, and for an answer of any size.
    #[doc(hidden)]
    pub fn read_lazily(&self, caller: &Caller, read: &Read) -> (Returned, Vec<Listing>) {
        let mut returned = self.answer(caller, read, Draft::for_outline(self));
        let mut expansion = self.expansion();
        let expanded = match (read, &mut returned.result) {
            (Read::Range(range), Ok(Response::Range(response))) => expansion.range(range, response),
            (Read::Txn(txn), Ok(Response::Txn(response))) => expansion.txn(txn, response),
            _ => Ok(()),
        };
        (Returned { result: expanded.and(returned.result), ..returned }, expansion.listings)
    }

    /// Finds the records that a [`Response::Abridged`] to `txn` lacks, if `caller` is allowed them
    /// in this state. `revision` is that of the reply, and must not be compacted.
    #[doc(hidden)]
    pub fn expand(
        &self,
        caller: &Caller,
        (txn, revision): (&Txn, Revision),
        response: &mut TxnResponse,
    ) -> Result<Vec<Listing>, Error> {
        let mut required = txn.required();
        // A lease may have ended since, and no record depends on it.
        required.retain(|required| !matches!(required, Required::Lease(_)));
        required.extend(txn.required_for_previous());
        self.authorize_all(caller, &required)?;
        self.check_revision(revision)?;
        let mut expansion = self.expansion();
        expansion.txn(txn, response)?;
        Ok(expansion.listings)
    }
}
