//! The reference model of ranges, transactions and writes of keys.
//!
//! The simulator compiles this file, too, with a `Reference` of its own: see
//! `tests/harness/src/simulator/requests/reference.rs`.

use super::{Reference, refuse_if, unknown};
use paxos_consensus::kv::VERSION_MAX;
use paxos_store::limits::{DEPTH_MAX, KEY_BYTES_MAX, OPERATIONS_IN_ALL_MAX, OPERATIONS_MAX};
use paxos_store::{
    Bytes, Compare, Error, KeyRange, Operation, OperationResponse, Range, RangeResponse, Record, Relation, Response,
    Revision, SortOrder, SortTarget, Target, Txn, TxnResponse, Versions, WithLease, Write,
};
use std::cmp::Reverse;

/// Whether `key` is in `range`.
pub fn has(range: &KeyRange, key: &Bytes) -> bool {
    match *range.end {
        [] => *key == range.key,
        [0] => *key >= range.key,
        _ => *key >= range.key && *key < range.end,
    }
}

/// `operation` and all that are nested in it, in both branches.
fn flattened(operation: &Operation) -> Vec<&Operation> {
    let nested = if let Operation::Txn(txn) = operation { operations(txn) } else { Vec::new() };
    [operation].into_iter().chain(nested).collect()
}

pub(super) fn operations(txn: &Txn) -> Vec<&Operation> {
    txn.success.iter().chain(&txn.failure).flat_map(flattened).collect()
}

fn nested(operation: &Operation) -> Option<&Txn> {
    if let Operation::Txn(txn) = operation { Some(txn) } else { None }
}

pub(super) fn compares(txn: &Txn) -> Vec<&Compare> {
    [txn].into_iter().chain(operations(txn).into_iter().filter_map(nested)).flat_map(|txn| &txn.compares).collect()
}

pub(super) fn may_write(txn: &Txn) -> bool {
    operations(txn).iter().any(|operation| matches!(operation, Operation::Put(_) | Operation::Delete(_)))
}

fn depth(txn: &Txn) -> usize {
    1 + txn.success.iter().chain(&txn.failure).filter_map(nested).map(depth).max().unwrap_or(0)
}

pub(super) fn validate_key(key: &[u8]) -> Result<(), Error> {
    refuse_if(key.is_empty(), Error::EmptyKey)?;
    refuse_if(key.len() > KEY_BYTES_MAX, Error::KeyTooLong)
}

pub(super) fn validate(txn: &Txn, level: u32) -> Result<(), Error> {
    refuse_if(depth(txn) > DEPTH_MAX, Error::TooDeep)?;
    let (most, in_all) = if level < 3 { (OPERATIONS_MAX, OPERATIONS_IN_ALL_MAX) } else { (1 << 16, 3 << 16) };
    refuse_if(compares(txn).len() + operations(txn).len() > in_all, Error::TooManyOperations)?;
    validate_lists(txn, 0, most)?;
    let mut all = [txn].into_iter().chain(operations(txn).into_iter().filter_map(nested));
    refuse_if(all.any(|txn| has_duplicate(&txn.success) || has_duplicate(&txn.failure)), Error::DuplicateKey)
}

/// Validates the lists of `txn`. Its enclosing transactions have already used `taken` of the `most`
/// allowed entries.
fn validate_lists(txn: &Txn, taken: usize, most: usize) -> Result<(), Error> {
    let taken = taken + txn.compares.len().max(txn.success.len()).max(txn.failure.len());
    refuse_if(taken > most, Error::TooManyOperations)?;
    for compare in &txn.compares {
        validate_key(&compare.keys.key)?;
    }
    for operation in txn.success.iter().chain(&txn.failure) {
        match operation {
            Operation::Range(range) => validate_key(&range.keys.key)?,
            Operation::Delete(delete) => validate_key(&delete.keys.key)?,
            Operation::Put(put) => {
                validate_key(&put.key)?;
                refuse_if(put.ignore_value && !put.value.is_empty(), Error::ValueProvided)?;
                refuse_if(put.ignore_lease && put.lease != 0, Error::LeaseProvided)?;
            }
            Operation::Txn(txn) => validate_lists(txn, taken, most)?,
            other => unknown(other),
        }
    }
    Ok(())
}

/// Whether one entry of `list` may put a key that another may put or delete. Like etcd, this
/// overlooks a deletion without an end, and a deletion in a later nested transaction than the put.
fn has_duplicate(list: &[Operation]) -> bool {
    let clash = |i: usize, j: usize| {
        let is_overlooked = i < j && nested(&list[i]).is_some() && nested(&list[j]).is_some();
        flattened(&list[i]).into_iter().any(|first| {
            flattened(&list[j]).into_iter().any(|second| match (first, second) {
                (Operation::Put(put), Operation::Put(other)) => put.key == other.key,
                (Operation::Put(put), Operation::Delete(delete)) => {
                    has(&delete.keys, &put.key) && *delete.keys.end != [0] && !is_overlooked
                }
                _ => false,
            })
        })
    };
    (0..list.len()).any(|i| (0..list.len()).any(|j| i != j && clash(i, j)))
}

/// Whether the entity tag of `record` is among `versions`. A key without a value has none.
pub(super) fn has_one_of(record: &Record, versions: &Versions) -> bool {
    match versions {
        _ if record.value.is_empty() => false,
        Versions::Listed(listed) => listed.contains(&record.ver),
        _ => true,
    }
}

impl Reference {
    /// The revision with the pending writes.
    fn revision_so_far(&self) -> Revision {
        if self.pending.events.is_empty() { self.revision } else { self.revision + 1 }
    }

    fn check_readable(&self, revision: Revision) -> Result<(), Error> {
        refuse_if(revision > self.revision, Error::FutureRevision)?;
        refuse_if(revision < self.compacted, Error::Compacted(self.compacted))
    }

    fn within(&self, range: &KeyRange) -> Vec<Record> {
        self.keys.values().filter(|record| has(range, &record.key)).cloned().collect()
    }

    pub(super) fn range(&self, range: &Range) -> Result<RangeResponse, Error> {
        let keys = match range.revision {
            ..=0 => &self.keys,
            revision => self.check_readable(revision).map(|()| &self.past[&revision].keys)?,
        };
        let mut records: Vec<Record> = keys.values().filter(|record| has(&range.keys, &record.key)).cloned().collect();
        let revision = self.revision_so_far();
        let count = records.len() as i64;
        if range.count_only {
            return Ok(RangeResponse { revision, records: Vec::new(), more: false, count });
        }
        let limit = if range.limit > 0 { range.limit.min(count) } else { count } as usize;
        let lowest = [range.min_mod_revision, range.min_create_revision];
        let highest = [range.max_mod_revision, range.max_create_revision];
        if range.sort_order == SortOrder::None && (lowest, highest) == ([0, 0], [0, 0]) {
            records.truncate(limit + 1);
        }
        for field in 0..2 {
            let revision_of = |record: &Record| [record.mod_revision, record.create_revision][field];
            records.retain(|record| lowest[field] == 0 || revision_of(record) >= lowest[field]);
            records.retain(|record| highest[field] == 0 || revision_of(record) <= highest[field]);
        }
        let rank = |record: &Record| match range.sort_target {
            SortTarget::Key => (0, Some(record.key.clone())),
            SortTarget::Value => (0, Some(record.value.clone())),
            SortTarget::Version => (record.version, None),
            SortTarget::Create => (record.create_revision, None),
            SortTarget::Mod => (record.mod_revision, None),
            other => unknown(&other),
        };
        if range.sort_order == SortOrder::Descend {
            records.sort_by_key(|record| Reverse(rank(record)));
        } else {
            records.sort_by_key(rank);
        }
        let more = records.len() > limit;
        records.truncate(limit);
        for record in records.iter_mut().filter(|_| range.keys_only) {
            record.value = Bytes::default();
        }
        Ok(RangeResponse { revision, records, more, count })
    }

    pub(super) fn next_http_key_version(&self, key: &Bytes) -> u64 {
        VERSION_MAX.min(self.get(key).ver + 1)
    }

    /// Carries out a write of the routes under `/kvstore/`.
    pub(super) fn write(&mut self, write: &Write) -> Result<Response, Error> {
        let old = self.get(&write.key);
        let matches = |versions: &Versions| has_one_of(&old, versions);
        if !write.one_of.iter().all(matches) || write.none_of.iter().any(matches) {
            return Ok(Response::ConditionFailed(old));
        }
        let ver = write.ver.unwrap_or(self.next_http_key_version(&write.key));
        let always_works = write.value.is_empty() && write.ver.is_none();
        if !always_works && (ver <= old.ver || ver > VERSION_MAX) {
            return Ok(Response::Conflict(old));
        }
        if write.value.is_empty() {
            self.set(&write.key, None, 0, ver);
        } else {
            let lease = match write.lease {
                WithLease::Existing(id) => self.check_lease(id).map(|()| id)?,
                WithLease::New(ttl) => self.grant(0, ttl)?,
                _ => 0,
            };
            self.set(&write.key, Some(write.value.clone()), lease, ver);
        }
        let event = self.pending.events.last().map(|(record, _)| record.clone());
        Ok(Response::Written(event.unwrap_or_else(|| self.get(&write.key))))
    }

    fn holds(&self, compare: &Compare) -> bool {
        fn relates<T: Ord>(field: &T, relation: Relation, target: &T) -> bool {
            match relation {
                Relation::Equal => field == target,
                Relation::NotEqual => field != target,
                Relation::Less => field < target,
                Relation::Greater => field > target,
                other => unknown(&other),
            }
        }
        let mut records = self.within(&compare.keys);
        if records.is_empty() {
            if matches!(compare.target, Target::Value(_)) {
                return false;
            }
            records.push(Record::default());
        }
        records.iter().all(|record| match &compare.target {
            Target::Version(target) => relates(&record.version, compare.relation, target),
            Target::Create(target) => relates(&record.create_revision, compare.relation, target),
            Target::Mod(target) => relates(&record.mod_revision, compare.relation, target),
            Target::Lease(target) => relates(&record.lease, compare.relation, target),
            Target::Value(target) => relates(&record.value, compare.relation, target),
            other => unknown(other),
        })
    }

    fn branch<'t>(&self, txn: &'t Txn) -> (bool, &'t [Operation]) {
        if txn.compares.iter().all(|compare| self.holds(compare)) {
            (true, &txn.success)
        } else {
            (false, &txn.failure)
        }
    }

    /// The operations of the branches that are taken.
    fn taken<'t>(&self, txn: &'t Txn) -> Vec<&'t Operation> {
        let taken = |operation| nested(operation).map_or_else(|| vec![operation], |txn| self.taken(txn));
        self.branch(txn).1.iter().flat_map(taken).collect()
    }

    /// Validates and runs a transaction. Like etcd, it checks all puts first, and then all reads.
    /// Unlike a range by itself, a read here treats a negative revision as a compacted one.
    pub(super) fn txn(&mut self, txn: &Txn) -> Result<TxnResponse, Error> {
        let taken = self.taken(txn);
        for operation in &taken {
            if let Operation::Put(put) = operation {
                let keeps = put.ignore_value || put.ignore_lease;
                refuse_if(keeps && !self.keys.contains_key(&put.key), Error::KeyNotFound)?;
                self.check_lease(put.lease)?;
            }
        }
        for operation in &taken {
            if let Operation::Range(range) = operation
                && range.revision != 0
            {
                self.check_readable(range.revision)?;
            }
        }
        self.run(txn, &self.clone())
    }

    fn run(&mut self, txn: &Txn, before: &Reference) -> Result<TxnResponse, Error> {
        let (succeeded, operations) = before.branch(txn);
        let mut responses = Vec::new();
        for operation in operations {
            responses.push(match operation {
                Operation::Range(range) => OperationResponse::Range(self.range(range)?),
                Operation::Txn(txn) => OperationResponse::Txn(self.run(txn, before)?),
                Operation::Put(put) => {
                    let old = self.keys.get(&put.key).cloned();
                    let existing = || old.as_ref().ok_or(Error::KeyNotFound);
                    let value = if put.ignore_value { &existing()?.value } else { &put.value };
                    let lease = if put.ignore_lease { existing()?.lease } else { put.lease };
                    self.set(&put.key, Some(value.clone()), lease, self.next_http_key_version(&put.key));
                    let previous = old.filter(|_| put.previous).map(Box::new);
                    OperationResponse::Put { revision: self.revision_so_far(), previous }
                }
                Operation::Delete(delete) => {
                    let old = self.within(&delete.keys);
                    for record in &old {
                        self.set(&record.key, None, 0, self.next_http_key_version(&record.key));
                    }
                    let revision = self.revision_so_far();
                    let deleted = old.len() as i64;
                    OperationResponse::Delete {
                        revision,
                        deleted,
                        previous: if delete.previous { old } else { vec![] },
                    }
                }
                other => unknown(other),
            });
        }
        Ok(TxnResponse { succeeded, responses })
    }
}
