//! Restores a backup, part by part. Each part may be repeated.
//!
//! Clients of the old cluster may have seen revisions that the backup lacks. A restore therefore
//! first makes the revision *jump* beyond them, and compacts up to the new revision. Watchers then
//! learn that they have missed events, and fencing tokens never decrease.
//!
//! From feature level 3 on, the store serves no client between the first part and the last. Nobody
//! can renew a lease during that time, so no lease expires, and the last part restarts all TTLs.

use super::draft::{deletion_record, record_after_put};
use super::error::Error;
use super::limits::{JUMP_MAX, LEASE_BATCH_MAX, LEASES_MAX, RESTORE_BATCH_MAX, TTL_MAX, USERS_MAX};
use super::permission::{Permission, Required};
use super::record::{KeyRange, LeaseId, Record, Revision};
use super::request::{Request, Response};
use super::roles::Roles;
use super::txn::check_key_length;
use super::users::Account;
use super::{Bytes, Mvcc};
use crate::coverage::StoreCoveragePoint;
use paxos_consensus::kv::{Entry, VERSION_MAX};
use paxos_consensus::replica::Replica;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::settings::Settings;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The assumed upper bound on the number of revisions that a lost cluster created after its last
/// backup, or after the last log entry that survived.
const LOST_REVISIONS_MAX: Revision = 1 << 30;
/// The earliest plausible time, in microseconds since 1970 (a date in 2005). A clock that shows an
/// earlier time is assumed to be wrong.
const PLAUSIBLE_CLOCK_US_MIN: i64 = 1 << 50;
/// January 1, 2025, in microseconds since 1970. A revision that must have at most 14 digits is
/// derived from the time since this date: see
/// [`RevisionBumpOptions::revision_from_time_since_2025`].
const START_OF_2025_US: i64 = 1_735_689_600_000_000;
/// The number of microseconds per revision, when a restore derives a revision of at most 14 digits
/// from the time. This allows for 100,000 revisions a second, more than any cluster creates on
/// long-term average. At this rate, 14 digits last until 2056.
const MICROSECONDS_PER_14_DIGIT_REVISION: i64 = 10;

/// One of the requests by which a backup is restored, part by part.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Restore {
    /// The first request of a restore. It raises the revision above any that the old cluster can
    /// have reached: see [`Mvcc::leave_revisions_behind`].
    Begin {
        /// The revision of the backup.
        revision: Revision,
        /// The current time, in microseconds since 1970.
        clock: i64,
    },
    /// Leases, as pairs of ID and TTL. Each lease gets its full TTL again. A lease must be restored
    /// before its keys.
    Leases(Vec<(LeaseId, i64)>),
    /// Existing keys with their revisions, and deleted keys with their last version
    /// ([`Record::ver`]). Restoring them produces no watch events. A key whose lease has expired in
    /// the meantime is skipped.
    Records(Vec<Record>),
    /// Entries of a backup of format 1, which has no revisions. They are written like new values.
    Entries(Vec<Entry>),
    /// The backup's version floor: the [`Record::ver`] that absent keys have. See [`Mvcc::floor`].
    Floor(u64),
    /// The last request of a restore. It adds each user of the backup, unless the cluster has a
    /// user of that name.
    ///
    /// A cluster without users accepts these users only if it had no keys when the restore began.
    /// Otherwise anybody could add an administrator to a cluster that is in use, and lock its
    /// operator out.
    ///
    /// If `accounts` is empty, this request only ends the restore, and needs the same permission as
    /// [`Restore::Begin`].
    Users {
        /// The users in the backup.
        accounts: Vec<Account>,
        /// Whether the backed-up cluster enforced permissions.
        enforced: bool,
        /// A new random secret. It must differ from the old cluster's, so that the sessions of that
        /// cluster are not valid here.
        secret: Arc<str>,
    },
    /// Like [`Restore::Users`], but with roles and passwords. Needs feature level 3.
    Roles {
        /// The users in the backup.
        accounts: Vec<Account>,
        /// Whether the backed-up cluster enforced permissions.
        enforced: bool,
        /// A new random secret, so that the sessions of the old cluster are not valid in this one.
        secret: Arc<str>,
        /// The roles, and each user's roles and password. The passwords get new serial numbers,
        /// which tie login tokens to a password.
        roles: Arc<Roles>,
    },
}

impl Restore {
    pub(super) fn contains_users(&self) -> bool {
        matches!(self, Restore::Roles { .. }) || matches!(self, Restore::Users { accounts, .. } if !accounts.is_empty())
    }

    pub(super) fn encoded_size(&self) -> usize {
        match self {
            Restore::Begin { .. } | Restore::Floor(_) => 0,
            Restore::Leases(leases) => 24 * leases.len(),
            Restore::Records(records) => records.iter().map(Record::size).sum(),
            Restore::Entries(entries) => entries.iter().map(|entry| entry.key.len() + entry.val.len() + 24).sum(),
            Restore::Users { accounts, secret, .. } => {
                secret.len() + accounts.iter().map(Account::encoded_size).sum::<usize>()
            }
            Restore::Roles { accounts, secret, roles, .. } => {
                accounts.iter().map(Account::encoded_size).chain([secret.len(), roles.encoded_size()]).sum()
            }
        }
    }

    pub(super) fn required_permissions(&self) -> Vec<Required> {
        match self {
            Restore::Entries(entries) if !entries.is_empty() => {
                entries.iter().map(|entry| Required::Write(KeyRange::one(entry.key.clone().into()))).collect()
            }
            _ if self.contains_users() => vec![Required::Admin],
            _ => vec![Required::Write(KeyRange::all())],
        }
    }

    pub(super) fn validate(&self) -> Result<(), Error> {
        let is_valid_entry = |key: &[u8], ver| check_key_length(key).is_ok() && (1..=VERSION_MAX).contains(&ver);
        let is_valid_record = |record: &Record| {
            let Record { key, value, create_revision, mod_revision, version, lease, ver } = record;
            let is_consistent = match version {
                0 => value.is_empty() && *lease == 0,
                _ => *version > 0 && (1..=*mod_revision).contains(create_revision),
            };
            is_consistent && is_valid_entry(key, *ver)
        };
        let (fits, is_valid) = match self {
            Restore::Begin { revision, .. } => (true, *revision <= JUMP_MAX - LOST_REVISIONS_MAX),
            Restore::Floor(_) => (true, true),
            Restore::Leases(leases) => {
                (leases.len() <= LEASE_BATCH_MAX, leases.iter().all(|(id, ttl)| *id != 0 && *ttl <= TTL_MAX))
            }
            Restore::Records(records) => {
                let keys: BTreeSet<&Bytes> = records.iter().map(|record| &record.key).collect();
                (records.len() <= RESTORE_BATCH_MAX, keys.len() == records.len() && records.iter().all(is_valid_record))
            }
            Restore::Entries(entries) => {
                let is_valid = entries.iter().all(|entry| is_valid_entry(entry.key.as_bytes(), entry.ver));
                (entries.len() <= RESTORE_BATCH_MAX, is_valid)
            }
            Restore::Users { accounts, .. } => {
                accounts.iter().flat_map(|account| &account.permissions).try_for_each(Permission::validate)?;
                (accounts.len() <= USERS_MAX, true)
            }
            Restore::Roles { accounts, roles, .. } => {
                accounts.iter().flat_map(|account| &account.permissions).try_for_each(Permission::validate)?;
                (true, roles.holders.is_sorted_by(|one, next| one.name < next.name))
            }
        };
        match (fits, is_valid) {
            (false, _) => Err(Error::RequestTooLarge),
            (true, false) => Err(Error::InvalidBackup),
            (true, true) => Ok(()),
        }
    }
}

/// Compares a key's `value` and `ver` in a backup with `present`, its current record in the store.
/// `value` is `None` for a deleted key. Returns `Some(true)` if the key must be written,
/// `Some(false)` if the store already has it, and `None` for a conflict: the store has another
/// value with the same or a higher `ver`.
fn key_needs_restore(present: &Record, value: Option<&Bytes>, ver: u64) -> Option<bool> {
    // A key that is deleted in the backup counts as restored if it is absent from the store,
    // whatever its `ver`. The store may have removed the key's tombstone, and then reports
    // `Mvcc::floor` in place of the key's own `ver`.
    let is_restored =
        value.map_or(!present.exists(), |value| present.exists() && (value, ver) == (&present.value, present.ver));
    if ver > present.ver { Some(true) } else { is_restored.then_some(false) }
}

/// Returns a revision higher than any that a lost cluster can have reached after the `known` one.
///
/// Normally the result is `clock`, the current time in microseconds. No cluster creates a revision
/// every microsecond, so the revision of a cluster that started at the current time never overtakes
/// the time. Every cluster that is restored later therefore starts higher, whichever backup it
/// comes from. A result above `clock` would break this guarantee, so it is returned only if the
/// clock is evidently wrong.
fn first_revision_after_restore(known: Revision, clock: i64) -> Revision {
    if clock > known.max(PLAUSIBLE_CLOCK_US_MIN) { clock } else { revision_above_lost_revisions(known, clock) }
}

/// Returns the revision [`LOST_REVISIONS_MAX`] above `known`, or `clock` if that is higher.
fn revision_above_lost_revisions(known: Revision, clock: i64) -> Revision {
    known.saturating_add(LOST_REVISIONS_MAX).max(clock)
}

/// Options for choosing the first revision after a restore or a recovery. A node evaluates them
/// before it proposes a log entry, so replicas with different options still apply each entry in the
/// same way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RevisionBumpOptions {
    /// Whether to choose a revision of at most 14 digits if possible, for clients that cannot
    /// handle longer numbers. The revision is then derived from
    /// [`Self::revision_from_time_since_2025`] instead of from the microseconds since 1970.
    pub prefers_14_digits: bool,
    /// A revision that the new cluster's first revision must exceed. The operator sets it if
    /// clients may have seen revisions that are far above the revision of the restored data.
    pub floor: Revision,
}

/// The values for the fields of [`Restore::Begin`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreBeginFields {
    /// The revision of the data to restore.
    pub revision: Revision,
    /// The time from which the store derives its new revision.
    pub clock: i64,
}

impl RevisionBumpOptions {
    /// The lowest revision with 15 digits. Clients that use Lua's JSON library preserve only 14
    /// digits of a number.
    pub const FIRST_15_DIGIT_REVISION: Revision = 100_000_000_000_000;

    /// Returns the highest value that is allowed for a backup's revision, and for the operator's
    /// minimum revision [`Self::floor`].
    pub fn backup_revision_max() -> Revision {
        JUMP_MAX - LOST_REVISIONS_MAX
    }

    /// Converts `clock`, in microseconds since 1970, to the number of 10-microsecond ticks since
    /// January 1, 2025. Until 2056, the result has at most 14 digits.
    pub fn revision_from_time_since_2025(clock: i64) -> Revision {
        clock.saturating_sub(START_OF_2025_US) / MICROSECONDS_PER_14_DIGIT_REVISION
    }

    /// Returns the values for the fields of [`Restore::Begin`]. `known` is the revision of the data
    /// to restore, and `clock` is the current time in microseconds since 1970.
    pub fn restore_begin_revision_and_clock(self, known: Revision, clock: i64) -> RestoreBeginFields {
        StoreCoveragePoint::JumpFromFloor.hit_if(self.floor > known);
        let known = known.max(self.floor);
        let short = Self::revision_from_time_since_2025(clock);
        // `short` is the revision of at most 14 digits that is derived from the time. The restored
        // data may already have a higher revision, for example after `--bump-revision`. Then add a
        // whole multiple of `LOST_REVISIONS_MAX` to `short`. The sum still grows with the time, so
        // a later restore starts higher, unless that restore needs a smaller multiple.
        let gaps = if short > known { 0 } else { known.saturating_sub(short).min(JUMP_MAX) / LOST_REVISIONS_MAX + 2 };
        let target = short + gaps * LOST_REVISIONS_MAX;
        StoreCoveragePoint::ShortJumpAhead.hit_if(self.prefers_14_digits && gaps > 0);
        StoreCoveragePoint::ShortJumpTooHigh.hit_if(self.prefers_14_digits && target >= Self::FIRST_15_DIGIT_REVISION);
        // To make the store raise its revision to exactly `target`, pass 0 as the backup's revision
        // and `target` as the time. This works at every feature level.
        if self.prefers_14_digits && target < Self::FIRST_15_DIGIT_REVISION {
            RestoreBeginFields { revision: 0, clock: target }
        } else {
            RestoreBeginFields { revision: known, clock }
        }
    }
}

impl Mvcc {
    /// Raises the revision, and the counter from which lease IDs are derived, above any value that
    /// a lost cluster can have used. Then compacts up to the new revision. Does nothing below
    /// feature level 2.
    ///
    /// `known` is the last known revision of the lost cluster. `clock` is the time in microseconds
    /// since 1970; using it makes a later restore of the same backup start at a higher revision.
    pub fn leave_revisions_behind(&mut self, known: Revision, clock: i64) {
        // Feature level 2 must behave as in older releases, which use `clock` only if it is at
        // least `LOST_REVISIONS_MAX` above `known`.
        let to = if self.rules().restore_starts_at_clock {
            first_revision_after_restore(known, clock)
        } else {
            revision_above_lost_revisions(known, clock)
        };
        self.bump_revision_to(to);
    }

    fn bump_revision_to(&mut self, to: Revision) {
        if self.rules().has_revisions {
            let to = to.min(JUMP_MAX);
            self.keyspace.compact(to.max(self.revision() + 1));
            self.head.last_serial = self.head.last_serial.max(to.unsigned_abs());
        }
    }

    /// Builds the initial state of a new cluster from `stored`, the durable state of the surviving
    /// node `id`. The entries that this node has accepted are applied before the revision is
    /// raised, so the writes that it has served keep their revisions.
    pub fn recover(
        replica: &Replica<Mvcc>,
        id: usize,
        stored: Arc<Durable<Mvcc>>,
        cluster_id: u64,
        added: &[[Arc<str>; 2]],
        jump: RevisionBumpOptions,
        clock: i64,
    ) -> Durable<Mvcc> {
        let mut decided = replica.treat_votes_as_decided(id.into(), stored);
        let file = Settings::of_file(replica.configurations.at(0), &replica.options);
        decided.snapshot = decided.snapshot.raised_to_lowest_level(&file);
        let mut recovered = replica.recover(id.into(), decided);
        Mvcc::prepare_new_cluster(&mut recovered, cluster_id, added, jump, clock);
        recovered
    }

    /// Turns `recovered`, the result of `Replica::recover`, into the initial state of a new cluster
    /// with its own ID and revisions. `added` holds the peer and client address of each new member.
    pub fn prepare_new_cluster(
        recovered: &mut Durable<Mvcc>,
        cluster_id: u64,
        added: &[[Arc<str>; 2]],
        jump: RevisionBumpOptions,
        clock: i64,
    ) {
        let Executor { settings, machine, .. } = &mut recovered.snapshot;
        settings.iter_mut().for_each(|settings| Arc::make_mut(settings).prepare_recovered_cluster(cluster_id, added));
        let RestoreBeginFields { revision: known, clock: target } =
            jump.restore_begin_revision_and_clock(machine.revision(), clock);
        machine.bump_revision_to(first_revision_after_restore(known, target));
        // New lease IDs are derived from the counter `last_serial`, and must differ from those of
        // the lost cluster. Normally the counter was just set to the current time in microseconds,
        // which ensures that. But if the clock is wrong, or the revision was limited to 14 digits,
        // the counter has another value. Then add an offset taken from the new cluster ID.
        if machine.last_serial() != clock.unsigned_abs() {
            StoreCoveragePoint::RecoverySeeded.hit();
            machine.offset_serial_numbers(cluster_id);
        }
    }

    /// Whether a restore began while this store had no keys, and is not finished.
    pub fn is_restoring(&self) -> bool {
        self.head.is_restoring
    }

    /// Fails while a restore is unfinished, so that no client mistakes a part of the backup for the
    /// whole data.
    pub fn check_no_unfinished_restore(&self) -> Result<(), Error> {
        if self.head.is_restoring && self.rules().restore_blocks_clients {
            Err(Error::RestoreUnfinished)
        } else {
            Ok(())
        }
    }

    /// Like [`Mvcc::check_no_unfinished_restore`], but allows the requests that a restore itself
    /// needs.
    pub fn check_allowed_during_restore(&self, request: &Request) -> Result<(), Error> {
        match request {
            Request::Restore(_) | Request::Users { .. } | Request::SetHistory(_) | Request::LimitRequests(_) => Ok(()),
            _ => self.check_no_unfinished_restore(),
        }
    }

    pub(super) fn apply_restore_part(&mut self, part: &Restore) -> Result<Response, Error> {
        match part {
            Restore::Begin { revision, clock } => {
                let is_empty = self.records(&KeyRange::all()).next().is_none();
                self.head.is_restoring |= is_empty;
                self.leave_revisions_behind(*revision, *clock);
            }
            Restore::Leases(leases) => {
                let missing: BTreeMap<_, _> =
                    leases.iter().copied().filter(|(id, _)| self.lease(*id).is_none()).collect();
                if self.has_fixed_lease_limit() && self.leases.len() + missing.len() > LEASES_MAX {
                    return Err(Error::TooManyLeases);
                }
                missing.into_iter().try_for_each(|(id, ttl)| self.grant_lease(id, ttl).map(drop))?;
            }
            Restore::Records(records) => return self.restore_records(records),
            Restore::Entries(entries) => return Ok(self.restore_entries(entries)),
            Restore::Floor(floor) => {
                self.keyspace.base.raise_version_floor(*floor);
                return Ok(Response::Floor(self.floor()));
            }
            Restore::Users { accounts, enforced, secret } => {
                if !accounts.is_empty() {
                    self.set_users(
                        self.users.next_version_with_change(|users| users.restore(accounts, *enforced, secret))?,
                    );
                }
                self.end_restore();
            }
            Restore::Roles { accounts, enforced, secret, roles } => {
                self.set_users(self.users.next_version_with_change(|users| {
                    users.restore_roles(accounts, roles).and_then(|()| users.restore(accounts, *enforced, secret))
                })?);
                self.end_restore();
            }
        }
        Ok(Response::Done)
    }

    fn end_restore(&mut self) {
        // Restart the TTL of every lease, because no client could renew during the restore.
        if self.check_no_unfinished_restore().is_err() {
            for id in Vec::from_iter(self.leases().map(|(id, _)| id)) {
                self.renew_lease(id);
            }
        }
        self.head.is_restoring = false;
    }

    fn restore_records(&mut self, records: &[Record]) -> Result<Response, Error> {
        let mut to_write = Vec::new();
        let mut added = BTreeMap::<LeaseId, isize>::new();
        for record in records.iter().filter(|record| record.lease == 0 || self.lease(record.lease).is_some()) {
            if record.mod_revision >= self.compacted() {
                return Err(Error::InvalidBackup);
            }
            let present = self.get(&record.key);
            match key_needs_restore(&present, record.exists().then_some(&record.value), record.ver) {
                Some(true) => to_write.push(record),
                Some(false) => continue,
                // An earlier attempt restored this key, and then the key was deleted because its
                // lease expired. The current attempt has granted the lease again, but the key stays
                // deleted.
                None if record.lease != 0 && !present.exists() => continue,
                None => return Ok(Response::Conflict(present)),
            }
            if record.lease != 0 && record.lease != present.lease {
                let added = added.entry(record.lease).or_default();
                self.check_lease_capacity(record.lease, *added)?;
                *added += 1;
            }
        }
        if !to_write.is_empty() {
            // Restored keys produce no watch events. Watchers are waiting for the next revision, so
            // compact past that revision. Every watcher then gets an error, and learns that it has
            // missed changes.
            self.keyspace.compact(self.revision() + 2);
        }
        let implicit =
            to_write.iter().flat_map(|record| self.implicit_leases_touched_by(&record.key, record.lease)).collect();
        to_write.iter().for_each(|record| self.keyspace.replace_history_of_key(record));
        self.update_abandoned_leases(implicit);
        Ok(Response::Restored { written: to_write.len() as u64, present: (records.len() - to_write.len()) as u64 })
    }

    fn restore_entries(&mut self, entries: &[Entry]) -> Response {
        let revision = self.revision() + 1;
        let mut to_write = BTreeMap::<Bytes, Record>::new();
        let mut count = 0;
        for Entry { key, val, ver } in entries {
            let key = Bytes::from(key.clone());
            let value = Bytes::from(val.clone());
            let stored = self.get(&key);
            let present = to_write.get(&key).unwrap_or(&stored);
            let record = match key_needs_restore(present, Some(&value).filter(|value| !value.is_empty()), *ver) {
                Some(true) if value.is_empty() => deletion_record(key.clone(), revision, *ver),
                Some(true) => record_after_put(&stored, value, 0, revision, *ver),
                Some(false) => continue,
                None => return Response::Conflict(stored),
            };
            to_write.insert(key, record);
            count += 1;
        }
        let (changes, absent): (Vec<_>, Vec<_>) =
            to_write.into_values().partition(|record| record.exists() || self.get(&record.key).exists());
        absent.iter().for_each(|record| self.keyspace.set_or_clear_tombstone(&record.key, Some(record.ver)));
        self.commit_revision(changes);
        Response::Restored { written: count, present: entries.len() as u64 - count }
    }
}
