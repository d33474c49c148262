//! Lists the standalone scopes: those that check one property and don't run on the engine.
//! Stateright's checker searches each of them, unless the scope is a list of seeded runs.

#[doc(inline)]
pub use paxos_rules::scopes::standalone::{Found, Method, StandaloneScope, scope};

use super::{anywhere, comparisons, identity_laws, machine, plan_laws, settings_operations, widths};

/// The scopes that take one step from every state that the proved invariant allows.
const INDUCTIVE: [StandaloneScope; 5] = [
    anywhere::SCOPE,
    anywhere::SCOPE_AT_WORK,
    anywhere::SCOPE_OF_TWO_SLOTS,
    anywhere::SCOPE_OF_OWNERS,
    anywhere::SCOPE_TRUNCATED,
];

/// The number of scopes at the front of [`all`] that use stateright's plain `ActorModel`.
pub const PLAIN_COUNT: usize = super::plain::SCOPES.len();

/// Returns all standalone scopes.
pub fn all() -> Vec<StandaloneScope> {
    [
        &super::plain::SCOPES[..],
        &super::combinations::SCOPES,
        &[machine::SCOPE, comparisons::SCOPE],
        &INDUCTIVE,
        &[settings_operations::SCOPE],
        &paxos_rules::store::nodes::SCOPES,
        &[identity_laws::SCOPE, widths::SCOPE],
        crate::rules::storage::SCOPES,
        &crate::rules::storage::OPERATOR,
        &[plan_laws::SCOPE],
        crate::rules::store::standalone::SCOPES,
        crate::rules::store::standalone::LEASE_QUORUM,
        &crate::rules::store::LOST_MAJORITY,
    ]
    .concat()
}

/// The scope called `name`.
pub fn find(name: &str) -> Option<StandaloneScope> {
    all().into_iter().find(|alone| alone.name == name)
}
