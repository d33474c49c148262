//! The calls of etcd's locks and elections that do not wait, as operations of the reference store.
//! `clients/locks.rs` has those that wait.

use super::call::Answer;
use paxos_store::{
    Bytes, Compare, Delete, KeyRange, LeaseId, Operation, OperationResponse, Put, Range, Relation, Revision, SortOrder,
    SortTarget, Target, Txn,
};

#[derive(Clone, Debug)]
pub(super) enum Election {
    Leader { name: Bytes },
    Proclaim { key: Bytes, token: Revision, lease: LeaseId, value: Bytes },
    Resign { key: Bytes, token: Revision },
    Unlock { key: Bytes },
}

impl Election {
    /// The operation that has the same effect, and needs the same permissions.
    pub(super) fn operation(&self) -> Operation {
        let delete = |key: &Bytes| Operation::Delete(Delete { keys: KeyRange::one(key.clone()), previous: false });
        let if_created_at = |key: &Bytes, token: &Revision, operation| {
            let keys = KeyRange::one(key.clone());
            let compares = vec![Compare { keys, relation: Relation::Equal, target: Target::Create(*token) }];
            Operation::Txn(Txn { compares, ..Txn::of(vec![operation]) }.into())
        };
        match self {
            Election::Leader { name } => {
                let all = Range::of(KeyRange::prefix(&[&name[..], b"/"].concat()));
                let oldest = Range { limit: 1, sort_order: SortOrder::Ascend, sort_target: SortTarget::Create, ..all };
                Operation::Range(oldest.into())
            }
            Election::Proclaim { key, token, lease, value } => {
                let put = Put { key: key.clone(), value: value.clone(), lease: *lease, ..Put::default() };
                if_created_at(key, token, Operation::Put(put))
            }
            Election::Resign { key, token } => if_created_at(key, token, delete(key)),
            Election::Unlock { key } => delete(key),
        }
    }

    /// Turns the answer to [`Election::operation`] into the answer to the call.
    pub(super) fn answer(&self, of_operation: Answer) -> Answer {
        match (self, of_operation) {
            (Election::Leader { .. }, Answer::Operation(OperationResponse::Range(mut range))) => {
                range.records.pop().map_or(Answer::NotLeader, Answer::Leader)
            }
            (Election::Proclaim { .. }, Answer::Operation(OperationResponse::Txn(txn))) if !txn.succeeded => {
                Answer::NotLeader
            }
            _ => Answer::Done,
        }
    }
}
