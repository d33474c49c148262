//! A naive store on one machine, for the commands that the scopes send. It shares no code with
//! [`paxos_model::mvcc`].

use crate::collections::VecMap;
use crate::display::listed;
use paxos_model::mvcc::{
    Bytes, Command, Error, LeaseId, Maintenance, Operation, OperationResponse, Record, Reply, Request, Response,
    Returned, Revision, Txn, UserChange,
};
use std::fmt;

/// A key, its value, and the revision that wrote it. A deletion has the empty value.
pub(super) type Row = (Bytes, Bytes, Revision);

pub(super) fn row(record: &Record) -> Row {
    (record.key.clone(), record.value.clone(), record.mod_revision)
}

pub(super) fn told(rows: &[Row]) -> String {
    listed(rows, |(key, value, revision)| format!("{key:?} = {value:?} @{revision}"))
}

/// What a client learns from an answer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Shown {
    /// The request was done, or has `failed` in its compare or for lack of its lease.
    Result { revision: Revision, failed: bool, read: Vec<Row> },
    /// A write of feature level 1 was done.
    Written,
    /// A write of feature level 1 came after the raise.
    Outdated,
    /// The caller lacks the permission.
    Denied,
    /// The cluster is below feature level 2.
    LevelTooLow,
}

impl fmt::Display for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Shown::Result { revision, failed, read } => {
                write!(f, "{} at revision {revision}", if *failed { "failure" } else { "success" })?;
                if read.is_empty() { Ok(()) } else { write!(f, " with {}", told(read)) }
            }
            Shown::Written => f.write_str("success at level 1"),
            Shown::Outdated => f.write_str("\"outdated\""),
            Shown::Denied => f.write_str("\"denied\""),
            Shown::LevelTooLow => f.write_str("\"level too low\""),
        }
    }
}

impl Shown {
    pub(super) fn of_reply(reply: &Reply) -> Shown {
        match reply {
            Reply::Returned(returned) => Shown::of(returned),
            Reply::Outdated => Shown::Outdated,
            _ => Shown::Written,
        }
    }

    pub(super) fn of(returned: &Returned) -> Shown {
        let (failed, read) = match &returned.result {
            Err(Error::Denied(..) | Error::UnknownCaller) => return Shown::Denied,
            Err(Error::LevelTooLow) => return Shown::LevelTooLow,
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
        Shown::Result { revision: returned.revision, failed, read }
    }
}

/// The store after some slots. It has one user beside the administrator, and one lease at most.
#[derive(Clone, Debug, Hash)]
pub(super) struct Serial {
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

impl Serial {
    pub(super) fn new() -> Serial {
        let (keys, events) = Default::default();
        Serial { level: 0, revision: 1, compacted: -1, has_lease: false, is_allowed: true, keys, events }
    }

    pub(super) fn rows(&self) -> Vec<Row> {
        self.keys.values().map(|(row, _)| row.clone()).collect()
    }

    /// The answer to the user's range of all keys.
    pub(super) fn range(&self) -> Shown {
        match self {
            Serial { level: 0 | 1, .. } => Shown::LevelTooLow,
            Serial { is_allowed: false, .. } => Shown::Denied,
            _ => Shown::Result { revision: self.revision, failed: false, read: self.rows() },
        }
    }

    /// An expiry changes nothing here: the judge calls [`Serial::end_lease`] if it sees the end.
    pub(super) fn apply(&mut self, command: &Command) -> Shown {
        let mut read = Vec::new();
        let succeeded = match command {
            Command::Write { .. } if self.level > 1 => return Shown::Outdated,
            Command::Write { puts, .. } => {
                for put in puts {
                    self.keys.insert(put.key.clone().into(), ((put.key.clone().into(), put.val.clone().into(), 1), 0));
                }
                return Shown::Written;
            }
            _ if self.level < 2 => return Shown::LevelTooLow,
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
                _ if !self.is_allowed => return Shown::Denied,
                request => self.perform(request, &mut read),
            },
            other => unreachable!("no scope sends {other:?}"),
        };
        Shown::Result { revision: self.revision, failed: !succeeded, read }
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

    /// Each compare of the scopes asks whether a key exists, and each range is of all keys.
    fn txn(&mut self, txn: &Txn, read: &mut Vec<Row>) -> bool {
        let succeeded = txn.compares.iter().all(|compare| self.keys.contains_key(&compare.keys.key));
        let revision = self.revision + 1;
        for operation in if succeeded { &txn.success } else { &txn.failure } {
            match operation {
                Operation::Range(_) => read.extend(self.rows()),
                Operation::Put(put) if put.lease != 0 && !self.has_lease => return false,
                Operation::Put(put) => self.change((put.key.clone(), put.value.clone(), revision), put.lease),
                Operation::Delete(delete) => self.change((delete.keys.key.clone(), Bytes::default(), revision), 0),
                other => unreachable!("no scope sends {other:?}"),
            }
        }
        succeeded
    }

    /// Deletes the keys of the lease in one revision. Returns whether there was a lease.
    pub(super) fn end_lease(&mut self) -> bool {
        let revision = self.revision + 1;
        for (key, _) in self.keys.clone().into_iter().filter(|(_, (_, lease))| *lease != 0) {
            self.change((key, Bytes::default(), revision), 0);
        }
        std::mem::take(&mut self.has_lease)
    }

    fn change(&mut self, row: Row, lease: LeaseId) {
        self.revision = row.2;
        self.events.push(row.clone());
        if row.1.is_empty() {
            self.keys.remove(&row.0);
        } else {
            self.keys.insert(row.0.clone(), (row, lease));
        }
    }
}
