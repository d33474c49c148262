//! etcd's v3 API, served over gRPC and through the JSON gateway. `docs/reference/etcd.md` lists the
//! differences from etcd.
//!
//! `grpc.rs` and `gateway.rs` turn a request into a [`call::Call`] with an inbox and an outbox of
//! messages, and look up its handler in [`methods::METHODS`]. The handlers are grouped in one file
//! for each gRPC service. A handler translates between etcd's messages and the
//! [`Service`](crate::service::Service), independently of the encoding.
//!
//! gRPC is implemented directly on `h2`, with `prost` for the messages. `tonic` would keep each
//! response in memory in full, and cannot time out a client that grants no flow-control window.

mod answers;
mod auth;
mod authority;
mod call;
mod cluster;
mod concurrency;
mod encoding;
pub(super) mod gateway;
pub(super) mod grpc;
mod inbox;
mod keep_alive;
mod kv;
mod lease;
mod maintenance;
mod messages;
mod methods;
pub(super) mod metrics;
mod outbox;
mod paced_socket;
mod range_stream;
mod request_body;
mod response_stream;
mod slow_reader;
mod status;
#[cfg(test)]
mod tests;
mod watch;
mod watch_requests;
mod windows;

pub(super) use inbox::AnyBody;

/// The version of etcd whose behaviour this API implements. Clients enable features based on it:
/// Kubernetes relies on watch progress notifications from 3.5.13 on, and etcd's Go client can
/// refuse an older cluster.
pub const VERSION: &str = "3.7.1";
/// The cluster version and storage version that this API reports, as etcd [`VERSION`] does. Do not
/// write it to snapshot files, because older releases of etcd would refuse those files.
pub(super) const ETCD_CLUSTER_VERSION: &str = "3.7.0";
/// The value of the metrics label `kind` for requests of this API.
pub(super) const METRICS_KIND_LABEL: &str = "etcd";
