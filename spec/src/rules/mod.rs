//! The rules that the replica must keep, the scopes in which they are checked, and the verdict.
//!
//! This module has the lists of scopes. They are large but run only briefly, so they are not
//! optimised. It re-exports the properties and the searches from [`paxos_rules`], whose modules
//! have the same names.
//!
//! Of this crate, only this module decides whether a check passes, so `spec/record.json` covers it
//! and none of the others.
//!
//! The folder `store` has the scopes and properties of the store that nodes run, and `storage`
//! those of the disk. All other files are about consensus, and use only the small state machine
//! `Kv`.

#![allow(missing_docs, reason = "only the check and its tests use most items")]

pub mod coverage;
pub mod scopes;
pub mod store;

pub use paxos_rules::{actor_model, collections, ensure, same, storage};
#[doc(inline)]
pub use paxos_rules::{bounds, display, properties, recorded, refinement, verdict};

use paxos_engine as engine;
