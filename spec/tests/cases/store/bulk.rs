//! Cases with long lists, in which every element must be processed. An exhaustive search cannot
//! detect a loop that stops after a hundred or a thousand elements.

use super::requests::{call, call_by, first_token, get, if_exists, keys, put, put_leased, set_user, txn};
use super::{Case, Check, Pair, raised, snapshot};
use paxos_consensus::kv::Kv;
use paxos_consensus::machine::StateMachine;
use paxos_spec::rules::{ensure, same};
use paxos_store::limits::{LEASE_BATCH_MAX, OPERATIONS_MAX, PERMISSIONS_MAX};
use paxos_store::{
    Caller, KeyRange, LeaseId, LeaseTimers, Maintenance, Mvcc, Range, Read, Request, Response, SortOrder, SortTarget,
    TokenChange, Txn, Waiting,
};

pub(super) const CASES: [Case; 4] = [
    ("one element of a list at its limit decides the request", single_element_decides),
    ("thousands of revisions are watched, read and saved", revisions),
    ("thousands of leases are renewed within one tick", renewals),
    ("a sweep has as many records as it may visit, or one more", sweep),
];

/// A length above the round numbers, up to 10,000, at which a loop might stop.
const MANY: i64 = 12_000;

fn name(number: i64) -> String {
    format!("k{number:05}")
}

/// Returns lists of `usual` elements, each with `odd` at a different position.
fn with_one<T: Clone>(length: usize, usual: T, odd: T) -> impl Iterator<Item = Vec<T>> {
    let list = move |position| (0..length).map(|index| if index == position { &odd } else { &usual }.clone()).collect();
    [0, 3, length / 2, length - 2, length - 1].into_iter().map(list)
}

fn single_element_decides() -> Check {
    let mut commands = Vec::from_iter([1, 2].map(|id| call(Request::Grant { id, ttl: 5 })));
    commands.extend([txn([put_leased("a", "x", 1), put_leased("b", "x", 2)]), first_token("one", true)]);
    for permissions in with_one(PERMISSIONS_MAX, "write:z", "write:a") {
        commands.push(call_by("r", set_user("u", &permissions, TokenChange::Replace("t".into()))));
        commands.push(call_by("t", Request::Renew(vec![1])));
    }
    let exists = |key| if_exists(key, vec![], vec![]).compares.remove(0);
    // The first is absent, and the user may not read the second.
    let compares = ["aa", "b"].into_iter().flat_map(|odd| with_one(OPERATIONS_MAX, exists("a"), exists(odd)));
    let reads = with_one(OPERATIONS_MAX, get(keys("a", ""), 0), get(keys("b", ""), 0));
    let all = compares.map(|compares| Txn { compares, ..Txn::default() }).chain(reads.map(Txn::of)).map(Request::Txn);
    for request in all.chain(with_one(LEASE_BATCH_MAX, 1, 2).map(Request::Renew)) {
        commands.extend(["t", "r"].map(|token| call_by(token, request.clone())));
    }
    let mut pair = Pair::raised(&Kv::default())?;
    commands.iter().try_for_each(|command| pair.apply(command).map(drop))
}

fn revisions() -> Check {
    let mut store = raised();
    let mut waiting = Waiting::default();
    waiting.advance(&store);
    // Each key has a watch, and as many watches share one range.
    for (number, keys) in (0..).zip((0..MANY).flat_map(|key| [keys(&name(key), ""), keys("z", "")])) {
        ensure!(waiting.insert(number, store.watch(keys, 0)).is_ok(), "watch {number} cannot wait");
    }
    (0..MANY).for_each(|key| drop(store.apply(&txn([put(&name(key), "x"), put("z", "x")]))));
    same!(waiting.clone().remove_all().len() as i64, 2 * MANY, "the number of watches that wait");
    same!(waiting.advance(&store).len() as i64, 2 * MANY, "the number of woken watches");
    same!(store.changes(&raised()).count() as i64, 2 * MANY + 1, "the number of changed items");
    let restarted = snapshot::reloaded(&store);
    ensure!(restarted == store, "the machine differs from the one restored from its items");
    for budget in [1000, usize::MAX] {
        let mut cursor = restarted.watch(keys("z", ""), 2);
        let mut shown = Vec::new();
        while cursor.next <= restarted.revision() {
            let batch = restarted.poll(&Caller::Anonymous, &cursor, budget).map_err(|error| error.to_string())?;
            ensure!(batch.cursor.next > cursor.next, "a watch stays at revision {}", cursor.next);
            shown.extend(batch.events.iter().map(|event| event.record.version));
            cursor = batch.cursor;
        }
        ensure!(shown.into_iter().eq(1..=MANY), "a watch with a budget of {budget} bytes misses events");
    }
    let all = || Range::of(keys("k", "l"));
    let newest = store.revision();
    let sort_order = SortOrder::Descend;
    let sort_target = SortTarget::Create;
    for (range, wanted) in [
        (all(), [MANY, MANY, newest]),
        (Range { limit: 1, ..all() }, [MANY, 1, 2]),
        (Range { limit: 1, sort_order, sort_target, ..all() }, [MANY, 1, newest]),
        (Range { limit: 1, min_mod_revision: newest, ..all() }, [MANY, 1, newest]),
        (Range { revision: 2, ..Range::of(KeyRange::all()) }, [2, 2, 2]),
    ] {
        let Ok(Response::Range(found)) = restarted.read(&Caller::Anonymous, &Read::Range(range.clone())).result else {
            return Err(format!("{range:?} is refused"));
        };
        let found = [found.count, found.records.len() as i64, found.records.last().map_or(0, |it| it.mod_revision)];
        same!(found, wanted, "the count, the length and the last revision of {range:?}");
    }
    Ok(())
}

fn renewals() -> Check {
    let mut store = raised();
    let mut timers = LeaseTimers::default();
    let ids = Vec::<LeaseId>::from_iter(1..=MANY);
    ids.iter().for_each(|id| drop(store.apply(&call(Request::Grant { id: *id, ttl: 2 }))));
    let mut pass = |store: &Mvcc| {
        (0..4).for_each(|_| timers.tick(500, true, store));
        let wrong = store.leases().find(|(id, lease)| timers.remaining_ms(*id, *lease) != 500);
        same!((wrong, timers.due(true).len()), (None, 0), "after 1.5 s, a wrong timer and the number of expiries");
        Ok(())
    };
    pass(&store)?;
    ids.chunks(LEASE_BATCH_MAX).for_each(|ids| drop(store.apply(&call(Request::Renew(ids.into())))));
    pass(&store)
}

/// Checks the exact number of records that a sweep visits. Nodes that differed in it would reach
/// different states.
fn sweep() -> Check {
    let mut store = raised();
    (0..4095).for_each(|_| drop(store.apply(&txn([put("a", "x")]))));
    for is_left in [false, true] {
        store.apply(&txn([put("a", "x")]));
        let mut compacted = store.clone();
        compacted.leave_revisions_behind(0, 0);
        for command in [Maintenance::Sweep.into(), Maintenance::Trim(1).into(), call(Request::Compact(1))] {
            let mut swept = compacted.clone();
            swept.apply(&command);
            same!(swept.needs_sweep(), is_left, "whether work is left of {} records", store.revision() - 1);
        }
    }
    Ok(())
}
