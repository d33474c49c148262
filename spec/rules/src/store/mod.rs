//! The scopes and properties of the store, `paxos_model::mvcc`.
//!
//! - [`standalone`] compares the store with a reference model, without replicas.
//! - [`replicated`] runs it on real replicas, in coarse steps.
//! - [`messages`] runs it on real replicas, one message at a time.
//! - `lost_majority` runs it through recoveries and restores.
//!
//! No other file of this crate uses the store, and a test says so. Therefore a change of the store
//! or of this folder leaves the results of all other scopes valid.

mod lost_majority;
pub mod messages;
mod recorded;
pub mod replicated;
pub mod standalone;
mod words;

pub(crate) use lost_majority::SCOPES as LOST_MAJORITY;

/// The names of all scopes that run the store, or storage. No other scope depends on either.
pub fn scope_names() -> Vec<&'static str> {
    let standalone =
        standalone::SCOPES.iter().chain(crate::storage::SCOPES).chain(&LOST_MAJORITY).map(|scope| scope.name);
    let messages = messages::scopes().into_iter().map(|scope| scope.name);
    replicated::scopes().iter().map(|scope| scope.name).chain(messages).chain(standalone).collect()
}
