//! Starts a three-node cluster, either ours or etcd's, on this machine. Each node is a process with
//! a fresh directory.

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
/// How long to wait for a cluster to have a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for asking a node whether it is the leader.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum size of a node's database in both systems, in MiB. No benchmark reaches it.
const STORE_MAX_MIB: u64 = 8192;
/// The flag that lets clients enable authentication on our node, as they can on etcd.
const ETCD_AUTH: &str = "--etcd-auth";

/// The system that is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum System {
    Ours,
    /// Another binary of our node, such as that of a release.
    Baseline,
    Etcd,
}

impl System {
    /// Returns the system's name in the report.
    pub(crate) fn name(self) -> &'static str {
        match self {
            System::Ours => "ours",
            System::Baseline => "baseline",
            System::Etcd => "etcd",
        }
    }
}

/// The paths of the server binaries, and of the directory for their data.
#[derive(Clone, Debug)]
pub(crate) struct Paths {
    pub(crate) node: PathBuf,
    pub(crate) baseline: Option<PathBuf>,
    pub(crate) etcd: PathBuf,
    pub(crate) directory: PathBuf,
}

impl Paths {
    /// Returns the path of the server binary for `system`.
    pub(crate) fn program(&self, system: System) -> &Path {
        match (system, &self.baseline) {
            (System::Etcd, _) => &self.etcd,
            (System::Baseline, Some(baseline)) => baseline,
            _ => &self.node,
        }
    }

    /// Returns whether `system` supports etcd's users and passwords. Older releases of our node do
    /// not.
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
    /// The client address of each node, as `HOST:PORT`.
    addresses: Vec<String>,
    /// The index of the leader, as last found by [`Cluster::find_leader`].
    leader: usize,
    _directory: TempDir,
}

impl Cluster {
    /// Starts the nodes, and waits until one of them is the leader. With `tls`, all connections are
    /// encrypted, and a client may enable authentication.
    pub(crate) async fn start(system: System, paths: &Paths, tls: bool) -> Result<Cluster> {
        let directory = tempfile::Builder::new().prefix("versus-").tempdir_in(&paths.directory)?;
        let mut launcher = Launcher::new(directory.path());
        let peers: Vec<_> = (0..NODES).map(|_| launcher.address()).collect();
        let clients: Vec<_> = (0..NODES).map(|_| launcher.address()).collect();
        let commands = match system {
            System::Etcd => etcd_commands(&paths.etcd, &launcher, &peers, &clients, tls)?,
            _ => our_commands(paths.program(system), &launcher, &peers, &clients, tls)?,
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

    /// Waits until a node reports that it is the leader. Returns whether the leader has changed.
    pub(crate) async fn find_leader(&mut self) -> Result<bool> {
        let begin = Instant::now();
        while begin.elapsed() < LEADER_TIMEOUT {
            for index in self.launcher.running() {
                if let Some(status) = self.launcher.try_reap(index)? {
                    bail!("node {index} of {:?} ended with {status}{}", self.system, self.launcher.log_tail(index));
                }
                let asked = timeout(STATUS_TIMEOUT, is_leader(self.system, self.tls, &self.addresses[index]));
                if matches!(asked.await, Ok(Ok(true))) {
                    return Ok(std::mem::replace(&mut self.leader, index) != index);
                }
            }
            sleep(Duration::from_millis(20)).await;
        }
        bail!("the {:?} cluster has no leader after {LEADER_TIMEOUT:?}", self.system)
    }

    pub(crate) fn has_tls(&self) -> bool {
        self.tls
    }

    /// Returns the leader's index.
    pub(crate) fn leader(&self) -> usize {
        self.leader
    }

    /// Returns the leader's client address.
    pub(crate) fn address(&self) -> &str {
        &self.addresses[self.leader]
    }

    /// Returns the client addresses of the followers.
    pub(crate) fn others(&self) -> Vec<String> {
        self.addresses.iter().filter(|address| *address != self.address()).cloned().collect()
    }

    /// Returns the processes of all nodes.
    pub(crate) fn servers(&self) -> &[Server] {
        &self.servers
    }

    /// Kills the leader.
    pub(crate) fn kill_leader(&mut self) -> Result<()> {
        Ok(self.launcher.kill(self.leader)?)
    }
}

/// Writes the configuration file of our cluster, and returns the command that starts each node.
fn our_commands(
    program: &Path,
    launcher: &Launcher,
    peers: &[String],
    clients: &[String],
    tls: bool,
) -> Result<Vec<Command>> {
    let mut options = vec![("store_max_mib", json!(STORE_MAX_MIB))];
    if tls {
        let file = |name| credentials().map(|credentials| credentials.file(name));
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

/// Returns the command that starts each member of an etcd cluster.
fn etcd_commands(
    program: &Path,
    launcher: &Launcher,
    peers: &[String],
    clients: &[String],
    tls: bool,
) -> Result<Vec<Command>> {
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
            let credentials = credentials()?;
            let certificate = credentials.file(&format!("node{index}.pem"));
            let key = credentials.file(&format!("node{index}.key"));
            command.arg("--cert-file").arg(&certificate).arg("--key-file").arg(&key);
            command.arg("--peer-cert-file").arg(&certificate).arg("--peer-key-file").arg(&key);
            command.arg("--peer-client-cert-auth").arg("--peer-trusted-ca-file").arg(credentials.file("ca.pem"));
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
    let version = version.with_context(|| format!("{} --version does not print an etcd version", program.display()))?;
    let numbers: Vec<u32> = version.split('.').map_while(|number| number.parse().ok()).collect();
    if numbers[..] < [3, 5][..] {
        bail!(
            "{} is etcd {version}, but 3.5 or later is required: run benches/versus_etcd without --etcd to download it",
            program.display()
        );
    }
    Ok(())
}

/// Asks the node at `address` whether it is the leader.
async fn is_leader(system: System, tls: bool, address: &str) -> Result<bool> {
    let mut connection = Connection::open(address, tls).await?;
    let request = if system != System::Etcd {
        crate::http::request("GET", "/status", "")
    } else {
        crate::http::request("POST", "/v3/maintenance/status", "{}")
    };
    let (status, body) = connection.exchange(&request).await?;
    if status != 200 {
        bail!("{address} answered with HTTP status {status}");
    }
    let report: Value = serde_json::from_slice(body).context("the node's status is not valid JSON")?;
    Ok(if system != System::Etcd {
        report["role"] == "leader"
    } else {
        report["leader"].is_string() && report["leader"] == report["header"]["member_id"]
    })
}
