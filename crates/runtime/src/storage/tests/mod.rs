//! Tests of the on-disk storage of a node, and the helpers that they share. They are unit tests
//! because they use private items.

mod checkpoints;
mod compaction;
mod conformance;
mod crashes;
mod damage;
mod earlier_formats;
mod full_disk;
mod journal;
mod levels;
mod maxima;
mod mvcc;
mod opening;
mod other_process;
mod record_sizes;
mod restore_size;
mod scrub;
mod snapshots;

use super::disk::DiskStore;
use super::identity::Identity;
use super::lmdb::LmdbStore;
use super::lmdb::codec::encode;
use super::lmdb::map::{TableOpener, open_environment_with_raw_error, write_with_opener};
use super::lmdb::schema::TRANSACTION_NUMBER_KEY;
use super::lmdb::split_table::Table;
use super::{OpenError, SaveError, SpaceClass, Store, Usage};
use crate::{Command, Stored};
use heed::RwTxn;
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::{Act, Entry, Operation, OperationId, SessionId};
use std::path::Path;

/// The size limit of the stores in these tests, in bytes.
pub(super) const STORE_LIMIT: usize = 16 << 20;

pub(super) fn entry(number: u64, length: usize) -> Entry<Command> {
    let put = paxos_consensus::kv::Put { key: format!("k{number}").into(), val: "v".repeat(length).into(), ver: None };
    let act = Act::Apply(Command::Write { puts: vec![put], atomic: false });
    let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: number };
    Entry::Batch([Operation::InSession { id, by_node: true, acknowledged_below: 1, act }].into())
}

/// Returns a durable state in which the slots below `decided` are decided, and the next slot has a
/// vote with a ballot of `round`.
pub(super) fn value(decided: u64, round: u64) -> Durable<Kv> {
    let ballot = Ballot { round, node: 1.into() };
    let promised_at = decided / 2;
    let mut value = Durable { promised: ballot, promised_at, decided, incarnation: round, ..Durable::default() };
    for slot in 0..=decided {
        value.log.insert(slot, entry(slot, 10));
    }
    value.accepted.insert(decided, ballot);
    value
}

pub(super) fn open(path: &Path) -> DiskStore {
    <DiskStore>::open(path, "c", 1, STORE_LIMIT).expect("the store opens")
}

/// Opens only the LMDB database of a store, without its journal.
pub(super) fn open_lmdb(path: &Path) -> LmdbStore {
    LmdbStore::open(path, "c", 1, STORE_LIMIT, Default::default()).expect("the store opens")
}

/// Lets tests use LMDB as a store without a journal. Every commit gets the size limit for commits
/// that add client data.
impl Store for LmdbStore {
    fn identity(&self) -> Identity {
        self.identity()
    }

    fn load(&mut self) -> Result<Option<Stored>, OpenError> {
        self.load()
    }

    fn commit(&mut self, value: &Stored) -> Result<(), SaveError> {
        self.commit_with_space_class(SpaceClass::Values, value, super::journal::SECTOR_COUNT)
            .map_err(|fault| SaveError::from_fault(Path::new("store"), fault))
    }

    fn usage(&self) -> Usage {
        self.budget.usage()
    }

    fn has_room(&mut self) -> bool {
        self.decide_commit_retry()
    }
}

/// Lets `work` edit the LMDB tables of a closed store in one transaction. Also writes that
/// transaction's ID to the store's `stamp` record.
fn change_tables(path: &Path, work: impl for<'e> FnOnce(&TableOpener<'e>, &mut RwTxn<'e>)) {
    let env = open_environment_with_raw_error(path, Some(STORE_LIMIT)).unwrap();
    let changed = write_with_opener(&env, |opener, txn| {
        work(opener, txn);
        let stamp = txn.id() as u64;
        table(opener, txn, "meta").put(txn, TRANSACTION_NUMBER_KEY, &encode(TRANSACTION_NUMBER_KEY, &stamp))
    });
    changed.unwrap().unwrap();
    env.prepare_for_closing().wait();
}

fn table<'e>(opener: &TableOpener<'e>, txn: &mut RwTxn<'e>, name: &str) -> Table<'e> {
    opener.create_database(txn, Some(name)).unwrap()
}
