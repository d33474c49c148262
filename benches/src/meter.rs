//! Measures a load: its throughput, its latencies, and the CPU time of each process.

use crate::cluster::Cluster;
use crate::process::{THREADS, machine_cpu, own_cpu};
use anyhow::Result;
use hdrhistogram::Histogram;
use std::time::{Duration, Instant};

/// The longest latency that is recorded, in microseconds. Longer ones count as this one.
const LATENCY_MAX_US: u64 = 60_000_000;

/// The result of a load.
#[derive(Clone, Debug)]
pub(crate) struct Measured {
    /// How many requests were answered, or how many events arrived.
    pub(crate) count: u64,
    /// The latencies of all requests, in microseconds.
    pub(crate) latencies: Histogram<u64>,
    /// How long the load was measured.
    pub(crate) seconds: f64,
    /// CPU time that was used during the measurement, in seconds: by the generator, the leader, the
    /// other nodes together, and everything else on the machine.
    pub(crate) cpu: [f64; 4],
    /// CPU time of each of our nodes' [`THREADS`], in seconds: first of the leader, then of the
    /// other nodes together.
    pub(crate) threads: [[f64; THREADS.len()]; 2],
}

impl Measured {
    /// Records one answered request for each of `latencies`.
    pub(crate) fn record(&mut self, latencies: &[Duration]) -> Result<()> {
        for latency in latencies {
            self.latencies.record(u64::try_from(latency.as_micros())?.clamp(1, LATENCY_MAX_US))?;
            self.count += 1;
        }
        Ok(())
    }

    /// Returns the requests or events per second.
    pub(crate) fn rate(&self) -> f64 {
        self.count as f64 / self.seconds
    }

    /// Returns a quantile of the latencies, in milliseconds.
    pub(crate) fn latency_ms(&self, quantile: f64) -> f64 {
        self.latencies.value_at_quantile(quantile) as f64 / 1000.0
    }

    /// Converts a total of `seconds` into microseconds per request or event.
    pub(crate) fn each_us(&self, seconds: f64) -> f64 {
        seconds * 1e6 / self.count.max(1) as f64
    }
}

/// A reading of the CPU time used so far. The arrays have the same layout as in [`Measured`].
pub(crate) struct Meter {
    at: Instant,
    cpu: [Duration; 4],
    threads: [[Duration; THREADS.len()]; 2],
}

impl Meter {
    /// Begins a measurement.
    pub(crate) fn start(cluster: &Cluster) -> Result<Meter> {
        let mut used = Meter { at: Instant::now(), cpu: Default::default(), threads: Default::default() };
        used.cpu[0] = own_cpu()?;
        for (index, server) in cluster.servers().iter().enumerate() {
            // 0 for the leader, 1 for a follower.
            let role = usize::from(index != cluster.leader());
            used.cpu[1 + role] += server.cpu()?;
            let threads = used.threads[role].iter_mut().zip(server.cpu_of_threads()?);
            threads.for_each(|(sum, one)| *sum += one);
        }
        used.cpu[3] = machine_cpu()?.saturating_sub(used.cpu.iter().sum());
        Ok(used)
    }

    /// Ends the measurement. The caller fills in the count and the latencies.
    pub(crate) fn stop(self, cluster: &Cluster) -> Result<Measured> {
        let after = Meter::start(cluster)?;
        Ok(Measured {
            count: 0,
            latencies: Histogram::new_with_bounds(1, LATENCY_MAX_US, 3)?,
            seconds: (after.at - self.at).as_secs_f64(),
            cpu: seconds_between(after.cpu, self.cpu),
            threads: [0, 1].map(|role| seconds_between(after.threads[role], self.threads[role])),
        })
    }
}

/// Returns, for each counter, the CPU seconds used between two readings.
fn seconds_between<const N: usize>(after: [Duration; N], before: [Duration; N]) -> [f64; N] {
    std::array::from_fn(|at| after[at].saturating_sub(before[at]).as_secs_f64())
}
