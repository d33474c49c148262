//! The results of the check as plain data, and the texts, diagrams and files that are made of them.
//!
//! The table of results, the text and diagram of a counterexample, and the JSON are all made of the
//! same values, so they cannot disagree. This module judges nothing: [`crate::scopes::run`] gives
//! each property its [`Verdict`], and [`crate::cli`] derives the exit status from the verdicts.

pub mod files;
pub mod progress;
pub mod story;
pub mod svg;
pub mod table;
pub mod violations;

#[allow(deprecated, reason = "programs of the first release use it")]
pub use crate::released_names::report::replay;

use serde::{Deserialize, Serialize};

/// The name of a scope whose bounds were given on the command line or in a file.
pub const OWN: &str = "own";

/// The result of one property in one scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The property holds in every reachable state.
    Holds,
    /// A reachable state or step breaks the property.
    Violated,
    /// A `sometimes` property was seen: a reachable state has what the property asks for.
    Witnessed,
    /// A `sometimes` property, which must hold in at least one reachable state, held in none. So
    /// the scope never reaches the situation that it was written to test, and its other results
    /// prove less than they seem to.
    NotWitnessed,
    /// The scope was not exhausted, and the states visited neither break nor show the property.
    Incomplete,
    /// The scope was exhausted, and nothing happened in it that the property is about.
    NotAsked,
}

impl Verdict {
    /// The verdict as JSON has it.
    pub fn as_str(self) -> &'static str {
        match self {
            Verdict::Holds => "holds",
            Verdict::Violated => "violated",
            Verdict::Witnessed => "witnessed",
            Verdict::NotWitnessed => "not_witnessed",
            Verdict::Incomplete => "incomplete",
            Verdict::NotAsked => "not_asked",
        }
    }
}

/// The verdict on one property of a scope.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PropertyReport {
    /// The property's name.
    pub name: String,
    /// The verdict.
    pub verdict: Verdict,
}

/// The result of one scope.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ScopeReport {
    /// The scope's name.
    pub name: String,
    /// The purpose of the scope, in one line.
    pub description: String,
    /// Its bounds, in one line: replicas, slots, ballots, clients, restarts.
    pub bounds: String,
    /// Whether every state within the bounds was visited.
    pub exhausted: bool,
    /// Why the scope was not exhausted: a violation, or a limit that was reached.
    pub why_incomplete: Option<String>,
    /// Distinct states.
    pub unique_states: u64,
    /// Transitions, including those that led to a known state.
    pub generated_states: u64,
    /// The length of the longest path that was followed.
    pub depth: u64,
    /// Wall time.
    pub seconds: f64,
    /// Transitions per second.
    pub states_per_second: f64,
    /// The highest memory use of the process that was seen during this scope.
    pub peak_memory_bytes: u64,
    /// The probability that two distinct states have the same 64-bit fingerprint. In that case the
    /// search would have skipped one of them.
    pub collision_odds: f64,
    /// The verdict on every property that was judged.
    pub properties: Vec<PropertyReport>,
}

/// An upper bound on the probability that any two of `unique_states` distinct states have the same
/// 64-bit fingerprint: n² / 2^65, at most 1.
pub fn collision_odds(unique_states: u64) -> f64 {
    ((unique_states as f64).powi(2) / 2f64.powi(65)).min(1.0)
}

/// The event that a step begins with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum StepKind {
    /// A message arrives.
    Deliver {
        /// The sender.
        src: String,
        /// The receiver.
        dst: String,
        /// The message in a few words, the same as in the sender's [`StoryStep::sends`].
        label: String,
    },
    /// A timer fires.
    Timeout {
        /// The node or client whose timer it is.
        node: String,
        /// The name of the timer.
        label: String,
    },
    /// A replica crashes and starts again from what it stored.
    Restart {
        /// The replica.
        node: String,
    },
}

/// One step of a counterexample.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoryStep {
    /// The number of the step, from 1.
    pub number: usize,
    /// The node or client that takes the step. The diagram has a lane of this name.
    pub actor: String,
    /// What happens, in one sentence.
    pub what: String,
    /// The same event as data, for the diagram.
    #[serde(flatten)]
    pub kind: StepKind,
    /// What changed in the actor, as `field: before → after`.
    pub changes: Vec<String>,
    /// The messages that the actor sends: receiver and message.
    pub sends: Vec<(String, String)>,
    /// The rules that this step breaks, each with the reason.
    pub broke: Vec<String>,
}

/// A run that breaks a property.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counterexample {
    /// The scope to which the run belongs.
    pub scope: String,
    /// The property that the run breaks.
    pub property: String,
    /// Why the property does not hold, in words.
    pub explanation: String,
    /// The scripted beginning of the scope, one line for each event. The steps follow it.
    #[serde(default)]
    pub beginning: Vec<String>,
    /// The steps, from the state in which the scope begins.
    pub steps: Vec<StoryStep>,
    /// The link to the counterexample's last state in the Explorer, relative to
    /// `http://127.0.0.1:3000/`. Empty if the Explorer has no page for that state.
    pub explore: String,
}

/// How many of the replica's branches the run has covered.
///
/// A *mark* is a coverage point. Each branch of the replica's code that implements a rule of the
/// protocol has one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarksReport {
    /// How many marks there are.
    pub total: usize,
    /// The marks that no scope reached.
    pub unreached: Vec<UnreachedMark>,
}

/// A mark that no scope reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreachedMark {
    /// The mark's name.
    pub name: String,
    /// What happens on the branch that it marks.
    pub meaning: String,
}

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

/// The result of a whole run, as the table shows it and `--json` writes it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RunReport {
    /// The result of each scope that ran, in the order of `check --list`.
    pub scopes: Vec<ScopeReport>,
    /// The sums over these scopes.
    pub totals: Totals,
    /// The coverage of the replica, if every default scope ran.
    pub marks: Option<MarksReport>,
    /// The counterexamples, one for each property that a scope violates.
    pub counterexamples: Vec<CounterexampleSummary>,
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
