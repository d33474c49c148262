//! Decides what is measured, and in which order.
//!
//! A row of the report is one workload, which is measured in several rounds. In each round, the
//! systems are measured one right after the other. Their order rotates between rounds, so that
//! background load on the machine does not always slow down the same system.

use crate::api::Protocol;
use crate::cluster::{Paths, System};
use crate::report::{Report, Sample};
use crate::rows::{Row, Work};
use std::time::Duration;

/// Which rows are measured, and how.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) paths: Paths,
    /// The systems that are measured. The first is ours.
    pub(crate) systems: Vec<System>,
    pub(crate) rows: Vec<Row>,
    pub(crate) rounds: usize,
    /// Whether tail latencies are measured too. They use an open loop, which sends requests at a
    /// fixed rate.
    pub(crate) tails: bool,
    /// The rate of the open loops, in requests per second. The default is half of the reference
    /// system's highest rate.
    pub(crate) rate: Option<f64>,
    /// The number of keys that are written and read.
    pub(crate) keys: u64,
    /// The warm-up time before each measurement.
    pub(crate) warm: Duration,
    /// The duration of each measurement.
    pub(crate) time: Duration,
}

impl Plan {
    /// Measures all rows. A failed measurement is noted in the report, and does not stop the
    /// others.
    pub(crate) async fn run(&self, report: &mut Report) {
        for row in &self.rows {
            self.measure_rounds(report, *row, None).await;
        }
        // An open loop ignores the number of clients, so rows that differ only in that number share
        // one open-loop measurement.
        for (index, row) in self.rows.iter().enumerate().filter(|(_, row)| self.tails && row.has_tail()) {
            if !self.rows[index + 1..].iter().any(|later| later.has_requests_of(*row))
                && let Some(rate) = self.rate.or_else(|| Some(report.highest_rate(*row, self.reference())? / 2.0))
            {
                self.measure_rounds(report, *row, Some(rate.round().max(1.0))).await;
            }
        }
    }

    /// Returns the system whose highest throughput determines the rate of the open loops.
    pub(crate) fn reference(&self) -> System {
        [System::Etcd, System::Baseline]
            .into_iter()
            .find(|system| self.systems.contains(system))
            .unwrap_or(System::Ours)
    }

    async fn measure_rounds(&self, report: &mut Report, row: Row, rate: Option<f64>) {
        let mut systems: Vec<System> =
            self.systems.iter().copied().filter(|system| self.supports(*system, row)).collect();
        for _ in 0..self.rounds {
            for system in systems.iter().copied() {
                let name = format!("{} ({}), {}", row.name, row.describe(rate), system.name());
                match self.measure(row, system, rate).await {
                    Ok(figures) => {
                        eprintln!("{name}: {:.2} {}", figures[0].value, figures[0].name);
                        report.samples.push(Sample { row, rate, system, figures });
                    }
                    Err(error) => {
                        eprintln!("{name}: {error:#}");
                        report.failures.push(format!("{name}: {error:#}"));
                    }
                }
            }
            let shift = systems.len().min(1);
            systems.rotate_left(shift);
        }
    }

    fn supports(&self, system: System, row: Row) -> bool {
        match row.work {
            Work::Ordinary(_, Protocol::Http) => system != System::Etcd,
            Work::Secure => self.paths.has_etcd_users(system),
            _ => true,
        }
    }
}
