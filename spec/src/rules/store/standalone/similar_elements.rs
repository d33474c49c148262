//! Scopes with three elements in a list, or with two nearly equal ones. Some bugs affect neither
//! the first nor the last element of a list, or confuse names and numbers that differ only in part.

use super::requests::{
    call, call_by, change, delete, first_token, get, if_exists, keys, legacy_write, nest, put, put_leased, set_user,
    txn, write,
};
use super::search::{Distances, Search};
use super::{Found, Questions};
use crate::rules::scopes::sequences::lists;
use paxos_store::{
    Account, Call, Caller, Command, Compare, Expiry, FirstToken, IdempotencyKey, KeyRange, LeaseId, Maintenance,
    Operation, Permission, Read, Relation, Request, Restore, Target, TokenChange, Txn, UserChange, Versions, WithLease,
    Write,
};

const KEYS: [&str; 3] = ["a", "b", "c"];
/// Lease IDs that would collide if the sign were dropped, or if they were truncated to 32 bits.
const LEASES: [LeaseId; 3] = [1, -1, (1 << 32) + 1];

/// Raises the revision and the serial numbers, as a restore does.
fn jump_to(number: i64) -> Command {
    call(Request::Restore(Restore::Begin { revision: 0, clock: number }))
}

fn nested(txn: Txn) -> Operation {
    Operation::Txn(Box::new(txn))
}

pub(super) fn compares(is_short: bool) -> Found {
    let compare = |key, end, relation, target| Compare { keys: keys(key, end), relation, target };
    let mut compares = KEYS.map(|key| compare(key, "", Relation::Greater, Target::Version(0))).to_vec();
    compares.extend([
        compare("a", "", Relation::Less, Target::Version(2)),
        compare("a", "", Relation::Equal, Target::Mod(2)),
        compare("a", "d", Relation::NotEqual, Target::Mod(2)),
    ]);
    let mut all = Vec::from_iter(lists(&compares, 3).into_iter().map(|compares| Txn { compares, ..Txn::default() }));
    let reads = all.iter().map(|txn| Read::Txn(Txn::of(vec![nested(txn.clone())]))).collect();
    let mut operations = KEYS.map(|key| nested(if_exists(key, vec![get(keys(key, ""), 0)], vec![]))).to_vec();
    operations.extend([put("a", "y"), put("c", "y"), delete("b", "d"), get(KeyRange::all(), 0)]);
    all.extend(lists(&operations, 3).into_iter().map(|list| if_exists("b", list.clone(), list)));
    let mut last = Vec::from_iter(all.into_iter().map(|txn| call(Request::Txn(txn))));
    for listed in lists(&[1, 2, (1 << 32) + 1], 3).into_iter().map(|list| Some(Versions::Listed(list))) {
        for (one_of, none_of) in [(listed.clone(), None), (Some(Versions::Any), listed)] {
            last.push(call(Request::Write(Write { one_of, none_of, ..write("a", "y") })));
        }
    }
    let questions = Questions { reads, ..Questions::default() };
    let steps = KEYS.map(|key| txn([put(key, "x")])).into();
    let wide = Search::of(&["Txn"], &[], Distances { single: 1, pair: 0 });
    Search { starts: vec![vec![]], steps, depth: 3, last, is_short, questions, ..wide }.run()
}

/// Grants [`LEASES`], each with one of `keys`.
fn leased(keys: [&str; 3]) -> Vec<Command> {
    let lease = |(id, key)| [call(Request::Grant { id, ttl: 5 + id }), txn([put_leased(key, "x", id)])];
    LEASES.into_iter().zip(keys).flat_map(lease).collect()
}

pub(super) fn leases(is_short: bool) -> Found {
    const SERIAL: u64 = (1 << 32) - 2;
    let expiries = Vec::from_iter(LEASES.into_iter().zip(SERIAL + 1..).map(|(lease, serial)| Expiry { lease, serial }));
    let first_chosen = (1 << 40) + SERIAL as LeaseId + 5;
    let mut steps = vec![
        call(Request::Grant { id: 0, ttl: 5 }),
        call(Request::Write(Write { lease: WithLease::New(5), ..write("a", "y") })),
        call(Request::Revoke(first_chosen)),
        call(Request::Renew(vec![LEASES[1]])),
        txn(KEYS.map(|key| put_leased(key, "y", LEASES[1]))),
        // A serial number that differs from an earlier one only above its 32nd bit follows.
        jump_to(SERIAL as i64 + 1 + (1 << 32)),
    ];
    steps.extend(LEASES[1..].iter().map(|id| call(Request::Revoke(*id))));
    let renewals = lists(&LEASES, 3).into_iter().map(|ids| call(Request::Renew(ids)));
    let last = renewals.chain(lists(&expiries, 3).into_iter().map(|all| Maintenance::Expire(all).into())).collect();
    let reads = LEASES.map(|id| Read::Lease { id, keys: true }).into();
    let start = [vec![jump_to(SERIAL as i64), super::requests::end_of_restore()], leased(KEYS)].concat();
    let questions = Questions { reads, ..Questions::default() };
    let wide = Search::of(&["Grant", "Renew", "Revoke", "Expire"], &[], Distances { single: 2, pair: 0 });
    Search { starts: vec![start], steps, depth: 3, reach: 1, last, is_short, questions, ..wide }.run()
}

pub(super) fn ranges() -> Found {
    let orders = lists(&["read:a", "write:ab", "write:c"], 3).into_iter();
    let start = |permissions: Vec<&str>| {
        let user = call_by("r", set_user("u", &permissions, TokenChange::Replace("t".into())));
        [leased(["ab", "b", "c"]), vec![first_token("one", true), user]].concat()
    };
    let starts = Vec::from_iter(orders.filter(|it| it[0] != it[1] && it[1] != it[2] && it[0] != it[2]).map(start));
    // They share first keys and ends. One has allowed keys at both ends, and others between.
    let ranges = [("a", ""), ("a", "b"), ("a", "d"), ("ab", "ac"), ("ab", "d"), ("c", "d"), ("c", "\0")];
    let compare = |keys| Compare { keys, relation: Relation::Greater, target: Target::Version(0) };
    let mut accesses = Vec::from_iter(["a", "ab", "Ab"].map(|key| put(key, "y")));
    accesses.extend(LEASES.map(|id| put_leased(&format!("c{id}"), "y", id)));
    for (key, end) in ranges {
        let compared = Txn { compares: vec![compare(keys(key, end))], ..Txn::default() };
        accesses.extend([get(keys(key, end), 0), delete(key, end), nested(compared)]);
    }
    let [allowed, secret] = ["a", "b"].map(|key| get(keys(key, ""), 0));
    let deep = nest([nested(if_exists("a", vec![], vec![nest([secret.clone()])]))]);
    let triples = lists(&[allowed, secret, deep, delete("c", ""), delete("a", "")], 3);
    let all = Vec::from_iter(lists(&accesses, 2).into_iter().chain(triples).map(Txn::of));
    let reads = all.iter().cloned().map(Read::Txn).collect();
    let requests = all.into_iter().map(Request::Txn).chain(lists(&LEASES, 3).into_iter().map(Request::Renew));
    let user = Caller::Token("t".into());
    let last = requests.map(|request| Call { attempt: 1 << 32, ..Call::new(user.clone(), request) }.into()).collect();
    let questions = Questions { callers: vec![user], ranges: ranges.map(|(key, end)| keys(key, end)).into(), reads };
    let wide = Search::of(&["Txn", "Renew"], &["u"], Distances { single: 1, pair: 0 });
    Search { starts, last, questions, ..wide }.run()
}

pub(super) fn users() -> Found {
    const NAMES: [&str; 4] = ["u", "U", "uu", "u "];
    // The hashes differ only in their last bytes, and in their lengths.
    let hash = |name: &str| "0".repeat(61) + name;
    let token = |name: &str| Caller::Token(hash(name).into());
    let set =
        |name: &str| call_by("r", set_user(name, &[&format!("write:{name}/")], TokenChange::KeepOr(hash(name).into())));
    let keyed = |user: &str, name| {
        let idempotency_key = Some(IdempotencyKey { name, checksum: u32::MAX });
        Command::from(Call { idempotency_key, ..Call::new(token(user), Request::Grant { id: 0, ttl: 5 }) })
    };
    let of_node = |node, name: &str| {
        let number = "one".into();
        let hash = hash(name).into();
        let secret = "s".into();
        Maintenance::FirstToken(FirstToken { node, number, name: name.into(), hash, secret, enforce: false }).into()
    };
    let mut steps = vec![of_node(2, "U"), of_node((1 << 32) + 1, "u"), call_by("r", change(UserChange::RemoveAll))];
    for name in NAMES {
        steps.extend([set(name), call_by("r", change(UserChange::Remove(name.into()))), keyed(name, (1, 1))]);
    }
    let mut last = steps.clone();
    last.extend([(1, (1 << 32) + 1), ((1 << 32) + 1, 1)].map(|name| keyed("u", name)));
    last.extend(NAMES.map(|name| call_by("r", set_user(name, &[], TokenChange::Add("new".into())))));
    for (count, secret) in [(1, ""), (3, "other")] {
        let permissions = [Permission::Health, Permission::Admin, Permission::Read("u/".into())];
        let account =
            |name: &str| Account { name: name.into(), permissions: permissions[..count].into(), tokens: vec![] };
        let part = Restore::Users { accounts: NAMES.map(account).into(), enforced: false, secret: secret.into() };
        last.push(call_by("r", Request::Restore(part)));
    }
    let callers = NAMES.iter().chain(&[""]).flat_map(|name| [token(name), Caller::Certificate((*name).into())]);
    let reads = NAMES.map(|name| Read::Get(format!("{name}/k").as_str().into())).into();
    // The version of the users and their serial numbers pass 2^32.
    let record = r#"{"users":{},"secret":"","first_tokens":{"18446744073709551615":"{\"last\":4294967294}"}}"#;
    let script = [legacy_write(&[("", record, Some((1 << 32) - 3))], false), first_token("one", true)];
    let starts = [0, NAMES.len()].map(|count| [&script, &NAMES.map(set)[..count]].concat());
    let questions = Questions { callers: callers.collect(), ranges: vec![], reads };
    let wide = Search::of(&["Users"], &["root"], Distances { single: 1, pair: 0 });
    Search { starts: starts.into(), steps, depth: 2, last, questions, ..wide }.run()
}

/// Searches from a history that is compacted but not yet swept. A client's compaction leaves such a
/// history only if it covers thousands of records, whereas the start of a restore always does.
pub(super) fn unswept() -> Found {
    let all = |value| txn(KEYS.map(|key| put(key, value)));
    let history =
        [all("x"), all("y"), txn([delete("a", "c")]), txn([put("a", "z"), put("c", "z")]), txn([delete("a", "")])];
    let steps = vec![
        txn([put("a", "new")]),
        txn([delete("c", "")]),
        call(Request::SetHistory((1 << 32) + 1)),
        call(Request::Compact(1 << 32)),
        Command::Collect { keep: 0 },
        Maintenance::Sweep.into(),
    ];
    let starts = [1 << 31, 1 << 32].map(|revision: i64| [&history[..], &[jump_to(revision - 2)]].concat());
    let wide = Search::of(&["Compact", "Trim", "Txn"], &[], Distances { single: 1, pair: 0 });
    Search { starts: starts.into(), steps, depth: 3, reach: 1, ..wide }.run()
}
