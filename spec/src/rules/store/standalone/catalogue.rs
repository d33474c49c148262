//! Lists the scopes of the store, and defines the initial states, commands and queries of most of
//! its searches.

use super::generator::kinds;
use super::requests::{
    alarm, call, call_by, change, delete, first_token, get, if_exists, keys, legacy_write, nest, put, put_leased,
    set_user, txn, write,
};
use super::search::{Distances, Search, USERS};
use super::{
    Questions, ages, laws, locks, migration, owners, random, renewal_batches, roles, seeded_runs, similar_elements,
    streams, timers, waiting,
};
use crate::rules::scopes::standalone::Method::{self, Seeded, SingleSteps};
use crate::rules::scopes::standalone::{Found, StandaloneScope};
use paxos_consensus::kv::{Entry, FLOOR_MAX, VERSION_MAX};
use paxos_store::limits::TTL_MAX;
use paxos_store::{
    Account, AlarmKind, Call, Caller, Command, Compare, Delete, Expiry, IdempotencyKey, KeyRange, Maintenance,
    NEWEST_LEVEL, Operation, Permission, Put, Range, Read, Record, Relation, Request, Restore, SortOrder, SortTarget,
    Target, TokenChange, Txn, UserChange, Versions, WithLease, Write,
};

pub(super) const fn scope(
    method: Method,
    name: &'static str,
    description: &'static str,
    bounds: &'static str,
    explore: fn() -> Found,
) -> StandaloneScope {
    StandaloneScope { name, description, bounds, method, default: true, property: "store-as-specified", explore }
}

/// Leaves the scope out of the default check, so that it runs only with `--full` or by its name.
pub(super) const fn larger(scope: StandaloneScope) -> StandaloneScope {
    StandaloneScope { default: false, ..scope }
}

/// Makes the scope check `property` instead of `store-as-specified`.
pub(super) const fn checking(property: &'static str, scope: StandaloneScope) -> StandaloneScope {
    StandaloneScope { property, ..scope }
}

const OWNERS: &str = "no replicas; 4 users, 4 keys, 1 named lease and those of writes; up to 3 commands";
const LOCKS: &str = "no replicas; 1 lock, 3 calls with 1 to 3 leases; their transactions in every order";

/// All standalone scopes of the store.
pub(crate) static SCOPES: &[StandaloneScope] = &[
    scope(
        SingleSteps,
        "store-ranges",
        "Ranges filter, sort, limit and count as those of a naive store do.",
        "no replicas; 3 keys, up to 3 writes; every sort with 3 limits, and every filter",
        ranges,
    ),
    scope(
        SingleSteps,
        "store-transactions",
        "Transactions do what those of a naive store do, and a refused one changes nothing.",
        "no replicas; 2 keys, up to 2 commands; then every compare, and every pair of 17 operations, also nested",
        transactions,
    ),
    scope(
        SingleSteps,
        "store-versions",
        "Writes with a version or a condition, and collections, act as in a naive store.",
        "no replicas; 2 keys, new or from level 1; up to 3 commands, with low and the highest versions",
        versions,
    ),
    scope(
        SingleSteps,
        "store-history",
        "Reads and watches at every revision are those of a naive store, whatever is compacted.",
        "no replicas; 2 keys, new or from level 1; up to 4 writes, compactions, trims, sweeps and limits",
        history,
    ),
    scope(
        SingleSteps,
        "store-leases",
        "Grants, renewals, revocations and expiries act as in a naive store.",
        "no replicas; 2 keys, 2 named leases and chosen ones; up to 4 commands",
        leases,
    ),
    scope(
        SingleSteps,
        "store-users",
        "Users and their tokens change as in a naive store, also those from level 1.",
        "no replicas; 2 users, new or from 4 records of level 1; up to 3 changes",
        users,
    ),
    scope(
        SingleSteps,
        "store-permissions",
        "Each request, read and watch is allowed exactly if a naive store allows it.",
        "no replicas; 5 sets of permissions, 5 callers, 1 lease; up to 2 commands, and generated ones",
        permissions,
    ),
    scope(
        SingleSteps,
        "store-roles",
        "etcd's users, passwords and roles change as in a naive table, and no login outlives its password.",
        "no replicas; 2 users, 3 roles, open or enforced; up to 3 changes, and generated ones",
        roles::changes,
    ),
    scope(
        SingleSteps,
        "store-grants",
        "Roles allow a request exactly if they allow each key that it reads, writes or shows.",
        "no replicas; up to 3 of 12 grants in 2 roles, 2 leases; access to 20 ranges, and generated requests",
        roles::grants,
    ),
    scope(
        SingleSteps,
        "store-roles-restored",
        "Roles go with tokens, and come back in a restore, as in a naive store.",
        "no replicas; a new store, and one amid a restore; generated changes of roles and parts of a restore",
        roles::beside_tokens,
    ),
    scope(
        SingleSteps,
        "store-idempotency",
        "A request with an idempotency key is done once for each user, until the key is forgotten.",
        "no replicas; 1 key of 5 requests, 3 callers; up to 5 commands",
        idempotency,
    ),
    scope(
        SingleSteps,
        "store-restore",
        "The parts of a restore act as in a naive store, in any order and among writes.",
        "no replicas; 2 keys, new or from level 1, 1 lease, 1 user; up to 3 commands, also amid a restore",
        restore,
    ),
    scope(
        SingleSteps,
        "store-three-compares",
        "Each of several compares, operations and listed versions counts, wherever it stands.",
        "no replicas; 3 keys, up to 3 writes; after up to 2, every list of 3 of 6 compares, 7 operations or 3 versions",
        || similar_elements::compares(true),
    ),
    scope(
        SingleSteps,
        "store-three-leases",
        "Leases with similar or chosen IDs stay apart, and a chosen ID never returns.",
        "no replicas; 3 keys, 3 named leases and chosen ones, serial numbers around 2^32; up to 3 commands",
        || similar_elements::leases(true),
    ),
    scope(
        SingleSteps,
        "store-three-ranges",
        "Each range and lease of a request is authorized, whatever it shares with the others.",
        "no replicas; 1 user with 3 permissions in each order, 3 leases; every pair of 27 accesses, every 3 of 5",
        similar_elements::ranges,
    ),
    scope(
        SingleSteps,
        "store-similar-users",
        "Users whose names, tokens or idempotency keys are nearly equal stay apart.",
        "no replicas; 4 users, 3 idempotency keys, first tokens of 3 nodes; up to 2 commands",
        similar_elements::users,
    ),
    scope(
        SingleSteps,
        "store-owners",
        "Other users attach keys to a user's lease, and revoke it, exactly if a naive store allows it.",
        OWNERS,
        || owners::as_specified(NEWEST_LEVEL),
    ),
    scope(
        SingleSteps,
        "store-at-level-2",
        "As store-owners at feature level 2, where leases have no owners.",
        OWNERS,
        || owners::as_specified(2),
    ),
    scope(
        SingleSteps,
        "store-unswept",
        "Commands and restarts meet a history that is compacted and not yet swept.",
        "no replicas; 3 keys with 3 to 5 records, revisions around 2^31 and 2^32; up to 3 commands",
        similar_elements::unswept,
    ),
    larger(scope(
        SingleSteps,
        "store-all-pairs",
        "Commands of any two kinds, by any users, act as in a naive store.",
        "no replicas; 5 users, 3 roles, 3 leases; generated commands and pairs of them, up to distance 2",
        || Search::of(&kinds(), USERS, Distances { single: 2, pair: 2 }).run(),
    )),
    larger(scope(
        SingleSteps,
        "store-three-compares-longer",
        "As store-three-compares, with its lists after the third write, too.",
        "no replicas; 3 keys, up to 3 writes; then every list of 3 of 6 compares, 7 operations or 3 versions",
        || similar_elements::compares(false),
    )),
    larger(scope(
        SingleSteps,
        "store-three-leases-longer",
        "As store-three-leases, with its lists after the third command, too.",
        "no replicas; 3 keys, 3 named leases and chosen ones; up to 3 commands, then every 3 renewals or expiries",
        || similar_elements::leases(false),
    )),
    scope(
        Seeded,
        "store-seeded-wide",
        "As store-seeded, with restarts, similar names, longer lists, and numbers beyond 32 bits.",
        "no replicas; up to 200 keys, 5 users; not every sequence, but 16 seeded ones of 300 commands",
        || random::wide_runs(0..16),
    ),
    scope(
        Seeded,
        "store-seeded",
        "Long runs that mix all commands act as in a naive store.",
        "no replicas; up to 200 keys; not every sequence, but 16 seeded ones of 300 commands",
        || seeded_runs(0..16),
    ),
    scope(
        Seeded,
        "store-command-laws",
        "What a node concludes about a command, such as that it only reads or adds no data, is true when it is applied.",
        "no replicas; 4 stores; generated commands up to distance 2, pairs up to distance 1, and 400 seeded runs of 25",
        laws::of_commands,
    ),
    scope(
        Seeded,
        "store-state-laws",
        "What a node concludes about a store or a read, such as what a trim would free, is true.",
        "no replicas; the stores after each generated command up to distance 1, and in 400 seeded runs; generated reads",
        laws::of_states,
    ),
    scope(
        SingleSteps,
        "store-operators",
        "Labels of members, alarms and declared limits act as in a naive store.",
        "no replicas; 2 members, 2 kinds of alarms; up to 2 alarms, and generated commands",
        operators,
    ),
    scope(
        SingleSteps,
        "store-timers",
        "An expiry is due exactly when the TTL has passed with a quorum, also if the applied state goes back.",
        "no replicas; 3 leases, 10 states of the store; up to 5 of 15 kinds of ticks and allowances",
        timers::explore,
    ),
    scope(
        Seeded,
        "store-timers-seeded",
        "Lease timers count, expire and report as a reference model says, whatever the node measures.",
        "no replicas; 3 leases, reports of other nodes; not every sequence, but 2,000 seeded ones of 50 ticks",
        timers::seeded_runs,
    ),
    scope(
        SingleSteps,
        "store-waiting",
        "A waiting watch is woken exactly if its keys have changed or it may have missed a change.",
        "no replicas; 2 watches of 4 ranges, 5 revisions in any order",
        waiting::explore,
    ),
    scope(
        SingleSteps,
        "store-local-backups",
        "A node that was down gives its old state to a removed user only after it has looked for a leader in vain.",
        "no replicas; leaders, connections, a fence and up to 31 seconds in any order",
        super::local_backups::explore,
    ),
    scope(
        SingleSteps,
        "store-barriers",
        "Reads share read barriers, and each sees the writes that were answered before it arrived.",
        "no replicas; 4 reads and 2 writes in every order, with any number of barriers at a time",
        super::barriers::explore,
    ),
    checking(
        "lease-stays-with-owner",
        scope(
            SingleSteps,
            "store-lease-takeover",
            "Two users attach keys to the lease of a third, delete them, and revoke it.",
            "no replicas; 3 users, 4 keys, 1 lease; up to 6 commands",
            owners::stays_with_owner,
        ),
    ),
    checking(
        "remaining-time-is-true",
        scope(
            SingleSteps,
            "store-lease-ages",
            "Nodes pause and restart, and learn the ages of leases from reports that may be late or lost.",
            "no replicas; the timers of 3 nodes, 3 leases; up to 4 of 9 kinds of steps, with ticks of 100 ms",
            ages::explore,
        ),
    ),
    checking(
        "renewal-gets-its-verdict",
        scope(
            SingleSteps,
            "store-renewal-batches",
            "A stream renews several leases in one write, and splits it when a permission is missing.",
            "no replicas; 5 leases; writes in every order, and permissions that change at any time",
            renewal_batches::explore,
        ),
    ),
    checking(
        "stream-progress-is-true",
        scope(
            SingleSteps,
            "store-streams",
            "The watches of one stream resume, poll, share and wait while the node's state moves.",
            "no replicas; 3 watches, 2 users; 6 states in any order, with a denial and a compaction; 1 snapshot",
            streams::explore,
        ),
    ),
    checking(
        "lock-has-one-holder",
        scope(
            SingleSteps,
            "store-locks",
            "Calls contend for a lock, give up, resign and lose their leases.",
            LOCKS,
            locks::one_holder,
        ),
    ),
    checking(
        "fencing-tokens-rise",
        scope(
            SingleSteps,
            "store-fencing-tokens",
            "As store-locks, for the tokens of successive holders.",
            LOCKS,
            locks::tokens_rise,
        ),
    ),
    checking(
        "same-before-migration",
        scope(
            SingleSteps,
            "store-below-level-2",
            "Below feature level 2, the store has the items, replies, bytes, JSON and sizes of `Kv`.",
            "no replicas; 4 keys, among them that of the users; up to 3 commands",
            migration::explore,
        ),
    ),
];

/// A value and a tombstone from feature level 1.
fn base() -> Vec<Command> {
    vec![legacy_write(&[("a", "old", Some(2)), ("b", "", Some(1))], false)]
}

fn ranges() -> Found {
    let steps = vec![
        txn([put("a", "y")]),
        txn([put("b", "x")]),
        txn([put("c", ""), put("b", "y")]),
        txn([put("c", "x"), put("a", "x")]),
        txn([delete("a", "")]),
    ];
    let all = Range::of(KeyRange::all());
    let mut ranges = Vec::new();
    for sort_target in [SortTarget::Key, SortTarget::Version, SortTarget::Create, SortTarget::Mod, SortTarget::Value] {
        for sort_order in [SortOrder::None, SortOrder::Ascend, SortOrder::Descend] {
            let sorted = Range { sort_target, sort_order, ..all.clone() };
            ranges.extend([0, 1, 2].map(|limit| Range { limit, keys_only: limit == 2, ..sorted.clone() }));
            let first = Range { limit: 1, ..sorted };
            ranges.extend([
                Range { min_mod_revision: 3, ..first.clone() },
                Range { max_mod_revision: 3, ..first.clone() },
                Range { min_create_revision: 3, ..first.clone() },
                Range { max_create_revision: 3, ..first.clone() },
                Range { revision: 3, ..first },
            ]);
        }
    }
    ranges.push(Range { count_only: true, limit: 1, min_mod_revision: 3, ..all.clone() });
    ranges.push(Range { limit: -1, revision: -2, ..all });
    let ends = ["", "\0", "a", "b", "b\0", "c"];
    ranges.extend(["", "a", "b"].into_iter().flat_map(|key| ends.map(|end| Range::of(keys(key, end)))));
    let questions = Questions { reads: ranges.into_iter().map(Read::Range).collect(), ..Questions::default() };
    let wide = Search::of(&[], &[], Distances { single: 2, pair: 0 });
    Search { starts: vec![vec![], base()], steps, depth: 3, questions, ..wide }.run()
}

fn transactions() -> Found {
    let steps = vec![txn([put_leased("a", "x", 1)]), txn([put("b", "")]), call(Request::Compact(2))];
    let to_a = || Put { key: "a".into(), ..Put::default() };
    let operations = [
        put("a", "y"),
        put_leased("b", "y", 1),
        put_leased("b", "y", 2),
        Operation::Put(Put { ignore_value: true, ..to_a() }),
        Operation::Put(Put { ignore_lease: true, ..to_a() }),
        Operation::Put(Put { ignore_value: true, value: "y".into(), ..to_a() }),
        Operation::Put(Put { ignore_lease: true, lease: 1, ..to_a() }),
        put("", "y"),
        Operation::Delete(Delete { keys: keys("a", ""), previous: false }),
        delete("a", "c"),
        delete("a", "\0"),
        get(KeyRange::all(), 0),
        get(KeyRange::all(), -1),
        get(KeyRange::all(), 1),
        get(KeyRange::all(), 3),
        Operation::Txn(Box::new(if_exists("a", vec![put("b", "then")], vec![put("b", "else")]))),
        Operation::Txn(Box::new(if_exists("b", vec![delete("a", "")], vec![put("a", "else")]))),
    ];
    let mut all = vec![Txn::default()];
    for first in &operations {
        all.push(if_exists("a", vec![], vec![first.clone()]));
        for second in &operations {
            all.push(Txn::of(vec![first.clone(), second.clone()]));
            all.push(Txn::of(vec![nest([first.clone()]), nest([second.clone()])]));
        }
    }
    let numbers = [0, 1, 2].map(|n| [Target::Version(n), Target::Create(n), Target::Mod(n), Target::Lease(n)]);
    for target in numbers.into_iter().flatten().chain(["", "x"].map(|value| Target::Value(value.into()))) {
        for relation in [Relation::Equal, Relation::NotEqual, Relation::Less, Relation::Greater] {
            let of = |keys| Compare { keys, relation, target: target.clone() };
            all.push(Txn { compares: vec![of(keys("a", "c"))], ..Txn::default() });
            let mut two = if_exists("b", vec![], vec![]);
            two.compares.push(of(keys("a", "")));
            all.push(two);
        }
    }
    let questions =
        Questions { reads: all.iter().step_by(5).cloned().map(Read::Txn).collect(), ..Questions::default() };
    let last = all.into_iter().map(|txn| call(Request::Txn(txn))).collect();
    let starts = vec![vec![call(Request::Grant { id: 1, ttl: 5 })]];
    let wide = Search::of(&["Txn"], &[], Distances { single: 2, pair: 1 });
    Search { starts, steps, depth: 2, last, questions, ..wide }.run()
}

fn versions() -> Found {
    let with = |key, value, ver| call(Request::Write(Write { ver, ..write(key, value) }));
    let mut steps = vec![with("b", "", None), with("b", "x", None), txn([put("a", "")]), txn([delete("a", "c")])];
    steps.extend([None, Some(VERSION_MAX)].map(|ver| with("a", "x", ver)));
    steps.extend([None, Some(FLOOR_MAX + 1)].map(|ver| with("a", "", ver)));
    steps.extend([0, 1].map(|keep| Command::Collect { keep }));
    let reads = ["", "a", "b", "c"].map(|key| Read::Get(key.into())).into();
    let questions = Questions { reads, ..Questions::default() };
    let wide = Search::of(&["Write", "Collect"], &[], Distances { single: 2, pair: 1 });
    Search { starts: vec![vec![], base()], steps, depth: 3, reach: 2, questions, ..wide }.run()
}

fn history() -> Found {
    let steps = vec![
        txn([put("a", "x")]),
        txn([put("b", "y"), put("a", "y")]),
        txn([delete("a", "c")]),
        txn([delete("a", "\0"), put("a", "z")]),
        call(Request::Compact(3)),
        call(Request::SetHistory(200)),
        Maintenance::Trim(2).into(),
        Maintenance::Sweep.into(),
    ];
    let questions = Questions { ranges: vec![KeyRange::all(), keys("b", "")], ..Questions::default() };
    let wide = Search::of(&["Compact", "Trim", "SetHistory"], &[], Distances { single: 2, pair: 2 });
    Search { starts: vec![vec![], base()], steps, depth: 4, reach: 3, questions, ..wide }.run()
}

fn leases() -> Found {
    let expire = |all: &[(i64, u64)]| {
        Maintenance::Expire(all.iter().map(|&(lease, serial)| Expiry { lease, serial }).collect()).into()
    };
    let leased = |key, value, lease| call(Request::Write(Write { lease, ..write(key, value) }));
    let steps = vec![
        call(Request::Grant { id: 1, ttl: 1 }),
        call(Request::Grant { id: -1, ttl: TTL_MAX }),
        txn([put_leased("b", "x", 1), put_leased("a", "x", 1)]),
        leased("a", "y", WithLease::Existing(-1)),
        leased("b", "y", WithLease::None),
        call(Request::Renew(vec![1, 7])),
        call(Request::RenewAndMark(vec![-1, 1])),
        call(Request::Revoke(1)),
        expire(&[(1, 1), (-1, 2)]),
        Maintenance::Trim(9).into(),
    ];
    let reads = vec![Read::Leases, Read::Lease { id: 1, keys: true }, Read::Lease { id: -1, keys: false }];
    let questions = Questions { reads, ..Questions::default() };
    let wide = Search::of(
        &["Grant", "Renew", "RenewAndMark", "Revoke", "Expire", "Write"],
        &[],
        Distances { single: 2, pair: 2 },
    );
    Search { starts: vec![vec![]], steps, depth: 4, reach: 2, questions, ..wide }.run()
}

/// The records of users that earlier releases keep under the empty key: without and with serial
/// numbers, after all users were removed, and damaged.
const RELEASED_USERS: [&str; 4] = [
    r#"{"users":{"root":{"rights":["admin"],"token":"r"},"u":{"rights":["read:a"]}},"secret":"s"}"#,
    r#"{"users":{"root":{"rights":["admin"],"token":"r"},"u":{"rights":["write:"],"token":"t"}},"secret":"s",
        "first_tokens":{"1":"one","18446744073709551615":"{\"last\":2,\"by_name\":{\"u\":2}}"}}"#,
    r#"{"users":{},"secret":"s",
        "first_tokens":{"18446744073709551615":"{\"last\":1,\"former\":[[\"root/1\",\"r\"]]}"}}"#,
    "{",
];

fn users() -> Found {
    let by_root = |request| call_by("r", request);
    let steps = vec![
        first_token("one", false),
        first_token("two", true),
        by_root(set_user("u", &["write:a"], TokenChange::KeepOr("t".into()))),
        by_root(set_user("u", &[], TokenChange::Add("t2".into()))),
        by_root(set_user("u", &[], TokenChange::DropOld)),
        by_root(change(UserChange::Remove("u".into()))),
        by_root(change(UserChange::RemoveAll)),
        by_root(change(UserChange::Enforce(false))),
    ];
    let permissions = Some(vec![Permission::Read("p".repeat(512).into())]);
    let last = vec![by_root(change(UserChange::Set { name: "u".into(), permissions, token: TokenChange::None }))];
    let mut starts = vec![vec![]];
    starts.extend(RELEASED_USERS.map(|record| vec![legacy_write(&[("", record, None)], false)]));
    let callers = vec![Caller::Token("t".into()), Caller::Token("t2".into()), Caller::Certificate("u".into())];
    let questions = Questions { callers, ranges: vec![], reads: vec![Read::Get("a".into())] };
    let wide = Search::of(&["Users", "FirstToken"], &["root"], Distances { single: 2, pair: 1 });
    Search { starts, steps, depth: 3, reach: 2, last, questions, ..wide }.run()
}

fn permissions() -> Found {
    let sets: [&[&str]; 5] = [&["health"], &["read:a"], &["write:a", "read:b"], &["write:a", "write:b"], &["write:"]];
    let start = |set| {
        let user = call_by("r", set_user("u", set, TokenChange::Replace("t".into())));
        vec![call(Request::Grant { id: 1, ttl: 5 }), first_token("one", true), user]
    };
    let lease = |key| call_by("r", Request::Txn(Txn::of(vec![put_leased(key, "x", 1)])));
    let ranges = vec![keys("a", ""), keys("a", "b"), keys("a", "b\0"), keys("a", "\0"), keys("b", "")];
    let token = |hash: &str| Caller::Token(hash.into());
    let callers = vec![token("t"), token("r"), token("wrong"), Caller::Node, Caller::Anonymous];
    let mut reads = vec![Read::Get("b".into()), Read::Leases, Read::Txn(if_exists("b", vec![], vec![]))];
    reads.extend([false, true].map(|keys| Read::Lease { id: 1, keys }));
    let steps = vec![lease("ab"), lease("b")];
    let questions = Questions { callers, ranges, reads };
    let wide = Search::of(&kinds(), &["u"], Distances { single: 2, pair: 0 });
    Search { starts: sets.map(start).into(), steps, depth: 2, reach: 1, questions, ..wide }.run()
}

fn idempotency() -> Found {
    let keyed = |token: &str, checksum, request| {
        let idempotency_key = Some(IdempotencyKey { name: (u64::MAX, u64::MAX), checksum });
        Command::from(Call { idempotency_key, ..Call::new(Caller::Token(token.into()), request) })
    };
    let create = || Request::Write(Write { none_of: Some(Versions::Any), ..write("a", &"x".repeat(1024)) });
    let steps = vec![
        keyed("nobody", 1, create()),
        keyed("r", 1, create()),
        keyed("r", 2, Request::Txn(Txn::of(vec![delete("a", "")]))),
        keyed("r", 3, set_user("root", &[], TokenChange::Replace("r2".into()))),
        keyed("r", 4, change(UserChange::RemoveAll)),
        first_token("one", false),
        first_token("two", true),
        Maintenance::Forget(1).into(),
    ];
    let last = vec![keyed("r2", 1, create()), keyed("nobody", 5, Request::Grant { id: 0, ttl: 5 })];
    let questions = Questions { ranges: vec![], ..Questions::default() };
    let wide = Search::of(&kinds(), &["root"], Distances { single: 1, pair: 1 });
    Search { is_keyed: true, starts: vec![vec![]], steps, depth: 5, last, questions, ..wide }.run()
}

fn restore() -> Found {
    let part = |part| call(Request::Restore(part));
    let record = |key: &str, lease, ver| Record {
        key: key.into(),
        value: "saved".into(),
        create_revision: 1,
        mod_revision: 2,
        version: 2,
        lease,
        ver,
    };
    let entries = |all: &[(&str, &str, u64)]| {
        let entries = all.iter().map(|&(key, val, ver)| Entry { key: key.into(), val: val.into(), ver });
        part(Restore::Entries(entries.collect()))
    };
    let users = |permission, enforced| {
        let accounts = vec![Account { name: "root".into(), permissions: vec![permission], tokens: vec!["r".into()] }];
        Request::Restore(Restore::Users { accounts, enforced, secret: "new".into() })
    };
    let begin = part(Restore::Begin { revision: 5, clock: 0 });
    let lease = part(Restore::Leases(vec![(1, 5)]));
    let records = part(Restore::Records(vec![record("a", 0, 3), record("b", 1, 2)]));
    let steps = vec![
        begin.clone(),
        lease.clone(),
        records.clone(),
        part(Restore::Records(vec![Record { key: "b".into(), ver: 4, ..Record::default() }])),
        entries(&[("b", "", 2), ("a", "saved", 3)]),
        call(users(Permission::Admin, false)),
        txn([put("a", "x"), put("b", "x")]),
        Maintenance::Sweep.into(),
    ];
    let last = vec![call(users(Permission::Write("p".repeat(512).into()), true))];
    let lease_ended = vec![begin.clone(), lease, records, super::requests::end_of_restore(), call(Request::Revoke(1))];
    let two_leases = vec![begin.clone(), part(Restore::Leases(vec![(1, 5), (2, 6)]))];
    let starts = vec![vec![], [base(), vec![begin]].concat(), lease_ended, two_leases];
    let wide = Search::of(&["Restore"], &[], Distances { single: 2, pair: 1 });
    Search { starts, steps, depth: 3, reach: 1, last, ..wide }.run()
}

fn operators() -> Found {
    let steps = [1, 2].map(|member| [AlarmKind::NoSpace, AlarmKind::Corrupt].map(|it| call(alarm(member, it, true))));
    let wide = Search::of(&["Alarm", "Label", "Declare", "LimitRequests"], &[], Distances { single: 2, pair: 2 });
    Search { starts: vec![vec![]], steps: steps.concat(), depth: 2, reach: 4, ..wide }.run()
}
