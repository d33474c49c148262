//! The HTTP API, for clients and operators.
//!
//! `connection.rs` speaks HTTP/1.1 on a connection of the listener, and `request.rs` reads a
//! request within limits. `routes.rs` finds its handler in [`ROUTES`]. The handler, in the file of
//! its topic, parses the request, calls the [`Service`], and writes the response. `errors.rs` gives
//! each error of the service its status and code.
//!
//! # When a PUT is answered
//!
//! The answer is 200, or 409 if the version forbids the write. It is given once two conditions
//! hold:
//!
//! 1. The write is decided: a quorum has voted for it in one slot and ballot, and has stored these
//!    votes durably.
//! 2. This node has applied the write, and every slot before it.
//!
//! The node loop then reports [`Outcome::Done`](crate::Outcome). Without that outcome the answer is
//! 503 if the write was not carried out and never will be, and 504 if it may have been.

mod access;
mod backup;
mod browsers;
mod cluster;
mod conditions;
mod connection;
mod errors;
mod keys;
mod malformed;
mod members;
mod operator;
mod request;
mod response;
mod routes;
mod sessions;
#[cfg(test)]
mod tests;
mod users;

pub use crate::service::{About, Service};
pub use errors::ErrorCode;
pub use paxos_runtime::cluster::Member;
pub(super) use routes::counted;
pub use routes::{ROUTES, Route};

use super::listener;
use paxos_runtime::addresses::Listeners;

/// Serves clients until the node is to stop. Then it accepts no more connections, and returns when
/// the open requests are answered.
pub async fn serve(service: Service, listeners: impl Into<Listeners>, connections_max: usize) {
    let routes = routes::routes(service.clone());
    let api = move |connection| connection::serve(routes.clone(), connection);
    tokio::select! {
        () = listener::serve(listeners.into(), connections_max, service.tls.clone(), service.stop.clone(), api) => {}
        () = service.run() => {}
    }
}
