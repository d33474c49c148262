//! Background tasks that a node runs for its cluster. They register the node, promote learners,
//! raise the feature level, expire sessions, and admit replacement disks.
//!
//! Each task acts through the log, as a client of its own node would. The rules of membership are
//! in [`paxos_consensus::replica::members`].

pub mod desired;
pub mod leadership;
pub mod level;
pub mod maintenance;
mod members;
#[cfg(feature = "server")]
pub mod peer_client;
pub mod promote;
pub mod recovery;
pub(crate) mod register;
pub mod removal;
pub mod repair;
pub mod replacement;
pub mod retirement;
pub mod reverted_disk;
pub(crate) mod scrubbing;
pub(crate) mod slow_disk;

pub use members::{Member, Members};
