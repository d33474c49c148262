//! Finds the limits that all clients share and have nearly reached.

use super::Severity::Warning;
use super::findings::format_node_list;
use super::status::Status;
use super::{ClusterOverview, Finding, Severity};
use std::collections::BTreeMap;

const NEAR_LIMIT: (Severity, &str) = (Warning, "near_limit");
/// A limit is reported once more than this percentage of it is used. The alerts use the same value.
const NEAR_LIMIT_PERCENT: u128 = 80;

/// What a finding says about one limit.
struct LimitDescription {
    /// The name under which nodes report the limit.
    name: &'static str,
    subject: &'static str,
    is_in_bytes: bool,
    /// What happens at the limit.
    effect: &'static str,
    /// The remedy. `DISK_QUOTA` stands for the option that sets the node's disk quota.
    remedy: &'static str,
}

const LIMITS: [LimitDescription; 10] = [
    LimitDescription {
        name: "disk",
        subject: "disk space for keys",
        is_in_bytes: true,
        effect: "the node rejects puts",
        remedy: "Delete keys: `GET /usage` lists the largest prefixes. If the file system is nearly full, free space \
                 on it. Otherwise raise `DISK_QUOTA`, and restart the node.",
    },
    LimitDescription {
        name: "memory",
        subject: "memory for keys",
        is_in_bytes: true,
        effect: "the cluster rejects puts",
        remedy: "Delete keys: `GET /usage` lists the largest prefixes. Or give the voters more memory, and a higher \
                 `--memory-max-mib` if that flag is set.",
    },
    LimitDescription {
        name: "leases",
        subject: "leases",
        is_in_bytes: false,
        effect: "no client gets a new lease, not even for a lock",
        remedy: "Find the application that takes a new lease for each write. Make it reuse its leases, revoke them, \
                 or ask for a shorter TTL. From feature level 5 on, more memory allows more leases.",
    },
    LimitDescription {
        name: "sessions",
        subject: "sessions",
        is_in_bytes: false,
        effect: "each new session ends the least recently used one",
        remedy: "Find the client that leaves sessions open, lower `session_timeout_ms`, or raise `sessions_max` with \
                 `kv config set`.",
    },
    LimitDescription {
        name: "users",
        subject: "users",
        is_in_bytes: false,
        effect: "no user can be added",
        remedy: "Remove unused users with `kv user remove`.",
    },
    LimitDescription {
        name: "user_bytes",
        subject: "the size of all users and roles",
        is_in_bytes: true,
        effect: "no user, role or permission can be added",
        remedy: "Remove unused users and roles, or replace permissions for single keys with one for their prefix.",
    },
    LimitDescription {
        name: "members",
        subject: "members",
        is_in_bytes: false,
        effect: "no member can be added",
        remedy: "Remove unused learners with `kv member remove`.",
    },
    LimitDescription {
        name: "connections",
        subject: "client connections",
        is_in_bytes: false,
        effect: "the node closes idle connections, and then refuses new clients",
        remedy: "Find the client that leaves connections open: `GET /clients` counts them. Or raise `connections_max` \
                 if it is set, and otherwise the limit of open files (`LimitNOFILE`) and the memory quota.",
    },
    LimitDescription {
        name: "http_watches",
        subject: "watches and locks over HTTP",
        is_in_bytes: false,
        effect: "the node refuses new ones",
        remedy: "Watch prefixes instead of single keys, or use gRPC. Or raise `connections_max` if it is set, and \
                 otherwise the limit of open files (`LimitNOFILE`) and the memory quota.",
    },
    LimitDescription {
        name: "streams",
        subject: "memory for streams and watches",
        is_in_bytes: true,
        effect: "the node refuses further calls and watches on all but the least busy connections",
        remedy: "Find the client that leaves watches open, or spread the clients over more nodes. Or raise the memory \
                 quota, of which streams get an eighth, up to 1 GiB.",
    },
];

/// The use of one limit at one node.
struct NodeUse<'a> {
    status: &'a Status,
    used: u64,
    max: u64,
}

impl NodeUse<'_> {
    fn percent(&self) -> u128 {
        u128::from(self.used) * 100 / u128::from(self.max.max(1))
    }

    fn is_near_limit(&self) -> bool {
        u128::from(self.used) * 100 > u128::from(self.max) * NEAR_LIMIT_PERCENT
    }
}

/// Returns one finding for each limit that is nearly reached, at however many nodes.
pub(super) fn check_shared_limits(overview: &ClusterOverview) -> Vec<Finding> {
    let mut near = BTreeMap::<&str, Vec<NodeUse<'_>>>::new();
    for status in overview.statuses().filter(|status| status.is_neither_removed_nor_fenced()) {
        for (name, limit) in status.health_samples.iter().flat_map(|samples| &samples.limits) {
            let Some(max) = limit.max else { continue };
            let node_use = NodeUse { status, used: limit.used, max };
            if node_use.is_near_limit() && !has_finding_that_it_is_full(overview, status, name) {
                near.entry(name).or_default().push(node_use);
            }
        }
    }
    near.into_iter().filter_map(|(name, uses)| describe(name, &uses)).collect()
}

/// Whether `store_full` or `memory_full` already reports the limit with this `name`.
fn has_finding_that_it_is_full(overview: &ClusterOverview, status: &Status, name: &str) -> bool {
    match name {
        "disk" => status.full || status.too_full_to_vote,
        // This limit is the cluster's, so a node that is a few writes behind adds nothing new.
        "memory" => overview.statuses().any(|it| it.memory.full && it.memory.data_bytes >= it.memory.data_limit_bytes),
        _ => false,
    }
}

/// Returns the finding for the limit with this `name`, with the numbers of the fullest node.
fn describe(name: &str, uses: &[NodeUse<'_>]) -> Option<Finding> {
    let fullest = uses.iter().max_by_key(|it| it.percent())?;
    let nodes = Vec::from_iter(uses.iter().map(|it| it.status.node));
    // A node of a newer release may report a limit that this binary does not know.
    let known = LIMITS.iter().find(|limit| limit.name == name);
    let amount = |count: u64| match known {
        Some(limit) if limit.is_in_bytes && fullest.max >= 10 << 20 => format!("{} MiB", count >> 20),
        Some(limit) if limit.is_in_bytes => format!("{} KiB", count >> 10),
        _ => count.to_string(),
    };
    let disk_quota =
        if fullest.status.node_setup().is_paxos_etcd() { "--quota-backend-bytes" } else { "store_max_mib" };
    let (severity, code) = NEAR_LIMIT;
    Some(Finding {
        severity,
        code,
        title: format!("{}% of the limit on {} is used", fullest.percent(), known.map_or(name, |it| it.subject)),
        detail: format!(
            "the limit `{name}` is {} at {}, with up to {} of {} in use. At the limit, {}",
            if fullest.used < fullest.max { "near" } else { "reached" },
            format_node_list(&nodes),
            amount(fullest.used),
            amount(fullest.max),
            known.map_or("clients are refused", |it| it.effect)
        ),
        remedy: known
            .map_or("Run the `kv doctor` of the node's release.", |it| it.remedy)
            .replace("DISK_QUOTA", disk_quota),
        nodes,
    })
}
