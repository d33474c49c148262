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
