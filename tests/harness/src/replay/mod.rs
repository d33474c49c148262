//! Replays a counterexample from the model checker on real nodes, over an in-memory network.
//!
//! Each step's input goes to the node that takes the step. These results are compared with the
//! model's:
//!
//! - the messages and answers sent, ignoring order and duplicates;
//! - the durable state saved, except the content of a snapshot;
//! - the node's status afterwards, and its keys and values;
//! - which timers are set, but not for how long.
//!
//! If all steps agree, real nodes violate the property too, on two conditions. The property must
//! depend only on what was compared. And a node's messages to itself must arrive as they do in a
//! real node: in order, once, and with no restart in between.

pub mod file;
pub mod nodes;

use file::{Counterexample, Input, Replay, ReplayStep, ReportedState};
use nodes::{Nodes, StepOutputs};
use std::collections::BTreeSet;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The property that no handler panics.
const NO_PANIC: &str = "no-panic";
/// The property that a replica has set a timer for everything that it waits for.
const TIMERS_SET: &str = "timers-set";
/// The properties whose violation a replay on real nodes can confirm. They depend only on what the
/// replay compares: messages, saved durable state, each node's status and keys, and which timers
/// are set.
///
/// The other properties either do not concern the steps of replicas, or depend on data that the
/// replay does not compare:
///
/// - later steps (`progress`, `dead-stays-dead`);
/// - the duration of a timer (`timers-as-long`);
/// - the content of a snapshot, a session or a queue (`snapshots`, `sessions`, `bounded`);
/// - how many times a message is sent (`sent-once`).
const CONFIRMABLE_PROPERTIES: [&str; 17] = [
    "agreement",
    "decided-is-chosen",
    "validity",
    "promises-kept",
    "one-value-a-ballot",
    "prefix",
    "linearizable",
    "exactly-once",
    "refused-is-never-applied",
    "local-reads-never-go-back",
    "one-answer",
    "answers-fit",
    "same-answer-again",
    "refines-spec",
    "inductive-invariant",
    NO_PANIC,
    TIMERS_SET,
];

/// The outcome of replaying a counterexample.
#[derive(Debug, PartialEq, Eq)]
pub struct ReplayOutcome {
    /// How many steps the nodes took as in the counterexample.
    pub taken: usize,
    /// How many steps were skipped because they belong to clients.
    pub client_steps_skipped: usize,
    /// How many messages a node received from itself in a way that no real loop delivers them.
    pub irregular_deliveries: usize,
    /// The first step in which the nodes differed from the counterexample.
    pub first_difference: Option<Difference>,
    /// Why the replay proves nothing, even if the nodes took the same steps.
    pub inconclusive_reason: Option<String>,
}

/// How real nodes differed from a counterexample.
#[derive(Debug, PartialEq, Eq)]
pub struct Difference {
    /// The number of the step. Steps are numbered from 1; 0 means the nodes' initial start.
    pub step: usize,
    pub description: String,
}

/// What the outcome says about real nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Real nodes break the property too.
    Violated,
    /// Real nodes act differently.
    Differs,
    /// Real nodes act the same way, but it stays open whether they break the property.
    Inconclusive,
}

impl ReplayOutcome {
    pub fn verdict(&self) -> Verdict {
        match (&self.first_difference, &self.inconclusive_reason) {
            (Some(_), _) => Verdict::Differs,
            (None, Some(_)) => Verdict::Inconclusive,
            (None, None) => Verdict::Violated,
        }
    }
}

/// Replays a counterexample on real nodes, up to the first step in which they differ from the
/// model. Returns an error if the counterexample cannot be replayed.
pub fn run_replay(example: &Counterexample) -> Result<ReplayOutcome, String> {
    run_replay_with(example, Nodes::new)
}

/// As [`run_replay`], with nodes that `start` makes.
pub fn run_replay_with(
    example: &Counterexample,
    start: impl FnOnce(&Replay) -> Result<Nodes, String>,
) -> Result<ReplayOutcome, String> {
    let replay = &example.replay;
    let no_panic = example.property == NO_PANIC;
    let mut replayed = ReplayOutcome {
        taken: 0,
        client_steps_skipped: 0,
        irregular_deliveries: 0,
        first_difference: None,
        inconclusive_reason: None,
    };
    let has_no_node_step = replay.steps.iter().all(|step| step.node >= replay.replicas);
    if has_no_node_step && !no_panic {
        return Err("it has no step of a node".into());
    }
    let started = catch_unwind(AssertUnwindSafe(|| start(replay)));
    let mut nodes = match started {
        // `has_no_node_step` means that no node takes a step in the counterexample, because the
        // model's replica panicked while starting. A real node has now panicked while starting too,
        // so the replay agrees with the model.
        Err(_) if has_no_node_step => return Ok(replayed),
        Err(_) => {
            return Ok(ReplayOutcome {
                first_difference: Some(Difference { step: 0, description: "a node panics at its first start".into() }),
                ..replayed
            });
        }
        Ok(_) if has_no_node_step => {
            return Ok(ReplayOutcome {
                first_difference: Some(Difference { step: 0, description: "no node panics at its first start".into() }),
                ..replayed
            });
        }
        Ok(nodes) => nodes?,
    };
    for (number, step) in (1..).zip(&replay.steps) {
        if step.node >= replay.replicas {
            replayed.client_steps_skipped += 1;
            continue;
        }
        let last = number == replay.steps.len();
        let taken = catch_unwind(AssertUnwindSafe(|| nodes.take(step)));
        let mismatch = match taken {
            Err(_) if last && no_panic => None,
            Err(_) => Some("the node panics".to_owned()),
            Ok(Err(why)) => Some(why),
            Ok(Ok(_)) if last && no_panic => Some("the node does not panic".to_owned()),
            Ok(Ok(out)) => difference(step, &out),
        };
        if let Some(why) = mismatch {
            replayed.first_difference =
                Some(Difference { step: number, description: format!("{}: {why}", describe_step(step)) });
            break;
        }
        replayed.taken += 1;
    }
    replayed.irregular_deliveries = nodes.irregular_deliveries;
    replayed.inconclusive_reason = inconclusive_reason(example, nodes.irregular_deliveries);
    Ok(replayed)
}

/// Returns the reason why matching steps would not confirm the violation, if there is one.
fn inconclusive_reason(example: &Counterexample, irregular_deliveries: usize) -> Option<String> {
    let property = &example.property;
    let without_timers = |step: &ReplayStep| step.after.as_ref().is_some_and(|after| after.timers.is_none());
    if irregular_deliveries > 0 {
        Some(format!(
            "{irregular_deliveries} messages from a node to itself were reordered, repeated or delivered after a restart, which a real node never does"
        ))
    } else if !CONFIRMABLE_PROPERTIES.contains(&property.as_str()) {
        Some(format!("`{property}` depends on something that the replay does not compare"))
    } else if property == TIMERS_SET && example.replay.steps.iter().any(without_timers) {
        Some("the file, of an earlier version, does not say which timers are set".into())
    } else {
        None
    }
}

/// Describes how the real node's outcome, `out`, differs from the model's outcome in `step`.
/// Returns `None` if they agree.
fn difference(step: &ReplayStep, out: &StepOutputs) -> Option<String> {
    let expected: BTreeSet<_> = step.sends.iter().cloned().collect();
    let missing: Vec<_> = expected.difference(&out.sends).collect();
    let unexpected: Vec<_> = out.sends.difference(&expected).collect();
    let mut differences = Vec::new();
    if !missing.is_empty() {
        differences.push(format!("it does not send {missing:?}"));
    }
    if !unexpected.is_empty() {
        differences.push(format!("it sends {unexpected:?}"));
    }
    if step.saves != out.saves {
        differences.push(format!("it saves {:?}, and not {:?}", out.saves, step.saves));
    }
    let mut after = out.after.clone();
    if let (Some(seen), Some(ReportedState { timers: None, .. })) = (&mut after, &step.after) {
        seen.timers = None;
    }
    if step.after != after {
        differences.push(format!("it says {after:?}, and not {:?}", step.after));
    }
    (!differences.is_empty()).then(|| differences.join("; "))
}

/// Describes a step.
pub fn describe_step(step: &ReplayStep) -> String {
    match &step.input {
        Input::Start => format!("node {} starts again", step.node),
        Input::Timeout(timer) => format!("node {}: its timer {timer:?} runs out", step.node),
        Input::Deliver { src, msg } => format!("node {} receives {msg:?} from {}", step.node, usize::from(*src)),
    }
}

impl fmt::Display for ReplayOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.first_difference, &self.inconclusive_reason) {
            (Some(Difference { step: 0, description: why }), _) => {
                write!(f, "the nodes differ from the model before the first step: {why}")
            }
            (Some(Difference { step: number, description: why }), _) => {
                write!(f, "the nodes match the model in {} steps, and differ in step {number}: {why}", self.taken)
            }
            (None, Some(why)) => {
                write!(f, "the nodes match the model in all {} steps, but that proves nothing: {why}", self.taken)
            }
            (None, None) if self.taken == 0 => {
                write!(f, "a node panics at its first start: real nodes violate the property too")
            }
            (None, None) => {
                write!(f, "the nodes match the model in all {} steps: real nodes violate the property too", self.taken)
            }
        }
    }
}
