//! The nodes of a run: one child process for each node. All of them end with this process.

use super::network::Network;
use super::shim::Shim;
use serde_json::{Value, json};
use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// How long a node may take to stop after it was asked to.
const STOP_TIME: Duration = Duration::from_secs(20);

/// A node: its process, if it runs, and the faults that it has.
struct Node {
    child: Option<Child>,
    hangs: bool,
    /// Whether the node may stop by itself, because its disk fails or is full.
    may_end: bool,
    shim: Shim,
}

pub struct Nodes<'a> {
    directory: PathBuf,
    network: &'a Network,
    program: PathBuf,
    nodes: Vec<Node>,
    /// How much of its trace each node keeps, in MiB. `None`: the nodes write no traces.
    trace_mib: Option<u64>,
    /// Whether the nodes encrypt what they send each other.
    encrypts: bool,
}

impl<'a> Nodes<'a> {
    /// Configures the nodes without starting them. Each node gets its own configuration file, and
    /// the routes that `network` assigns to it.
    pub fn new(
        directory: &Path,
        program: &Path,
        network: &'a Network,
        fields: &[(&str, Value)],
        transports: &[&str],
        trace_mib: Option<u64>,
    ) -> io::Result<Nodes<'a>> {
        let stores = network.stores();
        let count = stores.len();
        let library = Shim::build(directory)?;
        let mut nodes = Vec::new();
        for node in 0..count {
            let members: Vec<Value> = (0..count)
                .map(|other| {
                    let data = directory.join(format!("data{other}"));
                    let rpc = network.rpc(other).to_string();
                    json!({"data": data, "rpc": rpc, "store": stores[other].to_string(), "transport": transports[other]})
                })
                .collect();
            let mut config = json!({ "nodes": members });
            for (name, value) in fields {
                config[*name] = value.clone();
            }
            fs::write(directory.join(format!("config{node}.json")), config.to_string())?;
            let mut shim = Shim::new(&library, &directory.join(format!("shim{node}")))?;
            shim.route(&network.routes(node))?;
            nodes.push(Node { child: None, hangs: false, may_end: false, shim });
        }
        let encrypts = fields.iter().any(|(name, _)| *name == "tls");
        if encrypts {
            let made = Command::new(program).args(["certs", "config0.json"]).current_dir(directory).output()?;
            if !made.status.success() {
                return Err(io::Error::other(String::from_utf8_lossy(&made.stderr).into_owned()));
            }
        }
        Ok(Nodes { directory: directory.into(), program: program.into(), network, nodes, trace_mib, encrypts })
    }

    pub fn count(&self) -> usize {
        self.nodes.len()
    }

    pub fn data(&self, node: usize) -> PathBuf {
        self.directory.join(format!("data{node}"))
    }

    /// The directory with the traces of all nodes.
    pub fn traces(&self) -> PathBuf {
        self.directory.join("traces")
    }

    fn log(&self, node: usize) -> PathBuf {
        self.directory.join(format!("log{node}"))
    }

    pub fn is_running(&self, node: usize) -> bool {
        self.nodes[node].child.is_some()
    }

    pub fn start(&mut self, node: usize) -> io::Result<()> {
        if self.is_running(node) {
            return Ok(());
        }
        let log = OpenOptions::new().create(true).append(true).open(self.log(node))?;
        let mut command = self.network.command(node, &self.program);
        command.arg(self.directory.join(format!("config{node}.json"))).arg(node.to_string()).arg("--log-level=warn");
        if self.encrypts {
            // Clients are not encrypted, and may be in another namespace.
            command.arg("--insecure");
        }
        if let Some(mib) = self.trace_mib {
            command.arg("--trace").arg(self.traces()).arg("--trace-mib").arg(mib.to_string());
        }
        self.nodes[node].shim.preload(&mut command);
        let child =
            command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).current_dir(&self.directory).spawn()?;
        self.nodes[node].child = Some(child);
        self.nodes[node].hangs = false;
        Ok(())
    }

    /// Kills the process of a node, if it runs, and waits until it is gone.
    pub fn kill(&mut self, node: usize) -> io::Result<()> {
        if let Some(mut child) = self.nodes[node].child.take() {
            child.kill()?;
            child.wait()?;
        }
        Ok(())
    }

    /// Asks a node to stop, as an operator does, and waits until its process ends.
    pub fn terminate(&mut self, node: usize) -> Result<(), String> {
        self.signal(node, "TERM").map_err(|error| error.to_string())?;
        let Some(mut child) = self.nodes[node].child.take() else { return Ok(()) };
        let end = Instant::now() + STOP_TIME;
        while Instant::now() < end {
            match child.try_wait().map_err(|error| error.to_string())? {
                Some(status) if status.success() => return Ok(()),
                Some(status) => {
                    return Err(format!("node {node} was asked to stop, and ended with {status}{}", self.told(node)));
                }
                None => std::thread::park_timeout(Duration::from_millis(20)),
            }
        }
        let _ = child.kill();
        let _ = child.wait();
        Err(format!("node {node} was asked to stop, and did not within {STOP_TIME:?}"))
    }

    /// Stops a node's process without ending it, or lets it go on.
    pub fn hang(&mut self, node: usize, hangs: bool) -> io::Result<()> {
        if self.is_running(node) && self.nodes[node].hangs != hangs {
            self.signal(node, if hangs { "STOP" } else { "CONT" })?;
            self.nodes[node].hangs = hangs;
        }
        Ok(())
    }

    fn signal(&self, node: usize, signal: &str) -> io::Result<()> {
        if let Some(child) = &self.nodes[node].child {
            Command::new("kill").arg(format!("-{signal}")).arg(child.id().to_string()).status()?;
        }
        Ok(())
    }

    /// The control of a node's disk and wall clock.
    pub fn shim(&mut self, node: usize) -> &mut Shim {
        &mut self.nodes[node].shim
    }

    /// Returns two totals over all nodes: the system calls hit by an injected disk or clock fault,
    /// and the unsynced disk writes that were undone.
    pub fn shims(&self) -> io::Result<(u64, u64)> {
        self.nodes
            .iter()
            .try_fold((0, 0), |(hits, undone), Node { shim, .. }| Ok((hits + shim.hits()?, undone + shim.undone()?)))
    }

    /// Says whether a node may stop by itself from now on.
    pub fn may_end(&mut self, node: usize, may: bool) {
        self.nodes[node].may_end = may;
    }

    /// Counts the nodes that stopped by themselves since the last call. Returns an error unless
    /// each of them was allowed to stop (see `may_end`) and exited with status 1.
    pub fn look(&mut self) -> Result<usize, String> {
        let mut ended = 0;
        for node in 0..self.count() {
            let Some(child) = &mut self.nodes[node].child else { continue };
            let Some(status) = child.try_wait().map_err(|error| error.to_string())? else { continue };
            self.nodes[node].child = None;
            let said: fn(ExitStatus) -> bool = |status| status.code() == Some(1);
            if !(self.nodes[node].may_end && said(status)) {
                return Err(format!("node {node} ended by itself with {status}{}", self.told(node)));
            }
            ended += 1;
        }
        Ok(ended)
    }

    /// The last 12 lines of a node's log.
    pub fn told(&self, node: usize) -> String {
        let log = fs::read_to_string(self.log(node)).unwrap_or_default();
        let lines: Vec<&str> = log.lines().rev().take(12).collect();
        lines.iter().rev().fold(String::new(), |told, line| told + "\n    " + line)
    }

    /// Returns an error if the log of any node contains a panic.
    pub fn panics(&self) -> Result<(), String> {
        for node in 0..self.count() {
            let log = fs::read(self.log(node)).map_err(|error| error.to_string())?;
            if let Some(line) = String::from_utf8_lossy(&log).lines().find(|line| line.contains("panicked")) {
                return Err(format!("node {node} panicked: {line}"));
            }
        }
        Ok(())
    }
}

impl Drop for Nodes<'_> {
    fn drop(&mut self) {
        for node in 0..self.count() {
            let _ = self.kill(node);
        }
    }
}
