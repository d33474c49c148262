//! Checks, one message at a time, that replacing a store through the log refines the abstract
//! protocol, in which each store is a separate node.
//!
//! Each host has one store, so the successor of a lost store has a host of its own. A script of
//! coarse actions begins a replacement. Then some hosts take single steps in every order, until no
//! new state is left. Every step of a replica is checked, including those of the script.
//!
//! | file | job |
//! |---|---|
//! | `step.rs` | what can happen, in words |
//! | `cluster.rs` | which steps are possible, and what they do |
//! | `network.rs` | the messages in flight, and which of them are lost |
//! | `refinement.rs` | the properties |
//! | `catalogue.rs` | the scopes |

mod catalogue;
mod cluster;
mod network;
mod refinement;
mod step;

pub use catalogue::scopes;
pub use cluster::Cluster;
pub use step::Step;

use crate::scopes::coarse::CoarseScope;

/// A scope that checks a disk replacement one message at a time.
pub type ReplacementScope = CoarseScope<Cluster>;
