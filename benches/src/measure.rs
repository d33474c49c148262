//! Measures one row on one system once. Each measurement has a fresh cluster, so a row's figures do
//! not depend on the rows before it.

use crate::api::{Caller, Protocol, callers};
use crate::cluster::{Cluster, System};
use crate::figures::{self, Figure, Table};
use crate::light::{self, Operation};
use crate::load::{self, Window, fill, put_each, value};
use crate::meter::Measured;
use crate::plan::Plan;
use crate::process::MemoryUsage;
use crate::rows::{self, Nodes, Row, Work};
use crate::watchers::{self, Interest, Watchers};
use crate::{leases, pages, users};
use anyhow::{Result, ensure};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The most requests that an open loop has open at once. Further ones wait in the client, which
/// counts as latency. Without a limit, a node would refuse requests during a stall.
const OPEN_MAX: usize = 512;
/// Listings of keys are measured for at least this long, since one can take most of a second.
const LISTINGS: Duration = Duration::from_secs(5);
/// The longest time that a cluster may take to recover from its leader's death.
const FAILOVER_MAX: Duration = Duration::from_secs(30);
/// The time between two attempts to write, at each remaining node.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(10);
/// After this time, both systems have written to disk whatever they write in the background.
const SETTLE: Duration = Duration::from_millis(1500);

impl Plan {
    /// Returns the figures of `row`, the most important first. With a `rate`, the loop is open.
    pub(crate) async fn measure(&self, row: Row, system: System, rate: Option<f64>) -> Result<Vec<Figure>> {
        let mut cluster = Cluster::start(system, &self.paths, row.work == Work::Secure).await?;
        let keys = match row.work {
            Work::Watchers | Work::Leases | Work::Renewals | Work::Failover => 0,
            Work::Ordinary(load::Operation::Keys, _) | Work::Pages => rows::LISTED_KEYS,
            Work::CatchUp => rows::MISSED_WRITES,
            Work::Memory => rows::MEMORY_KEYS,
            Work::Stream(listing) => listing.keys,
            Work::Light(..) | Work::Secure | Work::Ordinary(..) | Work::IdleWatchers | Work::Disk => self.keys,
        };
        let val = value(row.bytes);
        fill(&cluster, keys, &val).await?;
        cluster.find_leader().await?;
        let puts = light::Load {
            operation: Operation::Put,
            addresses: vec![cluster.address().to_owned()],
            token: None,
            clients: if rate.is_some() { OPEN_MAX } else { row.clients },
            rate,
            keys,
            revisions: Arc::default(),
            val: val.clone(),
        };
        let measured = match row.work {
            Work::Light(Operation::Update, _) => {
                let revisions = pages::mod_revisions(&cluster, keys).await?.into();
                let updates = light::Load { operation: Operation::Update, revisions, ..puts };
                self.watched(&cluster, updates, Interest::Prefix { bytes: row.bytes, prev_kv: true }, 1).await?
            }
            Work::Light(operation, nodes) => {
                let addresses = match nodes {
                    Nodes::Leader => puts.addresses,
                    Nodes::Followers => cluster.others(),
                    Nodes::All => [puts.addresses, cluster.others()].concat(),
                };
                light::Load { operation, addresses, ..puts }.run(&cluster, self.window()).await?
            }
            Work::Secure => {
                let token = Some(users::enable(&cluster).await?);
                let measured = light::Load { token, ..puts }.run(&cluster, self.window()).await?;
                users::disable(&cluster).await?;
                measured
            }
            Work::Ordinary(operation, protocol) => {
                let time = if operation == load::Operation::Keys { self.time.max(LISTINGS) } else { self.time };
                let load = load::Load { operation, protocol, clients: row.clients, keys, val };
                load.run(&cluster, Window::after(self.warm, time)).await?
            }
            Work::Watchers => watchers::fan_out(&cluster, rows::WATCHERS, &val, self.time).await?,
            Work::IdleWatchers => self.watched(&cluster, puts, Interest::OtherKeys, rows::IDLE_WATCHERS).await?,
            Work::CatchUp => {
                sleep(SETTLE).await;
                watchers::catch_up(&cluster, rows::WATCHERS).await?
            }
            Work::Leases => leases::keep_alive(&cluster, rows::LEASES).await?,
            Work::Renewals => leases::saturate(&cluster, rows::LEASES, self.time).await?,
            Work::Pages => {
                sleep(SETTLE).await;
                pages::listings(&cluster, keys, row.bytes, self.time).await?
            }
            Work::Stream(listing) => return listing.compare(&cluster, row.bytes, self.time.max(LISTINGS)).await,
            Work::Memory => return memory(&cluster).await,
            Work::Failover => return failover(&mut cluster, &val).await,
            Work::Disk => return disk(&cluster, row.clients, &val).await,
        };
        ensure!(measured.count > 0, "nothing was answered in {} s", measured.seconds);
        // The requests would have gone to other nodes than the row says.
        ensure!(!cluster.find_leader().await?, "the leader changed under the load");
        Ok(if rate.is_some() { figures::of_open_loop(&measured) } else { figures::of_load(&measured) })
    }

    fn window(&self) -> Window {
        Window::after(self.warm, self.time)
    }

    /// Measures `load` while `count` watchers run, and verifies that they get what they should.
    async fn watched(
        &self,
        cluster: &Cluster,
        load: light::Load,
        interest: Interest,
        count: usize,
    ) -> Result<Measured> {
        let mut watchers = Watchers::start(cluster, interest, count).await?;
        let measured = load.run(cluster, self.window()).await?;
        let ended = Instant::now();
        let events = watchers.caught_up().await?;
        if events > 0 {
            eprintln!("the watcher had all {events} events {} ms after the load", ended.elapsed().as_millis());
        }
        Ok(measured)
    }
}

async fn memory(cluster: &Cluster) -> Result<Vec<Figure>> {
    sleep(SETTLE).await;
    let nodes = cluster.servers().iter().map(|server| server.memory()).collect::<Result<Vec<_>>>()?;
    let mean = |pick: fn(&MemoryUsage) -> u64| nodes.iter().map(pick).sum::<u64>() as f64 / nodes.len() as f64;
    let mib = |name, bytes: f64| Figure::new(Table::Memory, name, bytes / f64::from(1 << 20));
    Ok(vec![
        mib("MiB without mapped files", mean(|node| node.anonymous_bytes)),
        mib("MiB at the peak, with mapped files", mean(|node| node.peak_bytes)),
    ])
}

async fn disk(cluster: &Cluster, clients: usize, val: &Arc<str>) -> Result<Vec<Figure>> {
    let written = || cluster.servers().iter().map(|server| server.written_bytes()).sum::<Result<u64>>();
    let writes = if clients == 1 { 2_000 } else { 20_000 };
    sleep(SETTLE).await;
    let before = written()?;
    put_each(cluster, clients, writes, val).await?;
    sleep(SETTLE).await;
    Ok(vec![Figure::new(Table::Disk, "bytes", (written()? - before) as f64 / writes as f64)])
}

/// Measures the time from the leader's death until one of the other nodes acknowledges a write.
async fn failover(cluster: &mut Cluster, val: &Arc<str>) -> Result<Vec<Figure>> {
    put_each(cluster, 1, 100, val).await?;
    // The leader is killed after this pause, at an arbitrary point between two heartbeats. So the
    // measured failover time varies with how long before the kill the last heartbeat was sent.
    sleep(Duration::from_millis(500)).await;
    let mut ready = Vec::new();
    for address in cluster.others() {
        ready.extend(callers(Protocol::Grpc, false, &address, 1).await?);
    }
    let begin = Instant::now();
    cluster.kill_leader()?;
    timeout(FAILOVER_MAX, first_write(&cluster.others(), ready, val)).await?;
    Ok(vec![Figure::new(Table::Failover, "ms", begin.elapsed().as_secs_f64() * 1000.0)])
}

/// Sends writes until one is acknowledged: first through the already connected callers in `ready`,
/// then repeatedly over new connections to all `addresses`. Attempts overlap, so a hanging attempt
/// does not add to the measured failover time.
async fn first_write(addresses: &[String], ready: Vec<Caller>, val: &Arc<str>) {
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
                if let Ok(callers) = callers(Protocol::Grpc, false, address, 1).await {
                    callers.into_iter().for_each(|caller| drop(attempts.spawn(attempt(caller, val.clone()))));
                }
            },
        }
    }
}
