//! Evaluates a request without changing the store.
//!
//! A [`Draft`] reads the store through its own writes, and yields the records to commit. Committing
//! them cannot fail. So a request is applied whole or not at all, whatever is wrong with it.

use super::error::Error;
use super::keyspace::overlay;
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

/// From feature level 3 on, a write may visit each key of the store this often. So one deletion is
/// never too large, and thousands in one request cannot stop the replica.
const VISITS_PER_KEY: usize = 4;

/// What a draft does with the records that it finds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// It counts each key that it visits.
    Write,
    /// The same, and leaves them out of a reply that is too large, or whose ranges are.
    WriteAnySize,
    Read,
    /// It finds none for ranges: see [`super::listing`].
    Outline,
}

/// The writes of one request, above the store.
pub(super) struct Draft<'a> {
    store: &'a Mvcc,
    /// The writes in their order.
    pub(super) records: Vec<Record>,
    /// For each key, its last write among the first `indexed` records. The last operation of a
    /// request may delete a million keys, and nothing reads after it.
    written: BTreeMap<Bytes, usize>,
    indexed: usize,
    /// For each lease, how many keys the writes add to it, less those that they take from it.
    added: BTreeMap<LeaseId, isize>,
    purpose: Purpose,
    /// How many keys, and old records of keys, may still be visited.
    keys_left: Cell<usize>,
    /// The same for the ranges of a write of any size. `None` once they have needed more: all nodes
    /// would wait for what only one of them sends.
    range_keys_left: Option<usize>,
    /// The size of the records in the responses so far, and its limit.
    bytes: (usize, usize),
}

/// A transaction with the branches that its compares select.
struct ChosenBranch<'t> {
    succeeded: bool,
    operations: &'t [Operation],
    /// One for each nested transaction among the operations.
    nested: Vec<ChosenBranch<'t>>,
}

impl ChosenBranch<'_> {
    /// Calls `check` for each operation that will be done, in order.
    fn each(&self, check: &impl Fn(&Operation) -> Result<(), Error>) -> Result<(), Error> {
        let mut nested = self.nested.iter();
        self.operations.iter().try_for_each(|operation| match operation {
            Operation::Txn(_) => nested.next().map_or(Ok(()), |nested| nested.each(check)),
            Operation::Range(_) | Operation::Put(_) | Operation::Delete(_) => check(operation),
        })
    }
}

/// The record that a write of `value` with this `ver` makes of `present`.
pub(super) fn written(present: &Record, value: Bytes, lease: LeaseId, revision: Revision, ver: u64) -> Record {
    let create_revision = if present.exists() { present.create_revision } else { revision };
    let key = present.key.clone();
    let version = present.version.saturating_add(1);
    Record { key, value, create_revision, mod_revision: revision, version, lease, ver }
}

/// The record of a deletion.
pub(super) fn deletion(key: Bytes, revision: Revision, ver: u64) -> Record {
    Record { key, mod_revision: revision, ver, ..Record::default() }
}

/// The `ver` of a write that names none. The highest one stays: etcd's writes cannot fail for it.
pub(super) fn next_ver(present: &Record) -> u64 {
    present.ver.saturating_add(1).min(VERSION_MAX)
}

impl<'a> Draft<'a> {
    /// For a request in the log.
    pub(super) fn for_write(store: &'a Mvcc) -> Draft<'a> {
        let (records, written, added) = Default::default();
        let (purpose, more_keys) = match store.ceiling() {
            Some(_) => (Purpose::WriteAnySize, VISITS_PER_KEY * store.keyspace.keys()),
            None => (Purpose::Write, 0),
        };
        let keys_left = (KEYS_MAX + more_keys).into();
        let bytes = (0, REPLY_BYTES_MAX);
        Draft { store, records, written, indexed: 0, added, purpose, keys_left, range_keys_left: Some(KEYS_MAX), bytes }
    }

    /// For a read, which runs on a clone of the store and so delays nobody.
    pub(super) fn for_read(store: &'a Mvcc) -> Draft<'a> {
        Draft { purpose: Purpose::Read, ..Draft::for_bounded_read(store, usize::MAX) }
    }

    /// For a read that must end soon.
    pub(super) fn for_bounded_read(store: &'a Mvcc, visits: usize) -> Draft<'a> {
        let keys_left = visits.into();
        let bytes = (0, ANSWER_BYTES_MAX);
        Draft { purpose: Purpose::Write, keys_left, bytes, ..Draft::for_write(store) }
    }

    pub(super) fn for_outline(store: &'a Mvcc) -> Draft<'a> {
        Draft { purpose: Purpose::Outline, ..Draft::for_read(store) }
    }

    /// The reply to the write that has made `response`.
    pub(super) fn reply(&self, mut response: TxnResponse) -> Response {
        if self.bytes.0 <= self.bytes.1 && self.range_keys_left.is_some() {
            return Response::Txn(response);
        }
        response.abridge();
        Response::Abridged(response)
    }

    /// The revision that the store has with the writes so far.
    fn revision(&self) -> Revision {
        self.store.revision() + Revision::from(!self.records.is_empty())
    }

    fn push(&mut self, present: &Record, record: Record) {
        if record.lease != present.lease {
            *self.added.entry(present.lease).or_default() -= 1;
            *self.added.entry(record.lease).or_default() += 1;
        }
        self.records.push(record);
    }

    fn until(&self, revision: Option<Revision>) -> Position {
        Position::last_of(revision.unwrap_or(self.store.revision()))
    }

    /// The existing keys of a range at `revision`, or with `None` after the writes so far.
    fn scan<'s>(
        &'s self,
        keys: &'s KeyRange,
        revision: Option<Revision>,
    ) -> impl Iterator<Item = Result<Record, Error>> + 's {
        let visit = || self.keys_left.set(self.keys_left.get().saturating_sub(1));
        let stored = self.store.keyspace.scan_until(keys, self.until(revision), visit);
        let own = self.written.range::<Bytes, _>((Included(&keys.key), Unbounded));
        let own = own.take_while(move |(key, _)| revision.is_none() && keys.contains(key));
        overlay(stored, own.map(|(_, index)| self.records[*index].clone())).filter_map(|record| {
            let Some(left) = self.keys_left.get().checked_sub(1) else { return Some(Err(Error::TooManyKeys)) };
            self.keys_left.set(left);
            record.exists().then_some(Ok(record))
        })
    }

    /// Counts `records` towards the size of the reply.
    fn count_reply_bytes<'r>(&mut self, records: impl IntoIterator<Item = &'r Record>) -> Result<(), Error> {
        let (bytes, most) = &mut self.bytes;
        *bytes += records.into_iter().map(Record::size).sum::<usize>();
        let is_refused = bytes > most && self.purpose != Purpose::WriteAnySize;
        if is_refused { Err(Error::ReplyTooLarge(*most as u64)) } else { Ok(()) }
    }

    pub(super) fn range(&mut self, range: &Range) -> Result<RangeResponse, Error> {
        let revision = Some(range.revision).filter(|revision| *revision > 0);
        revision.map_or(Ok(()), |revision| self.store.check_revision(revision))?;
        let outline = RangeResponse { revision: self.revision(), ..RangeResponse::default() };
        match (self.purpose, self.range_keys_left) {
            (Purpose::Outline, _) | (_, None) => Ok(outline),
            (Purpose::WriteAnySize, Some(left)) => {
                let others = self.keys_left.replace(left);
                let found = self.find(range, revision).ok();
                self.range_keys_left = Some(self.keys_left.replace(others)).filter(|_| found.is_some());
                Ok(found.unwrap_or(outline))
            }
            (Purpose::Write | Purpose::Read, _) => self.find(range, revision),
        }
    }

    fn find(&mut self, range: &Range, revision: Option<Revision>) -> Result<RangeResponse, Error> {
        // A write must count the keys that it visits, and may have changed them.
        let count = (self.purpose == Purpose::Read && range.stops_early())
            .then(|| self.store.keyspace.count(&range.keys, self.until(revision)));
        let response = range.select(self.revision(), self.scan(&range.keys, revision), count)?;
        self.count_reply_bytes(&response.records)?;
        Ok(response)
    }

    fn holds(&self, compare: &Compare) -> Result<bool, Error> {
        let mut is_empty = true;
        for record in self.scan(&compare.keys, None) {
            is_empty = false;
            if !compare.holds(&record?) {
                return Ok(false);
            }
        }
        Ok(!is_empty || compare.holds(&Record::default()))
    }

    fn choose<'t>(&self, txn: &'t Txn) -> Result<ChosenBranch<'t>, Error> {
        let mut succeeded = true;
        for compare in &txn.compares {
            succeeded = succeeded && self.holds(compare)?;
        }
        let operations = if succeeded { &txn.success } else { &txn.failure };
        let nested = operations.iter().filter_map(|operation| match operation {
            Operation::Txn(nested) => Some(self.choose(nested)),
            Operation::Range(_) | Operation::Put(_) | Operation::Delete(_) => None,
        });
        Ok(ChosenBranch { succeeded, operations, nested: nested.collect::<Result<_, _>>()? })
    }

    /// Evaluates a valid transaction. Of several mistakes, it reports the one that etcd does.
    pub(super) fn txn(&mut self, txn: &Txn) -> Result<TxnResponse, Error> {
        let chosen = self.choose(txn)?;
        let store = self.store;
        chosen.each(&|operation| match operation {
            Operation::Put(put) if (put.ignore_value || put.ignore_lease) && !store.get(&put.key).exists() => {
                Err(Error::KeyNotFound)
            }
            Operation::Put(put) if put.lease != 0 && store.lease(put.lease).is_none() => Err(Error::LeaseNotFound),
            _ => Ok(()),
        })?;
        chosen.each(&|operation| match operation {
            Operation::Range(range) if range.revision != 0 => store.check_revision(range.revision),
            _ => Ok(()),
        })?;
        self.perform(&chosen)
    }

    fn perform(&mut self, chosen: &ChosenBranch<'_>) -> Result<TxnResponse, Error> {
        let mut responses = Vec::with_capacity(chosen.operations.len());
        let mut nested = chosen.nested.iter();
        for operation in chosen.operations {
            let unindexed = self.records.iter().enumerate().skip(self.indexed);
            self.written.extend(unindexed.map(|(index, record)| (record.key.clone(), index)));
            self.indexed = self.records.len();
            responses.extend(match operation {
                Operation::Range(range) => Some(OperationResponse::Range(self.range(range)?)),
                Operation::Put(put) => Some(self.put(put)?),
                Operation::Delete(delete) => Some(self.delete(delete)?),
                Operation::Txn(_) => nested.next().map(|it| self.perform(it)).transpose()?.map(OperationResponse::Txn),
            });
        }
        Ok(TxnResponse { succeeded: chosen.succeeded, responses })
    }

    fn put(&mut self, put: &Put) -> Result<OperationResponse, Error> {
        let present = match self.written.get(&put.key) {
            Some(index) => self.records[*index].clone(),
            None => self.store.get(&put.key),
        };
        // The transaction itself may have deleted the key. etcd panics here.
        if (put.ignore_value || put.ignore_lease) && !present.exists() {
            return Err(Error::KeyNotFound);
        }
        let value = if put.ignore_value { &present.value } else { &put.value };
        let lease = if put.ignore_lease { present.lease } else { put.lease };
        if lease != present.lease && lease != 0 {
            self.store.check_lease_capacity(lease, self.added.get(&lease).copied().unwrap_or(0))?;
        }
        let revision = self.store.revision() + 1;
        self.push(&present, written(&present, value.clone(), lease, revision, next_ver(&present)));
        let previous = Some(present).filter(|present| put.previous && present.exists());
        self.count_reply_bytes(&previous)?;
        Ok(OperationResponse::Put { revision, previous: previous.map(Box::new) })
    }

    fn delete(&mut self, delete: &Delete) -> Result<OperationResponse, Error> {
        let mut previous = self.scan(&delete.keys, None).collect::<Result<Vec<_>, _>>()?;
        for record in &previous {
            self.push(record, deletion(record.key.clone(), self.store.revision() + 1, next_ver(record)));
        }
        let deleted = previous.len() as i64;
        if !delete.previous {
            previous = Vec::new();
        }
        self.count_reply_bytes(&previous)?;
        Ok(OperationResponse::Delete { revision: self.revision(), deleted, previous })
    }
}
