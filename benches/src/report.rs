//! The results of all benchmarks, as tables in Markdown and as JSON.

use crate::api::{Api, Protocol};
use crate::cluster::System;
use crate::meter::Measured;
use crate::plan::{Case, Kind, Plan};
use crate::process::THREADS;
use crate::{goals, pages};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The result of one load, through one API, in one round.
pub(crate) struct Cell {
    pub(crate) case: Case,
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
    pub(crate) plan: Plan,
    pub(crate) cells: Vec<Cell>,
    pub(crate) failovers: Vec<(System, Duration)>,
    pub(crate) disks: Vec<Disk>,
    pub(crate) memories: Vec<Memory>,
    /// How many times the leader changed while a load was measured.
    pub(crate) leader_changes: usize,
}

fn title(kind: Kind) -> &'static str {
    match kind {
        Kind::Puts => "puts",
        Kind::Reads => "linearizable reads",
        Kind::Local => "local reads",
        Kind::Updates => "Kubernetes' updates",
        Kind::Events => "events of watchers",
        Kind::Unwatched => "puts without watchers",
        Kind::Watched => "puts beside watchers of other keys",
        Kind::Leases => "renewals of leases",
        Kind::Keys => "listings of all keys",
        Kind::Pages => "pages of listings",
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
                    "{} rounds of {} s a cell, {}{} keys, {} thread(s), up to {} connections of gRPC a thread; \
                     all at the leader; both systems sync each write on a majority, with the settings that they ship with",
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
            plan: plan.clone(),
            cells: Vec::new(),
            failovers: Vec::new(),
            disks: Vec::new(),
            memories: Vec::new(),
            leader_changes: 0,
        }
    }

    /// All loads that were measured.
    pub(crate) fn cases(&self) -> BTreeSet<Case> {
        self.cells.iter().map(|cell| cell.case).collect()
    }

    /// All rounds of one load through one API, taken together.
    pub(crate) fn total(&self, case: Case, api: Api) -> Option<Measured> {
        let mut rounds = self.cells.iter().filter(|cell| (cell.case, cell.api) == (case, api));
        let mut total = rounds.next()?.measured.clone();
        rounds.for_each(|round| total.add(&round.measured));
        Some(total)
    }

    /// Half of the highest rate that etcd has had for the requests of `case`, with any number of
    /// clients.
    pub(crate) fn tail_rate(&self, case: Case) -> f64 {
        let etcd =
            |clients: &usize| self.total(Case { tail: false, clients: *clients, ..case }, Api::grpc(System::Etcd));
        self.plan.clients.iter().filter_map(etcd).map(|it| it.rate()).fold(0.0, f64::max) / 2.0
    }

    /// The name of a load in the tables.
    pub(crate) fn describe(&self, case: Case) -> String {
        let (title, listed) = (title(case.kind), self.plan.listed);
        let size = match case.bytes {
            bytes if bytes.is_multiple_of(1024) => format!("{} KiB", bytes >> 10),
            bytes => format!("{bytes} B"),
        };
        match case.kind {
            Kind::Events => format!("{} watchers of one prefix", self.plan.watchers),
            Kind::Watched => format!("puts beside {} watchers of other keys", self.plan.idle_watchers),
            Kind::Unwatched => title.into(),
            Kind::Leases => format!("{} leases kept alive", self.plan.leases),
            Kind::Keys => format!("listings of {listed} keys"),
            Kind::Pages => format!("{listed} keys of {size} in pages of {}", pages::PAGE),
            _ if case.tail => format!("{title}, {size}, {:.0} a second", self.tail_rate(case)),
            _ if case.clients == 1 => format!("{title}, {size}, 1 client"),
            _ => format!("{title}, {size}, {} clients", case.clients),
        }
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
        self.write_ratios(
            text,
            "Feature level 2 divided by level 1, through our HTTP API",
            Api::http(System::OursLevel1),
        )?;
        self.write_ratios(text, "Ours divided by the baseline, over gRPC", Api::grpc(System::Baseline))?;
        self.write_ratios(text, "Ours divided by the baseline, through our HTTP API", Api::http(System::Baseline))?;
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
            for system in self.plan.systems.iter().copied() {
                let (name, all) = (system.name(), milliseconds(system));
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
            writeln!(text, "\nMemory of a node with {} keys and values of 32 B, MiB:\n", self.plan.held)?;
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
                    "| {} | {} | {} | {} | {} | {:.0} |",
                    memory.system.name(),
                    mib(|node| node.0, true),
                    mib(|node| node.0, false),
                    mib(|node| node.1, true),
                    mib(|node| node.1, false),
                    memory.seconds
                )?;
            }
        }
        goals::write(self, text)
    }

    fn write_loads(&self, text: &mut String) -> std::fmt::Result {
        if !self.cells.is_empty() {
            writeln!(text, "\nLoads; what is counted is a request, an event, a renewal or a page:\n")?;
            writeln!(
                text,
                "| load | API | per second | to etcd | p50, ms | p99 | p99.9 | CPU µs each, nodes | CPU %: generator, \
                 leader, others, all else |\n|---|---|---|---|---|---|---|---|---|"
            )?;
        }
        let apis: BTreeSet<Api> = self.cells.iter().map(|cell| cell.api).collect();
        for case in self.cases() {
            let mut load = self.describe(case);
            for (api, it) in apis.iter().filter_map(|api| Some((api, self.total(case, *api)?))) {
                // Connections with and without TLS are compared with their like.
                let etcd = Api::grpc(if api.system.encrypts() { System::EtcdTls } else { System::Etcd });
                let theirs = self.total(case, etcd).filter(|_| *api != etcd);
                let latency = |quantile| match it.latencies.is_empty() {
                    true => String::new(),
                    false => format!("{:.2}", it.latency_ms(quantile)),
                };
                writeln!(
                    text,
                    "| {} | {} | {:.0} | {} | {} | {:.1} | {} |",
                    std::mem::take(&mut load),
                    api.name(),
                    it.rate(),
                    theirs.map_or_else(String::new, |theirs| format!("{:.2}", it.rate() / theirs.rate())),
                    [0.5, 0.99, 0.999].map(latency).join(" | "),
                    it.cost_us(),
                    it.cpu.map(|seconds| format!("{:.0}", seconds / it.seconds * 100.0)).join(", ")
                )?;
            }
        }
        Ok(())
    }

    /// Writes a table that compares our nodes with `other`, if that was measured.
    fn write_ratios(&self, text: &mut String, title: &str, other: Api) -> std::fmt::Result {
        let ours = Api { system: System::Ours, ..other };
        let both = |case| Some((case, self.total(case, ours)?, self.total(case, other)?));
        for (at, (case, new, old)) in self.cases().into_iter().filter_map(both).enumerate() {
            if at == 0 {
                writeln!(text, "\n{title}:\n")?;
                writeln!(text, "| load | per second | CPU µs each, nodes |\n|---|---|---|")?;
            }
            let (rate, cost) = (new.rate() / old.rate(), new.cost_us() / old.cost_us());
            writeln!(text, "| {} | {rate:.2} | {cost:.2} |", self.describe(case))?;
        }
        Ok(())
    }

    /// Writes a table of the CPU time that each thread of our nodes takes for a request: over gRPC,
    /// or through our HTTP API if only that was measured.
    fn write_threads(&self, text: &mut String) -> std::fmt::Result {
        let is_measured = |api: &Api| self.cells.iter().any(|cell| cell.api == *api);
        let Some(api) = [Api::grpc(System::Ours), Api::http(System::Ours)].into_iter().find(is_measured) else {
            return Ok(());
        };
        let names = |who: &str| THREADS.map(|(_, does)| format!("{who}: {does}")).join(" | ");
        writeln!(text, "\nCPU µs each by thread ({}); the other nodes taken together:\n", api.name())?;
        writeln!(text, "| load | generator | leader | {} | others | {} |", names("leader"), names("others"))?;
        writeln!(text, "|---|---|---|{0}---|{0}", "---|".repeat(THREADS.len()))?;
        for (case, it) in self.cases().into_iter().filter_map(|case| Some((case, self.total(case, api)?))) {
            let us = |seconds| format!("{:.1}", it.each_us(seconds));
            let of = |who: usize| format!("{} | {}", us(it.cpu[1 + who]), it.threads[who].map(us).join(" | "));
            writeln!(text, "| {} | {} | {} | {} |", self.describe(case), us(it.cpu[0]), of(0), of(1))?;
        }
        Ok(())
    }

    /// The report as JSON, with each round by itself.
    pub(crate) fn json(&self) -> Value {
        let cell = |cell: &Cell| {
            let latency = |quantile| cell.measured.latencies.value_at_quantile(quantile);
            let does = || THREADS.iter().map(|(_, does)| *does);
            let threads = |who: usize| does().zip(cell.measured.threads[who]).collect::<BTreeMap<_, _>>();
            let Case { tail, kind, bytes, clients } = cell.case;
            // Readers of this file know our HTTP API by the name of the system alone.
            let door =
                if cell.api.protocol == Protocol::Http { cell.api.system.name().into() } else { cell.api.name() };
            let what = format!("{}{}", title(kind), if tail { " at half of etcd's rate" } else { "" });
            json!({
                "what": what, "value_bytes": bytes, "clients": clients, "door": door,
                "per_second": cell.measured.rate(), "p50_us": latency(0.5), "p99_us": latency(0.99),
                "p999_us": latency(0.999),
                "seconds": cell.measured.seconds,
                "threads_cpu_seconds": { "leader": threads(0), "others": threads(1) },
                "cpu_seconds": { "generator": cell.measured.cpu[0], "leader": cell.measured.cpu[1], "others": cell.measured.cpu[2], "all_else": cell.measured.cpu[3] },
            })
        };
        let name = System::name;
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
