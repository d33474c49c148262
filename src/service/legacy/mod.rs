//! Feature levels 0 and 1, at which the state machine is [`Kv`](paxos_model::kv::Kv).
//!
//! That machine has no revisions, and its commands name no caller. So the node does what the state
//! machine does at level 2: it authorizes, checks conditions, and remembers idempotency keys.
//!
//! Only [`super::level`] calls this module. An operation that finds the cluster at level 2 ends
//! with [`Failure::Raised`] and has done nothing, and that module repeats it in the newest form.

mod admission;
mod auth_cache;
mod deduplication;
mod idempotency;
mod kv_node;
mod level_0;
mod reads;
mod requests;
mod restore;
mod state;
mod users;
mod writes;

pub(crate) use requests::kept_before_raise;
pub(crate) use state::{Attempt, Failure, Legacy, NO_REVISION};
