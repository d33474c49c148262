//! Simulates slow links and disks, and checks that a cluster stays available under load.
//!
//! Each seed chooses links and disks from the range in which a cluster must work with default
//! options (`plan.rs`). Clients write at half the capacity without waiting for answers, and one
//! fault is injected. The nodes run the real event loop with its flow control (`process.rs`), over
//! a model of TCP (`tcp.rs`). `verdict.rs` checks the result.

mod plan;
mod process;
mod tcp;
mod verdict;
mod world;

use super::plan::MS;
use super::{Msg, RunResult, Time};
use crate::random::Random;
use plan::Plan;
use std::sync::LazyLock;
use std::time::{Duration, Instant};
use world::World;

const SECOND: Time = 1000 * MS;
/// The maximum number of rows in the timeline of a failed run.
const ROWS: usize = 30;

#[allow(clippy::disallowed_methods, reason = "any moment will do, and there is no other way to have one")]
fn instant(time: Time) -> Instant {
    static BEGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    *BEGIN + Duration::from_micros(time)
}

/// Runs `seed`. The verdict of a run that fails includes its plan and its timeline.
pub fn run(seed: u64) -> RunResult {
    let mut random = Random::new(seed, 0);
    let plan = Plan::draw(&mut random);
    let observed = World::new(&plan, random).run();
    let explain = |why| {
        let timeline = observed.timeline(&plan, ROWS).join("\n");
        format!(
            "seed {seed}: violated: {why}\n{plan:?}\n{timeline}\nagain: cargo simulate --costs --seed {seed} --lives 1"
        )
    };
    RunResult {
        seed,
        digest: observed.calls.iter().fold(observed.events, |digest, call| digest.rotate_left(7) ^ call.time.end),
        events: observed.events,
        time: plan.end(),
        operations: observed.calls.len() as u64,
        counts: [("leaders", observed.leaders.len() as u64)].into(),
        verdict: observed.check(&plan).map_err(explain),
    }
}
