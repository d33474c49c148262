//! The node's metrics under etcd's names, for its alerts and dashboards.
//! `docs/reference/metrics.md` lists them. Most are copies of our own series, made when they are
//! scraped.

use super::VERSION;
use super::call::member_id;
use super::methods::{METHODS, Method};
use super::status::{CLIENT_GONE, Status};
use crate::service::Figures;
use metrics::{Counter, Histogram, counter, histogram};
use std::fmt::Write;
use std::sync::LazyLock;
use std::time::Duration;

/// etcd's name, its type, and our metric. The label `peer` becomes `To`, and `node` goes.
const COPIES: [(&str, &str, &str); 17] = [
    ("etcd_server_is_leader", "gauge", "paxos_leading"),
    ("etcd_server_leader_changes_seen_total", "counter", "paxos_leader_changes_total"),
    ("etcd_server_proposals_committed_total", "gauge", "paxos_slots_decided"),
    ("etcd_server_proposals_applied_total", "gauge", "paxos_slots_applied"),
    ("etcd_server_proposals_pending", "gauge", "paxos_requests_waiting"),
    ("etcd_server_proposals_failed_total", "counter", "paxos_writes_failed_total"),
    ("etcd_disk_wal_fsync_duration_seconds", "histogram", "paxos_commit_seconds"),
    ("etcd_disk_backend_commit_duration_seconds", "histogram", "paxos_checkpoint_seconds"),
    ("etcd_network_peer_round_trip_time_seconds", "histogram", "paxos_peer_round_trip_seconds"),
    ("etcd_network_peer_sent_failures_total", "counter", "paxos_peer_connect_failures_total"),
    ("etcd_network_peer_sent_bytes_total", "counter", "paxos_peer_sent_bytes_total"),
    ("etcd_network_peer_received_bytes_total", "counter", "paxos_peer_received_bytes_total"),
    ("etcd_network_client_grpc_sent_bytes_total", "counter", "paxos_http_sent_bytes_total"),
    ("etcd_network_client_grpc_received_bytes_total", "counter", "paxos_http_received_bytes_total"),
    ("etcd_debugging_mvcc_current_revision", "gauge", "paxos_revision"),
    ("etcd_debugging_mvcc_compact_revision", "gauge", "paxos_compacted_revision"),
    ("etcd_debugging_mvcc_watcher_total", "gauge", "paxos_watches"),
];

/// In the order of [`Figures::operations`].
const OPERATIONS: [(&str, &str); 4] = [
    ("etcd_mvcc_put_total", "the puts that this node has applied"),
    ("etcd_mvcc_delete_total", "the deletes that this node has applied"),
    ("etcd_mvcc_range_total", "the reads of keys at this node"),
    ("etcd_mvcc_txn_total", "its transactions of more than one compare or operation"),
];

/// The line of `ours` under the name `theirs`. `None` if it is of another metric or of another node
/// of this process, or about a peer that is no member.
fn copy_of(line: &str, (theirs, ours): (&str, &str), figures: &Figures) -> Option<String> {
    let (series, value) = line.strip_prefix(ours)?.rsplit_once(' ')?;
    let (suffix, labels) = series.trim_end_matches('}').split_once('{').unwrap_or((series, ""));
    let mut kept = Vec::new();
    for label in labels.split_terminator(',') {
        let (name, value) = label.split_once('=')?;
        let number = value.trim_matches('"').parse::<u64>().ok();
        match name {
            "node" => number.filter(|node| *node == figures.node).map(drop)?,
            "peer" => kept.push(format!("To=\"{:x}\"", member_id(number.filter(|it| figures.members.contains(it))?))),
            _ => kept.push(label.to_owned()),
        }
    }
    let labels = if kept.is_empty() { String::new() } else { format!("{{{}}}", kept.join(",")) };
    ["", "_bucket", "_sum", "_count"].contains(&suffix).then(|| format!("{theirs}{suffix}{labels} {value}\n"))
}

/// Appends etcd's metrics to the `text` of ours.
pub(in crate::api) fn append_to(text: &mut String, figures: &Figures) {
    let mut added = String::new();
    for (theirs, kind, ours) in COPIES {
        let _ = writeln!(added, "# HELP {theirs} the same as {ours}\n# TYPE {theirs} {kind}");
        added.extend(text.lines().filter_map(|line| copy_of(line, (theirs, ours), figures)));
    }
    let (minor, _) = VERSION.rsplit_once('.').expect("a version has three parts");
    let id = member_id(figures.node);
    let none = String::new;
    let keys = figures.keys.map(|keys| ("etcd_debugging_mvcc_keys_total", "the keys that exist", none(), keys));
    for (name, help, labels, value) in [
        ("etcd_server_has_leader", "1 if the node knows a leader", none(), figures.has_leader.into()),
        ("etcd_server_is_learner", "1 if the node does not vote", none(), figures.is_learner.into()),
        ("etcd_server_quota_backend_bytes", "the size from which values are refused", none(), figures.quota_bytes),
        ("etcd_mvcc_db_total_size_in_bytes", "the size of the store", none(), figures.size.total),
        ("etcd_mvcc_db_total_size_in_use_in_bytes", "the part of it that is in use", none(), figures.size.in_use),
        ("etcd_server_id", "always 1", format!("{{server_id=\"{id:x}\"}}"), 1),
        ("etcd_server_version", "always 1", format!("{{server_version=\"{VERSION}\"}}"), 1),
        ("etcd_cluster_version", "always 1", format!("{{cluster_version=\"{minor}\"}}"), 1),
    ]
    .into_iter()
    .chain(keys)
    {
        let _ = writeln!(added, "# HELP {name} {help}\n# TYPE {name} gauge\n{name}{labels} {value}");
    }
    for ((name, help), value) in OPERATIONS.into_iter().zip(figures.operations) {
        let _ = writeln!(added, "# HELP {name} {help}\n# TYPE {name} counter\n{name} {value}");
    }
    text.push_str(&added);
}

/// The series of one method. They are looked up once, and not for each call.
pub(super) struct Calls {
    labels: Vec<(&'static str, &'static str)>,
    pub(super) started: Counter,
    succeeded: Counter,
    seconds: LazyLock<Histogram, Box<dyn FnOnce() -> Histogram + Send>>,
}

/// In the order of the methods, which has the frequent ones first.
static CALLS: LazyLock<Vec<(&'static str, Calls)>> =
    LazyLock::new(|| METHODS.iter().map(|method| (method.path, Calls::new(method))).collect());

fn handled(labels: &[(&'static str, &'static str)], code: String) -> Counter {
    let labels = labels.iter().map(|(name, value)| (*name, value.to_string()));
    counter!("grpc_server_handled_total", &Vec::from_iter([("grpc_code", code)].into_iter().chain(labels)))
}

/// Lets each method have its counters from the first scrape on.
pub(in crate::api) fn begin_at_zero() {
    LazyLock::force(&CALLS);
}

impl Calls {
    fn new(method: &Method) -> Calls {
        let (service, name) = method.path[1..].split_once('/').expect("a path has a service and a method");
        let labels = vec![("grpc_method", name), ("grpc_service", service), ("grpc_type", method.grpc_type())];
        let started = counter!("grpc_server_started_total", &labels);
        let succeeded = handled(&labels, "OK".into());
        let of_histogram = labels.clone();
        let seconds = LazyLock::new(Box::new(move || histogram!("grpc_server_handling_seconds", &of_histogram)) as _);
        Calls { labels, started, succeeded, seconds }
    }

    pub(super) fn of(method: &Method) -> &'static Calls {
        &CALLS.iter().find(|(path, _)| *path == method.path).expect("each method is in the table").1
    }

    pub(super) fn ended(&self, result: &Result<(), Status>, time: Duration) {
        match result {
            Ok(()) => self.succeeded.increment(1),
            Err(error) if *error == CLIENT_GONE => handled(&self.labels, "Canceled".into()).increment(1),
            Err(error) => handled(&self.labels, format!("{:?}", error.code)).increment(1),
        }
        self.seconds.record(time);
    }
}
