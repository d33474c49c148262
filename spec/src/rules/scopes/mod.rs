//! Scopes: bounded systems of replicas and clients that are small enough to visit every state.
//! Together they show every rule of the protocol at work.
//!
//! - [`Scope`] describes one system. The [`catalogue`] lists them all.
//! - [`prefix`] plays the script that leads to the state where a scope's search starts.
//! - [`oracle`] connects the [rules](super::properties) with the engine, and [`run`] runs a
//!   scope.
//! - [`identity`] has the scopes of bootstrap, admission and fencing.
//! - [`level_2`] has those of the store on replicas. Both are [`coarse`].
//! - [`standalone`] has the scopes that are not systems of replicas.

pub mod catalogue;
pub mod comparisons;
pub mod identity_laws;
pub mod law;
pub(crate) mod plan_laws;
pub mod probe;
mod settings_operations;
pub mod standalone;
mod widths;

pub use catalogue::any_machine::scopes as for_machine;
#[doc(inline)]
pub use paxos_rules::scopes::*;
