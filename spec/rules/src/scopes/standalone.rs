//! Lists the standalone scopes: those that check one property and don't run on the engine.
//! Stateright's checker searches each of them, unless the scope is a list of fixed cases or of
//! seeded runs.

#[doc(inline)]
pub use paxos_rules_core::scopes::standalone::{Alone, Found, scope};
#[doc(hidden)]
pub use paxos_rules_core::scopes::standalone::{ListedScope, Method};

use super::{
    anywhere, comparisons, full_disks, full_node_behind, identity_cases, machine, membership, plan_cases, plan_laws,
    replica_cases, widths,
};

/// The standalone scopes of release 0.2.0. [`all`] lists the current ones.
pub const ALL: [Alone; 7] = [
    machine::SCOPE,
    comparisons::SCOPE,
    anywhere::SCOPE,
    anywhere::SCOPE_AT_WORK,
    anywhere::SCOPE_OF_TWO_SLOTS,
    anywhere::SCOPE_OF_OWNERS,
    anywhere::SCOPE_TRUNCATED,
];

/// The scopes that take one step from every state that the proved invariant allows.
const INDUCTIVE: [Alone; 5] = [
    anywhere::SCOPE,
    anywhere::SCOPE_AT_WORK,
    anywhere::SCOPE_OF_TWO_SLOTS,
    anywhere::SCOPE_OF_OWNERS,
    anywhere::SCOPE_TRUNCATED,
];

/// The number of scopes at the front of [`all`] that use stateright's plain `ActorModel`.
#[doc(hidden)]
pub const PLAIN_COUNT: usize = super::plain::SCOPES.len();

/// Returns all standalone scopes.
pub fn all() -> Vec<Alone> {
    listed().into_iter().map(|listed| listed.scope).collect()
}

/// Returns all standalone scopes, each with the method by which it is checked.
#[doc(hidden)]
pub fn listed() -> Vec<ListedScope> {
    checked_by(Method::SingleSteps, super::plain::SCOPES)
        .chain(checked_by(Method::Seeded, super::combinations::SCOPES))
        .chain(checked_by(Method::SingleSteps, [machine::SCOPE, comparisons::SCOPE]))
        .chain(checked_by(Method::Induction, INDUCTIVE))
        .chain(membership::SCOPES)
        .chain(checked_by(Method::CoarseSteps, full_disks::SCOPES))
        .chain(checked_by(Method::CoarseSteps, full_node_behind::SCOPES))
        .chain(checked_by(Method::Cases, [replica_cases::SCOPE, identity_cases::SCOPE]))
        .chain(checked_by(Method::Seeded, [identity_cases::laws::SCOPE, widths::SCOPE]))
        .chain(crate::storage::SCOPES.iter().copied())
        .chain(checked_by(Method::SingleSteps, crate::storage::OPERATOR))
        .chain(checked_by(Method::Cases, [plan_cases::SCOPE]))
        .chain(checked_by(Method::Seeded, [plan_laws::SCOPE]))
        .chain(crate::store::standalone::SCOPES.iter().copied())
        .chain(crate::store::standalone::LEASE_QUORUM.iter().copied())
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
