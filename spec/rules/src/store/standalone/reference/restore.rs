//! The reference model of restoring a backup, part by part.

use super::{Reference, keys, refuse_if, unknown, users};
use crate::collections::VecMap;
use paxos_consensus::kv::{FLOOR_MAX, VERSION_MAX};
use paxos_store::limits::{JUMP_MAX, LEASE_BATCH_MAX, RESTORE_BATCH_MAX, TTL_MAX, USERS_MAX};
use paxos_store::{Bytes, Call, Caller, Error, Record, Request, Response, Restore};
use std::sync::Arc;

/// How many revisions the lost cluster may have made after its backup.
const GAP: i64 = 1 << 30;

pub(super) fn validate(part: &Restore) -> Result<(), Error> {
    let is_bad = |key: &[u8], ver| keys::validate_key(key).is_err() || ver == 0 || ver > VERSION_MAX;
    let fits = |count, most| refuse_if(count > most, Error::RequestTooLarge);
    let is_invalid = match part {
        Restore::Begin { revision, .. } => revision.saturating_add(GAP) > JUMP_MAX,
        Restore::Leases(leases) => {
            fits(leases.len(), LEASE_BATCH_MAX)?;
            leases.iter().any(|(id, ttl)| *id == 0 || *ttl > TTL_MAX)
        }
        Restore::Entries(entries) => {
            fits(entries.len(), RESTORE_BATCH_MAX)?;
            entries.iter().any(|entry| is_bad(entry.key.as_bytes(), entry.ver))
        }
        Restore::Records(records) => {
            fits(records.len(), RESTORE_BATCH_MAX)?;
            records.iter().any(|record| {
                let is_value =
                    record.version > 0 && 0 < record.create_revision && record.create_revision <= record.mod_revision;
                let is_deletion = record.version == 0 && record.value.is_empty() && record.lease == 0;
                let is_twice = records.iter().filter(|other| other.key == record.key).count() > 1;
                is_bad(&record.key, record.ver) || is_twice || !(is_value || is_deletion)
            })
        }
        Restore::Users { accounts, .. } => {
            accounts.iter().try_for_each(|account| users::validate_permissions(&account.permissions))?;
            fits(accounts.len(), USERS_MAX)?;
            false
        }
        Restore::Roles { accounts, roles, .. } => {
            accounts.iter().try_for_each(|account| users::validate_permissions(&account.permissions))?;
            roles.holders.windows(2).any(|pair| pair[0].name >= pair[1].name)
        }
        _ => false,
    };
    refuse_if(is_invalid, Error::InvalidBackup)
}

impl Reference {
    pub(crate) fn refuse_while_restoring(&self) -> Result<(), Error> {
        refuse_if(self.is_restoring && self.level >= 3, Error::RestoreUnfinished)
    }

    /// Refuses an initial member's restore unless the store is unused, or a restore is still in
    /// progress.
    pub(super) fn refuse_late_bootstrap_restore(&self, call: &Call) -> Result<(), Error> {
        let begins = matches!(call.request, Request::Restore(Restore::Begin { .. }));
        let is_in_time = self.is_restoring || begins && self.revision == 1 && self.keys.is_empty();
        refuse_if(call.caller == Caller::InitialMember && !is_in_time, Error::Seeded)
    }

    pub(super) fn restart_lease(&mut self, id: i64) {
        self.implicit.remove(&id);
        self.last_serial += 1;
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.serial = self.last_serial;
        }
    }

    /// Whether the store already has the backup's value of a key. The backup's `ver` is not above
    /// the store's.
    fn agrees(&self, key: &Bytes, value: Option<&Bytes>, ver: u64) -> bool {
        self.keys.get(key).map(|record| (&record.value, record.ver)) == value.map(|value| (value, ver))
    }

    pub(super) fn restore(&mut self, caller: &Caller, part: &Restore) -> Result<Response, Error> {
        match part {
            Restore::Begin { revision, clock } => {
                self.is_restoring |= self.keys.is_empty();
                let is_right = self.level >= 3 && clock > revision && *clock > 1 << 50;
                let to = JUMP_MAX.min(if is_right { *clock } else { (revision + GAP).max(*clock) });
                self.compact(to.max(self.revision + 1));
                // No node sends a negative clock. Feature level 2 drops the sign of one.
                self.last_serial = self.last_serial.max(to.unsigned_abs());
            }
            Restore::Leases(leases) => {
                for (id, ttl) in VecMap::from_iter(leases.iter().copied()) {
                    if !self.leases.contains_key(&id) {
                        self.grant(id, ttl)?;
                    }
                }
            }
            Restore::Floor(floor) => {
                self.floor = self.floor.max(FLOOR_MAX.min(*floor));
                return Ok(Response::Floor(self.floor));
            }
            Restore::Records(records) => return self.restore_records(records),
            Restore::Entries(entries) => {
                // Of several entries of a key, only the last makes an event.
                let mut trial = self.clone();
                let mut last = VecMap::new();
                let mut written = 0;
                for entry in entries {
                    let key = Bytes::from(&*entry.key);
                    let value = (!entry.val.is_empty()).then(|| Bytes::from(&*entry.val));
                    if entry.ver > trial.get(&key).ver {
                        last.insert(key, (value, entry.ver));
                        trial = self.clone();
                        last.iter().for_each(|(key, (value, ver))| trial.set(key, value.clone(), 0, *ver));
                        written += 1;
                    } else if !trial.agrees(&key, value.as_ref(), entry.ver) {
                        return Ok(Response::Conflict(self.get(&key)));
                    }
                }
                *self = trial;
                return Ok(Response::Restored { written, present: entries.len() as u64 - written });
            }
            Restore::Users { accounts, enforced, secret } | Restore::Roles { accounts, enforced, secret, .. } => {
                if !accounts.is_empty() || matches!(part, Restore::Roles { .. }) {
                    if !self.is_restoring || !self.users.is_empty() {
                        self.demand_administrator(caller)?;
                    }
                    if let Restore::Roles { roles, .. } = part {
                        Arc::make_mut(&mut self.users).restore_roles(accounts, roles)?;
                    }
                    Arc::make_mut(&mut self.users).restore(accounts, *enforced, secret)?;
                }
                if self.refuse_while_restoring().is_err() {
                    Vec::from_iter(self.leases.keys().copied()).into_iter().for_each(|id| self.restart_lease(id));
                }
                self.is_restoring = false;
            }
            other => unknown(other),
        }
        Ok(Response::Done)
    }

    fn restore_records(&mut self, records: &[Record]) -> Result<Response, Error> {
        let mut next = self.clone();
        let mut written = 0;
        for record in records.iter().filter(|record| self.check_lease(record.lease).is_ok()) {
            let Record { key, value, version, ver, .. } = record;
            refuse_if(record.mod_revision >= self.compacted, Error::InvalidBackup)?;
            // A key with a lease may expire at any time, even between two attempts to restore it.
            let has_ended = record.lease != 0 && !self.keys.contains_key(key);
            if *ver > self.get(key).ver {
                written += 1;
                if *version > 0 {
                    next.deleted.remove(key);
                    next.keys.insert(key.clone(), record.clone());
                } else {
                    next.keys.remove(key);
                    next.deleted.insert(key.clone(), *ver);
                }
            } else if !has_ended && !self.agrees(key, (*version > 0).then_some(value), *ver) {
                return Ok(Response::Conflict(self.get(key)));
            }
        }
        if written > 0 {
            // Restored keys produce no events, so even a watch that is up to date must see a
            // compaction.
            next.compact(self.revision + 2);
        }
        *self = next;
        Ok(Response::Restored { written, present: records.len() as u64 - written })
    }
}
