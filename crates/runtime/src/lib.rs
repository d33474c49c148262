//! Runs the replica of `paxos-model` for any state machine, with a clock, a disk and a network.
//!
//! This crate contains no protocol rules and serves no client API. [`running::Running`] starts and
//! stops all parts of a node. [`node`] ensures that no output of a replica step is sent before the
//! state saved by that step is synced to disk.
//!
//! Programs use this crate through `paxos`, which re-exports what stays stable between releases.

pub mod addresses;
#[doc(hidden)]
pub mod advice;
pub mod cluster;
mod compat;
#[doc(hidden)]
pub mod errors;
mod identity;
#[doc(hidden)]
pub mod image_paths;
pub mod machine;
#[doc(hidden)]
pub mod memory;
pub mod node;
#[doc(hidden)]
pub mod options;
#[doc(hidden)]
pub mod platform;
pub mod running;
pub mod storage;
pub mod telemetry;
pub mod tls;
pub mod transport;
#[doc(hidden)]
pub mod typed;
pub mod util;
mod wire;

pub use compat::config;
use paxos_model::kv::Kv;
use paxos_model::machine::StateMachine;
pub use paxos_model::replica::message::{MessageOf, OutcomeOf};
use std::sync::Arc;

/// Whether arithmetic in this crate panics on overflow; `None` if that is unknown.
pub const OVERFLOW_CHECKS: Option<bool> = compiler_flags::overflow_checks!();

/// The longest key, in bytes.
pub const KEY_MAX: usize = 511;
/// The longest value, in bytes.
pub const VALUE_MAX: usize = 1 << 20;
/// The most entries in one request that restores keys from a backup. This bounds the size of the
/// request's result, which the session caches and which includes the current value of every
/// conflicting key.
pub const RESTORE_MAX: usize = 32;
/// The maximum timeout of a request, in milliseconds.
pub const TIMEOUT_MS_MAX: u32 = 600_000;

/// [`Kv`], the key-value store of feature levels 0 and 1, and the default of this crate's type
/// parameters. The binaries replicate [`Mvcc`](paxos_model::mvcc::Mvcc), which must be named.
/// [`machine`] says how a node runs a machine of your own.
// The released functions for this type are `#[inline]`, so only programs that call them compile a
// node for it.
pub type Machine = Kv;
/// A command of [`Kv`].
pub type Command = paxos_model::kv::Command;
/// The state that a replica of [`Kv`] saves.
pub type Stored = StoredOf<Kv>;
/// The state that a replica of machine `M` saves.
pub type StoredOf<M> = Arc<paxos_model::replica::durable::Durable<M>>;
/// A message between replicas of [`Kv`], or between such a replica and its clients.
pub type Msg = MessageOf<Kv>;
/// An operation that a client of [`Kv`] asks for.
pub type Request = RequestOf<Kv>;
/// An operation that a client of machine `M` asks for.
pub type RequestOf<M> =
    paxos_model::replica::message::Request<<M as StateMachine>::Command, <M as StateMachine>::Query>;
/// The outcome of a request to [`Kv`].
pub type Outcome = OutcomeOf<Kv>;
