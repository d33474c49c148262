//! The node below the service: it takes requests, passes read barriers, and publishes its state.
//!
//! Nothing here authorizes a caller. The operations that use it do.

mod barriers;
mod delegation;
mod link;
mod local;
mod reads;
mod submit;
mod turns;

pub(crate) use link::{Link, MachineHandle, Queued, State, of_replica, states_of};
pub use local::About;
pub(crate) use local::{Deployment, Node};
pub(crate) use submit::OWN_TIMEOUT;
pub(crate) use turns::queue_deadline;
