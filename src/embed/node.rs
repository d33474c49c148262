//! A node in a program of one's own.

use super::session::{Error, Session, ask};
use paxos_model::replica::message::{Outcome, Request};
use paxos_runtime::addresses::NodeSockets;
use paxos_runtime::cluster::Member;
use paxos_runtime::config;
use paxos_runtime::machine::Hosted;
use paxos_runtime::node::Status;
use paxos_runtime::node::deadlines::DefaultTimeout;
use paxos_runtime::options::{CLUSTER_NAME_MAX, NodeConfig, Options, TlsMode};
use paxos_runtime::running::{NodeIdentity, Running, open_directory};
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;

/// A cluster at level 0 raises its feature level after this time: no embedded node is of the first
/// release.
const RAISE_LEVEL_AFTER_MS: u64 = 1000;

/// What all nodes of a cluster are started with.
#[derive(Clone, Debug)]
pub struct Config {
    /// Where the nodes reach each other: `host:port` for each, in the order of their numbers.
    pub addresses: Vec<String>,
    /// The options of the cluster, as `docs/reference/configuration.md` describes them. The `nodes`
    /// option is ignored.
    pub options: config::Config,
    /// Allows unencrypted connections from other hosts. Set [`config::Config::tls`] to encrypt them
    /// instead.
    pub insecure: bool,
}

impl Config {
    /// The configuration of a cluster with this name.
    pub fn new(cluster: &str, addresses: impl IntoIterator<Item = impl Into<String>>) -> Config {
        let options = config::Config {
            cluster: cluster.into(),
            raise_level_after_ms: RAISE_LEVEL_AFTER_MS,
            ..config::Config::default()
        };
        Config { addresses: addresses.into_iter().map(Into::into).collect(), options, insecure: false }
    }

    /// The options of node `number`, whose data are in `directory`.
    fn of_node(&self, number: usize, directory: PathBuf) -> Result<Options, String> {
        let node = |(index, address): (usize, &String)| {
            // Nobody uses the directories of the others here, but no two may be the same.
            let data = if index == number { directory.clone() } else { format!("of node {index}").into() };
            // No client comes over HTTP.
            NodeConfig { data, rpc: address.clone(), store: "127.0.0.1:0".into(), transport: None }
        };
        let nodes = self.addresses.iter().enumerate().map(node).collect();
        let mut config = Options { nodes, ..Options::from(&self.options) };
        config.validate().map_err(|error| error.to_string())?;
        config.node(number).map_err(|error| error.to_string())?;
        config.limit_store(1)?;
        Ok(config)
    }
}

/// An error if the name of a cluster with that of its machine is too long.
fn ensure_short(name: &str) -> Result<(), String> {
    let length = name.len();
    let error = || {
        format!("`{name}`, the name of the cluster and the machine, has {length} bytes of at most {CLUSTER_NAME_MAX}")
    };
    if length > CLUSTER_NAME_MAX { Err(error()) } else { Ok(()) }
}

/// Why a node did not start, or how it failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration or the node's number is wrong, or exceeds the limits of this process.
    Config(String),
    /// The node cannot listen at its address. A retry may succeed if the port is still in use.
    Listen(String),
    /// The data directory cannot be opened: for example, it is in use, damaged, or another node's.
    Storage(String),
    /// The store was opened, but the node did not begin to run: for example, a TLS file is wrong.
    Launch(String),
    /// The node ran, and ended with a fatal error. Only [`Node::stop`] returns this.
    Failed(String),
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Config(why) | Self::Listen(why) | Self::Storage(why) | Self::Launch(why) | Self::Failed(why)) = self;
        f.write_str(why)
    }
}

impl std::error::Error for StartError {}

/// A running node. Dropping it stops it. For a graceful shutdown call [`Node::stop`], which hands
/// over leadership and waits until the store is closed.
pub struct Node<M: Hosted> {
    running: Running<M>,
    timeout: DefaultTimeout,
    /// A session that was not used for this long is opened anew.
    session_lasts: Duration,
}

impl<M: Hosted> Node<M> {
    /// Starts node `number` of the cluster, with its data in `directory`. Call this within a
    /// runtime of tokio.
    pub async fn start(config: &Config, number: usize, directory: impl Into<PathBuf>) -> Result<Node<M>, StartError> {
        Node::begin(config, number, directory.into()).await
    }

    async fn begin(given: &Config, number: usize, directory: PathBuf) -> Result<Node<M>, StartError> {
        let config = given.of_node(number, directory).map_err(StartError::Config)?;
        ensure_short(&config.cluster_of::<M>()).map_err(StartError::Config)?;
        let NodeSockets { peers, datagrams, clients: _ } =
            NodeSockets::bind_without_warning(&config, number).await.map_err(StartError::Listen)?;
        let is_encrypted = config.tls.as_ref().is_some_and(|tls| tls.peers == TlsMode::Required);
        if !peers.are_on_loopback() && !is_encrypted && !given.insecure {
            let why = "other hosts reach this node without TLS. Set `options.tls`, or `insecure`";
            return Err(StartError::Config(why.into()));
        }
        let (store, pins) = open_directory::<M>(&config, number, (number as u64, false), false)
            .map_err(|it| StartError::Storage(it.into()))?;
        let file = given.addresses.iter().map(|rpc| Member { rpc: rpc.clone(), store: String::new() }).collect();
        let identity = NodeIdentity { number: number as u64, file, cluster_id: 0 };
        let store = (Box::new(store) as _, pins);
        let running = Running::launch((&config, number), identity, store, (peers, datagrams), None)
            .map_err(|it| StartError::Launch(it.into()))?;
        let timeout = DefaultTimeout::of(&config);
        let session_lasts = match config.session_timeout_ms {
            0 => Duration::MAX,
            ms => Duration::from_millis(ms / 2),
        };
        Ok(Node { running, timeout, session_lasts })
    }

    /// Opens a session, in which each write is done at most once.
    pub async fn session(&self) -> Result<Session<M>, Error> {
        Session::open(self.running.node.clone(), self.timeout, self.session_lasts).await
    }

    /// Applies `command` at most once, and returns its reply. Such writes run side by side, in any
    /// order. A [`Session`] has one under way at a time and a cluster has 4,096 sessions by
    /// default, so use this for a high rate over slow links or disks.
    pub async fn write(&self, command: M::Command) -> Result<M::Reply, Error> {
        super::session::write(&self.running.node, command, self.timeout).await
    }

    /// A linearizable read: it sees every write that any node acknowledged before this call.
    pub async fn read(&self, query: M::Query) -> Result<M::Answer, Error> {
        self.answer(Request::Read(query)).await
    }

    /// Answers `query` from what this node has applied, which may lag behind.
    pub async fn read_local(&self, query: M::Query) -> Result<M::Answer, Error> {
        self.answer(Request::LocalRead(query)).await
    }

    async fn answer(&self, request: Request<M::Command, M::Query>) -> Result<M::Answer, Error> {
        // A read can be repeated, so it is never unknown whether it was done.
        match ask(&self.running.node, request, self.timeout, |_| true).await {
            Ok(Outcome::Answer { answer, .. }) => Ok(answer),
            Ok(other) => Err(Error::NotDone(format!("unexpected: {other:?}"))),
            Err(Error::Unknown(why) | Error::NotDone(why)) => Err(Error::NotDone(why)),
        }
    }

    /// What the node reports about itself. The receiver is told of each change.
    pub fn status(&self) -> watch::Receiver<Status> {
        self.running.node.status()
    }

    /// Waits until the node stops with a fatal error, and returns the reason.
    pub async fn failed(&mut self) -> String {
        self.running.failed().await
    }

    /// Stops the node, and closes its store.
    pub async fn stop(mut self) -> Result<(), StartError> {
        self.running.stop().await.map_err(StartError::Failed)
    }
}

impl<M: Hosted> Drop for Node<M> {
    fn drop(&mut self) {
        self.running.end();
    }
}

#[cfg(test)]
mod tests {
    use super::ensure_short;

    #[test]
    fn a_name_that_no_datagram_has_room_for_is_refused() {
        assert_eq!(ensure_short(&"c".repeat(64)), Ok(()));
        assert!(ensure_short(&format!("{}/queue", "c".repeat(60))).is_err_and(|why| why.contains("66 bytes")));
    }
}
