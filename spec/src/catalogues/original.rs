//! The scopes of the Go original.

use crate::cli::ScopeRun;
use crate::engine;
use crate::report::{Counterexample, PropertyReport, ScopeReport, StepKind, StoryStep, Verdict, collision_odds};
use paxos_original as original;

/// The scopes of the Go original: the name of each, and what its violation shows.
pub(super) const ORIGINALS: [(&str, &str); 2] = [
    ("original-tie", "the Go original: a tie between two answers, two proposers"),
    ("original-overwritten", "the Go original: a promise overwrites the accepted ballot, three ballots"),
];

/// Runs a scope of the Go original. `None` if `name` is none.
pub(super) fn run_original(name: &str) -> Option<ScopeRun> {
    let index = ORIGINALS.iter().position(|(other, _)| *other == name)?;
    let (mechanism, scope) = original::SCOPES[index];
    let found = original::find_disagreement(mechanism, scope, original::AGREEMENT);
    let verdict = if found.is_some() { Verdict::Violated } else { Verdict::Holds };
    let (unique, generated) = found.as_ref().map_or((0, 0), |e| (e.unique_states as u64, e.generated_states as u64));
    let report = ScopeReport {
        name: name.into(),
        description: ORIGINALS[index].1.into(),
        bounds: "3 nodes, one slot".into(),
        exhausted: found.is_none(),
        why_incomplete: None,
        unique_states: unique,
        generated_states: generated,
        depth: found.as_ref().map_or(0, |e| e.steps.len() as u64),
        seconds: 0.0,
        states_per_second: 0.0,
        peak_memory_bytes: engine::resident_bytes(),
        collision_odds: collision_odds(unique),
        properties: vec![PropertyReport { name: original::AGREEMENT.into(), verdict }],
    };
    let counterexamples = found
        .map(|exhibit| Counterexample {
            scope: name.into(),
            property: original::AGREEMENT.into(),
            explanation: exhibit.broken,
            beginning: Vec::new(),
            steps: (1..)
                .zip(exhibit.steps)
                .map(|(number, line)| StoryStep {
                    number,
                    actor: "original".into(),
                    kind: StepKind::Timeout { node: "original".into(), label: line.clone() },
                    what: line,
                    changes: Vec::new(),
                    sends: Vec::new(),
                    broke: Vec::new(),
                })
                .collect(),
            explore: String::new(),
        })
        .into_iter()
        .collect();
    Some(ScopeRun { report, counterexamples })
}
