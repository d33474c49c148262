//! Streams the records of a large answer from the store, page by page.
//!
//! The record lists in such an answer are empty. Instead it comes with one [`Listing`] for each
//! range and each deletion, in the order of the operations. The answer therefore needs memory for
//! only one page, whatever its size.

use super::Mvcc;
use super::draft::RequestEvaluator;
use super::error::Error;
use super::keyspace::Keyspace;
use super::permission::{Caller, Required};
use super::range::{Range, RangeResponse};
use super::record::{KeyRange, Position, Record, Revision};
use super::request::{Read, Response, Returned};
use super::txn::{Operation, OperationResponse, Txn, TxnResponse};
use std::cell::Cell;
use std::sync::Arc;

/// A list of records that is read page by page. A clone continues from the same position.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    /// The number of records that remain to be read.
    left: usize,
    /// All records of the result, if they have been loaded into memory. The field `left` says how
    /// many at the end of this list are still unread.
    loaded_records: Option<Arc<Vec<Record>>>,
    /// The scan that will produce the records, if they have not been loaded into memory.
    pending_scan: Option<Box<PendingScan>>,
}

/// A range scan that has more records to return. It reads from its own clone of the keyspace, so
/// later writes do not affect it.
#[derive(Clone, Debug)]
struct PendingScan {
    keyspace: Keyspace,
    /// The remaining range, which begins with the next key to read.
    range: Range,
    until: Position,
}

impl From<Vec<Record>> for Listing {
    fn from(records: Vec<Record>) -> Listing {
        Listing {
            left: records.len(),
            loaded_records: (!records.is_empty()).then(|| Arc::new(records)),
            pending_scan: None,
        }
    }
}

impl Listing {
    /// Returns the number of records that remain to be read.
    pub fn remaining_records(&self) -> usize {
        self.left
    }

    /// Returns the memory that [`Listing::load_and_sort_if_needed`] will need, in bytes.
    pub fn sort_memory_bytes(&self) -> usize {
        let is_unsorted = self.pending_scan.as_ref().is_some_and(|pending_scan| !pending_scan.range.is_in_key_order());
        if is_unsorted { 2 * self.left * size_of::<Record>() } else { 0 }
    }

    /// Loads and sorts all records, if the range asks for an order other than ascending keys.
    /// [`Listing::next_page`] does this itself if it has not been done.
    pub fn load_and_sort_if_needed(&mut self) {
        if let Some(pending_scan) = self.pending_scan.take_if(|pending_scan| !pending_scan.range.is_in_key_order()) {
            let found = pending_scan
                .keyspace
                .scan_at_position(&pending_scan.range.keys, pending_scan.until, || ())
                .filter(Record::exists);
            *self = pending_scan.range.build_response(0, found.map(Ok), None).unwrap_or_default().records.into();
        }
    }

    /// Returns the next page of records, or `None` at the end.
    ///
    /// `visits` bounds the work for one page: it is the number of records, current or historical,
    /// after which the scan pauses. A page can therefore be empty although more pages follow.
    pub fn next_page(&mut self, visits: usize) -> Option<Vec<Record>> {
        self.load_and_sort_if_needed();
        if self.left == 0 {
            return None;
        }
        let ListingPage { records: page, is_last } = match (&self.loaded_records, &mut self.pending_scan) {
            (Some(all), _) => ListingPage {
                records: all[all.len() - self.left..].iter().take(visits).cloned().collect(),
                is_last: false,
            },
            (None, pending_scan) => pending_scan.as_mut()?.next_page(visits, self.left)?,
        };
        self.left = if is_last { 0 } else { self.left - page.len() };
        Some(page)
    }
}

/// One page of a listing.
struct ListingPage {
    records: Vec<Record>,
    is_last: bool,
}

impl PendingScan {
    /// Returns the next page of at most `result_records_max` records.
    fn next_page(&mut self, visits: usize, result_records_max: usize) -> Option<ListingPage> {
        let keys = self.range.keys.clone();
        let visited = Cell::new(0);
        let mut page = Vec::new();
        let visit = || visited.set(visited.get() + 1);
        let mut found = self.keyspace.scan_at_position(&keys, self.until, visit);
        let mut record = found.next()?;
        loop {
            visit();
            if record.exists() && self.range.passes_filters(&record) {
                page.push(if self.range.keys_only { Record { value: Default::default(), ..record } } else { record });
            }
            let Some(next) = found.next().filter(|_| page.len() < result_records_max) else {
                return Some(ListingPage { records: page, is_last: true });
            };
            if visited.get() >= visits {
                self.range.keys.key = next.key;
                return Some(ListingPage { records: page, is_last: false });
            }
            record = next;
        }
    }
}

impl TxnResponse {
    /// Removes all key-value records from the response. [`Mvcc::read_omitted_records`] can later
    /// read them again from the store's history.
    pub(super) fn drop_records(&mut self) {
        for response in &mut self.responses {
            match response {
                OperationResponse::Range(RangeResponse { records, .. })
                | OperationResponse::Delete { previous: records, .. } => *records = Vec::new(),
                OperationResponse::Put { previous, .. } => *previous = None,
                OperationResponse::Txn(nested) => nested.drop_records(),
            }
        }
    }
}

/// Walks the operations of an executed transaction, and creates a [`Listing`] for each list of
/// records that its response omits.
struct ListingBuilder<'a> {
    store: &'a Mvcc,
    /// The number of records that the operations so far have written.
    writes: u32,
    listings: Vec<Listing>,
}

impl ListingBuilder<'_> {
    /// Returns the position in the store's history of the newest write that was visible to the
    /// operation being processed.
    ///
    /// `revision` is the revision in that operation's response. `has_written` is true for a put or
    /// a deletion, in which case `revision` already includes the operation's own write.
    fn last_visible_position(&self, revision: Revision, has_written: bool) -> Position {
        match self.writes.checked_sub(1) {
            Some(index) => Position { revision, index },
            None => Position::last_in_revision(revision - Revision::from(has_written)),
        }
    }

    fn add_listing(&mut self, range: Range, until: Position, left: usize) {
        let pending_scan =
            (left > 0).then(|| Box::new(PendingScan { keyspace: self.store.keyspace.clone(), range, until }));
        self.listings.push(Listing { left, loaded_records: None, pending_scan });
    }

    fn add_range_listing(&mut self, range: &Range, response: &mut RangeResponse) -> Result<(), Error> {
        let until = match range.revision {
            ..=0 => self.last_visible_position(response.revision, false),
            revision => {
                self.store.check_revision_is_readable(revision).map(|()| Position::last_in_revision(revision))?
            }
        };
        let keyspace = &self.store.keyspace;
        let limit = range.result_records_max();
        let count = keyspace.count_keys_at_position(&range.keys, until);
        let found = match (range.count_only, range.has_filter()) {
            (true, _) => 0,
            (false, false) => count,
            (false, true) => {
                let found = keyspace.scan_at_position(&range.keys, until, || ());
                found
                    .filter(|record| record.exists() && range.passes_filters(record))
                    .take(limit.saturating_add(1))
                    .count()
            }
        };
        response.count = count as i64;
        response.more = found > limit;
        self.add_listing(range.clone(), until, found.min(limit));
        Ok(())
    }

    fn add_txn_listings(&mut self, txn: &Txn, response: &mut TxnResponse) -> Result<(), Error> {
        let operations = if response.succeeded { &txn.success } else { &txn.failure };
        // The response may belong to a different transaction: if a client retries with a changed
        // request, its session returns the cached response to the original one.
        if operations.len() != response.responses.len() {
            return Err(Error::IdempotencyKeyReused);
        }
        for step in operations.iter().zip(&mut response.responses) {
            match step {
                (Operation::Range(range), OperationResponse::Range(response)) => {
                    self.add_range_listing(range, response)?
                }
                (Operation::Put(put), OperationResponse::Put { revision, previous }) => {
                    let keys = KeyRange::one(put.key.clone());
                    let until = self.last_visible_position(*revision, true);
                    let before = put.previous.then(|| self.store.keyspace.scan_at_position(&keys, until, || ()).next());
                    *previous = before.flatten().filter(Record::exists).map(Box::new);
                    self.writes += 1;
                }
                (Operation::Delete(delete), OperationResponse::Delete { revision, deleted, .. }) => {
                    let shown = if delete.previous { *deleted as usize } else { 0 };
                    self.add_listing(
                        Range::of(delete.keys.clone()),
                        self.last_visible_position(*revision, true),
                        shown,
                    );
                    self.writes += *deleted as u32;
                }
                (Operation::Txn(nested), OperationResponse::Txn(response)) => {
                    self.add_txn_listings(nested, response)?
                }
                _ => return Err(Error::IdempotencyKeyReused),
            }
        }
        Ok(())
    }
}

impl Mvcc {
    fn listing_builder(&self) -> ListingBuilder<'_> {
        ListingBuilder { store: self, writes: 0, listings: Vec::new() }
    }

    /// Counts the current keys in `keys`, without checking permissions.
    pub fn count(&self, keys: &KeyRange) -> usize {
        self.keyspace.count_keys_at_position(keys, Position::last_in_revision(self.revision()))
    }

    /// Like [`Mvcc::read`], but gives up and returns `None` if the read is too expensive. `visits`
    /// is the maximum number of records, current or historical, that the read may examine.
    pub fn read_with_visit_limit(&self, caller: &Caller, read: &Read, visits: usize) -> Option<Returned> {
        Some(self.answer_read_with_evaluator(caller, read, RequestEvaluator::for_bounded_read(self, visits)))
            .filter(|returned| returned.result != Err(Error::TooManyKeys))
    }

    /// Like [`Mvcc::read`], but leaves the record lists in the response empty, and returns a
    /// [`Listing`] for each, which reads the records page by page. The result may therefore have
    /// any size.
    pub fn read_with_paged_listings(&self, caller: &Caller, read: &Read) -> (Returned, Vec<Listing>) {
        let mut returned = self.answer_read_with_evaluator(caller, read, RequestEvaluator::for_paged_read(self));
        let mut listing_builder = self.listing_builder();
        let expanded = match (read, &mut returned.result) {
            (Read::Range(range), Ok(Response::Range(response))) => listing_builder.add_range_listing(range, response),
            (Read::Txn(txn), Ok(Response::Txn(response))) => listing_builder.add_txn_listings(txn, response),
            _ => Ok(()),
        };
        (Returned { result: expanded.and(returned.result), ..returned }, listing_builder.listings)
    }

    /// Reads from the store's history the records that were left out of `response`, the result of
    /// `txn`, because they were too large: see [`Response::Abridged`].
    ///
    /// First checks that `caller` still has the necessary permissions. `revision` is the revision
    /// of the response. The call fails if that revision has been compacted.
    pub fn read_omitted_records(
        &self,
        caller: &Caller,
        txn: &Txn,
        revision: Revision,
        response: &mut TxnResponse,
    ) -> Result<Vec<Listing>, Error> {
        let mut required = txn.required_permissions();
        // Skip the permission checks on leases. A lease may have expired since the transaction, and
        // the records do not depend on it.
        required.retain(|required| !matches!(required, Required::Lease(_)));
        required.extend(txn.permissions_for_previous_records());
        self.check_all_permissions(caller, &required)?;
        self.check_revision_is_readable(revision)?;
        let mut listing_builder = self.listing_builder();
        listing_builder.add_txn_listings(txn, response)?;
        Ok(listing_builder.listings)
    }
}
