//! Declares the node's Prometheus metrics, and installs the recorder. `docs/reference/metrics.md`
//! lists the same metrics, and a test checks that the two agree.

use super::http;
use crate::service::checked_build;
use metrics::{counter, describe_counter, describe_gauge, describe_histogram, gauge};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use paxos_runtime::host;
use paxos_runtime::transport::codec::PROTOCOL;
use std::time::Duration;

pub use paxos_runtime::telemetry::log_throttle::DROP_REASONS;

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A value that only increases.
    Counter,
    /// A value that can increase and decrease.
    Gauge,
    /// The distribution of measured values.
    Histogram,
}

/// A metric, as Prometheus and the documentation describe it.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    /// The metric's name.
    pub name: &'static str,
    /// Whether the metric is a counter, a gauge or a histogram.
    pub kind: Kind,
    /// The names of the metric's labels, separated by commas.
    pub labels: &'static str,
    /// A description of what the metric measures.
    pub help: &'static str,
}

const fn define_metric(name: &'static str, kind: Kind, labels: &'static str, help: &'static str) -> Metric {
    Metric { name, kind, labels, help }
}

/// All metrics of a node.
pub const METRICS: &[Metric] = &[
    define_metric("paxos_http_requests_total", Kind::Counter, "kind, outcome", "client requests that were answered"),
    define_metric(
        "paxos_http_request_seconds",
        Kind::Histogram,
        "kind",
        "time from receiving a request's headers to its response",
    ),
    define_metric("paxos_http_received_bytes_total", Kind::Counter, "", "bytes received in request bodies"),
    define_metric("paxos_http_sent_bytes_total", Kind::Counter, "", "bytes sent in response bodies"),
    define_metric("paxos_http_denied_total", Kind::Counter, "", "requests denied for lack of permission"),
    define_metric("paxos_http_connections", Kind::Gauge, "", "open client connections"),
    define_metric(
        "paxos_http_connections_refused_total",
        Kind::Counter,
        "",
        "client connections that exceeded `connections_max`",
    ),
    define_metric(
        "paxos_ballot_round",
        Kind::Gauge,
        "node",
        "round number of the highest ballot that this node has promised",
    ),
    define_metric(
        "paxos_ballot_node",
        Kind::Gauge,
        "node",
        "ID of the node that owns the highest ballot that this node has promised",
    ),
    define_metric("paxos_leader", Kind::Gauge, "node", "node ID of the current leader; -1 if none"),
    define_metric("paxos_leading", Kind::Gauge, "node", "1 if this node is the leader"),
    define_metric("paxos_leader_changes_total", Kind::Counter, "node", "leader changes seen by this node"),
    define_metric("paxos_voters", Kind::Gauge, "node", "number of voting members"),
    define_metric(
        "paxos_failures_tolerated",
        Kind::Gauge,
        "node",
        "how many more voters can fail before the quorum is lost; NaN at a follower; -1 without a leader",
    ),
    define_metric(
        "paxos_slots_decided",
        Kind::Gauge,
        "node",
        "number of log slots that are decided, counted from the start up to the first gap",
    ),
    define_metric("paxos_slots_applied", Kind::Gauge, "node", "number of log slots that this node has applied"),
    define_metric(
        "paxos_feature_level",
        Kind::Gauge,
        "node",
        "the cluster's feature level, as far as this node has applied the log",
    ),
    define_metric(
        "paxos_snapshot_slot",
        Kind::Gauge,
        "node",
        "first log slot that this node's snapshot does not cover",
    ),
    define_metric("paxos_log_slots", Kind::Gauge, "node", "number of slots in this node's log"),
    define_metric("paxos_sessions", Kind::Gauge, "node", "open sessions"),
    define_metric(
        "paxos_tombstones",
        Kind::Gauge,
        "node",
        "number of tombstones: deleted keys whose last version is still stored",
    ),
    define_metric("paxos_revision", Kind::Gauge, "node", "the latest revision that this node has applied"),
    define_metric("paxos_compacted_revision", Kind::Gauge, "node", "oldest revision that can still be read or watched"),
    define_metric("paxos_history_bytes", Kind::Gauge, "node", "bytes used only by old revisions"),
    define_metric("paxos_leases", Kind::Gauge, "node", "number of leases in the cluster"),
    define_metric("paxos_lease_renewals_in_memory_total", Kind::Counter, "", "renewals that needed no log entry"),
    define_metric("paxos_watches", Kind::Gauge, "node", "open watches at this node"),
    define_metric("paxos_requests_waiting", Kind::Gauge, "node", "client requests in flight"),
    define_metric(
        "paxos_queue_length",
        Kind::Gauge,
        "node, queue",
        "inputs queued for the event loop, from `peers` and `clients`",
    ),
    define_metric(
        "paxos_store_full",
        Kind::Gauge,
        "node",
        "1 if there is no space for values within `store_max_mib`, `--quota-backend-bytes` or the file system. Old \
         revisions and the log don't count",
    ),
    define_metric(
        "paxos_disk_nearly_full",
        Kind::Gauge,
        "node",
        "1 if the node has less than 256 MiB of its file system left, and less than a fifth",
    ),
    define_metric("paxos_memory_full", Kind::Gauge, "node", "1 if puts are rejected for lack of memory"),
    define_metric(
        "paxos_memory_used_bytes",
        Kind::Gauge,
        "node",
        "memory of the process that counts towards its quota",
    ),
    define_metric("paxos_memory_quota_bytes", Kind::Gauge, "node", "memory that the process may use"),
    define_metric("paxos_data_bytes", Kind::Gauge, "node", "memory used by the current keys and the leases"),
    define_metric("paxos_data_limit_bytes", Kind::Gauge, "node", "data size at which the cluster rejects puts"),
    define_metric("paxos_limit_used", Kind::Gauge, "node, limit", "use of a limit that all clients share"),
    define_metric("paxos_limit_max", Kind::Gauge, "node, limit", "size of a shared limit"),
    define_metric("paxos_store_bytes", Kind::Gauge, "node", "bytes that the data directory takes on the disk"),
    define_metric(
        "paxos_store_damaged",
        Kind::Gauge,
        "node",
        "1 if the last scrub (integrity check) of the data directory found damage",
    ),
    define_metric(
        "paxos_scrubs_total",
        Kind::Counter,
        "node",
        "finished scrubs (integrity checks) of the data directory",
    ),
    define_metric("paxos_commit_seconds", Kind::Histogram, "", "duration of a commit to disk, including the sync"),
    define_metric(
        "paxos_checkpoint_seconds",
        Kind::Histogram,
        "",
        "duration of a checkpoint, which runs concurrently with commits",
    ),
    define_metric(
        "paxos_writes_failed_total",
        Kind::Counter,
        "",
        "writes that were not decided in time, or were rejected for lack of space",
    ),
    define_metric(
        "paxos_peer_connect_failures_total",
        Kind::Counter,
        "node, peer",
        "failed attempts to connect to a peer",
    ),
    define_metric(
        "paxos_election_timeout_seconds",
        Kind::Gauge,
        "node",
        "upper end of the election timeout that this node currently uses",
    ),
    define_metric(
        "paxos_link_round_trip_seconds",
        Kind::Gauge,
        "node, peer",
        "round-trip time to a peer, including queueing but excluding disk syncs; NaN if unknown",
    ),
    define_metric(
        "paxos_link_bytes_per_second",
        Kind::Gauge,
        "node, peer",
        "estimated bandwidth to a peer, exact only while the link is busy; NaN if unknown",
    ),
    define_metric(
        "paxos_link_utilization",
        Kind::Gauge,
        "node, peer",
        "fraction of time that the link to a peer is busy: above 0.8 it is saturated; NaN if unknown",
    ),
    define_metric(
        "paxos_peer_queue_bytes",
        Kind::Gauge,
        "node, peer",
        "bytes of messages that wait to be sent to a peer",
    ),
    define_metric(
        "paxos_peer_round_trip_seconds",
        Kind::Histogram,
        "node, peer",
        "time from this leader's proposal to a peer's vote: a network round trip plus a disk sync",
    ),
    define_metric(
        "paxos_fenced",
        Kind::Gauge,
        "node",
        "1 if this node neither votes nor serves; `fenced` in `/status` says why",
    ),
    define_metric(
        "paxos_peer_store_refused",
        Kind::Gauge,
        "node, peer",
        "1 if this node refuses a peer whose disk ID has changed: see docs/operate/lost-disk.md",
    ),
    define_metric("paxos_peer_sent_bytes_total", Kind::Counter, "", "bytes sent to peers"),
    define_metric("paxos_peer_received_bytes_total", Kind::Counter, "", "bytes of messages received from peers"),
    define_metric(
        "paxos_dropped_total",
        Kind::Counter,
        "reason",
        "peer messages and peer connections that were dropped",
    ),
    define_metric(
        "paxos_certificate_days",
        Kind::Gauge,
        "node, file, subject",
        "days until a certificate expires; `file` is the `tls` option that refers to it",
    ),
    define_metric(
        "paxos_log_lines_dropped_total",
        Kind::Counter,
        "",
        "log lines dropped because the output was blocked",
    ),
    define_metric(
        "paxos_build_info",
        Kind::Gauge,
        "version, protocol, digest, checked",
        "always 1; the labels identify the binary, as in `/status`",
    ),
    define_metric("process_start_time_seconds", Kind::Gauge, "", "when the process started, in seconds since 1970"),
    define_metric("process_cpu_seconds_total", Kind::Counter, "", "CPU time that the process has used"),
    define_metric("process_resident_memory_bytes", Kind::Gauge, "", "resident memory of the process"),
    define_metric("process_open_fds", Kind::Gauge, "", "open files and connections"),
    define_metric("process_max_fds", Kind::Gauge, "", "how many files and connections may be open"),
];

/// The upper bounds of the histograms' buckets, in seconds.
const HISTOGRAM_BUCKETS_SECONDS: [f64; 14] =
    [0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0];
/// How often recorded samples are merged into the histograms. Each sample occupies memory until it
/// is merged.
const HISTOGRAM_MERGE_INTERVAL: Duration = Duration::from_secs(5);

/// Installs the metrics recorder for this process. Must be called within a tokio runtime.
pub fn install() -> Result<PrometheusHandle, String> {
    let failed = |error| format!("cannot install the Prometheus metrics recorder: {error}");
    let builder = PrometheusBuilder::new().set_buckets(&HISTOGRAM_BUCKETS_SECONDS).map_err(failed)?;
    if host::is_simulated() {
        // A recorder belongs to the whole process, which simulated nodes share.
        return Ok(builder.build_recorder().handle());
    }
    let handle = builder.install_recorder().map_err(failed)?;
    for Metric { name, kind, help, .. } in METRICS {
        match kind {
            Kind::Counter => describe_counter!(*name, *help),
            Kind::Gauge => describe_gauge!(*name, *help),
            Kind::Histogram => describe_histogram!(*name, *help),
        }
    }
    register_series();
    let upkeep_handle = handle.clone();
    host::spawn(async move {
        let mut ticks = tokio::time::interval(HISTOGRAM_MERGE_INTERVAL);
        loop {
            ticks.tick().await;
            upkeep_handle.run_upkeep();
        }
    });
    Ok(handle)
}

/// Initializes all series with known labels to 0. Otherwise Prometheus would miss a counter's first
/// increase, and alerts would fire late.
fn register_series() {
    for Metric { name, kind, labels, .. } in METRICS {
        match kind {
            Kind::Counter if labels.is_empty() => counter!(*name).absolute(0),
            Kind::Gauge if labels.is_empty() => gauge!(*name).set(0.0),
            Kind::Counter | Kind::Gauge | Kind::Histogram => {}
        }
    }
    // Register this histogram now, because the first checkpoint may not happen for a long time.
    let _ = metrics::histogram!("paxos_checkpoint_seconds");
    super::etcd::metrics::register_series();
    for http::RequestCounterLabels { kind, outcome } in http::request_counter_labels() {
        counter!("paxos_http_requests_total", "kind" => kind, "outcome" => outcome).absolute(0);
    }
    for (reason, _) in DROP_REASONS {
        counter!("paxos_dropped_total", "reason" => *reason).absolute(0);
    }
    let build = gauge!(
        "paxos_build_info",
        "version" => env!("CARGO_PKG_VERSION"),
        "protocol" => PROTOCOL.to_string(),
        "digest" => checked_build::DIGEST,
        "checked" => checked_build::is_checked().to_string()
    );
    build.set(1.0);
}
