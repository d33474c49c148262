//! The Multi-Paxos replica. The model checker verifies this code, and real nodes run the same code.
//!
//! A replica is one `stateright::actor::Actor`, [`replica::Replica`]. The checker in `spec/`
//! visits every reachable state of bounded systems of replicas. The node in `src/` calls the same
//! three functions (`on_start`, `on_msg`, `on_timeout`) and carries out their outputs. There is no
//! second implementation of the protocol.
//!
//! Begin with [`replica`], which follows a write and a read step by step. [`mvcc`] is the key-value
//! state machine, and [`kv`] is its legacy form below feature level 2. [`machine`] defines what any
//! other state machine must provide. [`identity`] decides which disks may take part.
//! `docs/internals/code-map.md` is a guide to the code, `spec/README.md` lists the guarantees, and
//! `docs/glossary.md` defines the terms.
//!
//! Sources of the protocol:
//!
//! - L. Lamport, *Paxos Made Simple* (2001), section 3: the protocol itself.
//! - R. van Renesse and D. Altinbuken, *Paxos Made Moderately Complex* (2015): the log, the stable
//!   leader, and the holes that a new leader fills.
//! - D. Ongaro's thesis on Raft (2014): client sessions (section 6.3) and reads that a quorum
//!   confirms (section 6.4).
//!
//! Purity: the outputs of a handler depend on the replica's state and on the input, and on nothing
//! else. No clock, randomness, file, socket or hash map is used here; the workspace's lints forbid
//! them.
//!
//! # Crates
//!
//! This crate only re-exports three others. `paxos-consensus` has the replica, and does not depend
//! on the key-value store. `paxos-store` is that store, re-exported as [`mvcc`]. `paxos-storage`
//! has the journal, checkpoints and recovery.

#![forbid(unsafe_code)]

#[doc(hidden)]
pub use paxos_consensus::encoding;
#[doc(inline)]
pub use paxos_consensus::{coverage, has_overflow_checks, identity, kv, machine, replica, trace};
#[doc(hidden)]
pub use paxos_storage as storage;
#[doc(inline)]
pub use paxos_store as mvcc;
