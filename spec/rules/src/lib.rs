//! The rules that the replica must keep, the scopes in which they are checked, and the verdict.
//!
//! Together with the model, the engine and `paxos-agreement`, this crate decides whether a check
//! passes, and `spec/record.json` covers all four. It knows nothing of the command line, reports,
//! the Explorer, trace replay or mutants: those are `paxos-spec`.
//!
//! The folder `store` has the scopes and properties of the store that nodes run, and `storage`
//! those of the disk. All other files are about consensus, and use only the small state machine
//! `Kv`.
//!
//! This crate is optimised in every profile, so its tests are in `spec/tests/rules/`, where they
//! build quickly. Items marked `#[doc(hidden)]` are public only for those tests and for
//! `paxos-spec`, and may change in any release.
//!
//! `paxos-spec` is not optimised. A generic function that it calls would be compiled there a second
//! time, and run slowly. So the large ones are `#[inline(never)]`: rustc then reuses the code that
//! this crate has compiled for the key-value store.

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
mod storage;
#[doc(hidden)]
pub mod store;
pub mod verdict;

#[doc(hidden)]
pub use paxos_agreement::actor_model;
use paxos_engine as engine;

/// Whether an overflow panics in this crate, which compiles the model's generic code for the check.
#[doc(hidden)]
pub const OVERFLOW_CHECKS: Option<bool> = compiler_flags::overflow_checks!();
