//! Compares the store of feature level 2 with the reference store.
//!
//! `STORE_RUNS=1000 cargo test --test spec rules::store::` makes more seeded runs.

use paxos_consensus::kv::Kv;
use paxos_consensus::machine::StateMachine;
use paxos_spec::rules::store::standalone::requests::{call, put, txn};
use paxos_spec::rules::store::standalone::{Pair, Questions, seeded_runs};
use paxos_store::{Caller, KeyRange, Request};

/// The scope `store-seeded` has the lowest seeds.
#[test]
fn further_seeded_runs_agree_with_the_reference_store() {
    let runs: u64 = std::env::var("STORE_RUNS").map_or(16, |runs| runs.parse().expect("STORE_RUNS is a number"));
    let first: u64 = std::env::var("TEST_SEED").map_or(1000, |seed| seed.parse().expect("a number"));
    assert_eq!(seeded_runs(first..first + runs).broken, None);
}

#[test]
fn a_machine_that_differs_is_detected() {
    let before = Pair::raised(&Kv::default()).unwrap();
    for command in [txn([put("a", "x")]), call(Request::Grant { id: 1, ttl: 5 }), call(Request::Compact(1))] {
        let mut pair = before.clone();
        pair.machine.apply(&command);
        assert!(pair.inspect(&before, &Questions::default()).is_err(), "{command:?}");
        assert!(pair.apply(&command).is_err(), "{command:?}");
    }
}

#[test]
fn a_watch_can_begin_at_the_highest_revision() {
    let machine = Pair::raised(&Kv::default()).unwrap().machine;
    let batch = machine.poll(&Caller::Anonymous, &machine.watch(KeyRange::all(), i64::MAX), usize::MAX).unwrap();
    assert_eq!((batch.events.len(), batch.cursor.next, batch.progress), (0, i64::MAX, None));
}
