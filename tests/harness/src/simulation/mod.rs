//! Runs short simulations of clusters, each determined by a seed. In a run, a few nodes serve a few
//! clients. Faults disturb the nodes, their links and disks, and then end. Afterwards all nodes
//! must work again, and the histories of the clients are checked.
//!
//! The simulation uses the real node's code for the replica, the logic of the event loop, the
//! stores and the codec. It simulates time, the threads and channels of the runtime, the
//! sockets of the transport, and HTTP.
//!
//! In some runs the nodes have identities (`gate.rs`), and an operator wipes, copies and replaces
//! their disks, and adds and removes nodes (`operator_steps.rs`).
//!
//! The nodes run [`Mvcc`]. Some runs reach feature level 2 (`level_2.rs`). There further clients
//! use transactions, watches, leases and a lock (`scripts/`).
//!
//! In the runs of [`costs`], links have a bandwidth, and the load does not wait for answers.
//!
//! A run depends only on its seed and on the source code. So the same seed gives the same events
//! and the same digest every time.

pub(crate) mod answers;
pub(crate) mod clients;
pub mod costs;
pub(crate) mod disk;
pub(crate) mod event_log;
pub(crate) mod faults;
pub(crate) mod gate;
pub(crate) mod inject;
pub(crate) mod invariants;
pub(crate) mod legacy_requests;
pub(crate) mod level_2;
mod memory_files;
pub(crate) mod network;
pub(crate) mod node;
pub(crate) mod operator;
pub(crate) mod operator_steps;
pub(crate) mod plan;
pub(crate) mod requests;
pub(crate) mod run;
pub(crate) mod scripts;

pub use crate::checker::history::Time;
use crate::checker::revisions::counts;
use crate::random::Random;
pub use disk::JOURNAL_COUNTERS;
use event_log::EventLog;
use paxos_model::mvcc::{Command, Mvcc};
pub use plan::LEVEL_2_SEED_DIVISOR;
use plan::Plan;
use run::SimulationRun;
use scripts::{administrator, keeper, lock, watchers};
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};

type Msg = paxos::MessageOf<Mvcc>;
type Outcome = paxos::OutcomeOf<Mvcc>;
type Request = paxos::RequestOf<Mvcc>;
type Stored = paxos::StoredOf<Mvcc>;

/// The counter of runs whose nodes store their data in LMDB, on a real disk.
pub const ON_DISK: &str = "runs with stores of LMDB";
/// Counters that must rise within the simulation runs of a test. If one does not, then either a
/// fault has no effect, or the runs have become less varied than intended.
pub const REQUIRED_COUNTERS: &[&str] = &[
    ON_DISK,
    disk::TORN,
    disk::CRASH_IN_CHECKPOINT,
    level_2::BOOTSTRAPPED,
    level_2::RAISED,
    level_2::WENT_BACK,
    level_2::OUTDATED_WRITE,
    level_2::OUTDATED_READ,
    level_2::BY_LEADER,
    level_2::BY_OTHER,
    level_2::REPORTS,
    counts::WRITES,
    counts::READS,
    counts::LOCAL_READS,
    counts::FAILED_COMPARES,
    counts::NESTED,
    counts::OLD_READS,
    counts::UNKNOWN_BUT_DONE,
    counts::COMPACTIONS,
    counts::COMPACTED,
    counts::EVENTS,
    counts::PROGRESS,
    counts::RESUMED,
    counts::RENEWALS,
    counts::REVOCATIONS,
    counts::EXPIRIES,
    counts::BANS,
    counts::DENIED,
    administrator::BY_SIZE,
    watchers::CUT,
    watchers::AHEAD,
    watchers::MOVED,
    watchers::COMPACTED,
    watchers::DENIED,
    keeper::RENEWED,
    keeper::TOO_LATE,
    lock::COUNTED,
    lock::FENCED,
    lock::PAUSED_TOGETHER,
    operator_steps::GROWN,
    operator_steps::REPLACED_AT_0,
    operator_steps::REPLACED_AT_1,
    operator_steps::RENUMBERED,
    operator_steps::MAJORITY_WIPED,
    operator_steps::RETURNED,
    operator_steps::COPY_STARTED,
    "refused handshakes",
    "restarts that go back to level 0",
    "altered messages",
    "changes of the members",
    "answers to a fetch",
    "commits",
    "commits not written at a crash",
    "commits without space",
    "commits written at a crash",
    "crashes of all",
    "failed commits",
    "leaders",
    "probes for space",
    "probes of links",
    "messages cut off",
    "messages lost",
    "messages of broken connections",
    "messages repeated",
    "messages too many",
    "requests sent again",
    "snapshots installed",
    "snapshots taken",
    "iterations put off by a pause",
];

/// The number of events that are printed for a failed run.
const EVENTS_PRINTED: usize = 60;

/// The result of a simulation run.
#[derive(Debug)]
pub struct RunResult {
    pub seed: u64,
    /// A digest of all events.
    pub digest: u64,
    pub events: u64,
    /// The simulated duration, in microseconds.
    pub time: Time,
    pub operations: u64,
    /// Counts of noteworthy events, by name. Not every run has each of them.
    pub counts: BTreeMap<&'static str, u64>,
    pub verdict: Result<(), String>,
}

/// Runs the simulation for `seed`.
pub fn simulate(seed: u64) -> RunResult {
    simulate_keeping_events(seed, 0).0
}

/// Returns a hash of the settings and the fault schedule that `seed` generates. If a change to the
/// simulator alters this hash, the seed no longer reproduces the same run.
pub fn plan_digest(seed: u64) -> u64 {
    let mut random = Random::new(seed, 0);
    let plan = Plan::draw(seed, &mut random);
    let mut hasher = DefaultHasher::new();
    format!("{plan:?} {:?}", faults::schedule(&plan, &mut random)).hash(&mut hasher);
    hasher.finish()
}

/// Runs the simulation for `seed`. Also returns descriptions of its last `keep` events.
fn simulate_keeping_events(seed: u64, keep: usize) -> (RunResult, Vec<String>) {
    let mut random = Random::new(seed, 0);
    let plan = Plan::draw(seed, &mut random);
    let mut run = SimulationRun::new(seed, plan, random, EventLog::new(keep));
    // A failed assertion of a node fails the run.
    let verdict = catch_unwind(AssertUnwindSafe(|| run.simulate())).unwrap_or_else(|panic| {
        let message = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        Err(format!("no panic: {}", message.unwrap_or("it does not say why")))
    });
    let (time, operations, event_log) = run.end();
    let digest = event_log.digest();
    let events = event_log.events;
    let counts = event_log.counts.clone();
    (RunResult { seed, digest, events, time, operations, counts, verdict }, event_log.last())
}

/// A failed run. It prints its seed, its verdict, its settings, and its last events.
pub struct Failure(RunResult);

impl RunResult {
    /// Converts the result to a [`Failure`], if the run failed.
    pub fn failure(self) -> Option<Failure> {
        self.verdict.is_err().then_some(Failure(self))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seed = self.0.seed;
        // Repeat the run, this time keeping descriptions of its last events.
        let (again, events) = simulate_keeping_events(seed, EVENTS_PRINTED);
        let why = self.0.verdict.as_ref().err().map_or("", String::as_str);
        // The checker's messages have this prefix already.
        writeln!(f, "seed {seed}: violated: {}", why.trim_start_matches("violated: "))?;
        writeln!(f, "drawn: {:#018x}; {:#?}", plan_digest(seed), Plan::draw(seed, &mut Random::new(seed, 0)))?;
        writeln!(f, "the last of {} events:", again.events)?;
        events.iter().try_for_each(|event| writeln!(f, "{event:.400}"))?;
        write!(f, "again: cargo simulate --replicas --seed {seed} --lives 1")
    }
}
