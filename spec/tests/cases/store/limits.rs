//! Fixed cases for what no short sequence of small commands reaches: the limits of a request, long
//! and extreme values, and unusual keys.

use super::reference::has;
use super::requests::{
    call, call_by, change, delete, first_token, get, if_exists, keys, nest, put, put_leased, set_user, txn, write,
};
use super::{Case, Check, Pair, Questions, brief, snapshot};
use paxos_consensus::kv::{Entry, FLOOR_MAX, Kv, VERSION_MAX};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::durable::Durable;
use paxos_spec::rules::{ensure, same};
use paxos_store::limits::{
    self, DEPTH_MAX, JUMP_MAX, KEY_BYTES_MAX, LEASE_BATCH_MAX, OPERATIONS_IN_ALL_MAX, OPERATIONS_MAX, PERMISSIONS_MAX,
    REMEMBERED_BYTES_MAX, REQUEST_BYTES_MAX, RESTORE_BATCH_MAX, TTL_MAX, USERS_MAX,
};
use paxos_store::migration::FEATURE_LEVEL_2;
use paxos_store::{
    Account, Bytes, Call, Caller, Command, Error, Expiry, FirstToken, IdempotencyKey, ItemKey, KeyRange, Maintenance,
    Mvcc, NEWEST_LEVEL, Operation, Permission, Put, Range, Read, Record, Reply, Request, Restore, RevisionBumpOptions,
    Target, TokenChange, Txn, UserChange, Versions, WithLease, Write,
};

/// The quick ones come first, since the first failure ends the test.
pub(super) const CASES: [Case; 25] = [
    ("a restore begins at the clock, unless that is wrong", revision_jumps),
    ("the short clock keeps revisions to 14 digits", short_revision_jumps),
    ("a compaction leaves the history of its own revision", compacted_revision),
    ("commands with values need credit", commands_that_add_data),
    ("a backup disagrees with the store", backup_conflicts),
    ("the limits are those of feature level 2", limit_values),
    ("replies reach the size that is remembered", remembered_replies),
    ("the history reaches its limit", history),
    ("a watch of a quiet key has a small budget", quiet_watch),
    ("one transaction puts a key and deletes it", put_and_deleted),
    ("watches of many ranges wait", super::waiting::ranges),
    ("a lease waits for a sign of a quorum", super::timers::silences),
    ("a node misses time, reports, and answers reports", super::timers::thresholds),
    ("clients have taken the IDs that the store would choose", taken_ids),
    ("requests are built and encoded", request_constructors),
    ("a lease has keys of several prefixes", leased_prefixes),
    ("prefixes end in the lowest and the highest byte", prefixes),
    ("permissions are read and written", permissions),
    ("a restored key has a very high version", high_versions),
    ("a write is repeated after all users were removed", removed_users),
    ("users reach their limits", users),
    ("all texts are long, and all numbers extreme", long_values),
    ("transactions reach their limits", transactions),
    ("the parts of a restore reach their limits", restores),
    ("keys and requests reach their limits", sizes),
];

/// Checks the values of the limits. Nodes that differed in one of them would apply an entry
/// differently.
fn limit_values() -> Check {
    same!([KEY_BYTES_MAX, REQUEST_BYTES_MAX], [128 << 10, 1536 << 10], "the bytes of a key and a request");
    same!([limits::REPLY_BYTES_MAX, limits::ANSWER_BYTES_MAX], [4 << 20, 2 << 30], "the bytes of replies");
    same!([OPERATIONS_MAX, OPERATIONS_IN_ALL_MAX, DEPTH_MAX], [128, 2048, 16], "the limits of a transaction");
    same!([limits::KEYS_MAX, limits::LEASES_MAX], [125_000, 100_000], "the most keys and leases");
    same!([LEASE_BATCH_MAX, RESTORE_BATCH_MAX], [1024, 4096], "the largest batches");
    same!([limits::TTL_MIN, TTL_MAX, JUMP_MAX], [2, 9_000_000_000, 1 << 52], "the TTLs and the highest jump");
    same!([limits::REMEMBERED_MAX, REMEMBERED_BYTES_MAX], [65_536, 1024], "what is remembered");
    same!([USERS_MAX, PERMISSIONS_MAX, limits::USERS_BYTES_MAX], [1000, 64, 1 << 20], "the limits of users");
    same!(limits::HISTORY_BYTES, 64 << 20, "the history of a new store");
    Ok(())
}

/// Applies `commands` to new stores, and compares them after each.
pub(super) fn script(commands: &[Command], questions: &Questions) -> Result<Pair, String> {
    script_at(NEWEST_LEVEL, commands, questions)
}

fn script_at(level: u32, commands: &[Command], questions: &Questions) -> Result<Pair, String> {
    let mut pair = Pair::raised_to(level, &Kv::default())?;
    for command in commands {
        let before = pair.clone();
        snapshot::check_round_trip(command, Mvcc::size(command))?;
        let result = pair.apply(command).and_then(|_| pair.inspect(&before, questions));
        result.map_err(|why| format!("{}: {why}", brief(command)))?;
    }
    Ok(pair)
}

/// At feature level 2, both stores take the command of size `most`, and refuse the next larger one
/// with `error`.
fn limit(most: usize, error: Error, command: impl Fn(usize) -> Command) -> Check {
    let mut pair = Pair::raised_to(FEATURE_LEVEL_2, &Kv::default())?;
    pair.apply(&first_token("one", false))?;
    for (size, wanted) in [(most + 1, Some(error)), (most, None)] {
        let command = command(size);
        let reply = pair.apply(&command).map_err(|why| format!("at a size of {size}: {why}"))?;
        let found = if let Reply::Returned(returned) = reply { returned.result.clone().err() } else { None };
        same!(found, wanted, "at a size of {size}, the refusal of {:.300}", brief(&command));
    }
    Ok(())
}

fn text(bytes: usize) -> String {
    "x".repeat(bytes)
}

fn transactions() -> Check {
    let reads = |count| vec![get(keys("a", ""), 0); count];
    let compares = |count| vec![if_exists("a", vec![], vec![]).compares; count].concat();
    let too_many = |most, txn: &dyn Fn(usize) -> Txn| {
        limit(most, Error::TooManyOperations, |count| call(Request::Txn(txn(count))))
    };
    too_many(OPERATIONS_MAX, &|count| Txn::of(reads(count)))?;
    too_many(OPERATIONS_MAX, &|count| if_exists("a", vec![], reads(count)))?;
    too_many(OPERATIONS_MAX, &|count| Txn { compares: compares(count), ..Txn::of(reads(2)) })?;
    too_many(OPERATIONS_MAX - 2, &|count| Txn::of(vec![put("a", ""), nest(reads(count))]))?;
    too_many(OPERATIONS_IN_ALL_MAX, &|count| Txn {
        compares: compares(count - 31 * 66),
        ..Txn::of(vec![nest(reads(65)); 31])
    })?;
    limit(DEPTH_MAX, Error::TooDeep, |depth| txn([(1..depth).fold(put("a", ""), |inner, _| nest([inner]))]))
}

fn sizes() -> Check {
    let compare = |key: &str| if_exists(key, vec![], vec![]);
    limit(KEY_BYTES_MAX, Error::KeyTooLong, |bytes| call(Request::Write(write(&text(bytes), "x"))))?;
    limit(KEY_BYTES_MAX, Error::KeyTooLong, |bytes| call(Request::Txn(compare(&text(bytes)))))?;
    limit(KEY_BYTES_MAX, Error::KeyTooLong, |bytes| txn([put(&text(bytes), "")]))?;
    limit(KEY_BYTES_MAX, Error::KeyTooLong, |bytes| txn([delete(&text(bytes), "")]))?;
    limit(KEY_BYTES_MAX, Error::KeyTooLong, |bytes| txn([get(keys(&text(bytes), ""), 0)]))?;
    limit(LEASE_BATCH_MAX, Error::RequestTooLarge, |count| call(Request::Renew(vec![i64::MIN; count])))?;
    // A call has 96 bytes, an operation 80, and a range 8 beside its keys.
    limit(REQUEST_BYTES_MAX, Error::RequestTooLarge, |bytes| txn([put("a", &text(bytes - 96 - 80 - 1))]))?;
    // The numbers of a record don't count. Its lease does not exist, so it is left out.
    let record = |bytes| Record {
        key: "a".into(),
        value: vec![0; bytes - 96 - 1].into(),
        create_revision: 1,
        mod_revision: 1,
        version: 1,
        lease: 7,
        ver: 1,
    };
    limit(REQUEST_BYTES_MAX, Error::RequestTooLarge, |bytes| {
        call(Request::Restore(Restore::Records(vec![record(bytes)])))
    })?;
    let pair = Pair::raised_to(FEATURE_LEVEL_2, &Kv::default())?;
    for beyond in [0, 1] {
        let key = text(KEY_BYTES_MAX + beyond);
        let range = |bytes| keys("a", &text(bytes + beyond - 8 - 1));
        for (read, error) in [
            (Read::Get(key.as_str().into()), Error::KeyTooLong),
            (Read::Range(Range::of(keys(&key, ""))), Error::KeyTooLong),
            (Read::Range(Range::of(range(REQUEST_BYTES_MAX))), Error::RequestTooLarge),
            (Read::Txn(Txn::of(vec![get(range(REQUEST_BYTES_MAX - 80), 0)])), Error::RequestTooLarge),
        ] {
            pair.compare_read(&Caller::Anonymous, &read)?;
            let found = pair.machine.read(&Caller::Anonymous, &read).result.err();
            same!(found, (beyond > 0).then_some(error), "the refusal of {}", brief(&read));
        }
    }
    Ok(())
}

fn part(part: Restore) -> Command {
    call_by("r", Request::Restore(part))
}

/// A key of a backup.
fn record(key: &str, lease: i64) -> Record {
    Record { key: key.into(), value: "x".into(), create_revision: 1, mod_revision: 1, version: 1, lease, ver: 1 }
}

fn account(name: &str, tokens: Vec<String>) -> Account {
    let tokens = tokens.into_iter().map(Into::into).collect();
    Account { name: name.into(), permissions: vec![Permission::Admin], tokens }
}

fn accounts(accounts: Vec<Account>, secret: &str) -> Command {
    part(Restore::Users { accounts, enforced: false, secret: secret.into() })
}

fn restores() -> Check {
    let entry = |key: &str, ver| Entry { key: key.into(), val: "x".into(), ver };
    let too_large = |most, part: &dyn Fn(usize) -> Command| limit(most, Error::RequestTooLarge, part);
    too_large(LEASE_BATCH_MAX, &|count| part(Restore::Leases(vec![(1, 5); count])))?;
    too_large(RESTORE_BATCH_MAX, &|count| part(Restore::Entries(vec![entry("a", 1); count])))?;
    let numbered = |count| (0..count).map(|number: usize| record(&number.to_string(), 7)).collect();
    too_large(RESTORE_BATCH_MAX, &|count| part(Restore::Records(numbered(count))))?;
    too_large(USERS_MAX, &|count| accounts(vec![account("u", vec![]); count], ""))?;

    // The last of two is the one that may be wrong. The lease of a record does not exist.
    let invalid = |most: u64, of: &dyn Fn(u64) -> Restore| {
        limit(1, Error::InvalidBackup, |size| part(of(most + size as u64 - 1)))
    };
    let records = |last| Restore::Records(vec![record("a", 7), last]);
    invalid((JUMP_MAX - (1 << 30)) as u64, &|revision| Restore::Begin { revision: revision as i64, clock: 0 })?;
    invalid(TTL_MAX as u64, &|ttl| Restore::Leases(vec![(1, 5), (2, ttl as i64)]))?;
    invalid(VERSION_MAX, &|ver| Restore::Entries(vec![entry("a", 1), entry("b", ver)]))?;
    invalid(KEY_BYTES_MAX as u64, &|bytes| Restore::Entries(vec![entry(&text(bytes as usize), 1)]))?;
    invalid(VERSION_MAX, &|ver| records(Record { ver, ..record("b", 7) }))?;
    invalid(1, &|revision| records(Record { create_revision: revision as i64, ..record("b", 7) }))?;
    let deleted = Record { key: "b".into(), ver: 1, ..Record::default() };
    let mut commands = vec![part(Restore::Begin { revision: 1, clock: 0 })];
    for last in [
        Record { value: "x".into(), ..deleted.clone() },
        Record { lease: 7, ..deleted },
        Record { version: -1, ..record("b", 0) },
        Record { create_revision: 0, ..record("b", 0) },
        Record { ver: 0, ..record("b", 0) },
        record("", 0),
        // The restore begins at this revision.
        Record { mod_revision: (1 << 30) + 1, ..record("b", 0) },
        Record { mod_revision: 1 << 30, ..record("b", 0) },
    ] {
        commands.push(part(records(last)));
    }
    // After the end of a restore, nobody can bring the first users.
    commands.extend([accounts(vec![], ""), accounts(vec![account("root", vec![text(1)])], "")]);
    // The floor reaches its limit, and the tombstone beyond it stays.
    for (key, ver) in [("c", FLOOR_MAX), ("d", FLOOR_MAX + 1)] {
        commands.push(call(Request::Write(Write { ver: Some(ver), ..write(key, "") })));
    }
    commands.push(Command::Collect { keep: 0 });
    script(&commands, &Questions::default()).map(drop)
}

fn revision_jumps() -> Check {
    let set = 1 << 50;
    let gap = 1 << 30;
    for (level, revision, clock, wanted) in [
        (3, set, set + 1, set + 1),
        (3, set + 1, set + 1, set + 1 + gap),
        (3, set - 1, set, set - 1 + gap),
        (2, set, set + 1, set + gap),
    ] {
        for level in level..=if level == 3 { NEWEST_LEVEL } else { level } {
            let mut store = Mvcc::default();
            store.raise_level(level);
            store.apply(&part(Restore::Begin { revision, clock }));
            same!(store.revision(), wanted, "the revision after {revision} at level {level}, at the time {clock}");
        }
    }
    // Only a wrong clock needs the cluster's ID, which is 5, to keep the IDs of leases apart.
    for (clock, wanted) in [(set, set), (0, 1 + gap + 5)] {
        let mut recovered = Durable::<Mvcc>::default();
        recovered.snapshot.machine.raise_level(NEWEST_LEVEL);
        Mvcc::prepare_new_cluster(&mut recovered, 5, &[], RevisionBumpOptions::default(), clock);
        same!(recovered.snapshot.machine.last_serial(), wanted as u64, "the serial number at the time {clock}");
    }
    Ok(())
}

fn short_revision_jumps() -> Check {
    let now = 6_000_000_000_000;
    let gap = 1 << 30;
    let end = 10_i64.pow(14);
    // The last microsecond of a tick.
    let time_of = |tick: i64| 1_735_689_600_000_000 + 10 * tick + 9;
    let long = time_of(0);
    same!(RevisionBumpOptions::backup_revision_max(), JUMP_MAX - gap, "the highest floor");
    for (known, floor, tick, wanted) in [
        (gap, 0, now, now),
        (now - 1, 0, now, now),
        (now, 0, now, now + 2 * gap),
        (now + gap + 5, 0, now, now + 3 * gap),
        (now + gap + 5, 0, now + 1, now + 3 * gap + 1),
        // Before the epoch, a part of a tick rounds up.
        (gap, 0, -now, (now / gap + 3) * gap - now + 1),
        (gap, now, now, now + 2 * gap),
        (gap, 0, end - 1, end - 1),
        (gap, 0, end, time_of(end)),
        (long, 0, now, time_of(now)),
        (gap, long, now, time_of(now)),
    ] {
        for level in FEATURE_LEVEL_2..=NEWEST_LEVEL {
            let jump = RevisionBumpOptions { prefers_14_digits: true, floor };
            let mut restored = Mvcc::default();
            restored.raise_level(level);
            let mut recovered = Durable::<Mvcc>::default();
            recovered.snapshot.machine = restored.clone();
            recovered.snapshot.machine.leave_revisions_behind(0, known);
            Mvcc::prepare_new_cluster(&mut recovered, 1, &[], jump, time_of(tick));
            let begin = jump.restore_begin_revision_and_clock(known, time_of(tick));
            restored.apply(&part(Restore::Begin { revision: begin.revision, clock: begin.clock }));
            let found = [restored.revision(), recovered.snapshot.machine.revision()];
            same!(found, [wanted; 2], "the revisions after {known} and {floor} at level {level}, at the tick {tick}");
        }
    }
    Ok(())
}

fn compacted_revision() -> Check {
    let mut store = Mvcc::default();
    store.raise_level(NEWEST_LEVEL);
    store.apply(&txn([put("a", "1"), put("b", "22")]));
    store.apply(&txn([delete("a", ""), put("b", "333")]));
    let left = store.history_bytes();
    store.apply(&txn([put("b", "4444")]));
    same!(store.unreadable_bytes_at_compacted_revision(), 0, "the bytes before any compaction");
    store.apply(&call(Request::Compact(3)));
    same!(store.client_compacted_revision(), 3, "the revision that the client has compacted to");
    same!(store.unreadable_bytes_at_compacted_revision(), left, "the bytes of the compacted revision");
    Ok(())
}

fn commands_that_add_data() -> Check {
    let legacy = |vals: &[&str]| {
        let puts = vals.iter().map(|val| paxos_consensus::kv::Put { key: "k".into(), val: (*val).into(), ver: None });
        Command::Write { puts: puts.collect(), atomic: false }
    };
    let with_value = [legacy(&["", "v"]), call(Request::Write(write("k", "v")))];
    let without =
        [legacy(&[""]), call(Request::Renew(vec![1])), Command::Collect { keep: 0 }, Maintenance::Sweep.into()];
    same!(with_value.each_ref().map(Mvcc::adds_data), [true; 2], "whether {with_value:?} add data");
    same!(without.each_ref().map(Mvcc::adds_data), [false; 4], "whether {without:?} add data");
    Ok(())
}

/// Level 2 serves clients during a restore, so the raise to level 3 must not shut them out.
fn restore_before_the_raise() -> Check {
    let mut store = Mvcc::default();
    let served = [2, 3, 3].map(|level| {
        store.raise_level(level);
        let before = store.check_no_unfinished_restore().is_ok();
        store.apply(&part(Restore::Begin { revision: 1, clock: 0 }));
        [before, store.check_no_unfinished_restore().is_ok()]
    });
    let is_right = served == [[true, true], [true, false], [false, false]];
    if is_right { Ok(()) } else { Err(format!("clients are served before and after a restore begins: {served:?}")) }
}

fn backup_conflicts() -> Check {
    restore_before_the_raise()?;
    let records = |record| part(Restore::Records(vec![record]));
    let healthy = Account { permissions: vec![Permission::Health], ..account("u", vec![text(1)]) };
    let commands = [
        part(Restore::Begin { revision: 1, clock: 0 }),
        part(Restore::Leases(vec![(1, 5)])),
        // No client is served, and no lease ends. The operator goes on.
        call(Request::Write(write("a", "other"))),
        Maintenance::Expire(vec![Expiry { lease: 1, serial: (1 << 30) + 2 }]).into(),
        call(Request::SetHistory(1 << 20)),
        part(Restore::Entries(vec![Entry { key: "a".into(), val: "other".into(), ver: 1 }])),
        part(Restore::Entries(vec![Entry { key: "b".into(), val: "".into(), ver: 1 }])),
        records(record("a", 1)),
        records(Record { value: "".into(), ..record("b", 0) }),
        accounts(vec![healthy], ""),
        accounts(vec![account("certified", vec![])], ""),
        first_token("one", false),
        accounts(vec![account("root", vec![text(1)])], ""),
        part(Restore::Users { accounts: vec![], enforced: true, secret: "".into() }),
    ];
    script(&commands, &Questions { ranges: vec![keys("a", ""), KeyRange::all()], ..Questions::default() }).map(drop)
}

/// Only a restore brings a version that would take billions of writes. The highest one stays.
fn high_versions() -> Check {
    let mut commands = vec![part(Restore::Begin { revision: 1, clock: 0 })];
    for (key, version) in [("a", i64::from(u32::MAX)), ("b", i64::MAX - 1)] {
        commands.push(part(Restore::Records(vec![Record { version, ..record(key, 0) }])));
    }
    commands.push(super::requests::end_of_restore());
    for key in ["a", "a", "b", "b"] {
        commands.push(call(Request::Txn(if_exists(key, vec![put(key, "y")], vec![]))));
    }
    let machine = script(&commands, &Questions::default())?.machine;
    let versions = ["a", "b"].map(|key| machine.get(&Bytes::from(key)).version);
    same!(versions, [(1 << 32) + 1, i64::MAX], "the versions after two more writes");
    Ok(())
}

/// The store keeps the removed accounts, so that it still recognises their retried writes.
fn removed_users() -> Check {
    let user = set_user("u", &["health", "read:a", "write:b"], TokenChange::Replace("t".into()));
    let first_attempt = Call::new(Caller::Token("t".into()), Request::Write(write("b", "x")));
    let idempotency_key = Some(IdempotencyKey { name: (1, 2), checksum: 3 });
    let retried = Command::from(Call { idempotency_key, ..first_attempt });
    let commands = [
        first_token("one", true),
        call_by("r", user),
        retried.clone(),
        call_by("r", change(UserChange::RemoveAll)),
        retried,
    ];
    let machine = script(&commands, &Questions::default())?.machine;
    same!(machine.get(&Bytes::from("b")).version, 1, "the number of times that the write was applied");
    Ok(())
}

fn token(node: u64, number: &str, name: &str, hash: &str, secret: &str) -> Command {
    let number = number.into();
    let name = name.into();
    let hash = hash.into();
    let secret = secret.into();
    Maintenance::FirstToken(FirstToken { node, number, name, hash, secret, enforce: false }).into()
}

fn users() -> Check {
    let user = |name: &str, permissions: &[&str]| call_by("r", set_user(name, permissions, TokenChange::None));
    let invalid = |most, command: &dyn Fn(usize) -> Command| limit(most, Error::InvalidUser, command);
    invalid(64, &|bytes| user(&text(bytes), &["health"]))?;
    invalid(PERMISSIONS_MAX, &|count| user("u", &vec!["health"; count]))?;
    invalid(64, &|bytes| accounts(vec![account("u", vec![text(1), text(bytes)])], ""))?;
    invalid(2, &|count| accounts(vec![account("u", (1..=count).map(text).collect())], ""))?;
    invalid(64, &|bytes| token(2, &text(bytes), "root", "r", ""))?;
    invalid(511, &|bytes| {
        let permissions = Some(vec![Permission::Health, Permission::Write(text(bytes).into())]);
        call_by("r", change(UserChange::Set { name: "u".into(), permissions, token: TokenChange::None }))
    })?;
    // Each node's token counts once, and a user who becomes an administrator keeps the rest.
    let commands = [
        token(1, "one", "root", "r", &text(65)),
        token(1, "one", "root", "r", &text(64)),
        user("", &["health"]),
        user("u\n", &["health"]),
        user("u", &["health"]),
        token(2, "one", "u", "t", "other"),
        token(1, "one", "root", "r2", ""),
        token(1, "two", "root", "r3", ""),
        token(1, "one", "root", "r4", ""),
    ];
    script(&commands, &Questions::default()).map(drop)
}

fn keyed(number: u64, request: Request) -> Command {
    let idempotency_key = Some(IdempotencyKey { name: (u64::MAX, u64::MAX - number), checksum: u32::MAX });
    Call { idempotency_key, attempt: u64::MAX, ..Call::new(Caller::Token("r".into()), request) }.into()
}

fn remembered_replies() -> Check {
    for beyond in [0, 1] {
        // A response has 24 bytes, that of an operation 80, and a record 56 beside its texts.
        let value = text(REMEMBERED_BYTES_MAX - 24 - 80 - 56 - 1 + beyond);
        let replace = keyed(1, Request::Txn(if_exists("b", vec![], vec![put("a", "")])));
        let renew = keyed(2, Request::Renew(vec![1; (REMEMBERED_BYTES_MAX - 24) / 16 + beyond]));
        script(&[txn([put("a", &value)]), replace.clone(), replace, renew.clone(), renew], &Questions::default())?;
    }
    // The key and the value of a write come with its repetition.
    let long = text(2 * REMEMBERED_BYTES_MAX);
    let pair = script(&vec![keyed(1, Request::Write(write(&long, &long))); 2], &Questions::default())?;
    let mut kept = pair.machine.items(None).filter(|(place, _)| matches!(place, ItemKey::Remembered(_)));
    kept.try_for_each(|item| snapshot::check_round_trip(&item, REMEMBERED_BYTES_MAX))
}

/// The work of a poll is bounded, also if it finds nothing.
fn quiet_watch() -> Check {
    let machine = script(&vec![txn([put("a", "x")]); 12], &Questions::default())?.machine;
    let batch = machine.poll(&Caller::Anonymous, &machine.watch(keys("b", "c"), 1), 100);
    ensure!(batch.is_ok_and(|batch| batch.progress.is_none()), "a budget of 100 bytes lasts for 12 records");
    let batch = machine.poll(&Caller::Anonymous, &machine.watch(keys("b", ""), 1), 100);
    ensure!(batch.is_ok_and(|batch| batch.progress.is_some()), "a watch of one key visits the records of others");
    let mut busy = super::raised();
    for count in 1..300 {
        busy.apply(&txn([put("a", "x"), put("b", "x")]));
        let batch = busy.poll(&Caller::Anonymous, &busy.watch(keys("a", ""), 1), usize::MAX);
        let versions = Vec::from_iter(batch.into_iter().flat_map(|it| it.events).map(|it| it.record.version));
        same!(versions, Vec::from_iter(1..=count), "the events of a key with {count} records");
    }
    let mut cursor = machine.watch(keys("a", ""), 1);
    cursor.wants_previous = false;
    let events = machine.poll(&Caller::Anonymous, &cursor, usize::MAX).into_iter().flat_map(|batch| batch.events);
    same!(Vec::from_iter(events.map(|event| event.previous)), vec![None; 12], "previous records that nobody wants");
    Ok(())
}

fn put_and_deleted() -> Check {
    let all = || delete("a", "\0");
    let both = txn([put("b", "y"), all(), put("c", "y")]);
    let machine = script(&[txn([put("c", "x")]), both, call(Request::Compact(3))], &Questions::default())?.machine;
    let batch = machine.poll(&Caller::Anonymous, &machine.watch(KeyRange::all(), 3), usize::MAX);
    let events = batch.iter().flat_map(|batch| &batch.events).map(|it| (it.record.key.clone(), it.record.exists()));
    let wanted = [("b", false), ("c", false), ("c", true)].map(|(key, exists)| (Bytes::from(key), exists));
    same!(Vec::from_iter(events), wanted, "the events of the compacted revision");
    Ok(())
}

fn taken_ids() -> Check {
    let grant = |id| call(Request::Grant { id, ttl: 5 });
    let chosen = script(&[grant(0)], &Questions::default())?.machine.leases().map(|(id, _)| id).sum::<i64>();
    ensure!(chosen > 1 << 32, "the store chooses the ID {chosen}, which a person may choose, too");
    script(&[chosen + 2, chosen + 3, chosen + 4, 0, 0].map(grant), &Questions::default()).map(drop)
}

/// Checks the constructors of requests, and the JSON of bytes. Both stores receive the same
/// requests, so comparing them would not reveal a wrongly built request.
fn request_constructors() -> Check {
    same!(Range::of(keys("a", "b")).keys, keys("a", "b"), "the keys of a range");
    same!(Txn::of(vec![put("a", "x")]).success, [put("a", "x")], "the operations of a transaction");
    let json = serde_json::to_string(&[Bytes::from("é"), Bytes::from(vec![255])]).unwrap_or_default();
    same!(json, r#"["é",[255]]"#, "the JSON of a text and of other bytes");
    Ok(())
}

fn history() -> Check {
    // A record of two bytes weighs 186.
    for most in [185, 186] {
        let [a, b] = ["a", "b"].map(|key| txn([put(key, "x")]));
        let commands = [call(Request::SetHistory(most)), a.clone(), a, b, Maintenance::Sweep.into()];
        for level in FEATURE_LEVEL_2..=NEWEST_LEVEL {
            script_at(level, &commands, &Questions::default())?;
        }
    }
    Ok(())
}

/// No size may be below what a message takes, whichever part of it is large.
fn long_values() -> Check {
    let long = text(300);
    let lease = i64::MIN;
    let [name, hash, number, secret] = ["n", "h", "1", "s"].map(|letter| letter.repeat(64));
    let mut compare = if_exists(&long, vec![], vec![nest([get(keys("a", &long), 0), delete("y", &"z".repeat(300))])]);
    compare.compares[0].target = Target::Value(long.as_str().into());
    let listed = |count| Some(Versions::Listed(vec![u64::MAX; count]));
    let denied = |caller| Command::from(Call { attempt: 1, ..Call::new(caller, Request::Txn(compare.clone())) });
    let mut commands = vec![
        part(Restore::Begin { revision: 0, clock: i64::MAX }),
        part(Restore::Leases((0..30).map(|n| (lease + n, TTL_MAX)).collect())),
        super::requests::end_of_restore(),
        keyed(1, Request::Renew(vec![lease; 60])),
        keyed(2, Request::Write(Write { lease: WithLease::Existing(lease), ..write(&long, &long) })),
        keyed(3, Request::Write(Write { one_of: listed(30), none_of: listed(50), ..write(&long, "") })),
        keyed(4, Request::Txn(compare.clone())),
        keyed(5, Request::Txn(Txn::of(vec![put_leased(&long, "", lease)]))),
        Maintenance::Expire(vec![Expiry { lease, serial: u64::MAX }; 30]).into(),
        Maintenance::Forget(u64::MAX).into(),
        Maintenance::Trim(i64::MIN).into(),
        txn([delete(&long, "")]),
    ];
    commands.extend((0..9).map(|n| token(u64::MAX - 1 - n, &number, &format!("{n}{name:.63}"), &hash, &secret)));
    commands.extend([
        first_token("one", true),
        call_by("r", set_user(&name, &[&format!("read:y{long}")], TokenChange::None)),
        denied(Caller::Certificate(name.as_str().into())),
        denied(Caller::Token(long.as_str().into())),
        call_by("r", change(UserChange::Remove(long.as_str().into()))),
        call_by("r", change(UserChange::RemoveAll)),
    ]);
    let reads = vec![Read::Lease { id: lease, keys: true }, Read::Txn(Txn::of(vec![nest([get(keys(&long, ""), 0)])]))];
    script(&commands, &Questions { reads, ..Questions::default() }).map(drop)
}

/// The machine looks at only one key for each prefix. The next key may be just beyond the prefix.
fn leased_prefixes() -> Check {
    let user = set_user("u", &["write:a", "read:b", "write:c", "write:é"], TokenChange::Replace("t".into()));
    let mut commands = vec![call(Request::Grant { id: 1, ttl: 5 }), first_token("one", true), call_by("r", user)];
    for key in ["a", "ab", "c", "cz", "éé", "b", "d"] {
        commands.push(call_by("r", Request::Txn(Txn::of(vec![put_leased(key, "x", 1)]))));
        commands.push(call_by("t", Request::Renew(vec![1])));
    }
    let callers = vec![Caller::Token("t".into())];
    let reads = vec![Read::Lease { id: 1, keys: true }];
    script(&commands, &Questions { callers, reads, ranges: vec![] }).map(drop)
}

fn prefixes() -> Check {
    let longer = |all: &[Vec<u8>]| -> Vec<Vec<u8>> {
        let longer = all.iter().flat_map(|key| [0, 1, 254, 255].map(|byte| [&key[..], &[byte]].concat()));
        [Vec::new()].into_iter().chain(longer).collect()
    };
    let short = longer(&longer(&[Vec::new()]));
    let all = Vec::from_iter(longer(&short).into_iter().skip(1).map(Bytes::from));
    for prefix in &short {
        let range = KeyRange::prefix(prefix);
        for key in &all {
            let wanted = key.starts_with(prefix);
            same!([has(&range, key), range.contains(key)], [wanted; 2], "whether {range:?} has {key:?}");
        }
        for other in &short {
            let wanted = prefix.starts_with(other);
            same!(range.is_within(other), wanted, "whether {range:?} is within the prefix {other:?}");
        }
    }
    let put = Operation::Put(Put { key: all[3].clone(), value: all[3].clone(), ..Put::default() });
    script(&[txn([put])], &Questions::default()).map(drop)
}

fn permissions() -> Check {
    let longest = text(511);
    let too_long = text(512);
    for (text, wanted) in [
        ("admin".to_owned(), Some(Permission::Admin)),
        ("health".into(), Some(Permission::Health)),
        ("read:".into(), Some(Permission::Read("".into()))),
        ("write:a:b".into(), Some(Permission::Write("a:b".into()))),
        (format!("read:{longest}"), Some(Permission::Read(longest.as_str().into()))),
        (format!("read:{too_long}"), None),
        (format!("write:{too_long}"), None),
        ("read".into(), None),
        ("admin:".into(), None),
        (String::new(), None),
    ] {
        same!(text.parse::<Permission>().ok(), wanted, "the permission `{text}`");
        ensure!(wanted.is_none_or(|it| it.to_string() == text), "the permission `{text}` is formatted differently");
    }
    Ok(())
}
