//! Checks with single messages that the replacement of a store through the log refines the abstract
//! protocol, whose nodes are stores.
//!
//! Each host has one store, so the successor of a lost store has a host of its own. A script of
//! coarse actions leads into a replacement. Then some hosts take single steps in every order, until
//! no new state is left. Every step of a replica is judged, those of the script too.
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

/// A scope of replacement.
pub type ReplacementScope = CoarseScope<Cluster>;
