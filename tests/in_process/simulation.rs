//! Runs short simulations of clusters, and checks that every guarantee holds.
//! `cargo simulate --replicas` and `--costs` run more of them.

use paxos_harness::simulation::{
    JOURNAL_COUNTERS, LEVEL_2_SEED_DIVISOR, ON_DISK, REQUIRED_COUNTERS, costs, plan_digest, simulate,
};
use std::collections::BTreeMap;

/// The number of runs in the longer test that stay below feature level 2, and the number of runs
/// that are meant to reach it.
const RUNS: u64 = 200;
const RUNS_AT_LEVEL_2: u64 = 50;
/// Seeds in which a node that does not lead proposes an expiry. Few runs have that.
const RARE_SEEDS: [u64; 3] = [345, 402, 441];
/// Runs are independent, and some wait for a real disk, so several run at a time.
const THREADS: usize = 3;

/// Regression cases: the seeds of simulation runs that once failed. Each is paired with the digest
/// of its settings and fault schedule, which the failure report prints after `plan_digest:`. If a
/// change to the simulator alters that digest, the seed no longer reproduces the failed run. Then
/// remove the seed, or replace it by one that fails when the bug's fix is reverted.
const REGRESSION_SEEDS: [(u64, u64); 1] = [(1576, 0x2f48_499d_c8c2_2daf)];

#[test]
fn short_runs_with_faults_keep_every_guarantee() {
    assert_every_guarantee(RUNS / 4);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn more_runs_with_faults_keep_every_guarantee() {
    assert_every_guarantee(RUNS);
}

fn assert_every_guarantee(below_level_2: u64) {
    let mut operations = 0;
    let mut counts = BTreeMap::new();
    let below = (1..).filter(|seed| seed % LEVEL_2_SEED_DIVISOR != 0).take(below_level_2 as usize);
    let raised = (1..=RUNS_AT_LEVEL_2).map(|number| number * LEVEL_2_SEED_DIVISOR);
    let seeds: Vec<u64> = below.chain(raised).chain(RARE_SEEDS).chain(REGRESSION_SEEDS.map(|(seed, _)| seed)).collect();
    let results: Vec<_> = std::thread::scope(|scope| {
        // The last seeds take longest, so each thread gets some of them.
        let shares = (0..THREADS).map(|thread| seeds.iter().skip(thread).step_by(THREADS));
        let threads: Vec<_> =
            shares.map(|share| scope.spawn(|| share.copied().map(simulate).collect::<Vec<_>>())).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("no run panics")).collect()
    });
    for result in results {
        operations += result.operations;
        for (what, count) in &result.counts {
            *counts.entry(*what).or_insert(0) += count;
        }
        let seed = result.seed;
        let missing_counter = JOURNAL_COUNTERS.into_iter().find(|what| !result.counts.contains_key(what));
        if let Some(failure) = result.failure() {
            panic!("{failure}");
        }
        assert_eq!(missing_counter, None, "seed {seed}");
    }
    assert!(operations > 50 * below_level_2, "{operations} operations");
    let missing: Vec<&str> = REQUIRED_COUNTERS.iter().copied().filter(|what| !counts.contains_key(what)).collect();
    assert!(missing.is_empty(), "{missing:?} never happen; {counts:?}");
    assert!(counts["leaders"] > 2 * below_level_2, "one leads after the other: {counts:?}");
}

#[test]
fn clusters_on_slow_links_and_disks_stay_up() {
    // The later seeds need small batches, TCP in place of datagrams, and several large values at
    // once. In 214 a resend timer expires with no chunk in flight. In 240 the datagram of a read is
    // lost while large values are in flight.
    for seed in (1..=8).chain([128, 20, 35, 605, 214, 240]) {
        costs::run(seed).verdict.unwrap_or_else(|why| panic!("{why}"));
    }
    assert_eq!(costs::run(8).digest, costs::run(8).digest);
}

#[test]
fn regression_seeds_still_produce_the_same_plans() {
    for (seed, digest) in REGRESSION_SEEDS {
        assert_eq!(plan_digest(seed), digest, "seed {seed} no longer reproduces the run that failed");
    }
    assert_eq!(plan_digest(1), plan_digest(1));
    assert_ne!(plan_digest(1), plan_digest(2));
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_run_is_determined_by_its_seed() {
    let mut on_disk = 0;
    for seed in 1..=20 {
        let once = simulate(seed);
        let again = simulate(seed);
        assert_eq!((once.digest, once.events, once.time), (again.digest, again.events, again.time), "seed {seed}");
        assert_eq!(once.counts, again.counts, "seed {seed}");
        on_disk += once.counts.get(ON_DISK).copied().unwrap_or(0);
    }
    assert!(on_disk > 0, "one of them has its stores on a real disk");
    assert_ne!(simulate(1).digest, simulate(2).digest);
}
