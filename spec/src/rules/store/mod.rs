//! The scopes that check the key-value store of deployed nodes, `paxos_store`.

pub mod standalone;

pub use paxos_rules::store::{LOST_MAJORITY, messages, replicated};

/// The names of all scopes that run the store, or storage. No other scope depends on either.
pub fn scope_names() -> Vec<&'static str> {
    let standalone = standalone::SCOPES
        .iter()
        .chain(standalone::LEASE_QUORUM)
        .chain(crate::rules::storage::SCOPES)
        .chain(&crate::rules::storage::OPERATOR)
        .chain([&crate::rules::scopes::plan_laws::SCOPE])
        .chain(&LOST_MAJORITY)
        .map(|scope| scope.name);
    let messages = messages::scopes().into_iter().map(|scope| scope.name);
    replicated::scopes().iter().map(|scope| scope.name).chain(messages).chain(standalone).collect()
}
