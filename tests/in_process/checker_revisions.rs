//! Tests the checker of transactions, watches and leases. It must accept a valid history, and
//! reject that history after any single corruption.

use paxos_harness::checker::revisions::history::*;
use paxos_harness::checker::revisions::{COMPACTION, LEASES, PERMISSIONS, SERIAL, WATCHES, check_history, counts};

const LEASE: LeaseId = 7;
const TTL: Time = 100;

fn all() -> Keys {
    Keys::Prefix("k/".into())
}

fn put(key: &str, val: Val, lease: LeaseId) -> Op {
    Op::Put { key: key.into(), val, lease }
}

fn get(revision: Revision) -> Txn {
    Txn::unconditional(vec![Op::Get { keys: all(), revision, limit: 0 }])
}

fn record(key: &str, val: Val, create_revision: i64, mod_revision: i64, version: i64, lease: LeaseId) -> KeyRecord {
    KeyRecord { key: key.into(), val, create_revision, mod_revision, version, lease }
}

fn done(revision: Revision) -> Outcome {
    Outcome::Done { revision, response: None }
}

fn answered(revision: Revision, responses: Vec<Response>) -> Outcome {
    Outcome::Done { revision, response: Some(TxnResponse { succeeded: true, responses }) }
}

fn read(revision: Revision, records: &[&KeyRecord]) -> Outcome {
    let count = records.len();
    let records = records.iter().copied().cloned().collect();
    answered(revision, vec![Response::Get { records, count }])
}

/// A request that takes 5 µs.
fn at(begin: Time, act: Act, outcome: Outcome) -> Request {
    Request { node: 0, user: None, begin, end: begin + 5, act, outcome }
}

fn batch(at: Time, events: &[(&KeyRecord, Option<&KeyRecord>)], next: Revision) -> Batch {
    let events =
        events.iter().map(|(record, previous)| Event { record: (*record).clone(), previous: previous.cloned() });
    Batch { at, events: events.collect(), next }
}

/// Revision 2 writes `a`; 3 writes it again, without an answer; 4 gives `b` and `c` a lease, which
/// expires at 5. Watch 0 sees all of it. Watch 1 belongs to a user, and is resumed by watch 2.
fn valid_history() -> History {
    let a2 = record("k/a", 1, 2, 2, 1, 0);
    let a3 = record("k/a", 2, 2, 3, 2, 0);
    let b = record("k/b", 3, 4, 4, 1, LEASE);
    let c = record("k/c", 4, 4, 4, 1, LEASE);
    let no_b = record("k/b", 0, 0, 5, 0, 0);
    let no_c = record("k/c", 0, 0, 5, 0, 0);
    let is_first = Compare { keys: Keys::One("k/a".into()), field: Field::Val, relation: Relation::Equal, operand: 1 };
    let guarded = Txn { compares: vec![is_first], success: vec![put("k/a", 2, 0)], failure: Vec::new() };
    let nested =
        Txn::unconditional(vec![put("k/b", 3, LEASE), Op::Txn(Txn::unconditional(vec![put("k/c", 4, LEASE)]))]);
    let inner = Response::Txn(TxnResponse { succeeded: true, responses: vec![Response::Put] });
    let requests = vec![
        at(10, Act::Txn(Txn::unconditional(vec![put("k/a", 1, 0)])), answered(2, vec![Response::Put])),
        at(20, Act::Txn(guarded), Outcome::Unknown),
        at(30, Act::Grant { lease: LEASE, ttl: TTL }, done(3)),
        at(40, Act::Txn(nested), answered(4, vec![Response::Put, inner])),
        at(50, Act::Txn(get(0)), read(4, &[&a3, &b, &c])),
        at(60, Act::Txn(get(2)), read(4, &[&a2])),
        at(70, Act::Renew(LEASE), done(4)),
        at(80, Act::Compact(3), done(4)),
        at(90, Act::Txn(get(2)), Outcome::Compacted { oldest: 3 }),
        at(100, Act::Local(get(0)), read(2, &[&a2])),
        Request { user: Some(1), ..at(110, Act::Txn(Txn::unconditional(vec![put("k/a", 5, 0)])), Outcome::Denied) },
        at(200, Act::Lease(LEASE), Outcome::NoLease),
        at(210, Act::Txn(get(0)), read(5, &[&a3])),
    ];
    let batches = vec![
        batch(16, &[(&a2, None)], 3),
        batch(26, &[(&a3, Some(&a2))], 4),
        batch(46, &[(&b, None), (&c, None)], 5),
        batch(180, &[(&no_b, Some(&b)), (&no_c, Some(&c))], 6),
    ];
    let whole = Watch {
        node: 0,
        user: None,
        begin: 0,
        keys: all(),
        start: 1,
        is_linearizable: true,
        previous: true,
        batches,
        compacted: None,
    };
    let first = Watch { node: 1, user: Some(1), batches: whole.batches[..2].to_vec(), ..whole.clone() };
    let resumed = Watch { node: 2, begin: 30, start: 4, batches: whole.batches[2..].to_vec(), ..whole.clone() };
    History {
        prefix: "k/".into(),
        requests,
        watches: vec![whole, first, resumed],
        denial_periods: vec![DenialPeriod { user: 1, from: 35, until: 300 }],
        fault_free: Some(FaultFreePeriod { since: 100, grace: 50 }),
        ..History::default()
    }
}

fn violated(change: impl FnOnce(&mut History)) -> Vec<(&'static str, String)> {
    let mut history = valid_history();
    change(&mut history);
    check_history(&history).0.into_iter().filter_map(|(what, verdict)| Some((what, verdict.err()?))).collect()
}

#[track_caller]
fn assert_rejected(property: &str, words: &str, change: impl FnOnce(&mut History)) {
    let violated = violated(change);
    assert!(violated.iter().any(|(what, why)| *what == property && why.contains(words)), "{violated:#?}");
}

#[track_caller]
fn assert_accepted(change: impl FnOnce(&mut History)) {
    assert_eq!(violated(change), []);
}

/// Changes the events of every watch.
fn each_batch(history: &mut History, change: impl Fn(&mut Batch)) {
    history.watches.iter_mut().flat_map(|watch| &mut watch.batches).for_each(change);
}

#[test]
fn a_sound_history_is_accepted_and_counted() {
    assert_accepted(|_| {});
    let (_, exercised) = check_history(&valid_history());
    for once in [counts::UNKNOWN_BUT_DONE, counts::NESTED, counts::OLD_READS, counts::EXPIRIES, counts::RESUMED] {
        assert_eq!(exercised.get(once), Some(&1), "{once}");
    }
    assert_eq!(exercised.get(counts::UNCHECKED), None);
}

#[test]
fn transactions_that_are_not_strictly_serializable_are_refused() {
    assert_rejected(SERIAL, "was seen before", |it| it.requests[9].act = Act::Txn(get(0)));
    assert_rejected(SERIAL, "the answer is", |it| it.requests[12].outcome = read(5, &[]));
    assert_rejected(SERIAL, "the answer is", |it| it.requests[5].outcome = it.requests[4].outcome.clone());
    assert_rejected(SERIAL, "a future revision", |it| it.requests[4].act = Act::Txn(get(5)));
    assert_rejected(SERIAL, "contradicts the answer", |it| it.requests[1].outcome = Outcome::Refused);
    assert_rejected(SERIAL, "nobody wrote", |it| drop(it.requests.remove(1)));
    assert_rejected(SERIAL, "before its cause", |it| it.requests[1].begin = 28);
    assert_rejected(SERIAL, "two writes", |it| it.requests.push(it.requests[0].clone()));
    // Half of a transaction, and a branch whose compare does not hold.
    assert_rejected(SERIAL, "watches show", |it| each_batch(it, |it| it.events.retain(|it| it.record.key != "k/c")));
    assert_rejected(SERIAL, "is not Request", |it| {
        let Act::Txn(txn) = &mut it.requests[1].act else { unreachable!() };
        txn.compares[0].relation = Relation::NotEqual;
    });
    assert_rejected(SERIAL, "second time", |it| {
        let before = record("k/a", 2, 2, 3, 2, 0);
        let again = record("k/a", 2, 2, 6, 3, 0);
        it.watches[0].batches.push(batch(300, &[(&again, Some(&before))], 7));
    });
    let deletion = |it: &mut History| {
        let before = record("k/a", 2, 2, 3, 2, 0);
        let deleted = record("k/a", 0, 0, 6, 0, 0);
        it.watches[0].batches.push(batch(300, &[(&deleted, Some(&before))], 7));
    };
    assert_rejected(SERIAL, "neither a request", deletion);
    assert_accepted(|it| {
        deletion(it);
        it.requests.push(at(290, Act::Txn(Txn::unconditional(vec![Op::Delete(all())])), Outcome::Unknown));
    });
}

#[test]
fn the_check_resumes_after_a_gap() {
    let gap = |it: &mut History| {
        it.watches.remove(1);
        it.watches[0].batches.truncate(1);
    };
    assert_accepted(gap);
    assert_rejected(SERIAL, "the answer is", |it| {
        gap(it);
        it.requests[12].outcome = read(5, &[]);
    });
    assert_rejected(SERIAL, "was read, but its write", |it| {
        gap(it);
        it.requests[1].outcome = Outcome::Refused;
    });
}

#[test]
fn watches_that_lose_repeat_or_split_events_are_refused() {
    assert_rejected(WATCHES, "other watches show", |it| drop(it.watches[1].batches.remove(0)));
    assert_rejected(WATCHES, "other watches show", |it| drop(it.watches[2].batches[0].events.pop()));
    // Progress that overtakes an event.
    assert_rejected(WATCHES, "other watches show", |it| it.watches[1].batches.push(batch(34, &[], 5)));
    assert_rejected(WATCHES, "goes back", |it| it.watches[2].batches.insert(0, batch(31, &[], 3)));
    assert_rejected(WATCHES, "outside", |it| it.watches[2].start = 5);
    assert_rejected(WATCHES, "outside", |it| it.watches[2].keys = Keys::One("k/b".into()));
    assert_rejected(WATCHES, "outside", |it| {
        let again = it.watches[2].batches[1].clone();
        it.watches[2].batches.push(again);
    });
    assert_rejected(WATCHES, "out of order", |it| {
        let first = it.watches[1].batches.remove(0);
        it.watches[1].batches[0].events.extend(first.events);
    });
    assert_rejected(WATCHES, "the record before", |it| it.watches[1].batches[1].events[0].previous = None);
    assert_rejected(WATCHES, "was seen before", |it| {
        it.watches[2].start = 0;
        it.watches[2].batches = vec![batch(31, &[], 3)];
    });
}

#[test]
fn compaction_must_be_justified_and_take_effect() {
    assert_rejected(COMPACTION, "Compacted", |it| it.requests[7].outcome = Outcome::Refused);
    assert_rejected(COMPACTION, "Compacted", |it| it.requests[8].act = Act::Txn(get(3)));
    assert_rejected(COMPACTION, "Done", |it| it.requests[8].outcome = it.requests[5].outcome.clone());
    assert_rejected(COMPACTION, "FutureRevision", |it| it.requests[8].outcome = Outcome::FutureRevision);
    assert_rejected(COMPACTION, "needs 4", |it| {
        it.watches[1].compacted = Some(CompactedNotice { at: 95, oldest: Some(3) })
    });
    assert_rejected(COMPACTION, "needs 4", |it| {
        it.watches[1].compacted = Some(CompactedNotice { at: 95, oldest: None })
    });
    assert_accepted(|it| {
        it.watches[1].compacted = Some(CompactedNotice { at: 95, oldest: Some(5) });
        it.compacts_itself = true;
    });
}

#[test]
fn leases_that_end_early_in_parts_or_never_are_refused() {
    let early = |it: &mut History| it.watches[0].batches[3].at = 169;
    assert_rejected(LEASES, "has a TTL", early);
    assert_rejected(LEASES, "has a TTL", |it| it.requests.push(at(150, Act::Renew(LEASE), Outcome::NoLease)));
    assert_accepted(|it| {
        early(it);
        it.requests.push(at(160, Act::Revoke(LEASE), Outcome::Unknown));
    });
    assert_rejected(LEASES, "had ended by 180, before", |it| it.requests.push(at(190, Act::Renew(LEASE), done(5))));
    assert_rejected(LEASES, "without a grant", |it| it.requests[2].outcome = Outcome::Refused);
    assert_rejected(LEASES, "still has", |it| it.requests.push(at(120, Act::Revoke(LEASE), done(4))));
    assert_rejected(SERIAL, "all keys of a lease", |it| {
        each_batch(it, |batch| batch.events.retain(|event| event.record.version > 0 || event.record.key == "k/b"));
        it.requests.pop();
    });
    let lasting = |it: &mut History, asked: Time| {
        it.requests.truncate(11);
        it.requests.push(at(asked, Act::Lease(LEASE), done(4)));
        it.watches.iter_mut().for_each(|watch| watch.batches.retain(|batch| batch.next < 6));
    };
    assert_rejected(LEASES, "should have ended", |it| lasting(it, 251));
    assert_rejected(LEASES, "never seen to end", |it| lasting(it, 250));
}

#[test]
fn requests_and_events_without_permission_are_refused() {
    assert_rejected(PERMISSIONS, "done:", |it| it.requests[4].user = Some(1));
    assert_rejected(PERMISSIONS, "is the work of", |it| {
        it.requests[1].user = Some(1);
        it.denial_periods[0].from = 19;
    });
    // The watch is older than the removal, and the event is not.
    assert_rejected(PERMISSIONS, "shows", |it| it.watches[2].user = Some(1));
    assert_accepted(|it| (it.requests[4].user, it.denial_periods[0].until) = (Some(1), 52));
}
