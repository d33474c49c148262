//! Test helpers: a local cluster that receives hostile input, functions that send such input to its
//! ports, and assertions on its metrics and logs.

use paxos_harness::{Cluster, WAIT_TIMEOUT, raw, until};
use paxos_runtime::storage::identity::StoreId;
use paxos_runtime::transport::Rejection;
use paxos_runtime::transport::codec::{self, HEADER, HandshakeHeader, PROTOCOL, Seal};
use serde_json::Value;
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream, UdpSocket};
use std::time::Instant;

/// The minimum interval between two log lines of a node about input that it dropped for the same
/// reason.
const QUIET_SECONDS: u64 = 10;

/// Three nodes, and the addresses that an attacker needs.
pub(crate) struct AttackedCluster {
    pub(crate) cluster: Cluster,
    /// Where each node listens for its peers.
    pub(crate) rpc: Vec<SocketAddr>,
    begun: Instant,
}

impl AttackedCluster {
    /// Configures three nodes, and starts those in `started`.
    pub(crate) fn new(started: &[usize], fields: &[(&str, Value)]) -> AttackedCluster {
        let mut cluster = Cluster::new(3, fields);
        let text = std::fs::read_to_string(&cluster.config).expect("a configuration");
        let config: Value = serde_json::from_str(&text).expect("JSON");
        let address = |node: &Value| node["rpc"].as_str().and_then(|rpc| rpc.parse().ok()).expect("an address");
        let rpc = config["nodes"].as_array().expect("nodes").iter().map(address).collect();
        started.iter().for_each(|node| cluster.init(*node));
        started.iter().for_each(|node| cluster.start(*node));
        AttackedCluster { cluster, rpc, begun: Instant::now() }
    }

    /// Starts three nodes, and waits until they have a leader and each has received data from a
    /// peer. Returns the cluster and the leader's node number.
    pub(crate) fn start_serving(fields: &[(&str, Value)]) -> (AttackedCluster, usize) {
        let attacked = AttackedCluster::new(&[0, 1, 2], fields);
        attacked.assert_serves("begin");
        let leader = attacked.cluster.leader(0);
        until("all to be in contact", || {
            (0..3).all(|node| attacked.metric(node, "paxos_peer_received_bytes_total") > 0).then_some(())
        });
        (attacked, leader)
    }

    /// Starts nodes 0 and 1, so that the test can play node 2. Returns the cluster, its leader, and
    /// the handshake of node 2 to it.
    pub(crate) fn start_with_played_peer(fields: &[(&str, Value)]) -> (AttackedCluster, usize, HandshakeHeader) {
        let attacked = AttackedCluster::new(&[0, 1], fields);
        attacked.assert_serves("begin");
        let leader = attacked.cluster.leader(0);
        (attacked, leader, hello(2, leader as u64, 7))
    }

    /// Returns the handshake message from node `from` to node `to`, with the real disk ID of
    /// `from`.
    pub(crate) fn hello(&self, from: usize, to: usize) -> HandshakeHeader {
        let status = until("the store's number", || self.cluster.status(from));
        let store = status["store"].as_str().and_then(|store| u128::from_str_radix(store, 16).ok());
        hello(from as u64, to as u64, store.expect("a number"))
    }

    /// Returns the value of one sample of a node's metrics, or 0 if the node has no such sample.
    pub(crate) fn metric(&self, node: usize, name: &str) -> u64 {
        let text = until("metrics", || self.cluster.ask(node, "GET", "/metrics", None)).body;
        let text = text.as_str().expect("text");
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse::<f64>().ok());
        value.unwrap_or(0.0) as u64
    }

    /// Returns how many messages and connections a node has dropped for `reason`.
    pub(crate) fn dropped_count(&self, node: usize, reason: &str) -> u64 {
        self.metric(node, &format!("paxos_dropped_total{{reason=\"{reason}\"}}"))
    }

    /// Waits until a node has dropped `count` messages or connections for `reason`.
    pub(crate) fn until_dropped(&self, node: usize, reason: &str, count: u64) {
        until(&format!("{count} dropped for {reason:?}"), || (self.dropped_count(node, reason) >= count).then_some(()));
    }

    fn log(&self, node: usize) -> String {
        std::fs::read_to_string(self.cluster.log(node)).expect("a log")
    }

    /// Returns how many lines of a node's log contain `words`.
    fn lines(&self, node: usize, words: &str) -> u64 {
        self.log(node).lines().filter(|line| line.contains(words)).count() as u64
    }

    /// Asserts that `node` has logged dropping input for `reason`: at least once, and at most once
    /// per `QUIET_SECONDS`.
    pub(crate) fn assert_drop_logged_once(&self, node: usize, reason: &str) {
        self.assert_logged_once(node, &format!("reason=\"{reason}\""));
    }

    /// Asserts that `node` has logged `words`: at least once, and at most once per `QUIET_SECONDS`.
    pub(crate) fn assert_logged_once(&self, node: usize, words: &str) {
        // A thread of its own writes the log, so a line may follow its counter.
        let lines = until(words, || Some(self.lines(node, words)).filter(|lines| *lines > 0));
        let most = 1 + self.begun.elapsed().as_secs() / QUIET_SECONDS;
        assert!(lines <= most, "{words} was logged {lines} times:\n{}", self.log(node));
    }

    /// Returns how many files and sockets a node has open.
    pub(crate) fn open_files(&self, node: usize) -> usize {
        std::fs::read_dir(format!("/proc/{}/fd", self.cluster.pid(node))).expect("the program runs").count()
    }

    /// Asserts that each running node can write and read.
    pub(crate) fn assert_serves(&self, val: &str) {
        for node in (0..3).filter(|node| self.cluster.is_running(*node)) {
            let key = format!("served{node}");
            until("a write", || self.cluster.put(node, &key, val, None).filter(|answer| answer.status == 200));
            let entry = until("a read", || self.cluster.get(node, &key).filter(|answer| answer.status == 200));
            assert_eq!(entry.body["val"], val);
        }
    }

    /// Asserts that all running nodes still serve, stop when asked, never used more than `mib_max`
    /// MiB of memory, never panicked, and logged little.
    pub(crate) fn assert_serves_and_stops_cleanly(mut self, mib_max: u64) {
        self.assert_serves("end");
        self.assert_stops_cleanly(mib_max);
    }

    /// Like [`AttackedCluster::assert_serves_and_stops_cleanly`],
    /// but does not assert that the nodes still serve. A hostile peer can keep a node from serving
    /// with messages that the node has to accept.
    pub(crate) fn assert_stops_cleanly(&mut self, mib_max: u64) {
        for node in (0..3).filter(|node| self.cluster.is_running(*node)).collect::<Vec<_>>() {
            let kib = self.cluster.memory_kib(node, "VmHWM");
            assert!(kib < mib_max << 10, "node {node} had {} MiB of memory", kib >> 10);
            assert!(self.cluster.terminate(node).success(), "node {node} stops as it is asked to");
            let log = self.log(node);
            assert!(!log.contains("panicked"), "node {node} panicked:\n{log}");
            assert!(log.lines().count() < 60, "node {node} says too much:\n{log}");
        }
    }
}

pub(crate) fn hello(from: u64, to: u64, store: u128) -> HandshakeHeader {
    HandshakeHeader { protocol: PROTOCOL, cluster: "paxos".into(), nodes: 3, from, to, store: StoreId(store) }
}

pub(crate) fn connect(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).expect("the node listens");
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a read timeout can be set");
    stream.set_nodelay(true).expect("the option can be set");
    stream
}

pub(crate) fn framed(seal: Seal, body: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::frame(&mut bytes, seal, body);
    bytes
}

pub(crate) fn handshake_frame(hello: &HandshakeHeader) -> Vec<u8> {
    framed(Seal::NONE, &paxos_harness::peer::handshake(hello))
}

pub(crate) fn datagram(hello: &HandshakeHeader, message: &[u8]) -> Vec<u8> {
    framed(Seal::NONE, &[postcard::to_vec(hello).expect("the value can be encoded").as_slice(), message].concat())
}

pub(crate) fn socket() -> UdpSocket {
    UdpSocket::bind("127.0.0.1:0").expect("a port")
}

/// Opens a connection and sends `hello` as the handshake. Also returns the node's answer.
pub(crate) fn send_handshake(
    address: SocketAddr,
    hello: &HandshakeHeader,
) -> (TcpStream, Result<HandshakeHeader, Rejection>) {
    let mut stream = connect(address);
    stream.write_all(&handshake_frame(hello)).expect("the connection takes all bytes");
    let answer = postcard::from_bytes(&read_frame(&mut stream, Seal::NONE)).expect("an answer");
    (stream, answer)
}

/// Reads one frame, and returns its body.
pub(crate) fn read_frame(stream: &mut TcpStream, seal: Seal) -> Vec<u8> {
    let mut head = [0; HEADER];
    stream.read_exact(&mut head).expect("a frame");
    let (length, _) = codec::header(seal, head).expect("the length is as it was");
    let mut body = vec![0; length];
    stream.read_exact(&mut body).expect("a frame");
    body
}

/// Sends `bytes`, closes the sending direction, and waits until the node closes the connection.
pub(crate) fn send_and_await_close(mut stream: TcpStream, bytes: &[u8]) {
    // The node may close the connection before it has read everything.
    let _ = stream.write_all(bytes);
    let _ = stream.shutdown(Shutdown::Write);
    assert!(is_closed_by_node(&mut stream), "the connection is not given up");
}

/// Returns whether the other side closes the connection before the read timeout of `stream`.
pub(crate) fn is_closed_by_node(stream: &mut TcpStream) -> bool {
    let mut rest = [0; 4096];
    loop {
        match stream.read(&mut rest) {
            Ok(0) => return true,
            Ok(_) => {}
            Err(error) => return matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe),
        }
    }
}

/// Returns whether a node answers a request that does not need the other nodes.
pub(crate) fn is_alive(store: &str) -> bool {
    let request = b"GET /healthz HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    raw(store, request).is_some_and(|answer| answer.status == 200)
}
