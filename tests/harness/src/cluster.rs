//! A cluster of real nodes. Each node is a child process that runs the `node` binary.

use crate::launcher::Launcher;
use crate::{Answer, first_line, program, request, send_signal, until};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use tempfile::TempDir;

/// Nodes that share one configuration file. Dropping the cluster kills them, and prints their logs
/// if the test failed.
pub struct Cluster {
    /// Declared first, so that the nodes are killed before their directory is removed.
    launcher: Launcher,
    /// The working directory of all nodes.
    pub directory: TempDir,
    /// The path of the configuration file.
    pub config: PathBuf,
    /// `host:port` at which each node serves clients.
    pub http_addresses: Vec<String>,
    /// The arguments of nodes that are not in the configuration file.
    joined: BTreeMap<usize, Vec<String>>,
}

impl Cluster {
    /// Configures `count` nodes and starts none. `fields` are added to the configuration.
    pub fn new(count: usize, fields: &[(&str, Value)]) -> Cluster {
        let mut cluster = Cluster::empty();
        cluster.http_addresses = (0..count).map(|_| cluster.address()).collect();
        let peers: Vec<String> = (0..count).map(|_| cluster.address()).collect();
        let entries = (0..count).map(|node| cluster.launcher.entry(node, &peers[node], &cluster.http_addresses[node]));
        cluster.launcher.configure(entries.collect(), fields).expect("the configuration can be written");
        cluster
    }

    fn empty() -> Cluster {
        let directory = tempfile::tempdir().expect("a temporary directory can be made");
        let launcher = Launcher::new(directory.path());
        Cluster { config: launcher.config(), launcher, directory, http_addresses: Vec::new(), joined: BTreeMap::new() }
    }

    /// Starts three nodes by the configuration file of the Go original, whose text is `text`.
    pub fn start_from_original_config(text: &str) -> Cluster {
        let mut cluster = Cluster::from_config_text(text);
        (0..3).for_each(|node| cluster.start(node));
        cluster
    }

    /// Sets up a cluster from `text`, a complete configuration file, without starting any node. In
    /// the file, node `n` must use `localhost` with port `3000 + n` for peers and port `4000 + n`
    /// for clients. These ports are replaced by free ones, and the rest of the file is used
    /// unchanged.
    pub fn from_config_text(text: &str) -> Cluster {
        let mut cluster = Cluster::empty();
        let mut text = text.to_owned();
        while text.contains(&format!("\"localhost:{}\"", 3000 + cluster.http_addresses.len())) {
            let node = cluster.http_addresses.len();
            for port in [3000 + node, 4000 + node] {
                let from = format!("\"localhost:{port}\"");
                let to = cluster.address().replace("127.0.0.1", "localhost");
                assert!(text.contains(&from), "the file has no {from}");
                text = text.replace(&from, &format!("\"{to}\""));
                if port >= 4000 {
                    cluster.http_addresses.push(to);
                }
            }
        }
        std::fs::write(&cluster.config, text).expect("the configuration can be written");
        cluster
    }

    /// Sets up a cluster from `text`, a complete configuration file, with the ports that it names.
    /// Use this for data directories whose log records these ports. The caller must ensure that the
    /// ports are free.
    pub fn at_fixed_ports(text: &str) -> Cluster {
        let config: Value = serde_json::from_str(text).expect("the configuration is JSON");
        let nodes = config["nodes"].as_array().expect("it has nodes").iter();
        let mut cluster = Cluster::empty();
        cluster.http_addresses = nodes.map(|node| node["store"].as_str().expect("an address").to_owned()).collect();
        std::fs::write(&cluster.config, text).expect("the configuration can be written");
        cluster
    }

    /// Reserves a free port, and returns `127.0.0.1:PORT`.
    pub fn address(&mut self) -> String {
        self.launcher.address()
    }

    /// Starts a newly added member with `command`, the command line that the cluster returned when
    /// the member was added. The member must have the next unused node number.
    pub fn join(&mut self, command: &str) {
        let arguments: Vec<String> = command.split(' ').skip(1).map(str::to_owned).collect();
        let http = arguments.iter().skip_while(|argument| *argument != "--http").nth(1).expect("it has an address");
        let node = self.http_addresses.len();
        assert!(command.contains(&format!("--node {node} ")), "{command}");
        self.http_addresses.push(http.clone());
        self.joined.insert(node, arguments);
        self.start(node);
    }

    /// Changes the peer address of a node that [`Cluster::join`] started. The change takes effect
    /// at the node's next start.
    pub fn set_rpc(&mut self, node: usize, address: &str) {
        let arguments = self.joined.get_mut(&node).expect("it was joined");
        let place = arguments.iter().position(|argument| argument == "--rpc").expect("it has an address");
        arguments[place + 1] = address.to_owned();
    }

    /// Configures, initializes and starts `count` nodes.
    pub fn started(count: usize, fields: &[(&str, Value)]) -> Cluster {
        let mut cluster = Cluster::new(count, fields);
        (0..count).for_each(|node| cluster.init(node));
        (0..count).for_each(|node| cluster.start(node));
        cluster
    }

    /// Runs `node init`, so that the node bootstraps without first listening for an existing
    /// cluster.
    pub fn init(&self, node: usize) {
        let done = self.node(&["init", &self.config.to_string_lossy(), &node.to_string()]);
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    }

    /// Starts a node, and waits until it says that it serves.
    pub fn start(&mut self, node: usize) {
        self.start_with(node, &[]);
    }

    /// Starts a node with further arguments, and waits until it says that it serves.
    pub fn start_with(&mut self, node: usize, arguments: &[&str]) {
        self.start_as(node, self.command(node).args(arguments));
    }

    /// Starts a node with its [`Cluster::command`], which the caller has changed.
    pub fn start_as(&mut self, node: usize, command: &mut Command) {
        let line = first_line(self.launcher.start(node, command, Stdio::piped()).expect("the node is built"));
        assert!(line.contains("serves"), "node {node} says {line:?}");
    }

    /// Like [`Cluster::start_as`], but does not wait until the node serves.
    pub fn spawn_as(&mut self, node: usize, command: &mut Command) {
        self.launcher.start(node, command, Stdio::null()).expect("the node is built");
    }

    /// The command that starts a node.
    pub fn command(&self, node: usize) -> Command {
        let mut command = Command::new(program("node"));
        match self.joined.get(&node) {
            Some(arguments) => command.args(arguments),
            None => command.arg(&self.config).arg(node.to_string()),
        };
        command.arg("--log-level=warn").stdin(Stdio::null()).current_dir(self.directory.path());
        command
    }

    /// The file with the log of a node.
    pub fn log(&self, node: usize) -> PathBuf {
        self.launcher.log(node)
    }

    /// Runs the `node` binary with exactly `arguments`, in the directory of the cluster, and waits
    /// until it ends.
    pub fn node(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(program("node"));
        command.args(arguments).current_dir(self.directory.path()).output().expect("the node is built")
    }

    /// The data directory of a node.
    pub fn data(&self, node: usize) -> PathBuf {
        let joined = self.joined.get(&node).and_then(|words| words.iter().skip_while(|word| *word != "--data").nth(1));
        joined.map_or_else(|| self.launcher.data(node), |data| self.directory.path().join(data))
    }

    /// Kills the process of a node, and waits until it is gone.
    pub fn kill(&mut self, node: usize) {
        assert!(self.is_running(node), "node {node} does not run");
        self.launcher.kill(node).expect("a child can be killed");
    }

    /// Sends `SIGKILL` to a node. This takes `&self`, so other threads can use the cluster
    /// meanwhile. Call [`Cluster::reap`] afterwards to wait for the process to end.
    pub fn kill_by_signal(&self, node: usize) {
        self.signal(node, "KILL");
    }

    /// Waits until the process of a node exits, after a signal or by itself.
    pub fn reap(&mut self, node: usize) -> ExitStatus {
        assert!(self.is_running(node), "node {node} was not started");
        until("the process to end", || self.launcher.try_reap(node).expect("a child can be awaited"))
    }

    /// Whether a node was started, and was neither killed nor asked to stop since.
    pub fn is_running(&self, node: usize) -> bool {
        self.launcher.child(node).is_some()
    }

    fn child(&self, node: usize) -> &Child {
        self.launcher.child(node).expect("the node runs")
    }

    /// Returns the process ID of a node.
    pub fn pid(&self, node: usize) -> u32 {
        self.child(node).id()
    }

    /// Returns the field `name` of the node's `/proc/PID/status`, in KiB. `VmRSS` is the memory in
    /// use, and `VmHWM` is its peak.
    pub fn memory_kib(&self, node: usize, name: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid(node))).expect("the node runs");
        let value =
            status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.split_whitespace().next());
        value.and_then(|kib| kib.parse().ok()).expect("a size")
    }

    /// Sends a signal to the process of a node.
    pub fn signal(&self, node: usize, signal: &str) {
        send_signal(self.child(node), signal);
    }

    /// Suspends the process of a node, and waits until all its threads have stopped. The signal
    /// `CONT` resumes it.
    pub fn hang(&self, node: usize) {
        crate::programs::suspend(self.child(node));
    }

    /// Asks a node to stop, as an operator does, and waits until its process ends.
    pub fn terminate(&mut self, node: usize) -> ExitStatus {
        self.end(node, "TERM")
    }

    /// Sends a signal that ends a node, and waits until its process ends.
    pub fn end(&mut self, node: usize, signal: &str) -> ExitStatus {
        self.signal(node, signal);
        self.reap(node)
    }

    /// Sends a request to a node. Returns `None` if no answer arrives.
    pub fn ask(&self, node: usize, method: &str, path: &str, body: Option<Value>) -> Option<Answer> {
        request(&format!("http://{}{path}", self.http_addresses[node]), method, body)
    }

    /// Reads a key at a node.
    pub fn get(&self, node: usize, key: &str) -> Option<Answer> {
        self.ask(node, "GET", &format!("/kvstore/{key}"), None)
    }

    /// Writes a key at a node.
    pub fn put(&self, node: usize, key: &str, val: &str, ver: Option<u64>) -> Option<Answer> {
        let mut body = json!({"val": val});
        if let Some(ver) = ver {
            body["ver"] = ver.into();
        }
        self.ask(node, "PUT", &format!("/kvstore/{key}"), Some(body))
    }

    /// Returns the body of a node's answer to `GET /status`.
    pub fn status(&self, node: usize) -> Option<Value> {
        self.ask(node, "GET", "/status", None).map(|answer| answer.body)
    }

    /// Waits until `node` knows a leader that runs, and returns that leader.
    pub fn leader(&self, node: usize) -> usize {
        until("a leader", || {
            let leader = self.status(node)?["leader"].as_u64()? as usize;
            self.is_running(leader).then_some(leader)
        })
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for node in 0..self.http_addresses.len() {
                eprintln!("log of node {node}:\n{}", std::fs::read_to_string(self.log(node)).unwrap_or_default());
            }
        }
    }
}
