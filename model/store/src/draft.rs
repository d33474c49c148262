//! Evaluates a request without changing the store.
//!
//! A [`RequestEvaluator`] collects the writes of a request, and its reads see those writes on top
//! of the store. The result is a list of records whose commit cannot fail. A request is therefore
//! applied completely or not at all, whichever error it runs into.

use super::error::Error;
use super::keyspace::merge_by_key;
use super::limits::{ANSWER_BYTES_MAX, KEYS_MAX, REPLY_BYTES_MAX};
use super::range::{Range, RangeResponse};
use super::record::{KeyRange, LeaseId, Position, Record, Revision};
use super::request::Response;
use super::txn::{Compare, Delete, Operation, OperationResponse, Put, Txn, TxnResponse};
use super::{Bytes, Mvcc};
use paxos_consensus::kv::VERSION_MAX;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

/// Limits the work of one write request, from feature level 3 on. The request may examine
/// [`KEYS_MAX`] keys, plus this factor times the number of keys in the store. So deleting any one
/// range is always allowed, but thousands of range deletions in one request cannot stall the
/// replica.
const SCAN_BUDGET_PER_STORED_KEY: usize = 4;

/// The kind of request that a draft evaluates, which determines the limits that apply.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EvaluationMode {
    /// The request fails if it examines too many keys or if its reply is too large. This mode is
    /// used for writes below feature level 3, and also by [`RequestEvaluator::for_bounded_read`].
    Write,
    /// A write from feature level 3 on. If the reply is too large or its ranges visit too many
    /// keys, the write succeeds and the reply omits the records.
    WriteAnySize,
    /// A read that may visit any number of keys.
    Read,
    /// A read whose response leaves the record lists empty. [`super::listing`] fetches the records
    /// later, page by page.
    PagedRead,
}

/// The uncommitted writes of one request, layered over the store.
pub(super) struct RequestEvaluator<'a> {
    store: &'a Mvcc,
    /// The records written so far, in order.
    pub(super) records: Vec<Record>,
    /// Maps each written key to the index of its latest record in `records`. The map is updated
    /// lazily, before each operation, and covers only the first `indexed` records. This saves work
    /// when a request's last operation deletes many keys.
    written: BTreeMap<Bytes, usize>,
    indexed: usize,
    /// The net change that the writes make to each lease's number of keys.
    lease_key_changes: BTreeMap<LeaseId, isize>,
    mode: EvaluationMode,
    /// How many more records the request may examine, counting both current keys and their older
    /// revisions.
    keys_left: Cell<usize>,
    /// The number of keys that the transaction's range reads may still examine, in the mode
    /// [`EvaluationMode::WriteAnySize`]. `None` once the limit is exceeded; later range reads are
    /// then skipped, and the reply omits the records.
    range_keys_left: Option<usize>,
    /// The size of the records in the responses so far, in bytes.
    reply_bytes: usize,
    /// The limit for `reply_bytes`.
    reply_bytes_max: usize,
}

/// The branch of a transaction that its compares have selected.
struct ChosenBranch<'t> {
    succeeded: bool,
    operations: &'t [Operation],
    /// The selected branch of each nested transaction in `operations`.
    nested: Vec<ChosenBranch<'t>>,
}

impl ChosenBranch<'_> {
    /// Calls `check` for each operation that will be executed, in order.
    fn check_each_operation(&self, check: &impl Fn(&Operation) -> Result<(), Error>) -> Result<(), Error> {
        let mut nested = self.nested.iter();
        self.operations.iter().try_for_each(|operation| match operation {
            Operation::Txn(_) => nested.next().map_or(Ok(()), |nested| nested.check_each_operation(check)),
            Operation::Range(_) | Operation::Put(_) | Operation::Delete(_) => check(operation),
        })
    }
}

/// Returns a key's new record after a put of `value`. The parameter `present` is the key's current
/// record.
pub(super) fn record_after_put(present: &Record, value: Bytes, lease: LeaseId, revision: Revision, ver: u64) -> Record {
    let create_revision = if present.exists() { present.create_revision } else { revision };
    let key = present.key.clone();
    let version = present.version.saturating_add(1);
    Record { key, value, create_revision, mod_revision: revision, version, lease, ver }
}

/// Returns the record that marks `key` as deleted.
pub(super) fn deletion_record(key: Bytes, revision: Revision, ver: u64) -> Record {
    Record { key, mod_revision: revision, ver, ..Record::default() }
}

/// Returns a key's next version in the HTTP API ([`Record::ver`]), for a write that does not
/// specify a version. The result is capped at [`VERSION_MAX`], so that a write through etcd's API,
/// which does not know this version, never fails on an overflow.
pub(super) fn next_http_key_version(present: &Record) -> u64 {
    present.ver.saturating_add(1).min(VERSION_MAX)
}

impl<'a> RequestEvaluator<'a> {
    /// Creates a draft for a write request that is being applied from the log.
    pub(super) fn for_write(store: &'a Mvcc) -> RequestEvaluator<'a> {
        let (mode, more_keys) = match store.hard_request_limits() {
            Some(_) => {
                (EvaluationMode::WriteAnySize, SCAN_BUDGET_PER_STORED_KEY * store.keyspace.key_count_upper_bound())
            }
            None => (EvaluationMode::Write, 0),
        };
        let keys_left = (KEYS_MAX + more_keys).into();
        RequestEvaluator {
            store,
            records: Vec::new(),
            written: BTreeMap::new(),
            indexed: 0,
            lease_key_changes: BTreeMap::new(),
            mode,
            keys_left,
            range_keys_left: Some(KEYS_MAX),
            reply_bytes: 0,
            reply_bytes_max: REPLY_BYTES_MAX,
        }
    }

    /// Creates a draft for a read without a limit on visited keys. Such a read runs on a clone of
    /// the store, so it delays no other request.
    pub(super) fn for_read(store: &'a Mvcc) -> RequestEvaluator<'a> {
        RequestEvaluator { mode: EvaluationMode::Read, ..RequestEvaluator::for_bounded_read(store, usize::MAX) }
    }

    /// Creates a draft for a read that fails if it examines too many records. `visits` is the
    /// limit, and counts both current keys and their older revisions.
    pub(super) fn for_bounded_read(store: &'a Mvcc, visits: usize) -> RequestEvaluator<'a> {
        let keys_left = visits.into();
        RequestEvaluator {
            mode: EvaluationMode::Write,
            keys_left,
            reply_bytes_max: ANSWER_BYTES_MAX,
            ..RequestEvaluator::for_write(store)
        }
    }

    pub(super) fn for_paged_read(store: &'a Mvcc) -> RequestEvaluator<'a> {
        RequestEvaluator { mode: EvaluationMode::PagedRead, ..RequestEvaluator::for_read(store) }
    }

    /// Converts the `response` of a transaction to a [`Response`]. If its records are too large, or
    /// its range reads visited too many keys, removes the records and returns
    /// [`Response::Abridged`].
    pub(super) fn build_bounded_response(&self, mut response: TxnResponse) -> Response {
        if self.reply_bytes <= self.reply_bytes_max && self.range_keys_left.is_some() {
            return Response::Txn(response);
        }
        response.drop_records();
        Response::Abridged(response)
    }

    /// Returns the revision that the store would have after the writes so far.
    fn revision_after_writes(&self) -> Revision {
        self.store.revision() + Revision::from(!self.records.is_empty())
    }

    fn push_record(&mut self, present: &Record, record: Record) {
        if record.lease != present.lease {
            *self.lease_key_changes.entry(present.lease).or_default() -= 1;
            *self.lease_key_changes.entry(record.lease).or_default() += 1;
        }
        self.records.push(record);
    }

    fn last_visible_position(&self, revision: Option<Revision>) -> Position {
        Position::last_in_revision(revision.unwrap_or(self.store.revision()))
    }

    /// Returns the records of the keys in `keys` that exist at `revision`. If `revision` is `None`,
    /// returns the current records, including this draft's uncommitted writes.
    fn scan<'s>(
        &'s self,
        keys: &'s KeyRange,
        revision: Option<Revision>,
    ) -> impl Iterator<Item = Result<Record, Error>> + 's {
        let visit = || self.keys_left.set(self.keys_left.get().saturating_sub(1));
        let stored = self.store.keyspace.scan_at_position(keys, self.last_visible_position(revision), visit);
        let uncommitted = self.written.range::<Bytes, _>((Included(&keys.key), Unbounded));
        let uncommitted = uncommitted.take_while(move |(key, _)| revision.is_none() && keys.contains(key));
        merge_by_key(stored, uncommitted.map(|(_, index)| self.records[*index].clone())).filter_map(|record| {
            let Some(left) = self.keys_left.get().checked_sub(1) else { return Some(Err(Error::TooManyKeys)) };
            self.keys_left.set(left);
            record.exists().then_some(Ok(record))
        })
    }

    /// Counts `records` towards the size of the reply.
    fn count_reply_bytes<'r>(&mut self, records: impl IntoIterator<Item = &'r Record>) -> Result<(), Error> {
        self.reply_bytes += records.into_iter().map(Record::size).sum::<usize>();
        let is_refused = self.reply_bytes > self.reply_bytes_max && self.mode != EvaluationMode::WriteAnySize;
        if is_refused { Err(Error::ReplyTooLarge(self.reply_bytes_max as u64)) } else { Ok(()) }
    }

    pub(super) fn execute_range(&mut self, range: &Range) -> Result<RangeResponse, Error> {
        let revision = Some(range.revision).filter(|revision| *revision > 0);
        revision.map_or(Ok(()), |revision| self.store.check_revision_is_readable(revision))?;
        let outline = RangeResponse { revision: self.revision_after_writes(), ..RangeResponse::default() };
        match (self.mode, self.range_keys_left) {
            (EvaluationMode::PagedRead, _) | (_, None) => Ok(outline),
            (EvaluationMode::WriteAnySize, Some(left)) => {
                let other_keys_left = self.keys_left.replace(left);
                let found = self.read_range(range, revision).ok();
                let left = self.keys_left.replace(other_keys_left);
                self.range_keys_left = found.is_some().then_some(left);
                Ok(found.unwrap_or(outline))
            }
            (EvaluationMode::Write | EvaluationMode::Read, _) => self.read_range(range, revision),
        }
    }

    fn read_range(&mut self, range: &Range, revision: Option<Revision>) -> Result<RangeResponse, Error> {
        // Only a read may count the keys separately and stop its scan early. A write must scan them
        // all: each key counts towards its limit on visited keys, and its own earlier operations
        // may have added or deleted keys.
        let count = (self.mode == EvaluationMode::Read && range.can_stop_scan_early())
            .then(|| self.store.keyspace.count_keys_at_position(&range.keys, self.last_visible_position(revision)));
        let response = range.build_response(self.revision_after_writes(), self.scan(&range.keys, revision), count)?;
        self.count_reply_bytes(&response.records)?;
        Ok(response)
    }

    fn compare_holds(&self, compare: &Compare) -> Result<bool, Error> {
        let mut is_empty = true;
        for record in self.scan(&compare.keys, None) {
            is_empty = false;
            if !compare.holds_for(&record?) {
                return Ok(false);
            }
        }
        Ok(!is_empty || compare.holds_for(&Record::default()))
    }

    fn choose_branch<'t>(&self, txn: &'t Txn) -> Result<ChosenBranch<'t>, Error> {
        let mut succeeded = true;
        for compare in &txn.compares {
            succeeded = succeeded && self.compare_holds(compare)?;
        }
        let operations = if succeeded { &txn.success } else { &txn.failure };
        let nested = operations.iter().filter_map(|operation| match operation {
            Operation::Txn(nested) => Some(self.choose_branch(nested)),
            Operation::Range(_) | Operation::Put(_) | Operation::Delete(_) => None,
        });
        Ok(ChosenBranch { succeeded, operations, nested: nested.collect::<Result<_, _>>()? })
    }

    /// Evaluates a validated transaction. If the transaction has several errors, returns the error
    /// that etcd would return.
    pub(super) fn execute_txn(&mut self, txn: &Txn) -> Result<TxnResponse, Error> {
        let chosen = self.choose_branch(txn)?;
        let store = self.store;
        chosen.check_each_operation(&|operation| match operation {
            Operation::Put(put) if (put.ignore_value || put.ignore_lease) && !store.get(&put.key).exists() => {
                Err(Error::KeyNotFound)
            }
            Operation::Put(put) if put.lease != 0 && store.lease(put.lease).is_none() => Err(Error::LeaseNotFound),
            _ => Ok(()),
        })?;
        chosen.check_each_operation(&|operation| match operation {
            Operation::Range(range) if range.revision != 0 => store.check_revision_is_readable(range.revision),
            _ => Ok(()),
        })?;
        self.execute_branch(&chosen)
    }

    fn execute_branch(&mut self, chosen: &ChosenBranch<'_>) -> Result<TxnResponse, Error> {
        let mut responses = Vec::with_capacity(chosen.operations.len());
        let mut nested = chosen.nested.iter();
        for operation in chosen.operations {
            let unindexed = self.records.iter().enumerate().skip(self.indexed);
            self.written.extend(unindexed.map(|(index, record)| (record.key.clone(), index)));
            self.indexed = self.records.len();
            responses.extend(match operation {
                Operation::Range(range) => Some(OperationResponse::Range(self.execute_range(range)?)),
                Operation::Put(put) => Some(self.execute_put(put)?),
                Operation::Delete(delete) => Some(self.execute_delete(delete)?),
                Operation::Txn(_) => {
                    nested.next().map(|it| self.execute_branch(it)).transpose()?.map(OperationResponse::Txn)
                }
            });
        }
        Ok(TxnResponse { succeeded: chosen.succeeded, responses })
    }

    fn execute_put(&mut self, put: &Put) -> Result<OperationResponse, Error> {
        let present = match self.written.get(&put.key) {
            Some(index) => self.records[*index].clone(),
            None => self.store.get(&put.key),
        };
        // An earlier operation of this transaction may have deleted the key. etcd panics in this
        // case.
        if (put.ignore_value || put.ignore_lease) && !present.exists() {
            return Err(Error::KeyNotFound);
        }
        let value = if put.ignore_value { &present.value } else { &put.value };
        let lease = if put.ignore_lease { present.lease } else { put.lease };
        if lease != present.lease && lease != 0 {
            self.store.check_lease_capacity(lease, self.lease_key_changes.get(&lease).copied().unwrap_or(0))?;
        }
        let revision = self.store.revision() + 1;
        self.push_record(
            &present,
            record_after_put(&present, value.clone(), lease, revision, next_http_key_version(&present)),
        );
        let previous = Some(present).filter(|present| put.previous && present.exists());
        self.count_reply_bytes(&previous)?;
        Ok(OperationResponse::Put { revision, previous: previous.map(Box::new) })
    }

    fn execute_delete(&mut self, delete: &Delete) -> Result<OperationResponse, Error> {
        let mut previous = self.scan(&delete.keys, None).collect::<Result<Vec<_>, _>>()?;
        for record in &previous {
            self.push_record(
                record,
                deletion_record(record.key.clone(), self.store.revision() + 1, next_http_key_version(record)),
            );
        }
        let deleted = previous.len() as i64;
        if !delete.previous {
            previous = Vec::new();
        }
        self.count_reply_bytes(&previous)?;
        Ok(OperationResponse::Delete { revision: self.revision_after_writes(), deleted, previous })
    }
}
