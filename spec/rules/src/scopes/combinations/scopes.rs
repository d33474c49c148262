//! The random runs that are a part of the default check. Their seeds are fixed.

use super::features::Features;
use super::{
    CHANGED, CHANGED_AT_NEWEST, CHANGED_TWICE, INSTALLED, LOST, PERMITTED, PROGRESS, REGISTERED, SETTINGS_CHANGED,
};
use super::{Walked, walk, walk_with};
use crate::engine::Random;
use crate::properties::step_checker::Rule;
use crate::scopes::identity::{NEW_STORE_VOTES, SAFETY};
use crate::scopes::standalone::Method;
use crate::scopes::standalone::scope::{Found, StandaloneScope, time_is_up};
use crate::store::messages::RaisedStore;
use crate::verdict::Counterexample;

/// The scopes of random runs.
pub const SCOPES: [StandaloneScope; 3] = [ALL_FEATURES, REPLICAS, HOSTS];

const ALL_FEATURES: StandaloneScope = StandaloneScope {
    name: "all-features",
    description: "The store that ships meets faults, changes of members and settings, and any measurements at once.",
    bounds: "up to 8 replicas at the newest feature level; seeded runs, at least 12 and until each feature was seen",
    method: Method::Seeded,
    default: true,
    property: "runs-keep-all-rules",
    explore: || {
        let witnesses =
            vec![CHANGED_AT_NEWEST, CHANGED_TWICE, PERMITTED, SETTINGS_CHANGED, REGISTERED, INSTALLED, LOST];
        check_runs(12, witnesses, |number| {
            let mut random = Random::new(0, number);
            walk_with::<RaisedStore>(&Features::all(&mut random), random, &format!("Run {number}"))
        })
    },
};

const REPLICAS: StandaloneScope = StandaloneScope {
    name: "random-replicas",
    description: "Each of many short runs draws its own features, faults and measurements, and searches all steps from one of its states.",
    bounds: "up to 8 replicas; at least 100 seeded runs, each with a search of 2 or 3 steps",
    explore: || {
        let witnesses = [CHANGED, SETTINGS_CHANGED, INSTALLED, PROGRESS].into_iter().chain(Rule::ALL.map(Rule::name));
        check_runs(100, witnesses.collect(), |index| walk(0, 4 * index + 2))
    },
    ..ALL_FEATURES
};

const HOSTS: StandaloneScope = StandaloneScope {
    name: "random-hosts",
    description: "Each of many runs draws its own lost, copied and damaged disks, and some search all actions from one of their states.",
    bounds: "up to 5 hosts; at least 240 seeded runs of 80 whole exchanges, some with a search of 2",
    explore: || {
        let witnesses = SAFETY.into_iter().chain([NEW_STORE_VOTES]);
        check_runs(240, witnesses.collect(), |index| walk(0, 2 * index + 1))
    },
    ..ALL_FEATURES
};

/// How many further runs may be needed to reach all witnesses.
const EXTRA_RUNS_MAX: u64 = 88;

/// Checks `runs_min` runs, and then more until each of the `missing` witnesses was reached.
pub(crate) fn check_runs(runs_min: u64, mut missing: Vec<&'static str>, run: fn(u64) -> Walked) -> Found {
    let mut found = Found::default();
    for index in 0..runs_min + EXTRA_RUNS_MAX {
        if index >= runs_min && missing.is_empty() || time_is_up() {
            return found;
        }
        let walked = run(index);
        let steps = found.generated + walked.steps + walked.searched_states;
        found = Found { unique: steps, generated: steps, depth: found.depth.max(walked.steps), broken: None };
        if let Some(Counterexample { property, explanation, beginning, steps, .. }) = walked.counterexample {
            let steps = beginning.into_iter().chain(steps.into_iter().map(|step| step.what)).collect();
            return Found { broken: Some((steps, format!("`{property}`: {explanation}"))), ..found };
        }
        missing.retain(|witness| !walked.witnessed.contains(witness));
    }
    let broken = missing.first().map(|witness| (vec!["every run".into()], format!("no run has {witness}")));
    Found { broken, ..found }
}
