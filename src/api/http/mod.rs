//! The HTTP API, for clients and operators.
//!
//! `connection.rs` serves HTTP/1.1 on a connection accepted by the listener. `request.rs` reads a
//! request, and `routes.rs` looks up its handler in [`ROUTES`]. The handlers are grouped in one
//! file for each kind of resource, such as keys, leases or members. A handler parses the request,
//! calls the [`Service`], and writes the response. `errors.rs` maps each error of the service to a
//! status and a code.
//!
//! etcd's API is served on the same port. `connection.rs` passes it all HTTP/2 connections, and the
//! requests for etcd's JSON gateway. The etcd module passes back any HTTP/2 request that is not a
//! gRPC call.
//!
//! # When a PUT is answered
//!
//! The response is 200, or 409 if the version conflicts. It is sent once two conditions hold:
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
mod console;
mod encoding;
mod errors;
mod keys;
mod leases;
mod members;
mod operator;
mod probes;
mod ranges;
mod records;
mod request;
mod response;
mod routes;
mod sessions;
#[cfg(test)]
mod tests;
mod transactions;
mod usage;
mod users;
mod watches;

pub use crate::service::{About, Service};
pub(super) use browsers::refuse_cross_site_request;
pub(super) use connection::HEAD_BYTES_MAX;
pub use errors::{ErrorCode, StoreCode};
pub use paxos_runtime::cluster::Member;
pub(super) use response::{
    HttpResponse, add_content_length, long_lived_response, ndjson_response, streamed_json_response,
};
pub use routes::{ROUTES, Route};
pub(super) use routes::{RequestCounterLabels, request_counter_labels};

use super::listener::{self, ClientConnections};
use super::shares::MemoryPools;
use crate::service::ApiLimits;
use paxos_runtime::addresses::Listeners;
use paxos_runtime::memory::connections::ConnectionLimit;
use std::sync::Arc;

fn report_limits_to_monitor(service: &Service, connections: ClientConnections) {
    let watches = service.watches.clone();
    let pools = MemoryPools::shared_for_memory_gauge(service.memory_gauge());
    service.monitor.shared_limits.include_api_limits(move || ApiLimits {
        connections: connections.limit_use(),
        http_watches: watches.long_lived_request_use(),
        streams: pools.reservation_use(),
    });
}

/// Serves clients until the node is asked to stop. It then accepts no more connections, and returns
/// once the requests in progress are answered.
pub(crate) async fn serve(mut service: Service, listeners: Listeners, limit: ConnectionLimit) {
    service.watches.limit_long_lived_requests(limit);
    let connections = ClientConnections::new(limit);
    report_limits_to_monitor(&service, connections.clone());
    let routes = routes::routes(service.clone());
    let etcd = Arc::new(service.clone().with_etcd_timeout());
    let api = move |connection| connection::serve_connection(routes.clone(), etcd.clone(), connection);
    let listen = async {
        service.wait_until_ready_for_clients().await;
        // A node that is removed, or barred from voting and serving, closes HTTP/2 connections, so
        // that gRPC clients switch to another node. To stay reachable for health probes and metrics
        // scrapes, such a node prefers HTTP/1.1 in the TLS handshake.
        let is_excluded = || service.monitor.is_removed_or_fenced();
        listener::accept_connections(
            listeners,
            connections,
            service.memory_gauge(),
            service.tls(),
            is_excluded,
            service.shutdown_signal().clone(),
            api,
        )
        .await;
    };
    tokio::select! {
        () = listen => {}
        () = service.run_background_tasks() => {}
    }
}
