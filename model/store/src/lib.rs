//! The key-value store: a multi-version store with etcd's semantics.
//!
//! The store has revisions, range reads, transactions, compaction, watches and leases, and tables
//! of users and idempotency keys. [`migration`] has the rules by which it applies old log entries.
//!
//! # Invariants
//!
//! - A request is authorized against the state that it is applied to or answered from.
//! - A request is applied completely or not at all, and no request makes the store panic.
//! - The revision never decreases, and the data at a readable revision never changes.
//! - The work of one command and the size of its reply are bounded: see [`limits`].
//!
//! The structs with public fields define wire and disk formats, so they never gain a field.
//!
//! Applications use this crate as `paxos_store`. Only the paths under that name are stable.

#![forbid(unsafe_code)]

mod alarms;
mod auto_compaction;
mod barriers;
mod bytes;
mod command;
mod coverage;
pub mod delegation;
pub mod dispatcher;
mod draft;
mod error;
mod etcd_units;
mod footprint;
mod history;
mod history_index;
mod idempotency;
mod items;
mod keyspace;
mod labels;
mod lease;
mod lease_ages;
pub mod lease_driver;
mod lease_owners;
pub mod lease_quorum;
mod lease_timers;
pub mod limits;
mod listing;
pub mod local_backup;
pub mod lock;
mod login_ages;
pub mod migration;
mod password;
mod permission;
mod quotas;
mod range;
mod record;
pub mod renewal_batch;
mod request;
mod restore;
mod retention;
mod role_change;
mod roles;
mod seed;
mod tombstones;
mod txn;
mod users;
mod waiting;
mod watch;
mod watch_search;
mod write;

pub use alarms::{Alarm, AlarmKind};
pub use auto_compaction::{AutoCompaction, HistoryRetention};
pub use barriers::BegunBarrier;
pub use barriers::ReadBarrierQueue;
pub use bytes::Bytes;
pub use command::{Answer, Command, Maintenance, Query, Reply};
pub use coverage::StoreCoveragePoint;
pub use error::Error;
pub use footprint::{MemoryFootprint, extra_memory_to_delete_key};
pub use idempotency::{IdempotencyKey, Remembered};
pub use items::{HeadItem, Item, ItemKey, TableItem};
pub use labels::{LABEL_BYTES_MAX, MemberLabel, MemberLabelKind};
pub use lease::{Expiry, Lease};
pub use lease_ages::{LEASE_AGES_PER_REPORT_MAX, LeaseAge, LeaseAgeReport};
pub use lease_owners::LeaseOwnership;
pub use lease_timers::{Contact, LeaseTimerInput};
pub use lease_timers::{FOLLOWER_DELAY_MS, LeaseTimers, TICK_MS_MAX};
pub use listing::Listing;
pub use login_ages::{LoginAgeEstimator, ReadBarrierTimes};
pub use password::{LoginLifetime, PasswordHash};
pub use permission::{Caller, ClosedAccess, ClosedFacts, Permission, Required};
pub use quotas::{DeclaredNodeLimits, Quotas, REQUEST_OVERHEAD_BYTES_MAX, RequestLimits};
pub use range::{Range, RangeResponse, SortOrder, SortTarget};
pub use record::{KeyRange, LeaseId, Position, Record, Revision};
pub use request::{Call, Read, Request, Response, Returned};
pub use restore::Restore;
pub use restore::{RestoreBeginFields, RevisionBumpOptions};
pub use retention::{HistoryTrimScheduler, OLD_HISTORY_BYTES, RETAIN_BY_AGE};
pub use role_change::{RoleChange, RoleError};
pub use roles::{Grant, KeyAccessKind, ROOT_NAME, Role, Roles, UserRolesAndPassword};
pub use seed::{EtcdDirectory, EtcdWal};
pub use tombstones::TombstoneLimits;
pub use txn::{Compare, Delete, Operation, OperationResponse, Put, Relation, Target, Txn, TxnResponse};
pub use users::{Account, FirstToken, TokenChange, User, UserChange, Users};
pub use waiting::Waiting;
pub use watch::{Batch, Cursor, Event, WatchStart};
pub use write::{Versions, WithLease, Write};

use draft::RequestEvaluator;
use imbl::OrdMap;
use keyspace::Keyspace;
use lease_owners::LeaseOrigin;
use paxos_consensus::kv::Kv;
use paxos_consensus::machine::StateMachine;
use serde::{Deserialize, Serialize};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// From this feature level on, leases are renewed in the memory of a quorum ([`lease_quorum`]), and
/// only memory limits their number.
pub const FEATURE_LEVEL_5: u32 = 5;
/// The highest feature level.
pub const NEWEST_LEVEL: u32 = FEATURE_LEVEL_5;
/// The lowest feature level at which the store serves clients. A quorum raises an older cluster.
pub const LEVEL_MIN: u32 = FEATURE_LEVEL_5;
/// The number of records that one compaction or [`Maintenance::Sweep`] visits in order to free the
/// memory of compacted revisions. In addition, each write visits twice as many records as it adds,
/// so that old records are freed at least as fast as new ones are written.
const RECORDS_PER_SWEEP: usize = 4096;

/// The multi-version key-value store, as a replicated state machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mvcc {
    head: StoreMetadata,
    keyspace: Keyspace,
    /// The leases that are renewed only through the log.
    leases: OrdMap<LeaseId, Lease>,
    /// The leases that may be renewed in memory: see [`lease_quorum`]. No ID is in both maps.
    marked_leases: OrdMap<LeaseId, Lease>,
    owners: lease_owners::LeaseOwnershipTable,
    age_report: Option<Arc<LeaseAgeReport>>,
    quotas: Arc<Quotas>,
    labels: Arc<Vec<MemberLabel>>,
    alarms: Arc<Vec<Alarm>>,
    remembered: idempotency::IdempotencyTable,
    users: Arc<Users>,
    /// `users` serialized as JSON. It is cached because the node calls [`Mvcc::permissions`] after
    /// every step.
    serialized_users: Arc<str>,
}

/// The store's feature level, serial number counter and restore flag.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct StoreMetadata {
    /// The store's feature level. It is 0 until the store has revisions.
    level: u32,
    /// The latest value of a counter that numbers lease grants, lease renewals, reports of lease
    /// ages and idempotency keys.
    last_serial: u64,
    /// Whether a backup is being restored into a store that had no keys. The backup arrives in
    /// several requests, and the last one, which holds the users, clears this flag.
    is_restoring: bool,
}

/// Hashes the lengths of the maps explicitly, because `imbl` hashes only their elements. Lookup
/// indexes are not hashed, because they can be derived from the fields that are.
impl Hash for Mvcc {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Keyspace { counters, exempt_write, base, history, deleted, .. } = &self.keyspace;
        let requests = &self.remembered.requests;
        (history.len(), deleted.len(), self.leases.len(), requests.len()).hash(state);
        (self.head, counters, base, history, deleted, &self.leases, requests, &self.users).hash(state);
        (self.owners.leases.len(), &self.owners.leases, &self.age_report, &self.quotas, exempt_write).hash(state);
        (&self.labels, &self.alarms, self.marked_leases.len(), &self.marked_leases).hash(state);
    }
}

impl Mvcc {
    /// Returns the current revision.
    pub fn revision(&self) -> Revision {
        self.keyspace.counters.revision
    }

    /// Returns the oldest revision that can be read and watched, or -1 if nothing was compacted
    /// yet.
    pub fn compacted(&self) -> Revision {
        self.keyspace.counters.compacted
    }

    /// Returns the size of the history in bytes. It counts overwritten values and deletions, but
    /// not the current values of keys.
    pub fn history_bytes(&self) -> u64 {
        self.keyspace.counters.history_bytes
    }

    /// Returns the highest revision that a client has compacted to, or -1 if there is none.
    pub fn client_compacted_revision(&self) -> Revision {
        self.keyspace.counters.compacted_by_client
    }

    /// Returns how many bytes of the history are taken by values that were overwritten or deleted
    /// in the oldest readable revision ([`Mvcc::compacted`]). No read can return these values any
    /// more, but they stay in memory until the next compaction. The call takes time proportional to
    /// the number of records in that revision.
    pub fn unreadable_bytes_at_compacted_revision(&self) -> u64 {
        self.keyspace.unreadable_bytes_at_compacted_revision()
    }

    /// Returns the history size in bytes above which the store compacts automatically. `u64::MAX`
    /// means that the nodes propose compactions instead, based on the age of the history.
    pub fn history_bytes_max(&self) -> u64 {
        self.keyspace.counters.history_bytes_max
    }

    /// Whether compacted records remain that a [`Maintenance::Sweep`] would free.
    pub fn needs_sweep(&self) -> bool {
        self.keyspace.next_record_to_sweep().is_some()
    }

    /// Returns the version ([`Record::ver`]) that is reported for a key that never existed, or
    /// whose deletion the store has forgotten. A write that creates such a key must use a higher
    /// version.
    pub fn floor(&self) -> u64 {
        self.keyspace.base.floor()
    }

    /// Returns the number of tombstones: deleted keys whose last version ([`Record::ver`]) is
    /// remembered.
    pub fn tombstones(&self) -> usize {
        self.keyspace.tombstone_count()
    }

    /// Returns the last serial number assigned to a lease grant, a renewal or an idempotency key.
    pub fn last_serial(&self) -> u64 {
        self.head.last_serial
    }

    fn allocate_serial_number(&mut self) -> u64 {
        self.head.last_serial = self.head.last_serial.saturating_add(1);
        self.head.last_serial
    }

    /// Returns the current record of `key`, without checking permissions. For an absent key, only
    /// the fields `key` and `ver` are set.
    pub fn get(&self, key: &Bytes) -> Record {
        self.keyspace.get(key)
    }

    /// Returns the records of the existing keys in a range, in key order, without checking
    /// permissions.
    pub fn records<'a>(&'a self, keys: &'a KeyRange) -> impl Iterator<Item = Record> + 'a {
        self.keyspace.scan_at_revision(keys, self.revision()).filter(Record::exists)
    }

    /// Like [`Mvcc::records`], but also returns the deleted keys whose last version
    /// ([`Record::ver`]) is remembered. A backup consists of these records.
    pub fn records_with_deleted<'a>(&'a self, keys: &'a KeyRange) -> impl Iterator<Item = Record> + 'a {
        self.keyspace.records_with_tombstones(keys)
    }

    /// Returns the user table. It is empty below feature level 2.
    pub fn users(&self) -> &Arc<Users> {
        &self.users
    }

    /// Returns the version of the user table, which rises with each change, and the table
    /// serialized as JSON. Pass both to [`Users::parse`]. The call is cheap, and works at any
    /// feature level.
    pub fn permissions(&self) -> (u64, Arc<str>) {
        (self.permissions_version(), self.unmigrated_users().unwrap_or_else(|| self.serialized_users.clone()))
    }

    fn set_users(&mut self, users: Users) {
        self.serialized_users = users.to_json();
        self.users = Arc::new(users);
    }

    fn check_revision_is_readable(&self, revision: Revision) -> Result<(), Error> {
        if revision > self.revision() {
            return Err(Error::FutureRevision);
        }
        if revision < self.compacted() { Err(Error::Compacted(self.compacted())) } else { Ok(()) }
    }

    /// Stores `records` as the changes of a new revision. Then compacts the history if it has grown
    /// too large.
    fn commit_revision(&mut self, records: Vec<Record>) {
        let count = records.len();
        let implicit_leases_touched =
            records.iter().flat_map(|record| self.implicit_leases_touched_by(&record.key, record.lease)).collect();
        let history_bytes_before = self.history_bytes();
        self.keyspace.commit_revision(records);
        if self.rules().exempts_large_writes {
            self.keyspace.exempt_write_from_history_limit(self.history_bytes() - history_bytes_before);
        }
        self.update_abandoned_leases(implicit_leases_touched);
        self.keyspace.sweep_compacted_records(2 * count);
    }

    fn check_all_permissions(&self, caller: &Caller, required: &[Required]) -> Result<(), Error> {
        required.iter().try_for_each(|required| self.authorize(caller, required))
    }

    /// Checks whether `caller`, who has retried a request, may see the `reply` that its session
    /// cached for the first attempt. The caller must still have the permissions that the request
    /// required. Call this on a store that has applied the log at least up to the retry.
    pub fn may_show(&self, caller: &Caller, reply: &Returned) -> Result<(), Error> {
        self.check_all_permissions(caller, &reply.required)
    }

    fn make_reply(&self, result: Result<Response, Error>) -> Returned {
        Returned { revision: self.revision(), result, repeated: false, attempt: 0, required: Vec::new() }
    }

    /// Answers a read from this state, after checking the permissions of `caller`.
    pub fn read(&self, caller: &Caller, read: &Read) -> Returned {
        self.answer_read_with_evaluator(caller, read, RequestEvaluator::for_read(self))
    }

    fn answer_read_with_evaluator(&self, caller: &Caller, read: &Read, mut draft: RequestEvaluator<'_>) -> Returned {
        let required =
            if self.users.are_enforced() { self.permissions_needed_for_read(caller, read) } else { Vec::new() };
        let allowed = self.require_revisions().and_then(|()| self.check_all_permissions(caller, &required));
        let allowed = allowed.and_then(|()| self.check_no_unfinished_restore());
        let reads_keys = matches!(read, Read::Get(_) | Read::Range(_) | Read::Txn(_));
        let allowed =
            allowed.and_then(|()| if reads_keys { self.fail_if_alarm_is_active(AlarmKind::Corrupt) } else { Ok(()) });
        let valid = allowed.and_then(|()| read.validate_with_limits(self.hard_request_limits()));
        self.make_reply(valid.and_then(|()| match read {
            Read::Get(key) => Ok(Response::Record(self.get(key))),
            Read::Range(range) => draft.execute_range(range).map(Response::Range),
            Read::Txn(txn) if txn.is_read_only() => draft.execute_txn(txn).map(Response::Txn),
            Read::Txn(_) => Err(Error::WriteInRead),
            Read::Lease { id, keys } => {
                Ok(Response::Lease(self.lease(*id), if *keys { self.keys_of(*id) } else { Vec::new() }))
            }
            Read::Leases => Ok(Response::Leases(self.leases().map(|(id, _)| id).collect())),
        }))
    }

    /// Authorizes and validates a client's request, and applies it unless its idempotency key shows
    /// that it was applied before.
    fn authorize_and_apply_request(&mut self, call: &Call) -> Returned {
        let Call { caller, attempt, idempotency_key, request } = call;
        // If the request belongs to a session (`attempt` is not 0), compute its required
        // permissions even while permissions are not enforced. The session caches them with the
        // reply, so that `may_show` can check them when the client retries.
        let needs_permissions = self.users.are_enforced() || *attempt != 0;
        let required =
            if needs_permissions { self.permissions_needed_for_request(caller, request) } else { Vec::new() };
        let allowed = self.require_revisions().and_then(|()| self.check_initial_member_request(caller, request));
        let allowed = allowed.and_then(|()| self.check_all_permissions(caller, &required));
        let allowed = allowed.and_then(|()| self.check_allowed_during_restore(request));
        let valid = allowed.and_then(|()| request.validate_with_limits(self.hard_request_limits()));
        let earlier_attempt = valid.and_then(|()| match idempotency_key {
            Some(key) => self.find_earlier_attempt(caller, key, request),
            None => Ok(None),
        });
        let returned = match earlier_attempt {
            Ok(Some((revision, response))) => Returned { revision, repeated: true, ..self.make_reply(Ok(response)) },
            Ok(None) => {
                // Look up the user who owns the idempotency key before executing the request,
                // because the request may remove that user or the user's token.
                let owned = idempotency_key.map(|key| (self.idempotency_owner(caller), key));
                let result = self.execute_request(caller, request);
                if let (Some((owner, key)), Ok(response)) = (owned, &result) {
                    self.remember_response(owner, key, response);
                }
                self.make_reply(result)
            }
            Err(error) => self.make_reply(Err(error)),
        };
        Returned { attempt: *attempt, required: if *attempt == 0 { Vec::new() } else { required }, ..returned }
    }

    /// Applies a request that has been validated and authorized.
    fn execute_request(&mut self, caller: &Caller, request: &Request) -> Result<Response, Error> {
        self.fail_if_alarm_blocks_request(request)?;
        let borrowed = self.check_lease_ownership(caller, request)?;
        let result = match request {
            Request::Write(write) => self.apply_write(caller, write),
            Request::Txn(txn) => {
                let mut draft = RequestEvaluator::for_write(self);
                let response = draft.execute_txn(txn).map(|response| draft.build_bounded_response(response))?;
                self.commit_revision(draft.records);
                Ok(response)
            }
            Request::Compact(revision) => self.compact(*revision).map(|()| Response::Done),
            Request::Grant { id, ttl } => {
                let lease::GrantedLease { id, ttl } = self.grant_lease(*id, *ttl)?;
                self.set_lease_owner(id, caller, LeaseOrigin::Explicit);
                Ok(Response::Granted { id, ttl })
            }
            Request::Renew(ids) => Ok(Response::Renewed(ids.iter().map(|id| self.renew_lease(*id)).collect())),
            Request::RenewAndMark(_) if !self.rules().renews_leases_in_memory => Err(Error::LevelTooLow),
            Request::RenewAndMark(ids) => {
                Ok(Response::Renewed(ids.iter().map(|id| self.renew_and_mark_lease(*id)).collect()))
            }
            Request::Revoke(id) => self.revoke_lease(*id).map(|()| Response::Done),
            Request::Users { change, takes_certificates } => {
                self.require_administrator(caller)?;
                self.set_users(
                    self.users.next_version_with_change(|users| users.apply_change(change, *takes_certificates))?,
                );
                let UserChange::Set { name, .. } = change else { return Ok(Response::Done) };
                Ok(self
                    .users
                    .find_user_by_name(name)
                    .map_or(Response::Done, |user| Response::User(user.account.clone())))
            }
            Request::SetHistory(bytes) => {
                self.keyspace.counters.history_bytes_max = *bytes;
                Ok(Response::Done)
            }
            Request::LimitRequests(_) if !self.rules().has_request_limits => Err(Error::LevelTooLow),
            Request::Alarm { .. } if !self.rules().has_alarms => Err(Error::LevelTooLow),
            Request::Roles { .. } | Request::Restore(Restore::Roles { .. }) if !self.rules().has_roles => {
                Err(Error::LevelTooLow)
            }
            Request::Roles { change, takes_certificates, is_open, secret } => {
                if !is_open {
                    self.require_administrator(caller)?;
                }
                self.set_users(self.users.next_version_with_change(|users| {
                    users.set_secret_if_empty(secret);
                    users.apply_role_change(change)?;
                    if users.are_enforced() { users.check_an_admin_can_log_in(*takes_certificates) } else { Ok(()) }
                })?);
                Ok(Response::Done)
            }
            Request::Alarm { alarm, is_raised } => {
                self.raise_or_clear_alarm(*alarm, *is_raised).map(|()| Response::Done)
            }
            Request::LimitRequests(limits) => {
                Arc::make_mut(&mut self.quotas).requests = *limits;
                Ok(Response::Done)
            }
            Request::Restore(part) => {
                if part.contains_users() && !(self.head.is_restoring && self.users.all().is_empty()) {
                    self.require_administrator(caller)?;
                }
                self.apply_restore_part(part)
            }
        };
        self.mark_leases_used_by_others(borrowed);
        result
    }

    /// Fails unless `caller` is an administrator, even while permissions are not enforced. Without
    /// this check, anybody who can reach a cluster that does not enforce permissions could change
    /// its users and take it over.
    fn require_administrator(&self, caller: &Caller) -> Result<(), Error> {
        if self.users.all().is_empty() {
            Err(Error::NoUsers)
        } else {
            self.users.require_permission(caller, &Required::Admin)
        }
    }

    /// Applies a client's compaction request. It succeeds even if the store has already compacted
    /// further automatically.
    fn compact(&mut self, revision: Revision) -> Result<(), Error> {
        if revision <= self.keyspace.counters.compacted_by_client {
            return Err(Error::Compacted(self.compacted()));
        }
        if revision > self.revision() {
            return Err(Error::FutureRevision);
        }
        self.keyspace.counters.compacted_by_client = revision;
        self.keyspace.compact(revision);
        self.keyspace.sweep_compacted_records(RECORDS_PER_SWEEP);
        Ok(())
    }

    fn apply_maintenance(&mut self, maintenance: &Maintenance) -> Result<Response, Error> {
        self.require_revisions()?;
        match maintenance {
            Maintenance::Expire(expiries) => self.expire_leases(expiries),
            Maintenance::Sweep => self.keyspace.sweep_compacted_records(RECORDS_PER_SWEEP),
            Maintenance::Trim(revision) => {
                self.keyspace.compact(self.revision().min(*revision).saturating_add(1));
                self.keyspace.sweep_compacted_records(RECORDS_PER_SWEEP);
            }
            Maintenance::Forget(serial) => self.remembered.forget_requests_up_to_serial(*serial),
            Maintenance::FirstToken(token) if self.users.has_applied_bootstrap_token(token) => {}
            Maintenance::FirstToken(token) => {
                self.set_users(self.users.next_version_with_change(|users| users.add_bootstrap_token(token))?)
            }
            Maintenance::Ages(_) if !self.rules().exchanges_lease_ages => return Err(Error::LevelTooLow),
            Maintenance::Declare(..) | Maintenance::Label(_) if !self.rules().members_describe_themselves => {
                return Err(Error::LevelTooLow);
            }
            Maintenance::Declare(node, declaration) => self.record_declared_node_limits(*node, *declaration),
            Maintenance::Label(labels) => self.set_member_labels(labels),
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
            Command::Call(call) => Reply::Returned(Arc::new(self.authorize_and_apply_request(call))),
            Command::Maintain(maintenance) => {
                let result = self.apply_maintenance(maintenance);
                Reply::Returned(Arc::new(self.make_reply(result)))
            }
            Command::Collect { keep } if self.rules().has_revisions => {
                self.keyspace.garbage_collect_tombstones(*keep);
                Reply::Collected(self.floor())
            }
            _ => self.apply_kv_command(command),
        }
    }

    fn size(command: &Command) -> usize {
        match command {
            Command::Call(call) => call.encoded_size(),
            Command::Maintain(maintenance) => match &**maintenance {
                Maintenance::Expire(expiries) => 8 + 24 * expiries.len(),
                Maintenance::Ages(ages) => 8 + 24 * ages.len(),
                Maintenance::FirstToken(FirstToken { number, name, hash, secret, .. }) => {
                    32 + number.len() + name.len() + hash.len() + secret.len()
                }
                Maintenance::Declare(..) => 40,
                Maintenance::Label(labels) => labels::encoded_labels_size(labels),
                Maintenance::Sweep | Maintenance::Trim(_) | Maintenance::Forget(_) => 16,
            },
            Command::Write { puts, .. } => Kv::size_of_puts(puts),
            Command::Collect { .. } | Command::RaiseFloor { .. } => command.to_kv().as_ref().map_or(0, Kv::size),
        }
    }

    fn adds_data(command: &Command) -> bool {
        match command {
            Command::Call(call) => call.request.adds_data(),
            _ => command.to_kv().is_some_and(|command| Kv::adds_data(&command)),
        }
    }

    /// Returns whether `command` is valid and within the size limits. A node submits only such
    /// commands, because its peers would refuse any other.
    fn is_allowed(command: &Command) -> bool {
        let fits = || Mvcc::size(command) <= limits::COMMAND_BYTES_MAX;
        match command {
            Command::Call(call) => {
                call.request.validate_with_limits(Some(RequestLimits::HARD_LIMITS)).is_ok() && fits()
            }
            Command::Maintain(maintenance) => match &**maintenance {
                Maintenance::Expire(expiries) => expiries.len() <= limits::LEASE_BATCH_MAX,
                Maintenance::Ages(ages) => ages.len() <= LEASE_AGES_PER_REPORT_MAX,
                _ => fits(),
            },
            _ => command.to_kv().is_some_and(|command| Kv::is_allowed(&command)),
        }
    }

    fn is_allowed_at(place: &ItemKey, item: Option<&Item>) -> bool {
        match (place.to_kv(), item) {
            (Some(key), Some(Item::Base(item))) => Kv::is_allowed_at(&key, Some(item)),
            (Some(key), None) => Kv::is_allowed_at(&key, None),
            (Some(_), Some(_)) | (None, Some(Item::Base(_))) => false,
            (None, Some(item)) => Mvcc::item_size(place, item) <= limits::COMMAND_BYTES_MAX,
            (None, None) => !matches!(place, ItemKey::Deleted(key) if key.len() > limits::KEY_BYTES_MAX),
        }
    }

    fn query(&self, query: &Query) -> Answer {
        match query {
            Query::Read(read) => Answer::Returned(Arc::new(self.read(&read.0, &read.1))),
            Query::Get(_) | Query::Keys { .. } => self.answer_kv_query(query),
        }
    }

    fn items(&self, after: Option<&ItemKey>) -> impl Iterator<Item = (ItemKey, Item)> {
        self.snapshot_items_after(after)
    }

    fn put(&mut self, place: ItemKey, item: Item) {
        self.load_snapshot_item(place, item);
    }

    fn reply_size(reply: &Reply) -> usize {
        match reply {
            Reply::Returned(returned) => returned.encoded_size(),
            _ => reply.to_kv().as_ref().map_or(8, Kv::reply_size),
        }
    }

    fn item_size(place: &ItemKey, item: &Item) -> usize {
        items::encoded_item_size(place, item)
    }

    fn highest_level() -> u32 {
        NEWEST_LEVEL
    }

    fn permissions_version(&self) -> u64 {
        self.unmigrated().map_or(self.users.version(), Kv::permissions_version)
    }

    fn lowest_level() -> u32 {
        LEVEL_MIN
    }

    fn command_level(command: &Command) -> u32 {
        command.level()
    }

    fn level(&self) -> u32 {
        self.head.level
    }

    fn raise_level(&mut self, level: u32) {
        self.migrate_to(level);
    }

    fn set_cluster_id(&mut self, cluster_id: u64) {
        self.offset_serial_numbers_once(cluster_id);
    }

    fn is_final(reply: &Reply) -> bool {
        *reply != Reply::Outdated
    }
}
