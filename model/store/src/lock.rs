//! The recipe of locks and elections, as transactions. etcd's clients follow it, too.
//!
//! Each contender puts the key `NAME/LEASE`. The key that was created first holds the lock, and its
//! `create_revision` is the fencing token. A contender runs [`enter`], and then [`look`] until its
//! [`turn`] has come. If it gives up, it runs [`withdraw`].
//!
//! A client may call again with the same lease while an earlier call still runs, or has won. All
//! these calls share one key.

use super::{
    Bytes, Compare, Delete, KeyRange, LeaseId, Operation, OperationResponse, Put, Range, Record, Relation, Revision,
    SortOrder, SortTarget, Target, Txn, TxnResponse,
};

/// What a contender has found by a [`look`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Turn {
    /// It holds the lock.
    Won,
    /// Its key was deleted.
    Lost,
    /// It looks again once one of these keys changes.
    Wait([Bytes; 2]),
}

/// The keys of all contenders.
pub fn contenders(name: &[u8]) -> KeyRange {
    KeyRange::prefix(&[name, b"/"].concat())
}

/// Reads the key that holds the lock.
pub fn holder(name: &[u8]) -> Range {
    Range { limit: 1, sort_order: SortOrder::Ascend, sort_target: SortTarget::Create, ..Range::of(contenders(name)) }
}

fn when(key: &Bytes, target: Target, operation: Operation) -> Txn {
    let compare = Compare { keys: KeyRange::one(key.clone()), relation: Relation::Equal, target };
    Txn { compares: vec![compare], ..Txn::of(vec![operation]) }
}

fn put(key: &Bytes, lease: LeaseId, value: Bytes) -> Operation {
    Operation::Put(Put { key: key.clone(), value, lease, ..Put::default() })
}

fn delete(key: &Bytes) -> Operation {
    Operation::Delete(Delete { keys: KeyRange::one(key.clone()), previous: false })
}

/// Puts the contender's key, which [`found`] then returns. A key that exists keeps its place in the
/// queue.
pub fn enter(name: &[u8], lease: LeaseId, value: Bytes) -> Txn {
    let sign = if lease.is_negative() { "-" } else { "" };
    let key = Bytes::from([name, format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat());
    Txn::of(vec![put(&key, lease, value), Operation::Range(Range::of(KeyRange::one(key)).into())])
}

/// The first record that the last operation of a transaction has read.
pub fn found(mut response: TxnResponse) -> Option<Record> {
    match response.responses.pop()? {
        OperationResponse::Range(range) => range.records.into_iter().next(),
        _ => None,
    }
}

/// Reads the contender directly before `own`, so that a release wakes only one.
pub fn look(name: &[u8], own: &Record) -> Txn {
    let before = Range { max_create_revision: own.create_revision - 1, sort_order: SortOrder::Descend, ..holder(name) };
    when(&own.key, Target::Create(own.create_revision), Operation::Range(before.into()))
}

/// What the `response` to a [`look`] means.
pub fn turn(own: &Record, response: TxnResponse) -> Turn {
    if !response.succeeded {
        return Turn::Lost;
    }
    found(response).map_or(Turn::Won, |before| Turn::Wait([before.key, own.key.clone()]))
}

/// Deletes the key of a call that has failed. It stays if a later call with the same lease has put
/// it again, or if an earlier one may have won with it: either would hold a lock without its key.
pub fn withdraw(name: &[u8], own: &Record) -> Txn {
    let operation = if own.version > 1 {
        let target = Target::Create(own.create_revision - 1);
        let is_first = Compare { keys: contenders(name), relation: Relation::Greater, target };
        let unless_first = Txn { compares: vec![is_first], success: Vec::new(), failure: vec![delete(&own.key)] };
        Operation::Txn(unless_first.into())
    } else {
        delete(&own.key)
    };
    when(&own.key, Target::Mod(own.mod_revision), operation)
}

/// Changes the value of the holder's key. Fails if the lock with this `token` has ended.
pub fn proclaim(key: &Bytes, token: Revision, lease: LeaseId, value: Bytes) -> Txn {
    when(key, Target::Create(token), put(key, lease, value))
}

/// Releases the lock, unless the lock with this `token` has ended.
pub fn resign(key: &Bytes, token: Revision) -> Txn {
    when(key, Target::Create(token), delete(key))
}
