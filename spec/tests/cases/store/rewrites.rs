//! Checks the leases that writes create for their own keys.

use super::capacity::answers;
use super::requests::{call, delete, put, put_leased, txn};
use super::{Case, Check, raised, snapshot};
use paxos_consensus::machine::StateMachine;
use paxos_spec::rules::store::standalone::owners::{is_done, restore, written};
use paxos_spec::rules::{ensure, same};
use paxos_store::limits::LEASES_MAX;
use paxos_store::{Command, Error, Item, ItemKey, Lease, LeaseId, Mvcc, Request, Restore, TableItem, WithLease};

/// The number of leases without keys that the store keeps, of those that writes have created.
const KEPT: usize = 1024;

pub(super) const CASES: [Case; 3] = [
    ("one key is rewritten, deleted or taken off its lease 1,100 times", || {
        [None, Some(txn([delete("k", "")])), Some(txn([put("k", "")]))].into_iter().try_for_each(rewrites)
    }),
    ("a lease of a write is renewed, or gets a key, before 1,100 rewrites", leases_in_use),
    ("a key is rewritten while all leases but two are taken", last_leases),
];

/// Writes `key` with a new lease, and returns the lease's ID.
fn rewrite(store: &mut Mvcc, key: &str) -> LeaseId {
    store.apply(&call(written(key, WithLease::New(86_400))));
    store.get(&key.into()).lease
}

fn rewrites(between: Option<Command>) -> Check {
    let mut store = raised();
    let mut ids = Vec::new();
    for count in 0..1100 {
        ids.push(rewrite(&mut store, "k"));
        between.iter().for_each(|command| drop(store.apply(command)));
        if count == 500 {
            store = snapshot::reloaded(&store);
        }
    }
    let newest = &ids[ids.len() - KEPT - usize::from(between.is_none())..];
    same!(Vec::from_iter(store.leases().map(|(id, _)| id)), newest, "the leases");
    let owned = store.items(None).filter(|(place, _)| matches!(place, ItemKey::Ownership(_)));
    same!(owned.count(), newest.len(), "the number of leases of which the store keeps something");
    Ok(())
}

fn leases_in_use() -> Check {
    let mut store = raised();
    store.apply(&call(Request::Restore(Restore::Begin { revision: 1, clock: 0 })));
    store.apply(&super::requests::end_of_restore());
    store.apply(&call(Request::Grant { id: 1, ttl: 5 }));
    store.apply(&txn([put_leased("k", "", 1)]));
    let [renewed, attached, restored, unused] = [(); 4].map(|()| rewrite(&mut store, "k"));
    let shared = rewrite(&mut store, "k");
    store.apply(&txn([put_leased("shared", "", shared), put_leased("attached", "", attached)]));
    store.apply(&call(Request::Renew(vec![renewed])));
    store.apply(&call(restore("r", restored)));
    (0..1100).for_each(|_| _ = rewrite(&mut store, "k"));
    let exist = [1, renewed, attached, restored, shared, unused].map(|id| store.lease(id).is_some());
    same!(exist, [true, true, true, true, true, false], "whether five leases in use and an unused one exist");
    Ok(())
}

fn last_leases() -> Check {
    let mut store = Mvcc::default();
    store.raise_level(4);
    for id in 2..LEASES_MAX as i64 {
        store.put(ItemKey::Lease(id), Item::Table(TableItem::Lease(Lease { ttl: 5, serial: 0 })));
    }
    let ids = [(); 3].map(|()| rewrite(&mut store, "k"));
    ensure!(ids[1] != ids[2], "a write is refused although an abandoned lease could be dropped for it");
    same!(ids.map(|id| store.lease(id).is_some()), [false, true, true], "whether the leases of three writes exist");
    let grant = call(Request::Grant { id: 0, ttl: 5 });
    ensure!(is_done(&mut store, &grant), "the rewrites of one key keep another client from the last lease");
    answers(&store, &grant, Some(Error::TooManyLeases), "one more")
}
