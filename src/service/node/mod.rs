//! The service's access to the local node: submits requests, runs read barriers, and reads the
//! state that the node publishes.
//!
//! This module checks no permissions. The operations that use it must authorize their callers.

mod barriers;
mod delegation;
mod link;
mod local;
mod reads;
mod submit;
mod turns;

pub(crate) use link::{Link, MachineHandle, Queued, State, for_other_machine, states_of};
pub use local::About;
pub(crate) use local::{Deployment, Node};
pub(crate) use submit::OWN_TIMEOUT;
pub(crate) use turns::queue_deadline;
