//! Exports the node's metrics under etcd's names, so that alerts and dashboards written for etcd
//! work. `docs/reference/metrics.md` lists them. Most are copies of native series, made at scrape
//! time.

use super::VERSION;
use super::call::member_id;
use super::methods::{METHODS, RpcMethod};
use super::status::{CLIENT_GONE, Status};
use crate::service::EtcdMetrics;
use metrics::{Counter, Histogram, counter, histogram};
use paxos_machine::store::OperationTotals;
use std::fmt::Write;
use std::sync::LazyLock;
use std::time::Duration;

/// An etcd metric whose values are copied from a native metric.
struct MetricAlias {
    etcd_name: &'static str,
    /// The Prometheus type.
    kind: &'static str,
    native_name: &'static str,
}

const fn metric_alias(etcd_name: &'static str, kind: &'static str, native_name: &'static str) -> MetricAlias {
    MetricAlias { etcd_name, kind, native_name }
}

/// The etcd metrics that are copies of native ones. In a copy, the label `peer` is renamed to `To`,
/// and the label `node` is dropped.
const METRIC_ALIASES: [MetricAlias; 17] = [
    metric_alias("etcd_server_is_leader", "gauge", "paxos_leading"),
    metric_alias("etcd_server_leader_changes_seen_total", "counter", "paxos_leader_changes_total"),
    metric_alias("etcd_server_proposals_committed_total", "gauge", "paxos_slots_decided"),
    metric_alias("etcd_server_proposals_applied_total", "gauge", "paxos_slots_applied"),
    metric_alias("etcd_server_proposals_pending", "gauge", "paxos_requests_waiting"),
    metric_alias("etcd_server_proposals_failed_total", "counter", "paxos_writes_failed_total"),
    metric_alias("etcd_disk_wal_fsync_duration_seconds", "histogram", "paxos_commit_seconds"),
    metric_alias("etcd_disk_backend_commit_duration_seconds", "histogram", "paxos_checkpoint_seconds"),
    metric_alias("etcd_network_peer_round_trip_time_seconds", "histogram", "paxos_peer_round_trip_seconds"),
    metric_alias("etcd_network_peer_sent_failures_total", "counter", "paxos_peer_connect_failures_total"),
    metric_alias("etcd_network_peer_sent_bytes_total", "counter", "paxos_peer_sent_bytes_total"),
    metric_alias("etcd_network_peer_received_bytes_total", "counter", "paxos_peer_received_bytes_total"),
    metric_alias("etcd_network_client_grpc_sent_bytes_total", "counter", "paxos_http_sent_bytes_total"),
    metric_alias("etcd_network_client_grpc_received_bytes_total", "counter", "paxos_http_received_bytes_total"),
    metric_alias("etcd_debugging_mvcc_current_revision", "gauge", "paxos_revision"),
    metric_alias("etcd_debugging_mvcc_compact_revision", "gauge", "paxos_compacted_revision"),
    metric_alias("etcd_debugging_mvcc_watcher_total", "gauge", "paxos_watches"),
];

/// The name and help text of each operation counter: puts, deletes, ranges and transactions.
const OPERATION_COUNTERS: [(&str, &str); 4] = [
    ("etcd_mvcc_put_total", "the puts that this node has applied"),
    ("etcd_mvcc_delete_total", "the deletes that this node has applied"),
    ("etcd_mvcc_range_total", "range reads served by this node"),
    ("etcd_mvcc_txn_total", "transactions at this node with more than one compare or operation"),
];

/// Converts one `line` of Prometheus output from the metric `native_name` to `etcd_name`. Returns
/// `None` if the line belongs to another metric, to another node in this process, or to a peer that
/// is not a member.
fn line_with_etcd_metric_name(line: &str, etcd_name: &str, native_name: &str, figures: &EtcdMetrics) -> Option<String> {
    let (series, value) = line.strip_prefix(native_name)?.rsplit_once(' ')?;
    let (suffix, labels) = series.trim_end_matches('}').split_once('{').unwrap_or((series, ""));
    let mut new_labels = Vec::new();
    for label in labels.split_terminator(',') {
        let (name, value) = label.split_once('=')?;
        let number = value.trim_matches('"').parse::<u64>().ok();
        match name {
            "node" => number.filter(|node| *node == figures.node).map(drop)?,
            "peer" => {
                new_labels.push(format!("To=\"{:x}\"", member_id(number.filter(|it| figures.members.contains(it))?)))
            }
            _ => new_labels.push(label.to_owned()),
        }
    }
    let labels = if new_labels.is_empty() { String::new() } else { format!("{{{}}}", new_labels.join(",")) };
    ["", "_bucket", "_sum", "_count"].contains(&suffix).then(|| format!("{etcd_name}{suffix}{labels} {value}\n"))
}

/// Appends etcd's metrics to `text`, which contains the rendered native metrics.
pub(in crate::api) fn append_etcd_metrics(text: &mut String, figures: &EtcdMetrics) {
    let mut added = String::new();
    for MetricAlias { etcd_name, kind, native_name } in METRIC_ALIASES {
        let _ = writeln!(added, "# HELP {etcd_name} the same as {native_name}\n# TYPE {etcd_name} {kind}");
        added.extend(text.lines().filter_map(|line| line_with_etcd_metric_name(line, etcd_name, native_name, figures)));
    }
    let (minor, _) = VERSION.rsplit_once('.').expect("VERSION should have the form major.minor.patch");
    let id = member_id(figures.node);
    let none = String::new;
    let keys = figures.keys.map(|keys| ("etcd_debugging_mvcc_keys_total", "the keys that exist", none(), keys));
    for (name, help, labels, value) in [
        ("etcd_server_has_leader", "1 if the node knows a leader", none(), figures.has_leader.into()),
        ("etcd_server_is_learner", "1 if the node does not vote", none(), figures.is_learner.into()),
        ("etcd_server_quota_backend_bytes", "the store size at which puts are refused", none(), figures.quota_bytes),
        ("etcd_mvcc_db_total_size_in_bytes", "the size of the store", none(), figures.database_bytes),
        (
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            "bytes of the store that are in use",
            none(),
            figures.database_bytes,
        ),
        ("etcd_server_id", "always 1", format!("{{server_id=\"{id:x}\"}}"), 1),
        ("etcd_server_version", "always 1", format!("{{server_version=\"{VERSION}\"}}"), 1),
        ("etcd_cluster_version", "always 1", format!("{{cluster_version=\"{minor}\"}}"), 1),
    ]
    .into_iter()
    .chain(keys)
    {
        let _ = writeln!(added, "# HELP {name} {help}\n# TYPE {name} gauge\n{name}{labels} {value}");
    }
    let OperationTotals { puts, deletes, ranges, transactions } = figures.operations;
    for ((name, help), value) in OPERATION_COUNTERS.into_iter().zip([puts, deletes, ranges, transactions]) {
        let _ = writeln!(added, "# HELP {name} {help}\n# TYPE {name} counter\n{name} {value}");
    }
    text.push_str(&added);
}

/// The metrics of one RPC. They are looked up once rather than for each call.
pub(super) struct RpcMetrics {
    labels: Vec<(&'static str, &'static str)>,
    pub(super) started: Counter,
    succeeded: Counter,
    seconds: LazyLock<Histogram, Box<dyn FnOnce() -> Histogram + Send>>,
}

/// The metrics of each RPC, by its gRPC path. A linear search is fast enough, because [`METHODS`]
/// lists the most frequent RPCs first.
static RPC_METRICS: LazyLock<Vec<(&'static str, RpcMetrics)>> =
    LazyLock::new(|| METHODS.iter().map(|method| (method.path, RpcMetrics::new(method))).collect());

fn handled_rpcs_counter(labels: &[(&'static str, &'static str)], code: String) -> Counter {
    let labels = labels.iter().map(|(name, value)| (*name, value.to_string()));
    counter!("grpc_server_handled_total", &Vec::from_iter([("grpc_code", code)].into_iter().chain(labels)))
}

/// Registers the counters of all RPCs, so that they appear in the first scrape.
pub(in crate::api) fn register_series() {
    LazyLock::force(&RPC_METRICS);
}

impl RpcMetrics {
    fn new(method: &RpcMethod) -> RpcMetrics {
        let (service, name) =
            method.path[1..].split_once('/').expect("a gRPC path should have the form /service/method");
        let labels = vec![("grpc_method", name), ("grpc_service", service), ("grpc_type", method.grpc_type())];
        let started = counter!("grpc_server_started_total", &labels);
        let succeeded = handled_rpcs_counter(&labels, "OK".into());
        let histogram_labels = labels.clone();
        let seconds =
            LazyLock::new(Box::new(move || histogram!("grpc_server_handling_seconds", &histogram_labels)) as _);
        RpcMetrics { labels, started, succeeded, seconds }
    }

    pub(super) fn for_method(method: &RpcMethod) -> &'static RpcMetrics {
        &RPC_METRICS
            .iter()
            .find(|(path, _)| *path == method.path)
            .expect("every gRPC method should have an entry in RPC_METRICS")
            .1
    }

    pub(super) fn record_result(&self, result: &Result<(), Status>, time: Duration) {
        match result {
            Ok(()) => self.succeeded.increment(1),
            Err(error) if *error == CLIENT_GONE => handled_rpcs_counter(&self.labels, "Canceled".into()).increment(1),
            Err(error) => handled_rpcs_counter(&self.labels, format!("{:?}", error.code)).increment(1),
        }
        self.seconds.record(time);
    }
}
