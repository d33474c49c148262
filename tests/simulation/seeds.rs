//! Runs fixed seeds of the simulator. `cargo simulate` runs new ones.

use paxos_harness::simulator::{Launcher, Report, run_if_launched};

paxos_harness::replace_c_library!();

const LAUNCHER: Launcher = Launcher { arguments: &["--exact", "seeds::launched_run", "--ignored"], is_verbose: false };

/// Short runs, which together have most features and faults.
const SEEDS: [u64; 10] = [9, 12, 14, 15, 25, 32, 41, 42, 66, 150];
/// What those runs must count between them. Otherwise they have become less varied than intended.
const REQUIRED_COUNTS: &[&str] = &[
    "sectors lost in a power cut",
    "faults: Crash",
    "faults: Cut",
    "faults: RotateLeaders",
    "faults: SlowLink",
    "faults: DiskHangs",
    "faults: WritesFail",
    "changes: AddLearner",
    "changes: Remove",
    "accidents: DisksNotMounted",
    "snapshots of a running node's disk",
    "reverted disks repaired",
    "fresh reads",
    "writes sent twice",
    "writing transactions",
    "generated calls: answered",
    "generated calls: refused",
    "generated calls: repeated",
    "writes in doubt that were applied",
    "watches resumed at another node",
    "events of generated watches",
    "timed failovers",
    "expiries with keys",
    "increments under a lock",
    "permissions tried",
    "compactions",
    "restores",
    "recoveries",
    "requests that had to be answered",
];
const REPEATED_SEED: u64 = 14;
const OTHER_SEED: u64 = 12;

#[test]
#[ignore = "the other tests run this in a process of its own for each seed"]
fn launched_run() {
    run_if_launched();
}

fn run_passing(seed: u64) -> Report {
    let report = LAUNCHER.run(seed);
    assert!(report.violations.is_empty(), "{report}");
    report
}

#[test]
fn runs_with_faults_keep_every_rule() {
    let reports = SEEDS.map(run_passing);
    let has_happened = |what: &&&str| reports.iter().any(|report| report.counts.contains_key(**what));
    let missing = Vec::from_iter(REQUIRED_COUNTS.iter().filter(|what| !has_happened(what)));
    assert!(missing.is_empty(), "{missing:?} never happen");
}

#[test]
fn a_seed_repeats_in_another_process() {
    let run = |seed| std::thread::spawn(move || run_passing(seed));
    let [first, again, other] = [REPEATED_SEED, REPEATED_SEED, OTHER_SEED].map(run).map(|it| it.join().unwrap());
    assert_eq!((first.digest, first.simulated, &first.counts), (again.digest, again.simulated, &again.counts));
    assert_ne!(first.digest, other.digest);
}
