//! The scopes and properties of the store, `paxos_store`.
//!
//! - [`standalone`] compares the store with a reference model, without replicas.
//! - [`messages`] runs it on real replicas, one message at a time.
//! - [`nodes`] runs it on whole nodes, with disks and leases.
//! - [`replicated`] sends those nodes transactions and watches, and raises their feature level.
//! - [`lease_quorum`] runs the renewals of leases in the memory of a quorum.
//! - `lost_majority` takes those nodes through recoveries and restores.
//!
//! No other file of this crate uses the store. So a change to the store or to this folder leaves
//! the results of all other scopes valid.

pub mod lease_quorum;
mod lost_majority;
pub mod messages;
pub mod nodes;
pub mod replicated;
pub mod standalone;
mod words;

pub use lost_majority::SCOPES as LOST_MAJORITY;
