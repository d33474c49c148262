//! Builds the transactions for locks and elections. etcd's clients use the same algorithm.
//!
//! Each contender puts the key `NAME/LEASE`. The key that was created first holds the lock, and its
//! `create_revision` is the fencing token. A contender runs
//! [`join_lock_queue_txn`], and then repeats [`read_predecessor_txn`] until
//! [`status_from_response`] says that it has won. To give up, it runs [`leave_lock_queue_txn`].
//!
//! A client may retry with the same lease while an earlier call is still running or has already
//! won. All these calls share one key.

use super::{
    Bytes, Compare, Delete, KeyRange, LeaseId, Operation, OperationResponse, Put, Range, Record, Relation, Revision,
    SortOrder, SortTarget, Target, Txn, TxnResponse,
};

/// Whether a client that contends for a lock has acquired it, according to the response to the
/// transaction from [`read_predecessor_txn`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockStatus {
    /// The contender holds the lock.
    Won,
    /// The client's key was deleted, so it neither holds the lock nor waits for it any more.
    Lost,
    /// Another contender is ahead in the queue. The array holds the key of the contender directly
    /// ahead and this contender's own key. Check again when either key changes.
    Wait([Bytes; 2]),
}

/// Returns the range that contains the keys of all contenders for the lock `name`.
pub fn contender_keys(name: &[u8]) -> KeyRange {
    KeyRange::prefix(&[name, b"/"].concat())
}

/// Builds a read of the key that holds the lock.
pub fn lock_holder_query(name: &[u8]) -> Range {
    Range {
        limit: 1,
        sort_order: SortOrder::Ascend,
        sort_target: SortTarget::Create,
        ..Range::of(contender_keys(name))
    }
}

/// Whether an observer, which has read `holder` at revision `read_at`, must read the holder again
/// at the revision of `event`. That is a change of one of the [`contender_keys`].
pub fn may_change_holder(holder: Option<&Record>, read_at: Revision, event: &Record) -> bool {
    event.mod_revision > read_at && holder.is_none_or(|holder| holder.key == event.key)
}

/// Builds a transaction that runs `operation` only if a field of `key` equals `target`.
fn txn_if_equal(key: &Bytes, target: Target, operation: Operation) -> Txn {
    let compare = Compare { keys: KeyRange::one(key.clone()), relation: Relation::Equal, target };
    Txn { compares: vec![compare], ..Txn::of(vec![operation]) }
}

fn put_operation(key: &Bytes, lease: LeaseId, value: Bytes) -> Operation {
    Operation::Put(Put { key: key.clone(), value, lease, ..Put::default() })
}

fn delete_operation(key: &Bytes) -> Operation {
    Operation::Delete(Delete { keys: KeyRange::one(key.clone()), previous: false })
}

/// Builds a transaction that joins the queue for the lock `name`: it puts the key `NAME/LEASE` and
/// reads it back. Get the record from the response with [`first_record_of_last_range`]. If the key
/// already exists, it keeps its place in the queue.
pub fn join_lock_queue_txn(name: &[u8], lease: LeaseId, value: Bytes) -> Txn {
    let sign = if lease.is_negative() { "-" } else { "" };
    let key = Bytes::from([name, format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat());
    Txn::of(vec![put_operation(&key, lease, value), Operation::Range(Range::of(KeyRange::one(key)).into())])
}

/// Returns the first record that the last operation of a transaction has read.
pub fn first_record_of_last_range(mut response: TxnResponse) -> Option<Record> {
    match response.responses.pop()? {
        OperationResponse::Range(range) => range.records.into_iter().next(),
        _ => None,
    }
}

/// Builds a transaction that reads the key directly ahead of `own`, this contender's key, in the
/// queue for the lock `name`. Each contender waits only for its predecessor, so releasing the lock
/// wakes only one contender.
pub fn read_predecessor_txn(name: &[u8], own: &Record) -> Txn {
    let predecessor = Range {
        max_create_revision: own.create_revision - 1,
        sort_order: SortOrder::Descend,
        ..lock_holder_query(name)
    };
    txn_if_equal(&own.key, Target::Create(own.create_revision), Operation::Range(predecessor.into()))
}

/// Returns whether the contender with the key `own` holds the lock, given the `response` to the
/// transaction from [`read_predecessor_txn`].
pub fn status_from_response(own: &Record, response: TxnResponse) -> LockStatus {
    if !response.succeeded {
        return LockStatus::Lost;
    }
    first_record_of_last_range(response)
        .map_or(LockStatus::Won, |predecessor| LockStatus::Wait([predecessor.key, own.key.clone()]))
}

/// Builds a transaction with which a client stops waiting for the lock `name`, by deleting its key
/// `own`.
///
/// Retried lock requests with the same lease share that key, and one of them may still need it. So
/// the transaction keeps the key if a later request has put it again, or if an earlier request may
/// have acquired the lock with it.
pub fn leave_lock_queue_txn(name: &[u8], own: &Record) -> Txn {
    let operation = if own.version > 1 {
        let target = Target::Create(own.create_revision - 1);
        let is_first = Compare { keys: contender_keys(name), relation: Relation::Greater, target };
        let unless_first =
            Txn { compares: vec![is_first], success: Vec::new(), failure: vec![delete_operation(&own.key)] };
        Operation::Txn(unless_first.into())
    } else {
        delete_operation(&own.key)
    };
    txn_if_equal(&own.key, Target::Mod(own.mod_revision), operation)
}

/// Builds a transaction that changes the value of `key`, the key that holds the lock. The
/// transaction changes nothing if the lock is no longer held with this fencing `token`.
pub fn proclaim_txn(key: &Bytes, token: Revision, lease: LeaseId, value: Bytes) -> Txn {
    txn_if_equal(key, Target::Create(token), put_operation(key, lease, value))
}

/// Builds a transaction that releases the lock, if it is still held with this fencing `token`.
pub fn resign_txn(key: &Bytes, token: Revision) -> Txn {
    txn_if_equal(key, Target::Create(token), delete_operation(key))
}
