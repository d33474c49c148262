//! Stateright's search of the scopes that the engine does not run.

use paxos_rules::scopes::identity;
use paxos_rules::scopes::run::RunOptions;

#[test]
fn the_states_depend_neither_on_the_salt_nor_on_the_reduction() {
    let (scope, plain) = (identity::find("lost-without-witness").unwrap(), RunOptions::default());
    let reduced = scope.check(&scope.model(), &plain, None).report;
    let whole = scope.check(&scope.model(), &RunOptions { salt: 7, reductions: false, ..plain.clone() }, None).report;
    assert!(reduced.exhausted && whole.generated_states > reduced.generated_states);
    for other in [whole, scope.search(&plain, None).report] {
        assert_eq!((other.unique_states, &other.properties), (reduced.unique_states, &reduced.properties));
    }
}
