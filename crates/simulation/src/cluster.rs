//! A cluster of embedded nodes, each on its own simulated machine.

use crate::{Link, Machine, Network};
use parking_lot::Mutex;
use paxos_embed::{Config, Handle, Hosted, Node, NodeState, StartError};
use paxos_runtime::host::{self, Process};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// The environment variable that sets the seed of a cluster that was given none.
const SEED_VARIABLE: &str = "PAXOS_SEED";
const PEER_PORT: u16 = 7000;
const CLIENT_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 78, 0, 1));
/// How long [`Cluster::leader`] waits, in simulated time.
const LEADER_TIMEOUT: Duration = Duration::from_secs(60);
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A simulated cluster that replicates the state machine `M`. Its nodes are numbered from 0.
///
/// Methods panic if they are misused or if a node does not start, which fails the test. Dropping
/// the cluster ends all nodes, and deletes their files.
///
/// A seed determines all delays, timeouts and [faults](Cluster::random_faults). The cluster of a
/// failed test prints its seed, and `PAXOS_SEED=N cargo test` repeats the run.
pub struct Cluster<M: Hosted> {
    config: Config,
    seed: u64,
    pub(crate) network: Network,
    /// The process of the tasks from [`Cluster::spawn`].
    clients: Process,
    members: Vec<Member<M>>,
    directory: TempDir,
}

struct Member<M: Hosted> {
    machine: Arc<Machine>,
    /// `None` while the node is down.
    node: Mutex<Option<Node<M>>>,
}

/// The addresses are on loopback, so that not even a real connection could leave the machine.
fn address_of(node: usize) -> SocketAddr {
    let first = Ipv4Addr::new(127, 77, 0, 1).to_bits();
    SocketAddr::new(IpAddr::V4(Ipv4Addr::from_bits(first + node as u32)), PEER_PORT)
}

impl<M: Hosted> Cluster<M> {
    /// Starts a cluster of `nodes` nodes with default options, and waits until it has a leader.
    pub async fn start(nodes: usize) -> Cluster<M> {
        Cluster::start_with(nodes, |_| {}).await
    }

    /// Like [`Cluster::start`], and lets `configure` change the options of all nodes.
    pub async fn start_with(nodes: usize, configure: impl FnOnce(&mut Config)) -> Cluster<M> {
        let parse = |text: String| text.trim().parse().unwrap_or_else(|_| panic!("{SEED_VARIABLE} must be a number"));
        let seed = std::env::var(SEED_VARIABLE).map_or_else(|_| rand::random::<u32>().into(), parse);
        Cluster::start_seeded(nodes, seed, configure).await
    }

    /// Like [`Cluster::start_with`], with this `seed`.
    pub async fn start_seeded(nodes: usize, seed: u64, configure: impl FnOnce(&mut Config)) -> Cluster<M> {
        let mut config = Config::new("simulated", (0..nodes).map(|node| address_of(node).to_string()));
        configure(&mut config);
        let directory = tempfile::tempdir().expect("cannot create a temporary directory for the nodes");
        let network = Network::new(seed);
        let clients = Process::new(network.add_machine(CLIENT_ADDRESS, directory.path().join("clients")));
        let mut cluster = Cluster { config, seed, network, clients, members: Vec::new(), directory };
        for node in 0..nodes {
            cluster.add_machine();
            let config = cluster.config.clone();
            let data = cluster.member(node).machine.directory().to_owned();
            cluster.launch(node, async move { Node::start(&config, node, data).await }).await;
        }
        cluster.leader().await;
        cluster
    }

    /// Returns the handle through which to read and write at `node`. After a restart of the node,
    /// call this again.
    ///
    /// # Panics
    ///
    /// If the node is down.
    pub fn handle(&self, node: usize) -> Handle<M> {
        self.try_handle(node).unwrap_or_else(|| panic!("node {node} is down"))
    }

    /// Like [`Cluster::handle`], but returns `None` if the node is down.
    pub fn try_handle(&self, node: usize) -> Option<Handle<M>> {
        self.member(node).node.lock().as_ref().map(Node::handle)
    }

    /// Returns the number of nodes, including those that are down.
    pub fn node_count(&self) -> usize {
        self.members.len()
    }

    /// Returns the seed.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Starts a task that ends with the cluster. Such tasks run in an order that the seed
    /// determines. Those of `tokio::spawn` do not.
    pub fn spawn<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.clients.enter(|| host::spawn(task))
    }

    /// Waits until a node leads and is followed by a majority of the voters. Returns its number.
    /// Directly after a cut or a crash, this can still be the old leader.
    ///
    /// # Panics
    ///
    /// If there is no such node within a simulated minute.
    pub async fn leader(&self) -> usize {
        let elected = async {
            loop {
                match self.current_leader() {
                    Some(leader) => break leader,
                    None => sleep(LEADER_POLL_INTERVAL).await,
                }
            }
        };
        timeout(LEADER_TIMEOUT, elected).await.expect("the cluster has had no leader for a simulated minute")
    }

    /// Drops all traffic between the nodes `a` and `b`. As in a real network, the nodes notice
    /// that only by their timeouts.
    pub fn cut(&self, a: usize, b: usize) {
        self.cut_one_way(a, b);
        self.cut_one_way(b, a);
    }

    /// Drops what the node `from` sends to the node `to`.
    pub fn cut_one_way(&self, from: usize, to: usize) {
        self.network.set_cut(self.member(from).machine.address(), self.member(to).machine.address(), true);
    }

    /// Cuts the links between `node` and all other nodes. Its [`Handle`] can still be called.
    pub fn isolate(&self, node: usize) {
        (0..self.members.len()).filter(|other| *other != node).for_each(|other| self.cut(node, other));
    }

    /// Restores all links that were cut.
    pub fn heal(&self) {
        self.network.heal();
    }

    /// Sets the time that a message takes from one node to another. The default is 1 ms.
    pub fn set_latency(&self, latency: Duration) {
        self.network.set_default_link(Link { latency, ..Link::default() });
    }

    /// Lets no commit of `node` end for the time `lasts`. Returns at once.
    pub fn hang_disk(&self, node: usize, lasts: Duration) {
        let end = tokio::time::Instant::now() + lasts;
        self.member(node).machine.change_disk(|disk| disk.hangs_until = Some(end));
    }

    /// Kills `node`, as `kill -9` does: it finishes nothing, and keeps its files.
    pub async fn crash(&mut self, node: usize) {
        self.kill(node).await;
    }

    /// Stops `node` as [`Node::stop`] does. A leader first hands over its leadership.
    pub async fn stop(&mut self, node: usize) {
        self.shut_down(node).await;
    }

    /// Starts `node` again from its files. If it is running, crashes it first.
    pub async fn restart(&mut self, node: usize) {
        self.start_again(node).await;
    }

    /// Adds a member with [`Handle::add`], starts it, and returns its number. It votes once it has
    /// caught up.
    pub async fn add_node(&mut self) -> usize {
        let leader = self.handle(self.leader().await);
        let node = self.members.len();
        let ticket = leader.add(&address_of(node).to_string()).await;
        let ticket = ticket.unwrap_or_else(|error| panic!("node {node} was not added: {error}"));
        self.add_machine();
        let config = self.config.clone();
        let data = self.machine(node).directory().to_owned();
        self.launch(node, async move { Node::join(&config, ticket, data).await }).await;
        node
    }

    pub(crate) async fn kill(&self, node: usize) {
        let member = self.member(node);
        member.machine.kill();
        let killed = member.node.lock().take();
        drop(killed);
        member.machine.ended().await;
    }

    pub(crate) async fn shut_down(&self, node: usize) {
        let running = self.member(node).node.lock().take();
        if let Some(running) = running {
            let stopped = self.machine(node).spawn(running.stop()).await.expect("stopping a node should not panic");
            stopped.unwrap_or_else(|error| panic!("node {node} has failed: {error}"));
        }
        self.kill(node).await;
    }

    pub(crate) async fn start_again(&self, node: usize) {
        self.kill(node).await;
        let config = self.config.clone();
        let data = self.machine(node).directory().to_owned();
        self.launch(node, async move { Node::open(&config, data).await }).await;
    }

    pub(crate) fn current_leader(&self) -> Option<usize> {
        (0..self.members.len()).find(|node| self.leads_a_majority(*node))
    }

    pub(crate) fn machine(&self, node: usize) -> &Machine {
        &self.member(node).machine
    }

    fn member(&self, node: usize) -> &Member<M> {
        self.members.get(node).unwrap_or_else(|| panic!("the cluster has no node {node}"))
    }

    fn add_machine(&mut self) {
        let node = self.members.len();
        let machine = self.network.add_machine(address_of(node).ip(), self.directory.path().join(node.to_string()));
        self.members.push(Member { machine, node: Mutex::default() });
    }

    async fn launch(&self, node: usize, start: impl Future<Output = Result<Node<M>, StartError>> + Send + 'static) {
        let member = self.member(node);
        member.machine.boot();
        let started = member.machine.spawn(start).await.expect("starting a node should not panic");
        *member.node.lock() = Some(started.unwrap_or_else(|error| panic!("node {node} does not start: {error}")));
    }

    fn state_of(&self, node: usize) -> Option<NodeState> {
        Some(self.members.get(node)?.node.lock().as_ref()?.handle().health().borrow().state.clone())
    }

    fn leads_a_majority(&self, node: usize) -> bool {
        if self.state_of(node) != Some(NodeState::Leading) {
            return false;
        }
        let members = self.handle(node).members();
        let voters = Vec::from_iter(members.iter().filter(|it| it.is_voter).map(|it| it.number as usize));
        let follows = |voter: usize| voter == node || self.state_of(voter) == Some(NodeState::Following(node as u64));
        2 * voters.iter().filter(|voter| follows(**voter)).count() > voters.len()
    }
}

impl<M: Hosted> Drop for Cluster<M> {
    fn drop(&mut self) {
        // Kill the nodes, so that none writes to its directory while that is deleted.
        self.members.iter().for_each(|member| member.machine.kill());
        self.clients.kill();
        if std::thread::panicking() {
            eprintln!("the simulated cluster had the seed {0}: {SEED_VARIABLE}={0} repeats the run", self.seed);
        }
    }
}
