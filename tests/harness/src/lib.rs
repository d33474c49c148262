//! The code that the tests of this workspace share.
//!
//! - [`Cluster`] runs real nodes as child processes, and sends them requests.
//! - `simulator` runs whole nodes from a seed, with simulated time, network and disks (Linux only).
//! - [`faults`] runs real nodes under load, with faults of processes, links, disks and clocks.
//! - [`workload`] has the clients of both.
//! - [`checker`] checks that clients saw only what the store guarantees.
//! - [`replay`] replays a model checker's counterexample on the nodes' loop.
//!
//! The binaries in `src/bin` run these for longer than a test does. Their aliases are in
//! `.cargo/config.toml`.

#![allow(missing_docs, reason = "only tests use this crate; comments stand where a name does not say it all")]

pub mod background;
pub mod checker;
#[allow(clippy::disallowed_types, reason = "real nodes are asked over sockets")]
pub mod client;
pub mod cluster;
pub mod faults;
pub mod launcher;
pub mod load;
pub mod namespace;
pub mod outbox;
pub mod peer;
pub mod programs;
pub mod replay;
#[cfg(target_os = "linux")]
pub mod simulator;
#[allow(clippy::disallowed_methods, reason = "durations are what is measured")]
pub mod throughput;
pub mod workload;

pub use client::{Answer, answer, raw, request};
pub use cluster::Cluster;
pub use paxos_simulation::random;
pub use programs::{first_line, kv, program, send_signal, text, wait};

use std::time::{Duration, Instant};

/// How long a test waits for any one event before it fails.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Calls `attempt` until it returns a value, and returns that. Panics after [`WAIT_TIMEOUT`];
/// `what` names the awaited event in the message.
#[allow(clippy::disallowed_methods, reason = "real nodes take real time")]
pub fn until<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + WAIT_TIMEOUT;
    let mut pause = Duration::from_millis(1);
    loop {
        if let Some(value) = attempt() {
            return value;
        }
        assert!(Instant::now() < end, "waited {WAIT_TIMEOUT:?} for {what}");
        std::thread::park_timeout(pause);
        pause = (pause * 2).min(Duration::from_millis(20));
    }
}
