//! Replicates your own state machine with Multi-Paxos. The protocol code that ships is the code
//! that is model checked. Storage, networking, TLS, snapshots, forwarding to the leader and
//! membership changes are included.
//!
//! ```
//! use paxos_embed::{Config, Hosted, Node, StateMachine};
//! use serde::{Deserialize, Serialize};
//! use std::collections::BTreeMap;
//!
//! #[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
//! struct Counters(BTreeMap<String, u64>);
//!
//! impl StateMachine for Counters {
//!     type Command = String; // Count this name.
//!     type Reply = u64;
//!     type Query = String;
//!     type Answer = u64;
//!
//!     // For a state beyond a few MiB, implement `items` and `put` instead.
//!     paxos_embed::snapshot_whole_state!();
//!
//!     fn apply(&mut self, name: &String) -> u64 {
//!         *self.0.entry(name.clone()).and_modify(|count| *count += 1).or_insert(1)
//!     }
//!     fn query(&self, name: &String) -> u64 {
//!         self.0.get(name).copied().unwrap_or(0)
//!     }
//! }
//!
//! impl Hosted for Counters {
//!     const NAME: &'static str = "counters";
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     // One node, on any free port. For three, list three addresses, and start
//!     // the numbers 0, 1 and 2, each with its own directory.
//!     let (config, data) = (Config::new("visits", ["127.0.0.1:0"]), tempfile::tempdir()?);
//!     let node = Node::<Counters>::start(&config, 0, data.path()).await?;
//!
//!     let handle = node.handle(); // Clone it for each task.
//!     assert_eq!(handle.write("home".into()).await?, 1);
//!     assert_eq!(handle.read("home".into()).await?, 1); // Linearizable, at any node.
//!     Ok(node.stop().await?)
//! }
//! ```
//!
//! | to | use |
//! |---|---|
//! | follow the state, or the leadership | [`Handle::states`], [`Handle::health`] |
//! | change the members | [`Handle::add`], [`Handle::remove`], [`Node::join`] |
//! | add a member that does not vote, or move the leader | [`Handle::add_learner`], [`Handle::move_leader`] |
//! | replace a lost disk | [`Handle::replace`] |
//! | survive the loss of a majority | [`Handle::backup`], [`Node::restore`], [`Node::recover`] |
//! | change your types later | [`Json`], [`Hosted::VERSION`] |
//!
//! The guide is `docs/library.md` in the repository, and `examples/work_queue` is a complete
//! service.

#![forbid(unsafe_code)]

mod advice;
mod backup;
mod config;
mod copy_on_write;
mod handle;
mod health;
mod hosted;
mod json;
mod members;
mod new_cluster;
mod node;
mod repair;
mod session;
mod shared;
#[cfg(test)]
mod tests;
mod ticket;
mod whole_state;

pub use backup::Backup;
pub use config::Config;
pub use handle::{Handle, States};
pub use health::{Health, NodeState, Warning};
pub use hosted::{Hosted, broken_law};
pub use json::Json;
pub use members::Member;
pub use node::{Node, StartError};
#[doc(inline)]
pub use paxos_consensus::machine::{StateMachine, Value};
#[doc(inline)]
pub use paxos_runtime::machine::{COMMAND_MAX, ITEM_MAX};
#[doc(inline)]
pub use paxos_runtime::node::Status;
#[doc(inline)]
pub use paxos_runtime::options::{Options, TlsOptions};
pub use session::{Error, Session};
pub use ticket::Ticket;
pub use whole_state::WholeState;
