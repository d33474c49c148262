//! Conformance tests that every implementation of [`Store`] must pass.

use super::{entry, open, open_lmdb, value};
use crate::Stored;
use crate::storage::Store;
use crate::storage::memory::MemoryStore;
use paxos_consensus::replica::durable::Durable;
use std::path::Path;
use std::sync::Arc;

/// Checks what every store must do. `reopen` closes the store and opens it again.
fn assert_conforms<S: Store>(mut store: S, reopen: impl Fn(S) -> S) {
    assert_eq!(store.load(), Ok(None));
    let identity = store.identity();
    let mut latest: Option<Stored> = None;
    for (decided, round) in [(0, 1), (3, 1), (200, 2), (200, 3)] {
        let saved = Arc::new(value(decided, round));
        store.commit(&saved).expect("the commit fits");
        assert_eq!(store.load(), Ok(Some(saved.clone())), "the store loads what was committed");
        latest = Some(saved);
    }
    let mut replaced = Durable::clone(&latest.expect("something was committed"));
    replaced.log.insert(200, entry(7, 3000));
    replaced.accepted.remove(&200);
    replaced.decided = 201;
    let replaced = Arc::new(replaced);
    store.commit(&replaced).expect("the commit fits");
    let mut store = reopen(store);
    assert_eq!(store.identity(), identity, "reopening keeps the identity");
    assert_eq!(store.load(), Ok(Some(replaced)), "the reopened store loads what was committed");
}

#[test]
fn the_store_in_memory_conforms() {
    assert_conforms(MemoryStore::new("c", 1), |store| store);
}

fn assert_conforms_in_directory<S: Store>(open: fn(&Path) -> S) {
    let directory = tempfile::tempdir().unwrap();
    assert_conforms(open(directory.path()), |store| {
        drop(store);
        open(directory.path())
    });
}

#[test]
fn the_stores_on_disk_conform() {
    assert_conforms_in_directory(open_lmdb);
    assert_conforms_in_directory(open);
}
