//! Helpers that run real nodes in the test's process.

use super::machine::{Shapes, put};
use crate::{Config, Handle, Health, Node};
use paxos_harness::launcher::Launcher;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::timeout;

/// Awaits `future`, and panics if that takes too long.
pub(super) async fn within_timeout<T>(future: impl Future<Output = T>) -> T {
    timeout(Duration::from_secs(90), future).await.expect("timed out")
}

pub(super) async fn until_health(node: &Handle<Shapes>, condition: impl FnMut(&Health) -> bool) -> Health {
    within_timeout(node.health().wait_for(condition)).await.unwrap().clone()
}

pub(super) async fn until_voters(node: &Handle<Shapes>, voters: &[u64]) {
    let mut states = node.states();
    while !node
        .members()
        .iter()
        .map(|member| (member.number, member.is_voter))
        .eq(voters.iter().map(|number| (*number, true)))
    {
        within_timeout(states.changed()).await.unwrap();
    }
}

pub(super) async fn write(node: &Node<Shapes>, keys: Range<u64>) {
    for key in keys {
        node.write(put(key)).await.unwrap();
    }
}

/// The configuration, addresses and directories of a test cluster.
pub(super) struct TestCluster {
    pub(super) config: Config,
    /// The addresses in `config`, followed by spare addresses for members that a test adds.
    pub(super) addresses: Vec<String>,
    data: tempfile::TempDir,
    _ports: Launcher,
}

impl TestCluster {
    pub(super) fn new(nodes: usize) -> TestCluster {
        let data = tempfile::tempdir().unwrap();
        let mut _ports = Launcher::new(data.path());
        let addresses = Vec::from_iter((0..3).map(|_| _ports.address()));
        let mut config = Config::new("test", &addresses[..nodes]);
        let options = &mut config.options;
        options.snapshot_every = 8;
        options.tail = 0;
        options.request_timeout_ms = 60_000;
        TestCluster { config, addresses, data, _ports }
    }

    pub(super) fn path(&self, name: impl ToString) -> PathBuf {
        self.data.path().join(name.to_string())
    }

    pub(super) async fn open(&self, name: impl ToString) -> Node<Shapes> {
        Node::open(&self.config, self.path(name)).await.unwrap()
    }

    /// Starts all nodes, and waits until the log has registered each node's disk ID.
    pub(super) async fn start<const N: usize>(&self) -> [Node<Shapes>; N] {
        let mut nodes = Vec::new();
        for number in 0..N {
            nodes.push(Node::start(&self.config, number, self.path(number)).await.unwrap());
        }
        for mut common in nodes.iter().map(|node| node.handle().node.common()) {
            within_timeout(common.wait_for(|it| it.settings.as_ref().is_some_and(|it| it.registered.len() == N)))
                .await
                .unwrap();
        }
        nodes.try_into().ok().unwrap()
    }
}
