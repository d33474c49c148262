//! Finds the leases that a voter must not renew because of its undecided votes.
//!
//! An entry may have been decided, and answered to its client, although this voter has not applied
//! it. But a quorum has voted for such an entry, so every quorum that renews a lease has a voter
//! that holds the vote or has applied the entry.

use crate::lease_owners::lease_attachments;
use crate::{Caller, Command, KeyRange, LeaseId, Maintenance, Mvcc, Request, Required};
use paxos_consensus::replica::operation::{Act, Entry, Operation};
use std::collections::BTreeSet;

/// The leases that undecided entries may end, or take away from one caller.
#[derive(Default)]
pub(super) struct EndangeredLeases {
    has_all: bool,
    ids: BTreeSet<LeaseId>,
}

impl EndangeredLeases {
    /// Examines the entries in `votes`. `store` is the voter's applied state.
    pub(super) fn find<'a>(votes: impl Iterator<Item = &'a Entry<Command>>, store: &Mvcc, caller: &Caller) -> Self {
        let mut endangered = EndangeredLeases::default();
        for operation in votes.flat_map(Entry::operations) {
            if let Operation::InSession { act, .. } = operation {
                endangered.add_act(act, store, caller);
            }
        }
        endangered
    }

    pub(super) fn contains(&self, id: LeaseId) -> bool {
        self.has_all || self.ids.contains(&id)
    }

    /// This and the next two functions list what is harmless, so that anything new is not.
    fn add_act(&mut self, act: &Act<Command>, store: &Mvcc, caller: &Caller) {
        match act {
            Act::Apply(Command::Call(call)) => self.add_request(&call.request, store, caller),
            Act::Apply(Command::Maintain(maintenance)) => self.has_all |= !is_harmless(maintenance),
            Act::Apply(Command::Write { .. } | Command::Collect { .. } | Command::RaiseFloor { .. })
            | Act::OpenSession
            | Act::ExpireSession(_)
            | Act::ExpireUnused(_)
            | Act::RaiseLevel(_)
            | Act::ChangeSettings(_)
            | Act::Register { .. } => {}
            _ => self.has_all = true,
        }
    }

    fn add_request(&mut self, request: &Request, store: &Mvcc, caller: &Caller) {
        match request {
            Request::Revoke(id) => _ = self.ids.insert(*id),
            // To renew a lease, the caller must be allowed to write all its keys.
            Request::Write(_) | Request::Txn(_) if store.users.are_enforced() => {
                for (id, key) in lease_attachments(request) {
                    if id != 0 && store.authorize(caller, &Required::Write(KeyRange::one(key.clone()))).is_err() {
                        self.ids.insert(id);
                    }
                }
            }
            Request::Write(_)
            | Request::Txn(_)
            | Request::Compact(_)
            | Request::Grant { .. }
            | Request::Renew(_)
            | Request::RenewAndMark(_)
            | Request::SetHistory(_)
            | Request::LimitRequests(_)
            | Request::Alarm { .. } => {}
            _ => self.has_all = true,
        }
    }
}

/// An expiry of a marked lease is harmless, because a quorum already refuses to renew it.
fn is_harmless(maintenance: &Maintenance) -> bool {
    use Maintenance::{Ages, Declare, Expire, Forget, Label, Sweep, Trim};
    matches!(maintenance, Expire(_) | Sweep | Trim(_) | Forget(_) | Ages(_) | Declare(..) | Label(_))
}
