//! Cases of the features of level 3 for large clusters: larger requests and replies, the memory
//! quota, and history that is retained by age.

use super::capacity::{answers, leased_keys};
use super::limits::script;
use super::pair::filled;
use super::requests::{call, delete, first_token, get, if_exists, keys, nest, put, put_leased, txn};
use super::{Case, Check, Pair, at_level_2, raised, snapshot};
use paxos_consensus::kv::{self, Kv};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::Options;
use paxos_consensus::replica::configuration::{Configuration, Configurations, Role};
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::settings::Settings;
use paxos_spec::rules::scopes::sequences::lists;
use paxos_spec::rules::{ensure, same};
use paxos_store::dispatcher::{EVENTS_PER_PAGE_MAX, Poll};
use paxos_store::limits::{HISTORY_BYTES, KEYS_MAX, REPLY_BYTES_MAX};
use paxos_store::migration::FEATURE_LEVEL_3;
use paxos_store::{
    Bytes, Call, Caller, Command, Compare, DeclaredNodeLimits, Delete, Error, HistoryTrimScheduler, IdempotencyKey,
    KeyRange, Maintenance, Mvcc, Operation, OperationResponse, Put, RETAIN_BY_AGE, Range, Read, Record, Relation,
    Reply, Request, RequestLimits, Response, Restore, Returned, Revision, SortOrder, Target, Txn, TxnResponse,
};
use std::sync::Arc;

pub(super) const CASES: [Case; 11] = [
    ("requests reach the limits of a node, and the ceiling", requests),
    ("a put meets any three deletions", puts_among_deletions),
    ("a store that was in use is raised", upgrades),
    ("nodes declare their limits", declarations),
    ("a write is larger than the history", large_write_survives_trim),
    ("a reply is too large for a session", abridged_replies),
    ("a revision and a range have many pages", pages),
    ("time passes between writes and trims", retention),
    ("old history stays in etcd's place", retention_of_old_history),
    ("keys and history are measured in etcd's units", etcd_units),
    ("a write visits all keys of a large store", visits),
];

fn put_bytes(key: &str, value: &Bytes) -> Operation {
    Operation::Put(Put { key: key.into(), value: value.clone(), previous: true, ..Put::default() })
}

fn returned(store: &mut Mvcc, command: &Command) -> Result<Arc<Returned>, String> {
    if let Reply::Returned(returned) = store.apply(command) { Ok(returned) } else { Err("it is outdated".into()) }
}

fn requests() -> Check {
    let store = raised();
    let ceiling = RequestLimits::HARD_LIMITS;
    same!([ceiling.operations, ceiling.bytes], [65_536, 10 << 20], "the ceiling");
    let reads = |count| vec![get(keys("a", ""), 0); count];
    let compares = |count| vec![if_exists("a", vec![], vec![]).compares; count].concat();
    let value = |bytes| Bytes::from(vec![0; bytes]);
    for beyond in [0, 1] {
        let [too_many, too_large] =
            [Error::TooManyOperations, Error::RequestTooLarge].map(|it| (beyond > 0).then_some(it));
        answers(&store, &txn(reads(ceiling.operations + beyond)), too_many.clone(), "the longest list")?;
        // Beside the key and the value, a put leaves the 8 bytes of a range unused.
        answers(
            &store,
            &txn([put_bytes("a", &value(ceiling.bytes - 1 + 8 + beyond))]),
            too_large.clone(),
            "the largest put",
        )?;
        let key = "a".into();
        let large = value(ceiling.bytes - 1 + (256 << 10) - 96 + beyond);
        let record = Record { key, value: large, create_revision: 1, mod_revision: 1, version: 1, lease: 0, ver: 1 };
        let refusal = Request::Restore(Restore::Records(vec![record])).validate_with_limits(Some(ceiling)).err();
        same!(refusal, too_large.clone(), "a restore takes what a put with all free bytes can write");
        let limits = RequestLimits { operations: 4000, bytes: 100_000 };
        let within =
            |txn: Txn| Request::Txn(txn).validate_with_limits(Some(RequestLimits { bytes: 1 << 20, ..limits })).err();
        let nested = Txn { compares: compares(beyond), ..Txn::of(vec![nest(reads(999)); 12]) };
        same!(within(nested), too_many, "the refusal of three times as many operations in all");
        // Of the 96 + 89 * 3,000 bytes, only 256 KiB are free.
        let framed = Request::Txn(Txn::of(reads(3000)));
        let bytes = 96 + 89 * 3000 - (256 << 10) - beyond;
        same!(
            framed.validate_with_limits(Some(RequestLimits { bytes, ..limits })).err(),
            too_large,
            "the refusal of much framing"
        );
        let read =
            Read::Txn(Txn::of(reads(10))).validate_with_limits(Some(RequestLimits { bytes: 10 - beyond, ..limits }));
        same!(read.err(), too_large, "the refusal of a read of ten bytes");
    }
    let RequestLimits { operations, bytes } = ceiling;
    let all = [(0, 1), (1, 0), (operations + 1, 1), (1, bytes + 1), (1, 1), (operations, bytes)];
    let commands = all.map(|(operations, bytes)| call(Request::LimitRequests(RequestLimits { operations, bytes })));
    script(&commands, &Default::default()).map(drop)
}

/// The machine keeps deletions in a tree without overlaps, and the reference in a list.
fn puts_among_deletions() -> Check {
    let names = ["a", "b", "c", "d"];
    let mut pair = Pair::raised(&Kv::default())?;
    let ranges = Vec::from_iter(names[..3].iter().flat_map(|key| ["", "b", "c", "d"].map(|end| delete(key, end))));
    for three in lists(&ranges, 3) {
        for key in names {
            // The condition fails, so nothing is written.
            pair.apply(&call(Request::Txn(if_exists("z", [&three[..], &[put(key, "")]].concat(), vec![]))))?;
        }
    }
    Ok(())
}

/// A store of feature level 1.
fn with_one_key() -> Kv {
    let mut base = Kv::default();
    let put = kv::Put { key: "a".into(), val: "x".into(), ver: None };
    base.apply(&kv::Command::Write { puts: vec![put], atomic: false });
    base
}

fn upgrades() -> Check {
    let base = with_one_key();
    let after = |commands: &[Command]| {
        let mut store = at_level_2();
        commands.iter().for_each(|command| drop(store.apply(command)));
        store
    };
    let emptied = [txn([put("a", "x")]), txn([delete("a", "")]), Maintenance::Trim(9).into()];
    for (mut store, is_upgraded, history) in [
        (at_level_2(), false, RETAIN_BY_AGE),
        (Mvcc::from(base), true, RETAIN_BY_AGE),
        (after(&emptied), true, RETAIN_BY_AGE),
        (after(&[call(Request::SetHistory(7))]), false, 7),
    ] {
        same!(store.request_limits(), None, "the limits of requests below level 3");
        let before = store.clone();
        store.raise_level(FEATURE_LEVEL_3);
        store.set_cluster_id(1);
        same!((store.level(), store.last_serial()), (3, before.last_serial()), "the level and the serial number");
        same!(
            (store.has_pre_quota_data(), store.history_bytes_max()),
            (is_upgraded, history),
            "whether it was in use, and its history"
        );
        snapshot::check(&before, &store)?;
    }
    Ok(())
}

pub(super) fn declare(node: u64, memory_bytes: Option<u64>, request_bytes: Option<usize>) -> Command {
    Maintenance::Declare(node, DeclaredNodeLimits { memory_bytes, request_bytes }).into()
}

fn declarations() -> Check {
    let mut pair = Pair::raised(&Kv::default())?;
    // Node 3 is a learner, and node 4 was removed.
    let mut members = Configuration::of_voters(3);
    let wide = 1 << 40;
    members.members.insert(3.into(), Role::Learner);
    let settings = Settings {
        configurations: Configurations::new(members.clone()),
        ..Settings::of_file(&members, &Options::default())
    };
    // A key and its value have 2 + 56 + 128 bytes, and a quarter more for rounding. With 448 for
    // its deletion, that is 5/8 of 1088.
    for (command, quota, lacks_memory, request_bytes) in [
        (txn([put("a", "x")]), None, false, 3 << 19),
        (declare(3, Some(1), Some(2 << 20)), None, false, 2 << 20),
        (declare(4, Some(1), Some(wide as usize)), None, false, 10 << 20),
        (declare(wide, Some(wide), None), None, false, 10 << 20),
        (declare(4, None, None), None, false, 2 << 20),
        (declare(0, Some(1), None), None, false, 2 << 20),
        (declare(2, Some(1089), None), Some(1089), false, 2 << 20),
        (declare(1, Some(1088), None), Some(1088), true, 2 << 20),
        (txn([delete("a", "")]), Some(1088), false, 2 << 20),
        (call(Request::Grant { id: 1, ttl: 5 }), Some(1088), false, 2 << 20),
        (call(Request::Grant { id: 2, ttl: 5 }), Some(1088), true, 2 << 20),
        (declare(1, None, None), Some(1089), true, 2 << 20),
        (txn([put(&"k".repeat(40), "x")]), Some(1089), true, 2 << 20),
    ] {
        let before = pair.clone();
        snapshot::check_round_trip(&command, Mvcc::size(&command))?;
        pair.apply(&command)?;
        pair.inspect(&before, &Default::default())?;
        let state =
            Executor { machine: pair.machine.clone(), settings: Some(settings.clone().into()), ..Executor::default() };
        let found = (
            Mvcc::cluster_memory_quota(&state),
            Mvcc::is_memory_quota_exhausted(&state),
            state.machine.request_bytes_max(),
        );
        same!(
            found,
            (quota, lacks_memory, request_bytes),
            "after {command:?}: the quota, whether it is used, and the largest request"
        );
    }
    let mut store = raised();
    for (node, oldest) in (0..1024).map(|node| (node, Some(9))).chain([(1024, None)]) {
        store.apply(&declare(node, Some(9), None));
        same!(store.declared_node_limits(0).memory_bytes, oldest, "the oldest of {node} + 1 declarations");
    }
    Ok(())
}

fn large_write_survives_trim() -> Check {
    // Replacing a value of this many bytes adds half of the limit to the history.
    for (bytes, survives) in [(1000 - 185, false), (1000 - 184, true), (5000, true)] {
        let begin =
            [call(Request::SetHistory(2000)), txn([put("a", &"x".repeat(bytes)), put("b", "")]), txn([put("a", "")])];
        let small = || txn([put("b", "")]);
        let mut pair = script(&[begin.into(), vec![small(); 10]].concat(), &Default::default())?;
        same!(
            pair.machine.compacted() <= 3,
            survives,
            "whether a write of {bytes} bytes can be watched ten writes later"
        );
        pair.apply(&small())?;
        pair.apply(&Maintenance::Sweep.into())?;
        ensure!(pair.machine.compacted() > 3, "it is spared although later writes have filled the history");
    }
    Ok(())
}

fn abridged_replies() -> Check {
    // Each record has 1 MiB.
    let mut store = raised();
    let value = Bytes::from(vec![0; (1 << 20) - 57]);
    ["a", "b", "c", "d", "e"].iter().for_each(|key| drop(store.apply(&txn([put_bytes(key, &value)]))));
    let records = Vec::from_iter(store.records(&KeyRange::all()));
    let most = returned(&mut store.clone(), &txn([delete("a", "e")]))?;
    ensure!(matches!(most.result, Ok(Response::Txn(_))), "a reply of {REPLY_BYTES_MAX} bytes is abridged");
    let large = Txn::of(vec![get(keys("d", ""), 0), nest([put("e", "")]), delete("a", "e")]);
    let idempotency_key = Some(IdempotencyKey { name: (1, 1), checksum: 1 });
    let command = Call { idempotency_key, ..Call::new(Caller::Anonymous, Request::Txn(large.clone())) }.into();
    let reply = returned(&mut store, &command)?;
    let Ok(Response::Abridged(response)) = &reply.result else { return Err("a larger reply is not abridged".into()) };
    same!(reply.result.as_ref().map(Response::size), Ok(24 + 4 * 80), "the size of the abridged response");
    let branch = Response::Txn(TxnResponse { succeeded: true, responses: vec![] });
    same!(returned(&mut store, &command)?.result, Ok(branch), "the reply to its repetition");
    let expand = |store: &Mvcc, txn: &Txn| {
        let mut response = response.clone();
        let listings = store.read_omitted_records(&Caller::Anonymous, txn, reply.revision, &mut response)?;
        Ok(Response::Txn(filled(response, &mut listings.into_iter(), 1)).size())
    };
    let wanted = 24 + 4 * 80 + records.iter().chain([&records[3]]).map(|it| it.size()).sum::<usize>();
    for later in [txn([put("a", "new"), put("bb", "")]), txn([delete("e", "")]), call(Request::Compact(reply.revision))]
    {
        store.apply(&later);
        same!(expand(&store, &large), Ok::<_, Error>(wanted), "the size of the whole response, after {later:?}");
    }
    for other in [vec![delete("a", "e")], vec![delete("a", "e"); 3]] {
        same!(
            expand(&store, &Txn::of(other)),
            Err::<usize, _>(Error::IdempotencyKeyReused),
            "the response for another request"
        );
    }
    let mut guarded = store.clone();
    guarded.apply(&first_token("one", true));
    let is_shown = |token: &str| {
        guarded
            .read_omitted_records(&Caller::Token(token.into()), &large, reply.revision, &mut response.clone())
            .is_ok()
    };
    same!(["r", "stranger"].map(is_shown), [true, false], "who is shown the records once there are users");
    store.apply(&call(Request::Compact(reply.revision + 1)));
    same!(
        expand(&store, &large),
        Err::<usize, _>(Error::Compacted(reply.revision + 1)),
        "the response after a compaction"
    );
    Ok(())
}

fn pages() -> Check {
    let mut store = leased_keys(raised(), 2001);
    let listing =
        |store: &Mvcc, range| store.read_with_paged_listings(&Caller::Anonymous, &Read::Range(range)).1.remove(0);
    let all = || Range::of(KeyRange::all());
    let sort_order = SortOrder::Descend;
    for (range, sort_bytes) in [(all(), 0), (Range { sort_order, ..all() }, 2 * 2000 * 72)] {
        let mut listing = listing(&store, range);
        same!(listing.sort_memory_bytes(), sort_bytes, "the memory for a sort");
        listing.load_and_sort_if_needed();
        let lengths = Vec::from_iter(std::iter::from_fn(|| listing.next_page(900)).map(|page| page.len()));
        same!(
            (lengths, listing.sort_memory_bytes(), listing.remaining_records()),
            (vec![900, 900, 200], 0, 0),
            "the pages of 2,000 keys"
        );
    }
    let few = |visits| {
        store.read_with_visit_limit(&Caller::Anonymous, &Read::Range(Range { limit: 1, ..all() }), visits).is_some()
    };
    same!([1999, 2000].map(few), [false, true], "whether 2,000 keys are few");
    store.apply(&call(Request::Revoke(1)));
    let cursor = store.watch(KeyRange::all(), store.revision());
    let poll = Poll {
        earlier: None,
        state: Executor { machine: store.clone(), ..Executor::default() }.into(),
        caller: Caller::Anonymous,
        cursor,
    };
    let mut batch = poll.run(0).map_err(|error| error.to_string())?;
    let mut lengths = vec![batch.events.len()];
    while batch.rest.is_some() {
        store.next_events_page(&mut batch, 900);
        lengths.push(batch.events.len());
    }
    same!((lengths, EVENTS_PER_PAGE_MAX), (vec![1024, 900, 76], 1024), "the pages of 2,000 events");
    // Old records count as visits, too.
    let mut store = raised();
    (0..10).for_each(|_| drop(store.apply(&txn([put("a", ""), put("b", ""), put("c", "")]))));
    let first = listing(&store, Range { revision: 2, ..all() }).next_page(10);
    same!(first.map(|page| page.len()), Some(1), "the first page of keys with nine later records");
    Ok(())
}

/// A node and its store, and when each revision was made.
#[derive(Clone)]
struct Timeline {
    store: Mvcc,
    retention: HistoryTrimScheduler,
    now_ms: u64,
    made_ms: Vec<(Revision, u64)>,
}

impl Timeline {
    fn write(&mut self, value: &Bytes) {
        self.store.apply(&txn([Operation::Put(Put { key: "a".into(), value: value.clone(), ..Put::default() })]));
        self.made_ms.push((self.store.revision(), self.now_ms));
        self.retention.observe(self.now_ms, self.store.revision());
    }

    /// Checks the trim that is due against the oldest revision that may go, found by trying each.
    fn check(&self, quota: u64, is_short: bool) -> Check {
        let trimmed = |trim: Option<Maintenance>| {
            let mut store = self.store.clone();
            trim.into_iter().for_each(|trim| drop(store.apply(&trim.into())));
            store
        };
        let limit = self.store.history_bytes_max();
        let (most, grace_ms) = match (is_short, limit) {
            (true, _) => (quota / 32, 100),
            (false, RETAIN_BY_AGE) => (quota / 4, 1000),
            (false, limit) => (limit, 1000),
        };
        let is_older = |revision, ms| self.made_ms.iter().any(|(made, at)| *made == revision && at + ms <= self.now_ms);
        let mut wanted = None;
        let mut bytes = self.store.history_bytes();
        for revision in self.store.compacted().max(2)..=self.store.revision() {
            let left = trimmed(Some(Maintenance::Trim(revision))).history_bytes();
            let by_size =
                bytes > most && is_older(revision, grace_ms) && (is_short || revision < self.store.revision());
            if by_size || limit == RETAIN_BY_AGE && left > HISTORY_BYTES && is_older(revision + 1, 300_000) {
                wanted = Some(Maintenance::Trim(revision));
                bytes = left;
            }
        }
        let found = trimmed(self.retention.due(self.now_ms, &self.store, quota, is_short));
        let what =
            format!("at {} ms, with {:?}, a quota of {quota} and shortage {is_short}", self.now_ms, self.made_ms);
        same!(found.history_bytes(), trimmed(wanted).history_bytes(), "the history that stays {what}");
        Ok(())
    }

    fn search(&self, value: &Bytes, depth: usize) -> Check {
        // A value weighs 8 MiB in the history.
        for (quota, is_short) in [
            (1 << 40, false),
            (4 << 25, false),
            ((4 << 25) - 4, false),
            (32 << 23, true),
            ((32 << 23) - 32, true),
            (0, true),
        ] {
            self.check(quota, is_short)?;
        }
        for ms in [0, 1, 99, 999, 299_999].into_iter().filter(|_| depth > 0) {
            let mut next = self.clone();
            next.now_ms += ms;
            next.retention.observe(next.now_ms, next.store.revision());
            if ms == 0 {
                next.write(value);
            }
            next.search(value, depth - 1)?;
        }
        Ok(())
    }
}

fn retention() -> Check {
    let value = Bytes::from(vec![0; (8 << 20) - 185]);
    for (limit, writes) in [(RETAIN_BY_AGE, 1), (RETAIN_BY_AGE, 11), (16 << 20, 3), (1 << 40, 11)] {
        let mut start = Timeline {
            store: raised(),
            retention: HistoryTrimScheduler::keeping(HISTORY_BYTES),
            now_ms: 5,
            made_ms: Vec::new(),
        };
        start.store.apply(&call(Request::SetHistory(limit)));
        (0..writes).for_each(|_| start.write(&value));
        start.search(&value, 3)?;
    }
    // A deletion frees itself, too, and a key from before level 2 is history once it is replaced.
    let base = with_one_key();
    let mut store = Pair::raised(&base)?.machine;
    let mut retention = HistoryTrimScheduler::keeping(HISTORY_BYTES);
    [delete("a", ""), put("a", "x"), put("a", "x"), put("a", "x")]
        .into_iter()
        .for_each(|it| drop(store.apply(&txn([it]))));
    retention.observe(0, store.revision());
    let due = |store: &Mvcc, most: u64| retention.due(1000, store, 32 * most, true);
    let [first, later] = [2, 4].map(|revision| Some(Maintenance::Trim(revision)));
    same!(
        [due(&store, 2 * 186), due(&store, 2 * 186 - 1)],
        [first, later.clone()],
        "the trims that free a deletion, and one byte more"
    );
    store.apply(&Maintenance::Trim(3).into());
    same!(retention.due(1000, &store, 0, false), later, "the trim after another");
    store.apply(&Maintenance::Trim(4).into());
    same!(retention.due(1000, &store, 0, false), None, "the trim once only the newest revision is left");
    Ok(())
}

fn retention_of_old_history() -> Check {
    // A value weighs 8 MiB in the history, and all writes share it.
    let value = Bytes::from(vec![0; (8 << 20) - 185]);
    let mut store = raised();
    store.apply(&call(Request::SetHistory(RETAIN_BY_AGE)));
    let mut retention = HistoryTrimScheduler::keeping(paxos_store::OLD_HISTORY_BYTES);
    same!(paxos_store::OLD_HISTORY_BYTES, 2 << 30, "the history that stays however old it is");
    for (writes, quota, is_trimmed) in [(257, 1 << 40, false), (0, (8 << 30) - 4, true), (1, 1 << 40, true)] {
        (0..writes).for_each(|_| drop(store.apply(&txn([put_bytes("a", &value)]))));
        retention.observe(0, store.revision());
        let due = retention.due(86_400_000, &store, quota, false);
        same!(due.is_some(), is_trimmed, "whether {} bytes are trimmed in a quota of {quota}", store.history_bytes());
    }
    Ok(())
}

fn etcd_units() -> Check {
    let mut store = raised();
    let steps = [
        (txn([put("key", "value")]), [56, 0]),
        (txn([put("key", "v"), put("b", "")]), [52 + 49, 56]),
        (txn([delete("b", "")]), [52, 56 + 2 * 49]),
        (Maintenance::Trim(i64::MAX).into(), [52, 0]),
    ];
    for (command, wanted) in steps {
        store.apply(&command);
        same!([store.current_keys_etcd_bytes(), store.history_etcd_bytes()], wanted, "the sizes after {command:?}");
    }
    same!(store.get(&"key".into()).etcd_bytes(), 52, "the size of one record");
    Ok(())
}

fn visits() -> Check {
    let mut store = leased_keys(raised(), KEYS_MAX + 1);
    answers(&store, &txn([put_leased("l", "", 1)]), None, "one more key for a large lease")?;
    let five_times =
        vec![Compare { keys: KeyRange::all(), relation: Relation::Greater, target: Target::Version(0) }; 5];
    let count = |first| Operation::Range(Box::new(Range { count_only: true, ..Range::of(keys(first, "l")) }));
    for (key, refusal) in [("l", None), ("k000001", Some(Error::TooManyKeys))] {
        let all = Txn { compares: five_times.clone(), ..Txn::of(vec![count("k"), delete(key, "")]) };
        answers(&store, &call(Request::Txn(all)), refusal, &format!("five visits of each key, and one of {key}"))?;
    }
    let most = || count("k000001");
    let between = [delete("k000002", ""), put("kk", "x"), put("kl", "")];
    for (ranges, is_abridged, wanted) in [
        (vec![most()], false, vec![KEYS_MAX]),
        (vec![count("k125000"), most()], true, vec![1, KEYS_MAX]),
        ([&[count("k")], &between[..], &[most(), count("kk")]].concat(), true, vec![KEYS_MAX, KEYS_MAX + 1, 2]),
    ] {
        let mut store = store.clone();
        let asked = Txn::of([ranges, vec![put("m", "")]].concat());
        let counts = |response: &TxnResponse| {
            let count = |it: &_| if let OperationResponse::Range(it) = it { Some(it.count as usize) } else { None };
            Vec::from_iter(response.responses.iter().filter_map(count))
        };
        let reply = returned(&mut store, &call(Request::Txn(asked.clone())))?;
        let found = match reply.result.clone() {
            Ok(Response::Txn(response)) => (false, counts(&response)),
            Ok(Response::Abridged(mut response)) => {
                let expanded = store.read_omitted_records(&Caller::Anonymous, &asked, reply.revision, &mut response);
                expanded.map(|_| (true, counts(&response))).map_err(|error| error.to_string())?
            }
            other => return Err(format!("a write that reads many keys gets {other:?}")),
        };
        same!(found, (is_abridged, wanted), "whether the ranges of a write are left to one node, and their counts");
    }
    store.apply(&txn([put("l", "")]));
    store.apply(&txn([Operation::Delete(Delete { keys: KeyRange::all(), previous: true })]));
    same!(
        (store.records(&KeyRange::all()).count(), store.data_memory_bytes()),
        (0, 2 * 448),
        "what a deletion of all keys leaves"
    );
    Ok(())
}
