//! Transactions: their types, their required permissions, and the checks that do not depend on the
//! store's state. The module [`super::draft`] executes transactions.

use super::Bytes;
use super::error::Error;
use super::limits::{DEPTH_MAX, KEY_BYTES_MAX};
use super::permission::Required;
use super::quotas::RequestLimits;
use super::range::{Range, RangeResponse};
use super::record::{KeyRange, LeaseId, Record, Revision};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A transaction. If all compares hold, it executes the operations in `success`, and otherwise
/// those in `failure`. All its writes share one revision. Compares, including nested ones, see the
/// state before the transaction. Reads see the transaction's earlier writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Txn {
    /// The conditions that select the branch to execute.
    pub compares: Vec<Compare>,
    /// The operations to execute if all conditions hold.
    pub success: Vec<Operation>,
    /// The operations to execute if any condition in `compares` does not hold.
    pub failure: Vec<Operation>,
}

/// A condition of a transaction, which holds if every key in a range meets it. If the range has no
/// keys, a comparison of the value is false, and a comparison of any other field uses 0 for that
/// field.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Compare {
    /// The keys whose records are compared.
    pub keys: KeyRange,
    /// The comparison operator, which is applied to each key's field and the value in `target`.
    pub relation: Relation,
    /// The field of each record to compare, and the value to compare it with.
    pub target: Target,
}

/// The comparison operator of a [`Compare`]. The record's field is on the left, and the [`Target`]
/// value on the right.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Relation {
    /// The field equals the target.
    Equal,
    /// The field is greater than the target.
    Greater,
    /// The field is less than the target.
    Less,
    /// The field differs from the target.
    NotEqual,
}

/// A field of a record, with the value that it is compared with.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Target {
    /// Compares [`Record::version`] with this value.
    Version(i64),
    /// Compares [`Record::create_revision`] with this revision.
    Create(Revision),
    /// Compares [`Record::mod_revision`] with this revision.
    Mod(Revision),
    /// Compares [`Record::value`] with this value.
    Value(Bytes),
    /// Compares [`Record::lease`] with this lease ID.
    Lease(LeaseId),
}

/// One step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Operation {
    /// Reads keys.
    Range(Box<Range>),
    /// Writes a key.
    Put(Put),
    /// Deletes keys.
    Delete(Delete),
    /// A nested transaction.
    Txn(Box<Txn>),
}

/// A write of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Put {
    /// The key to write.
    pub key: Bytes,
    /// The value to store under the key. It may be empty.
    pub value: Bytes,
    /// The lease to attach the key to, or 0 for none.
    pub lease: LeaseId,
    /// Whether the response includes the key's previous record, like etcd's `prev_kv`.
    pub previous: bool,
    /// Keeps the key's current value instead of writing `value`. The put fails if the key does not
    /// exist.
    pub ignore_value: bool,
    /// Keeps the key's current lease instead of attaching `lease`. The put fails if the key does
    /// not exist.
    pub ignore_lease: bool,
}

/// A deletion of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Delete {
    /// The keys to delete.
    pub keys: KeyRange,
    /// Whether the response includes the deleted records, like etcd's `prev_kv`.
    pub previous: bool,
}

/// The result of a [`Txn`].
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TxnResponse {
    /// Whether all compares held.
    pub succeeded: bool,
    /// The result of each operation of the branch that was taken.
    pub responses: Vec<OperationResponse>,
}

/// The result of an [`Operation`]. An operation that runs before the transaction's first write
/// reports the revision that the store had before the transaction.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum OperationResponse {
    /// The result of a read.
    Range(RangeResponse),
    /// A key was written.
    Put {
        /// The revision of the write.
        revision: Revision,
        /// The replaced record, if the key existed and the put asked for it.
        previous: Option<Box<Record>>,
    },
    /// Keys were deleted.
    Delete {
        /// The revision after the deletion.
        revision: Revision,
        /// How many keys were deleted.
        deleted: i64,
        /// The records of the deleted keys, if [`Delete::previous`] was set.
        previous: Vec<Record>,
    },
    /// The result of a nested transaction.
    Txn(TxnResponse),
}

/// An upper bound on the encoded size of a compare, an operation or a response, without its keys,
/// values and records, in bytes.
const OPERATION_OVERHEAD_BYTES: usize = 80;

pub(super) fn check_key_length(key: &[u8]) -> Result<(), Error> {
    match key.len() {
        0 => Err(Error::EmptyKey),
        1..=KEY_BYTES_MAX => Ok(()),
        _ => Err(Error::KeyTooLong),
    }
}

impl Compare {
    /// Whether `record` meets the condition.
    pub(super) fn holds_for(&self, record: &Record) -> bool {
        let order = match &self.target {
            Target::Version(version) => record.version.cmp(version),
            Target::Create(revision) => record.create_revision.cmp(revision),
            Target::Mod(revision) => record.mod_revision.cmp(revision),
            Target::Value(_) if !record.exists() => return false,
            Target::Value(value) => record.value.cmp(value),
            Target::Lease(lease) => record.lease.cmp(lease),
        };
        match self.relation {
            Relation::Equal => order.is_eq(),
            Relation::Greater => order.is_gt(),
            Relation::Less => order.is_lt(),
            Relation::NotEqual => order.is_ne(),
        }
    }
}

/// A transaction, and how deeply it is nested.
struct NestedTxn<'a> {
    txn: &'a Txn,
    /// 1 for the outermost transaction.
    depth: usize,
}

impl Txn {
    /// Creates a transaction without conditions.
    pub fn of(success: Vec<Operation>) -> Txn {
        Txn { success, ..Txn::default() }
    }

    /// Returns this transaction and all transactions nested in either branch, each with its depth.
    /// The traversal is iterative, so it is safe before the depth has been checked.
    fn self_and_nested_txns(&self) -> impl Iterator<Item = NestedTxn<'_>> {
        // The outermost transaction is kept out of the traversal stack, so that a transaction
        // without nested ones needs no allocation.
        let mut root = Some((self, 1));
        let mut stack = Vec::new();
        std::iter::from_fn(move || {
            let (txn, depth) = root.take().or_else(|| stack.pop())?;
            for operation in txn.success.iter().chain(&txn.failure) {
                if let Operation::Txn(nested) = operation {
                    stack.push((nested, depth + 1));
                }
            }
            Some(NestedTxn { txn, depth })
        })
    }

    fn all_compares(&self) -> impl Iterator<Item = &Compare> {
        self.self_and_nested_txns().flat_map(|NestedTxn { txn, .. }| &txn.compares)
    }

    /// Returns the operations of all branches, including nested ones.
    pub fn all_operations(&self) -> impl Iterator<Item = &Operation> {
        self.self_and_nested_txns().flat_map(|NestedTxn { txn, .. }| txn.success.iter().chain(&txn.failure))
    }

    /// Whether no branch writes. Such a transaction need not go through the log.
    pub fn is_read_only(&self) -> bool {
        self.all_operations().all(|operation| matches!(operation, Operation::Range(_) | Operation::Txn(_)))
    }

    pub(super) fn encoded_size(&self) -> usize {
        self.self_and_nested_txns().map(|NestedTxn { txn, .. }| txn.encoded_size_without_nested()).sum()
    }

    /// Returns the encoded size without the contents of nested transactions.
    fn encoded_size_without_nested(&self) -> usize {
        let compares = self.compares.iter().map(|compare| match &compare.target {
            Target::Value(value) => compare.keys.encoded_size() + value.len(),
            Target::Version(_) | Target::Create(_) | Target::Mod(_) | Target::Lease(_) => compare.keys.encoded_size(),
        });
        let operations = self.success.iter().chain(&self.failure).map(|operation| match operation {
            Operation::Range(range) => range.keys.encoded_size(),
            Operation::Put(put) => put.key.len() + put.value.len(),
            Operation::Delete(delete) => delete.keys.encoded_size(),
            Operation::Txn(_) => 0,
        });
        compares.chain(operations).map(|bytes| bytes + OPERATION_OVERHEAD_BYTES).sum()
    }

    /// Returns the permissions that the caller needs. They cover every branch, not only the one
    /// that will be executed.
    pub(super) fn required_permissions(&self) -> Vec<Required> {
        let mut required: Vec<_> = self.all_compares().map(|compare| Required::Read(compare.keys.clone())).collect();
        for operation in self.all_operations() {
            match operation {
                Operation::Range(range) => required.push(Required::Read(range.keys.clone())),
                Operation::Put(put) => {
                    required.push(Required::Write(KeyRange::one(put.key.clone())));
                    required.extend((put.lease != 0).then_some(Required::Lease(put.lease)));
                }
                Operation::Delete(delete) => required.push(Required::Write(delete.keys.clone())),
                Operation::Txn(_) => {}
            }
        }
        required
    }

    /// Returns the read permissions for the keys whose previous records the transaction asks for.
    pub(super) fn permissions_for_previous_records(&self) -> impl Iterator<Item = Required> {
        self.all_operations().filter_map(|operation| match operation {
            Operation::Put(put) if put.previous => Some(Required::Read(KeyRange::one(put.key.clone()))),
            Operation::Delete(delete) if delete.previous => Some(Required::Read(delete.keys.clone())),
            _ => None,
        })
    }

    /// Fails if any branch is invalid. Otherwise returns how many bytes of the transaction's
    /// encoded size are overhead, that is, neither keys nor values.
    pub(super) fn validate_and_measure_overhead(&self, limits: RequestLimits) -> Result<usize, Error> {
        let mut steps = 0;
        for NestedTxn { txn, depth } in self.self_and_nested_txns() {
            if depth > DEPTH_MAX {
                return Err(Error::TooDeep);
            }
            steps += txn.compares.len() + txn.success.len() + txn.failure.len();
        }
        if steps > limits.total_operations_max() {
            return Err(Error::TooManyOperations);
        }
        self.validate_compares_and_operations(limits.operations)?;
        for operations in [&self.success, &self.failure] {
            // Most requests are a single put, which needs no check for duplicate keys.
            if !matches!(operations[..], [Operation::Put(_)]) {
                WriteSet::try_from_operations(operations)?;
            }
        }
        Ok(steps * (OPERATION_OVERHEAD_BYTES + KeyRange::default().encoded_size()))
    }

    /// Checks the keys and flags of all compares and operations. Also fails if the list of
    /// compares, or either branch, is longer than the limit `allowed`.
    fn validate_compares_and_operations(&self, allowed: usize) -> Result<(), Error> {
        let longest = self.compares.len().max(self.success.len()).max(self.failure.len());
        let left = allowed.checked_sub(longest).ok_or(Error::TooManyOperations)?;
        self.compares.iter().try_for_each(|compare| check_key_length(&compare.keys.key))?;
        self.success.iter().chain(&self.failure).try_for_each(|operation| match operation {
            Operation::Range(range) => check_key_length(&range.keys.key),
            Operation::Put(put) => check_key_length(&put.key).and(match put {
                Put { ignore_value: true, value, .. } if !value.is_empty() => Err(Error::ValueProvided),
                Put { ignore_lease: true, lease, .. } if *lease != 0 => Err(Error::LeaseProvided),
                _ => Ok(()),
            }),
            Operation::Delete(delete) => check_key_length(&delete.keys.key),
            Operation::Txn(nested) => nested.validate_compares_and_operations(left),
        })
    }
}

/// The keys that a list of operations may put or delete, collected to detect duplicates.
#[derive(Default)]
struct WriteSet<'a> {
    puts: BTreeSet<&'a Bytes>,
    /// The deleted ranges, by first key. A range that lies within another is not stored, so one
    /// lookup shows whether a key is deleted, even among thousands of ranges.
    deletes: BTreeMap<&'a Bytes, &'a KeyRange>,
}

impl<'a> WriteSet<'a> {
    /// Collects the writes of `operations`, and fails if a key is put twice, or both put and
    /// deleted. This reproduces etcd's check, so it misses the same two conflicts as etcd: a put
    /// within a deleted range that has no end, and a put in one nested transaction whose key a
    /// later nested transaction deletes.
    fn try_from_operations(operations: &'a [Operation]) -> Result<WriteSet<'a>, Error> {
        let mut writes = WriteSet::default();
        for operation in operations {
            if let Operation::Delete(delete) = operation
                && *delete.keys.end != [0]
            {
                writes.add_delete(&delete.keys);
            }
        }
        for operation in operations {
            if let Operation::Txn(nested) = operation {
                let success = WriteSet::try_from_operations(&nested.success)?;
                let failure = WriteSet::try_from_operations(&nested.failure)?;
                success.puts.union(&failure.puts).try_for_each(|key| writes.add_put(key))?;
                success
                    .deletes
                    .into_values()
                    .chain(failure.deletes.into_values())
                    .for_each(|keys| writes.add_delete(keys));
            }
        }
        for operation in operations {
            if let Operation::Put(put) = operation {
                writes.add_put(&put.key)?;
            }
        }
        Ok(writes)
    }

    /// Returns the deleted range that extends furthest among those that begin at or before `key`.
    fn furthest_deleted_range(&self, key: &'a Bytes) -> Option<&'a KeyRange> {
        self.deletes.range::<&Bytes, _>(..=key).next_back().map(|(_, keys)| *keys)
    }

    fn add_delete(&mut self, keys: &'a KeyRange) {
        // Returns the end of a range as a pair that can be compared: the end key, and whether the
        // range includes that key. A range that includes its end key thus sorts after one that
        // excludes the same key.
        let end = |keys: &'a KeyRange| if keys.is_one() { (&keys.key, true) } else { (&keys.end, false) };
        if self.furthest_deleted_range(&keys.key).is_some_and(|earlier| end(earlier) >= end(keys)) {
            return;
        }
        while let Some((key, later)) = self.deletes.range::<&Bytes, _>(&keys.key..).next()
            && end(later) <= end(keys)
        {
            self.deletes.remove(*key);
        }
        self.deletes.insert(&keys.key, keys);
    }

    fn add_put(&mut self, key: &'a Bytes) -> Result<(), Error> {
        let is_deleted = self.furthest_deleted_range(key).is_some_and(|keys| keys.contains(key));
        if is_deleted || !self.puts.insert(key) { Err(Error::DuplicateKey) } else { Ok(()) }
    }
}

impl TxnResponse {
    /// Returns an upper bound on the encoded size, in bytes.
    pub(super) fn encoded_size(&self) -> usize {
        let sizes = self.responses.iter().map(|response| match response {
            OperationResponse::Range(RangeResponse { records, .. })
            | OperationResponse::Delete { previous: records, .. } => records.iter().map(Record::size).sum(),
            OperationResponse::Put { previous, .. } => previous.as_deref().map_or(0, Record::size),
            OperationResponse::Txn(nested) => nested.encoded_size(),
        });
        sizes.map(|bytes| bytes + OPERATION_OVERHEAD_BYTES).sum()
    }
}
