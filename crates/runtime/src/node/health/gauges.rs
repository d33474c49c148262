//! Sets the metrics that show a node's status.

use crate::node::channels::Status;
use crate::telemetry::group;
use metrics::gauge;

/// Sets the gauges of a node from its status, from the lengths of its queues, and from the size of
/// its data directory.
pub fn set_node_gauges(node: u64, status: &Status, queued: [(&'static str, usize); 2], store_bytes: Option<u64>) {
    let leader = status.leader.map_or(-1.0, |leader| usize::from(leader) as f64);
    for (name, value) in [
        ("paxos_ballot_round", status.ballot.round as f64),
        ("paxos_ballot_node", usize::from(status.ballot.node) as f64),
        ("paxos_leader", leader),
        ("paxos_leading", f64::from(u8::from(status.role == "leader"))),
        ("paxos_slots_decided", status.decided as f64),
        ("paxos_slots_applied", status.applied as f64),
        ("paxos_feature_level", f64::from(status.level)),
        ("paxos_snapshot_slot", status.snapshot as f64),
        ("paxos_sessions", status.sessions as f64),
        ("paxos_tombstones", status.tombstones as f64),
        ("paxos_log_slots", status.log_slots as f64),
        ("paxos_requests_waiting", status.requests as f64),
        ("paxos_store_full", f64::from(u8::from(status.full))),
        ("paxos_store_bytes", store_bytes.map_or(f64::NAN, |bytes| bytes as f64)),
    ] {
        gauge!(name, group::labels_with_group(&[("node", &node)])).set(value);
    }
    for (queue, length) in queued {
        gauge!("paxos_queue_length", group::labels_with_group(&[("node", &node), ("queue", &queue)]))
            .set(length as f64);
    }
}
