//! Multi-Paxos for any state machine: the [`replica`], and the rules of [`identity`] that decide
//! which nodes may take part.
//!
//! [`machine`] says what a state machine must provide. [`kv`] is the small state machine with which
//! consensus is model checked. This crate does not depend on `paxos-store`, the store that real
//! nodes run. So a change to that store cannot invalidate what the model checker has shown about
//! consensus.
//!
//! Applications use these modules through the crate `paxos-model`. Only the paths in that crate are
//! a stable API.

#![forbid(unsafe_code)]

pub mod coverage;
#[doc(hidden)]
pub mod encoding;
pub mod identity;
pub mod kv;
pub mod machine;
pub mod replica;
pub mod trace;

/// Whether integer overflow panics in this crate: see `paxos_model::OVERFLOW_CHECKS`.
#[doc(hidden)]
pub const OVERFLOW_CHECKS: Option<bool> = compiler_flags::overflow_checks!();
