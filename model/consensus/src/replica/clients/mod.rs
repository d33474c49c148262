//! Handles client requests: a node accepts them and forwards them to the leader, which groups them
//! into batches.

mod batching;
pub mod client_requests;
pub mod forwarding;
