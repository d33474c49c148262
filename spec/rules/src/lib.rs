//! The part of the check in which its time is spent: the properties, the systems that are searched,
//! and the verdict.
//!
//! This crate is optimised, and takes half the time of a first build. Code that runs only briefly
//! belongs in `spec/src/rules/`, and tests in `spec/tests/rules/`.
//!
//! The crates that depend on this one are not optimised. A generic function that they call could be
//! compiled again in the calling crate, and run slowly. Large generic functions are therefore
//! `#[inline(never)]`, which makes rustc reuse the code compiled for this crate.

#![allow(missing_docs, reason = "only the check uses most items; comments stand where a name does not say it all")]
#![forbid(unsafe_code)]

pub mod bounds;
pub mod collections;
pub mod display;
mod messages;
pub mod properties;
pub mod recorded;
pub mod refinement;
pub mod scopes;
pub mod storage;
pub mod store;
pub mod verdict;

// With this dependency, the scopes here reuse the replica that was compiled for `agreement`.
pub use paxos_agreement::actor_model;
use paxos_engine as engine;
