//! Scopes with one property that the engine does not run. Stateright's checker searches each of
//! them, unless it is a list of cases or of seeded runs.

#[doc(inline)]
pub use paxos_rules_core::scopes::standalone::{Alone, Found, scope};
#[doc(hidden)]
pub use paxos_rules_core::scopes::standalone::{ListedScope, Method};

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
    listed().into_iter().map(|listed| listed.scope).collect()
}

/// All scopes of this kind, each with its method.
#[doc(hidden)]
pub fn listed() -> Vec<ListedScope> {
    checked_by(Method::SingleSteps, super::plain::SCOPES)
        .chain(checked_by(Method::Seeded, [super::combinations::SCOPE]))
        .chain(checked_by(Method::SingleSteps, ALL))
        .chain(membership::SCOPES)
        .chain(checked_by(Method::CoarseSteps, full_disks::SCOPES))
        .chain(checked_by(Method::CoarseSteps, full_node_behind::SCOPES))
        .chain(checked_by(Method::Cases, [replica_cases::SCOPE, identity_cases::SCOPE]))
        .chain(checked_by(Method::Seeded, [widths::SCOPE]))
        .chain(crate::storage::SCOPES.iter().copied())
        .chain(checked_by(Method::SingleSteps, crate::storage::OPERATOR))
        .chain(checked_by(Method::Cases, [plan_cases::SCOPE]))
        .chain(crate::store::standalone::SCOPES.iter().copied())
        .chain(checked_by(Method::CoarseSteps, crate::store::LOST_MAJORITY))
        .collect()
}

fn checked_by<const N: usize>(method: Method, scopes: [Alone; N]) -> impl Iterator<Item = ListedScope> {
    scopes.into_iter().map(move |scope| ListedScope { method, scope })
}

/// The scope called `name`.
pub fn find(name: &str) -> Option<Alone> {
    all().into_iter().find(|alone| alone.name == name)
}
