//! Sets the gauges of a node's process, peers and certificates.

use crate::telemetry::group;
use metrics::gauge;

/// Updates the metrics of this process, under the standard Prometheus names.
pub fn report_process() {
    if let Ok(files_max) = rlimit::Resource::NOFILE.get_soft() {
        gauge!("process_max_fds").set(files_max as f64);
    }
    match crate::platform::process_statistics() {
        Ok(process) => {
            gauge!("process_start_time_seconds").set(process.start_seconds as f64);
            metrics::counter!("process_cpu_seconds_total").absolute(process.cpu_seconds);
            gauge!("process_resident_memory_bytes").set(process.resident_bytes as f64);
            gauge!("process_open_fds").set(process.open_files as f64);
        }
        Err(error) => tracing::debug!(%error, "cannot read the statistics of this process"),
    }
}

/// Returns the gauge for the bytes that are queued at `node` for `peer`.
pub(crate) fn peer_queue_bytes_gauge(node: u64, peer: u64) -> metrics::Gauge {
    gauge!("paxos_peer_queue_bytes", group::labels_with_group(&[("node", &node), ("peer", &peer)]))
}

/// Sets the gauge that shows whether `node` rejects `peer` because the peer does not have the
/// expected disk ID, for example after losing its disk.
pub fn report_refused(node: u64, peer: u64, is_refused: bool) {
    let gauge = gauge!("paxos_peer_store_refused", group::labels_with_group(&[("node", &node), ("peer", &peer)]));
    gauge.set(f64::from(u8::from(is_refused)));
}

/// Sets the gauge that shows whether `node` is fenced, which means that it runs but neither votes
/// nor serves clients.
pub fn report_fenced(node: u64, is_fenced: bool) {
    gauge!("paxos_fenced", group::labels_with_group(&[("node", &node)])).set(f64::from(u8::from(is_fenced)));
}

/// Sets the gauge for the days until a certificate of `node` expires. `None` means that the
/// certificate is no longer in use.
pub(crate) fn set_certificate_expiry_gauge(node: u64, file: &'static str, subject: &str, days: Option<u64>) {
    gauge!(
        "paxos_certificate_days",
        group::labels_with_group(&[("node", &node), ("file", &file), ("subject", &subject)])
    )
    .set(days.map_or(f64::NAN, |days| days as f64));
}
