//! The parts of request handling that run outside the node's event loop: the table of clients that
//! wait for an answer, read barriers, the forwarding of lease renewals to the leader, and access to
//! the applied state.

pub(crate) mod applied_state;
pub(crate) mod barrier;
pub(crate) mod pending_requests;
mod shedding;
pub(crate) mod waiter;
