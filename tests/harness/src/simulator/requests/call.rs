//! A generated call and its outcome, in a form that is the same for all APIs.

use super::elections::Election;
use super::users::User;
use paxos_store::{Bytes, LeaseId, Operation, OperationResponse, Record, Revision, Versions, Write};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Api {
    Grpc,
    /// etcd's API in JSON.
    Gateway,
    Native,
}

#[derive(Clone, Debug)]
pub(super) enum Request {
    /// A range, a put, a delete or a transaction.
    Operation(Operation),
    /// This and the next two are the routes under `/kvstore/`.
    Write(Write),
    Get {
        key: Bytes,
        one_of: Option<Versions>,
        none_of: Option<Versions>,
    },
    List {
        prefix: Bytes,
        start: Bytes,
        limit: Option<usize>,
    },
    Grant {
        id: LeaseId,
        ttl: i64,
    },
    Revoke(LeaseId),
    Renew(LeaseId),
    Lease {
        id: LeaseId,
        keys: bool,
    },
    Leases,
    Compact(Revision),
    Election(Election),
    /// A backup, or in etcd's API a snapshot.
    Backup,
}

#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) request: Request,
    pub(super) api: Api,
    pub(super) user: &'static User,
    /// Whether the member may answer from its own state.
    pub(super) is_local: bool,
}

impl Call {
    /// Whether the call may change a key, or whether a lease exists.
    pub(super) fn may_write(&self) -> bool {
        match &self.request {
            Request::Operation(Operation::Txn(txn)) => super::reference::may_write(txn),
            Request::Operation(operation) => !matches!(operation, Operation::Range(_)),
            Request::Election(election) => !matches!(election, Election::Leader { .. }),
            Request::Write(_) | Request::Grant { .. } | Request::Revoke(_) | Request::Compact(_) => true,
            _ => false,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Done,
    Operation(OperationResponse),
    /// The status 200 or 409 of a route under `/kvstore/`.
    Entry {
        status: u16,
        key: Bytes,
        value: Bytes,
        ver: u64,
        lease: LeaseId,
    },
    /// The status 304 or 412.
    ConditionFailed(u16),
    Keys(Vec<Bytes>),
    Leader(Record),
    /// An election has no leader, or the caller's token is not that of the leader.
    NotLeader,
    /// The ID is 0 if the node has picked it.
    Granted {
        id: LeaseId,
        ttl: i64,
    },
    /// The TTL is 0 if there is no such lease.
    Lease {
        id: LeaseId,
        ttl: i64,
        keys: Vec<Bytes>,
    },
    /// Those of the generated requests, in order.
    Leases(Vec<LeaseId>),
    Backup {
        records: Vec<Record>,
        leases: BTreeMap<LeaseId, i64>,
    },
}

#[derive(Clone, Debug)]
pub(super) enum Outcome {
    /// With the store's revision, if the answer has it.
    Answered(Option<Revision>, Answer),
    /// An error that the request and the store's state must explain. It is a status, and then
    /// etcd's message or the native API's code.
    Refused(String),
    /// The call was not carried out, because of a fault, of load or of a lack of space.
    Unavailable(String),
    Unknown(String),
    /// No state explains this.
    Invalid(String),
}
