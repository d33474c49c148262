//! Runs real nodes with faults: a schedule kills them, stops them, and disturbs their links, disks
//! and clocks, while clients write, read, watch and hold leases. Afterwards everything that the
//! clients saw is checked.
//!
//! A run has three phases:
//!
//! 1. *Faults.* The schedule is carried out step by step. After each step, clients must be answered
//!    again, and every node must serve.
//! 2. *Recovery.* All faults end, and every node must do a write in time.
//! 3. *Checks.* All nodes must have the same log, and the same state at the same slot. Their traces
//!    must replay on the model. The clients' history must satisfy every guarantee that
//!    [`crate::checker`] checks.
//!
//! All processes end with the run. All traffic stays on the loopback interface, or between network
//! namespaces.
//!
//! The seed determines the schedule, the settings of the nodes, and the clients' random choices. It
//! does not determine how the system schedules threads, so two runs of one seed are similar and not
//! equal.

#![allow(clippy::disallowed_methods, reason = "real nodes take real time")]

mod accidents;
mod auth;
pub(crate) mod final_checks;
pub(crate) mod inject;
pub mod moving;
pub mod namespaces;
pub mod network;
pub mod nodes;
pub mod proxy;
pub mod report;
pub mod request;
pub mod shim;

use crate::checker::history::History;
use crate::random::Random;
use crate::workload::revisions::Workload;
use crate::workload::{Load, block_on, keys};
use inject::FaultInjector;
use network::Network;
use nodes::Nodes;
use paxos_simulation::plan::{self, Fault, FaultKind};
use report::Report;
use request::Sender;
use serde_json::json;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Slots between snapshots. The value is small, so that nodes truncate logs and send snapshots
/// within seconds.
pub(crate) const SNAPSHOT_EVERY: u64 = 64;
/// How many slots before the snapshot a node keeps.
pub(crate) const TAIL: u64 = 32;
/// The nodes remember so few deleted keys that they soon forget some, which raises the floor.
const TOMBSTONES: u64 = 3;
/// How many keys of 30 KB are written first, so that a snapshot takes several messages.
const FILLER_KEYS: u64 = 60;
/// A node keeps this many MiB of its trace, plus `TRACE_MIB_A_SECOND` for each second of the run.
/// The sum is enough for the whole trace.
const TRACE_MIB: u64 = 48;
const TRACE_MIB_A_SECOND: u64 = 3;
/// How long the nodes may take until they serve for the first time.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
/// On a slow machine the clients go on after the faults until they have more operations than this.
const OPERATIONS_MIN: usize = 1000;

/// The settings of a run.
#[derive(Clone, Debug)]
pub struct Settings {
    pub seed: u64,
    /// How long faults go on, in seconds.
    pub seconds: u64,
    pub nodes: usize,
    pub clients: u64,
    /// The paths of the binaries `node` and `logcat`.
    pub node: PathBuf,
    pub logcat: PathBuf,
    /// The path of the binary `check`, which replays the traces of the nodes. Without it, the nodes
    /// write no traces.
    pub check: Option<PathBuf>,
    /// Whether each node gets a network namespace. Otherwise a proxy on the loopback interface
    /// carries all messages.
    pub namespaces: bool,
    pub slow: Option<proxy::SlowLinks>,
    /// Whether the run changes the membership, by turning voters into learners for a while.
    pub members: bool,
    /// Only faults whose names contain this text take place.
    pub only: String,
    /// Whether each step is printed as it begins.
    pub prints_steps: bool,
}

/// Runs nodes under faults and checks the outcome. Returns an error if the outcome cannot be
/// checked. If the store violates a guarantee, the result is `Ok`, and the report lists the
/// violation among its failures.
pub fn run(settings: &Settings) -> Result<Report, String> {
    in_directory(|directory| run_in(settings, directory), Report::failures)
}

/// Gives `run` a temporary directory. It is kept if something failed and `PAXOS_FAULTS_KEEP` is
/// set.
fn in_directory<R>(
    run: impl FnOnce(&Path) -> Result<R, String>,
    failures: impl FnOnce(&R) -> Vec<String>,
) -> Result<R, String> {
    let directory = tempfile::tempdir().map_err(|error| error.to_string())?;
    let result = run(directory.path());
    let is_good = result.as_ref().is_ok_and(|report| failures(report).is_empty());
    if !is_good && std::env::var_os("PAXOS_FAULTS_KEEP").is_some() {
        eprintln!("the files of the run are kept in {}", directory.keep().display());
    }
    result
}

fn run_in(settings: &Settings, directory: &Path) -> Result<Report, String> {
    let network = Network::new(settings.nodes, settings.namespaces, settings.seed, settings.slow)?;
    let mut random = Random::new(settings.seed, 998);
    let mut transports: Vec<&str> = (0..settings.nodes).map(|_| *random.pick(&["tcp", "udp"])).collect();
    let mut fields = vec![
        ("snapshot_every", json!(SNAPSHOT_EVERY)),
        ("tail", json!(TAIL)),
        ("tombstones_max", json!(TOMBSTONES)),
        ("store_max_mib", json!(256)),
        ("pipeline", json!(random.within(1..4))),
    ];
    // Nodes encrypt what they send each other in a quarter of the runs. Datagrams cannot be
    // encrypted, so these runs use TCP.
    if settings.seed.is_multiple_of(4) {
        transports.fill("tcp");
        let file = |name: &str| directory.join("tls").join(name);
        let certificate = file("node{node}.pem");
        let key = file("node{node}.key");
        let tls = json!({"certificate": certificate, "key": key, "ca": file("ca.pem"), "clients": "off"});
        fields.push(("tls", tls));
    }
    let trace_mib = settings.check.as_ref().map(|_| TRACE_MIB + TRACE_MIB_A_SECOND * settings.seconds);
    let nodes = Nodes::new(directory, &settings.node, &network, &fields, &transports, trace_mib);
    let mut nodes = nodes.map_err(|error| format!("the nodes cannot be set up: {error}"))?;
    for node in 0..settings.nodes {
        nodes.start(node).map_err(|error| format!("{}: {error}", settings.node.display()))?;
    }
    let mut load = Load::new(network.http_addresses(), settings.seed);
    let sender = Sender::default();
    let end = Instant::now() + STARTUP_TIMEOUT;
    while !block_on(keys::fill(&sender.0, load.http_addresses[0], FILLER_KEYS)) {
        nodes.reap_exited()?;
        if Instant::now() > end {
            return Err("the cluster does not accept the first writes".into());
        }
    }
    // Half of the runs have users.
    if settings.seed % 2 == 1 {
        let config = directory.join("config.json");
        let end = Instant::now() + STARTUP_TIMEOUT;
        load.token = Some(auth::enable_auth(&settings.node, &config, &load.http_addresses, end)?);
    }
    let is_possible = |kind| match kind {
        FaultKind::LossyLink { .. }
        | FaultKind::GarbledLink { .. }
        | FaultKind::SlowLink { .. }
        | FaultKind::CrashInTransfer { .. } => network.supports_link_faults(),
        FaultKind::Demote => settings.members,
        _ => true,
    };
    let is_wanted = |fault: &Fault| fault.name().contains(&settings.only);
    let duration = Duration::from_secs(settings.seconds);
    let faults = plan::draw_each_kind(&mut Random::new(settings.seed, 0), duration, is_wanted, is_possible);
    // All nodes must serve again between two faults that do not overlap.
    let steps = Vec::from_iter(faults.chunk_by(|fault, next| next.at < fault.at + fault.lasts));
    if steps.is_empty() {
        return Err(format!("there is no fault {:?}", settings.only));
    }
    let workload = Workload::new(&load);
    let watching = AtomicBool::new(true);
    let mut injector = FaultInjector::new(nodes, &network, &load);
    let (history, ballots, injected, lasted) = std::thread::scope(|scope| {
        let load = &load;
        let clients: Vec<_> =
            (0..settings.clients).map(|number| scope.spawn(move || block_on(keys::run(load, number)))).collect();
        let observer = scope.spawn(|| observe_leaders(load, &watching));
        let mut lasted = load.now();
        let injected = workload.during(settings.clients.div_ceil(3), || {
            let injected = inject_all(settings, &steps, &mut injector);
            lasted = load.now() - lasted;
            let end = Instant::now() + STARTUP_TIMEOUT;
            while injected.is_ok() && load.operations() <= OPERATIONS_MIN && Instant::now() < end {
                std::thread::park_timeout(Duration::from_millis(20));
            }
            load.end();
            injected
        });
        let mut history = History::default();
        let mut panicked = 0;
        for client in clients {
            client.join().map_or_else(|_| panicked += 1, |seen| history.merge(seen));
        }
        watching.store(false, Ordering::Relaxed);
        let ballots = observer.join().unwrap_or_default();
        let injected = if panicked == 0 { injected } else { Err(format!("{panicked} clients panicked")) };
        (history, ballots, injected, lasted)
    });
    let FaultInjector { nodes, stats, in_transfer, deposed, stopped, disks_were_full, .. } = injector;
    let mut report = Report::new(settings, history, stats, ballots, lasted);
    report.in_transfer = in_transfer;
    report.deposed = deposed;
    report.stopped = stopped;
    report.verdict("after every fault somebody is answered again, and no node ends that should not", injected);
    report.end(&load, nodes, &network, settings);
    let (verdicts, exercised) = workload.check(disks_were_full);
    report.add_revisions(verdicts, exercised);
    Ok(report)
}

fn inject_all(settings: &Settings, steps: &[&[Fault]], injector: &mut FaultInjector<'_>) -> Result<(), String> {
    let begin = Instant::now();
    let mut injected = Ok(());
    for (number, step) in steps.iter().enumerate() {
        if injected.is_err() || begin.elapsed() > Duration::from_secs(settings.seconds) {
            break;
        }
        if settings.prints_steps {
            eprintln!("{:7.1} s  step {number}: {step:?}", begin.elapsed().as_secs_f64());
        }
        injected = injector.step(step);
    }
    // Faults end also after a failure. Otherwise all later verdicts would fail for the same reason.
    let repaired = injector.repair();
    injected.and(repaired)
}

/// Asks all nodes again and again whether they lead, until `watching` is false. Returns each ballot
/// in which some node led.
fn observe_leaders(load: &Load, watching: &AtomicBool) -> BTreeSet<String> {
    let sender = Sender::of(load);
    let mut ballots = BTreeSet::new();
    while watching.load(Ordering::Relaxed) {
        for store in &load.http_addresses {
            let status = sender.get(*store, "/status", 200);
            let status = status.filter(|status| status["role"] == "leader");
            ballots.extend(status.and_then(|status| Some(status["ballot"].as_str()?.to_owned())));
        }
        std::thread::park_timeout(Duration::from_millis(40));
    }
    ballots
}
