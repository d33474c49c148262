//! Long random runs with random combinations of features. This is `check simulate` without a scope.
//!
//! A scope has only the features that its author thought of combining. A run here picks its own
//! (`features.rs`). It is then driven for thousands of steps by faults (`schedule.rs`), clients
//! (`clients.rs`) and an operator (`operator.rs`). The nodes' measurements change from step to step
//! (`measurements.rs`). Some runs use the production store (`workload.rs`).
//!
//! The properties are those of the scopes, and the same code checks them (`cluster.rs`). The engine
//! does not choose the steps: a uniform choice among all messages ever sent seldom decides a slot,
//! and a membership change needs up to 129. A run depends only on its seed and its number.
//!
//! A bare replica must not come back without its votes. So three of four runs, which are short, put
//! the identity code in front of the replicas, and wipe the disks of voters (`hosts.rs`).

mod clients;
mod cluster;
mod features;
mod hosts;
mod measurements;
mod operator;
mod schedule;
mod workload;

use super::identity::{NEW_STORE_VOTES, SAFETY};
use super::prefix::Broken;
use super::standalone::scope::{Alone, Found, time_is_up};
use super::story;
use crate::engine::{NO_PANIC, Random, panic_text};
use crate::properties::inputs;
use crate::properties::judge::Rule;
use crate::store::messages::RaisedStore;
use crate::verdict::Counterexample;
use features::Features;
use paxos_model::kv::Kv;
use schedule::Schedule;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use workload::Workload;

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
    /// The [`witnesses`] that the run reached.
    pub witnessed: BTreeSet<&'static str>,
    /// The whole run, if its last step or state violates a property.
    pub counterexample: Option<Counterexample>,
}

/// Generates and checks run `number` of `seed`.
#[inline(never)]
pub fn walk(seed: u64, number: u64) -> Walked {
    let mut random = Random::new(seed, number);
    let name = format!("Run {number} of seed {seed}");
    if !number.is_multiple_of(4) {
        return hosts::walk(&mut random, &name);
    }
    if number.is_multiple_of(16) {
        walk_with::<RaisedStore>(&Features::draw(&mut random), random, &name)
    } else {
        walk_with::<Kv>(&Features::draw(&mut random), random, &name)
    }
}

/// The runs that are a part of the default check.
pub const SCOPE: Alone = Alone {
    name: "all-features",
    description: "The store that ships meets faults, changes of members and settings, and any measurements at once.",
    bounds: "up to 8 replicas at the newest feature level; seeded runs, at least 12 and until each feature was seen",
    default: true,
    property: "runs-keep-all-rules",
    explore: all_features,
};

fn all_features() -> Found {
    let mut missing = vec![CHANGED_AT_NEWEST, CHANGED_TWICE, PERMITTED, SETTINGS_CHANGED, REGISTERED, INSTALLED, LOST];
    let mut found = Found::default();
    for number in 0..100 {
        if number >= 12 && missing.is_empty() || time_is_up() {
            return found;
        }
        let mut random = Random::new(0, number);
        let walked = walk_with::<RaisedStore>(&Features::all(&mut random), random, &format!("Run {number}"));
        let steps = found.generated + walked.steps;
        found = Found { unique: steps, generated: steps, depth: found.depth.max(walked.steps), broken: None };
        if let Some(Counterexample { property, explanation, steps, .. }) = walked.counterexample {
            let steps = steps.into_iter().map(|step| step.what).collect();
            return Found { broken: Some((steps, format!("`{property}`: {explanation}"))), ..found };
        }
        missing.retain(|witness| !walked.witnessed.contains(witness));
    }
    Found {
        broken: missing.first().map(|witness| (vec!["every run".into()], format!("no run has {witness}"))),
        ..found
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
            return Walked { steps: broken.steps.len(), witnessed: BTreeSet::new(), counterexample };
        }
    };
    let ended = catch_unwind(AssertUnwindSafe(|| schedule.run())).unwrap_or_else(|payload| {
        Err(vec![(NO_PANIC, format!("the step after the last one panicked: {}", panic_text(&*payload)))])
    });
    let cluster = schedule.cluster;
    let count = cluster.now.steps.len();
    let steps = cluster.now.steps;
    let mut counterexample =
        ended.err().map(|properties| counterexample(&Broken { properties, steps }, &cluster.notes));
    for (index, measured) in &cluster.measured {
        if let Some(step) = counterexample.as_mut().and_then(|example| example.steps.get_mut(*index)) {
            step.what += &inputs::in_words(measured);
        }
    }
    Walked { steps: count, witnessed: cluster.witnessed, counterexample }
}

/// Convenience methods for a random number generator.
trait Draw {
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
