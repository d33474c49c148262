//! Tests nodes whose store fails, hangs or is full, and nodes that die at any moment. The nodes run
//! the real event loop, on stores that the tests control, and over an in-memory network.

#![allow(clippy::disallowed_methods, reason = "real nodes take real time")]

mod full;
mod hanging;
mod kills;
mod network;
mod order;
mod served;
mod store;
