//! Finds members that have less memory than the data needs.

use super::status::Status;
use super::{ClusterOverview, Finding, Severity};

const LOW_MEMORY_REMEDY: &str = "Start it again with more memory, and a higher `--memory-max-mib` if that flag is set. Or use \
                      `kv member replace` to replace the node with one that has more memory.";

pub(super) fn check_member_memory(overview: &ClusterOverview, status: &Status) -> Option<Finding> {
    let node = status.node;
    let memory = status.memory;
    let (severity, effect) = match overview.voters().any(|voter| voter.node == node) {
        _ if memory.stays_out => {
            (Severity::Critical, "the node neither votes nor serves clients, but its data directory is intact")
        }
        _ if !memory.outgrown => return None,
        true => (Severity::Warning, "the node keeps voting and serving until the operating system runs out of memory"),
        false => (Severity::Warning, "this learner cannot be promoted to a voter until it has more memory"),
    };
    let mut detail = format!("{effect}. The node's memory quota is {} MiB", memory.quota_bytes >> 20);
    if let Some(bytes) = overview.statuses().filter_map(|it| it.memory.quota_needed_bytes).max() {
        detail += &format!(", and the data needs a quota of at least {} MiB", (bytes >> 20) + 1);
    }
    let title = format!("node {node} has too little memory for the data");
    Some(Finding {
        severity,
        code: "memory_too_small",
        nodes: vec![node],
        title,
        detail,
        remedy: LOW_MEMORY_REMEDY.into(),
    })
}
