//! The abstract protocol of `spec/tla/MultiPaxos.tla` in Rust. The property `refines-spec`
//! ([`crate::properties::refines`]) compares the steps of the replica with it.
//!
//! [`protocol`] has the state and the seven actions, and [`invariant`] the clauses that
//! `spec/proof/` proves. [`explore`] visits every state within bounds. A test compares the number
//! of these states with TLC's, to show that the Rust text and the TLA+ text describe the same
//! protocol.
//!
//! Membership can change, so each slot has its own quorums. [`explore`] derives them from the
//! decided values, as the TLA+ specification does. When a replica is checked, `StepChecker::ruling`
//! derives them from the decided log entries.

pub mod explore;
pub mod invariant;
pub mod protocol;
