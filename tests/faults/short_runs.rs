//! Runs real nodes under load and injected faults for a short time. `cargo soak` does the same
//! for longer. Three faults that need a certain order of events have tests of their own.

use paxos_harness::background::until_idle;
use paxos_harness::faults::Settings;
use paxos_harness::faults::network::Network;
use paxos_harness::faults::nodes::Nodes;
use paxos_harness::faults::request::{Attempt, HttpRequest, Sender};
use paxos_harness::programs::program;
use paxos_harness::{programs, until};
use std::time::{Duration, Instant};

/// The timeout of a write that must reach the disk, also on a loaded machine.
const TIMEOUT_MS: u64 = 10_000;

/// LMDB overwrites its meta pages in place. Even such a write can fail for lack of space, on some
/// file systems or after a thin-provisioned volume has filled up. LMDB then refuses all further
/// work until it is reopened. The node must recover from this without a restart.
#[test]
fn a_node_recovers_without_a_restart_after_a_meta_page_write_runs_out_of_space() {
    let directory = tempfile::tempdir().unwrap();
    let network = Network::new(1, false, 1, None).unwrap();
    let node = &program("node");
    let mut nodes = Nodes::new(directory.path(), node, &network, &[], &["tcp"], None).unwrap();
    let sender = Sender::default();
    let store = network.http_addresses()[0];
    let put = |val: String| {
        let body = format!("{{\"val\": \"{val}\"}}");
        sender.send(store, HttpRequest::new("PUT", "/kvstore/k", &body), &[], TIMEOUT_MS)
    };
    nodes.start(0).unwrap();
    until_idle(&store.to_string());
    until("write", || matches!(put("a".into()), Attempt::Answer(200, _)).then_some(()));
    nodes.shim(0).meta_full().unwrap();
    // A value larger than the journal goes to LMDB.
    let unknown = put("b".repeat(1 << 20));
    assert!(matches!(unknown, Attempt::Answer(504, _)), "nobody can know whether the write is done: {unknown:?}");
    let read = until("read", || sender.get(store, "/kvstore/k", 500));
    until("LMDB to write the page again", || nodes.log_tail(0).contains("completing a commit").then_some(()));
    let value = read["val"].as_str().expect("a value");
    assert!(value == "a" || value.len() == 1 << 20, "{value:.9}");
    nodes.shim(0).full(false).unwrap();
    until("write", || matches!(put("c".repeat(1 << 20)), Attempt::Answer(200, _)).then_some(()));
    assert_eq!(nodes.reap_exited(), Ok(0), "{}", nodes.log_tail(0));
    // The disk has what the node says that it has.
    nodes.kill(0).unwrap();
    nodes.start(0).unwrap();
    let read = until("read", || sender.get(store, "/kvstore/k", 500));
    assert!(read["val"].as_str().expect("a value").starts_with('c'));
}

/// After a sync fails for lack of space, the content of the disk is unknown. The node must commit
/// nothing until a sync of the same files succeeds, and must then resume without a restart.
#[test]
fn a_node_recovers_without_a_restart_after_a_journal_sync_runs_out_of_space() {
    const NO_SPACE: u32 = 28;
    let directory = tempfile::tempdir().unwrap();
    let network = Network::new(1, false, 1, None).unwrap();
    let node = &program("node");
    let mut nodes = Nodes::new(directory.path(), node, &network, &[], &["tcp"], None).unwrap().with_default_journal();
    let sender = Sender::default();
    let store = network.http_addresses()[0];
    let put = |val: &str| {
        sender.send(store, HttpRequest::new("PUT", "/kvstore/k", &format!("{{\"val\": \"{val}\"}}")), &[], TIMEOUT_MS)
    };
    nodes.start(0).unwrap();
    until_idle(&store.to_string());
    until("write", || matches!(put("a"), Attempt::Answer(200, _)).then_some(()));
    nodes.shim(0).journal_syncs_fail(NO_SPACE).unwrap();
    for _ in 0..3 {
        assert!(!matches!(put("b"), Attempt::Answer(200, _)), "nothing can be committed");
    }
    nodes.shim(0).syncs_fail(false).unwrap();
    until("write", || matches!(put("c"), Attempt::Answer(200, _)).then_some(()));
    assert_eq!(nodes.reap_exited(), Ok(0), "{}", nodes.log_tail(0));
    nodes.kill(0).unwrap();
    nodes.start(0).unwrap();
    assert_eq!(until("read", || sender.get(store, "/kvstore/k", 500))["val"], "c");
}

/// If a sync fails for any reason other than lack of space, the node must stop. It must also refuse
/// to start while the journal can be read but not synced.
#[test]
fn a_node_whose_journal_cannot_be_synced_stops_and_does_not_start_until_it_can() {
    let error = 5;
    let words = "Input/output error";
    let at_start = "cannot use the data directory";
    let directory = tempfile::tempdir().unwrap();
    let network = Network::new(1, false, 1, None).unwrap();
    let node = &program("node");
    let mut nodes = Nodes::new(directory.path(), node, &network, &[], &["tcp"], None).unwrap().with_default_journal();
    let sender = Sender::default();
    let store = network.http_addresses()[0];
    let put = |val: &str| {
        sender.send(store, HttpRequest::new("PUT", "/kvstore/k", &format!("{{\"val\": \"{val}\"}}")), &[], TIMEOUT_MS)
    };
    nodes.start(0).unwrap();
    until_idle(&store.to_string());
    until("write", || matches!(put("a"), Attempt::Answer(200, _)).then_some(()));
    nodes.shim(0).journal_syncs_fail(error).unwrap();
    nodes.may_end(0, true);
    // The node is idle, so the first sync that fails is that of this write. Its process may end
    // before the answer leaves.
    let unknown = put("b");
    assert!(
        matches!(unknown, Attempt::Answer(504, _) | Attempt::Lost),
        "nobody can know whether the write is done: {unknown:?}"
    );
    until("end", || (nodes.reap_exited() == Ok(1)).then_some(()));
    let stopped = nodes.log_tail(0);
    assert!(["journal", words].iter().all(|word| stopped.contains(word)), "{stopped}");
    assert_eq!(stopped.matches("start the node again").count(), 1, "{stopped}");
    nodes.start(0).unwrap();
    until("end at the start", || (nodes.reap_exited() == Ok(1)).then_some(()));
    // The node refuses before it saves anything.
    let refused = nodes.log_tail(0);
    assert!(refused.contains(at_start) && !refused.contains("node replace"), "{refused}");
    nodes.shim(0).syncs_fail(false).unwrap();
    nodes.start(0).unwrap();
    let read = until("read", || sender.get(store, "/kvstore/k", 500));
    assert!(read["val"] == "a" || read["val"] == "b", "{read}");
}

/// TCP waits longer and longer between retransmissions, so after a long outage it is slow to notice
/// that the network is back. The nodes must not wait for that.
#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn the_cluster_serves_promptly_after_a_long_network_outage() {
    /// The length of the outage. TCP retransmits lost data after about 13 s, and next after 26 s.
    /// So a node that relied on TCP alone would resume long after the network is back.
    const GONE: Duration = Duration::from_secs(14);
    let directory = tempfile::tempdir().unwrap();
    let network = Network::new(3, true, 1, None);
    let Ok(Network::Namespaces(spaces)) = &network else {
        println!("SKIPPED: {}", network.err().unwrap_or_default());
        return;
    };
    let network = network.as_ref().expect("the network was made");
    let node = &program("node");
    let mut nodes = Nodes::new(directory.path(), node, network, &[], &["tcp"; 3], None).unwrap();
    let sender = Sender::default();
    let store = network.http_addresses()[0];
    let write = || {
        matches!(
            sender.send(store, HttpRequest::new("PUT", "/kvstore/k", "{\"val\": \"v\"}"), &[], 500),
            Attempt::Answer(200, _)
        )
    };
    (0..3).for_each(|node| nodes.start(node).unwrap());
    until("write", || write().then_some(()));
    spaces.switch(false).unwrap();
    until("outage", || (!write()).then_some(()));
    std::thread::park_timeout(GONE);
    spaces.switch(true).unwrap();
    #[allow(clippy::disallowed_methods, reason = "real nodes take real time")]
    let back = Instant::now();
    until("write", || write().then_some(()));
    assert!(back.elapsed() < Duration::from_secs(8), "{:?}", back.elapsed());
    println!("served again after {:?}", back.elapsed());
}

#[test]
#[allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "it times a real connection")]
fn a_slow_link_has_its_latency_and_its_bandwidth() {
    use std::io::{Read, Write};
    let slow = paxos_harness::faults::proxy::SlowLinks { round_trip_ms: 400, mbit: 8 };
    let network = Network::new(2, false, 1, Some(slow)).unwrap();
    let listener = std::net::TcpListener::bind(network.rpc(1)).unwrap();
    let began = Instant::now();
    let link = network.routes(0)[0].link;
    std::thread::spawn(move || std::net::TcpStream::connect(link).unwrap().write_all(&vec![0; 300_000]));
    assert_eq!(listener.accept().unwrap().0.read_to_end(&mut Vec::new()).unwrap(), 300_000);
    assert!(began.elapsed().as_millis() >= 200 + 300, "{:?}", began.elapsed());
}

fn settings(seconds: u64, members: bool) -> Settings {
    Settings {
        seed: 1,
        seconds,
        nodes: 3,
        clients: 6,
        node: program("node"),
        logcat: program("logcat"),
        check: Some(programs::check()),
        namespaces: false,
        slow: None,
        members,
        only: String::new(),
        prints_steps: false,
    }
}

/// Three nodes have faults for twenty seconds.
#[test]
fn three_nodes_with_faults_keep_every_guarantee() {
    let report = paxos_harness::faults::run(&settings(20, false)).expect("the run can be completed");
    println!("{report}");
    assert!(report.failures().is_empty(), "{report}\nagain: cargo soak --seconds 20 --seed 1 --clients 6");
    assert!(report.operations() > 1000 && report.kinds() > 5, "{report}");
}

#[test]
#[ignore = "a load test: `.ci/run slow`"]
fn nodes_with_faults_and_role_changes_keep_every_guarantee() {
    let report = paxos_harness::faults::run(&settings(15, true)).expect("the run can be completed");
    println!("{report}");
    let again = "cargo soak --seconds 15 --seed 1 --clients 6 --members";
    assert!(report.failures().is_empty(), "{report}\nagain: {again}");
}
