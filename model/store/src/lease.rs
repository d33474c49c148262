//! Leases. The keys attached to a lease are deleted unless its holder keeps renewing it.
//!
//! The store has no clock. Instead, each grant and each renewal gets a unique serial number. The
//! nodes time the leases ([`super::LeaseTimers`]), and propose an expiry that names this number. If
//! the lease was renewed in the meantime, the expiry has no effect.
//!
//! A *marked* lease may also be renewed without the log. Its expiry needs the consent of a quorum:
//! see [`super::lease_quorum`].

use super::draft::{deletion_record, next_http_key_version};
use super::error::Error;
use super::lease_owners::{LeaseOrigin, LeaseOwnership};
use super::limits::{KEYS_MAX, MARKED_TTL_MAX, TTL_MAX, TTL_MIN};
use super::record::LeaseId;
use super::{Bytes, Mvcc};
use serde::{Deserialize, Serialize};

/// The start of automatically assigned lease IDs, far above the IDs that people usually choose.
const FIRST_ASSIGNED_LEASE_ID: LeaseId = 1 << 40;

/// The stored state of a lease: its TTL, and the serial number of its last grant or renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Lease {
    /// The time to live, in seconds.
    pub ttl: i64,
    /// The serial number of the last renewal, or of the grant.
    pub serial: u64,
}

impl Lease {
    pub(super) fn ttl_ms(self) -> u64 {
        self.ttl.unsigned_abs().saturating_mul(1000)
    }
}

/// A node's proposal to revoke a lease, because its TTL has passed since the renewal with this
/// serial number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Expiry {
    /// The ID of the lease.
    pub lease: LeaseId,
    /// The serial number of the lease's last grant or renewal. If the lease has been renewed since,
    /// the expiry has no effect.
    pub serial: u64,
}

/// A lease that has just been granted.
pub(super) struct GrantedLease {
    pub(super) id: LeaseId,
    /// The time to live, in seconds.
    pub(super) ttl: i64,
}

impl Mvcc {
    /// Returns the lease with this ID, if it exists.
    pub fn lease(&self, id: LeaseId) -> Option<Lease> {
        self.leases.get(&id).copied().or_else(|| self.marked_lease(id))
    }

    /// Returns the lease with this ID, if it exists and may be renewed in memory.
    pub fn marked_lease(&self, id: LeaseId) -> Option<Lease> {
        self.marked_leases.get(&id).copied()
    }

    /// Returns all leases, ordered by ID.
    pub fn leases(&self) -> impl ExactSizeIterator<Item = (LeaseId, Lease)> + '_ {
        let mut unmarked = self.leases.iter().peekable();
        let mut marked = self.marked_leases.iter().peekable();
        (0..self.lease_count()).map(move |_| {
            let lower = marked.next_if(|(id, _)| unmarked.peek().is_none_or(|(other, _)| id < other));
            let (id, lease) = lower.or_else(|| unmarked.next()).expect("the two maps hold as many leases as counted");
            (*id, *lease)
        })
    }

    pub(super) fn lease_count(&self) -> usize {
        self.leases.len() + self.marked_leases.len()
    }

    /// Whether the store itself limits the number of leases. If not, each node refuses grants by
    /// its memory quota, before it proposes them.
    pub fn has_fixed_lease_limit(&self) -> bool {
        !self.rules().renews_leases_in_memory
    }

    /// Returns the keys that are attached to a lease, in order.
    pub fn keys_of(&self, id: LeaseId) -> Vec<Bytes> {
        self.keyspace.keys_attached_to_lease(id).into_iter().collect()
    }

    /// Fails if the lease does not exist or cannot take another key. `added` is the net number of
    /// keys that the request has already attached to it.
    pub(super) fn check_lease_capacity(&self, id: LeaseId, added: isize) -> Result<(), Error> {
        self.lease(id).ok_or(Error::LeaseNotFound)?;
        if self.hard_request_limits().is_some()
            || self.keyspace.keys_attached_to_lease(id).len().saturating_add_signed(added) < KEYS_MAX
        {
            Ok(())
        } else {
            Err(Error::LeaseFull)
        }
    }

    /// Grants a lease, and returns its ID and TTL. If `id` is 0, the store assigns the ID.
    pub(super) fn grant_lease(&mut self, mut id: LeaseId, ttl: i64) -> Result<GrantedLease, Error> {
        if ttl > TTL_MAX {
            return Err(Error::TtlTooLarge);
        }
        if self.lease(id).is_some() {
            return Err(Error::LeaseExists);
        }
        if !self.try_make_space_for_lease() {
            return Err(Error::TooManyLeases);
        }
        let mut serial = self.allocate_serial_number();
        while id == 0 || self.lease(id).is_some() {
            serial = self.allocate_serial_number();
            id = FIRST_ASSIGNED_LEASE_ID.wrapping_add_unsigned(serial);
        }
        let ttl = ttl.max(TTL_MIN);
        self.leases.insert(id, Lease { ttl, serial });
        Ok(GrantedLease { id, ttl })
    }

    /// Renews a lease. Returns its TTL, or `None` if there is no such lease.
    pub(super) fn renew_lease(&mut self, id: LeaseId) -> Option<i64> {
        let ttl = self.lease(id)?.ttl;
        let serial = self.allocate_serial_number();
        let leases = if self.marked_leases.contains_key(&id) { &mut self.marked_leases } else { &mut self.leases };
        leases.insert(id, Lease { ttl, serial });
        self.owners.set_origin(id, LeaseOrigin::Explicit);
        Some(ttl)
    }

    /// Like [`Mvcc::renew_lease`], and marks the lease if its TTL is short enough. The new serial
    /// number voids the expiries that nodes have proposed by their own timers.
    pub(super) fn renew_and_mark_lease(&mut self, id: LeaseId) -> Option<i64> {
        let ttl = self.renew_lease(id)?;
        if ttl <= MARKED_TTL_MAX
            && let Some(lease) = self.leases.remove(&id)
        {
            self.marked_leases.insert(id, lease);
        }
        Some(ttl)
    }

    /// Removes a lease, but not its keys.
    pub(super) fn remove_lease_entry(&mut self, id: LeaseId) -> Option<Lease> {
        self.owners.set(id, LeaseOwnership::default());
        self.leases.remove(&id).or_else(|| self.marked_leases.remove(&id))
    }

    /// Revokes a lease, and deletes all its keys in one revision.
    pub(super) fn revoke_lease(&mut self, id: LeaseId) -> Result<(), Error> {
        self.remove_lease_entry(id).ok_or(Error::LeaseNotFound)?;
        let revision = self.revision() + 1;
        let delete = |key: Bytes| deletion_record(key.clone(), revision, next_http_key_version(&self.get(&key)));
        self.commit_revision(self.keys_of(id).into_iter().map(delete).collect());
        Ok(())
    }

    /// Revokes each lease in `expiries`, unless it has been renewed since its expiry was proposed.
    /// Stops once it has deleted [`KEYS_MAX`] keys; the nodes then propose the remaining expiries
    /// again.
    pub(super) fn expire_leases(&mut self, expiries: &[Expiry]) {
        let mut keys = 0;
        for Expiry { lease, serial } in expiries {
            if keys < KEYS_MAX && self.lease(*lease).is_some_and(|present| present.serial == *serial) {
                // Clients cannot renew during a restore, so renew the lease for them.
                if self.check_no_unfinished_restore().is_err() {
                    self.renew_lease(*lease);
                    continue;
                }
                keys += self.keyspace.keys_attached_to_lease(*lease).len();
                let _ = self.revoke_lease(*lease);
            }
        }
    }
}
