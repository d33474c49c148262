//! Runs the checked replica for any state machine, with a clock, a disk and a network.
//!
//! This crate contains no protocol rules and serves no client API. [`running::Running`] starts and
//! stops all parts of a node. [`node`] ensures that no output of a replica step is sent before the
//! state saved by that step is synced to disk.
//!
//! This crate is internal. Programs use it through `paxos-embed`.

pub mod addresses;
pub mod advice;
pub mod cluster;
pub mod errors;
pub mod host;
mod identity;
pub mod machine;
pub mod memory;
pub mod migration;
pub mod node;
pub mod options;
pub mod platform;
pub mod running;
pub mod storage;
pub mod telemetry;
pub mod tls;
pub mod transport;
pub mod typed;
pub mod util;
mod wire;

use paxos_consensus::kv::Kv;
pub use paxos_consensus::kv::{KEY_MAX, VALUE_MAX};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::node::limits::CLUSTER_MEMBERS_MAX;
pub use paxos_consensus::replica::message::{MessageOf, OutcomeOf};
use std::sync::Arc;

/// The maximum number of keys in one request that restores keys from a backup. The limit bounds the
/// size of the request's result, which the session caches. That result includes the current value
/// of every key that conflicts with the backup.
pub const RESTORE_MAX: usize = 32;
/// The maximum timeout of a request, in milliseconds.
pub const TIMEOUT_MS_MAX: u32 = 600_000;

/// The default state machine of this crate's generic types: [`Kv`], the key-value store of feature
/// levels 0 and 1. The binaries replicate `Mvcc` instead, and pass it as
/// an explicit type argument. The module [`machine`] explains how a node runs a state machine of
/// your own.
// The public functions that are specific to `Kv` are `#[inline]`. The node's generic code is
// therefore compiled for `Kv` only in programs that call these functions.
pub type Machine = Kv;
/// A command of [`Kv`].
pub type Command = paxos_consensus::kv::Command;
/// The state that a replica of [`Kv`] saves.
pub type Stored = StoredOf<Kv>;
/// The state that a replica of machine `M` saves.
pub type StoredOf<M> = Arc<paxos_consensus::replica::durable::Durable<M>>;
/// A message between replicas of [`Kv`], or between such a replica and its clients.
pub type Msg = MessageOf<Kv>;
/// An operation that a client of [`Kv`] asks for.
pub type Request = RequestOf<Kv>;
/// An operation that a client of machine `M` asks for.
pub type RequestOf<M> =
    paxos_consensus::replica::message::Request<<M as StateMachine>::Command, <M as StateMachine>::Query>;
/// The outcome of a request to [`Kv`].
pub type Outcome = OutcomeOf<Kv>;
