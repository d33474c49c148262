//! The requests of clients, from their arrival at a node to the leader's batches.

mod batching;
pub mod client_requests;
pub mod forwarding;
