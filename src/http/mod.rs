//! The HTTP interface, for clients and operators.
//!
//! A request passes these files, in this order:
//!
//! | file | step |
//! |---|---|
//! | `connections.rs`, `places.rs` | accept the connection, limit it, and close it |
//! | `client_socket.rs` | notices that the client is gone |
//! | `malformed.rs` | answers what cannot be read as HTTP |
//! | `request.rs` | reads the request within limits |
//! | `routes.rs` | finds the handler in [`ROUTES`] and counts the request |
//! | `browsers.rs` | refuses writes of foreign web pages |
//! | `access.rs`, `rights.rs` | identify the user, and check the user's rights |
//! | `keys.rs`, `sessions.rs`, `backup.rs` | the handlers for data |
//! | `operator.rs`, `cluster.rs`, `members.rs`, `users.rs` | the handlers for operators |
//! | `conditions.rs` | `If-Match` and `If-None-Match` |
//! | `idempotency.rs`, `ledger.rs` | `Idempotency-Key`: a repeated write is carried out once |
//! | `watches.rs` | lets requests wait until a key changes |
//! | `service.rs` | submits an operation to the node loop and waits for its outcome |
//! | `response.rs`, `errors.rs` | write the response, or an error with its code |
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
mod client_socket;
mod cluster;
mod conditions;
mod connections;
mod errors;
mod idempotency;
mod keys;
mod ledger;
mod malformed;
mod members;
mod operator;
mod places;
mod request;
mod response;
mod rights;
mod routes;
mod service;
mod sessions;
#[cfg(test)]
mod tests;
mod users;
mod watches;

pub(crate) use access::{set_first_token, warn_if_open};
pub use errors::ErrorCode;
pub use paxos_runtime::cluster::Member;
pub(crate) use routes::counted;
pub use routes::{ROUTES, Route};
pub use service::{About, Service};

use paxos_runtime::addresses::Listeners;
use paxos_runtime::node::NodeHandle;
use tokio::sync::Notify;
use tokio::task::{JoinSet, yield_now};

/// Serves clients until the node is to stop. Then it accepts no more connections, and returns when
/// the open requests are answered.
pub async fn serve(service: Service, listeners: impl Into<Listeners>, connections_max: usize) {
    let (node, queued, stop) = (service.node.clone(), service.queued.clone(), service.stop.clone());
    let tls = service.tls.clone();
    let (watches, watched) = (service.watches.clone(), node.clone());
    // The watches wake requests that wait for a key to change. They run in a task of their own,
    // because they compare the old applied state with the new one, which is slow after a snapshot
    // is installed. The task is aborted when this function returns.
    let mut tasks = JoinSet::new();
    tasks.spawn(async move { watches.run(watched).await });
    tokio::select! {
        () = connections::serve(routes::routes(service), listeners.into(), connections_max, tls, stop) => {}
        () = wake_node(node, &queued) => {}
    }
}

/// Wakes the node loop for queued requests. Waking the loop costs more than handling a request, so
/// the loop is woken once for all requests that arrived together.
async fn wake_node(node: NodeHandle, queued: &Notify) {
    loop {
        queued.notified().await;
        // The other tasks that are ready run first, and queue their requests, too.
        yield_now().await;
        node.ring();
    }
}
