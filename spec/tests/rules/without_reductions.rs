//! Tests that the checker's state-space reductions hide nothing. The reductions remove messages
//! that can no longer have any effect, and must change nothing else.
//!
//! Small scopes are explored twice, with and without the reductions. Both runs must give the same
//! verdicts and reach the same *projections*. The projection of a state is everything except the
//! messages in flight: each node's state, storage and timers, and the recorded history.

use paxos_engine::Ghost;
use paxos_spec::rules::properties::effect::digest;
use paxos_spec::rules::scopes::{Scope, Variation, catalogue};
use stateright::{Expectation, Model};
use std::collections::{BTreeMap, BTreeSet};

/// Further scopes that can be exhausted without reductions, besides those marked as `small`.
const ALSO_SMALL: [&str; 8] = [
    "shortcuts-two-leaders",
    "shortcuts-two-slots",
    "varied-entry-windows",
    "two-replicas",
    "catch-up",
    "candidate-behind",
    "pre-vote",
    "step-down",
];

#[derive(Default)]
struct Exploration {
    states: usize,
    nodes: BTreeSet<(usize, u64)>,
    records: BTreeSet<u64>,
    together: BTreeSet<u64>,
    violated: BTreeSet<&'static str>,
    witnessed: BTreeSet<&'static str>,
}

fn visit(scope: &Scope, reduce: bool) -> Exploration {
    let system =
        scope.system(Variation { reduce, ..Variation::default() }).unwrap_or_else(|broken| panic!("{}", broken.why()));
    let predicates = system.interner().ghost().predicates();
    let mut seen = Exploration::default();
    let mut known = BTreeSet::new();
    let mut digests = BTreeMap::new();
    let mut pending = system.init_states();
    while let Some(state) = pending.pop() {
        if !known.insert(digest(&state)) {
            continue;
        }
        seen.states += 1;
        let view = system.view(&state);
        let mut parts = Vec::new();
        for (node, local) in view.locals().enumerate() {
            // The engine stores each component once, so its address identifies it.
            let part = *digests
                .entry(std::ptr::from_ref(local).addr())
                .or_insert_with(|| digest(&(node, &local.state, &local.stored, &local.timers)));
            seen.nodes.insert((node, part));
            parts.push(part);
        }
        let record = std::ptr::from_ref(view.record()).addr();
        let record = *digests.entry(record).or_insert_with(|| digest(view.record()));
        seen.records.insert(record);
        parts.push(record);
        // Witnesses depend on the projection alone.
        if seen.together.insert(digest(&parts)) {
            for (index, predicate) in predicates.iter().enumerate() {
                if predicate.expectation == Expectation::Sometimes && system.interner().ghost().evaluate(index, &view) {
                    seen.witnessed.insert(predicate.name);
                }
            }
        }
        seen.violated.extend(system.violated(&state));
        pending.extend(system.next_states(&state));
    }
    seen
}

#[test]
#[ignore = "slow without optimisation: `.ci/run slow`"]
fn the_reductions_hide_nothing_in_small_scopes() {
    let small = |scope: &Scope| scope.small || ALSO_SMALL.contains(&scope.name);
    let mut reduced_at_all = false;
    for scope in catalogue::scopes().iter().filter(|scope| small(scope)) {
        let whole = visit(scope, false);
        let reduced = visit(scope, true);
        let name = scope.name;
        println!("{name}: {} states, {} reduced, {} projections", whole.states, reduced.states, whole.together.len());
        assert_eq!(whole.violated, reduced.violated, "{name}");
        assert_eq!(whole.witnessed, reduced.witnessed, "{name}");
        assert!(whole.nodes == reduced.nodes, "{name}: local states differ");
        assert!(whole.records == reduced.records, "{name}: records differ");
        assert!(whole.together == reduced.together, "{name}: local states and records together differ");
        assert!(reduced.states <= whole.states, "{name}");
        reduced_at_all |= reduced.states < whole.states;
    }
    assert!(reduced_at_all);
}
