//! Scopes with one property that the engine does not run. Stateright's checker searches each of
//! them, unless it is a list of cases or of seeded runs.

#[doc(inline)]
pub use paxos_rules_core::scopes::standalone::{Alone, Found, scope};

use super::{
    anywhere, comparisons, full_disks, full_node_behind, identity_cases, machine, membership, plan_cases,
    replica_cases, widths,
};

/// The scopes of this kind that release 0.2.0 has. [`all`] lists every one.
pub const ALL: [Alone; 7] = [
    machine::SCOPE,
    comparisons::SCOPE,
    anywhere::SCOPE,
    anywhere::SCOPE_AT_WORK,
    anywhere::SCOPE_OF_TWO_SLOTS,
    anywhere::SCOPE_OF_OWNERS,
    anywhere::SCOPE_TRUNCATED,
];

/// So many scopes at the front of [`all`] are plain models of stateright.
#[doc(hidden)]
pub const PLAIN_COUNT: usize = super::plain::SCOPES.len();

/// All scopes of this kind.
pub fn all() -> Vec<Alone> {
    let cases = [replica_cases::SCOPE, identity_cases::SCOPE, widths::SCOPE];
    super::plain::SCOPES
        .into_iter()
        .chain([super::combinations::SCOPE])
        .chain(ALL)
        .chain(membership::SCOPES)
        .chain(full_disks::SCOPES)
        .chain(full_node_behind::SCOPES)
        .chain(cases)
        .chain(crate::storage::SCOPES.iter().copied())
        .chain(crate::storage::OPERATOR)
        .chain([plan_cases::SCOPE])
        .chain(crate::store::standalone::SCOPES.iter().copied())
        .chain(crate::store::LOST_MAJORITY)
        .collect()
}

/// The scope called `name`.
pub fn find(name: &str) -> Option<Alone> {
    all().into_iter().find(|alone| alone.name == name)
}
