//! The store from feature level 2 on: a multi-version key-value store with etcd's semantics.
//!
//! It has revisions, ranges, transactions, compaction, watches and leases, and tables of users and
//! idempotency keys. Below level 2, [`Mvcc`] is [`Kv`] to the byte: the same items, replies, sizes
//! and JSON. So nodes of the releases can run beside it until the level is raised.
//!
//! # Invariants
//!
//! - A request is authorized against the state that it is applied to or answered from.
//! - A request is applied whole or not at all, and no request makes the store panic.
//! - The revision never goes back, and what a readable revision shows never changes.
//! - The work of one command and the size of its reply are bounded: see [`limits`].
//!
//! The structs with public fields are layouts of messages and stores. They never gain a field.
//!
//! Programs use this crate as `paxos_model::mvcc`. Only those paths are promised.

#![forbid(unsafe_code)]

mod alarms;
mod auto_compaction;
mod barriers;
mod bytes;
mod command;
mod coverage;
#[doc(hidden)]
pub mod delegation;
#[doc(hidden)]
pub mod dispatcher;
mod draft;
mod error;
mod footprint;
mod history;
mod idempotency;
mod items;
mod keyspace;
mod labels;
mod lease;
mod lease_ages;
mod lease_owners;
mod lease_timers;
pub mod limits;
mod listing;
#[doc(hidden)]
pub mod local_backup;
#[doc(hidden)]
pub mod lock;
mod login_ages;
mod password;
mod permission;
mod quotas;
mod range;
mod record;
mod request;
mod restore;
mod retention;
mod role_change;
mod roles;
mod seed;
mod txn;
mod users;
mod waiting;
mod watch;
mod write;

#[doc(hidden)]
pub use alarms::{Alarm, AlarmKind};
#[doc(hidden)]
pub use auto_compaction::{AutoCompaction, HistoryRetention};
#[doc(hidden)]
pub use barriers::Barriers;
pub use bytes::Bytes;
pub use command::{Answer, Command, Maintenance, Query, Reply};
#[doc(hidden)]
pub use coverage::StorePoint;
pub use error::Error;
#[doc(hidden)]
pub use footprint::{Footprint, long_key_bytes};
pub use idempotency::{IdempotencyKey, Remembered};
pub use items::{HeadItem, Item, ItemKey, TableItem};
#[doc(hidden)]
pub use labels::{LABEL_BYTES_MAX, Label, LabelKind};
pub use lease::{Expiry, Lease};
#[doc(hidden)]
pub use lease_ages::{AGES_MAX, Age, AgeReport};
#[doc(hidden)]
pub use lease_owners::Ownership;
#[doc(hidden)]
pub use lease_timers::Contact;
pub use lease_timers::{FOLLOWER_DELAY_MS, LeaseTimers, TICK_MS_MAX};
#[doc(hidden)]
pub use listing::Listing;
#[doc(hidden)]
pub use login_ages::{LoginAges, TimedBarrier};
#[doc(hidden)]
pub use password::{LoginLifetime, PasswordHash};
pub use permission::{Caller, Permission, Required};
#[doc(hidden)]
pub use quotas::{Declaration, FRAMING_BYTES_MAX, Quotas, RequestLimits};
pub use range::{Range, RangeResponse, SortOrder, SortTarget};
pub use record::{KeyRange, LeaseId, Position, Record, Revision};
pub use request::{Call, Read, Request, Response, Returned};
pub use restore::Restore;
#[doc(hidden)]
pub use restore::RevisionJump;
#[doc(hidden)]
pub use retention::{BY_AGE, Retention};
#[doc(hidden)]
pub use role_change::{RoleChange, RoleError};
#[doc(hidden)]
pub use roles::{Access, Grant, Holder, ROOT, Role, Roles};
#[doc(hidden)]
pub use seed::{EtcdDirectory, EtcdWal};
pub use txn::{Compare, Delete, Operation, OperationResponse, Put, Relation, Target, Txn, TxnResponse};
pub use users::{Account, FirstToken, TokenChange, User, UserChange, Users};
pub use waiting::Waiting;
pub use watch::{Batch, Cursor, Event};
pub use write::{Versions, WithLease, Write};

use draft::Draft;
use imbl::OrdMap;
use keyspace::Keyspace;
use lease_owners::Origin;
use paxos_consensus::kv::Kv;
use paxos_consensus::machine::StateMachine;
use serde::{Deserialize, Serialize};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// The feature level from which the store has revisions.
pub const LEVEL: u32 = 2;
/// From this feature level on, leases have owners, nodes exchange the ages of leases, an
/// unfinished restore serves no client, memory has a quota, requests may be larger, members have
/// labels, alarms can be raised, and users have roles and passwords.
#[doc(hidden)]
pub const LEVEL_3: u32 = 3;
/// From this feature level on, the IDs that the store chooses for leases depend on the cluster.
const LEVEL_4: u32 = 4;
/// The highest feature level.
#[doc(hidden)]
pub const NEWEST_LEVEL: u32 = LEVEL_4;
/// [`StateMachine::draft`]. While [`NEWEST_LEVEL`] is unreleased, raise it with each change of what
/// that level means or stores.
#[doc(hidden)]
pub const DRAFT: u32 = 0;
/// This crate's share of `paxos_model::OVERFLOW_CHECKS`.
#[doc(hidden)]
pub const OVERFLOW_CHECKS: Option<bool> = compiler_flags::overflow_checks!();
/// How many records a compaction or a [`Maintenance::Sweep`] visits. A write visits twice as many
/// as it adds, so the sweep keeps up.
const SWEEP_RECORDS: usize = 4096;

/// The store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mvcc {
    head: Head,
    keyspace: Keyspace,
    leases: OrdMap<LeaseId, Lease>,
    owners: lease_owners::Table,
    age_report: Option<Arc<AgeReport>>,
    quotas: Arc<Quotas>,
    labels: Arc<Vec<Label>>,
    alarms: Arc<Vec<Alarm>>,
    remembered: idempotency::Table,
    users: Arc<Users>,
    /// [`Users::record`] of `users`, which the node asks for after every step.
    users_record: Arc<str>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Head {
    /// 0 until the feature level is raised to [`LEVEL`].
    level: u32,
    /// The last serial number of a grant, a renewal, a report of ages or an idempotency key.
    last_serial: u64,
    /// Whether a restore has begun in a store without keys, and has not brought its users yet.
    is_restoring: bool,
}

/// `imbl` hashes the elements of a map but not its length. The indexes follow from the tables.
impl Hash for Mvcc {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Keyspace { marks, spared, base, history, deleted, .. } = &self.keyspace;
        let requests = &self.remembered.requests;
        (history.len(), deleted.len(), self.leases.len(), requests.len()).hash(state);
        (self.head, marks, base, history, deleted, &self.leases, requests, &self.users).hash(state);
        (self.owners.leases.len(), &self.owners.leases, &self.age_report, &self.quotas, spared).hash(state);
        (&self.labels, &self.alarms).hash(state);
    }
}

/// The same store, below feature level 2.
impl From<Kv> for Mvcc {
    fn from(base: Kv) -> Mvcc {
        let mut store = Mvcc::default();
        store.keyspace.base = base;
        store
    }
}

impl Mvcc {
    /// The store as the releases have it, or `None` from feature level 2 on.
    pub fn released(&self) -> Option<&Kv> {
        (self.head.level < LEVEL).then_some(&self.keyspace.base)
    }

    fn check_level(&self) -> Result<(), Error> {
        self.released().map_or(Ok(()), |_| Err(Error::LevelTooLow))
    }

    /// The present revision.
    pub fn revision(&self) -> Revision {
        self.keyspace.marks.revision
    }

    /// The oldest revision that can be read and watched; -1 if none was compacted.
    pub fn compacted(&self) -> Revision {
        self.keyspace.marks.compacted
    }

    /// The size of the records that only old revisions need, in bytes.
    pub fn history_bytes(&self) -> u64 {
        self.keyspace.marks.history_bytes
    }

    /// The highest revision that a client has compacted to, or -1.
    #[doc(hidden)]
    pub fn compacted_by_client(&self) -> Revision {
        self.keyspace.marks.compacted_by_client
    }

    /// The part of [`Mvcc::history_bytes`] that the compacted revision itself has replaced or
    /// deleted. No read can reach it, but only the next compaction frees it. This visits each
    /// record of that revision.
    #[doc(hidden)]
    pub fn compacted_revision_bytes(&self) -> u64 {
        self.keyspace.compacted_revision_bytes()
    }

    /// The size of the history beyond which the store compacts by itself. `u64::MAX` if that is
    /// left to the nodes, which go by its age.
    pub fn history_bytes_max(&self) -> u64 {
        self.keyspace.marks.history_bytes_max
    }

    /// Whether a [`Maintenance::Sweep`] has work.
    pub fn needs_sweep(&self) -> bool {
        self.keyspace.next_to_sweep().is_some()
    }

    /// The `ver` of every absent key.
    pub fn floor(&self) -> u64 {
        self.keyspace.base.floor()
    }

    /// The number of deleted keys whose `ver` is remembered.
    pub fn tombstones(&self) -> usize {
        self.keyspace.tombstones()
    }

    /// The last serial number that was given to a grant, a renewal or an idempotency key.
    pub fn last_serial(&self) -> u64 {
        self.head.last_serial
    }

    fn next_serial(&mut self) -> u64 {
        self.head.last_serial = self.head.last_serial.saturating_add(1);
        self.head.last_serial
    }

    /// The present record of `key`, for whoever has authorized the caller. That of an absent key
    /// has nothing but the key and its `ver`.
    pub fn get(&self, key: &Bytes) -> Record {
        self.keyspace.get(key)
    }

    /// The existing keys of a range in their order, for whoever has authorized the caller.
    pub fn records<'a>(&'a self, keys: &'a KeyRange) -> impl Iterator<Item = Record> + 'a {
        self.keyspace.scan(keys, self.revision()).filter(Record::exists)
    }

    /// Like [`Mvcc::records`], with the deleted keys whose `ver` is remembered: what a backup holds.
    pub fn records_with_deleted<'a>(&'a self, keys: &'a KeyRange) -> impl Iterator<Item = Record> + 'a {
        self.keyspace.with_deleted(keys)
    }

    /// The users, from feature level 2 on.
    pub fn users(&self) -> &Arc<Users> {
        &self.users
    }

    /// The users at any feature level, for [`Users::parse`]: a version that rises with each change,
    /// and a text. It takes no time.
    pub fn permissions(&self) -> (u64, Arc<str>) {
        let record = self.released().map_or_else(|| self.users_record.clone(), |base| base.get(&Arc::default()).val);
        (self.permissions_version(), record)
    }

    fn set_users(&mut self, users: Users) {
        (self.users_record, self.users) = (users.record(), Arc::new(users));
    }

    fn check_revision(&self, revision: Revision) -> Result<(), Error> {
        if revision > self.revision() {
            return Err(Error::FutureRevision);
        }
        if revision < self.compacted() { Err(Error::Compacted(self.compacted())) } else { Ok(()) }
    }

    /// Applies the records of the next revision, and compacts if the history is too large.
    fn commit(&mut self, records: Vec<Record>) {
        let count = records.len();
        let implicit = records.iter().flat_map(|record| self.implicit_leases(&record.key, record.lease)).collect();
        let before = self.history_bytes();
        self.keyspace.commit(records);
        if self.head.level >= LEVEL_3 {
            self.keyspace.exempt_large_write(self.history_bytes() - before);
        }
        self.note_abandoned(implicit);
        self.keyspace.sweep(2 * count);
    }

    fn authorize_all(&self, caller: &Caller, required: &[Required]) -> Result<(), Error> {
        required.iter().try_for_each(|required| self.authorize(caller, required))
    }

    /// Refuses to show `caller` a reply that a session has kept, unless the request that got it is
    /// allowed in this state, too. The state must be as new as the request that asks again.
    pub fn may_show(&self, caller: &Caller, reply: &Returned) -> Result<(), Error> {
        self.authorize_all(caller, &reply.required)
    }

    fn returned(&self, result: Result<Response, Error>) -> Returned {
        Returned { revision: self.revision(), result, repeated: false, attempt: 0, required: Vec::new() }
    }

    /// Answers a read, if `caller` is allowed it in this state.
    pub fn read(&self, caller: &Caller, read: &Read) -> Returned {
        self.answer(caller, read, Draft::for_read(self))
    }

    fn answer(&self, caller: &Caller, read: &Read, mut draft: Draft<'_>) -> Returned {
        let required = if self.users.are_enforced() { self.required_to_read(caller, read) } else { Vec::new() };
        let allowed = self.check_level().and_then(|()| self.authorize_all(caller, &required));
        let allowed = allowed.and_then(|()| self.check_restored());
        let reads_keys = matches!(read, Read::Get(_) | Read::Range(_) | Read::Txn(_));
        let allowed = allowed.and_then(|()| if reads_keys { self.check_alarm(AlarmKind::Corrupt) } else { Ok(()) });
        self.returned(allowed.and_then(|()| read.validate_within(self.ceiling())).and_then(|()| match read {
            Read::Get(key) => Ok(Response::Record(self.get(key))),
            Read::Range(range) => draft.range(range).map(Response::Range),
            Read::Txn(txn) if txn.is_read_only() => draft.txn(txn).map(Response::Txn),
            Read::Txn(_) => Err(Error::WriteInRead),
            Read::Lease { id, keys } => {
                Ok(Response::Lease(self.lease(*id), if *keys { self.keys_of(*id) } else { Vec::new() }))
            }
            Read::Leases => Ok(Response::Leases(self.leases.keys().copied().collect())),
        }))
    }

    fn call(&mut self, call: &Call) -> Returned {
        let Call { caller, attempt, idempotency_key, request } = call;
        let is_needed = self.users.are_enforced() || *attempt != 0;
        let required = if is_needed { self.required_of(caller, request) } else { Vec::new() };
        let allowed = self.check_level().and_then(|()| self.check_seed_caller(caller, request));
        let allowed = allowed.and_then(|()| self.authorize_all(caller, &required));
        let allowed = allowed.and_then(|()| self.check_restored_for(request));
        let earlier =
            allowed.and_then(|()| request.validate_within(self.ceiling())).and_then(|()| match idempotency_key {
                Some(key) => self.recall(caller, key, request),
                None => Ok(None),
            });
        let returned = match earlier {
            Ok(Some((revision, response))) => Returned { revision, repeated: true, ..self.returned(Ok(response)) },
            Ok(None) => {
                // The request may remove its own caller, or the caller's token.
                let owned = idempotency_key.map(|key| (self.owner(caller), key));
                let result = self.perform(caller, request);
                if let (Some((owner, key)), Ok(response)) = (owned, &result) {
                    self.remember(owner, key, response);
                }
                self.returned(result)
            }
            Err(error) => self.returned(Err(error)),
        };
        Returned { attempt: *attempt, required: if *attempt == 0 { Vec::new() } else { required }, ..returned }
    }

    /// Applies a request that is valid and allowed.
    fn perform(&mut self, caller: &Caller, request: &Request) -> Result<Response, Error> {
        self.check_alarms_for(request)?;
        let borrowed = self.check_owners(caller, request)?;
        let result = match request {
            Request::Write(write) => self.write(caller, write),
            Request::Txn(txn) => {
                let mut draft = Draft::for_write(self);
                let response = draft.txn(txn).map(|response| draft.reply(response))?;
                self.commit(draft.records);
                Ok(response)
            }
            Request::Compact(revision) => self.compact(*revision).map(|()| Response::Done),
            Request::Grant { id, ttl } => {
                let (id, ttl) = self.grant(*id, *ttl)?;
                self.set_owner(id, caller, Origin::Explicit);
                Ok(Response::Granted { id, ttl })
            }
            Request::Renew(ids) => Ok(Response::Renewed(ids.iter().map(|id| self.renew(*id)).collect())),
            Request::Revoke(id) => self.revoke(*id).map(|()| Response::Done),
            Request::Users { change, takes_certificates } => {
                self.check_administrator(caller)?;
                self.set_users(self.users.with(|users| users.change(change, *takes_certificates))?);
                let UserChange::Set { name, .. } = change else { return Ok(Response::Done) };
                Ok(self.users.named(name).map_or(Response::Done, |user| Response::User(user.account.clone())))
            }
            Request::SetHistory(bytes) => {
                self.keyspace.marks.history_bytes_max = *bytes;
                Ok(Response::Done)
            }
            Request::LimitRequests(_) | Request::Alarm { .. } if self.head.level < LEVEL_3 => Err(Error::LevelTooLow),
            Request::Roles { .. } | Request::Restore(Restore::Roles { .. }) if self.head.level < LEVEL_3 => {
                Err(Error::LevelTooLow)
            }
            Request::Roles { change, takes_certificates, is_open, secret } => {
                if !is_open {
                    self.check_administrator(caller)?;
                }
                self.set_users(self.users.with(|users| {
                    users.keep_secret_or(secret);
                    users.change_roles(change)?;
                    if users.are_enforced() { users.check_administrator(*takes_certificates) } else { Ok(()) }
                })?);
                Ok(Response::Done)
            }
            Request::Alarm { alarm, is_raised } => self.set_alarm(*alarm, *is_raised).map(|()| Response::Done),
            Request::LimitRequests(limits) => {
                Arc::make_mut(&mut self.quotas).requests = *limits;
                Ok(Response::Done)
            }
            Request::Restore(part) => {
                if part.brings_users() && !(self.head.is_restoring && self.users.all().is_empty()) {
                    self.check_administrator(caller)?;
                }
                self.restore(part)
            }
        };
        self.mark_lent(borrowed);
        result
    }

    /// Only an administrator changes the users, or anybody who reaches an open cluster could take
    /// it.
    fn check_administrator(&self, caller: &Caller) -> Result<(), Error> {
        if self.users.all().is_empty() { Err(Error::NoUsers) } else { self.users.demand(caller, &Required::Admin) }
    }

    /// A client's compaction. It succeeds also if the store has compacted further by itself.
    fn compact(&mut self, revision: Revision) -> Result<(), Error> {
        if revision <= self.keyspace.marks.compacted_by_client {
            return Err(Error::Compacted(self.compacted()));
        }
        if revision > self.revision() {
            return Err(Error::FutureRevision);
        }
        self.keyspace.marks.compacted_by_client = revision;
        self.keyspace.compact(revision);
        self.keyspace.sweep(SWEEP_RECORDS);
        Ok(())
    }

    fn maintain(&mut self, maintenance: &Maintenance) -> Result<Response, Error> {
        self.check_level()?;
        match maintenance {
            Maintenance::Expire(expiries) => self.expire(expiries),
            Maintenance::Sweep => self.keyspace.sweep(SWEEP_RECORDS),
            Maintenance::Trim(revision) => {
                self.keyspace.compact(self.revision().min(*revision).saturating_add(1));
                self.keyspace.sweep(SWEEP_RECORDS);
            }
            Maintenance::Forget(serial) => self.remembered.forget(*serial),
            Maintenance::FirstToken(token) if self.users.has_had(token) => {}
            Maintenance::FirstToken(token) => self.set_users(self.users.with(|users| users.add_first_token(token))?),
            Maintenance::Ages(_) | Maintenance::Declare(..) | Maintenance::Label(_) if self.head.level < LEVEL_3 => {
                return Err(Error::LevelTooLow);
            }
            Maintenance::Declare(node, declaration) => self.declare(*node, *declaration),
            Maintenance::Label(labels) => self.set_labels(labels),
            Maintenance::Ages(ages) => self.store_age_report(ages),
        }
        Ok(Response::Done)
    }
}

impl StateMachine for Mvcc {
    type Command = Command;
    type Reply = Reply;
    type Query = Query;
    type Answer = Answer;
    type Place = ItemKey;
    type Item = Item;

    fn apply(&mut self, command: &Command) -> Reply {
        match command {
            Command::Call(call) => Reply::Returned(Arc::new(self.call(call))),
            Command::Maintain(maintenance) => {
                let result = self.maintain(maintenance);
                Reply::Returned(Arc::new(self.returned(result)))
            }
            Command::Collect { keep } if self.released().is_none() => {
                self.keyspace.collect(*keep);
                Reply::Collected(self.floor())
            }
            _ => match self.released().and_then(|_| command.released()) {
                Some(released) => self.keyspace.base.apply(&released).into(),
                None => Reply::Outdated,
            },
        }
    }

    fn size(command: &Command) -> usize {
        match command {
            Command::Call(call) => call.size(),
            Command::Maintain(maintenance) => match &**maintenance {
                Maintenance::Expire(expiries) => 8 + 24 * expiries.len(),
                Maintenance::Ages(ages) => 8 + 24 * ages.len(),
                Maintenance::FirstToken(FirstToken { number, name, hash, secret, .. }) => {
                    32 + number.len() + name.len() + hash.len() + secret.len()
                }
                Maintenance::Declare(..) => 40,
                Maintenance::Label(labels) => labels::size(labels),
                Maintenance::Sweep | Maintenance::Trim(_) | Maintenance::Forget(_) => 16,
            },
            Command::Write { puts, .. } => Kv::size_of_puts(puts),
            Command::Collect { .. } | Command::RaiseFloor { .. } => command.released().as_ref().map_or(0, Kv::size),
        }
    }

    fn adds_data(command: &Command) -> bool {
        match command {
            Command::Call(call) => call.request.adds_data(),
            _ => command.released().is_some_and(|command| Kv::adds_data(&command)),
        }
    }

    fn query(&self, query: &Query) -> Answer {
        match (query, self.released().zip(query.released())) {
            (Query::Read(read), _) => Answer::Returned(Arc::new(self.read(&read.0, &read.1))),
            (_, Some((base, released))) => base.query(&released).into(),
            (_, None) => Answer::Outdated,
        }
    }

    fn items(&self, after: Option<&ItemKey>) -> impl Iterator<Item = (ItemKey, Item)> {
        self.items_after(after)
    }

    fn put(&mut self, place: ItemKey, item: Item) {
        self.put_item(place, item);
    }

    fn reply_size(reply: &Reply) -> usize {
        match reply {
            Reply::Returned(returned) => returned.size(),
            _ => reply.released().as_ref().map_or(8, Kv::reply_size),
        }
    }

    fn item_size(place: &ItemKey, item: &Item) -> usize {
        items::size(place, item)
    }

    fn highest_level() -> u32 {
        NEWEST_LEVEL
    }

    fn permissions_version(&self) -> u64 {
        self.released().map_or(self.users.version(), Kv::permissions_version)
    }

    fn draft() -> u32 {
        DRAFT
    }

    fn command_level(command: &Command) -> u32 {
        match command {
            Command::Maintain(maintenance)
                if matches!(**maintenance, Maintenance::Ages(_) | Maintenance::Declare(..) | Maintenance::Label(_)) =>
            {
                LEVEL_3
            }
            Command::Call(call) if call.needs_level_3() => LEVEL_3,
            Command::Call(_) | Command::Maintain(_) => LEVEL,
            Command::Write { .. } | Command::Collect { .. } | Command::RaiseFloor { .. } => 0,
        }
    }

    fn level(&self) -> u32 {
        self.head.level
    }

    /// Moves the users from the empty key to their table. No other key is touched.
    fn raise_level(&mut self, level: u32) {
        if level >= LEVEL && self.released().is_some() {
            let (version, record) = self.permissions();
            self.set_users(Users::parse(version.saturating_add(1), &record));
            self.keyspace.base.remove("");
            self.head.level = LEVEL;
        }
        if level >= LEVEL_3 && self.head.level < LEVEL_3 {
            // Level 2 has served clients during a restore, so the cluster may be in use since.
            (self.head.level, self.head.is_restoring) = (LEVEL_3, false);
            Arc::make_mut(&mut self.quotas).is_upgraded = self.revision() > 1 || self.keyspace.keys() > 0;
            if self.history_bytes_max() == limits::HISTORY_BYTES {
                self.keyspace.marks.history_bytes_max = BY_AGE;
            }
        }
        if level >= LEVEL_4 {
            self.head.level = LEVEL_4;
        }
    }

    /// Skips a random count of serial numbers, from which the store derives the IDs of leases. A
    /// client of a lost cluster then finds no lease under its ID in the one that replaces it.
    fn seed(&mut self, cluster_id: u64) {
        if self.head.level >= LEVEL_4 {
            StorePoint::SerialsSeeded.hit();
            // The IDs of a new cluster keep to 14 digits, which JSON preserves even in Lua.
            self.head.last_serial = self.head.last_serial.saturating_add(cluster_id % (1 << 46));
        }
    }

    fn is_final(reply: &Reply) -> bool {
        *reply != Reply::Outdated
    }
}
