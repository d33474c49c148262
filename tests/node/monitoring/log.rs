//! Tests a node's log, its handling of signals, and its notifications to a service manager.

#![allow(clippy::disallowed_methods, reason = "real nodes take real time")]

use paxos_harness::programs::program;
use paxos_harness::{Cluster, request, send_signal, text, until};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{PipeReader, PipeWriter, Read, Write, pipe};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

/// How much a pipe holds on Linux.
const PIPE_BYTES: usize = 64 << 10;

/// A node that logs at level info to a file. It is killed when this is dropped.
struct LoggingNode {
    child: Child,
    log: PathBuf,
}

impl LoggingNode {
    fn start(cluster: &Cluster, node: usize, variables: &[(&str, &str)]) -> LoggingNode {
        let log = cluster.log(node);
        let file = File::options().create(true).append(true).open(&log).expect("a log file");
        let mut command = Command::new(program("node"));
        command.args(["--log-json", "config.json", &node.to_string()]).current_dir(cluster.directory.path());
        command.env_remove("RUST_LOG").envs(variables.iter().copied()).stdout(Stdio::null()).stderr(file);
        LoggingNode { child: command.spawn().expect("the program runs"), log }
    }

    /// Waits for a line whose message has all of these words, and returns its fields.
    fn until_logged(&self, words: &[&str]) -> Value {
        until(&format!("a line with {words:?} in {}", self.log.display()), || {
            let log = std::fs::read_to_string(&self.log).expect("text");
            let mut lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            let has_words = |line: &Value| {
                line["fields"]["message"].as_str().map(|message| words.iter().all(|word| message.contains(word)))
            };
            lines.find(|line| has_words(line) == Some(true)).map(|line| line["fields"].clone())
        })
    }

    fn wait_for_exit(&mut self) -> ExitStatus {
        until("the end of the node", || self.child.try_wait().expect("a child can be awaited"))
    }
}

impl Drop for LoggingNode {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns a pipe that is full, so that a write to it blocks.
fn full_pipe() -> (PipeReader, PipeWriter) {
    let (reader, mut writer) = pipe().expect("a pipe");
    writer.write_all(&[b'x'; PIPE_BYTES]).expect("the pipe is empty");
    (reader, writer)
}

#[test]
fn a_node_serves_and_exits_while_nobody_reads_its_output() {
    let cluster = Cluster::new(1, &[]);
    let (_reader, log) = full_pipe();
    let (_other_reader, printed) = full_pipe();
    let mut command = Command::new(program("node"));
    command.args(["--log-level=debug", "config.json", "0"]).current_dir(cluster.directory.path());
    let child = command.env_remove("RUST_LOG").stdout(printed).stderr(log).spawn().expect("the program runs");
    let mut node = LoggingNode { child, log: PathBuf::new() };
    until("a write", || cluster.put(0, "k", "v", None).filter(|answer| answer.status == 200));
    send_signal(&node.child, "TERM");
    assert!(node.wait_for_exit().success());
}

#[test]
fn a_node_that_cannot_start_says_why_in_one_line_to_a_late_reader() {
    let (mut reader, writer) = full_pipe();
    let mut command = Command::new(program("node"));
    command.args(["--log-level=error", "no\nfile", "0"]).env_remove("RUST_LOG").stderr(writer);
    let mut child = command.spawn().expect("the program runs");
    drop(command);
    let mut output = Vec::new();
    reader.read_to_end(&mut output).expect("the pipe can be read");
    let output = text(&output[PIPE_BYTES..]);
    assert!(output.starts_with("node: ") && output.contains("no\\nfile") && output.lines().count() == 1, "{output}");
    assert_eq!(child.wait().expect("it ends").code(), Some(1));
}

/// The leader is killed, then another node, and then one of them returns.
#[test]
fn the_log_reports_who_leads_and_who_is_missing() {
    let cluster = Cluster::new(3, &[]);
    // Nodes that bootstrap by themselves listen first, for most of the time until "no quorum".
    (0..3).for_each(|node| cluster.init(node));
    let mut nodes: Vec<Option<LoggingNode>> =
        (0..3).map(|node| Some(LoggingNode::start(&cluster, node, &[]))).collect();
    // The leader that a node follows, once it is another one than before.
    let leader = |node: usize, before: Option<usize>| {
        until("a leader", || {
            let leader = cluster.status(node)?["leader"].as_u64()? as usize;
            (Some(leader) != before).then_some(leader)
        })
    };
    let first = leader(0, None);
    for node in nodes.iter().flatten() {
        node.until_logged(&["leader", &format!("node {first} "), "leads"]);
    }
    nodes[first] = None;
    let rest = [(first + 1) % 3, (first + 2) % 3];
    let second = leader(rest[0], Some(first));
    for node in rest {
        let node = nodes[node].as_ref().expect("it runs");
        node.until_logged(&["leader lost", &format!("node {first} ")]);
        assert_eq!(node.until_logged(&["leader elected", &format!("node {second} ")])["leader"], second);
    }
    let leads = nodes[second].as_ref().expect("it runs");
    assert_eq!(leads.until_logged(&["is silent"])["peer"], first);
    let third = rest.into_iter().find(|node| *node != second).expect("two nodes are left");
    nodes[third] = None;
    let led = nodes[second].as_ref().expect("it runs");
    led.until_logged(&["quorum lost"]);
    nodes[first] = Some(LoggingNode::start(&cluster, first, &[]));
    let led = nodes[second].as_ref().expect("it runs");
    led.until_logged(&["quorum regained"]);
    led.until_logged(&[&format!("node {first} is back")]);
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the second request to stop must end it at once")]
fn sighup_is_harmless_and_a_second_sigterm_exits_at_once() {
    // Without a majority a write stays open, and the node waits for it when it stops.
    let cluster = Cluster::new(3, &[]);
    let mut node = LoggingNode::start(&cluster, 0, &[]);
    until("the node to serve", || cluster.status(0));
    for signal in ["HUP", "USR1"] {
        send_signal(&node.child, signal);
        node.until_logged(&[signal, "does nothing"]);
    }
    let url = format!("http://{}/kvstore/k?timeout_ms=20000", cluster.http_addresses[0]);
    let client = thread::spawn(move || request(&url, "PUT", Some(json!({"val": "v"}))));
    until("the write", || (cluster.status(0)?["sizes"]["requests"] == 1).then_some(()));
    let begin = Instant::now();
    send_signal(&node.child, "TERM");
    node.until_logged(&["stopping"]);
    let status = until("the end of the node", || {
        send_signal(&node.child, "TERM");
        node.child.try_wait().expect("a child can be awaited")
    });
    assert_eq!(status.code(), Some(1));
    assert!(begin.elapsed() < Duration::from_secs(4), "it ended after {:?}", begin.elapsed());
    let log = std::fs::read_to_string(&node.log).expect("text");
    assert!(log.lines().any(|line| line.starts_with("node: ended at once")), "{log}");
    client.join().expect("the client got an error or none");
}

#[test]
fn a_service_manager_learns_when_the_node_serves_and_when_it_stops() {
    let cluster = Cluster::new(1, &[]);
    let path = cluster.directory.path().join("notify");
    let name = format!("paxos-test-{}", std::process::id());
    let abstract_address = SocketAddr::from_abstract_name(&name).expect("a name");
    for (socket, variable) in [
        (UnixDatagram::bind(&path), path.to_str().expect("text").to_owned()),
        (UnixDatagram::bind_addr(&abstract_address), format!("@{name}")),
    ] {
        let socket = socket.expect("a socket");
        socket.set_read_timeout(Some(Duration::from_secs(60))).expect("a time limit");
        let next_notification = || {
            let mut message = [0; 256];
            let length = socket.recv(&mut message).expect("a message");
            text(&message[..length])
        };
        let mut node = LoggingNode::start(&cluster, 0, &[("NOTIFY_SOCKET", &variable)]);
        let mut messages: Vec<String> = Vec::new();
        while !messages.iter().any(|message| message.contains("it leads")) {
            messages.push(next_notification());
        }
        assert!(messages.iter().any(|message| message == "READY=1"), "{messages:?}");
        send_signal(&node.child, "TERM");
        while next_notification() != "STOPPING=1" {}
        assert!(node.wait_for_exit().success());
    }
}
