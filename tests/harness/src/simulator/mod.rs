//! Runs whole clusters from a seed: the nodes that ship, with their transport, storage, service and
//! APIs, on one thread with simulated time. `docs/internals/simulation.md` is the manual.
//!
//! A seed gives a [`plan`]: the cluster, its clients and its faults. `run.rs` carries the plan out
//! on the machines of `cluster.rs`. The rules that a run must keep are in [`rules`].
//!
//! Each run has a process of its own, because it replaces the clock and the random numbers of that
//! process: see [`system`]. [`Launcher`] starts such processes.

mod accidents;
mod capacity;
mod clients;
mod cluster;
pub mod command;
mod disk;
mod etcdutl;
mod failover;
mod faults;
mod health;
mod invariants;
mod journal;
mod launcher;
mod operator;
pub mod plan;
mod requests;
mod restore;
pub mod rules;
mod run;
pub mod system;

pub use launcher::{Launcher, run_if_launched};

use rules::Violation;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// The result of one run.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    pub seed: u64,
    /// The plan, as text.
    pub plan: String,
    /// A digest of all bytes on the network, and of their times.
    pub digest: u64,
    pub simulated: Duration,
    /// The CPU time of the run's process.
    pub cpu: Duration,
    /// How often each noteworthy event happened.
    pub counts: BTreeMap<String, u64>,
    /// The first violation of each rule, in the order of time.
    pub violations: Vec<Violation>,
    /// What happened before the first violation, or in the whole run.
    pub history: Vec<String>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.plan)?;
        self.history.iter().try_for_each(|line| writeln!(f, "{line}"))?;
        self.violations.iter().try_for_each(|violation| writeln!(f, "seed {}: {violation}", self.seed))?;
        write!(f, "again: cargo simulate --seed {} --runs 1 --verbose", self.seed)
    }
}
