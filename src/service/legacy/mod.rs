//! Serves requests at feature levels 0 and 1, at which the state machine is
//! [`Kv`](paxos_model::kv::Kv).
//!
//! `Kv` has no revisions, and its commands do not identify a caller. The node therefore does what
//! the state machine does at level 2: it checks permissions and conditions, and remembers
//! idempotency keys.
//!
//! Only [`super::level`] calls this module. If an operation finds that the cluster has reached
//! level 2, it does nothing and fails with [`OldLevelError::Raised`]. The `level` module then
//! retries the operation with the code for level 2.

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

pub(crate) use requests::convert_legacy_reply;
pub(crate) use state::{Legacy, LegacyResult, NO_REVISION, OldLevelError};
