//! Runs a cluster of [`paxos_embed`] nodes inside a test, without sockets, threads or real time.
//!
//! The nodes run the code that ships. Their links, their clock and the duration of their disk
//! writes are simulated, and their files are in a temporary directory. Use [`Cluster`] in a test
//! with `#[tokio::test(start_paused = true)]`: the clock then jumps ahead whenever all tasks wait.
//! A seed determines all that the cluster does, so a failed run can be repeated.
//!
//! The guide, `docs/library.md` in the repository, has an example.

#![forbid(unsafe_code)]

mod cluster;
mod congestion;
mod connection;
mod datagram;
mod faults;
mod machine;
mod network;
#[doc(hidden)]
pub mod plan;
#[doc(hidden)]
pub mod random;

pub use cluster::Cluster;
#[doc(hidden)]
pub use machine::{Disk, Machine};
#[doc(hidden)]
pub use network::{Link, Network};
