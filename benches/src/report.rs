//! The results of all benchmarks, as tables in Markdown and as JSON.

use crate::api::Api;
use crate::cluster::System;
use crate::load::Measured;
use crate::plan::{Benchmark, Plan};
use crate::process::THREADS;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The result of one load, through one API, in one round.
pub(crate) struct Cell {
    pub(crate) benchmark: Benchmark,
    pub(crate) bytes: usize,
    pub(crate) clients: usize,
    pub(crate) api: Api,
    pub(crate) measured: Measured,
}

/// How many bytes all nodes together wrote to disk for each write.
pub(crate) struct Disk {
    pub(crate) system: System,
    pub(crate) bytes: usize,
    pub(crate) clients: usize,
    pub(crate) written: f64,
}

/// The memory of each node in bytes: the peak including mapped files, and the final size excluding
/// them.
pub(crate) struct Memory {
    pub(crate) system: System,
    pub(crate) leader: usize,
    pub(crate) nodes: Vec<(u64, u64)>,
    /// How long it took to fill the store.
    pub(crate) seconds: f64,
}

/// All results, and the conditions under which they were measured.
pub(crate) struct Report {
    conditions: Vec<(&'static str, String)>,
    held: u64,
    listed: u64,
    pub(crate) cells: Vec<Cell>,
    pub(crate) failovers: Vec<(System, Duration)>,
    pub(crate) disks: Vec<Disk>,
    pub(crate) memories: Vec<Memory>,
    /// How many times the leader changed while a load was measured.
    pub(crate) leader_changes: usize,
}

/// The results of one load, by API.
type Row<'a> = BTreeMap<Api, Vec<&'a Measured>>;

/// All rounds of one load through one API, taken together.
struct Summary {
    rate: f64,
    /// The quantiles 50%, 99% and 99.9%, in milliseconds.
    latencies: [f64; 3],
    /// Processor time of all three nodes for each request, in microseconds. Of all the figures,
    /// this one is least affected by other programs on the machine.
    cost_us: f64,
    /// Processor time for each request, in microseconds: of the generator, the leader, and the
    /// other nodes.
    each_us: [f64; 3],
    /// Processor time for each request, in microseconds, split by our nodes' [`THREADS`]. The first
    /// row is for the leader, the second for the other nodes together.
    threads_us: [[f64; THREADS.len()]; 2],
    /// Processor time in percent of one core: of the generator, the leader, the other nodes, and
    /// everything else on the machine.
    cpu: [f64; 4],
}

impl Summary {
    fn of(rounds: &[&Measured]) -> Option<Summary> {
        let (first, others) = rounds.split_first()?;
        let mut all = (*first).clone();
        for round in others {
            // All histograms have the same bounds, so this does not fail.
            all.latencies.add(&round.latencies).ok()?;
            all.seconds += round.seconds;
            all.cpu.iter_mut().zip(round.cpu).for_each(|(sum, one)| *sum += one);
            let threads = all.threads.iter_mut().flatten().zip(round.threads.iter().flatten());
            threads.for_each(|(sum, one)| *sum += one);
        }
        let each_us = |seconds: f64| seconds * 1e6 / all.latencies.len().max(1) as f64;
        let latency = |quantile| all.latencies.value_at_quantile(quantile) as f64 / 1000.0;
        Some(Summary {
            rate: all.rate(),
            latencies: [latency(0.5), latency(0.99), latency(0.999)],
            cost_us: each_us(all.cpu[1] + all.cpu[2]),
            each_us: [all.cpu[0], all.cpu[1], all.cpu[2]].map(each_us),
            threads_us: all.threads.map(|threads| threads.map(each_us)),
            cpu: all.cpu.map(|seconds| seconds / all.seconds * 100.0),
        })
    }
}

fn title(benchmark: Benchmark) -> &'static str {
    match benchmark {
        Benchmark::Puts => "puts",
        Benchmark::Reads => "linearizable reads",
        Benchmark::Local => "local reads",
        Benchmark::Keys => "listings of all keys",
        Benchmark::Failover | Benchmark::Disk | Benchmark::Memory => "",
    }
}

impl Report {
    /// An empty report on `plan`.
    pub(crate) fn new(plan: &Plan) -> Report {
        let conditions = vec![
            ("date", said("date", &["-u", "+%Y-%m-%d %H:%M UTC"])),
            ("machine", machine()),
            ("directory", filesystem(&plan.paths.directory)),
            ("ours", said(&plan.paths.node.to_string_lossy(), &["--version"])),
            ("etcd", said(&plan.paths.etcd.to_string_lossy(), &["--version"])),
            (
                "load",
                format!(
                    "{} rounds of {} s a cell, {}{} keys, {} thread(s), up to {} connections of gRPC a thread; all at the leader, HTTP/1.1 with \
                     keep-alive; both systems sync each write on a majority, with the settings that they ship with",
                    plan.rounds,
                    plan.time.as_secs_f64(),
                    plan.rate.map_or_else(String::new, |rate| format!("{rate} requests a second, ")),
                    plan.keys,
                    plan.threads,
                    plan.channels
                ),
            ),
        ];
        Report {
            conditions,
            held: plan.held,
            listed: plan.listed,
            cells: Vec::new(),
            failovers: Vec::new(),
            disks: Vec::new(),
            memories: Vec::new(),
            leader_changes: 0,
        }
    }

    /// The results by benchmark, size of values in bytes, and number of clients.
    fn rows(&self) -> BTreeMap<(Benchmark, usize, usize), Row<'_>> {
        let mut rows = BTreeMap::<_, Row<'_>>::new();
        for cell in &self.cells {
            let row = rows.entry((cell.benchmark, cell.bytes, cell.clients)).or_default();
            row.entry(cell.api).or_default().push(&cell.measured);
        }
        rows
    }

    /// The report as Markdown.
    pub(crate) fn markdown(&self) -> String {
        let mut text = String::new();
        self.write(&mut text).expect("a string takes what is written");
        text
    }

    fn write(&self, text: &mut String) -> std::fmt::Result {
        for (name, condition) in &self.conditions {
            writeln!(text, "- {name}: {condition}")?;
        }
        if self.leader_changes > 0 {
            writeln!(text, "- the leader changed under load {} times", self.leader_changes)?;
        }
        self.write_loads(text)?;
        self.write_threads(text)?;
        let milliseconds = |system| {
            let all = self.failovers.iter().filter(|(of, _)| *of == system).map(|(_, time)| time.as_millis());
            let mut all: Vec<_> = all.collect();
            all.sort_unstable();
            all
        };
        if !self.failovers.is_empty() {
            writeln!(text, "\nFailover, from kill -9 of the leader to the first acknowledged write:\n")?;
            writeln!(text, "| | median, ms | all, ms |\n|---|---|---|")?;
            for (name, system) in [
                ("ours", System::Ours),
                ("ours, TLS", System::OursTls),
                ("etcd", System::Etcd),
                ("etcd, TLS", System::EtcdTls),
            ] {
                let all = milliseconds(system);
                if let Some(median) = all.get(all.len() / 2) {
                    writeln!(text, "| {name} | {median} | {all:?} |")?;
                }
            }
        }
        if !self.disks.is_empty() {
            writeln!(text, "\nBytes written to disk for each put, by all three nodes together:\n")?;
            writeln!(text, "| value, B | clients | ours | etcd | etcd / ours |\n|---|---|---|---|---|")?;
            for ours in self.disks.iter().filter(|disk| disk.system == System::Ours) {
                let same = |disk: &&Disk| {
                    disk.system == System::Etcd && (disk.bytes, disk.clients) == (ours.bytes, ours.clients)
                };
                let (theirs, ratio) = self.disks.iter().find(same).map_or_else(Default::default, |theirs| {
                    (format!("{:.0}", theirs.written), format!("{:.2}", theirs.written / ours.written))
                });
                writeln!(text, "| {} | {} | {:.0} | {theirs} | {ratio} |", ours.bytes, ours.clients, ours.written)?;
            }
        }
        if !self.memories.is_empty() {
            writeln!(text, "\nMemory of a node with {} keys and values of 32 B, MiB:\n", self.held)?;
            writeln!(text, "| | peak: leader | peak: others | beside mapped files: leader | others | filled in, s |")?;
            writeln!(text, "|---|---|---|---|---|---|")?;
            for memory in &self.memories {
                let mib = |pick: fn(&(u64, u64)) -> u64, leads: bool| {
                    let chosen = memory.nodes.iter().enumerate().filter(|(at, _)| (*at == memory.leader) == leads);
                    let texts: Vec<_> = chosen.map(|(_, node)| (pick(node) >> 20).to_string()).collect();
                    texts.join(", ")
                };
                writeln!(
                    text,
                    "| {:?} | {} | {} | {} | {} | {:.0} |",
                    memory.system,
                    mib(|node| node.0, true),
                    mib(|node| node.0, false),
                    mib(|node| node.1, true),
                    mib(|node| node.1, false),
                    memory.seconds
                )?;
            }
        }
        Ok(())
    }

    fn write_loads(&self, text: &mut String) -> std::fmt::Result {
        let mut last = None;
        for ((benchmark, bytes, clients), row) in self.rows() {
            if last != Some((benchmark, bytes)) {
                last = Some((benchmark, bytes));
                let of = if benchmark == Benchmark::Keys { format!(" ({})", self.listed) } else { String::new() };
                writeln!(text, "\n{}{of}, values of {bytes} B:\n", title(benchmark))?;
                writeln!(
                    text,
                    "| clients | API | per second | ratio to etcd's better | p50, ms | p99 | p99.9 | p50 to etcd's better | CPU µs each, nodes | CPU %: \
                     generator, leader, others, all else |\n|---|---|---|---|---|---|---|---|---|---|"
                )?;
            }
            let summaries: BTreeMap<Api, Summary> =
                row.iter().filter_map(|(api, rounds)| Some((*api, Summary::of(rounds)?))).collect();
            for (api, it) in &summaries {
                // Encrypted and plain connections are compared with their like.
                let is_like =
                    |other: &Api| !other.system().is_ours() && other.system().encrypts() == api.system().encrypts();
                let theirs = || summaries.iter().filter(|(other, _)| is_like(other)).map(|(_, it)| it);
                let best_rate = theirs().map(|it| it.rate).fold(0.0, f64::max);
                let best_p50 = theirs().map(|it| it.latencies[0]).fold(f64::INFINITY, f64::min);
                let ours = api.system().is_ours() && best_rate > 0.0;
                let ratio = |value: f64| if ours { format!("**{value:.2}**") } else { String::new() };
                writeln!(
                    text,
                    "| {clients} | {} | {:.0} | {} | {:.2} | {:.2} | {:.2} | {} | {:.0} | {} |",
                    api.name(),
                    it.rate,
                    ratio(it.rate / best_rate),
                    it.latencies[0],
                    it.latencies[1],
                    it.latencies[2],
                    ratio(it.latencies[0] / best_p50),
                    it.cost_us,
                    it.cpu.map(|percent| format!("{percent:.0}")).join(", ")
                )?;
            }
        }
        Ok(())
    }

    /// Writes a table of the processor time that each thread of our nodes takes for a request.
    fn write_threads(&self, text: &mut String) -> std::fmt::Result {
        let rows = self.rows();
        let ours = rows.iter().filter_map(|(load, row)| Some((load, Summary::of(row.get(&Api::Ours)?)?)));
        let mut ours = ours.peekable();
        if ours.peek().is_none() {
            return Ok(());
        }
        let names = |who: &str| THREADS.map(|(_, does)| format!("{who}: {does}")).join(" | ");
        writeln!(text, "\nProcessor time for each request with our nodes, µs; the other nodes taken together:\n")?;
        writeln!(
            text,
            "| | value, B | clients | generator | leader | {} | others | {} |",
            names("leader"),
            names("others")
        )?;
        writeln!(text, "|---|---|---|---|---|{0}---|{0}", "---|".repeat(THREADS.len()))?;
        for ((benchmark, bytes, clients), it) in ours {
            let of = |who: usize| it.threads_us[who].map(|us| format!("{us:.1}")).join(" | ");
            let [generator, leader, others] = it.each_us;
            writeln!(
                text,
                "| {} | {bytes} | {clients} | {generator:.1} | {leader:.1} | {} | {others:.1} | {} |",
                title(*benchmark),
                of(0),
                of(1)
            )?;
        }
        Ok(())
    }

    /// The report as JSON, with each round by itself.
    pub(crate) fn json(&self) -> Value {
        let cell = |cell: &Cell| {
            let latency = |quantile| cell.measured.latencies.value_at_quantile(quantile);
            let does = || THREADS.iter().map(|(_, does)| *does);
            let threads = |who: usize| does().zip(cell.measured.threads[who]).collect::<BTreeMap<_, _>>();
            json!({
                "what": title(cell.benchmark), "value_bytes": cell.bytes, "clients": cell.clients, "door": cell.api.name(),
                "per_second": cell.measured.rate(), "p50_us": latency(0.5), "p99_us": latency(0.99), "p999_us": latency(0.999),
                "seconds": cell.measured.seconds,
                "threads_cpu_seconds": { "leader": threads(0), "others": threads(1) },
                "cpu_seconds": { "generator": cell.measured.cpu[0], "leader": cell.measured.cpu[1], "others": cell.measured.cpu[2], "all_else": cell.measured.cpu[3] },
            })
        };
        let name = |system: System| match system {
            System::Ours => "ours",
            System::OursTls => "ours, TLS",
            System::Etcd => "etcd",
            System::EtcdTls => "etcd, TLS",
        };
        let failover =
            |(system, time): &(System, Duration)| json!({ "system": name(*system), "ms": time.as_secs_f64() * 1000.0 });
        let disk = |disk: &Disk| {
            json!({
                "system": name(disk.system), "value_bytes": disk.bytes, "clients": disk.clients, "bytes_per_put": disk.written,
            })
        };
        let memory = |memory: &Memory| {
            let node = |(peak, anonymous): &(u64, u64)| json!({ "peak_bytes": peak, "anonymous_bytes": anonymous });
            let nodes: Vec<Value> = memory.nodes.iter().map(node).collect();
            json!({ "system": name(memory.system), "leader": memory.leader, "nodes": nodes, "fill_seconds": memory.seconds })
        };
        let conditions: serde_json::Map<String, Value> =
            self.conditions.iter().map(|(name, it)| ((*name).to_owned(), it.clone().into())).collect();
        json!({
            "conditions": conditions,
            "leader_changes": self.leader_changes,
            "cells": self.cells.iter().map(cell).collect::<Vec<_>>(),
            "failovers": self.failovers.iter().map(failover).collect::<Vec<_>>(),
            "disk": self.disks.iter().map(disk).collect::<Vec<_>>(),
            "memory": self.memories.iter().map(memory).collect::<Vec<_>>(),
        })
    }
}

/// The first line that `program` prints, or "unknown".
fn said(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output();
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    text.lines().next().unwrap_or("unknown").to_owned()
}

fn machine() -> String {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let info = |path, name: &str| {
        let text: String = read(path);
        let line = text.lines().find(|line| line.starts_with(name)).and_then(|line| line.split_once(':'));
        line.map_or_else(|| "unknown".to_owned(), |(_, value)| value.trim().to_owned())
    };
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    format!(
        "{cores} cores of {}, {} of memory, Linux {}",
        info("/proc/cpuinfo", "model name"),
        info("/proc/meminfo", "MemTotal"),
        read("/proc/sys/kernel/osrelease").trim()
    )
}

/// The file system that `directory` is on, and its device.
fn filesystem(directory: &Path) -> String {
    let mounts = fs::read_to_string("/proc/mounts").unwrap_or_default();
    let parts = mounts.lines().map(|line| line.split(' ').collect::<Vec<_>>());
    let holds = parts.filter(|parts| parts.len() > 2 && directory.starts_with(parts[1]));
    let closest = holds.max_by_key(|parts| parts[1].len());
    let kind = closest.map_or_else(|| "unknown".to_owned(), |parts| format!("{} on {}", parts[2], parts[0]));
    format!("{}, {kind}; the data of both systems", directory.display())
}
