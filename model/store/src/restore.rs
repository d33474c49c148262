//! Restores a backup, part by part. Each part may be repeated.
//!
//! Clients of the old cluster may have seen revisions that the backup lacks. So a restore first
//! raises the revision beyond them, and compacts up to there: a watcher is told that it has missed
//! events, and a fencing token never goes back.
//!
//! From feature level 3 on, the store serves no client between the first part and the last. Nobody
//! can renew a lease then, so none ends, and all begin their TTLs with the last part.

use super::draft::{deletion, written};
use super::error::Error;
use super::limits::{JUMP_MAX, LEASE_BATCH_MAX, LEASES_MAX, RESTORE_BATCH_MAX, TTL_MAX, USERS_MAX};
use super::permission::{Permission, Required};
use super::record::{KeyRange, LeaseId, Record, Revision};
use super::request::{Request, Response};
use super::roles::Roles;
use super::txn::check_key;
use super::users::Account;
use super::{Bytes, LEVEL_3, Mvcc};
use crate::coverage::StorePoint;
use paxos_consensus::kv::{Entry, VERSION_MAX};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::Replica;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// More revisions than a cluster makes between its last backup or entry and its loss.
const REVISION_GAP: Revision = 1 << 30;
/// A clock that says less, in microseconds since 1970, is not set. This is in 2005.
const CLOCK_MIN: i64 = 1 << 50;
/// The short clock begins with 2025. This is that time, in microseconds since 1970.
const SHORT_EPOCH: i64 = 1_735_689_600_000_000;
/// Microseconds per tick of the short clock. No cluster averages 100,000 revisions a second over
/// its life, and at that rate 14 digits last until 2056.
const SHORT_TICK: i64 = 10;

/// A part of a restore.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Restore {
    /// Comes first: see [`Mvcc::leave_revisions_behind`].
    Begin {
        /// The revision of the backup.
        revision: Revision,
        /// The time in microseconds since 1970.
        clock: i64,
    },
    /// Leases with their TTLs, which begin again. They come before their keys.
    Leases(Vec<(LeaseId, i64)>),
    /// Keys with their revisions, and deleted keys with their `ver`. They make no events. A key
    /// whose lease has ended meanwhile is left out.
    Records(Vec<Record>),
    /// Entries of a backup of format 1, which has no revisions. They are written like new values.
    Entries(Vec<Entry>),
    /// The `ver` that absent keys show.
    Floor(u64),
    /// Comes last. Adds the users whose names the cluster lacks. In a cluster without users, this
    /// is allowed only if it had no keys at the beginning, or anybody could lock its owner out.
    /// Without users it only ends the restore, which whoever may begin one may do.
    Users {
        /// The users.
        accounts: Vec<Account>,
        /// Whether permissions were enforced.
        enforced: bool,
        /// Random text, and not the secret of the old cluster, whose sessions must not count here.
        secret: Arc<str>,
    },
    /// The same with roles and passwords. It needs feature level 3.
    #[doc(hidden)]
    Roles {
        /// The users.
        accounts: Vec<Account>,
        /// Whether permissions were enforced.
        enforced: bool,
        /// Random text.
        secret: Arc<str>,
        /// The roles, and those of the users who are holders. Passwords get new serial numbers.
        roles: Arc<Roles>,
    },
}

impl Restore {
    pub(super) fn brings_users(&self) -> bool {
        matches!(self, Restore::Roles { .. }) || matches!(self, Restore::Users { accounts, .. } if !accounts.is_empty())
    }

    pub(super) fn size(&self) -> usize {
        match self {
            Restore::Begin { .. } | Restore::Floor(_) => 0,
            Restore::Leases(leases) => 24 * leases.len(),
            Restore::Records(records) => records.iter().map(Record::size).sum(),
            Restore::Entries(entries) => entries.iter().map(|entry| entry.key.len() + entry.val.len() + 24).sum(),
            Restore::Users { accounts, secret, .. } => secret.len() + accounts.iter().map(Account::size).sum::<usize>(),
            Restore::Roles { accounts, secret, roles, .. } => {
                accounts.iter().map(Account::size).chain([secret.len(), roles.size()]).sum()
            }
        }
    }

    pub(super) fn required(&self) -> Vec<Required> {
        match self {
            Restore::Entries(entries) if !entries.is_empty() => {
                entries.iter().map(|entry| Required::Write(KeyRange::one(entry.key.clone().into()))).collect()
            }
            _ if self.brings_users() => vec![Required::Admin],
            _ => vec![Required::Write(KeyRange::all())],
        }
    }

    pub(super) fn validate(&self) -> Result<(), Error> {
        let is_entry = |key: &[u8], ver| check_key(key).is_ok() && (1..=VERSION_MAX).contains(&ver);
        let is_record = |record: &Record| {
            let Record { key, value, create_revision, mod_revision, version, lease, ver } = record;
            let is_whole = match version {
                0 => value.is_empty() && *lease == 0,
                _ => *version > 0 && (1..=*mod_revision).contains(create_revision),
            };
            is_whole && is_entry(key, *ver)
        };
        let (fits, is_valid) = match self {
            Restore::Begin { revision, .. } => (true, *revision <= JUMP_MAX - REVISION_GAP),
            Restore::Floor(_) => (true, true),
            Restore::Leases(leases) => {
                (leases.len() <= LEASE_BATCH_MAX, leases.iter().all(|(id, ttl)| *id != 0 && *ttl <= TTL_MAX))
            }
            Restore::Records(records) => {
                let keys: BTreeSet<&Bytes> = records.iter().map(|record| &record.key).collect();
                (records.len() <= RESTORE_BATCH_MAX, keys.len() == records.len() && records.iter().all(is_record))
            }
            Restore::Entries(entries) => {
                let is_valid = entries.iter().all(|entry| is_entry(entry.key.as_bytes(), entry.ver));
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

/// Whether a key of a backup must be written over `present`: `Some(false)` if the store has it, and
/// `None` if the store has another value with the same or a higher `ver`.
fn needs_restore(present: &Record, value: Option<&Bytes>, ver: u64) -> Option<bool> {
    // The store may have collected the key's tombstone, and then shows the floor.
    let is_there =
        value.map_or(!present.exists(), |value| present.exists() && (value, ver) == (&present.value, present.ver));
    if ver > present.ver { Some(true) } else { is_there.then_some(false) }
}

/// A revision beyond all that a cluster can have reached since it had the `known` one.
///
/// No cluster makes a revision each microsecond. So one that begins at the `clock` stays below it,
/// and every later one begins higher, whichever data it comes from. A jump beyond the clock would
/// lose that, so it is made only if the clock is wrong.
fn first_safe_revision(known: Revision, clock: i64) -> Revision {
    if clock > known.max(CLOCK_MIN) { clock } else { with_gap(known, clock) }
}

fn with_gap(known: Revision, clock: i64) -> Revision {
    known.saturating_add(REVISION_GAP).max(clock)
}

/// How a node chooses the first revision after a restore or a recovery. It chooses before it
/// proposes, so these options do not change how an entry is applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RevisionJump {
    /// Whether it follows the short clock, as long as the result is below [`Self::SHORT_END`].
    pub is_short: bool,
    /// A revision that clients may have seen, although the data is older.
    pub floor: Revision,
}

impl RevisionJump {
    /// The first revision with 15 digits. Lua's JSON keeps 14.
    pub const SHORT_END: Revision = 100_000_000_000_000;

    /// The highest revision of a backup, and the highest floor.
    pub fn known_max() -> Revision {
        JUMP_MAX - REVISION_GAP
    }

    /// The short clock at the time `clock`, in microseconds since 1970.
    pub fn short_clock(clock: i64) -> Revision {
        clock.saturating_sub(SHORT_EPOCH) / SHORT_TICK
    }

    /// The fields of [`Restore::Begin`] for data of the revision `known`, at the time `clock`.
    pub fn operands(self, known: Revision, clock: i64) -> (Revision, i64) {
        StorePoint::JumpFromFloor.hit_if(self.floor > known);
        let known = known.max(self.floor);
        let short = Self::short_clock(clock);
        // Data may be ahead of the clock, as after `--bump-revision`. An offset of whole gaps keeps
        // the target rising with the time, except when that offset shrinks.
        let gaps = if short > known { 0 } else { known.saturating_sub(short).min(JUMP_MAX) / REVISION_GAP + 2 };
        let target = short + gaps * REVISION_GAP;
        StorePoint::ShortJumpAhead.hit_if(self.is_short && gaps > 0);
        StorePoint::ShortJumpTooHigh.hit_if(self.is_short && target >= Self::SHORT_END);
        // With the revision 0, every feature level jumps exactly to the target.
        if self.is_short && target < Self::SHORT_END { (0, target) } else { (known, clock) }
    }
}

impl Mvcc {
    /// Raises the revision and the serial numbers beyond all that a lost cluster can have used, and
    /// compacts up to there. `known` is the last revision that is known of that cluster. `clock` is
    /// the time in microseconds since 1970: with it, the same backup can be restored again later.
    /// Does nothing below feature level 2.
    pub fn leave_revisions_behind(&mut self, known: Revision, clock: i64) {
        // Level 2 is released with a jump that ignores a clock less than `REVISION_GAP` ahead.
        let to = if self.head.level >= LEVEL_3 { first_safe_revision(known, clock) } else { with_gap(known, clock) };
        self.jump(to);
    }

    fn jump(&mut self, to: Revision) {
        if self.check_level().is_ok() {
            let to = to.min(JUMP_MAX);
            self.keyspace.compact(to.max(self.revision() + 1));
            self.head.last_serial = self.head.last_serial.max(to.unsigned_abs());
        }
    }

    /// The first state of the cluster that is recovered from what node `id` has `stored`. The votes
    /// are applied before the jump, so the writes that the node has served keep their revisions.
    #[doc(hidden)]
    pub fn recover(
        (replica, id): (&Replica<Mvcc>, usize),
        stored: Arc<Durable<Mvcc>>,
        (cluster_id, added): (u64, &[[Arc<str>; 2]]),
        jump: RevisionJump,
        clock: i64,
    ) -> Durable<Mvcc> {
        let mut recovered = replica.recover(id.into(), replica.decide_votes(id.into(), stored));
        Mvcc::begin_again(&mut recovered, cluster_id, added, jump, clock);
        recovered
    }

    /// Turns `recovered`, the result of `Replica::recover`, into the first state of a cluster with
    /// its own ID and revisions. See `Settings::begin_again` for the members that are `added`.
    #[doc(hidden)]
    pub fn begin_again(
        recovered: &mut Durable<Mvcc>,
        cluster_id: u64,
        added: &[[Arc<str>; 2]],
        jump: RevisionJump,
        clock: i64,
    ) {
        let Executor { settings, machine, .. } = &mut recovered.snapshot;
        settings.iter_mut().for_each(|settings| Arc::make_mut(settings).begin_again(cluster_id, added));
        let (known, target) = jump.operands(machine.revision(), clock);
        machine.jump(first_safe_revision(known, target));
        // The serial numbers start at the clock, unless that is wrong or short.
        if machine.last_serial() != clock.unsigned_abs() {
            StorePoint::RecoverySeeded.hit();
            machine.seed(cluster_id);
        }
    }

    /// Whether a restore has begun in this store while it had no keys, and has not ended.
    #[doc(hidden)]
    pub fn is_restoring(&self) -> bool {
        self.head.is_restoring
    }

    /// Fails while the store has only a part of a backup, which no client must take for its data.
    #[doc(hidden)]
    pub fn check_restored(&self) -> Result<(), Error> {
        if self.head.is_restoring && self.head.level >= LEVEL_3 { Err(Error::RestoreUnfinished) } else { Ok(()) }
    }

    /// The same, unless `request` is one that a restore needs.
    #[doc(hidden)]
    pub fn check_restored_for(&self, request: &Request) -> Result<(), Error> {
        match request {
            Request::Restore(_) | Request::Users { .. } | Request::SetHistory(_) | Request::LimitRequests(_) => Ok(()),
            _ => self.check_restored(),
        }
    }

    pub(super) fn restore(&mut self, part: &Restore) -> Result<Response, Error> {
        match part {
            Restore::Begin { revision, clock } => {
                let is_empty = self.records(&KeyRange::all()).next().is_none();
                self.head.is_restoring |= is_empty;
                self.leave_revisions_behind(*revision, *clock);
            }
            Restore::Leases(leases) => {
                let lacking: BTreeMap<_, _> =
                    leases.iter().copied().filter(|(id, _)| self.lease(*id).is_none()).collect();
                if self.leases.len() + lacking.len() > LEASES_MAX {
                    return Err(Error::TooManyLeases);
                }
                lacking.into_iter().try_for_each(|(id, ttl)| self.grant(id, ttl).map(drop))?;
            }
            Restore::Records(records) => return self.restore_records(records),
            Restore::Entries(entries) => return Ok(self.restore_entries(entries)),
            Restore::Floor(floor) => {
                self.keyspace.base.raise_floor(*floor);
                return Ok(Response::Floor(self.floor()));
            }
            Restore::Users { accounts, enforced, secret } => {
                if !accounts.is_empty() {
                    self.set_users(self.users.with(|users| users.restore(accounts, *enforced, secret))?);
                }
                self.end_restore();
            }
            Restore::Roles { accounts, enforced, secret, roles } => {
                self.set_users(self.users.with(|users| {
                    users.restore_roles(accounts, roles).and_then(|()| users.restore(accounts, *enforced, secret))
                })?);
                self.end_restore();
            }
        }
        Ok(Response::Done)
    }

    fn end_restore(&mut self) {
        if self.check_restored().is_err() {
            Vec::from_iter(self.leases.keys().copied()).into_iter().for_each(|id| _ = self.renew(id));
        }
        self.head.is_restoring = false;
    }

    fn restore_records(&mut self, records: &[Record]) -> Result<Response, Error> {
        let mut lacking = Vec::new();
        let mut added = BTreeMap::<LeaseId, isize>::new();
        for record in records.iter().filter(|record| record.lease == 0 || self.lease(record.lease).is_some()) {
            if record.mod_revision >= self.compacted() {
                return Err(Error::InvalidBackup);
            }
            let present = self.get(&record.key);
            match needs_restore(&present, record.exists().then_some(&record.value), record.ver) {
                Some(true) => lacking.push(record),
                Some(false) => continue,
                // Its lease has ended since an earlier attempt, and this attempt has granted it again.
                None if record.lease != 0 && !present.exists() => continue,
                None => return Ok(Response::Conflict(present)),
            }
            if record.lease != 0 && record.lease != present.lease {
                let added = added.entry(record.lease).or_default();
                self.check_lease_capacity(record.lease, *added)?;
                *added += 1;
            }
        }
        if !lacking.is_empty() {
            // No watcher sees these keys come, so each must be told that it has missed something.
            self.keyspace.compact(self.revision() + 2);
        }
        let implicit = lacking.iter().flat_map(|record| self.implicit_leases(&record.key, record.lease)).collect();
        lacking.iter().for_each(|record| self.keyspace.replace(record));
        self.note_abandoned(implicit);
        Ok(Response::Restored { written: lacking.len() as u64, present: (records.len() - lacking.len()) as u64 })
    }

    fn restore_entries(&mut self, entries: &[Entry]) -> Response {
        let revision = self.revision() + 1;
        let mut lacking = BTreeMap::<Bytes, Record>::new();
        let mut count = 0;
        for Entry { key, val, ver } in entries {
            let key = Bytes::from(key.clone());
            let value = Bytes::from(val.clone());
            let stored = self.get(&key);
            let present = lacking.get(&key).unwrap_or(&stored);
            let record = match needs_restore(present, Some(&value).filter(|value| !value.is_empty()), *ver) {
                Some(true) if value.is_empty() => deletion(key.clone(), revision, *ver),
                Some(true) => written(&stored, value, 0, revision, *ver),
                Some(false) => continue,
                None => return Response::Conflict(stored),
            };
            lacking.insert(key, record);
            count += 1;
        }
        let (changes, absent): (Vec<_>, Vec<_>) =
            lacking.into_values().partition(|record| record.exists() || self.get(&record.key).exists());
        absent.iter().for_each(|record| self.keyspace.set_deleted(&record.key, Some(record.ver)));
        self.commit(changes);
        Response::Restored { written: count, present: entries.len() as u64 - count }
    }
}
