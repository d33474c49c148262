//! Waits for the writes that a new node makes by itself.
//!
//! A ready node at feature level 1 may still be registering its addresses and its disk ID: it opens
//! a temporary session, registers, and ends the session. A test that counts slots, sessions or
//! requests, injects a disk fault or deletes a data directory must wait for that first.

use crate::{Cluster, request, until};
use serde_json::Value;

fn get(address: &str, path: &str) -> Option<Value> {
    request(&format!("http://{address}{path}"), "GET", None).filter(|it| it.status == 200).map(|it| it.body)
}

fn until_all_registered_at(address: &str) {
    until("all members to register", || {
        get(address, "/readyz")?;
        let members = get(address, "/members")?;
        members["members"].as_array()?.iter().all(|member| member["store"].is_string()).then_some(())
    });
}

/// Waits until every node is ready, knows the disk IDs of all members, and has no open request.
pub fn until_registered(cluster: &Cluster) {
    for address in &cluster.http_addresses {
        until_all_registered_at(address);
        until("a node's own requests to end", || (get(address, "/status")?["sizes"]["requests"] == 0).then_some(()));
    }
}

/// Waits until the only node of a cluster, at `address`, commits nothing unless a client asks. Its
/// own session is then the only one.
pub fn until_idle(address: &str) {
    until_all_registered_at(address);
    until("the temporary session to end", || (get(address, "/status")?["sizes"]["sessions"] == 1).then_some(()));
}

/// Waits until `node` has saved the disk ID of `peer`.
pub fn until_disk_id_saved(cluster: &Cluster, node: usize, peer: usize) {
    until("a node to know another", || {
        let known = std::fs::read_to_string(cluster.data(node).join("peers.json")).ok()?;
        known.contains(&format!("\"{peer}\":")).then_some(())
    });
}
