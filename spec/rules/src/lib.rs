//! The rules that the replica must keep, the scopes in which they are checked, and the verdict.
//!
//! This crate has the lists of scopes. They are large but run only briefly, so the
//! crate is not optimised. It re-exports the properties and the searches from `paxos-rules-core`,
//! in `core/`, whose modules have the same names.
//!
//! Together with the model, the engine and `paxos-agreement`, these two crates decide whether a
//! check passes, and `spec/record.json` covers all of them. The command line, reports, the
//! Explorer, trace replay and mutants are in `paxos-spec`.
//!
//! The folder `store` has the scopes and properties of the store that nodes run, and `storage`
//! those of the disk. All other files are about consensus, and use only the small state machine
//! `Kv`.

#![forbid(unsafe_code)]
#![allow(missing_docs, reason = "only the check and its tests use most items")]

pub mod coverage;
pub mod scopes;
pub mod store;

pub use paxos_rules_core::{actor_model, collections, ensure, same, storage};
#[doc(inline)]
pub use paxos_rules_core::{bounds, display, properties, recorded, refinement, verdict};

use paxos_engine as engine;
