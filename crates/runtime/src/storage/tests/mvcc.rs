//! Tests of how the key-value store of feature level 2 is stored on disk.

use crate::machine::{RuntimeMachine, broken_law};
use crate::storage::disk::{self, DiskStore};
use crate::storage::{OpenError, Store};
use paxos_consensus::kv::{self, Kv};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::Options;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Entry, Operation, OperationId, SessionId};
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::snapshot::Arriving;
use paxos_store::{
    Call, Caller, Command, Delete, IdempotencyKey, KeyRange, Mvcc, Operation as TxnOperation, Put, Request, Txn,
};
use std::path::Path;
use std::sync::Arc;

pub(super) fn entry(act: Act<Command>) -> Entry<Command> {
    let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: 1 };
    Entry::Batch([Operation::InSession { id, by_node: true, acknowledged_below: 1, act }].into())
}

fn raise_level_entry(level: u32) -> Entry<Command> {
    let file = Settings::of_file(&Configuration::of_voters(3), &Options::default());
    entry(Act::RaiseLevel(Arc::new(Settings { level, ..file })))
}

fn legacy_put(key: &str, val: &str) -> kv::Command {
    kv::Command::Write { puts: vec![kv::Put { key: key.into(), val: val.into(), ver: None }], atomic: false }
}

fn txn(operation: TxnOperation) -> Command {
    Call::new(Caller::Anonymous, Request::Txn(Txn::of(vec![operation]))).into()
}

pub(super) fn put(key: &[u8], value: &[u8]) -> Command {
    txn(TxnOperation::Put(Put { key: key.into(), value: value.into(), ..Put::default() }))
}

/// Commits `value`, reopens the store, and checks that it loads `value`. Returns the store's disk
/// format.
fn format_after_commit(path: &Path, value: &Durable<Mvcc>) -> u32 {
    let open = || DiskStore::<Mvcc>::open(path, "c", 1, 1 << 30).unwrap();
    let value = Arc::new(value.clone());
    let mut store = open();
    store.load().expect("the store is intact");
    store.commit(&value).expect("the commit fits");
    drop(store);
    assert!(open().load() == Ok(Some(value.clone())));
    let (identity, peeked) = disk::peek_of::<Mvcc>(path).expect("the store is intact");
    assert!(peeked == Some(value));
    identity.format
}

#[test]
fn the_format_is_that_of_release_0_6_at_every_level() {
    for level_2_entry in [raise_level_entry(2), entry(Act::Apply(put(b"k", b"v")))] {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let mut value = Durable::<Mvcc>::default();
        let mut vote = |entry| {
            let slot = value.log.len() as u64;
            value.log.insert(slot, entry);
            value.accepted.insert(slot, value.promised);
            format_after_commit(path, &value)
        };
        assert_eq!(vote(entry(Act::Apply(legacy_put("k", "v").into()))), 10);
        assert_eq!(vote(raise_level_entry(1)), 10);
        assert_eq!(vote(level_2_entry), 10);
        let refused = OpenError::HigherLevel { path: path.into(), found: 5, supported: 1 };
        assert_eq!(<DiskStore>::open(path, "c", 1, 1 << 30).err(), Some(refused));
        assert!(disk::peek(path).is_err());
    }
}

#[test]
fn items_of_level_2_are_read_as_they_were_written() {
    let mut machine = Mvcc::default();
    machine.apply(&legacy_put("old", "v").into());
    machine.raise_level(2);
    let long = |end: u8| [vec![0xfe; 4096], vec![end]].concat();
    let grant = Call {
        idempotency_key: Some(IdempotencyKey { name: (1, 2), checksum: 3 }),
        ..Call::new(Caller::Anonymous, Request::Grant { id: -5, ttl: 9 })
    };
    let delete = txn(TxnOperation::Delete(Delete { keys: KeyRange::prefix(&[0xfe]), previous: false }));
    for command in [put(&long(0), b""), put(&long(1), &[0xff; 9000]), put(b"old", b"new"), grant.into(), delete] {
        machine.apply(&command);
    }
    assert_eq!((machine.revision(), machine.tombstones(), machine.leases().len()), (5, 2, 1));
    assert!(machine.items(None).all(|(place, item)| Mvcc::is_allowed_at(&place, Some(&item))));
    let executor = Executor { machine, applied: 9, ..Executor::default() };
    let arriving = Some(Arriving { executor: executor.clone(), after: None });
    for value in
        [Durable { arriving, ..Durable::default() }, Durable { snapshot: executor, decided: 9, ..Durable::default() }]
    {
        assert_eq!(format_after_commit(tempfile::tempdir().unwrap().path(), &value), 10);
    }
}

#[test]
fn below_level_2_keys_and_records_have_the_legacy_encoding() {
    fn records<M: RuntimeMachine>(machine: &M) -> Vec<(Option<Vec<u8>>, Vec<u8>)> {
        let record = |(place, item)| (M::key(&place).map(Vec::from), M::write_item(&place, &item, Vec::new()));
        machine.items(None).map(record).collect()
    }
    let commands =
        [legacy_put("", "users"), legacy_put("a", "1"), legacy_put("a", ""), kv::Command::Collect { keep: 0 }];
    let mut released = Kv::default();
    for command in &commands {
        released.apply(command);
        assert_eq!(records(&Mvcc::from(released.clone())), records(&released));
    }
    assert_eq!(broken_law::<Mvcc>(&commands.map(Command::from)), None);
}

#[test]
fn the_votes_of_the_largest_promise_fit_a_store() {
    let mut value = Durable::<Mvcc>::default();
    let largest = entry(Act::Apply(put(b"k", &vec![0xff; paxos_store::limits::REQUEST_BYTES_MAX])));
    value.log.extend((0..64u64).map(|slot| (slot, largest.clone())));
    value.accepted.extend((0..64u64).map(|slot| (slot, paxos_consensus::replica::ballot::Ballot::default())));
    assert_eq!(format_after_commit(tempfile::tempdir().unwrap().path(), &value), 10);
}

/// Old revisions (the history) are freed only by a later log entry. So the space that they take
/// must not keep the store from accepting the entries before that one.
#[test]
fn a_store_filled_by_history_accepts_values_in_flight() {
    for (keys, fits) in [(1, true), (20, false)] {
        let directory = tempfile::tempdir().unwrap();
        let mut store = DiskStore::<Mvcc>::open(directory.path(), "c", 1, 16 << 20).unwrap();
        store.load().expect("the store is intact");
        let mut value = Durable::<Mvcc>::default();
        let mib = vec![0; 1 << 20];
        value.snapshot.machine.raise_level(2);
        (0..20).for_each(|turn| drop(value.snapshot.machine.apply(&put(&[turn % keys], &mib))));
        value.snapshot.applied = 1;
        value.decided = 1;
        store.commit(&Arc::new(value.clone())).expect("the commit fits");
        value.log.insert(1, entry(Act::Apply(put(b"k", &mib))));
        value.accepted.insert(1, value.promised);
        assert_eq!(store.commit(&Arc::new(value)).is_ok(), fits, "with {keys} keys");
    }
}
