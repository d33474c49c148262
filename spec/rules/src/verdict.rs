//! The results of a search as plain data, and the decision whether a run has passed.
//!
//! [`crate::scopes::run`] gives each property its [`Verdict`], and [`conclude`] decides from the
//! verdicts. How the results are shown is left to the caller.

use paxos_consensus::coverage::CoveragePoint;
use paxos_store::StoreCoveragePoint;
use serde::{Deserialize, Serialize};

/// The result of a run of several scopes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Conclusion {
    /// Every state was visited, and every property holds.
    Passed,
    /// A property is violated, or something that must happen never did.
    Failed,
    /// Nothing has failed, but not every state was visited.
    Incomplete,
}

/// Decides whether a run has passed. `skipped` is the number of requested scopes that did not run.
/// The first of these that applies decides:
///
/// - failed if a property is violated, or a fully explored scope never showed an expected event;
/// - incomplete if a scope was skipped or not fully explored;
/// - failed if the replica has a coverage point that no scope reached;
/// - passed.
pub fn conclude(scopes: &[ScopeReport], skipped: usize, marks: Option<&CoverageReport>) -> Conclusion {
    let has = |scope: &ScopeReport, wanted: Verdict| scope.properties.iter().any(|p| p.verdict == wanted);
    if scopes.iter().any(|scope| has(scope, Verdict::Violated) || scope.exhausted && has(scope, Verdict::NotWitnessed))
    {
        Conclusion::Failed
    } else if skipped > 0 || scopes.iter().any(|scope| !scope.exhausted || has(scope, Verdict::Incomplete)) {
        Conclusion::Incomplete
    } else if marks.is_some_and(|marks| !marks.unreached.is_empty()) {
        Conclusion::Failed
    } else {
        Conclusion::Passed
    }
}

/// The result of running a scope.
#[derive(Clone, Debug, PartialEq)]
pub struct ScopeRun {
    /// Counts and verdicts.
    pub report: ScopeReport,
    /// One counterexample for each property that is violated.
    pub counterexamples: Vec<Counterexample>,
}

/// The result of one property in one scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The property holds in every reachable state.
    Holds,
    /// A reachable state or step breaks the property.
    Violated,
    /// A `sometimes` property holds in at least one reachable state.
    Witnessed,
    /// A `sometimes` property, which must hold in at least one reachable state, held in none. So
    /// the scope never reaches the situation that it was written to test, and its other results
    /// prove less than they seem to.
    NotWitnessed,
    /// The scope was not exhausted, and the states visited neither break nor show the property.
    Incomplete,
    /// The scope was exhausted, and the event that the property is about never happened in it.
    NotAsked,
}

impl Verdict {
    /// Returns the verdict's name in JSON output.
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
    /// The verdict on every property that was checked.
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

/// A message that a step sends: its receiver, its label and, if it can have no effect, the reason.
pub type Sent = (String, String, Option<String>);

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
    /// Every message that it sends.
    pub sends: Vec<Sent>,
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
    /// An explanation of why the property does not hold.
    pub explanation: String,
    /// The scripted beginning of the scope, one line for each event. The steps follow it.
    #[serde(default)]
    pub beginning: Vec<String>,
    /// The steps, from the state in which the scope begins.
    pub steps: Vec<StoryStep>,
    /// The link to the counterexample's last state in the Explorer, relative to
    /// `http://127.0.0.1:8300/`. Empty if the Explorer has no page for that state.
    pub explore: String,
}

/// How many of the replica's branches the run has covered.
///
/// A *mark* is a coverage point. Each branch of the replica's code that implements a rule of the
/// protocol has one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoverageReport {
    /// How many marks there are.
    pub total: usize,
    /// The marks that no scope reached.
    pub unreached: Vec<UnreachedCoveragePoint>,
}

/// A mark that no scope reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreachedCoveragePoint {
    /// The mark's name.
    pub name: String,
    /// What happens on the branch that it marks.
    pub meaning: String,
}

/// The model's coverage points: for each its name, its description, and whether a scope has
/// reached it in this process.
pub fn coverage_points() -> Vec<(String, String, bool)> {
    let point =
        |name: &dyn std::fmt::Debug, meaning: &str, reached| (format!("{name:?}"), meaning.trim().to_owned(), reached);
    let mut all: Vec<_> = CoveragePoint::ALL.iter().map(|it| point(it, it.meaning(), it.reached())).collect();
    all.extend(StoreCoveragePoint::ALL.iter().map(|it| point(it, it.meaning(), it.reached())));
    all
}

/// Summarises the coverage of `points`, which have the format of [`coverage_points`].
pub fn coverage(points: Vec<(String, String, bool)>) -> CoverageReport {
    let total = points.len();
    let unreached = points.into_iter().filter(|(_, _, reached)| !reached);
    CoverageReport {
        total,
        unreached: unreached.map(|(name, meaning, _)| UnreachedCoveragePoint { name, meaning }).collect(),
    }
}
