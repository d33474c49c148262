//! A report and a counterexample for the unit tests of the texts that are made of them.

use super::{Counterexample, PropertyReport, RunReport, ScopeReport, StepKind, StoryStep, Totals, Verdict};
use crate::rules::scopes::standalone::Found;

/// The report of an exhausted scope in which every property holds.
pub(crate) fn report(name: &str) -> ScopeReport {
    let found = Found { unique: 4408, generated: 20123, depth: 31, broken: None };
    ScopeReport {
        peak_memory_bytes: 64 << 20,
        properties: vec![
            PropertyReport { name: "agreement".into(), verdict: Verdict::Holds },
            PropertyReport { name: "validity".into(), verdict: Verdict::Holds },
            PropertyReport { name: "value recovered".into(), verdict: Verdict::Witnessed },
        ],
        ..found.report(name, &format!("what {name} is for"), "3 replicas, 1 slot, 3 ballots".into(), 0.5)
    }
}

/// A run of one second.
pub(crate) fn run(scopes: Vec<ScopeReport>, exit_status: u8) -> RunReport {
    let totals = Totals::of(&scopes, 1.0);
    RunReport { scopes, totals, marks: None, counterexamples: vec![], harm: None, record: None, exit_status }
}

fn deliver(src: &str, dst: &'static str, label: &str) -> (&'static str, String, StepKind) {
    let kind = StepKind::Deliver { src: src.into(), dst: dst.into(), label: label.into() };
    (dst, format!("{dst} receives {label} from {src}"), kind)
}

/// A counterexample of six steps: an acceptor forgets its promise when it restarts.
pub(crate) fn counterexample() -> Counterexample {
    let timeout = StepKind::Timeout { node: "node 0".into(), label: "Election".into() };
    let restart = StepKind::Restart { node: "node 1".into() };
    let prepare = "Prepare{0.0}";
    let promise = "Promise{0.0, nothing}";
    let accept = "Accept{0.0, slot 0, a}";
    let fires = ("node 0", "node 0: its Election timer fires".into(), timeout);
    let mut steps = Vec::new();
    for ((actor, what, kind), change, sent, receivers) in [
        (fires, Some("role: follower → candidate"), prepare, &[1, 2][..]),
        (deliver("node 0", "node 1", prepare), None, promise, &[0]),
        (deliver("node 1", "node 0", promise), None, accept, &[1, 2]),
        (deliver("node 2", "node 1", "Prepare{1.2}"), Some("promised: 0.0 → 1.2"), "", &[]),
        (("node 1", "node 1 restarts".into(), restart), Some("promised: 1.2 → none"), "", &[]),
        (deliver("node 0", "node 1", accept), None, "Accepted{0.0}", &[0]),
    ] {
        let number = steps.len() + 1;
        let changes = Vec::from_iter(change.map(String::from));
        let sends = receivers.iter().map(|node| (format!("node {node}"), sent.into(), None)).collect();
        steps.push(StoryStep { number, actor: actor.into(), what, kind, changes, sends, broke: vec![] });
    }
    steps[5].broke.push("promises-kept: node 1 votes in ballot 0.0 after it promised 1.2".into());
    Counterexample {
        scope: "one-slot".into(),
        property: "promises-kept".into(),
        explanation: "Node 1 promised ballot 1.2 to node 2, and voted in ballot 0.0 afterwards.".into(),
        beginning: vec![],
        steps,
        explore: "#/steps/1/2/3".into(),
    }
}
