//! Background tasks that a node runs for its cluster. They register the node, promote learners,
//! raise the feature level, expire leases and sessions, and admit replacement disks.
//!
//! Each task acts through the log, as a client of its own node would. The rules of membership are
//! in [`paxos_model::replica::members`].

pub mod desired;
#[doc(hidden)]
pub mod history;
#[doc(hidden)]
pub mod labels;
#[doc(hidden)]
pub mod leadership;
mod lease_quorum;
pub mod leases;
pub mod level;
pub mod maintenance;
mod members;
#[doc(hidden)]
#[cfg(feature = "server")]
pub mod peer_client;
pub mod promote;
#[doc(hidden)]
pub mod quotas;
#[doc(hidden)]
pub mod recovery;
pub(crate) mod register;
pub mod removal;
#[doc(hidden)]
pub mod repair;
pub mod replacement;
#[doc(hidden)]
pub mod retirement;
pub mod reverted_disk;
pub(crate) mod scrubbing;
pub(crate) mod slow_disk;
#[cfg(feature = "server")]
mod stopped_node;
mod tombstones;

pub use members::{Member, Members};
