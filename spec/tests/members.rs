//! Tests that the scopes with membership changes reach the steps that they were written for.

use paxos_consensus::replica::Role;
use paxos_spec::scopes::{Variation, catalogue};
use stateright::Model;

/// The abstract protocol stores one slot at a time. Here a promise lies between two of them.
#[test]
fn one_step_decides_a_change_promises_a_new_ballot_and_decides_the_next_slot() {
    let scope = catalogue::find("members-amid-decisions").unwrap();
    let system = scope.system(Variation::default()).unwrap();
    // The leader's timer, its heartbeat to the learner, and the learner's answer.
    let mut states = system.init_states();
    for _ in 0..3 {
        states = states.iter().flat_map(|state| system.next_states(state)).collect();
    }
    states.retain(|state| {
        let view = system.view(state);
        let node = view.locals().next().unwrap();
        let prepares = matches!(node.state.replica().unwrap().role, Role::Preparing(_));
        prepares && node.stored.as_ref().is_some_and(|stored| (stored.promised_at, stored.decided) == (4, 5))
    });
    assert!(!states.is_empty());
    assert!(states.iter().all(|state| system.violated(state).is_empty()));
}
