//! Runs the benchmarks that a `Plan` selects, on our nodes and on etcd.
//!
//! The systems are measured one right after the other, each on a fresh cluster. Their order changes
//! with each round, so that background load on the machine does not always slow down the same
//! system.

use crate::api::{Api, Caller, Operation, callers};
use crate::cluster::{Cluster, System};
use crate::load::{Load, fill, value};
use crate::plan::{Benchmark, Plan};
use crate::report::{Cell, Disk, Memory, Report};
use anyhow::{Context, Result, bail};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The number of clients that fill a store.
const FILLERS: usize = 64;
/// Listings are measured for at least this long, since etcd's gateway takes seconds for one.
const LISTINGS: Duration = Duration::from_secs(10);
/// The size of values in bytes, for benchmarks that measure only one size.
const SMALL: usize = 32;
/// The longest time that a cluster may take to recover from its leader's death.
const FAILOVER_MAX: Duration = Duration::from_secs(30);
/// The time between two attempts to write, at each remaining node.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(10);
/// After this time, both systems have written to disk whatever they write in the background.
const SETTLE: Duration = Duration::from_millis(1500);
/// Numbers of clients and of writes, for measuring how much is written to disk.
const DISK_LOADS: [(usize, u64); 2] = [(1, 2_000), (64, 20_000)];

/// A benchmark that puts a load on a cluster.
#[derive(Clone, Copy, Debug)]
struct LoadKind {
    benchmark: Benchmark,
    operation: Operation,
}

const PUTS: LoadKind = LoadKind { benchmark: Benchmark::Puts, operation: Operation::Put };
const READS: LoadKind = LoadKind { benchmark: Benchmark::Reads, operation: Operation::Read };
const LOCAL: LoadKind = LoadKind { benchmark: Benchmark::Local, operation: Operation::LocalRead };
const KEYS: LoadKind = LoadKind { benchmark: Benchmark::Keys, operation: Operation::Keys };

fn note(text: &str) {
    eprintln!("{text}");
}

impl Plan {
    /// Runs all benchmarks of the plan.
    pub(crate) async fn run(&self) -> Result<Report> {
        let mut report = Report::new(self);
        for round in 0..self.rounds {
            let mut systems = self.systems.clone();
            systems.rotate_left(round % self.systems.len());
            for (at, bytes) in self.values.iter().enumerate() {
                // The cost of a local read hardly depends on the size of the value, so local reads
                // are measured for the first size only.
                let local = Some(LOCAL).filter(|_| at == 0);
                let kinds = [Some(PUTS), Some(READS), local].into_iter().flatten();
                let kinds: Vec<LoadKind> = kinds.filter(|kind| self.benchmarks.contains(&kind.benchmark)).collect();
                for clients in self.clients.iter().filter(|_| !kinds.is_empty()) {
                    for system in systems.iter().copied() {
                        self.cells(&mut report, system, &kinds, *bytes, *clients, Operation::Put, self.keys).await?;
                    }
                }
            }
            for system in systems.iter().copied() {
                if self.benchmarks.contains(&Benchmark::Keys) {
                    self.cells(&mut report, system, &[KEYS], SMALL, 1, Operation::Bulk, self.listed).await?;
                }
            }
        }
        for round in 0..self.failovers {
            for system in self.systems.iter().copied() {
                if self.benchmarks.contains(&Benchmark::Failover) {
                    note(&format!("failover {round}: {system:?}"));
                    let time = self.failover(system).await.with_context(|| format!("failover of {system:?}"))?;
                    report.failovers.push((system, time));
                }
            }
        }
        for system in self.systems.iter().copied() {
            if self.benchmarks.contains(&Benchmark::Disk) {
                for bytes in &self.values {
                    self.disk(&mut report, system, *bytes).await.with_context(|| format!("disk of {system:?}"))?;
                }
            }
            if self.benchmarks.contains(&Benchmark::Memory) {
                self.memory(&mut report, system).await.with_context(|| format!("memory of {system:?}"))?;
            }
        }
        Ok(report)
    }

    /// Starts a new cluster of `system`, and writes `keys` keys to it with the operation `filling`.
    /// Then measures each kind of load in `kinds` through each API of the system, and adds the
    /// results to `report`.
    #[allow(clippy::too_many_arguments, reason = "each is another dimension of the table")]
    async fn cells(
        &self,
        report: &mut Report,
        system: System,
        kinds: &[LoadKind],
        bytes: usize,
        clients: usize,
        filling: Operation,
        keys: u64,
    ) -> Result<()> {
        let (mut cluster, leader) = Cluster::start(system, &self.paths).await?;
        let val = value(bytes)?;
        fill(cheapest_api(system), cluster.address(leader), filling, FILLERS, keys, &val).await.context("filling")?;
        for kind in kinds {
            for api in Api::ALL.into_iter().filter(|api| api.system() == system) {
                let load = Load {
                    api,
                    operation: kind.operation,
                    clients,
                    // Listing the keys takes about a thousand times as long as any other request,
                    // so the configured request rate does not apply to listings.
                    rate: self.rate.filter(|_| kind.benchmark != Benchmark::Keys),
                    threads: self.threads.min(clients),
                    channels: self.channels,
                    keys,
                    val: val.clone(),
                    warm: self.warm,
                    time: if kind.benchmark == Benchmark::Keys { self.time.max(LISTINGS) } else { self.time },
                };
                let name = format!("{:?}, {bytes} B, {clients} clients, {}", kind.benchmark, api.name());
                let measured = load.run(&cluster, leader).await.with_context(|| name.clone())?;
                if measured.latencies.is_empty() {
                    bail!("{name}: nothing was answered in {:?}", load.time);
                }
                note(&format!("{name}: {:.0}/s", measured.rate()));
                report.cells.push(Cell { benchmark: kind.benchmark, bytes, clients, api, measured });
            }
        }
        if cluster.leader().await? != leader {
            note("the leader changed meanwhile: what was measured last went through a follower");
            report.leader_changes += 1;
        }
        Ok(())
    }

    /// Measures the time from the leader's death until one of the other nodes acknowledges a write.
    async fn failover(&self, system: System) -> Result<Duration> {
        let (mut cluster, leader) = Cluster::start(system, &self.paths).await?;
        let (api, val) = (cheapest_api(system), value(SMALL)?);
        fill(api, cluster.address(leader), Operation::Put, 1, 100, &val).await?;
        // The leader is killed after this pause, at an arbitrary point between two heartbeats. So
        // the measured failover time varies with how long before the kill the last heartbeat was
        // sent.
        sleep(Duration::from_millis(500)).await;
        let mut ready = Vec::new();
        for address in cluster.others(leader) {
            ready.extend(callers(api, &address, 1, 1).await?);
        }
        let begin = Instant::now();
        cluster.kill(leader)?;
        timeout(FAILOVER_MAX, first_write(api, &cluster.others(leader), ready, &val)).await?;
        Ok(begin.elapsed())
    }

    async fn disk(&self, report: &mut Report, system: System, bytes: usize) -> Result<()> {
        for (clients, writes) in DISK_LOADS {
            note(&format!("disk, {bytes} B, {clients} clients: {system:?}"));
            let (cluster, leader) = Cluster::start(system, &self.paths).await?;
            let (api, address, val) = (cheapest_api(system), cluster.address(leader), value(bytes)?);
            fill(api, address, Operation::Put, FILLERS, self.keys, &val).await?;
            sleep(SETTLE).await;
            let before = written(&cluster)?;
            fill(api, address, Operation::Put, clients, writes, &val).await?;
            sleep(SETTLE).await;
            let written = (written(&cluster)? - before) as f64 / writes as f64;
            report.disks.push(Disk { system, bytes, clients, written });
        }
        Ok(())
    }

    async fn memory(&self, report: &mut Report, system: System) -> Result<()> {
        note(&format!("memory with {} keys: {system:?}", self.held));
        let (cluster, leader) = Cluster::start(system, &self.paths).await?;
        let begin = Instant::now();
        let val = value(SMALL)?;
        fill(cheapest_api(system), cluster.address(leader), Operation::Bulk, FILLERS, self.held, &val).await?;
        let seconds = begin.elapsed().as_secs_f64();
        sleep(SETTLE).await;
        let nodes = cluster.servers().iter().map(|server| server.memory()).collect::<Result<Vec<_>>>()?;
        report.memories.push(Memory { system, leader, nodes, seconds });
        Ok(())
    }
}

/// Returns the API that costs the nodes of `system` the least processor time. Benchmarks that do
/// not compare APIs use it.
fn cheapest_api(system: System) -> Api {
    match system {
        System::Ours => Api::Ours,
        System::OursTls => Api::OursTls,
        System::Etcd => Api::Grpc,
        System::EtcdTls => Api::GrpcTls,
    }
}

fn written(cluster: &Cluster) -> Result<u64> {
    cluster.servers().iter().map(|server| server.written_bytes()).sum()
}

/// Sends writes until one is acknowledged: first through the already connected callers in `ready`,
/// then repeatedly over new connections to all `addresses`. Attempts overlap, so a hanging attempt
/// does not add to the measured failover time.
async fn first_write(api: Api, addresses: &[String], ready: Vec<Caller>, val: &Arc<str>) {
    async fn attempt(mut caller: Caller, val: Arc<str>) -> bool {
        caller.call(Operation::Put, 0, &val).await.is_ok()
    }
    let mut attempts = JoinSet::new();
    for caller in ready {
        attempts.spawn(attempt(caller, val.clone()));
    }
    loop {
        tokio::select! {
            Some(ended) = attempts.join_next() => if matches!(ended, Ok(true)) {
                return;
            },
            () = sleep(ATTEMPT_PAUSE) => for address in addresses {
                if let Ok(callers) = callers(api, address, 1, 1).await {
                    callers.into_iter().for_each(|caller| drop(attempts.spawn(attempt(caller, val.clone()))));
                }
            },
        }
    }
}
