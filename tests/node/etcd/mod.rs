//! Tests etcd's API and the `paxos-etcd` binary. The scripts in `tests/etcd/` test real
//! applications that use this API.

mod admission;
mod bounds;
mod bursts;
mod calls;
mod containers;
mod discovery;
mod faults;
mod full_store;
mod gateway;
mod grpc;
mod lifecycle;
mod limits;
mod maintenance;
mod memory;
mod mounts;
mod new_watches;
mod odd_member;
mod peer_certificates;
mod proxies;
mod range_stream;
mod resize;
mod roles;
mod shared_limits;
mod streams;
pub(crate) mod swap;
mod unix_sockets;
mod users;
mod watches;

use crate::levels::until_ready;
use paxos_harness::Cluster;

fn one_node() -> Cluster {
    let cluster = Cluster::started(1, &[]);
    until_ready(&cluster, 0);
    cluster
}
