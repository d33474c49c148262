//! Checks, from both sides, the limits that take thousands of keys, leases or users to reach. The
//! reference store would be too slow for these cases.

use super::requests::{call, call_by, delete, first_token, keys, put, put_leased, txn, write};
use super::{Case, Check, at_level_2, raised};
use paxos_consensus::machine::StateMachine;
use paxos_spec::rules::{ensure, same};
use paxos_store::limits::{
    ANSWER_BYTES_MAX, KEYS_MAX, LEASE_BATCH_MAX, LEASES_MAX, REMEMBERED_MAX, REPLY_BYTES_MAX, USERS_BYTES_MAX,
    USERS_MAX,
};
use paxos_store::{
    Account, Bytes, Call, Caller, Command, Compare, Delete, Error, Expiry, FirstToken, IdempotencyKey, Item, ItemKey,
    KeyRange, Lease, LeaseTimers, Maintenance, Mvcc, Operation, Permission, Position, Range, Read, Record, Relation,
    Reply, Request, Restore, TableItem, Target, Txn, WithLease, Write,
};
use std::sync::Arc;

pub(super) const CASES: [Case; 10] = [
    ("a reply and an answer reach their limits", replies),
    ("more leases are due than one command takes", many_expiries),
    ("a node reports the ages of the most leases", super::timers::large_reports),
    ("a long history is swept", sweeps),
    ("the most users are restored", many_users),
    ("the most leases are granted", many_leases),
    ("a lease and a write reach their most keys", many_keys),
    ("a write reads far into the past of a key", many_versions),
    ("1,025 nodes bring a first token", many_first_tokens),
    ("the most idempotency keys are remembered", many_idempotency_keys),
];

/// Checks that `command` succeeds, or that it fails with `error` and changes nothing. Works on a
/// copy of `store`.
pub(super) fn answers(store: &Mvcc, command: &Command, error: Option<Error>, what: &str) -> Check {
    let mut after = store.clone();
    let Reply::Returned(returned) = after.apply(command) else { return Err(format!("{what} is outdated")) };
    same!(returned.result.as_ref().err(), error.as_ref(), "the refusal of {what}");
    ensure!(error.is_none() || after.changes(store).next().is_none(), "{what} is refused, but changes the machine");
    Ok(())
}

fn replies() -> Check {
    // Each record has 1 MiB. They share their value, so this needs little memory.
    let overhead = Record { key: "k0000".into(), ..Record::default() }.size();
    let mut store = at_level_2();
    let value = Bytes::from(vec![0; (1 << 20) - overhead]);
    let key = |mib: usize| format!("k{mib:04}");
    for mib in 0..ANSWER_BYTES_MAX >> 20 {
        store.apply(&call(Request::Write(Write { value: value.clone(), ..write(&key(mib), "") })));
    }
    store.apply(&txn([put("z", "")]));
    let read = |keys| store.read(&Caller::Anonymous, &Read::Range(Range::of(keys))).result.err();
    let too_large = |bytes| Some(Error::ReplyTooLarge(bytes as u64));
    same!([keys("k", "l"), KeyRange::all()].map(read), [None, too_large(ANSWER_BYTES_MAX)], "the refusals of reads");
    let most = delete("k", &key(REPLY_BYTES_MAX >> 20));
    answers(&store, &txn([most.clone()]), None, "the largest reply")?;
    answers(&store, &txn([most.clone(), put("z", "")]), too_large(REPLY_BYTES_MAX), "a put beyond it")?;
    let read = Operation::Range(Box::new(Range::of(keys("z", ""))));
    answers(&store, &txn([most, read]), too_large(REPLY_BYTES_MAX), "a read beyond it")
}

fn name(number: usize) -> String {
    format!("k{number:06}")
}

/// A key as revision 1 has left it.
fn record(number: usize, lease: i64, ver: u64) -> Record {
    let key = name(number).as_str().into();
    Record { key, value: "x".into(), create_revision: 1, mod_revision: 1, version: 1, lease, ver }
}

/// Adds two leases to the empty `store`: lease 1 with the keys from 1 up to `end`, and lease 2
/// without keys. Inserts snapshot items, which is faster than applying writes.
pub(super) fn leased_keys(mut store: Mvcc, end: usize) -> Mvcc {
    store.apply(&call(Request::Restore(Restore::Leases(vec![(1, 5), (2, 5)]))));
    for number in 1..end {
        let place = ItemKey::Record(Position { revision: 1, index: number as u32 });
        store.put(place, Item::Table(TableItem::Record(Arc::new(record(number, 1, 1)))));
    }
    store
}

fn many_keys() -> Check {
    let mut store = leased_keys(at_level_2(), KEYS_MAX);
    let full = || Some(Error::LeaseFull);
    store.apply(&call(Request::Restore(Restore::Begin { revision: 1, clock: 0 })));
    let leased = |number, lease| put_leased(&name(number), "", lease);
    let written = |number| call(Request::Write(Write { lease: WithLease::Existing(1), ..write(&name(number), "x") }));
    let restored = |numbers: &[usize]| {
        call(Request::Restore(Restore::Records(numbers.iter().map(|number| record(*number, 1, 9)).collect())))
    };
    answers(&store, &txn([leased(0, 1), leased(KEYS_MAX, 1)]), full(), "two puts for the last place")?;
    answers(&store, &restored(&[0, KEYS_MAX]), full(), "two records for the last place")?;
    answers(&store, &txn([leased(1, 1), leased(0, 1)]), None, "a put for the last place")?;
    answers(&store, &restored(&[1, 0]), None, "a record for the last place")?;
    store.apply(&written(0));
    for (number, error) in [(0, None), (KEYS_MAX, full())] {
        for command in [txn([leased(number, 1)]), written(number), restored(&[number])] {
            answers(&store, &command, error.clone(), &format!("key {number} for the full lease"))?;
        }
    }
    answers(&store, &txn([leased(0, 2), leased(KEYS_MAX, 1)]), None, "a key that takes the place of another")?;

    store.apply(&txn([leased(KEYS_MAX, 2)]));
    let count = |first| Operation::Range(Box::new(Range { count_only: true, ..Range::of(keys(first, "l")) }));
    let too_many = || Some(Error::TooManyKeys);
    let all = KeyRange::all();
    answers(&store, &txn([count("k000001")]), None, "a count of the most keys")?;
    let compare = Compare { keys: all.clone(), relation: Relation::Greater, target: Target::Version(0) };
    answers(
        &store,
        &call(Request::Txn(Txn { compares: vec![compare.clone()], ..Txn::default() })),
        too_many(),
        "a compare",
    )?;
    answers(&store, &txn([Operation::Delete(Delete { keys: all, previous: false })]), too_many(), "a deletion")?;
    let refusal = store
        .read(&Caller::Anonymous, &Read::Txn(Txn { compares: vec![compare], ..Txn::of(vec![count("k")]) }))
        .result
        .err();
    same!(refusal, None, "the refusal of a read of all keys");

    let expiries = store.leases().map(|(lease, it)| Expiry { lease, serial: it.serial }).collect();
    let revision = store.revision();
    store.apply(&Maintenance::Expire(expiries).into());
    let found = (store.revision(), store.keys_of(1).len(), store.keys_of(2).len());
    same!(found, (revision + 1, 0, 1), "the revision and the keys of both leases after one command of expiries");
    let batch = store.poll(&Caller::Anonymous, &store.watch(KeyRange::all(), revision + 1), 0);
    same!(batch.map(|batch| batch.events.len()), Ok(KEYS_MAX), "the number of events of the largest revision");
    Ok(())
}

fn many_versions() -> Check {
    // Each range visits the record that it shows, and all later ones.
    const VERSIONS: usize = KEYS_MAX / 100;
    let mut store = at_level_2();
    (0..=VERSIONS).for_each(|_| drop(store.apply(&txn([put("a", "x")]))));
    let reads = |revision| txn(vec![Operation::Range(Box::new(Range { revision, ..Range::of(keys("a", "")) })); 100]);
    answers(&store, &reads(3), None, "reads of the most records")?;
    answers(&store, &reads(2), Some(Error::TooManyKeys), "reads of one revision more")
}

fn sweeps() -> Check {
    let mut store = leased_keys(raised(), 3000);
    store.apply(&call(Request::Revoke(1)));
    store.apply(&Maintenance::Trim(i64::MAX).into());
    ensure!(store.needs_sweep(), "one command visits 6,000 records");
    store.apply(&Maintenance::Sweep.into());
    same!((store.needs_sweep(), store.history_bytes()), (false, 0), "the work and the history after a sweep");

    // The first record of a key links to the lowest position, which may be its own.
    let mut store = raised();
    let lowest = ItemKey::Record(Position::default());
    let item = |mod_revision| Item::Table(TableItem::Record(Arc::new(Record { mod_revision, ..record(0, 0, 1) })));
    store.put(lowest.clone(), item(1));
    ensure!(store == raised(), "a record is put at the position of another revision");
    store.put(lowest.clone(), item(0));
    store.apply(&txn([put("a", "x")]));
    store.apply(&Maintenance::Trim(i64::MAX).into());
    ensure!(store.items(None).any(|(place, _)| place == lowest), "a sweep frees the present record of a key");

    // A write visits twice as many records as it adds, and no more.
    let four = || txn(["a", "b", "c", "d"].map(|key| put(key, "x")));
    for (backlog, is_left) in [(2, false), (3, true)] {
        let mut store = at_level_2();
        for command in [vec![four(); backlog], vec![call(Request::SetHistory(0)), four()]].concat() {
            store.apply(&command);
        }
        same!(store.needs_sweep(), is_left, "whether a sweep is needed after {backlog} writes and one more");
    }
    Ok(())
}

fn many_leases() -> Check {
    let mut store = Mvcc::default();
    store.raise_level(4);
    for id in 1..LEASES_MAX as i64 {
        store.put(ItemKey::Lease(id), Item::Table(TableItem::Lease(Lease { ttl: 5, serial: 0 })));
    }
    let restore = |ids: &[i64]| call(Request::Restore(Restore::Leases(ids.iter().map(|id| (*id, 5)).collect())));
    let grant = call(Request::Grant { id: 0, ttl: 5 });
    answers(&store, &restore(&[-1, -2]), Some(Error::TooManyLeases), "two leases for the last place")?;
    answers(&store, &restore(&[1, -1]), None, "a lease that exists, and the last one")?;
    answers(&store, &grant, None, "the last lease")?;
    store.apply(&grant);
    answers(&store, &grant, Some(Error::TooManyLeases), "one more")?;
    store.raise_level(5);
    answers(&store, &grant, None, "one more at level 5")?;
    answers(&store, &restore(&[-1, -2]), None, "two more restored leases at level 5")
}

fn many_expiries() -> Check {
    let mut store = raised();
    let mut timers = LeaseTimers::default();
    for id in 0..=LEASE_BATCH_MAX as i64 {
        store.apply(&call(Request::Grant { id: id + 1, ttl: 2 }));
    }
    (0..5).for_each(|_| timers.tick(500, true, &store));
    for wanted in [LEASE_BATCH_MAX, 1, 0] {
        let due = timers.due(true);
        same!(due.len(), wanted, "the number of expiries");
        store.apply(&Maintenance::Expire(due).into());
        timers.tick(0, true, &store);
    }
    Ok(())
}

fn many_idempotency_keys() -> Check {
    let mut store = raised();
    let mut is_repeated = |number: usize| {
        let idempotency_key = Some(IdempotencyKey { name: (number as u64, 0), checksum: 0 });
        let call = Call { idempotency_key, ..Call::new(Caller::Anonymous, Request::SetHistory(0)) };
        matches!(store.apply(&call.into()), Reply::Returned(returned) if returned.repeated)
    };
    ensure!(!(0..REMEMBERED_MAX).any(&mut is_repeated), "a new idempotency key is taken for an old one");
    let found = [0, REMEMBERED_MAX, 1, 0].map(is_repeated);
    same!(found, [true, false, true, false], "whether the oldest, a new, the second and the oldest key are known");
    Ok(())
}

fn many_users() -> Check {
    let mut store = raised();
    store.apply(&first_token("one", false));
    let restore = |all: Vec<Vec<Permission>>| {
        let account = |(n, permissions)| Account { name: format!("{n:04}").into(), permissions, tokens: vec![] };
        let accounts = all.into_iter().enumerate().map(account).collect();
        call_by("r", Request::Restore(Restore::Users { accounts, enforced: false, secret: "".into() }))
    };
    // Each user has 12 bytes and each permission 7 beside its prefix. The administrator has 22.
    let read = |bytes: usize| Permission::Read("p".repeat(bytes - 7).into());
    for (beyond, error) in [(0, None), (1, Some(Error::InvalidUser))] {
        answers(&store, &restore(vec![vec![]; USERS_MAX - 1 + beyond]), error.clone(), "the most users")?;
        let mut all = vec![[vec![read(512); 63], vec![read(500)]].concat(); USERS_BYTES_MAX >> 15];
        all[0][0] = read(512 - 22 + beyond);
        answers(&store, &restore(all), error, "the largest users")?;
    }
    Ok(())
}

/// A token counts once, as long as its node is among the last 1,024 that have brought one.
fn many_first_tokens() -> Check {
    let mut store = raised();
    let mut counts = |node| {
        let number = "1".into();
        let name = "root".into();
        let hash = "r".into();
        let secret = "s".into();
        let version = store.users().version();
        store.apply(&Maintenance::FirstToken(FirstToken { node, number, name, hash, secret, enforce: false }).into());
        store.users().version() > version
    };
    ensure!((0..1024).all(&mut counts), "the first token of a node does not count");
    let found = [0, 1024, 1, 0].map(counts);
    same!(found, [false, true, false, true], "whether the oldest, a new, the second and the oldest token count");
    Ok(())
}
