//! The results of the check as plain data, and the texts, diagrams and files that are made of them.
//!
//! The verdict, the table, the text and diagram of a counterexample, and the JSON are all built
//! from the same values, so they cannot disagree. This module checks nothing:
//! [`crate::rules::verdict`] has the result of each scope, and decides whether a run has passed.

pub(crate) mod bar;
pub(crate) mod exact_steps;
pub mod files;
pub(crate) mod folding;
mod guarantees;
pub(crate) mod method;
pub mod progress;
pub(crate) mod ranges;
pub mod story;
pub(crate) mod summary;
pub mod svg;
pub mod table;
pub mod violations;

pub use crate::rules::bounds::OWN;
pub use crate::rules::verdict::{
    Counterexample, CoverageReport, PropertyReport, ScopeReport, StepKind, StoryStep, UnreachedCoveragePoint, Verdict,
    collision_odds,
};

use serde::{Deserialize, Serialize};

/// The length of a counterexample, and its files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CounterexampleSummary {
    /// The scope.
    pub scope: String,
    /// The property.
    pub property: String,
    /// The number of its steps.
    pub steps: usize,
    /// The files that it was written to, relative to the working directory.
    pub files: Vec<String>,
}

/// The sums over all scopes of a run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Totals {
    /// Distinct states.
    pub unique_states: u64,
    /// Transitions.
    pub generated_states: u64,
    /// Wall time of the whole run. Several scopes may have run side by side.
    pub seconds: f64,
    /// Transitions per second.
    pub states_per_second: f64,
    /// The highest memory use of the process that was seen.
    pub peak_memory_bytes: u64,
    /// An upper bound on the probability that equal fingerprints hid a state in any scope.
    pub collision_odds: f64,
}

/// The result of the search for harm, which follows a violation that a user would not see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Harm {
    /// This counterexample does harm.
    Found(CounterexampleSummary),
    /// None was found.
    NotFound {
        /// Whether a step differs from the proved protocol. Otherwise another property has failed.
        differs: bool,
        /// The scopes that were searched.
        scopes: Vec<String>,
        /// The number of states that were visited in them.
        states: u64,
        /// Whether those are all their states.
        is_exhaustive: bool,
    },
}

/// The result of a whole run, as the table shows it and `--json` writes it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RunReport {
    /// The result of each scope that ran, in the order of `check --list`.
    pub scopes: Vec<ScopeReport>,
    /// The sums over these scopes.
    pub totals: Totals,
    /// The coverage of the replica, if every default scope ran.
    pub marks: Option<CoverageReport>,
    /// The counterexamples, one for each property that a scope violates.
    pub counterexamples: Vec<CounterexampleSummary>,
    /// What the search for harm has found, if there was one.
    #[serde(default)]
    pub harm: Option<Harm>,
    /// A text that says whether this run's source files and state counts match those that the last
    /// successful `--record` run saved. Present if the comparison was asked for, or if every
    /// default scope ran.
    pub record: Option<String>,
    /// The exit status of the process.
    pub exit_status: u8,
}

impl Totals {
    /// Sums up `scopes`, which took `seconds` together.
    pub fn of(scopes: &[ScopeReport], seconds: f64) -> Totals {
        let generated_states = scopes.iter().map(|s| s.generated_states).sum();
        Totals {
            unique_states: scopes.iter().map(|s| s.unique_states).sum(),
            generated_states,
            seconds,
            states_per_second: if seconds > 0.0 { generated_states as f64 / seconds } else { 0.0 },
            peak_memory_bytes: scopes.iter().map(|s| s.peak_memory_bytes).max().unwrap_or(0),
            collision_odds: scopes.iter().map(|s| s.collision_odds).sum::<f64>().min(1.0),
        }
    }
}

/// The names of the properties that have `verdict` in `scope`.
pub(crate) fn properties_with(scope: &ScopeReport, verdict: Verdict) -> impl Iterator<Item = &str> {
    scope.properties.iter().filter(move |property| property.verdict == verdict).map(|property| property.name.as_str())
}

pub(crate) fn is_violated(scope: &ScopeReport) -> bool {
    properties_with(scope, Verdict::Violated).next().is_some()
}

#[cfg(test)]
pub(crate) mod samples;

#[cfg(test)]
mod tests {
    use super::{Totals, collision_odds, samples};

    #[test]
    fn collision_odds_are_those_of_the_birthday_bound() {
        assert_eq!(collision_odds(0), 0.0);
        assert_eq!(collision_odds(1 << 20), 2f64.powi(-25));
        assert_eq!(collision_odds(u64::MAX), 1.0);
    }

    #[test]
    fn totals_are_sums_and_the_peak_is_a_maximum() {
        let mut other = samples::report("two");
        other.peak_memory_bytes = 7;
        let totals = Totals::of(&[samples::report("one"), other], 1.0);
        assert_eq!((totals.unique_states, totals.generated_states), (2 * 4408, 2 * 20123));
        assert_eq!(totals.peak_memory_bytes, 64 << 20);
        assert_eq!(totals.states_per_second, 2.0 * 20123.0 / 1.0);
    }

    #[test]
    fn a_counterexample_survives_json() {
        let example = samples::counterexample();
        let text = serde_json::to_string(&example).unwrap();
        assert_eq!(serde_json::from_str::<super::Counterexample>(&text).unwrap(), example);
        assert!(text.contains(r#""kind":"deliver""#));
    }
}
