//! Starts real nodes, for all tests and benchmarks that are written in Rust. `tests/launcher.py`
//! does this for Python.
//!
//! A [`Launcher`] owns the ports, the configuration file, the logs and the processes of one
//! cluster. Its users choose the command line of a node, and decide what an error means.
//!
//! The benchmark in `benches/` is a workspace of its own, and includes this file as a module. So
//! the file imports nothing from this crate.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::net::TcpSocket;

/// The nodes of one cluster, with their files in one directory. Dropping it kills them.
pub struct Launcher {
    directory: PathBuf,
    children: BTreeMap<usize, Child>,
    ports: Vec<TcpSocket>,
}

impl Launcher {
    pub fn new(directory: &Path) -> Launcher {
        Launcher { directory: directory.into(), children: BTreeMap::new(), ports: Vec::new() }
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The configuration file.
    pub fn config(&self) -> PathBuf {
        self.directory.join("config.json")
    }

    pub fn data(&self, node: usize) -> PathBuf {
        self.directory.join(format!("data{node}"))
    }

    pub fn log(&self, node: usize) -> PathBuf {
        self.directory.join(format!("log{node}"))
    }

    /// Reserves a port of the loopback interface until this launcher is dropped, and returns
    /// `127.0.0.1:PORT`.
    ///
    /// A socket is bound to the port and does not listen. A node can listen there all the same,
    /// since both sockets have the option `SO_REUSEADDR`. The socket stays bound while the node is
    /// down, so no other test process takes the port before the node restarts. The port is below
    /// the system's range of ephemeral ports.
    pub fn address(&mut self) -> String {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        // Test processes that run concurrently begin at different ports, which saves attempts.
        let first = std::process::id() % 1000 * 16;
        let reserve = |_| {
            let port = u16::try_from(15_000 + (first + NEXT.fetch_add(1, Ordering::Relaxed)) % 16_000).ok()?;
            let socket = TcpSocket::new_v4().ok()?;
            // The bind fails if the port is in use. `SO_REUSEADDR` is set only afterwards, so that
            // a node can share the port.
            socket.bind(([127, 0, 0, 1], port).into()).ok()?;
            socket.set_reuseaddr(true).ok()?;
            Some((socket, port))
        };
        let (socket, port) = (0..16_000).find_map(reserve).expect("a port is free");
        self.ports.push(socket);
        format!("127.0.0.1:{port}")
    }

    /// A node's entry in the configuration, with its addresses for peers and for clients.
    pub fn entry(&self, node: usize, rpc: impl Display, http: impl Display) -> Value {
        json!({"data": self.data(node), "rpc": rpc.to_string(), "store": http.to_string()})
    }

    /// Writes the configuration file, with the [entries](Launcher::entry) of the nodes.
    pub fn configure(&self, entries: Vec<Value>, options: &[(&str, Value)]) -> io::Result<()> {
        let mut config = json!({ "nodes": entries });
        options.iter().for_each(|(name, value)| config[*name] = value.clone());
        fs::write(self.config(), config.to_string())
    }

    /// Starts a node that does not run. Its log is appended to that of its earlier incarnations.
    pub fn start(&mut self, node: usize, command: &mut Command, stdout: Stdio) -> io::Result<&mut Child> {
        assert!(self.child(node).is_none(), "node {node} runs already");
        let log = OpenOptions::new().create(true).append(true).open(self.log(node))?;
        let child = command.stdin(Stdio::null()).stdout(stdout).stderr(log).spawn();
        let program = command.get_program().display();
        let child = child.map_err(|error| io::Error::new(error.kind(), format!("{program}: {error}")))?;
        Ok(self.children.entry(node).or_insert(child))
    }

    /// Returns the process of a node, unless it was killed or its exit status was collected.
    pub fn child(&self, node: usize) -> Option<&Child> {
        self.children.get(&node)
    }

    /// The nodes that have a [process](Launcher::child), in ascending order.
    pub fn running(&self) -> Vec<usize> {
        self.children.keys().copied().collect()
    }

    /// Kills the process of a node, if it has one, and waits until it is gone.
    pub fn kill(&mut self, node: usize) -> io::Result<()> {
        let Some(mut child) = self.children.remove(&node) else { return Ok(()) };
        child.kill()?;
        child.wait().map(drop)
    }

    /// Returns the exit status of a node whose process has ended, once. It does not wait.
    pub fn try_reap(&mut self, node: usize) -> io::Result<Option<ExitStatus>> {
        let status = self.children.get_mut(&node).map(Child::try_wait).transpose()?.flatten();
        Ok(status.inspect(|_| drop(self.children.remove(&node))))
    }

    /// The last 12 lines of a node's log, each after a line break and indented.
    pub fn log_tail(&self, node: usize) -> String {
        let log = fs::read_to_string(self.log(node)).unwrap_or_default();
        let lines: Vec<&str> = log.lines().rev().take(12).collect();
        lines.iter().rev().fold(String::new(), |tail, line| tail + "\n    " + line)
    }
}

impl Drop for Launcher {
    fn drop(&mut self) {
        for node in self.running() {
            let _ = self.kill(node);
        }
    }
}
