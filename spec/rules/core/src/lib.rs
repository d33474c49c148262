//! The part of `paxos-rules` in which a check spends its time: the properties, the systems that are
//! searched, and the verdict. Programs use it through that crate, whose paths are promised.
//!
//! This crate is optimised, and takes half the time of a first build. Code that runs only briefly
//! belongs in `paxos-rules`, and tests in `spec/tests/rules/`.
//!
//! The crates above this one are not optimised. A generic function that they call could be compiled
//! there a second time, and run slowly. So the large ones are `#[inline(never)]`: rustc then reuses
//! the code that this crate has compiled.

#![forbid(unsafe_code)]

pub mod bounds;
#[doc(hidden)]
pub mod collections;
pub mod display;
mod messages;
pub mod properties;
pub mod recorded;
pub mod refinement;
mod released_names;
pub mod scopes;
#[doc(hidden)]
pub mod storage;
#[doc(hidden)]
pub mod store;
pub mod verdict;

// With this dependency, the scopes here reuse the replica that was compiled for `agreement`.
#[doc(hidden)]
pub use paxos_agreement::actor_model;
use paxos_engine as engine;

/// Whether an overflow panics in this crate, which compiles the model's generic code for the check.
#[doc(hidden)]
pub const OVERFLOW_CHECKS: Option<bool> = compiler_flags::overflow_checks!();
