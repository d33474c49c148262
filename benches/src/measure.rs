//! Runs the benchmarks that a `Plan` selects, on our nodes and on etcd.
//!
//! The systems are measured one right after the other, each on a fresh cluster. Their order changes
//! with each round, so that background load on the machine does not always slow down the same
//! system. Loads with the same size of values share a cluster.

use crate::api::{Api, Caller, Operation, Protocol, callers};
use crate::cluster::{Cluster, System};
use crate::load::{Load, fill, put_each, value};
use crate::meter::Measured;
use crate::plan::{Benchmark, Case, Kind, OBJECT, Plan, SMALL, Target};
use crate::report::{Cell, Disk, Memory, Report};
use crate::watchers::{self, Interest, Watchers};
use crate::{leases, pages};
use anyhow::{Context, Result, ensure};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The number of clients that write beside idle watchers.
const IDLE_WRITERS: usize = 64;
/// Listings of keys are measured for at least this long, since one can take most of a second.
const LISTINGS: Duration = Duration::from_secs(5);
/// The longest time that a cluster may take to recover from its leader's death.
const FAILOVER_MAX: Duration = Duration::from_secs(30);
/// The time between two attempts to write, at each remaining node.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(10);
/// After this time, both systems have written to disk whatever they write in the background.
const SETTLE: Duration = Duration::from_millis(1500);
/// Numbers of clients and of writes, for measuring how much is written to disk.
const DISK_LOADS: [(usize, u64); 2] = [(1, 2_000), (64, 20_000)];

fn note(text: &str) {
    eprintln!("{text}");
}

impl Plan {
    /// Runs all benchmarks of the plan.
    pub(crate) async fn run(&self) -> Result<Report> {
        let mut report = Report::new(self);
        let groups = self.groups();
        self.rounds_of(&mut report, &groups).await?;
        if self.benchmarks.contains(&Benchmark::Tails) {
            let most = self.clients.iter().max();
            let has_tail = |case: &&Case| {
                matches!(case.kind, Kind::Puts | Kind::Reads | Kind::Updates) && Some(&case.clients) == most
            };
            let tails =
                |group: &Vec<Case>| group.iter().filter(has_tail).map(|case| Case { tail: true, ..*case }).collect();
            self.rounds_of(&mut report, &groups.iter().map(tails).collect::<Vec<_>>()).await?;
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

    /// The loads of the plan but for the tails. Those of one group share a cluster.
    fn groups(&self) -> Vec<Vec<Case>> {
        let cases = |benchmark, kind, bytes, clients: &[usize]| -> Vec<Case> {
            let clients = clients.iter().filter(|_| self.benchmarks.contains(&benchmark));
            clients.map(|clients| Case { tail: false, kind, bytes, clients: *clients }).collect()
        };
        let mut groups = Vec::new();
        for (at, bytes) in self.values.iter().copied().enumerate() {
            // Reads come first, so that they do not meet the background work that puts leave.
            let mut group = Vec::new();
            if !self.goals_only || bytes == SMALL {
                group.extend(cases(Benchmark::Reads, Kind::Reads, bytes, &self.clients));
            }
            // The cost of a local read hardly depends on the size of the value.
            if at == 0 {
                group.extend(cases(Benchmark::Local, Kind::Local, bytes, &self.clients));
            }
            group.extend(cases(Benchmark::Puts, Kind::Puts, bytes, &self.clients));
            groups.push(group);
        }
        let idle =
            [Kind::Unwatched, Kind::Watched].map(|kind| cases(Benchmark::IdleWatchers, kind, SMALL, &[IDLE_WRITERS]));
        groups.extend([
            cases(Benchmark::Updates, Kind::Updates, OBJECT, &self.clients),
            cases(Benchmark::Watchers, Kind::Events, SMALL, &[watchers::WRITERS]),
            idle.concat(),
            cases(Benchmark::Leases, Kind::Leases, SMALL, &[leases::STREAMS]),
            cases(Benchmark::Keys, Kind::Keys, SMALL, &[1]),
            cases(Benchmark::Pages, Kind::Pages, OBJECT, &[1]),
        ]);
        groups
    }

    async fn rounds_of(&self, report: &mut Report, groups: &[Vec<Case>]) -> Result<()> {
        for round in 0..self.rounds {
            let mut systems = self.systems.clone();
            systems.rotate_left(round % self.systems.len());
            // One round is enough for a limit.
            systems.extend((round == 0).then_some(System::Empty));
            for mut group in groups.iter().cloned() {
                // The puts with and without watchers take turns, too.
                if round % 2 == 1 && group.iter().any(|case| case.kind == Kind::Watched) {
                    group.reverse();
                }
                for system in &systems {
                    self.group(report, *system, &group).await?;
                }
            }
        }
        Ok(())
    }

    /// Whether `case` is measured through `api`.
    fn measures(&self, case: Case, api: Api) -> bool {
        let chosen = |target| self.targets.contains(&target);
        match (api.system, api.protocol) {
            (System::Etcd | System::EtcdTls, Protocol::Grpc) => true,
            (System::Ours | System::OursTls | System::Baseline, Protocol::Grpc) => chosen(Target::Grpc),
            (System::Ours | System::OursTls | System::OursLevel1 | System::Baseline, Protocol::Http) => {
                chosen(Target::Http)
                    && !case.tail
                    && matches!(case.kind, Kind::Puts | Kind::Reads | Kind::Local | Kind::Keys)
            }
            (System::Empty, Protocol::Grpc) => {
                chosen(Target::Empty) && !case.tail && matches!(case.kind, Kind::Puts | Kind::Reads | Kind::Updates)
            }
            _ => false,
        }
    }

    /// The number of keys in the store for `kind`.
    fn keys_for(&self, kind: Kind) -> u64 {
        match kind {
            Kind::Events | Kind::Leases => 0,
            Kind::Keys | Kind::Pages => self.listed,
            Kind::Updates => self.clients.iter().fold(self.keys, |keys, clients| keys.max(*clients as u64)),
            Kind::Puts | Kind::Reads | Kind::Local | Kind::Unwatched | Kind::Watched => self.keys,
        }
    }

    /// Starts and fills a cluster of `system`, and measures each of `cases` through each API.
    async fn group(&self, report: &mut Report, system: System, cases: &[Case]) -> Result<()> {
        let cells = cases.iter().flat_map(|case| [(*case, Api::grpc(system)), (*case, Api::http(system))]);
        let cells: Vec<_> = cells.filter(|(case, api)| self.measures(*case, *api)).collect();
        let Some((first, _)) = cells.first() else { return Ok(()) };
        let mut cluster = Cluster::start(system, &self.paths, first.bytes).await?;
        if system != System::Empty {
            fill(&cluster, self.keys_for(first.kind), &value(first.bytes)?).await.context(system.name())?;
            cluster.find_leader().await?;
        }
        for (case, api) in cells {
            let name = format!("{}; {}", report.describe(case), api.name());
            let rate = if case.tail { Some(report.tail_rate(case)) } else { self.rate };
            let measured = self.cell(&cluster, case, api, rate).await.with_context(|| name.clone())?;
            ensure!(measured.count > 0, "{name}: nothing was answered in {} s", measured.seconds);
            note(&format!("{name}: {:.0}/s", measured.rate()));
            report.cells.push(Cell { case, api, measured });
            if cluster.find_leader().await? {
                note("the leader changed meanwhile: what was measured last went through a follower");
                report.leader_changes += 1;
            }
        }
        Ok(())
    }

    async fn cell(&self, cluster: &Cluster, case: Case, api: Api, rate: Option<f64>) -> Result<Measured> {
        let (keys, val) = (self.keys_for(case.kind), value(case.bytes)?);
        let load = |operation| Load {
            api,
            operation,
            clients: case.clients,
            rate,
            threads: self.threads.min(case.clients),
            channels: self.channels,
            keys,
            revisions: Arc::default(),
            val: val.clone(),
            warm: self.warm,
            // A tail needs more requests, and comes from stalls that are seconds apart.
            time: if case.tail { 2 * self.time } else { self.time },
        };
        match case.kind {
            Kind::Puts => load(Operation::Put).run(cluster).await,
            Kind::Reads => load(Operation::Read).run(cluster).await,
            Kind::Local => load(Operation::LocalRead).run(cluster).await,
            Kind::Updates if api.system == System::Empty => {
                Load { revisions: vec![1; usize::try_from(keys)?].into(), ..load(Operation::Update) }.run(cluster).await
            }
            Kind::Updates => {
                let load =
                    Load { revisions: pages::mod_revisions(cluster, keys).await?.into(), ..load(Operation::Update) };
                watched(cluster, &load, Interest::Prefix { bytes: case.bytes, prev_kv: true }, 1).await
            }
            Kind::Events => watchers::fan_out(cluster, self.watchers, &val, self.time).await,
            Kind::Unwatched => {
                // The node may still be removing the watchers of the load before.
                sleep(SETTLE).await;
                Load { rate: None, ..load(Operation::Put) }.run(cluster).await
            }
            Kind::Watched => {
                watched(cluster, &Load { rate: None, ..load(Operation::Put) }, Interest::OtherKeys, self.idle_watchers)
                    .await
            }
            Kind::Leases => leases::keep_alive(cluster, self.leases).await,
            Kind::Keys => {
                Load { rate: None, time: self.time.max(LISTINGS), ..load(Operation::Keys) }.run(cluster).await
            }
            Kind::Pages => {
                sleep(SETTLE).await;
                pages::listings(cluster, keys, case.bytes, self.time).await
            }
        }
    }

    /// Measures the time from the leader's death until one of the other nodes acknowledges a write.
    async fn failover(&self, system: System) -> Result<Duration> {
        let mut cluster = Cluster::start(system, &self.paths, SMALL).await?;
        let (api, val) = (Api::of(system), value(SMALL)?);
        put_each(&cluster, 1, 100, &val).await?;
        // The leader is killed after this pause, at an arbitrary point between two heartbeats. So
        // the measured failover time varies with how long before the kill the last heartbeat was
        // sent.
        sleep(Duration::from_millis(500)).await;
        let mut ready = Vec::new();
        for address in cluster.others() {
            ready.extend(callers(api, &address, 1, 1).await?);
        }
        let begin = Instant::now();
        cluster.kill_leader()?;
        timeout(FAILOVER_MAX, first_write(api, &cluster.others(), ready, &val)).await?;
        Ok(begin.elapsed())
    }

    async fn disk(&self, report: &mut Report, system: System, bytes: usize) -> Result<()> {
        for (clients, writes) in DISK_LOADS {
            note(&format!("disk, {bytes} B, {clients} clients: {system:?}"));
            let (cluster, val) = (Cluster::start(system, &self.paths, bytes).await?, value(bytes)?);
            fill(&cluster, self.keys, &val).await?;
            sleep(SETTLE).await;
            let before = written(&cluster)?;
            put_each(&cluster, clients, writes, &val).await?;
            sleep(SETTLE).await;
            let written = (written(&cluster)? - before) as f64 / writes as f64;
            report.disks.push(Disk { system, bytes, clients, written });
        }
        Ok(())
    }

    async fn memory(&self, report: &mut Report, system: System) -> Result<()> {
        note(&format!("memory with {} keys: {system:?}", self.held));
        let cluster = Cluster::start(system, &self.paths, SMALL).await?;
        let begin = Instant::now();
        let val = value(SMALL)?;
        fill(&cluster, self.held, &val).await?;
        let seconds = begin.elapsed().as_secs_f64();
        sleep(SETTLE).await;
        let nodes = cluster.servers().iter().map(|server| server.memory()).collect::<Result<Vec<_>>>()?;
        report.memories.push(Memory { system, leader: cluster.leader(), nodes, seconds });
        Ok(())
    }
}

/// Measures `load` while `count` watchers run, and verifies that they get what they should.
async fn watched(cluster: &Cluster, load: &Load, interest: Interest, count: usize) -> Result<Measured> {
    let mut watchers = Watchers::start(cluster, interest, count).await?;
    let measured = load.run(cluster).await?;
    let ended = Instant::now();
    let events = watchers.caught_up().await?;
    if events > 0 {
        note(&format!("the watcher had all {events} events {} ms after the load", ended.elapsed().as_millis()));
    }
    Ok(measured)
}

fn written(cluster: &Cluster) -> Result<u64> {
    cluster.servers().iter().map(|server| server.written_bytes()).sum()
}

/// Sends writes until one is acknowledged: first through the already connected callers in `ready`,
/// then repeatedly over new connections to all `addresses`. Attempts overlap, so a hanging attempt
/// does not add to the measured failover time.
async fn first_write(api: Api, addresses: &[String], ready: Vec<Caller>, val: &Arc<str>) {
    async fn attempt(mut caller: Caller, val: Arc<str>) -> bool {
        caller.put(0, &val).await.is_ok()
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
