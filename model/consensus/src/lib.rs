//! Multi-Paxos for any state machine: the [`replica`], the [`node`] that runs it on a disk, and the
//! rules of [`identity`] that decide which nodes may take part.
//!
//! [`machine`] says what a state machine must provide. [`kv`] is the small state machine with which
//! consensus is model checked. This crate does not depend on `paxos-store`, the store that real
//! nodes run. So a change to that store cannot invalidate what the model checker has shown about
//! consensus.
//!
//! A replica is one `stateright::actor::Actor`, [`replica::Replica`]. The checker in `spec/` and
//! the node in `src/` call the same three functions: `on_start`, `on_msg` and `on_timeout`. Begin
//! with [`replica`], which follows a write and a read step by step. `docs/internals/code-map.md` is
//! a guide to the code, and `docs/glossary.md` defines the terms.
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

#![forbid(unsafe_code)]

pub mod coverage;
pub mod encoding;
pub mod identity;
pub mod kv;
pub mod machine;
pub mod node;
pub mod replica;
pub mod trace;

/// Returns whether integer overflow panics in this build, as it must for a model check to find one.
/// `cfg(overflow_checks)` needs a nightly compiler, so the first call overflows and catches the
/// panic. A build with `panic = "abort"` cannot try that, and gets `false`.
pub fn has_overflow_checks() -> bool {
    use std::{hint::black_box, panic, sync::LazyLock};

    static PANICS: LazyLock<bool> = LazyLock::new(|| {
        let hook = panic::take_hook();
        panic::set_hook(Box::new(|_| ()));
        let sum = panic::catch_unwind(|| black_box(u8::MAX) + 1);
        panic::set_hook(hook);
        sum.is_err()
    });
    cfg!(panic = "unwind") && *PANICS
}
