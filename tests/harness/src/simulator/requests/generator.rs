//! Draws calls. Every field takes its usual values, its edge cases, and rarely a wrong value.

use super::call::{Api, Call, Request};
use super::elections::Election;
use super::keyspace::{KEYS, LEASES, PREFIXES, PRIVATE_LEASE, is_lasting_lease};
use super::reference::may_change_a_key_twice;
use super::timeline::State;
use super::users::{Rights, User};
use super::watch::Options;
use crate::random::Random;
use crate::simulator::plan::Requests;
use paxos_store::limits::{OPERATIONS_MAX, REQUEST_BYTES_MAX, TTL_MAX};
use paxos_store::{
    Bytes, Compare, Delete, KeyRange, LeaseId, Operation, Put, Range, Record, Relation, Revision, SortOrder,
    SortTarget, Target, Txn, Versions, WithLease, Write,
};

/// The values of a request stay this far from the limit of its size, which also counts other
/// fields.
const MARGIN_BYTES: usize = 100_000;
const VALUE_BYTES_MAX: usize = REQUEST_BYTES_MAX - MARGIN_BYTES;

/// Draws a range that is not empty.
pub(super) fn draw_keys(random: &mut Random) -> KeyRange {
    let first = random.below(KEYS.len() as u64) as usize;
    let key = Bytes::from(KEYS[first]);
    match random.below(10) {
        0..4 => KeyRange::one(key),
        4..7 => KeyRange::prefix(random.pick(&PREFIXES).as_bytes()),
        7..9 if first + 1 < KEYS.len() => KeyRange { key, end: (*random.pick(&KEYS[first + 1..])).into() },
        _ => KeyRange { key, end: "\0".into() },
    }
}

/// Draws the calls of one user in one API.
pub(super) struct Generator<'a> {
    random: &'a mut Random,
    plan: Requests,
    /// Numbers and values are drawn close to those of this state.
    state: State,
    api: Api,
    user: &'static User,
    value_bytes_left: usize,
}

impl<'a> Generator<'a> {
    pub(super) fn new(random: &'a mut Random, plan: Requests, state: State, api: Api, user: &'static User) -> Self {
        Generator { random, plan, state, api, user, value_bytes_left: VALUE_BYTES_MAX }
    }

    pub(super) fn call(&mut self) -> Call {
        let request = self.request();
        let mut call = Call { request, api: self.api, user: self.user, is_local: false };
        let is_range = |operation: &Operation| matches!(operation, Operation::Range(_));
        let can_be_local = match (&call.request, self.api) {
            (Request::Renew(_), _) => false,
            (_, Api::Native) => !call.may_write(),
            (Request::Operation(Operation::Txn(txn)), _) => {
                let all = || txn.success.iter().chain(&txn.failure);
                all().next().is_some() && all().all(is_range)
            }
            (request, _) => matches!(request, Request::Operation(Operation::Range(_))),
        };
        call.is_local = can_be_local && self.percent(30);
        call
    }

    fn request(&mut self) -> Request {
        let is_native = self.api == Api::Native;
        match self.random.below(100) {
            0..25 if is_native && self.percent(70) => self.kvstore_request(),
            0..18 => Request::Operation(Operation::Put(self.put())),
            18..22 => Request::Operation(Operation::Delete(self.delete())),
            22..28 if !is_native => Request::Election(self.election()),
            22..38 => Request::Operation(Operation::Range(self.range().into())),
            38..66 => loop {
                let writes = self.percent(55);
                let txn = self.txn(writes, 1);
                // The timeline could not show both events.
                if !may_change_a_key_twice(&txn) {
                    break Request::Operation(Operation::Txn(txn.into()));
                }
            },
            66..76 => self.grant(),
            76..79 => Request::Revoke(self.lease()),
            79..86 => Request::Renew(self.lease()),
            86..92 => Request::Lease { id: self.lease(), keys: self.percent(60) },
            // What a user with roles may list depends on the keys of other clients.
            92..94 if !matches!(self.user.rights, Rights::Roles(_)) => Request::Leases,
            94 if self.plan.compacts => Request::Compact(self.revision().max(0)),
            95..100 if self.api != Api::Gateway && self.random.percent(self.plan.backup_percent) => Request::Backup,
            _ => Request::Operation(Operation::Range(self.range().into())),
        }
    }

    pub(super) fn watch(&mut self) -> Options {
        let is_etcd = self.api != Api::Native;
        let keys = if is_etcd && self.percent(3) { self.inverted_keys() } else { draw_keys(self.random) };
        let (puts, deletes) = match is_etcd {
            true => *self.random.pick(&[(true, true), (true, true), (true, true), (true, false), (false, true)]),
            false => (true, true),
        };
        Options {
            keys,
            start: if self.percent(40) { 0 } else { self.revision() },
            id: if is_etcd && self.percent(50) { 100_000 + self.random.below(8) as i64 } else { 0 },
            puts,
            deletes,
            previous: self.percent(50),
            fragments: is_etcd && self.percent(50),
            progress: is_etcd && self.percent(50),
        }
    }

    fn percent(&mut self, chance: u64) -> bool {
        self.random.percent(chance)
    }

    fn is_mistaken(&mut self) -> bool {
        self.random.below(150) == 0
    }

    /// Returns -1 where only etcd's API can express that, and otherwise 0.
    fn negative(&self) -> i64 {
        -i64::from(self.api != Api::Native)
    }

    fn record(&mut self) -> Record {
        self.random.pick(&self.state.data.records).clone()
    }

    /// Only an administrator's ranges are empty, since permissions for those mean nothing.
    fn inverted_keys(&mut self) -> KeyRange {
        let end = if matches!(self.user.rights, Rights::Admin) { *self.random.pick(&KEYS[..=4]) } else { "" };
        KeyRange { key: KEYS[4].into(), end: end.into() }
    }

    fn keys(&mut self) -> KeyRange {
        match () {
            () if self.is_mistaken() => KeyRange::one(Bytes::default()),
            () if self.percent(3) => self.inverted_keys(),
            () => draw_keys(self.random),
        }
    }

    fn near(&mut self, number: i64) -> i64 {
        (number + self.random.pick(&[-1, 0, 0, 0, 1])).max(0)
    }

    fn revision(&mut self) -> Revision {
        let State { revision, compacted, .. } = self.state;
        let near = match self.random.below(20) {
            0 => return self.negative(),
            1 => revision + 10,
            2..4 => compacted,
            4..7 => revision,
            7..10 => revision - self.random.below(400) as i64,
            10..12 => compacted + self.random.below((revision - compacted + 1) as u64) as i64,
            12..15 => self.record().create_revision,
            _ => self.record().mod_revision,
        };
        self.near(near)
    }

    pub(super) fn lease(&mut self) -> LeaseId {
        let may_name = |id: &LeaseId| *id != PRIVATE_LEASE || !matches!(self.user.rights, Rights::Roles(_));
        let named = Vec::from_iter(LEASES.into_iter().filter(may_name));
        let existing = Vec::from_iter(named.iter().copied().filter(|id| self.state.data.leases.contains_key(id)));
        let must_exist = !existing.is_empty() && self.percent(70);
        *self.random.pick(if must_exist { &existing } else { &named })
    }

    fn election(&mut self) -> Election {
        let Record { key, create_revision, lease, .. } = self.record();
        let token = self.near(create_revision);
        match self.random.below(6) {
            0 | 1 => Election::Leader { name: (*self.random.pick(&["~a", "~a", "~b", "~c"])).into() },
            2 | 3 => {
                let is_named = LEASES.contains(&lease) && lease != PRIVATE_LEASE;
                let lease = if self.percent(30) { self.lease() } else { lease * i64::from(is_named) };
                Election::Proclaim { key, token, lease, value: self.value() }
            }
            4 => Election::Resign { key, token },
            _ => Election::Unlock { key },
        }
    }

    fn grant(&mut self) -> Request {
        let lets_node_pick = self.percent(10);
        let id = match self.user.rights {
            _ if lets_node_pick => 0,
            Rights::Prefixes(_) => PRIVATE_LEASE,
            _ => *self.random.pick(&LEASES[..LEASES.len() - 1]),
        };
        let negative = self.negative();
        let ttl = match is_lasting_lease(id) {
            true => *self.random.pick(&[3600, 3600, TTL_MAX, TTL_MAX + 1]),
            false => *self.random.pick(&[negative, 0, 2, 2, 3, 3, 5, 10, 60, 61]),
        };
        Request::Grant { id, ttl }
    }

    fn value(&mut self) -> Bytes {
        let mut value = match self.random.below(10) {
            0 => return (*self.random.pick(&["", "a", "b"])).into(),
            1 if self.plan.has_binary_values => self.random.next_u64().to_be_bytes().to_vec(),
            1 => "\"quotes\", \\, \n, \u{1} and \u{e9}\u{1f600}".into(),
            _ => self.random.below(1 << 40).to_string().into_bytes(),
        };
        if self.percent(40) {
            let bytes = self.random.within(self.plan.value_bytes_max / 4..self.plan.value_bytes_max) as usize;
            let bytes = bytes.min(self.value_bytes_left);
            self.value_bytes_left -= bytes;
            value.resize(value.len() + bytes, b'x');
        }
        value.into()
    }

    fn put(&mut self) -> Put {
        let (ignore_value, ignore_lease) = (self.percent(10), self.percent(10));
        let is_too_large = self.plan.has_large_values() && self.is_mistaken();
        let value = match () {
            () if is_too_large && self.value_bytes_left == VALUE_BYTES_MAX => {
                self.value_bytes_left = 0;
                vec![b'x'; REQUEST_BYTES_MAX + MARGIN_BYTES].into()
            }
            () if ignore_value && !self.percent(5) => Bytes::default(),
            () => self.value(),
        };
        Put {
            key: if self.is_mistaken() { Bytes::default() } else { self.record().key },
            value,
            lease: if self.percent(if ignore_lease { 5 } else { 35 }) { self.lease() } else { 0 },
            previous: self.percent(50),
            ignore_value,
            ignore_lease,
        }
    }

    fn delete(&mut self) -> Delete {
        let keys = if self.percent(50) { KeyRange::one(self.record().key) } else { self.keys() };
        Delete { keys, previous: self.percent(50) }
    }

    fn range(&mut self) -> Range {
        use SortTarget::{Create, Key, Mod, Value, Version};
        let [min_mod_revision, max_mod_revision, min_create_revision, max_create_revision] =
            [(); 4].map(|()| if self.percent(8) { self.revision() } else { 0 });
        // The native API always sorts.
        let unsorted = if self.api == Api::Native { SortOrder::Ascend } else { SortOrder::None };
        let negative = self.negative();
        Range {
            keys: self.keys(),
            limit: *self.random.pick(&[0, 0, 0, 0, 1, 1, 2, 3, 100, negative]),
            revision: if self.percent(20) { self.revision() } else { 0 },
            sort_order: *self.random.pick(&[unsorted, unsorted, SortOrder::Ascend, SortOrder::Descend]),
            sort_target: *self.random.pick(&[Key, Key, Key, Key, Version, Create, Mod, Value]),
            keys_only: self.percent(20),
            count_only: self.percent(10),
            min_mod_revision,
            max_mod_revision,
            min_create_revision,
            max_create_revision,
        }
    }

    fn compare(&mut self) -> Compare {
        let record = self.record();
        let target = match self.random.below(5) {
            0 => Target::Version(self.near(record.version)),
            1 => Target::Create(self.near(record.create_revision)),
            2 => Target::Mod(self.near(record.mod_revision)),
            3 => Target::Lease(if self.percent(50) { record.lease } else { self.lease() }),
            _ => Target::Value(if record.value.len() < 1000 && self.percent(70) { record.value } else { "5".into() }),
        };
        Compare {
            keys: if self.percent(60) { KeyRange::one(record.key) } else { self.keys() },
            relation: *self.random.pick(&[Relation::Equal, Relation::NotEqual, Relation::Less, Relation::Greater]),
            target,
        }
    }

    fn txn(&mut self, writes: bool, depth: u32) -> Txn {
        let [compares, success, failure] =
            [[0, 0, 1, 1, 2], [0, 1, 2, 2, 4], [0, 0, 1, 1, 2]].map(|it| *self.random.pick(&it));
        let mut compares = Vec::from_iter((0..compares).map(|_| self.compare()));
        if self.percent(1) {
            let count = OPERATIONS_MAX + self.random.below(2) as usize;
            compares.resize(count, Compare { target: Target::Version(1), ..self.compare() });
        }
        let mut branch = |count| Vec::from_iter((0..count).map(|_| self.operation(writes, depth)));
        Txn { compares, success: branch(success), failure: branch(failure) }
    }

    fn operation(&mut self, writes: bool, depth: u32) -> Operation {
        match self.random.below(10) {
            0 if depth < 3 => Operation::Txn(self.txn(writes, depth + 1).into()),
            1..6 if writes => Operation::Put(self.put()),
            6 if writes => Operation::Delete(self.delete()),
            _ => Operation::Range(self.range().into()),
        }
    }

    fn versions(&mut self, ver: u64, chance: u64) -> Option<Versions> {
        let count = self.random.below(3);
        let listed = Vec::from_iter((0..count).map(|_| self.near(ver as i64) as u64));
        self.percent(chance).then_some(if listed.is_empty() { Versions::Any } else { Versions::Listed(listed) })
    }

    fn kvstore_request(&mut self) -> Request {
        let Record { key, ver, .. } = self.record();
        let [one_of, none_of] = [20, 15].map(|chance| self.versions(ver, chance));
        match self.random.below(10) {
            0..3 => Request::Get { key, one_of, none_of },
            3..5 => Request::List {
                prefix: (*self.random.pick(&PREFIXES)).into(),
                start: if self.percent(50) { key } else { Bytes::default() },
                limit: *self.random.pick(&[None, None, Some(0), Some(1), Some(2)]),
            },
            _ => {
                let value = if self.percent(20) { Bytes::default() } else { self.value() };
                let lease = match self.random.below(5) {
                    0 if !value.is_empty() => WithLease::Existing(self.lease()),
                    1 if !value.is_empty() => WithLease::New(self.random.within(1..6) as i64),
                    _ => WithLease::None,
                };
                // A condition implies the version.
                let names_version = one_of.is_none() && none_of.is_none() && self.percent(40);
                let ver = names_version.then(|| self.near(ver as i64 + 1).max(1) as u64);
                Request::Write(Write { key, value, ver, lease, one_of, none_of })
            }
        }
    }
}
