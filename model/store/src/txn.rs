//! Transactions: their form, and what is wrong with one whatever the state.

use super::Bytes;
use super::error::Error;
use super::limits::{DEPTH_MAX, KEY_BYTES_MAX};
use super::permission::Required;
use super::quotas::RequestLimits;
use super::range::{Range, RangeResponse};
use super::record::{KeyRange, LeaseId, Record, Revision};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// If all compares hold, the operations of `success` are done, and otherwise those of `failure`.
/// All writes have one revision. Compares, nested ones too, see the state before the transaction.
/// Reads see its earlier writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Txn {
    /// The conditions.
    pub compares: Vec<Compare>,
    /// What is done if they hold.
    pub success: Vec<Operation>,
    /// What is done if one does not.
    pub failure: Vec<Operation>,
}

/// A condition on every key of a range. If there is no key, it is a condition on zeros, and fails
/// if it is about the value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Compare {
    /// The keys.
    pub keys: KeyRange,
    /// How the field of each key must relate to the target.
    pub relation: Relation,
    /// The field, and what it is compared with.
    pub target: Target,
}

/// How a field relates to a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Relation {
    /// The field equals the target.
    Equal,
    /// The field is greater.
    Greater,
    /// The field is less.
    Less,
    /// The field differs.
    NotEqual,
}

/// A field of a record, with the value that it is compared with.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Target {
    /// [`Record::version`].
    Version(i64),
    /// [`Record::create_revision`].
    Create(Revision),
    /// [`Record::mod_revision`].
    Mod(Revision),
    /// [`Record::value`].
    Value(Bytes),
    /// [`Record::lease`].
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
    /// The key.
    pub key: Bytes,
    /// The value. An empty one is a value, too.
    pub value: Bytes,
    /// The lease of the key from now on.
    pub lease: LeaseId,
    /// Returns the record that is replaced.
    pub previous: bool,
    /// Keeps the present value. The key must exist.
    pub ignore_value: bool,
    /// Keeps the present lease. The key must exist.
    pub ignore_lease: bool,
}

/// A deletion of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Delete {
    /// The keys.
    pub keys: KeyRange,
    /// Returns the records that are deleted.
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

/// The result of an [`Operation`]. Its revision is the old one until the transaction's first write.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum OperationResponse {
    /// What a read has found.
    Range(RangeResponse),
    /// A key was written.
    Put {
        /// The revision of the write.
        revision: Revision,
        /// The record before, if the key existed and the put asked for it.
        previous: Option<Box<Record>>,
    },
    /// Keys were deleted.
    Delete {
        /// The revision after the deletion.
        revision: Revision,
        /// How many keys were deleted.
        deleted: i64,
        /// Their records, if the deletion asked for them.
        previous: Vec<Record>,
    },
    /// The result of a nested transaction.
    Txn(TxnResponse),
}

/// The most that a compare, an operation or a response takes in a message beside its keys, values
/// and records, in bytes.
const STEP_BYTES: usize = 80;

pub(super) fn check_key(key: &[u8]) -> Result<(), Error> {
    match key.len() {
        0 => Err(Error::EmptyKey),
        1..=KEY_BYTES_MAX => Ok(()),
        _ => Err(Error::KeyTooLong),
    }
}

impl Compare {
    /// Whether it holds for one record.
    pub(super) fn holds(&self, record: &Record) -> bool {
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

impl Txn {
    /// A transaction without conditions.
    pub fn of(success: Vec<Operation>) -> Txn {
        Txn { success, ..Txn::default() }
    }

    /// This transaction and all that are nested in either branch, each with its depth. It does not
    /// recurse, so it is safe before the depth is checked.
    fn nested(&self) -> impl Iterator<Item = (&Txn, usize)> {
        // Most transactions have no nested one, and then this allocates nothing.
        let mut first = Some((self, 1));
        let mut open = Vec::new();
        std::iter::from_fn(move || {
            let (txn, depth) = first.take().or_else(|| open.pop())?;
            for operation in txn.success.iter().chain(&txn.failure) {
                if let Operation::Txn(nested) = operation {
                    open.push((nested, depth + 1));
                }
            }
            Some((txn, depth))
        })
    }

    fn all_compares(&self) -> impl Iterator<Item = &Compare> {
        self.nested().flat_map(|(txn, _)| &txn.compares)
    }

    /// The operations of all branches, nested ones included.
    pub fn all_operations(&self) -> impl Iterator<Item = &Operation> {
        self.nested().flat_map(|(txn, _)| txn.success.iter().chain(&txn.failure))
    }

    /// Whether no branch writes, so that it need not go through the log.
    pub fn is_read_only(&self) -> bool {
        self.all_operations().all(|operation| matches!(operation, Operation::Range(_) | Operation::Txn(_)))
    }

    pub(super) fn size(&self) -> usize {
        self.nested().map(|(txn, _)| txn.own_size()).sum()
    }

    /// The size without the content of nested transactions.
    fn own_size(&self) -> usize {
        let compares = self.compares.iter().map(|compare| match &compare.target {
            Target::Value(value) => compare.keys.size() + value.len(),
            Target::Version(_) | Target::Create(_) | Target::Mod(_) | Target::Lease(_) => compare.keys.size(),
        });
        let operations = self.success.iter().chain(&self.failure).map(|operation| match operation {
            Operation::Range(range) => range.keys.size(),
            Operation::Put(put) => put.key.len() + put.value.len(),
            Operation::Delete(delete) => delete.keys.size(),
            Operation::Txn(_) => 0,
        });
        compares.chain(operations).map(|bytes| bytes + STEP_BYTES).sum()
    }

    /// What its caller must be allowed, whichever branches are taken.
    pub(super) fn required(&self) -> Vec<Required> {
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

    /// To read the keys whose previous records it asks for.
    pub(super) fn required_for_previous(&self) -> impl Iterator<Item = Required> {
        self.all_operations().filter_map(|operation| match operation {
            Operation::Put(put) if put.previous => Some(Required::Read(KeyRange::one(put.key.clone()))),
            Operation::Delete(delete) if delete.previous => Some(Required::Read(delete.keys.clone())),
            _ => None,
        })
    }

    /// Refuses a transaction that is wrong in any branch. Returns how much of its size may be
    /// neither keys nor values.
    pub(super) fn validate(&self, limits: RequestLimits) -> Result<usize, Error> {
        let mut steps = 0;
        for (txn, depth) in self.nested() {
            if depth > DEPTH_MAX {
                return Err(Error::TooDeep);
            }
            steps += txn.compares.len() + txn.success.len() + txn.failure.len();
        }
        if steps > limits.operations_in_all() {
            return Err(Error::TooManyOperations);
        }
        self.validate_steps(limits.operations)?;
        for operations in [&self.success, &self.failure] {
            // Most requests are one put, which needs no set of keys.
            if !matches!(operations[..], [Operation::Put(_)]) {
                Writes::of(operations)?;
            }
        }
        Ok(steps * (STEP_BYTES + KeyRange::default().size()))
    }

    fn validate_steps(&self, allowed: usize) -> Result<(), Error> {
        let longest = self.compares.len().max(self.success.len()).max(self.failure.len());
        let left = allowed.checked_sub(longest).ok_or(Error::TooManyOperations)?;
        self.compares.iter().try_for_each(|compare| check_key(&compare.keys.key))?;
        self.success.iter().chain(&self.failure).try_for_each(|operation| match operation {
            Operation::Range(range) => check_key(&range.keys.key),
            Operation::Put(put) => check_key(&put.key).and(match put {
                Put { ignore_value: true, value, .. } if !value.is_empty() => Err(Error::ValueProvided),
                Put { ignore_lease: true, lease, .. } if *lease != 0 => Err(Error::LeaseProvided),
                _ => Ok(()),
            }),
            Operation::Delete(delete) => check_key(&delete.keys.key),
            Operation::Txn(nested) => nested.validate_steps(left),
        })
    }
}

/// What a list of operations may write.
#[derive(Default)]
struct Writes<'a> {
    puts: BTreeSet<&'a Bytes>,
    /// By their first keys. None lies within another, so a put needs one search among thousands.
    deletes: BTreeMap<&'a Bytes, &'a KeyRange>,
}

impl<'a> Writes<'a> {
    /// Refuses a put of a key that is also put or deleted. This is etcd's check with its gaps: it
    /// misses a range without an end, and a deletion in a later nested transaction than the put.
    fn of(operations: &'a [Operation]) -> Result<Writes<'a>, Error> {
        let mut writes = Writes::default();
        for operation in operations {
            if let Operation::Delete(delete) = operation
                && *delete.keys.end != [0]
            {
                writes.delete(&delete.keys);
            }
        }
        for operation in operations {
            if let Operation::Txn(nested) = operation {
                let success = Writes::of(&nested.success)?;
                let failure = Writes::of(&nested.failure)?;
                success.puts.union(&failure.puts).try_for_each(|key| writes.put(key))?;
                success.deletes.into_values().chain(failure.deletes.into_values()).for_each(|keys| writes.delete(keys));
            }
        }
        for operation in operations {
            if let Operation::Put(put) = operation {
                writes.put(&put.key)?;
            }
        }
        Ok(writes)
    }

    /// The deletion that reaches furthest of those that begin at `key` or before it.
    fn deletion_at(&self, key: &'a Bytes) -> Option<&'a KeyRange> {
        self.deletes.range::<&Bytes, _>(..=key).next_back().map(|(_, keys)| *keys)
    }

    fn delete(&mut self, keys: &'a KeyRange) {
        // One key reaches a little further than a range that ends with it.
        let end = |keys: &'a KeyRange| if keys.is_one() { (&keys.key, true) } else { (&keys.end, false) };
        if self.deletion_at(&keys.key).is_some_and(|earlier| end(earlier) >= end(keys)) {
            return;
        }
        while let Some((key, later)) = self.deletes.range::<&Bytes, _>(&keys.key..).next()
            && end(later) <= end(keys)
        {
            self.deletes.remove(*key);
        }
        self.deletes.insert(&keys.key, keys);
    }

    fn put(&mut self, key: &'a Bytes) -> Result<(), Error> {
        let is_deleted = self.deletion_at(key).is_some_and(|keys| keys.contains(key));
        if is_deleted || !self.puts.insert(key) { Err(Error::DuplicateKey) } else { Ok(()) }
    }
}

impl TxnResponse {
    /// The size in a message, in bytes, at most.
    pub(super) fn size(&self) -> usize {
        let sizes = self.responses.iter().map(|response| match response {
            OperationResponse::Range(RangeResponse { records, .. })
            | OperationResponse::Delete { previous: records, .. } => records.iter().map(Record::size).sum(),
            OperationResponse::Put { previous, .. } => previous.as_deref().map_or(0, Record::size),
            OperationResponse::Txn(nested) => nested.size(),
        });
        sizes.map(|bytes| bytes + STEP_BYTES).sum()
    }
}
