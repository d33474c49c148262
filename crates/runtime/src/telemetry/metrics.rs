//! Sets the gauges of a node's process, peers and certificates.

use crate::telemetry::group;
use metrics::gauge;

/// Sets the metrics of this process. They have the names that all programs use for them.
pub fn tell_process() {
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
        Err(error) => tracing::debug!(%error, "the system does not say how this process is"),
    }
}

/// The gauge for the bytes that wait at `node` to be sent to `peer`.
pub(crate) fn peer_queue_bytes(node: u64, peer: u64) -> metrics::Gauge {
    gauge!("paxos_peer_queue_bytes", group::labels(&[("node", &node), ("peer", &peer)]))
}

/// Sets the gauge that tells whether `node` refuses the store of `peer`.
pub fn tell_refused(node: u64, peer: u64, is_refused: bool) {
    let gauge = gauge!("paxos_peer_store_refused", group::labels(&[("node", &node), ("peer", &peer)]));
    gauge.set(f64::from(u8::from(is_refused)));
}

/// Sets the gauge that tells whether `node` is fenced.
pub fn tell_fenced(node: u64, is_fenced: bool) {
    gauge!("paxos_fenced", group::labels(&[("node", &node)])).set(f64::from(u8::from(is_fenced)));
}

/// Sets the gauge of a certificate of `node`. `None` stands for one that is gone.
pub(crate) fn set_certificate_days(node: u64, file: &'static str, subject: &str, days: Option<u64>) {
    gauge!("paxos_certificate_days", group::labels(&[("node", &node), ("file", &file), ("subject", &subject)]))
        .set(days.map_or(f64::NAN, |days| days as f64));
}
