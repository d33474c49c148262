//! Cases of the store by itself, without replicas.

mod bulk;
mod capacity;
mod catching_up;
mod generated;
mod limits;
mod listings;
mod operators;
mod outlier_member;
mod quotas;
mod renewals;
mod repeats;
mod rewrites;
mod roles;
mod timers;
mod tombstones;
mod waiting;

use paxos_spec::rules::scopes::probe::Tally;
use paxos_spec::rules::store::standalone::{
    Check, Pair, Questions, at_level_2, brief, pair, raised, reference, requests, snapshot,
};

/// A description, and the function that checks it.
type Case = (&'static str, fn() -> Check);

fn check(cases: &[Case]) {
    for (description, check) in cases {
        check().unwrap_or_else(|why| panic!("{description}: {why}"));
    }
}

tests! {
    "cases::store";
    bulk: check(&bulk::CASES),
    capacity: check(&capacity::CASES),
    catching_up: check(&catching_up::CASES),
    limits: check(&[&limits::CASES[..], &generated::CASES].concat()),
    listings: check(&listings::CASES),
    login_ages: check(&outlier_member::CLOCKS),
    operators: check(&operators::CASES),
    quotas: check(&quotas::CASES),
    renewals: check(&renewals::CASES),
    repeats: super::assert_passes(Tally::run(repeats::cases)),
    rewrites: check(&rewrites::CASES),
    roles: check(&roles::CASES),
    small_members: check(&outlier_member::QUOTAS),
    tombstones: check(&tombstones::CASES),
}
