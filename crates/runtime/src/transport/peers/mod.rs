//! The peers of a node: their addresses, how they are dialed, and the queue of messages to each.

pub(crate) mod dial;
pub(crate) mod direct_writer;
pub(crate) mod follow;
pub(crate) mod peer_queue;
pub(crate) mod reverse;
