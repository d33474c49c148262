//! The handling of client requests outside the node loop: the table of waiting clients, read
//! barriers, delegation, and the published state.

pub(crate) mod applied_state;
pub(crate) mod barrier;
pub(crate) mod delegation;
pub(crate) mod pending_requests;
pub(crate) mod waiter;
