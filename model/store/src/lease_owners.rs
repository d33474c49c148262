//! Lease ownership, from feature level 3 on.
//!
//! Using a lease requires the permission to write all its keys. That rule alone does not protect an
//! empty lease: another user could revoke it, or attach a key that locks the first user out. A
//! lease therefore belongs to the user to whom it was granted. Other users, except administrators,
//! may
//!
//! - attach only keys that the owner may write, too;
//! - revoke the lease only while it has keys, and only if no other user has attached one.
//!
//! As in etcd, these two rules do not protect the leases of a user who has etcd's roles. For those,
//! the permission to write all the keys is enough.
//!
//! A lease that a write has created for its own key is *implicit* until somebody renews it.
//! Rewriting that key leaves the lease *abandoned*, without keys. Its client may still revoke or
//! reuse it, so the newest abandoned leases are kept. They are evicted when a new lease needs the
//! space.

use super::error::Error;
use super::limits::LEASES_MAX;
use super::permission::{Caller, Required};
use super::record::{KeyRange, LeaseId};
use super::request::Request;
use super::restore::Restore;
use super::txn::Operation;
use super::users::User;
use super::write::{WithLease, Write};
use super::{Bytes, Mvcc};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

/// The maximum number of abandoned leases: those that a write created for its own key, and that
/// have since lost all keys. Beyond this number, the oldest abandoned lease is removed.
const ABANDONED_LEASES_MAX: usize = 1024;

/// Who owns a lease, and how it was created. Restored leases and leases from before feature level 3
/// have the default value, which has no owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LeaseOwnership {
    /// The serial number of the user who was granted the lease.
    owner: Option<u64>,
    /// Whether a user other than the owner has attached a key to the lease.
    is_lent: bool,
    origin: LeaseOrigin,
}

/// How a lease was created, which decides whether the store may remove it before it expires.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum LeaseOrigin {
    /// A client has asked for the lease, or has renewed it.
    #[default]
    Explicit,
    /// The lease was created as a side effect of a write, for the written key, and nobody has
    /// renewed it since.
    Implicit,
    /// The lease was created as a side effect of a write, and has since lost all its keys. The
    /// store may remove it before it expires, to make space for other leases.
    Abandoned,
}

/// The ownership of all leases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LeaseOwnershipTable {
    /// The ownership of each lease. Leases with the default [`LeaseOwnership`] are omitted.
    pub(super) leases: OrdMap<LeaseId, LeaseOwnership>,
    /// The leases whose origin is [`LeaseOrigin::Abandoned`]. The store assigns their IDs in rising
    /// order, so the lowest ID belongs to the oldest lease.
    abandoned: OrdSet<LeaseId>,
}

impl LeaseOwnershipTable {
    fn get(&self, id: LeaseId) -> LeaseOwnership {
        self.leases.get(&id).copied().unwrap_or_default()
    }

    pub(super) fn set(&mut self, id: LeaseId, ownership: LeaseOwnership) {
        if ownership == LeaseOwnership::default() {
            self.leases.remove(&id);
        } else {
            self.leases.insert(id, ownership);
        }
        if ownership.origin == LeaseOrigin::Abandoned {
            self.abandoned.insert(id);
        } else {
            self.abandoned.remove(&id);
        }
    }

    pub(super) fn set_origin(&mut self, id: LeaseId, origin: LeaseOrigin) {
        let present = self.get(id);
        if present.origin != origin {
            self.set(id, LeaseOwnership { origin, ..present });
        }
    }
}

/// The two users involved when a request uses another user's lease.
struct LeaseOwnerAndRequester<'a> {
    /// The user who sent the request.
    non_owner: &'a User,
    /// The user to whom the lease was granted.
    owner: &'a User,
}

/// Returns each key that `request` may attach to a lease in any branch, with the ID of that lease.
pub(super) fn lease_attachments(request: &Request) -> Vec<(LeaseId, &Bytes)> {
    match request {
        Request::Write(Write { key, lease: WithLease::Existing(id), .. }) => vec![(*id, key)],
        Request::Txn(txn) => Vec::from_iter(txn.all_operations().filter_map(|operation| match operation {
            Operation::Put(put) => Some((put.lease, &put.key)),
            _ => None,
        })),
        Request::Restore(Restore::Records(records)) => {
            records.iter().map(|record| (record.lease, &record.key)).collect()
        }
        _ => Vec::new(),
    }
}

impl Mvcc {
    /// Records `caller` as the owner of a new lease.
    pub(super) fn set_lease_owner(&mut self, id: LeaseId, caller: &Caller, origin: LeaseOrigin) {
        if self.rules().leases_have_owners {
            let owner = self.users.user_of(caller).map(|user| user.serial);
            self.owners.set(id, LeaseOwnership { owner, is_lent: false, origin });
        }
    }

    /// Returns the calling user and the owner of lease `id`, if the caller is using another user's
    /// lease and is therefore restricted.
    ///
    /// Returns `None` if no restriction applies:
    ///
    /// - permissions are not enforced;
    /// - the caller is the owner or an administrator;
    /// - the owner is unknown, or is a user managed through etcd's API.
    fn owner_and_restricted_requester(&self, id: LeaseId, caller: &Caller) -> Option<LeaseOwnerAndRequester<'_>> {
        let serial = self.owners.get(id).owner.filter(|_| self.users.are_enforced())?;
        let is_non_owner = |user: &&User| user.serial != serial && !self.users.allow(user, &Required::Admin);
        let non_owner = self.users.user_of(caller).filter(is_non_owner)?;
        let owner = self.users.all().iter().find(|user| user.serial == serial)?;
        self.users.roles().holder(&owner.name).is_none().then_some(LeaseOwnerAndRequester { non_owner, owner })
    }

    /// Fails if `request` revokes another user's lease or attaches a key to it in a way that is not
    /// allowed: see [`Error::LeaseOfAnotherUser`]. Otherwise returns each key that the request may
    /// attach to another user's lease, with the lease's ID. Pass the list to
    /// [`Mvcc::mark_leases_used_by_others`] after executing the request.
    pub(super) fn check_lease_ownership(
        &self,
        caller: &Caller,
        request: &Request,
    ) -> Result<Vec<(LeaseId, Bytes)>, Error> {
        if let Request::Revoke(id) = *request
            && let Some(LeaseOwnerAndRequester { non_owner, .. }) = self.owner_and_restricted_requester(id, caller)
            && (self.owners.get(id).is_lent || self.keyspace.keys_attached_to_lease(id).is_empty())
        {
            return Err(Error::LeaseOfAnotherUser(non_owner.name.clone(), id));
        }
        let mut borrowed = Vec::new();
        for (id, key) in lease_attachments(request) {
            let Some(LeaseOwnerAndRequester { non_owner, owner }) = self.owner_and_restricted_requester(id, caller)
            else {
                continue;
            };
            if !Required::Write(KeyRange::one(key.clone())).is_granted_by(&owner.permissions) {
                return Err(Error::LeaseOfAnotherUser(non_owner.name.clone(), id));
            }
            borrowed.extend((self.get(key).lease != id).then(|| (id, key.clone())));
        }
        Ok(borrowed)
    }

    /// Marks each lease to which the request just executed has attached a key, on behalf of a user
    /// other than the lease's owner. `borrowed` lists the candidate pairs of lease and key; a pair
    /// is ignored if the key was not actually attached.
    pub(super) fn mark_leases_used_by_others(&mut self, borrowed: Vec<(LeaseId, Bytes)>) {
        for (id, _) in borrowed.into_iter().filter(|(id, key)| self.keyspace.get(key).lease == *id) {
            self.owners.set(id, LeaseOwnership { is_lent: true, ..self.owners.get(id) });
        }
    }

    /// Returns the leases that gain or lose a key when `key` is written with `lease`. Leases that a
    /// client has explicitly requested or renewed are left out, because the store never removes
    /// those early.
    pub(super) fn implicit_leases_touched_by(&self, key: &Bytes, lease: LeaseId) -> impl Iterator<Item = LeaseId> {
        let touched = (!self.owners.leases.is_empty()).then(|| [self.get(key).lease, lease]);
        touched.into_iter().flatten().filter(|id| self.owners.get(*id).origin != LeaseOrigin::Explicit)
    }

    /// Marks each lease in `implicit` as [`LeaseOrigin::Abandoned`] if it has no keys, and as
    /// [`LeaseOrigin::Implicit`] otherwise. Then removes the oldest abandoned leases until at most
    /// [`ABANDONED_LEASES_MAX`] remain.
    pub(super) fn update_abandoned_leases(&mut self, implicit: Vec<LeaseId>) {
        for id in implicit {
            let origin = if self.keyspace.keys_attached_to_lease(id).is_empty() {
                LeaseOrigin::Abandoned
            } else {
                LeaseOrigin::Implicit
            };
            self.owners.set_origin(id, origin);
        }
        while self.owners.abandoned.len() > ABANDONED_LEASES_MAX {
            self.evict_oldest_abandoned_lease();
        }
    }

    /// Removes the oldest lease that was created as a side effect of a write and has since lost all
    /// its keys. Returns false if there is no such lease.
    fn evict_oldest_abandoned_lease(&mut self) -> bool {
        self.owners.abandoned.remove_min().map(|id| self.remove_lease_entry(id)).is_some()
    }

    /// Returns the number of leases without the abandoned ones, which must not prevent a grant.
    pub fn leases_in_use(&self) -> usize {
        self.lease_count().saturating_sub(self.owners.abandoned.len())
    }

    /// Returns whether the store can take another lease. If it is limited to [`LEASES_MAX`] leases
    /// and has that many, first tries to remove an unused one ([`LeaseOrigin::Abandoned`]).
    pub(super) fn try_make_space_for_lease(&mut self) -> bool {
        !self.has_fixed_lease_limit() || self.leases.len() < LEASES_MAX || self.evict_oldest_abandoned_lease()
    }
}
