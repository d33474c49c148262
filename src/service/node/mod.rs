//! The service's access to the local node: submits requests, runs read barriers, and reads the
//! state that the node publishes.
//!
//! This module checks no permissions. The operations that use it must authorize their callers.

mod admission;
mod barriers;
mod delegation;
mod gate;
mod local;
pub(super) mod peer_messages;
mod reads;
mod submit;

pub(crate) use admission::queue_deadline;
pub use local::About;
pub(crate) use local::{Node, NodeEnvironment};
pub(crate) use reads::AppliedState;
pub(crate) use submit::INTERNAL_OPERATION_TIMEOUT;
