//! Builds the transactions for locks and elections. etcd's clients use the same algorithm.
//!
//! Each contender puts the key `NAME/LEASE`. The key that was created first holds the lock, and its
//! `create_revision` is the fencing token. A contender runs [`enter`], and then repeats [`look`]
//! until [`turn`] says that it has won. To give up, it runs [`withdraw`].
//!
//! A client may retry with the same lease while an earlier call is still running or has already
//! won. All these calls share one key.

use super::{
    Bytes, Compare, Delete, KeyRange, LeaseId, Operation, OperationResponse, Put, Range, Record, Relation, Revision,
    SortOrder, SortTarget, Target, Txn, TxnResponse,
};

/// A contender's position, according to the response to a [`look`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Turn {
    /// The contender holds the lock.
    Won,
    /// The contender's key was deleted.
    Lost,
    /// The contender must check again when its predecessor's key or its own key changes.
    Wait([Bytes; 2]),
}

/// Returns the range that contains the keys of all contenders for the lock `name`.
pub fn contenders(name: &[u8]) -> KeyRange {
    KeyRange::prefix(&[name, b"/"].concat())
}

/// Builds a read of the key that holds the lock.
pub fn holder(name: &[u8]) -> Range {
    Range { limit: 1, sort_order: SortOrder::Ascend, sort_target: SortTarget::Create, ..Range::of(contenders(name)) }
}

/// Builds a transaction that runs `operation` only if a field of `key` equals `target`.
fn txn_if_equal(key: &Bytes, target: Target, operation: Operation) -> Txn {
    let compare = Compare { keys: KeyRange::one(key.clone()), relation: Relation::Equal, target };
    Txn { compares: vec![compare], ..Txn::of(vec![operation]) }
}

fn put(key: &Bytes, lease: LeaseId, value: Bytes) -> Operation {
    Operation::Put(Put { key: key.clone(), value, lease, ..Put::default() })
}

fn delete(key: &Bytes) -> Operation {
    Operation::Delete(Delete { keys: KeyRange::one(key.clone()), previous: false })
}

/// Builds a transaction that puts the contender's key and reads it back for [`found`]. An existing
/// key keeps its place in the queue.
pub fn enter(name: &[u8], lease: LeaseId, value: Bytes) -> Txn {
    let sign = if lease.is_negative() { "-" } else { "" };
    let key = Bytes::from([name, format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat());
    Txn::of(vec![put(&key, lease, value), Operation::Range(Range::of(KeyRange::one(key)).into())])
}

/// Returns the first record that the last operation of a transaction has read.
pub fn found(mut response: TxnResponse) -> Option<Record> {
    match response.responses.pop()? {
        OperationResponse::Range(range) => range.records.into_iter().next(),
        _ => None,
    }
}

/// Builds a read of the contender directly ahead of `own`. Each contender waits only for its
/// predecessor, so a release wakes only one of them.
pub fn look(name: &[u8], own: &Record) -> Txn {
    let predecessor =
        Range { max_create_revision: own.create_revision - 1, sort_order: SortOrder::Descend, ..holder(name) };
    txn_if_equal(&own.key, Target::Create(own.create_revision), Operation::Range(predecessor.into()))
}

/// Interprets the `response` to a [`look`].
pub fn turn(own: &Record, response: TxnResponse) -> Turn {
    if !response.succeeded {
        return Turn::Lost;
    }
    found(response).map_or(Turn::Won, |predecessor| Turn::Wait([predecessor.key, own.key.clone()]))
}

/// Builds a transaction that deletes the key of a failed call. The key is kept if a later call with
/// the same lease has put it again, or if an earlier call may have won with it. Otherwise that call
/// would hold the lock without its key.
pub fn withdraw(name: &[u8], own: &Record) -> Txn {
    let operation = if own.version > 1 {
        let target = Target::Create(own.create_revision - 1);
        let is_first = Compare { keys: contenders(name), relation: Relation::Greater, target };
        let unless_first = Txn { compares: vec![is_first], success: Vec::new(), failure: vec![delete(&own.key)] };
        Operation::Txn(unless_first.into())
    } else {
        delete(&own.key)
    };
    txn_if_equal(&own.key, Target::Mod(own.mod_revision), operation)
}

/// Builds a transaction that changes the value of the holder's key. Its compare fails if the lock
/// with this fencing `token` is no longer held.
pub fn proclaim(key: &Bytes, token: Revision, lease: LeaseId, value: Bytes) -> Txn {
    txn_if_equal(key, Target::Create(token), put(key, lease, value))
}

/// Builds a transaction that releases the lock, if it is still held with this fencing `token`.
pub fn resign(key: &Bytes, token: Revision) -> Txn {
    txn_if_equal(key, Target::Create(token), delete(key))
}
