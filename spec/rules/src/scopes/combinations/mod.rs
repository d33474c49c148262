//! Random runs with random combinations of features. This is `check simulate` without a scope. The
//! default check has some hundred of them (`scopes.rs`).
//!
//! A scope has only the features that its author thought of combining. A run here picks its own
//! (`features.rs`). It is then driven by faults (`schedule.rs`), clients (`clients.rs`) and an
//! operator (`operator.rs`). The nodes' measurements change from step to step (`measurements.rs`).
//! Some runs use the production store (`workload.rs`).
//!
//! The properties are those of the scopes, and the same code checks them (`cluster.rs`). The engine
//! does not choose the steps: a uniform choice among all messages ever sent seldom decides a slot,
//! and a membership change needs up to 129. A run depends only on its seed and its number.
//!
//! One run in four is long. Another is short, and searches every sequence of a few steps from one
//! of its states (`nearby.rs`). A bare replica must not come back without its votes. So the other
//! two put the identity code in front of the replicas, and wipe the disks of voters (`hosts.rs`).

mod clients;
mod cluster;
mod features;
mod hosts;
pub(crate) mod measurements;
mod nearby;
mod operator;
mod schedule;
mod scopes;
mod shorter;
mod workload;

use super::identity::{NEW_STORE_VOTES, SAFETY};
use super::prefix::Broken;
use super::story;
use crate::engine::{NO_PANIC, Random, panic_text};
use crate::properties::inputs;
use crate::properties::step_checker::Rule;
use crate::store::messages::RaisedStore;
use crate::verdict::Counterexample;
use features::Features;
use paxos_consensus::kv::Kv;
use schedule::Schedule;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use workload::Workload;

pub use scopes::SCOPES;
pub(crate) use scopes::check_runs;
pub(crate) use shorter::time_limit;

/// The name that reports show for these runs, in place of a scope's name.
pub const COMBINATIONS: &str = "combinations";

const CHANGED: &str = "a complete change of members";
const CHANGED_TWICE: &str = "a second complete change of members";
const CHANGED_AS_SHIPPED: &str = "a complete change of members with the shipped window and horizon";
const CHANGED_AT_NEWEST: &str = "a complete change of members at the newest feature level";
const PERMITTED: &str = "a change of permissions in the store that ships";
const SETTINGS_CHANGED: &str = "a change of the window";
const REGISTERED: &str = "a registration";
const INSTALLED: &str = "an installed snapshot";
const WIPED: &str = "a wiped disk of a learner";
const LOST: &str = "a lost disk of a voter";
const RETURNED: &str = "a removed node that returns";
const RESTARTED_AT_LEVEL_0: &str = "a restart that goes back to level 0";
const PROGRESS: &str = "progress";

/// The witnesses that some run must reach, and the properties that some run must exercise. Without
/// them, passing runs would show too little.
pub fn witnesses() -> impl Iterator<Item = &'static str> {
    let of_members =
        [CHANGED, CHANGED_TWICE, CHANGED_AS_SHIPPED, CHANGED_AT_NEWEST, PERMITTED, SETTINGS_CHANGED, REGISTERED];
    let of_faults = [INSTALLED, WIPED, LOST, RETURNED, RESTARTED_AT_LEVEL_0, PROGRESS];
    of_members.into_iter().chain(of_faults).chain([NEW_STORE_VOTES]).chain(Rule::ALL.map(Rule::name)).chain(SAFETY)
}

/// The result of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Walked {
    /// The number of steps in the run.
    pub steps: usize,
    /// The number of states that a search from one of the run's states has visited.
    pub searched_states: usize,
    /// The [`witnesses`] that the run reached.
    pub witnessed: BTreeSet<&'static str>,
    /// The run, with as few steps as could be found, if it violates a property.
    pub counterexample: Option<Counterexample>,
}

/// Generates and checks run `number` of `seed`.
#[inline(never)]
pub fn walk(seed: u64, number: u64) -> Walked {
    let mut random = Random::new(seed, number);
    let name = format!("Run {number} of seed {seed}");
    match number % 16 {
        0 => walk_with::<RaisedStore>(&Features::draw(&mut random), random, &name),
        4 | 8 | 12 => walk_with::<Kv>(&Features::draw(&mut random), random, &name),
        2 => walk_with::<RaisedStore>(&Features::of_short_run(&mut random), random, &name),
        6 | 10 | 14 => walk_with::<Kv>(&Features::of_short_run(&mut random), random, &name),
        _ => hosts::walk(&mut random, &name),
    }
}

fn walk_with<M: Workload>(features: &Features<M>, random: Random, name: &str) -> Walked {
    let parties = features.scope.parties();
    let counterexample = |broken: &Broken<M>, notes: &[(usize, String)]| {
        let mut steps = story::played(&parties, broken);
        for (index, note) in notes.iter().rev() {
            if let Some(step) = steps.get_mut(*index) {
                step.what = format!("({note}) {}", step.what);
            }
        }
        let (property, why) = &broken.properties[0];
        Counterexample {
            scope: COMBINATIONS.into(),
            property: (*property).into(),
            explanation: format!("{why}\n{name}: {features}."),
            beginning: Vec::new(),
            steps,
            explore: String::new(),
        }
    };
    let mut schedule = match Schedule::new(features, random) {
        Ok(schedule) => schedule,
        Err(broken) => {
            let counterexample = Some(counterexample(&broken, &[]));
            return Walked {
                steps: broken.steps.len(),
                searched_states: 0,
                witnessed: BTreeSet::new(),
                counterexample,
            };
        }
    };
    let ended = catch_unwind(AssertUnwindSafe(|| schedule.run())).unwrap_or_else(|payload| {
        Err(vec![(NO_PANIC, format!("the step after the last one panicked: {}", panic_text(&*payload)))])
    });
    let mut cluster = schedule.cluster;
    let count = cluster.now.steps.len();
    let searched_states = cluster.searched_states;
    let witnessed = std::mem::take(&mut cluster.witnessed);
    let Err(properties) = ended else {
        return Walked { steps: count, searched_states, witnessed, counterexample: None };
    };
    let (cluster, properties) = shorter::shortened(cluster, properties);
    let mut example = counterexample(&Broken { properties, steps: cluster.now.steps }, &cluster.notes);
    example.explanation += &describe_shortening(count, example.steps.len());
    for (index, measured) in &cluster.measured {
        if let Some(step) = example.steps.get_mut(*index) {
            step.what += &inputs::in_words(measured);
        }
    }
    Walked { steps: count, searched_states, witnessed, counterexample: Some(example) }
}

/// A line on how far a run was shortened, after a line break. Empty if it was not.
pub(crate) fn describe_shortening(before: usize, after: usize) -> String {
    if after < before { format!("\nOf its {before} steps, these {after} suffice.") } else { String::new() }
}

/// Convenience methods for a random number generator.
pub(crate) trait Draw {
    fn one_in(&mut self, count: usize) -> bool;
    fn pick<T: Copy>(&mut self, among: &[T]) -> T;
}

impl Draw for Random {
    fn one_in(&mut self, count: usize) -> bool {
        self.next_below(count) == 0
    }

    fn pick<T: Copy>(&mut self, among: &[T]) -> T {
        among[self.next_below(among.len())]
    }
}
