//! The reference model of the store at feature levels 2 and 3. It keeps a full copy of all keys for
//! each revision, has no index, and undoes a refused request by going back to a copy of itself.
//!
//! It shares only the types of requests and replies, and the limits, with [`Mvcc`]. It computes
//! lease IDs and serial numbers itself, since nodes of all releases must agree on them. Two choices
//! are left to the machine, and `Reference::adopt` checks them.
//!
//! It implements no limit that takes thousands of keys or leases to reach: see `capacity.rs`.

mod access;
mod keys;
mod owners;
mod restore;
mod roles;
pub(super) mod sizes;
mod users;

pub use keys::has;

use super::Check;
use crate::collections::{VecMap, VecSet};
use paxos_consensus::kv::{FLOOR_MAX, Kv, StoreKey};
use paxos_consensus::machine::StateMachine;
use paxos_store::limits::{LEASE_BATCH_MAX, REMEMBERED_BYTES_MAX, REQUEST_BYTES_MAX, TTL_MAX, TTL_MIN};
use paxos_store::{
    Alarm, AlarmKind, Bytes, Call, Caller, Command, DeclaredNodeLimits, Error, IdempotencyKey, KeyRange, Lease,
    LeaseId, Maintenance, MemberLabelKind, Mvcc, Operation, Read, Record, Reply, Request, RequestLimits, Response,
    Restore, Returned, Revision, TxnResponse,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The keys that exist.
type Keys = BTreeMap<Bytes, Record>;

/// The keys and events of one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct RevisionState {
    keys: Keys,
    /// Each write, with the record that its key had at the revision before.
    events: Vec<(Record, Option<Record>)>,
    /// The weight of this revision's deletions, and of the records that it replaced.
    history_bytes: u64,
}

/// A completed request with an idempotency key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Done {
    user: Option<usize>,
    key: IdempotencyKey,
    serial: u64,
    revision: Revision,
    response: Response,
}

/// The reference store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Reference {
    pub(super) keys: Keys,
    /// The `ver` of deleted keys.
    pub(super) deleted: VecMap<Bytes, u64>,
    pub(super) floor: u64,
    pub(crate) revision: Revision,
    pub(crate) compacted: Revision,
    pub(super) history_bytes_max: u64,
    pub(super) leases: VecMap<LeaseId, Lease>,
    /// For each lease that was granted to a user at level 3: that user, and whether another user
    /// has attached a key.
    owners: VecMap<LeaseId, (usize, bool)>,
    /// The leases that writes have created at level 3, and that nobody has renewed.
    implicit: VecSet<LeaseId>,
    /// The leases that may be renewed in memory.
    pub(super) marked: VecSet<LeaseId>,
    pub(super) level: u32,
    pub(super) users: Arc<users::Table>,
    compacted_by_client: Revision,
    past: BTreeMap<Revision, Arc<RevisionState>>,
    /// The writes of the running request.
    pending: RevisionState,
    pub(super) last_serial: u64,
    done: Vec<Done>,
    pub(super) is_restoring: bool,
    /// The last revision at level 3 that added more than half of the limit to the history. It does
    /// not count towards the limit.
    spared: Option<Revision>,
    pub(super) request_limits: RequestLimits,
    pub(super) declared: VecMap<u64, DeclaredNodeLimits>,
    pub(super) alarms: Vec<Alarm>,
    pub(super) labels: VecMap<(u64, MemberLabelKind), Arc<str>>,
}

/// The number of bytes that a record adds to the size of the history.
pub(super) fn weight(record: &Record) -> u64 {
    sizes::record(record) as u64 + 128
}

/// Panics on a variant that was added to an enum of the model, but not to this reference.
fn unknown(what: &dyn std::fmt::Debug) -> ! {
    panic!("the reference store does not know {what:?}")
}

fn refuse_if(condition: bool, error: Error) -> Result<(), Error> {
    if condition { Err(error) } else { Ok(()) }
}

impl Reference {
    /// The store just after the level of `base` was raised.
    pub(crate) fn raised(base: &Kv) -> Reference {
        let mut store = Reference {
            level: paxos_store::NEWEST_LEVEL,
            compacted: -1,
            compacted_by_client: -1,
            history_bytes_max: u64::MAX,
            ..Reference::default()
        };
        for (place, item) in base.items(None) {
            match place {
                StoreKey::Floor => store.floor = item.ver,
                StoreKey::Key(key) if key.is_empty() => {
                    store.users = users::Table::from_legacy_record(&item.val).into()
                }
                StoreKey::Key(key) if item.val.is_empty() => drop(store.deleted.insert(key.into(), item.ver)),
                StoreKey::Key(key) => store.set(&key.into(), Some(item.val.into()), 0, item.ver),
            }
        }
        store.pending = RevisionState::default();
        store.begin_revision(1);
        store
    }

    fn begin_revision(&mut self, revision: Revision) {
        self.revision = revision;
        self.past
            .insert(revision, Arc::new(RevisionState { keys: self.keys.clone(), ..std::mem::take(&mut self.pending) }));
    }

    /// Gives the pending writes their revision, if there are any.
    fn commit(&mut self) {
        if self.level >= 3 && self.pending.history_bytes > self.history_bytes_max / 2 {
            self.spared = Some(self.revision + 1);
        }
        if !self.pending.events.is_empty() {
            self.begin_revision(self.revision + 1);
        }
    }

    fn compact(&mut self, revision: Revision) {
        if revision > self.revision {
            self.begin_revision(revision);
        }
        self.compacted = self.compacted.max(revision);
        self.past.retain(|stored, _| *stored >= revision);
    }

    pub(super) fn get(&self, key: &Bytes) -> Record {
        let ver = self.deleted.get(key).copied().unwrap_or(self.floor);
        self.keys.get(key).cloned().unwrap_or_else(|| Record { key: key.clone(), ver, ..Record::default() })
    }

    /// What a backup holds of `range`: its keys, and its deleted keys whose `ver` is remembered.
    pub(super) fn backup(&self, range: &KeyRange) -> Vec<Record> {
        let known: BTreeSet<&Bytes> = self.keys.keys().chain(self.deleted.keys()).collect();
        known.into_iter().filter(|key| has(range, key)).map(|key| self.get(key)).collect()
    }

    /// Writes a key, or with `None` deletes it.
    fn set(&mut self, key: &Bytes, value: Option<Bytes>, lease: LeaseId, ver: u64) {
        let old = self.keys.remove(key);
        let mod_revision = self.revision + 1;
        let mut record = Record { key: key.clone(), mod_revision, ver, ..Record::default() };
        let mut before = self.past.get(&self.revision).and_then(|past| past.keys.get(key)).cloned();
        if let Some(value) = value {
            let (create_revision, version) =
                old.as_ref().map_or((mod_revision, 1), |old| (old.create_revision, old.version.saturating_add(1)));
            record = Record { value, create_revision, version, lease, ..record };
            before = before.filter(|_| old.is_some());
            self.deleted.remove(key);
            self.keys.insert(key.clone(), record.clone());
        } else {
            self.deleted.insert(key.clone(), ver);
            if old.is_none() {
                return;
            }
            self.pending.history_bytes += weight(&record);
        }
        self.pending.history_bytes += old.as_ref().map_or(0, weight);
        self.pending.events.push((record, before));
    }

    /// All events from revision `start` on, each with the previous record that it shows.
    pub(crate) fn events(&self, start: Revision) -> impl Iterator<Item = (&Record, Option<&Record>)> {
        // Of a key that the compacted revision has put and deleted, etcd keeps only the deletion.
        let events = self.past.range(start..).flat_map(move |(revision, past)| {
            let is_gone = |new: &Record| new.exists() && !past.keys.contains_key(&new.key);
            past.events.iter().filter(move |(new, _)| *revision != self.compacted_by_client || !is_gone(new))
        });
        events.map(|(new, old)| (new, old.as_ref().filter(|_| new.mod_revision != self.compacted_by_client)))
    }

    /// The size of the history once all revisions below `start` are compacted and freed.
    pub(super) fn history_bytes(&self, start: Revision) -> u64 {
        self.past.range(start..).map(|(_, past)| past.history_bytes).sum()
    }

    /// Like [`Self::history_bytes`], but without the `spared` revision.
    pub(super) fn limited_bytes(&self, start: Revision) -> u64 {
        let limited = self.past.range(start..).filter(|(revision, _)| self.spared != Some(**revision));
        limited.map(|(_, past)| past.history_bytes).sum()
    }

    /// Applies the request size limit of level 2. No scope comes near the larger limit of level 3.
    fn refuse_if_large(&self, bytes: usize) -> Result<(), Error> {
        refuse_if(self.level < 3 && bytes > REQUEST_BYTES_MAX, Error::RequestTooLarge)
    }

    pub(super) fn keys_of(&self, id: LeaseId) -> Vec<Bytes> {
        self.keys.values().filter(|record| id != 0 && record.lease == id).map(|record| record.key.clone()).collect()
    }

    pub(super) fn oldest_remembered(&self) -> Option<u64> {
        self.done.first().map(|done| done.serial)
    }

    fn returned(&self, result: Result<Response, Error>) -> Returned {
        Returned { revision: self.revision, result, repeated: false, attempt: 0, required: Vec::new() }
    }

    fn refuse_in_alarm(&self, kind: AlarmKind, applies: bool) -> Result<(), Error> {
        refuse_if(applies && self.alarms.iter().any(|alarm| alarm.kind == kind), Error::Alarm(kind))
    }

    fn refuse_in_alarms(&self, request: &Request) -> Result<(), Error> {
        use Request::{Compact, Grant, Restore, Revoke, Txn, Write};
        let touches_keys = matches!(request, Write(_) | Txn(_) | Grant { .. } | Restore(_) | Compact(_) | Revoke(_));
        self.refuse_in_alarm(AlarmKind::Corrupt, touches_keys)?;
        self.refuse_in_alarm(AlarmKind::NoSpace, adds_data(request))
    }

    pub(crate) fn read(&self, caller: &Caller, read: &Read) -> Returned {
        let allowed =
            self.authorize(caller, &self.required_to_read(caller, read)).and_then(|()| self.refuse_while_restoring());
        let reads_keys = !matches!(read, Read::Lease { .. } | Read::Leases);
        let allowed = allowed.and_then(|()| self.refuse_in_alarm(AlarmKind::Corrupt, reads_keys));
        self.returned(allowed.and_then(|()| match read {
            Read::Get(key) => keys::validate_key(key).map(|()| Response::Record(self.get(key))),
            Read::Range(range) => {
                keys::validate_key(&range.keys.key)?;
                self.refuse_if_large(sizes::range(&range.keys))?;
                self.range(range).map(Response::Range)
            }
            Read::Txn(txn) => {
                keys::validate(txn, self.level)?;
                self.refuse_if_large(sizes::txn(txn))?;
                refuse_if(keys::may_write(txn), Error::WriteInRead)?;
                self.clone().txn(txn).map(Response::Txn)
            }
            Read::Lease { id, keys } => {
                Ok(Response::Lease(self.leases.get(id).copied(), if *keys { self.keys_of(*id) } else { Vec::new() }))
            }
            Read::Leases => Ok(Response::Leases(self.leases.keys().copied().collect())),
            other => unknown(other),
        }))
    }

    pub(crate) fn apply(&mut self, command: &Command) -> Reply {
        let before = self.clone();
        let returned = match command {
            Command::Write { .. } | Command::RaiseFloor { .. } => return Reply::Outdated,
            Command::Collect { keep } => return Reply::Collected(self.collect(*keep)),
            Command::Call(call) => {
                let required = self.required(&call.caller, &call.request);
                let allowed =
                    self.refuse_late_bootstrap_restore(call).and_then(|()| self.authorize(&call.caller, &required));
                let allowed = allowed.and_then(|()| match call.request {
                    Request::Restore(_)
                    | Request::Users { .. }
                    | Request::SetHistory(_)
                    | Request::LimitRequests(_) => Ok(()),
                    _ => self.refuse_while_restoring(),
                });
                let result = allowed.and_then(|()| validate(self, &call.request)).and_then(|()| self.call(call));
                let returned = result.unwrap_or_else(|error| before.returned(Err(error)));
                Returned {
                    attempt: call.attempt,
                    required: if call.attempt == 0 { vec![] } else { required },
                    ..returned
                }
            }
            Command::Maintain(maintenance) => {
                let result = self.maintain(maintenance);
                self.returned(result.map(|()| Response::Done))
            }
            other => unknown(other),
        };
        if returned.result.is_err() {
            *self = before;
        }
        Reply::Returned(Arc::new(returned))
    }

    fn call(&mut self, call: &Call) -> Result<Returned, Error> {
        let user = self.users.number_of(&call.caller);
        if let Some(key) = call.idempotency_key {
            let own = self.done.iter().find(|done| done.user == user && done.key.name == key.name);
            refuse_if(own.is_some_and(|own| own.key != key), Error::IdempotencyKeyReused)?;
            if let Some(done) = own.or(self.done.iter().find(|done| done.user.is_none() && done.key == key)) {
                let first = self.returned(Ok(done.response.clone()));
                return Ok(Returned { revision: done.revision, repeated: true, ..first });
            }
        }
        self.refuse_in_alarms(&call.request)?;
        let response = self.perform_among_owners(&call.caller, &call.request)?;
        self.commit();
        let is_large = sizes::response(&response) > REMEMBERED_BYTES_MAX;
        let remembered = match &response {
            Response::Conflict(_) | Response::ConditionFailed(_) => None,
            Response::Written(_) => Some(response.clone()),
            Response::Txn(txn) if is_large => Some(Response::Txn(TxnResponse { responses: vec![], ..txn.clone() })),
            _ => Some(if is_large { Response::Done } else { response.clone() }),
        };
        if let Some((key, response)) = call.idempotency_key.zip(remembered) {
            self.last_serial += 1;
            self.done.push(Done { user, key, serial: self.last_serial, revision: self.revision, response });
        }
        Ok(self.returned(Ok(response)))
    }

    fn perform(&mut self, caller: &Caller, request: &Request) -> Result<Response, Error> {
        match request {
            _ if self.level < level_of(request) => return Err(Error::LevelTooLow),
            Request::Write(write) => return self.write(write),
            Request::Txn(txn) => return self.txn(txn).map(Response::Txn),
            Request::Grant { id, ttl } => {
                return self.grant(*id, *ttl).map(|id| Response::Granted { id, ttl: self.leases[&id].ttl });
            }
            Request::Renew(ids) | Request::RenewAndMark(ids) => {
                if let Request::RenewAndMark(_) = request {
                    let is_short = |id: &&LeaseId| self.leases.get(id).is_some_and(|lease| lease.ttl <= 60);
                    self.marked.extend(ids.iter().filter(is_short).copied());
                }
                let renew = |id: &_| self.leases.get(id).map(|lease| lease.ttl).inspect(|_| self.restart_lease(*id));
                return Ok(Response::Renewed(ids.iter().map(renew).collect()));
            }
            Request::Users { change, takes_certificates } => {
                self.demand_administrator(caller)?;
                return Arc::make_mut(&mut self.users).change(change, *takes_certificates);
            }
            Request::Roles { change, takes_certificates, is_open, secret } => {
                if !is_open {
                    self.demand_administrator(caller)?;
                }
                let users = Arc::make_mut(&mut self.users);
                users.change_roles(change)?;
                refuse_if(users.enforced && !users.has_administrator(*takes_certificates), Error::NoAdministrator)?;
                users.offer_secret(secret)?;
            }
            Request::Restore(part) => return self.restore(caller, part),
            Request::Compact(revision) => {
                refuse_if(*revision <= self.compacted_by_client, Error::Compacted(self.compacted))?;
                refuse_if(*revision > self.revision, Error::FutureRevision)?;
                self.compacted_by_client = *revision;
                self.compact(*revision);
            }
            Request::Revoke(id) => {
                refuse_if(!self.leases.contains_key(id), Error::LeaseNotFound)?;
                self.revoke(*id);
            }
            Request::Alarm { alarm, is_raised } => {
                self.alarms.retain(|raised| *is_raised || raised != alarm);
                self.alarms.extend((*is_raised && !self.alarms.contains(alarm)).then_some(*alarm));
            }
            Request::SetHistory(bytes) => self.history_bytes_max = *bytes,
            Request::LimitRequests(limits) => self.request_limits = *limits,
            other => unknown(other),
        }
        Ok(Response::Done)
    }

    fn check_lease(&self, id: LeaseId) -> Result<(), Error> {
        refuse_if(id != 0 && !self.leases.contains_key(&id), Error::LeaseNotFound)
    }

    /// Grants a lease, and returns its ID. An automatic ID is derived from a serial number, so it
    /// is never reused.
    fn grant(&mut self, mut id: LeaseId, ttl: i64) -> Result<LeaseId, Error> {
        refuse_if(ttl > TTL_MAX, Error::TtlTooLarge)?;
        refuse_if(self.leases.contains_key(&id), Error::LeaseExists)?;
        self.last_serial += 1;
        if id == 0 {
            let mut candidates = (self.last_serial + 1..).map(|serial| (serial, ((1 << 40) + serial) as LeaseId));
            (self.last_serial, id) = candidates.find(|(_, id)| !self.leases.contains_key(id)).expect("one is free");
        }
        self.leases.insert(id, Lease { ttl: ttl.max(TTL_MIN), serial: self.last_serial });
        Ok(id)
    }

    fn revoke(&mut self, id: LeaseId) {
        self.leases.remove(&id);
        self.owners.remove(&id);
        self.implicit.remove(&id);
        self.marked.remove(&id);
        for key in self.keys_of(id) {
            self.set(&key, None, 0, self.next_http_key_version(&key));
        }
        self.commit();
    }

    fn collect(&mut self, keep: u64) -> u64 {
        let mut deleted: Vec<(u64, Bytes)> = self.deleted.iter().map(|(key, ver)| (*ver, key.clone())).collect();
        deleted.sort();
        for (ver, key) in deleted {
            if self.deleted.len() as u64 > keep && ver <= FLOOR_MAX {
                self.deleted.remove(&key);
                self.floor = self.floor.max(ver);
            }
        }
        self.floor
    }

    fn maintain(&mut self, maintenance: &Maintenance) -> Result<(), Error> {
        match maintenance {
            Maintenance::Expire(expiries) => {
                for expiry in expiries {
                    if self.leases.get(&expiry.lease).is_some_and(|lease| lease.serial == expiry.serial) {
                        match self.refuse_while_restoring() {
                            Ok(()) => self.revoke(expiry.lease),
                            Err(_) => self.restart_lease(expiry.lease),
                        }
                    }
                }
            }
            Maintenance::Sweep => {}
            Maintenance::Trim(revision) => self.compact(self.revision.min(*revision) + 1),
            Maintenance::Forget(serial) => self.done.retain(|done| done.serial > *serial),
            Maintenance::FirstToken(token) => Arc::make_mut(&mut self.users).first_token(token)?,
            _ if self.level < 3 => return Err(Error::LevelTooLow),
            Maintenance::Declare(node, declaration) => _ = self.declared.insert(*node, *declaration),
            Maintenance::Label(all) => {
                self.labels.extend(all.iter().map(|label| ((label.node, label.kind), label.text.clone())))
            }
            Maintenance::Ages(_) => self.last_serial += 1,
            other => unknown(other),
        }
        Ok(())
    }

    /// Checks and adopts what `machine` was free to choose in the last command: how far it has
    /// compacted by itself, and the owner IDs of new users.
    pub(super) fn adopt(&mut self, machine: &Mvcc, are_users_new: bool) -> Check {
        let compacted = machine.compacted();
        if compacted > self.compacted {
            ensure!(compacted <= self.revision, "the machine has compacted its newest revision");
            let bytes = self.limited_bytes(compacted - 1);
            ensure!(bytes > self.history_bytes_max, "the machine has compacted a history of only {bytes} bytes");
            self.compact(compacted);
        }
        if are_users_new { Arc::make_mut(&mut self.users).adopt(machine.users()) } else { Ok(()) }
    }
}

/// The lowest feature level that supports `request`.
pub(super) fn level_of(request: &Request) -> u32 {
    use Request::{Alarm, LimitRequests, Roles};
    match request {
        Request::RenewAndMark(_) => 5,
        LimitRequests(_) | Alarm { .. } | Roles { .. } | Request::Restore(Restore::Roles { .. }) => 3,
        _ => 2,
    }
}

/// Whether a full disk refuses `request`. Requests that free space or keep a lease alive must not
/// be refused.
pub(super) fn adds_data(request: &Request) -> bool {
    match request {
        Request::Write(write) => !write.value.is_empty(),
        Request::Txn(txn) => keys::operations(txn).iter().any(|operation| matches!(operation, Operation::Put(_))),
        other => matches!(other, Request::Grant { .. } | Request::Restore(_)),
    }
}

fn validate(store: &Reference, request: &Request) -> Result<(), Error> {
    match request {
        Request::Write(write) => keys::validate_key(&write.key)?,
        Request::Txn(txn) => keys::validate(txn, store.level)?,
        Request::Renew(ids) | Request::RenewAndMark(ids) => {
            refuse_if(ids.len() > LEASE_BATCH_MAX, Error::RequestTooLarge)?
        }
        Request::Users { change, .. } => users::validate(change)?,
        Request::Restore(part) => restore::validate(part)?,
        Request::LimitRequests(RequestLimits { operations, bytes }) => {
            refuse_if(!(1..=1 << 16).contains(operations) || !(1..=10 << 20).contains(bytes), Error::RequestTooLarge)?;
        }
        _ => {}
    }
    // The fixed overhead of one record does not count, so that the largest key and value can be
    // restored.
    let is_records = matches!(request, Request::Restore(Restore::Records(_)));
    let free = if is_records { sizes::record(&Record::default()) } else { 0 };
    store.refuse_if_large(sizes::request(request) - free)
}
