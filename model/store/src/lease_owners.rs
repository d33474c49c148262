//! Whose a lease is, from feature level 3 on.
//!
//! To use a lease takes the permission to write all its keys. That alone protects no empty lease:
//! another user could revoke it, or attach a key that locks the first user out. So a lease belongs
//! to the user who was granted it. Other users, unless they are administrators,
//!
//! - attach only keys that the owner may write, too;
//! - revoke it only while it has keys, and not once one of them has attached a key.
//!
//! The leases of a holder of roles have only the first rule, as in etcd.
//!
//! A lease that a write has made for its own key is *implicit* until somebody renews it. Each
//! rewrite of that key leaves one *abandoned*, without keys. Its client may still revoke it or use
//! it again, so the newest ones stay, but they never keep anybody from a lease.

use super::error::Error;
use super::limits::LEASES_MAX;
use super::permission::{Caller, Required};
use super::record::{KeyRange, LeaseId};
use super::request::Request;
use super::restore::Restore;
use super::txn::Operation;
use super::users::User;
use super::write::{WithLease, Write};
use super::{Bytes, LEVEL_3, Mvcc};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

/// The most abandoned leases. Beyond it the oldest one ends.
const ABANDONED_MAX: usize = 1024;

/// What feature level 3 adds to a lease. Older and restored leases have the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ownership {
    /// The serial number of the user who was granted the lease.
    owner: Option<u64>,
    /// Whether another user has attached a key.
    is_lent: bool,
    origin: Origin,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Origin {
    #[default]
    Explicit,
    Implicit,
    Abandoned,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Table {
    /// Only the leases that differ from the default.
    pub(super) leases: OrdMap<LeaseId, Ownership>,
    /// The store has chosen these IDs, so the lowest is the oldest.
    abandoned: OrdSet<LeaseId>,
}

impl Table {
    fn get(&self, id: LeaseId) -> Ownership {
        self.leases.get(&id).copied().unwrap_or_default()
    }

    pub(super) fn set(&mut self, id: LeaseId, ownership: Ownership) {
        if ownership == Ownership::default() {
            self.leases.remove(&id);
        } else {
            self.leases.insert(id, ownership);
        }
        if ownership.origin == Origin::Abandoned {
            self.abandoned.insert(id);
        } else {
            self.abandoned.remove(&id);
        }
    }

    pub(super) fn set_origin(&mut self, id: LeaseId, origin: Origin) {
        let present = self.get(id);
        if present.origin != origin {
            self.set(id, Ownership { origin, ..present });
        }
    }
}

/// The keys that `request` may attach to a lease, in any branch.
fn attachments(request: &Request) -> Vec<(LeaseId, &Bytes)> {
    match request {
        Request::Write(Write { key, lease: WithLease::Existing(id), .. }) => vec![(*id, key)],
        Request::Txn(txn) => Vec::from_iter(txn.all_operations().filter_map(|operation| match operation {
            Operation::Put(put) => Some((put.lease, &put.key)),
            _ => None,
        })),
        Request::Restore(Restore::Records(records)) => records.iter().map(|it| (it.lease, &it.key)).collect(),
        _ => Vec::new(),
    }
}

impl Mvcc {
    /// Notes that `caller` was granted this lease.
    pub(super) fn set_owner(&mut self, id: LeaseId, caller: &Caller, origin: Origin) {
        if self.head.level >= LEVEL_3 {
            let owner = self.users.user_of(caller).map(|user| user.serial);
            self.owners.set(id, Ownership { owner, is_lent: false, origin });
        }
    }

    /// The user that `caller` is and the owner of the lease, if the rules for other users apply.
    fn non_owner_and_owner(&self, id: LeaseId, caller: &Caller) -> Option<(&User, &User)> {
        let serial = self.owners.get(id).owner.filter(|_| self.users.are_enforced())?;
        let is_stranger = |user: &&User| user.serial != serial && !self.users.allow(user, &Required::Admin);
        let stranger = self.users.user_of(caller).filter(is_stranger)?;
        let owner = self.users.all().iter().find(|user| user.serial == serial)?;
        self.users.roles().holder(&owner.name).is_none().then_some((stranger, owner))
    }

    /// Refuses a request that would take a lease from its owner. Otherwise returns the keys that it
    /// may add to the leases of other users, for [`Mvcc::mark_lent`].
    pub(super) fn check_owners(&self, caller: &Caller, request: &Request) -> Result<Vec<(LeaseId, Bytes)>, Error> {
        if let Request::Revoke(id) = *request
            && let Some((stranger, _)) = self.non_owner_and_owner(id, caller)
            && (self.owners.get(id).is_lent || self.keyspace.leased(id).is_empty())
        {
            return Err(Error::LeaseOfAnotherUser(stranger.name.clone(), id));
        }
        let mut borrowed = Vec::new();
        for (id, key) in attachments(request) {
            let Some((stranger, owner)) = self.non_owner_and_owner(id, caller) else { continue };
            if !Required::Write(KeyRange::one(key.clone())).is_granted_by(&owner.permissions) {
                return Err(Error::LeaseOfAnotherUser(stranger.name.clone(), id));
            }
            borrowed.extend((self.get(key).lease != id).then(|| (id, key.clone())));
        }
        Ok(borrowed)
    }

    /// Marks those of the `borrowed` leases that have got their key.
    pub(super) fn mark_lent(&mut self, borrowed: Vec<(LeaseId, Bytes)>) {
        for (id, _) in borrowed.into_iter().filter(|(id, key)| self.keyspace.get(key).lease == *id) {
            self.owners.set(id, Ownership { is_lent: true, ..self.owners.get(id) });
        }
    }

    /// The implicit leases that a write of `key` with `lease` gives a key, or takes one from.
    pub(super) fn implicit_leases(&self, key: &Bytes, lease: LeaseId) -> impl Iterator<Item = LeaseId> {
        let touched = (!self.owners.leases.is_empty()).then(|| [self.get(key).lease, lease]);
        touched.into_iter().flatten().filter(|id| self.owners.get(*id).origin != Origin::Explicit)
    }

    /// Notes which of the `implicit` leases are abandoned now, and ends those beyond the limit.
    pub(super) fn note_abandoned(&mut self, implicit: Vec<LeaseId>) {
        for id in implicit {
            let origin = if self.keyspace.leased(id).is_empty() { Origin::Abandoned } else { Origin::Implicit };
            self.owners.set_origin(id, origin);
        }
        while self.owners.abandoned.len() > ABANDONED_MAX {
            self.end_abandoned();
        }
    }

    /// Ends the oldest abandoned lease. Returns whether there was one.
    fn end_abandoned(&mut self) -> bool {
        self.owners.abandoned.remove_min().map(|id| self.forget_lease(id)).is_some()
    }

    /// Whether there is room for another lease, if need be in place of an abandoned one.
    pub(super) fn make_space_for_lease(&mut self) -> bool {
        self.leases.len() < LEASES_MAX || self.end_abandoned()
    }
}
