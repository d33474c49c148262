//! A simple reference store on one machine, for the commands that the scopes send. It shares no
//! code with [`paxos_store`].

use crate::collections::VecMap;
use crate::display::listed;
use paxos_store::{
    Bytes, Command, Error, LeaseId, Maintenance, Operation, OperationResponse, Record, Reply, Request, Response,
    Returned, Revision, Txn, UserChange,
};
use std::fmt;

/// A key, its value, and the revision that wrote it. A deletion has the empty value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Row {
    pub(super) key: Bytes,
    value: Bytes,
    pub(super) revision: Revision,
}

pub(super) fn row(record: &Record) -> Row {
    Row { key: record.key.clone(), value: record.value.clone(), revision: record.mod_revision }
}

pub(super) fn describe_rows(rows: &[Row]) -> String {
    listed(rows, |Row { key, value, revision }| format!("{key:?} = {value:?} @{revision}"))
}

/// What a client learns from an answer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum ClientResult {
    /// The request was executed. `failed` is set if its comparison failed or its lease was missing.
    Result { revision: Revision, failed: bool, read: Vec<Row> },
    /// A write of feature level 1 was done.
    Written,
    /// A write of feature level 1 came after the level was raised.
    Outdated,
    /// The caller lacks the permission.
    Denied,
    /// The cluster is below feature level 2.
    LevelTooLow,
}

impl fmt::Display for ClientResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClientResult::Result { revision, failed, read } => {
                write!(f, "{} at revision {revision}", if *failed { "failure" } else { "success" })?;
                if read.is_empty() { Ok(()) } else { write!(f, " with {}", describe_rows(read)) }
            }
            ClientResult::Written => f.write_str("success at level 1"),
            ClientResult::Outdated => f.write_str("\"outdated\""),
            ClientResult::Denied => f.write_str("\"denied\""),
            ClientResult::LevelTooLow => f.write_str("\"level too low\""),
        }
    }
}

impl ClientResult {
    pub(super) fn of_reply(reply: &Reply) -> ClientResult {
        match reply {
            Reply::Returned(returned) => ClientResult::of(returned),
            Reply::Outdated => ClientResult::Outdated,
            _ => ClientResult::Written,
        }
    }

    pub(super) fn of(returned: &Returned) -> ClientResult {
        let (failed, read) = match &returned.result {
            Err(Error::Denied(..) | Error::UnknownCaller) => return ClientResult::Denied,
            Err(Error::LevelTooLow) => return ClientResult::LevelTooLow,
            Ok(Response::Range(range)) => (false, range.records.iter().map(row).collect()),
            Ok(Response::Txn(txn)) => {
                let read = txn.responses.iter().flat_map(|response| match response {
                    OperationResponse::Range(range) => range.records.as_slice(),
                    _ => &[],
                });
                (!txn.succeeded, read.map(row).collect())
            }
            Ok(Response::Renewed(ttls)) => (ttls.contains(&None), Vec::new()),
            other => (other.is_err(), Vec::new()),
        };
        ClientResult::Result { revision: returned.revision, failed, read }
    }
}

/// The reference store after some slots. It has one user besides the administrator, and at most one
/// lease.
#[derive(Clone, Debug, Hash)]
pub(super) struct SerialStore {
    pub(super) level: u32,
    pub(super) revision: Revision,
    pub(super) compacted: Revision,
    pub(super) has_lease: bool,
    /// Whether the user may read and write.
    pub(super) is_allowed: bool,
    keys: VecMap<Bytes, (Row, LeaseId)>,
    /// Every change from feature level 2 on, in order.
    pub(super) events: Vec<Row>,
}

impl SerialStore {
    pub(super) fn new() -> SerialStore {
        let (keys, events) = Default::default();
        SerialStore { level: 0, revision: 1, compacted: -1, has_lease: false, is_allowed: true, keys, events }
    }

    pub(super) fn rows(&self) -> Vec<Row> {
        self.keys.values().map(|(row, _)| row.clone()).collect()
    }

    /// The answer to the user's range of all keys.
    pub(super) fn range(&self) -> ClientResult {
        match self {
            SerialStore { level: 0 | 1, .. } => ClientResult::LevelTooLow,
            SerialStore { is_allowed: false, .. } => ClientResult::Denied,
            _ => ClientResult::Result { revision: self.revision, failed: false, read: self.rows() },
        }
    }

    /// Applies `command`. An expiry changes nothing here: the checker calls
    /// [`SerialStore::end_lease`] when it sees that the lease has ended.
    pub(super) fn apply(&mut self, command: &Command) -> ClientResult {
        let mut read = Vec::new();
        let succeeded = match command {
            Command::Write { .. } if self.level > 1 => return ClientResult::Outdated,
            Command::Write { puts, .. } => {
                for put in puts {
                    let row = Row { key: put.key.clone().into(), value: put.val.clone().into(), revision: 1 };
                    self.keys.insert(put.key.clone().into(), (row, 0));
                }
                return ClientResult::Written;
            }
            _ if self.level < 2 => return ClientResult::LevelTooLow,
            Command::Maintain(maintenance) => {
                self.is_allowed &= !matches!(**maintenance, Maintenance::FirstToken(_));
                true
            }
            Command::Call(call) => match &call.request {
                Request::Users { change, .. } => {
                    self.is_allowed =
                        matches!(change, UserChange::Set { permissions: Some(all), .. } if !all.is_empty());
                    true
                }
                _ if !self.is_allowed => return ClientResult::Denied,
                request => self.perform(request, &mut read),
            },
            other => unreachable!("no scope sends {other:?}"),
        };
        ClientResult::Result { revision: self.revision, failed: !succeeded, read }
    }

    fn perform(&mut self, request: &Request, read: &mut Vec<Row>) -> bool {
        match request {
            Request::Txn(txn) => self.txn(txn, read),
            Request::Compact(revision) if *revision <= self.compacted => false,
            Request::Compact(revision) => {
                self.compacted = *revision;
                true
            }
            Request::Grant { .. } => !std::mem::replace(&mut self.has_lease, true),
            Request::Renew(_) => self.has_lease,
            Request::Revoke(_) => self.end_lease(),
            other => unreachable!("no scope sends {other:?}"),
        }
    }

    /// Applies a transaction. In these scopes, every comparison tests whether a key exists, and
    /// every range covers all keys.
    fn txn(&mut self, txn: &Txn, read: &mut Vec<Row>) -> bool {
        let succeeded = txn.compares.iter().all(|compare| self.keys.contains_key(&compare.keys.key));
        let revision = self.revision + 1;
        for operation in if succeeded { &txn.success } else { &txn.failure } {
            match operation {
                Operation::Range(_) => read.extend(self.rows()),
                Operation::Put(put) if put.lease != 0 && !self.has_lease => return false,
                Operation::Put(put) => {
                    self.change(Row { key: put.key.clone(), value: put.value.clone(), revision }, put.lease)
                }
                Operation::Delete(delete) => {
                    self.change(Row { key: delete.keys.key.clone(), value: Bytes::default(), revision }, 0)
                }
                other => unreachable!("no scope sends {other:?}"),
            }
        }
        succeeded
    }

    /// Deletes the keys of the lease in one revision. Returns whether there was a lease.
    pub(super) fn end_lease(&mut self) -> bool {
        let revision = self.revision + 1;
        for (key, _) in self.keys.clone().into_iter().filter(|(_, (_, lease))| *lease != 0) {
            self.change(Row { key, value: Bytes::default(), revision }, 0);
        }
        std::mem::take(&mut self.has_lease)
    }

    fn change(&mut self, row: Row, lease: LeaseId) {
        self.revision = row.revision;
        self.events.push(row.clone());
        if row.value.is_empty() {
            self.keys.remove(&row.key);
        } else {
            self.keys.insert(row.key.clone(), (row, lease));
        }
    }
}
