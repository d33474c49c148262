//! Predicts the answer to a call in one state of the store, and the state after it.
//!
//! Ranges, transactions and writes are those of the check's reference store. This file adds leases,
//! permissions, and what each API shows.

#[path = "../../../../../spec/rules/src/store/standalone/reference/keys.rs"]
#[allow(unreachable_pub, reason = "the check exports a part of it")]
mod keys;

use super::call::{Answer, Api, Call, Request};
use super::keyspace::{KEYS, LEASES};
use super::timeline::{Data, State, Timeline};
use super::users::{Access, Rights, User};
use paxos_store::limits::{REQUEST_BYTES_MAX, TTL_MAX, TTL_MIN};
use paxos_store::{
    Bytes, Error, KeyRange, LeaseId, Operation, OperationResponse, Record, Required, Response, Revision, Txn, Versions,
    WithLease,
};
use std::collections::BTreeMap;
use std::sync::Arc;

type Keys = BTreeMap<Bytes, Record>;

/// At this feature level the store itself had the limits that are now the defaults of a node.
const LEVEL_WITH_DEFAULT_LIMITS: u32 = 2;

pub(super) struct Prediction {
    pub(super) answer: Answer,
    pub(super) state: State,
    /// The keys that have changed, in the order of their events.
    pub(super) changed: Vec<Bytes>,
}

#[derive(Clone)]
struct Past {
    keys: Keys,
}

#[derive(Clone, Default)]
struct Pending {
    events: Vec<(Record, Option<Record>)>,
}

#[derive(Clone)]
struct Reference {
    keys: Keys,
    /// The `ver` of the absent keys.
    absent: BTreeMap<Bytes, u64>,
    leases: BTreeMap<LeaseId, i64>,
    revision: Revision,
    compacted: Revision,
    compacted_by_client: Revision,
    /// The revisions that the call reads.
    past: BTreeMap<Revision, Past>,
    pending: Pending,
    /// The ID that the node has picked, if the call is a write that creates a lease.
    picked_lease: LeaseId,
}

fn refuse_if(condition: bool, error: Error) -> Result<(), Error> {
    if condition { Err(error) } else { Ok(()) }
}

fn unknown(what: &dyn std::fmt::Debug) -> ! {
    panic!("no such request is generated: {what:?}")
}

pub(super) fn has(range: &KeyRange, key: &Bytes) -> bool {
    keys::has(range, key)
}

pub(super) fn may_write(txn: &Txn) -> bool {
    keys::may_write(txn)
}

/// Whether `txn` is valid, although a branch may both put and delete one key. etcd overlooks some
/// such cases.
pub(super) fn may_change_a_key_twice(txn: &Txn) -> bool {
    let has_clash = |branch: &Vec<Operation>| {
        let branch = Txn::of(branch.clone());
        let all = keys::operations(&branch);
        let deletes = |key| all.iter().any(|it| matches!(it, Operation::Delete(delete) if has(&delete.keys, key)));
        all.iter().any(|it| matches!(it, Operation::Put(put) if deletes(&put.key)))
    };
    keys::validate(txn, LEVEL_WITH_DEFAULT_LIMITS).is_ok() && [&txn.success, &txn.failure].into_iter().any(has_clash)
}

fn as_txn(operation: &Operation) -> Txn {
    if let Operation::Txn(txn) = operation { (**txn).clone() } else { Txn::of(vec![operation.clone()]) }
}

fn keys_in(data: &Data) -> Keys {
    data.existing().map(|record| (record.key.clone(), record.clone())).collect()
}

/// Carries out `call` in the state at `index`. If that fails, a node may report any of the errors.
pub(super) fn predict(timeline: &Timeline, index: usize, call: &Call) -> Result<Prediction, Vec<Error>> {
    if let Request::Election(election) = &call.request {
        let plain = predict(timeline, index, &Call { request: Request::Operation(election.operation()), ..*call })?;
        return Ok(Prediction { answer: election.answer(plain.answer), ..plain });
    }
    let mut store = Reference::new(timeline, index, &call.request);
    let errors = Vec::from_iter([validate(&call.request), store.authorize(call)].into_iter().filter_map(Result::err));
    if !errors.is_empty() {
        return Err(errors);
    }
    let answer = store.perform(&call.request).map_err(|error| match &call.request {
        // A put by itself reports a missing lease first, if its member knows of that.
        Request::Operation(Operation::Put(put)) if put.lease != 0 && error == Error::KeyNotFound => {
            vec![error, Error::LeaseNotFound]
        }
        _ => vec![error],
    })?;
    let changed = Vec::from_iter(store.pending.events.iter().map(|(record, _)| record.key.clone()));
    let state = State {
        revision: store.revision + i64::from(!changed.is_empty()),
        compacted: store.compacted,
        compacted_by_client: store.compacted_by_client,
        data: Arc::new(Data { records: store.records(), leases: store.leases }),
    };
    Ok(Prediction { answer: as_shown(answer, call.api), state, changed })
}

fn validate(request: &Request) -> Result<(), Error> {
    let Request::Operation(operation) = request else { return Ok(()) };
    let txn = as_txn(operation);
    keys::validate(&txn, LEVEL_WITH_DEFAULT_LIMITS)?;
    // No generated request is so close to the limit that more than its values would matter.
    let value_bytes = |operation: &&Operation| if let Operation::Put(put) = operation { put.value.len() } else { 0 };
    refuse_if(keys::operations(&txn).iter().map(value_bytes).sum::<usize>() > REQUEST_BYTES_MAX, Error::RequestTooLarge)
}

impl Reference {
    fn new(timeline: &Timeline, index: usize, request: &Request) -> Reference {
        let State { revision, compacted, compacted_by_client, ref data } = timeline.states[index];
        let txn = if let Request::Operation(operation) = request { as_txn(operation) } else { Txn::default() };
        let past = keys::operations(&txn).into_iter().filter_map(|operation| match operation {
            Operation::Range(range) => Some((range.revision, Past { keys: keys_in(timeline.data_at(range.revision)) })),
            _ => None,
        });
        let mut later_leases = timeline.states.get(index + 1).into_iter().flat_map(|next| next.data.leases.keys());
        Reference {
            keys: keys_in(data),
            absent: data.records.iter().map(|record| (record.key.clone(), record.ver)).collect(),
            leases: data.leases.clone(),
            revision,
            compacted,
            compacted_by_client,
            past: past.collect(),
            pending: Pending::default(),
            picked_lease: later_leases.find(|id| !data.leases.contains_key(id)).copied().unwrap_or(0),
        }
    }

    fn get(&self, key: &Bytes) -> Record {
        let absent = || Record { key: key.clone(), ver: self.absent[key], ..Record::default() };
        self.keys.get(key).cloned().unwrap_or_else(absent)
    }

    fn records(&self) -> Vec<Record> {
        KEYS.map(|key| self.get(&key.into())).into()
    }

    /// Writes a key, or with `None` deletes it.
    fn set(&mut self, key: &Bytes, value: Option<Bytes>, lease: LeaseId, ver: u64) {
        let old = self.keys.remove(key);
        let mod_revision = self.revision + 1;
        let mut record = Record { key: key.clone(), mod_revision, ver, ..Record::default() };
        self.absent.insert(key.clone(), ver);
        if let Some(value) = value {
            let (create_revision, version) =
                old.as_ref().map_or((mod_revision, 1), |it| (it.create_revision, it.version + 1));
            record = Record { value, create_revision, version, lease, ..record };
            self.keys.insert(key.clone(), record.clone());
        }
        if old.is_some() || record.exists() {
            self.pending.events.push((record, old));
        }
    }

    /// Grants the lease of a write with a TTL, or with an ID any other.
    fn grant(&mut self, id: LeaseId, ttl: i64) -> Result<LeaseId, Error> {
        refuse_if(ttl > TTL_MAX, Error::TtlTooLarge)?;
        refuse_if(self.leases.contains_key(&id), Error::LeaseExists)?;
        let id = if id == 0 { self.picked_lease } else { id };
        self.leases.insert(id, ttl.max(TTL_MIN));
        Ok(id)
    }

    fn check_lease(&self, id: LeaseId) -> Result<(), Error> {
        refuse_if(id != 0 && !self.leases.contains_key(&id), Error::LeaseNotFound)
    }

    fn keys_of(&self, id: LeaseId) -> Vec<Bytes> {
        self.keys.values().filter(|record| record.lease == id).map(|record| record.key.clone()).collect()
    }

    fn describe_lease(&self, id: LeaseId, keys: Vec<Bytes>) -> Answer {
        Answer::Lease { id, ttl: self.leases.get(&id).copied().unwrap_or(0), keys }
    }

    fn named_leases(&self) -> BTreeMap<LeaseId, i64> {
        self.leases.iter().filter(|(id, _)| LEASES.contains(id)).map(|(id, ttl)| (*id, *ttl)).collect()
    }

    fn perform(&mut self, request: &Request) -> Result<Answer, Error> {
        let entry = |status, Record { key, value, ver, .. }, lease| Answer::Entry { status, key, value, ver, lease };
        Ok(match request {
            Request::Operation(Operation::Range(range)) => {
                Answer::Operation(OperationResponse::Range(self.range(range)?))
            }
            Request::Operation(Operation::Txn(txn)) => Answer::Operation(OperationResponse::Txn(self.txn(txn)?)),
            Request::Operation(write) => Answer::Operation(self.txn(&as_txn(write))?.responses.remove(0)),
            Request::Write(write) => match self.write(write)? {
                Response::Written(record) => entry(200, record.clone(), record.lease),
                Response::Conflict(record) => entry(409, record, 0),
                _ => Answer::ConditionFailed(412),
            },
            Request::Get { key, one_of, none_of } => {
                let record = self.get(key);
                let matches = |versions: &Versions| keys::has_one_of(&record, versions);
                match (one_of.iter().all(matches), none_of.iter().any(matches)) {
                    (false, _) => Answer::ConditionFailed(412),
                    (_, true) => Answer::ConditionFailed(304),
                    _ => entry(200, record, 0),
                }
            }
            Request::List { prefix, start, limit } => {
                let listed = self.keys.values().filter(|it| it.key.starts_with(prefix) && it.key >= *start);
                let keys = listed.filter(|it| !it.value.is_empty()).map(|it| it.key.clone());
                Answer::Keys(keys.take(limit.unwrap_or(usize::MAX)).collect())
            }
            // Nobody can name a lease whose ID the node picks, so it is left out of the state.
            &Request::Grant { id: 0, ttl } => Answer::Granted { id: 0, ttl: ttl.max(TTL_MIN) },
            &Request::Grant { id, ttl } => Answer::Granted { id: self.grant(id, ttl)?, ttl: self.leases[&id] },
            &Request::Revoke(id) => {
                self.leases.remove(&id).ok_or(Error::LeaseNotFound)?;
                self.keys_of(id).iter().for_each(|key| self.set(key, None, 0, self.next_http_key_version(key)));
                Answer::Done
            }
            &Request::Renew(id) | &Request::Lease { id, keys: false } => self.describe_lease(id, Vec::new()),
            &Request::Lease { id, keys: true } => self.describe_lease(id, self.keys_of(id)),
            Request::Leases => Answer::Leases(self.named_leases().into_keys().collect()),
            &Request::Compact(revision) => {
                refuse_if(revision <= self.compacted_by_client, Error::Compacted(self.compacted))?;
                refuse_if(revision > self.revision, Error::FutureRevision)?;
                self.compacted_by_client = revision;
                self.compacted = self.compacted.max(revision);
                Answer::Done
            }
            Request::Election(_) => unknown(request),
            Request::Backup => Answer::Backup { records: self.records(), leases: self.named_leases() },
        })
    }

    fn authorize(&self, Call { request, user, .. }: &Call) -> Result<(), Error> {
        refuse_if(matches!(user.rights, Rights::Stranger), Error::NoCredentials)?;
        let reads = |key: &Bytes| user.may(Access::Read, &KeyRange::one(key.clone()));
        let is_allowed = match request {
            Request::Operation(operation) => self.allows_txn(user, &as_txn(operation)),
            Request::Write(write) => {
                let may_attach =
                    if let WithLease::Existing(id) = write.lease { self.allows_lease(user, id) } else { true };
                reads(&write.key) && user.may(Access::Write, &KeyRange::one(write.key.clone())) && may_attach
            }
            Request::Get { key, .. } => reads(key),
            Request::List { prefix, .. } => user.may(Access::Read, &KeyRange::prefix(prefix)),
            Request::Grant { .. } => user.may_use_leases(),
            Request::Revoke(id) | Request::Renew(id) => self.allows_lease(user, *id),
            Request::Lease { id, keys } => !keys || self.keys_of(*id).iter().all(reads),
            Request::Leases => true,
            Request::Election(_) => unknown(request),
            Request::Compact(_) | Request::Backup => matches!(user.rights, Rights::Admin),
        };
        refuse_if(!is_allowed, Error::Denied("".into(), Required::User))
    }

    fn allows_lease(&self, user: &User, id: LeaseId) -> bool {
        user.may_use_leases() && self.keys_of(id).into_iter().all(|key| user.may(Access::Write, &KeyRange::one(key)))
    }

    fn allows_txn(&self, user: &User, txn: &Txn) -> bool {
        let changes = |keys, shows_previous: bool| {
            user.may(Access::Write, &keys) && (!shows_previous || user.may(Access::Read, &keys))
        };
        keys::compares(txn).iter().all(|compare| user.may(Access::Read, &compare.keys))
            && keys::operations(txn).into_iter().all(|operation| match operation {
                Operation::Range(range) => user.may(Access::Read, &range.keys),
                Operation::Delete(delete) => changes(delete.keys.clone(), delete.previous),
                Operation::Put(put) => {
                    changes(KeyRange::one(put.key.clone()), put.previous)
                        && (put.lease == 0 || self.allows_lease(user, put.lease))
                }
                _ => true,
            })
    }
}

/// Clears what `api` does not show of a record.
pub(super) fn hide_in_record(record: &mut Record, api: Api) {
    if api != Api::Native {
        record.ver = 0;
    }
}

fn hide_in_response(response: &mut OperationResponse, api: Api) {
    let (records, revision) = match response {
        OperationResponse::Txn(txn) => return txn.responses.iter_mut().for_each(|it| hide_in_response(it, api)),
        OperationResponse::Range(range) => (&mut range.records[..], None),
        OperationResponse::Put { revision, previous } => {
            (previous.as_deref_mut().map(std::slice::from_mut).unwrap_or_default(), Some(revision))
        }
        OperationResponse::Delete { revision, previous, .. } => (&mut previous[..], Some(revision)),
        other => unknown(other),
    };
    records.iter_mut().for_each(|record| hide_in_record(record, api));
    if let (Some(revision), Api::Native) = (revision, api) {
        *revision = 0;
    }
}

fn as_shown(mut answer: Answer, api: Api) -> Answer {
    match &mut answer {
        Answer::Operation(response) => hide_in_response(response, api),
        Answer::Backup { records, .. } => {
            records.retain(|record| record.exists() || api == Api::Native);
            records.iter_mut().for_each(|record| hide_in_record(record, api));
        }
        _ => {}
    }
    answer
}
