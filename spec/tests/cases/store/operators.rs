//! Checks the features that operators of etcd expect of the store: labels of members, alarms and
//! auto-compaction.

use super::requests::{alarm, call, get, keys, nest, put, txn};
use super::{Case, Check, raised, snapshot};
use paxos_consensus::machine::StateMachine;
use paxos_spec::rules::same;
use paxos_store::{
    AlarmKind, AutoCompaction, Command, DeclaredNodeLimits, Error, HistoryRetention, HistoryTrimScheduler, Maintenance,
    MemberLabel, MemberLabelKind, MemoryFootprint, Mvcc, Reply, Request, RequestLimits, Txn,
};

pub(super) const CASES: [Case; 4] = [
    ("members get labels", labels),
    ("there are many alarms", many_alarms),
    ("the operator says how much history is kept", auto_compaction),
    ("quotas count records, declarations and operations", quotas),
];

fn label(node: u64, kind: MemberLabelKind, text: &str) -> Command {
    Maintenance::Label(vec![MemberLabel { node, kind, text: text.into() }]).into()
}

fn error_of(store: &mut Mvcc, command: &Command) -> Option<Error> {
    if let Reply::Returned(returned) = store.apply(command) { returned.result.clone().err() } else { None }
}

fn labels() -> Check {
    use MemberLabelKind::{ClientUrls, Name, PeerUrls};
    let mut store = raised();
    let longest = "u".repeat(2048);
    let too_long = format!("{longest}u");
    let steps = [(0, Name, "a"), (u64::MAX, Name, "b"), (0, PeerUrls, &longest), (0, Name, "c"), (0, Name, &too_long)];
    for (node, kind, text) in steps {
        let before = store.clone();
        let command = label(node, kind, text);
        snapshot::check_round_trip(&command, Mvcc::size(&command))?;
        store.apply(&command);
        snapshot::check(&before, &store)?;
    }
    let asked = [(0, Name), (u64::MAX, Name), (0, PeerUrls), (0, ClientUrls)];
    let texts = |store: &Mvcc| asked.map(|(node, kind)| store.label(node, kind).map(|text| text.to_string()));
    let [a, b, urls] = ["c", "b", &longest].map(|text| Some(text.to_owned()));
    same!(texts(&store)[0], a, "a label that was set twice");
    (1..254).for_each(|node| drop(store.apply(&label(node, ClientUrls, ""))));
    same!(texts(&store), [a.clone(), b, urls.clone(), None], "the labels");
    store.apply(&label(254, ClientUrls, ""));
    same!(texts(&store), [a, None, urls, None], "the labels after one too many");
    Ok(())
}

fn many_alarms() -> Check {
    let mut early = Mvcc::default();
    early.raise_level(2);
    let refusal = error_of(&mut early, &call(alarm(1, AlarmKind::NoSpace, true)));
    same!(refusal, Some(Error::LevelTooLow), "the refusal of an alarm at level 2");
    let mut store = raised();
    for (member, refusal) in (0..128).chain([5]).map(|it| (it, None)).chain([(128, Some(Error::RequestTooLarge))]) {
        let command = call(alarm(u64::MAX - member, AlarmKind::NoSpace, true));
        same!(error_of(&mut store, &command), refusal, "the refusal of alarm {member}");
    }
    snapshot::check(&raised(), &store)
}

fn auto_compaction() -> Check {
    // There is a write before each time. A row has the times, and the oldest revision after each.
    for (kept, rows) in [
        (
            HistoryRetention::Time(1000),
            &[(99, -1), (100, -1), (199, -1), (200, -1), (1099, -1), (1199, 3), (1299, 5), (9000, 8)][..],
        ),
        (HistoryRetention::Time(1000), &[(100, -1), (1100, 2)]),
        (HistoryRetention::Revisions(2), &[(0, -1), (1, -1), (299_999, -1), (300_000, 3), (599_999, 3), (600_000, 5)]),
        (HistoryRetention::Revisions(1), &[(300_000, -1), (600_000, 2)]),
        (HistoryRetention::Revisions(u64::MAX), &[(300_000, -1)]),
    ] {
        let mut store = raised();
        let mut compaction = AutoCompaction::new(kept);
        for (now_ms, oldest) in rows {
            store.apply(&txn([put("a", "x")]));
            compaction.due(*now_ms, &store).into_iter().for_each(|due| drop(store.apply(&due.into())));
            same!(store.compacted(), *oldest, "the oldest revision after {now_ms} ms, with {kept:?}");
        }
    }
    let mut store = raised();
    let mut compaction = AutoCompaction::new(HistoryRetention::Time(10));
    store.apply(&txn([put("a", "x")]));
    let due = [1, 11, 21].map(|ms| compaction.due(ms, &store).map(|due| store.apply(&due.into())).is_some());
    same!(due, [false, true, false], "the trims of an idle store");
    let value = "v".repeat(8 << 20);
    (0..10).for_each(|_| drop(store.apply(&txn([put("a", &value)]))));
    let trims =
        [HistoryTrimScheduler::keeping(paxos_store::limits::HISTORY_BYTES), HistoryTrimScheduler::by_size_only()].map(
            |mut retention| {
                retention.observe(0, store.revision());
                [(300_000, u64::MAX), (1000, 200 << 20)]
                    .map(|(ms, quota)| retention.due(ms, &store, quota, false).is_some())
            },
        );
    same!(trims, [[true; 2], [false; 2]], "whether revisions go by age and by size, without and with a retention");
    let wanted = [20, 21].map(|ms| {
        let mut compaction = AutoCompaction::new(HistoryRetention::Time(10));
        compaction.due(11, &store);
        compaction.oldest_revision_to_keep(ms, &store)
    });
    same!(wanted, [0, 12], "the oldest revision of a retention by time");
    same!(
        AutoCompaction::new(HistoryRetention::Revisions(2)).oldest_revision_to_keep(0, &store),
        10,
        "the oldest revision of a retention by revisions"
    );
    Ok(())
}

fn quotas() -> Check {
    let mut store = raised();
    let key = "k".repeat(99);
    store.apply(&txn([put(&key, "value")]));
    let mut footprint = MemoryFootprint::default();
    footprint.add_memory_of_record(&store.get(&key.as_str().into()));
    let [counted, stored] = [footprint, store.memory_footprint()].map(|it| (it.data, it.deletion));
    same!(counted, stored, "the memory of the only record");
    // In MiB. The limit of the history is given without and with a retention.
    for (data, deletion, quota, wanted) in [
        (0, 0, 64, [32, 0, 16, 32]),
        (10, 20, 64, [20, 48, 16, 22]),
        (400, 10, 1024, [512, 800, 256, 256]),
        (300, 500, 1024, [396, 928, 224, 224]),
        (600, 900, 1024, [0, 1628, 32, 32]),
    ] {
        let it = MemoryFootprint { data: data << 20, deletion: deletion << 20 };
        let quota = quota << 20;
        let found = [
            it.data_memory_max(quota),
            it.required_memory_quota(),
            it.history_memory_max(quota, false),
            it.history_memory_max(quota, true),
        ];
        same!(found, wanted.map(|mib: u64| mib << 20), "the data's limit, its quota and the history's limits: {it:?}");
    }

    for sizes in
        paxos_spec::rules::scopes::sequences::lists(&[0, 64, 128, 300, 512, 700, 1024].map(|mib: u64| mib << 20), 3)
    {
        let it = MemoryFootprint { data: sizes[0], deletion: sizes[1] };
        let quota = sizes[2];
        let [plain, retained] = [false, true].map(|has_retention| it.history_memory_max(quota, has_retention));
        let left = quota.saturating_sub(it.data + it.deletion).max(quota / 32);
        same!([quota / 32, plain, retained, left].is_sorted(), true, "whether history fits beside {it:?} in {quota}");
    }

    let widest = DeclaredNodeLimits { memory_bytes: Some(u64::MAX), request_bytes: Some(usize::MAX) };
    for behind in 0..=1024 {
        store.apply(&Maintenance::Declare(u64::MAX - behind, widest).into());
    }
    let is_kept = [0, 1024].map(|behind| store.declared_node_limits(u64::MAX - behind) == widest);
    same!(is_kept, [true, false], "whether the highest number is kept, which came first, and the lowest");
    snapshot::check(&raised(), &store)?;

    let limits = RequestLimits { operations: 4000, bytes: 1 << 20 };
    let mut failure = vec![nest(vec![get(keys("a", ""), 0); 999]); 12];
    failure.push(put("a", ""));
    let refusal = Request::Txn(Txn { failure, ..Txn::default() }).validate_with_limits(Some(limits)).err();
    same!(refusal, Some(Error::TooManyOperations), "the refusal of too many operations for a failed condition");
    Ok(())
}
