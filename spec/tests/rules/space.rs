//! Tests the search with stateright's checker, which runs the scopes that the engine does not.

use paxos_spec::rules::scopes::identity;
use paxos_spec::rules::scopes::run::RunOptions;

#[test]
fn only_a_limit_changes_which_states_are_visited() {
    let mut scope = identity::find("lost-without-witness").unwrap();
    let plain = RunOptions::default();
    scope.default = false;
    let search = |options| scope.search(&options, None).report;
    let [reduced, shared] = [1, 3].map(|threads| search(RunOptions { threads, ..plain.clone() }));
    let whole = search(RunOptions { salt: 7, reductions: false, ..plain.clone() });
    assert!(reduced.exhausted && whole.generated_states > reduced.generated_states);
    assert_eq!(shared.generated_states, reduced.generated_states);
    for other in [whole, shared] {
        assert_eq!((other.unique_states, &other.properties), (reduced.unique_states, &reduced.properties));
    }
    assert!(search(RunOptions { memory_mib: Some(0), ..plain }).why_incomplete.unwrap().contains("--memory-mib"));
}
