//! etcd's v3 API, over gRPC and as its JSON gateway. `docs/reference/etcd.md` lists what differs
//! from etcd.
//!
//! `grpc.rs` and `gateway.rs` turn a request into a [`call::Call`] with an inbox and an outbox of
//! messages, and find its handler in [`methods::METHODS`]. A handler, in the file of its service,
//! translates to the [`Service`](crate::service::Service) and back, and knows neither encoding.
//!
//! gRPC is spoken directly on `h2`, with `prost` for the messages. `tonic` would keep each answer
//! whole in memory, and can't give up on a client that grants no window.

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

/// The version of etcd whose behaviour this is. Clients choose features by it: Kubernetes relies
/// on the progress of watches from 3.5.13 on, and etcd's Go client can refuse an older cluster.
pub const VERSION: &str = "3.7.1";
/// What that etcd reports as the version of its cluster and of its storage. Snapshots must not
/// contain it, or older releases of etcd would refuse them.
pub(super) const MINOR_VERSION: &str = "3.7.0";
/// The label `kind` of the metrics.
pub(super) const KIND: &str = "etcd";
