//! Tests parts of a node inside the test process: the node's loop on stores that fail, and
//! its transport. Also tests the harness's checker of client histories.
//!
//! All modules form one test binary, because linking another binary takes longer than compiling a
//! module. This binary is separate from `tests/node` because its tests read metrics, such as the
//! count of dropped messages, that are global to the test process.

mod alone;
mod checker;
mod checker_revisions;
mod counterexamples;
mod embed;
mod faults;
mod naive_checker;
mod scale;
mod transport;

use metrics_exporter_prometheus::PrometheusHandle;
use std::sync::OnceLock;

/// The metrics of this process. They can only be installed once, so all tests share them.
fn metrics() -> &'static PrometheusHandle {
    static METRICS: OnceLock<PrometheusHandle> = OnceLock::new();
    METRICS.get_or_init(|| {
        // On a thread of its own, since a test that asks first may run in a runtime already.
        let install = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
            runtime.block_on(async { paxos::metrics::install().expect("nobody else installs metrics") })
        };
        std::thread::spawn(install).join().expect("the metrics are installed")
    })
}
