//! Tests that a store can be reopened after any successful commit. The seeded runs use real LMDB,
//! with each field at its documented maximum, and with bulk loads, deletes and compactions.
//! `TEST_SEED` is the first seed, and `STORAGE_SEEDS` the number of seeds.

use super::mvcc::entry;
use super::record_sizes::{random_record_length, settings};
use crate::storage::Store;
use crate::storage::disk::DiskStore;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Session;
use paxos_consensus::replica::message::{Act, Done, SessionId};
use paxos_consensus::replica::snapshot::Arriving;
use paxos_consensus::replica::snapshot_items::SnapshotKey;
use paxos_store::limits::{
    KEY_BYTES_MAX, LEASES_MAX, OPERATIONS_MAX, PERMISSIONS_MAX, REMEMBERED_MAX, REPLY_BYTES_MAX, REQUEST_BYTES_MAX,
    TTL_MAX, USERS_MAX,
};
use paxos_store::{
    Call, Caller, Command, Delete, FirstToken, IdempotencyKey, KeyRange, Maintenance, Mvcc, NEWEST_LEVEL, Operation,
    Permission, Put, Reply, Request, TokenChange, Txn, UserChange,
};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use std::sync::Arc;

struct StateGenerator {
    value: Durable<Mvcc>,
    random: StdRng,
}

fn put(key: Vec<u8>, bytes: usize) -> Operation {
    Operation::Put(Put { key: key[..].into(), value: vec![0xff; bytes][..].into(), ..Put::default() })
}

impl StateGenerator {
    fn new(seed: u64) -> StateGenerator {
        let promised = Ballot { round: u64::MAX, node: 65_535.into() };
        let mut value = Durable::<Mvcc> { promised, incarnation: u64::MAX, decided: 1 << 63, ..Durable::default() };
        value.snapshot.machine.raise_level(NEWEST_LEVEL);
        let first = FirstToken {
            node: 0,
            number: "1".into(),
            name: "admin".into(),
            hash: "hash".into(),
            secret: "secret".into(),
            enforce: false,
        };
        value.snapshot.machine.apply(&Maintenance::FirstToken(first).into());
        StateGenerator { value, random: StdRng::seed_from_u64(seed) }
    }

    /// Applies a request, and asserts that it succeeds. Also stores the request as an accepted log
    /// entry, and its reply in a client session.
    fn call(&mut self, request: Request) {
        let idempotency_key = Some(IdempotencyKey { name: self.random.random(), checksum: self.random.random() });
        let command = Command::from(Call { idempotency_key, ..Call::new(Caller::Token("hash".into()), request) });
        let reply = self.value.snapshot.machine.apply(&command);
        let value = &mut self.value;
        assert!(matches!(&reply, Reply::Returned(returned) if returned.result.is_ok()), "{reply:?}");
        let done = imbl::OrdMap::unit(u64::MAX, Done::Applied(reply));
        let session = Session { owner: None, used: u64::MAX, acknowledged_below: u64::MAX, done };
        value.snapshot.sessions.insert(SessionId { slot: u64::MAX, position: u32::MAX }, session);
        value.log = imbl::OrdMap::unit(value.decided, entry(Act::Apply(command)));
        value.accepted = imbl::OrdMap::unit(value.decided, value.promised);
    }

    fn txn(&mut self, operations: Vec<Operation>) {
        self.call(Request::Txn(Txn::of(operations)));
    }

    fn delete(&mut self, prefix: &[u8], previous: bool) {
        self.txn(vec![Operation::Delete(Delete { keys: KeyRange::prefix(prefix), previous })]);
    }

    fn apply_largest_request(&mut self) {
        let key = vec![self.random.random(); KEY_BYTES_MAX];
        let rest = REQUEST_BYTES_MAX - Request::Txn(Txn::of(vec![put(key.clone(), 0)])).size();
        self.txn(vec![put(key, rest)]);
    }

    fn produce_largest_reply(&mut self) {
        (0..4).for_each(|number| self.txn(vec![put(vec![b'r', b'/', number], REPLY_BYTES_MAX / 4 - 256)]));
        self.delete(b"r/", true);
    }

    /// Grants the maximum number of leases. Each grant also records an idempotency key.
    fn grant_max_leases(&mut self) {
        const { assert!(LEASES_MAX >= REMEMBERED_MAX) };
        (0..LEASES_MAX as i64).for_each(|number| self.call(Request::Grant { id: i64::MAX - number, ttl: TTL_MAX }));
    }

    /// Creates the maximum number of users. A few get the longest permissions, which use up most of
    /// the size limit for all users.
    fn create_max_users(&mut self) {
        for number in (1..USERS_MAX).rev() {
            let permissions =
                (0..PERMISSIONS_MAX).filter(|_| number <= 27).map(|at| Permission::Write(format!("{at:0511}").into()));
            let name: Arc<str> = format!("{number:064}").into();
            let change = UserChange::Set {
                token: TokenChange::Replace(name.clone()),
                name,
                permissions: Some(permissions.collect()),
            };
            self.call(Request::Users { change, takes_certificates: false });
        }
    }

    /// Gives the cluster the maximum number of members. Also adds a snapshot that is only partly
    /// received from a peer, and whose last received record is its largest one.
    fn set_max_members(&mut self) {
        let mut peer = StateGenerator::new(0);
        peer.apply_largest_request();
        let mut executor = peer.value.snapshot;
        let longest = executor.machine.items(None).max_by_key(|(place, item)| Mvcc::item_size(place, item));
        executor.applied = u64::MAX;
        executor.settings = settings(64, 253);
        self.value.snapshot.settings = settings(64, 253);
        self.value.arriving = Some(Arriving { executor, after: longest.map(|(place, _)| SnapshotKey::Item(place)) });
    }

    fn bulk_load(&mut self) {
        let shift = self.random.random_range(0..6);
        for _ in 0..4 << shift {
            let mut random_put = |_| {
                let key = format!("{:x}{}", self.random.random::<u64>(), "k".repeat(self.random.random_range(0..600)));
                put(key.into_bytes(), random_record_length(&mut self.random) >> shift)
            };
            let puts = (0..OPERATIONS_MAX / 2).map(&mut random_put).collect();
            self.txn(puts);
        }
    }

    fn bulk_delete(&mut self) {
        for _ in 0..self.random.random_range(1..40) {
            let digit = format!("{:x}", self.random.random_range(0..16));
            self.delete(digit.as_bytes(), false);
        }
    }

    fn compact(&mut self) {
        self.txn(vec![put(b"compacted".into(), 0)]);
        self.call(Request::Compact(self.value.snapshot.machine.revision()));
        (0..100).for_each(|_| drop(self.value.snapshot.machine.apply(&Maintenance::Sweep.into())));
        self.value.arriving = None;
        self.value.snapshot.settings = settings(1, 1);
    }
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn every_commit_opens_again_and_passes_the_scrub() {
    let first: u64 = std::env::var("TEST_SEED").map_or(0, |seed| seed.parse().expect("a number"));
    for seed in first..first + std::env::var("STORAGE_SEEDS").map_or(1, |seeds| seeds.parse().unwrap()) {
        let directory = tempfile::tempdir().unwrap();
        let open = || DiskStore::<Mvcc>::open(directory.path(), "c", 1, 1 << 30).unwrap();
        let mut generator = StateGenerator::new(seed);
        let mut store = open();
        let mut steps = [StateGenerator::bulk_load, StateGenerator::bulk_delete, StateGenerator::compact].repeat(4);
        steps.extend([
            StateGenerator::apply_largest_request,
            StateGenerator::produce_largest_reply,
            StateGenerator::create_max_users,
            StateGenerator::set_max_members,
        ]);
        steps.shuffle(&mut generator.random);
        // Run the step that grants leases last, because many leases make every later step slow.
        steps.push(StateGenerator::grant_max_leases);
        for (number, step) in steps.iter().enumerate() {
            let value = &mut generator.value;
            value.decided += 1;
            value.snapshot.applied = value.decided;
            value.log = Default::default();
            value.accepted = Default::default();
            step(&mut generator);
            let value = Arc::new(generator.value.clone());
            store.commit(&value).unwrap_or_else(|error| panic!("seed {seed}, step {number}: {error}"));
            drop(store);
            store = open();
            assert!(store.load().unwrap() == Some(value), "seed {seed}, step {number}");
        }
        assert_eq!(store.scrub().unwrap().run_pass(&|_| true), Ok(()), "seed {seed}");
    }
}
