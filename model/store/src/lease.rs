//! Leases: keys that are deleted unless their holder keeps renewing.
//!
//! The store knows no time. Each grant and each renewal gets a serial number that is never used
//! again. Nodes time the leases ([`super::LeaseTimers`]), and propose to expire one by naming that
//! number. An expiry that comes after another renewal does nothing.

use super::draft::{deletion, next_ver};
use super::error::Error;
use super::lease_owners::{Origin, Ownership};
use super::limits::{KEYS_MAX, TTL_MAX, TTL_MIN};
use super::record::LeaseId;
use super::{Bytes, Mvcc};
use serde::{Deserialize, Serialize};

/// The IDs that the store chooses begin here, away from those that people choose.
const FIRST_CHOSEN_ID: LeaseId = 1 << 40;

/// A lease.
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

/// Says that the time to live has passed since a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Expiry {
    /// The lease.
    pub lease: LeaseId,
    /// The serial number of the renewal.
    pub serial: u64,
}

impl Mvcc {
    /// The lease with this ID.
    pub fn lease(&self, id: LeaseId) -> Option<Lease> {
        self.leases.get(&id).copied()
    }

    /// All leases, in the order of their IDs.
    pub fn leases(&self) -> impl ExactSizeIterator<Item = (LeaseId, Lease)> + '_ {
        self.leases.iter().map(|(id, lease)| (*id, *lease))
    }

    /// The keys of a lease, in order.
    pub fn keys_of(&self, id: LeaseId) -> Vec<Bytes> {
        self.keyspace.leased(id).into_iter().collect()
    }

    /// Refuses another key for a lease, whose number of keys is about to change by `added` already.
    pub(super) fn check_lease_capacity(&self, id: LeaseId, added: isize) -> Result<(), Error> {
        self.lease(id).ok_or(Error::LeaseNotFound)?;
        if self.ceiling().is_some() || self.keyspace.leased(id).len().saturating_add_signed(added) < KEYS_MAX {
            Ok(())
        } else {
            Err(Error::LeaseFull)
        }
    }

    /// Grants a lease; with the ID 0, one whose ID the store chooses. Returns its ID and its TTL.
    pub(super) fn grant(&mut self, mut id: LeaseId, ttl: i64) -> Result<(LeaseId, i64), Error> {
        if ttl > TTL_MAX {
            return Err(Error::TtlTooLarge);
        }
        if self.leases.contains_key(&id) {
            return Err(Error::LeaseExists);
        }
        if !self.make_space_for_lease() {
            return Err(Error::TooManyLeases);
        }
        let mut serial = self.next_serial();
        while id == 0 || self.leases.contains_key(&id) {
            serial = self.next_serial();
            id = FIRST_CHOSEN_ID.wrapping_add_unsigned(serial);
        }
        let ttl = ttl.max(TTL_MIN);
        self.leases.insert(id, Lease { ttl, serial });
        Ok((id, ttl))
    }

    /// Renews a lease. Returns its TTL, or `None` if there is no such lease.
    pub(super) fn renew(&mut self, id: LeaseId) -> Option<i64> {
        let ttl = self.lease(id)?.ttl;
        let serial = self.next_serial();
        self.leases.insert(id, Lease { ttl, serial });
        self.owners.set_origin(id, Origin::Explicit);
        Some(ttl)
    }

    /// Removes a lease, but not its keys.
    pub(super) fn forget_lease(&mut self, id: LeaseId) -> Option<Lease> {
        self.owners.set(id, Ownership::default());
        self.leases.remove(&id)
    }

    /// Ends a lease, and deletes its keys in one revision.
    pub(super) fn revoke(&mut self, id: LeaseId) -> Result<(), Error> {
        self.forget_lease(id).ok_or(Error::LeaseNotFound)?;
        let revision = self.revision() + 1;
        let delete = |key: Bytes| deletion(key.clone(), revision, next_ver(&self.get(&key)));
        self.commit(self.keys_of(id).into_iter().map(delete).collect());
        Ok(())
    }

    /// Revokes the leases that were not renewed since. Stops after [`KEYS_MAX`] keys: the nodes
    /// propose the rest again.
    pub(super) fn expire(&mut self, expiries: &[Expiry]) {
        let mut keys = 0;
        for Expiry { lease, serial } in expiries {
            if keys < KEYS_MAX && self.lease(*lease).is_some_and(|present| present.serial == *serial) {
                if self.check_restored().is_err() {
                    self.renew(*lease);
                    continue;
                }
                keys += self.keyspace.leased(*lease).len();
                let _ = self.revoke(*lease);
            }
        }
    }
}
