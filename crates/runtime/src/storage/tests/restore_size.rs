//! Tests that a store fills its pages, and that the check before a restore counts them correctly.

use super::mvcc::put;
use crate::storage::Store;
use crate::storage::disk::DiskStore;
use paxos::restore_size::{RestoreSizeCounter, snapshot_page_bytes};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::durable::Durable;
use paxos_store::{KeyRange, Mvcc};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::ops::Range;
use std::sync::Arc;

/// Writes about 2 MB of values with these `lengths` to a new store, in several snapshots. Returns
/// the keys, and the size of the pages that they have added.
fn stored(lengths: Range<usize>) -> (Mvcc, u64) {
    let directory = tempfile::tempdir().unwrap();
    let mut store = DiskStore::<Mvcc>::open(directory.path(), "c", 1, 1 << 30).unwrap();
    store.load().expect("the store is intact");
    let mut random = StdRng::seed_from_u64(1);
    let mut value = Durable::<Mvcc>::default();
    value.snapshot.machine.raise_level(2);
    let mut sizes = Vec::new();
    for slot in 1..=5 {
        while value.snapshot.machine.current_keys_disk_bytes() < (slot - 1) * 500_000 {
            let key = format!("{:08x}", random.random::<u32>());
            value.snapshot.machine.apply(&put(key.as_bytes(), &vec![7; random.random_range(lengths.clone())]));
        }
        value.snapshot.applied = slot;
        value.decided = slot;
        store.simulate_full_journal();
        store.commit(&Arc::new(value.clone())).expect("the commit fits");
        sizes.push(store.usage().used);
    }
    (value.snapshot.machine, sizes[4] - sizes[0])
}

#[test]
fn the_pages_of_a_backup_are_counted_to_within_two_percent() {
    let uniform = [0, 100, 900, 1024, 1500, 1975, 2000, 3000, 4096, 5000, 65_536].map(|bytes| bytes..bytes + 1);
    for lengths in uniform.into_iter().chain([0..300, 100..2500, 2000..9000]) {
        let (machine, real) = stored(lengths.clone());
        let mut counter = RestoreSizeCounter::default();
        machine.records(&KeyRange::all()).for_each(|record| counter.add_record(&record));
        for counted in [counter.finish().page_bytes, snapshot_page_bytes(&machine)] {
            assert!(counted.abs_diff(real) <= real / 50, "{lengths:?}: {counted} bytes are counted, and {real} used");
        }
    }
}

#[test]
fn three_values_of_one_kib_share_a_page() {
    let (machine, real) = stored(1024..1025);
    let pages = machine.count(&KeyRange::all()) as u64 / 3;
    assert!(real / 4096 <= pages + pages / 50, "{real} bytes");
}

/// The manual states this ratio. It is worst for a record that just needs a page of its own.
#[test]
fn pages_take_at_most_2_1_times_the_size_in_etcd() {
    for bytes in [0, 10, 1310, 1330, 1970, 1980, 1990, 2000, 5100] {
        let (machine, real) = stored(bytes..bytes + 1);
        let ratio = real as f64 / machine.current_keys_etcd_bytes() as f64;
        assert!(ratio <= 2.1, "values of {bytes} bytes take {ratio} times their size");
    }
}
