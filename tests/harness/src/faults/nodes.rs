//! The nodes of a fault injection run, each in a child process. All of them end with this process.

use super::network::Network;
use super::shim::Shim;
use crate::launcher::Launcher;
use crate::send_signal;
use serde_json::Value;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// How long a node may take to stop after it was asked to.
const STOP_TIME: Duration = Duration::from_secs(20);

/// No injected fault may damage a store, so a repair would only hide a bug.
pub(super) const STORAGE_FLAGS: [&str; 2] = ["--small-journal", "--no-repair"];

/// What the shims of all nodes have counted.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShimTotals {
    /// The system calls that an injected disk or clock fault has hit.
    pub hits: u64,
    /// The unsynced disk writes that were undone.
    pub undone: u64,
}

/// The faults that a node has.
struct NodeFaults {
    hangs: bool,
    /// Whether the node may stop by itself, because its disk fails or is full.
    may_end: bool,
    shim: Shim,
}

pub struct Nodes<'a> {
    launcher: Launcher,
    network: &'a Network,
    program: PathBuf,
    nodes: Vec<NodeFaults>,
    /// How much of its trace each node keeps, in MiB. `None`: the nodes write no traces.
    trace_mib: Option<u64>,
    /// Whether the nodes encrypt what they send each other.
    encrypts: bool,
    storage_flags: &'static [&'static str],
}

impl<'a> Nodes<'a> {
    /// Configures the nodes without starting them. Each node gets the routes that `network` assigns
    /// to it.
    pub fn new(
        directory: &Path,
        program: &Path,
        network: &'a Network,
        fields: &[(&str, Value)],
        transports: &[&str],
        trace_mib: Option<u64>,
    ) -> io::Result<Nodes<'a>> {
        let http_addresses = network.http_addresses();
        let launcher = Launcher::new(directory);
        let library = Shim::build(directory)?;
        let mut entries = Vec::new();
        let mut nodes = Vec::new();
        for (node, store) in http_addresses.iter().enumerate() {
            entries.push(launcher.entry(node, network.rpc(node), store));
            entries[node]["transport"] = transports[node].into();
            let mut shim = Shim::new(&library, &directory.join(format!("shim{node}")))?;
            shim.route(&network.routes(node))?;
            nodes.push(NodeFaults { hangs: false, may_end: false, shim });
        }
        launcher.configure(entries, fields)?;
        let encrypts = fields.iter().any(|(name, _)| *name == "tls");
        if encrypts {
            let made = Command::new(program).arg("certs").arg(launcher.config()).current_dir(directory).output()?;
            if !made.status.success() {
                return Err(io::Error::other(String::from_utf8_lossy(&made.stderr).into_owned()));
            }
        }
        Ok(Nodes {
            launcher,
            program: program.into(),
            network,
            nodes,
            trace_mib,
            encrypts,
            storage_flags: &STORAGE_FLAGS,
        })
    }

    /// Uses a journal of the default size, for tests of journal faults. With a small journal, many
    /// commits go to LMDB instead.
    pub fn with_default_journal(self) -> Self {
        Nodes { storage_flags: &[], ..self }
    }

    pub fn count(&self) -> usize {
        self.nodes.len()
    }

    pub fn data(&self, node: usize) -> PathBuf {
        self.launcher.data(node)
    }

    /// The directory with the traces of all nodes.
    pub fn traces(&self) -> PathBuf {
        self.launcher.directory().join("traces")
    }

    pub fn is_running(&self, node: usize) -> bool {
        self.launcher.child(node).is_some()
    }

    pub fn start(&mut self, node: usize) -> io::Result<()> {
        if self.is_running(node) {
            return Ok(());
        }
        let mut command = self.network.command(node, &self.program);
        command.arg(self.launcher.config()).arg(node.to_string()).args(self.storage_flags);
        command.arg("--log-level=warn,paxos_runtime::storage::journal::files=debug");
        if self.encrypts {
            // Clients are not encrypted, and may be in another namespace.
            command.arg("--insecure");
        }
        if let Some(mib) = self.trace_mib {
            command.arg("--trace").arg(self.traces()).arg("--trace-mib").arg(mib.to_string());
        }
        self.nodes[node].shim.preload(&mut command);
        self.launcher.start(node, command.current_dir(self.launcher.directory()), Stdio::null())?;
        self.nodes[node].hangs = false;
        Ok(())
    }

    /// Kills the process of a node, if it runs, and waits until it is gone.
    pub fn kill(&mut self, node: usize) -> io::Result<()> {
        self.launcher.kill(node)
    }

    /// Asks a node to stop, as an operator does, and waits until its process ends.
    pub fn terminate(&mut self, node: usize) -> Result<(), String> {
        let Some(child) = self.launcher.child(node) else { return Ok(()) };
        send_signal(child, "TERM");
        let end = Instant::now() + STOP_TIME;
        while Instant::now() < end {
            match self.launcher.try_reap(node).map_err(|error| error.to_string())? {
                Some(status) if status.success() => return Ok(()),
                Some(status) => {
                    return Err(format!(
                        "node {node} was asked to stop, and ended with {status}{}",
                        self.log_tail(node)
                    ));
                }
                None => std::thread::park_timeout(Duration::from_millis(20)),
            }
        }
        let _ = self.kill(node);
        Err(format!("node {node} was asked to stop, and did not within {STOP_TIME:?}"))
    }

    /// Stops a node's process without ending it, or lets it go on.
    pub fn hang(&mut self, node: usize, hangs: bool) {
        if let Some(child) = self.launcher.child(node).filter(|_| self.nodes[node].hangs != hangs) {
            send_signal(child, if hangs { "STOP" } else { "CONT" });
            self.nodes[node].hangs = hangs;
        }
    }

    /// The control of a node's disk and wall clock.
    pub fn shim(&mut self, node: usize) -> &mut Shim {
        &mut self.nodes[node].shim
    }

    /// Returns the totals of the shims' counters over all nodes.
    pub fn shims(&self) -> io::Result<ShimTotals> {
        let mut totals = ShimTotals::default();
        for NodeFaults { shim, .. } in &self.nodes {
            totals.hits += shim.hits()?;
            totals.undone += shim.undone()?;
        }
        Ok(totals)
    }

    /// Says whether a node may stop by itself from now on.
    pub fn may_end(&mut self, node: usize, may: bool) {
        self.nodes[node].may_end = may;
    }

    /// Counts the nodes that stopped by themselves since the last call. Returns an error unless
    /// each of them was allowed to stop (see `may_end`) and exited with status 1.
    pub fn reap_exited(&mut self) -> Result<usize, String> {
        let mut ended = 0;
        for node in 0..self.count() {
            let Some(status) = self.launcher.try_reap(node).map_err(|error| error.to_string())? else { continue };
            if !(self.nodes[node].may_end && status.code() == Some(1)) {
                return Err(format!("node {node} ended by itself with {status}{}", self.log_tail(node)));
            }
            ended += 1;
        }
        Ok(ended)
    }

    /// The last 12 lines of a node's log.
    pub fn log_tail(&self, node: usize) -> String {
        self.launcher.log_tail(node)
    }

    /// Returns an error unless the logs report a checkpoint, a growth and a wrap-around of a
    /// journal.
    pub fn check_journal_events(&self) -> Result<(), String> {
        let logs: io::Result<Vec<_>> = (0..self.count()).map(|node| fs::read(self.launcher.log(node))).collect();
        let logs = crate::text(&logs.map_err(|error| error.to_string())?.concat());
        let missing =
            ["Checkpointed", "Grown", "Wrapped"].into_iter().find(|it| !logs.contains(&format!("journal: {it}")));
        missing.map_or(Ok(()), |event| Err(format!("no node has logged `journal: {event}`")))
    }

    /// Returns an error if the log of any node contains a panic.
    pub fn panics(&self) -> Result<(), String> {
        for node in 0..self.count() {
            let log = fs::read(self.launcher.log(node)).map_err(|error| error.to_string())?;
            if let Some(line) = String::from_utf8_lossy(&log).lines().find(|line| line.contains("panicked")) {
                return Err(format!("node {node} panicked: {line}"));
            }
        }
        Ok(())
    }
}
