//! Fixed cases of the model, for what searches leave out: limits, and rules that only save work.
//!
//! A case states what a rule is meant to do, and does not show that it is right. If you change
//! it on purpose, change its cases. Mutants name these tests, and `spec/mutation/run` runs them.

/// Defines a test for each entry, and lists them in `TESTS` for the table of varied fields.
macro_rules! tests {
    ($module:literal; $($name:ident: $body:expr,)*) => {
        pub(crate) const TESTS: &[(&str, fn())] = &[$((concat!($module, "::", stringify!($name)), || $body)),*];
        $(#[test] fn $name() { $body })*
    };
}

mod identity;
mod member_roles;
mod node;
mod planner;
mod replica;
mod reports;
mod storage;
pub(crate) mod store;

use paxos_spec::rules::coverage::LEFT_TO_CASES;
use paxos_spec::rules::scopes::probe::Tally;
use paxos_spec::rules::scopes::standalone::Found;
use paxos_spec::rules::verdict::coverage_points;

fn assert_passes(found: Found) {
    if let Some((steps, why)) = found.broken {
        panic!("{why}, after:\n{}", steps.join("\n"));
    }
    assert!(found.unique > 0, "no case has run");
}

#[test]
fn each_coverage_point_that_no_scope_has_is_reached() {
    let unreached = || {
        let points = coverage_points();
        let is_reached = |name: &str| points.iter().any(|(point, _, is_reached)| point == name && *is_reached);
        Vec::from_iter(LEFT_TO_CASES.into_iter().filter(|name| !is_reached(name)))
    };
    // The other tests of this process may have reached them already.
    TESTS.iter().chain(store::TESTS).take_while(|_| !unreached().is_empty()).for_each(|(_, test)| test());
    assert_eq!(unreached(), [""; 0]);
}

#[test]
fn each_test_that_a_mutant_names_exists() {
    let root = crate::documentation::root();
    for mutant in mutant_patch::table::read_all_mutant_tables(&root, paxos_spec::mutants::DIRECTORY).unwrap() {
        let exists = |test: &String| TESTS.iter().chain(store::TESTS).any(|(name, _)| name == test);
        assert!(mutant.test.iter().all(exists), "{}: {:?}", mutant.name, mutant.test);
    }
}

tests! {
    "cases";
    identity: assert_passes(Tally::run(identity::cases)),
    member_roles: assert_passes(Tally::run(member_roles::cases)),
    node: node::cases(),
    promotions: assert_passes(Tally::run(|it| reports::promotions(it).and_then(|()| reports::promotions_of_distant_learners(it)))),
    replica: assert_passes(Tally::run(replica::cases)),
    storage: assert_passes(storage::cases()),
    storage_planner: assert_passes(Tally::run(planner::cases)),
    upgrades: assert_passes(Tally::run(reports::upgrades)),
}
