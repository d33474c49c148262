//! Starts a three-node cluster, either ours or etcd's, on this machine. Each node is a process with
//! a fresh directory.

use crate::api::Protocol;
use crate::credentials::credentials;
use crate::http::Connection;
use crate::launcher::Launcher;
use crate::process::Server;
use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

const NODES: usize = 3;
/// The longest time until a new cluster has a leader.
const START_TIME: Duration = Duration::from_secs(30);
/// The longest time in which a node must say whether it leads.
const STATUS_TIME: Duration = Duration::from_secs(1);
/// The limit of each store, of both systems. No benchmark writes as much.
const STORE_MAX_MIB: u64 = 8192;
/// The option with which our node lets a client turn on users, as etcd does.
const ETCD_AUTH: &str = "--etcd-auth";

/// The system that is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum System {
    Ours,
    /// At feature level 1, which has no revisions.
    OursLevel1,
    /// Another binary of our node, such as that of a release.
    Baseline,
    Etcd,
}

impl System {
    /// The system's name in the report.
    pub(crate) fn name(self) -> &'static str {
        match self {
            System::Ours => "ours",
            System::OursLevel1 => "level 1",
            System::Baseline => "baseline",
            System::Etcd => "etcd",
        }
    }
}

/// The paths of the programs, and of the directory for their data.
#[derive(Clone, Debug)]
pub(crate) struct Paths {
    pub(crate) node: PathBuf,
    pub(crate) baseline: Option<PathBuf>,
    pub(crate) etcd: PathBuf,
    pub(crate) directory: PathBuf,
}

impl Paths {
    pub(crate) fn program(&self, system: System) -> &Path {
        match (system, &self.baseline) {
            (System::Etcd, _) => &self.etcd,
            (System::Baseline, Some(baseline)) => baseline,
            _ => &self.node,
        }
    }

    /// Whether `system` has etcd's users and passwords. Older releases of our node do not.
    pub(crate) fn has_etcd_users(&self, system: System) -> bool {
        let help = || Command::new(self.program(system)).arg("--help").output();
        system == System::Etcd || help().is_ok_and(|help| String::from_utf8_lossy(&help.stdout).contains(ETCD_AUTH))
    }
}

/// A running cluster. When this is dropped, the processes are killed and the directory is removed.
pub(crate) struct Cluster {
    system: System,
    tls: bool,
    launcher: Launcher,
    servers: Vec<Server>,
    /// The address of each node for clients, as `HOST:PORT`.
    addresses: Vec<String>,
    /// The index of the node that led when it was last looked for.
    leader: usize,
    _directory: TempDir,
}

impl Cluster {
    /// Starts the nodes, and waits until one of them leads. With `tls`, all connections have TLS,
    /// and a client may turn on users.
    pub(crate) async fn start(system: System, paths: &Paths, tls: bool) -> Result<Cluster> {
        let directory = tempfile::Builder::new().prefix("versus-").tempdir_in(&paths.directory)?;
        let mut launcher = Launcher::new(directory.path());
        let [peers, clients] = [(); 2].map(|()| (0..NODES).map(|_| launcher.address()).collect::<Vec<_>>());
        let commands = match system {
            System::Etcd => etcd(&paths.etcd, &launcher, &peers, &clients, tls)?,
            _ => ours(paths.program(system), &launcher, &peers, &clients, system, tls)?,
        };
        let mut servers = Vec::new();
        for (index, mut command) in commands.into_iter().enumerate() {
            servers.push(Server(launcher.start(index, &mut command, Stdio::null())?.id()));
        }
        let mut cluster =
            Cluster { system, tls, launcher, servers, addresses: clients, leader: 0, _directory: directory };
        cluster.find_leader().await?;
        Ok(cluster)
    }

    /// Waits until a node says that it leads. Returns whether it is another one than before.
    pub(crate) async fn find_leader(&mut self) -> Result<bool> {
        let begin = Instant::now();
        while begin.elapsed() < START_TIME {
            for index in self.launcher.running() {
                if let Some(status) = self.launcher.collect(index)? {
                    bail!("node {index} of {:?} ended with {status}{}", self.system, self.launcher.log_tail(index));
                }
                let asked = timeout(STATUS_TIME, leads(self.system, self.tls, &self.addresses[index]));
                if matches!(asked.await, Ok(Ok(true))) {
                    return Ok(std::mem::replace(&mut self.leader, index) != index);
                }
            }
            sleep(Duration::from_millis(20)).await;
        }
        bail!("no node of {:?} leads after {START_TIME:?}", self.system)
    }

    pub(crate) fn has_tls(&self) -> bool {
        self.tls
    }

    /// The protocol through which the store is filled: gRPC, if the nodes serve it.
    pub(crate) fn protocol(&self) -> Protocol {
        if self.system == System::OursLevel1 { Protocol::Http } else { Protocol::Grpc }
    }

    /// The index of the leader.
    pub(crate) fn leader(&self) -> usize {
        self.leader
    }

    /// The address of the leader for clients.
    pub(crate) fn address(&self) -> &str {
        &self.addresses[self.leader]
    }

    /// The addresses of all other nodes for clients.
    pub(crate) fn others(&self) -> Vec<String> {
        self.addresses.iter().filter(|address| *address != self.address()).cloned().collect()
    }

    /// The processes of all nodes.
    pub(crate) fn servers(&self) -> &[Server] {
        &self.servers
    }

    /// Kills the leader.
    pub(crate) fn kill_leader(&mut self) -> Result<()> {
        Ok(self.launcher.kill(self.leader)?)
    }
}

fn ours(
    program: &Path,
    launcher: &Launcher,
    peers: &[String],
    clients: &[String],
    system: System,
    tls: bool,
) -> Result<Vec<Command>> {
    let mut options = vec![("store_max_mib", json!(STORE_MAX_MIB))];
    if system == System::OursLevel1 {
        options.push(("initial_feature_level", json!(1)));
    }
    if tls {
        let file = |name| credentials().map(|made| made.file(name));
        let tls =
            json!({"certificate": file("node{node}.pem")?, "key": file("node{node}.key")?, "ca": file("ca.pem")?});
        options.push(("tls", tls));
    }
    launcher
        .configure((0..NODES).map(|node| launcher.entry(node, &peers[node], &clients[node])).collect(), &options)?;
    let command = |index: usize| {
        let mut command = Command::new(program);
        command.arg(launcher.config()).arg(index.to_string()).args(["--log-level", "error"]);
        command.args(tls.then_some(ETCD_AUTH));
        command
    };
    Ok((0..NODES).map(command).collect())
}

fn etcd(program: &Path, launcher: &Launcher, peers: &[String], clients: &[String], tls: bool) -> Result<Vec<Command>> {
    let scheme = if tls { "https" } else { "http" };
    let url = |address: &str| format!("{scheme}://{address}");
    let members: Vec<String> = peers.iter().enumerate().map(|(at, peer)| format!("n{at}={}", url(peer))).collect();
    let command = |index: usize| {
        let mut command = Command::new(program);
        command.env_clear().arg("--data-dir").arg(launcher.data(index)).args([
            format!("--name=n{index}"),
            format!("--listen-client-urls={}", url(&clients[index])),
            format!("--advertise-client-urls={}", url(&clients[index])),
            format!("--listen-peer-urls={}", url(&peers[index])),
            format!("--initial-advertise-peer-urls={}", url(&peers[index])),
            format!("--initial-cluster={}", members.join(",")),
            format!("--quota-backend-bytes={}", STORE_MAX_MIB << 20),
            "--logger=zap".into(),
            "--log-level=error".into(),
        ]);
        if tls {
            let made = credentials()?;
            let (certificate, key) = (made.file(&format!("node{index}.pem")), made.file(&format!("node{index}.key")));
            command.arg("--cert-file").arg(&certificate).arg("--key-file").arg(&key);
            command.arg("--peer-cert-file").arg(&certificate).arg("--peer-key-file").arg(&key);
            command.arg("--peer-client-cert-auth").arg("--peer-trusted-ca-file").arg(made.file("ca.pem"));
        }
        Ok(command)
    };
    (0..NODES).map(command).collect()
}

/// Fails unless `program` is etcd 3.5 or later.
pub(crate) fn check_etcd(program: &Path) -> Result<()> {
    let output = Command::new(program).arg("--version").output().with_context(|| program.display().to_string())?;
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.lines().find_map(|line| line.strip_prefix("etcd Version: "));
    let version = version.with_context(|| format!("{} does not print a version of etcd", program.display()))?;
    let numbers: Vec<u32> = version.split('.').map_while(|number| number.parse().ok()).collect();
    if numbers[..] < [3, 5][..] {
        bail!(
            "{} is etcd {version}, but the reference is 3.5 or later: benches/versus_etcd fetches it without --etcd",
            program.display()
        );
    }
    Ok(())
}

/// Whether the node at `address` says that it leads.
async fn leads(system: System, tls: bool, address: &str) -> Result<bool> {
    let mut connection = Connection::open(address, tls).await?;
    let request = if system != System::Etcd {
        crate::http::request("GET", "/status", "")
    } else {
        crate::http::request("POST", "/v3/maintenance/status", "{}")
    };
    let (status, body) = connection.exchange(&request).await?;
    if status != 200 {
        bail!("{address} answers {status}");
    }
    let said: Value = serde_json::from_slice(body).context("its status is no JSON")?;
    Ok(if system != System::Etcd {
        said["role"] == "leader"
    } else {
        said["leader"].is_string() && said["leader"] == said["header"]["member_id"]
    })
}
