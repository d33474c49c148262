//! The figures that a measurement yields, and the tables in which they are reported.

use crate::meter::Measured;
use crate::process::THREADS;

/// The tables of the report, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Table {
    Rate,
    Cpu,
    LeaderCpu,
    ClientCpu,
    Latency,
    Tails,
    Memory,
    Stream,
    Failover,
    Disk,
    Threads,
}

impl Table {
    pub(crate) fn title(self) -> &'static str {
        match self {
            Table::Rate => "Requests or events a second",
            Table::Cpu => "CPU time of all three nodes for each request or event, in µs",
            Table::LeaderCpu => "CPU time of the leader for each request or event, in µs",
            Table::ClientCpu => "CPU time of the benchmark's client for each request or event, in µs",
            Table::Latency => "Latency at full load",
            Table::Tails => "Latency in an open loop, counted from the scheduled time",
            Table::Memory => "Memory of a node, as the mean of all three",
            Table::Stream => "Cost to the leader of one call that lists all keys",
            Table::Failover => "Time from `kill -9` of the leader to the first acknowledged write, in ms",
            Table::Disk => "Bytes that all three nodes write to disk for each put",
            Table::Threads => "CPU time of our threads for each request or event, in µs",
        }
    }
}

/// One number of one measurement.
#[derive(Clone, Debug)]
pub(crate) struct Figure {
    pub(crate) table: Table,
    pub(crate) name: String,
    pub(crate) value: f64,
}

impl Figure {
    /// The value for a call that the system lacks. Ratios inherit it, and in JSON it is `null`.
    pub(crate) const NOT_AVAILABLE: f64 = f64::NAN;

    pub(crate) fn new(table: Table, name: &str, value: f64) -> Figure {
        Figure { table, name: name.into(), value }
    }
}

/// The figures of a load that runs as fast as the system allows.
pub(crate) fn of_load(measured: &Measured) -> Vec<Figure> {
    let [client, leader, followers, all_else] = measured.cpu;
    let mut figures = vec![
        Figure::new(Table::Rate, "a second", measured.rate()),
        Figure::new(Table::Cpu, "µs of the nodes", measured.each_us(leader + followers)),
        Figure::new(Table::LeaderCpu, "µs of the leader", measured.each_us(leader)),
        Figure::new(Table::ClientCpu, "µs of the client", measured.each_us(client)),
    ];
    if !measured.latencies.is_empty() {
        figures.push(Figure::new(Table::Latency, "p50, ms", measured.latency_ms(0.5)));
        figures.push(Figure::new(Table::Latency, "p99, ms", measured.latency_ms(0.99)));
    }
    for (role, threads) in ["leader", "followers"].into_iter().zip(measured.threads) {
        for ((_, thread), seconds) in THREADS.into_iter().zip(threads) {
            figures.push(Figure::new(Table::Threads, &format!("{role}: {thread}"), measured.each_us(seconds)));
        }
    }
    // This shows whether other programs have disturbed the measurement.
    figures.push(Figure::new(Table::Threads, "rest of the machine", measured.each_us(all_else)));
    figures
}

/// The figures of a load with a fixed rate.
pub(crate) fn of_open_loop(measured: &Measured) -> Vec<Figure> {
    let quantiles = [("p99, ms", 0.99), ("p99.9, ms", 0.999)];
    quantiles.map(|(name, quantile)| Figure::new(Table::Tails, name, measured.latency_ms(quantile))).into()
}
