//! Client requests outside the node loop: who waits for an answer, and the state that reads see.

pub(crate) mod applied_state;
pub(crate) mod barrier;
pub(crate) mod delegation;
pub(crate) mod pending_requests;
pub(crate) mod waiter;
