//! Tests feature levels, cluster-wide settings, and the handover of the leadership.

mod archived_states;
pub(crate) mod level_2;
pub(crate) mod level_3;
pub(crate) mod level_5;
pub(crate) mod released;

use paxos_consensus::replica::message::{Act, Entry, Operation};
use paxos_harness::background::until_registered;
use paxos_harness::load::Load;
use paxos_harness::{Answer, Cluster, kv, text, until};
use paxos_runtime::storage::Store;
use paxos_runtime::storage::disk::DiskStore;
use paxos_store::{Command, Mvcc, Request};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(crate) fn until_ready(cluster: &Cluster, node: usize) {
    until("a node to be ready", || cluster.ask(node, "GET", "/readyz", None).filter(|answer| answer.status == 200));
}

/// Starts three nodes, and waits until they are ready and registered. They are at the highest
/// feature level, unless `fields` sets another.
pub(crate) fn start_registered_cluster(fields: &[(&str, Value)]) -> Cluster {
    let cluster = Cluster::started(3, fields);
    until_registered(&cluster);
    cluster
}

fn config(cluster: &Cluster, node: usize) -> Value {
    let answer = until("the settings", || cluster.ask(node, "GET", "/config", None).filter(|it| it.status == 200));
    answer.body
}

#[test]
fn settings_are_changed_for_all_nodes() {
    let mut cluster = Cluster::started(3, &[("window", json!(8))]);
    (0..3).for_each(|node| until_ready(&cluster, node));
    let change = || cluster.ask(2, "PUT", "/config", Some(json!({"window": 16, "snapshot_every": 32})));
    let (status, output, why) = kv(&cluster.http_addresses, &["upgrade", "finish"]);
    assert_eq!((status, output.trim()), (0, r#"{"level":5}"#), "{why}");
    until_registered(&cluster);
    assert_eq!(change().expect("an answer").status, 200);
    for node in 0..3 {
        let config = config(&cluster, node);
        assert_eq!((config["level"].as_u64(), config["settings"]["window"].as_u64()), (Some(5), Some(16)), "{config}");
        assert_eq!(config["differs_in_file"], json!({"window": 8, "snapshot_every": 256}));
    }
    for (wrong, why) in [(json!({"window": 99}), "between 1 and 32"), (json!({"pipeline": 1}), "there is no setting")] {
        let refused = cluster.ask(0, "PUT", "/config", Some(wrong)).expect("an answer");
        assert!(
            refused.status == 400 && refused.body["error"].as_str().is_some_and(|text| text.contains(why)),
            "{refused:?}"
        );
    }

    // The changed settings override the configuration file, even after all nodes restart. They are
    // also stored in snapshots, so write enough keys to trigger a snapshot.
    (0..40).for_each(|number| drop(cluster.put(0, &format!("k{number}"), "v", None)));
    for node in 0..3 {
        assert!(cluster.terminate(node).success());
        cluster.start(node);
        until_ready(&cluster, node);
    }
    assert_eq!(config(&cluster, 1)["settings"]["window"], 16);
    let status = cluster.status(1).expect("an answer");
    assert!(
        status["snapshot"].as_u64() > Some(0) && status["level"] == json!({"present": 5, "supported": 5}),
        "{status}"
    );
    let (status, output, _) = kv(&cluster.http_addresses, &["config", "set", "replies-max=2048"]);
    assert!(status == 0 && output.contains(r#""replies_max":2048"#), "{output}");
    let log = || std::fs::read_to_string(cluster.log(0)).expect("a log");
    until("the warning", || log().find("the configuration file has other settings than the cluster"));
}

/// Runs `change` under load, and returns the longest time in which node `other` acknowledged no
/// write.
#[allow(clippy::disallowed_methods, reason = "how long clients wait is what is tested")]
fn longest_pause(cluster: &Cluster, other: usize, name: &str, change: impl FnOnce()) -> Duration {
    let load = Load::new(name);
    let begin = Instant::now();
    let mut change = Some(change);
    let mut longest = Duration::ZERO;
    cluster.put(other, "warm", "up", None);
    std::thread::scope(|scope| {
        load.begin(scope, cluster, 1);
        let mut last = Instant::now();
        while begin.elapsed() < Duration::from_secs(1) || change.is_some() {
            if begin.elapsed() > Duration::from_millis(300) {
                change.take().into_iter().for_each(|change| change());
            }
            if cluster.put(other, "k", "v", None).is_some_and(|answer| answer.status == 200) {
                longest = longest.max(last.elapsed());
                last = Instant::now();
            }
        }
        // A pause that has not ended counts, too.
        longest = longest.max(last.elapsed());
        load.end();
    });
    longest
}

/// Without a hand-over the others would wait for their election timeout, in every round. A loaded
/// machine can cause such a pause in a single round, so the median counts.
#[test]
fn a_leader_that_stops_or_is_moved_hands_over() {
    const TIMEOUT: Duration = Duration::from_millis(1500);
    let mut cluster = start_registered_cluster(&[("election_timeout_ms", json!([1500, 3000]))]);
    let mut pauses = [Vec::new(), Vec::new()];
    for round in 0..3 {
        let leader = until("a leader", || {
            let leader = cluster.status(0)?["leader"].as_u64()? as usize;
            (cluster.status(leader)?["role"] == "leader").then_some(leader)
        });
        let other = (leader + 1) % 3;
        let stopped = longest_pause(&cluster, other, &format!("stopped-{round}"), || cluster.signal(leader, "TERM"));
        cluster.reap(leader);
        cluster.start(leader);
        until_ready(&cluster, leader);
        let moved = longest_pause(&cluster, other, &format!("moved-{round}"), || {
            let leader = cluster.leader(other);
            assert_eq!(cluster.ask(leader, "POST", "/leader", None).expect("an answer").status, 200);
        });
        println!(
            "round {round}: the longest pause between two answers, when stopped and when moved: {stopped:?} {moved:?}"
        );
        pauses[0].push(stopped);
        pauses[1].push(moved);
    }
    pauses.iter_mut().for_each(|rounds| rounds.sort());
    assert!(pauses.iter().all(|rounds| rounds[1] < TIMEOUT), "when stopped and when moved: {pauses:?}");
}

/// Alters a value in the log of a stopped node, as a fault of its memory or disk may.
fn alter(cluster: &Cluster, node: usize, key: &str, val: &str) {
    let mut store =
        DiskStore::<Mvcc>::open(&cluster.data(node), "paxos", node as u64, 64 << 30).expect("the store opens");
    let mut value = store.load().expect("it is whole").expect("it was used");
    let decided = value.decided;
    let log = &mut Arc::make_mut(&mut value).log;
    let mut altered = 0;
    for (slot, entry) in log.clone() {
        let mut operations = entry.operations().to_vec();
        for operation in &mut operations {
            if let Operation::InSession { act: Act::Apply(Command::Call(call)), .. } = operation
                && let Request::Write(write) = &mut Arc::make_mut(call).request
                && *write.key == *key.as_bytes()
            {
                assert!(slot < decided, "the write in slot {slot} is stored as decided");
                write.value = val.into();
                altered += 1;
            }
        }
        if !operations.is_empty() {
            log.insert(slot, Entry::Batch(operations.into()));
        }
    }
    assert_eq!(altered, 1);
    store.commit(&value).expect("there is room");
}

#[test]
fn a_node_whose_state_has_diverged_stops_permanently_and_is_replaced() {
    let mut cluster = start_registered_cluster(&[("snapshot_every", json!(64))]);
    assert_eq!(cluster.put(0, "k", "right", None).expect("an answer").status, 200);
    until("node 2 to have the value", || {
        let answer = cluster.ask(2, "GET", "/kvstore/k?consistency=local", None)?;
        (answer.body["val"] == "right").then_some(())
    });
    // With later votes, node 2 saves that the write is decided. A mere vote could be overwritten.
    for _ in 0..3 {
        until("a write", || cluster.put(2, "other", "v", None).filter(|answer| answer.status == 200));
    }
    assert!(cluster.terminate(2).success());
    alter(&cluster, 2, "k", "wrong");
    cluster.start(2);
    until_ready(&cluster, 2);
    (0..80).for_each(|number| drop(cluster.put(0, &format!("n{number}"), "v", None)));
    assert_eq!(cluster.reap(2).code(), Some(1));
    let log = std::fs::read(cluster.log(2)).expect("a log");
    assert!(text(&log).contains("is not that of a majority"), "{}", text(&log));
    let again = cluster.command(2).output().expect("the node is built");
    let why = text(&again.stderr);
    assert!(again.status.code() == Some(1) && why.contains("this node stopped before"), "{why}");

    // Follow the manual: run `node replace` for the new disk at each of the other nodes in turn.
    std::fs::remove_dir_all(cluster.data(2)).expect("the data are ours");
    for node in 0..2 {
        assert!(cluster.terminate(node).success());
        let replaced = cluster.node(&["--log-level=error", "replace", "config.json", &node.to_string(), "2"]);
        assert!(replaced.status.success(), "{}", text(&replaced.stderr));
        cluster.start(node);
        until_ready(&cluster, node);
    }
    cluster.start(2);
    until_ready(&cluster, 2);
    assert_eq!(cluster.ask(2, "GET", "/kvstore/k?consistency=local", None).expect("an answer").body["val"], "right");
}

#[test]
fn an_operator_moves_the_leader() {
    let cluster = start_registered_cluster(&[]);
    for node in [2, 0, 1] {
        let (status, output, why) = kv(&cluster.http_addresses, &["leader", "move", &node.to_string()]);
        assert_eq!((status, output.trim()), (0, format!(r#"{{"leader":{node}}}"#).as_str()), "{why}");
        assert_eq!(cluster.put(0, "k", "v", None).expect("an answer").status, 200);
    }
    let Answer { status, body } = cluster.ask(0, "POST", "/leader?node=3", None).expect("an answer");
    assert_eq!((status, body["code"].as_str()), (400, Some("bad_parameter")));
    let (status, output, _) = kv(&cluster.http_addresses, &["upgrade", "status"]);
    assert!(status == 0 && output.lines().count() == 4, "{output}");
}

#[test]
fn upgrade_status_lists_nodes_that_do_not_answer() {
    let nobody = Cluster::new(3, &[]);
    let (status, output, why) = kv(&nobody.http_addresses, &["upgrade", "status"]);
    assert!(
        status == 1 && output.lines().count() == 4 && why.contains("3 of 3 nodes do not report their status"),
        "{output}{why}"
    );
}

/// Gives the stopped node 0 of a cluster of one the state of a release with feature level 2, after
/// `requests`.
pub(crate) fn store_at_level_2(cluster: &Cluster, requests: impl IntoIterator<Item = Request>) {
    use paxos_consensus::machine::StateMachine;
    use paxos_consensus::replica::{Replica, configuration::Configuration};
    use paxos_store::{Call, Caller};
    let mut store = DiskStore::<Mvcc>::open(&cluster.data(0), "paxos", 0, 64 << 30).expect("the store opens");
    let stored = store.load().expect("it is whole").expect("it was used");
    let replica = Replica::<Mvcc>::new(Configuration::of_voters(1), Default::default());
    let mut old = replica.treat_votes_as_decided(0.into(), stored);
    Arc::make_mut(old.snapshot.settings.as_mut().expect("a cluster")).level = 2;
    old.snapshot.machine = Mvcc::default();
    old.snapshot.machine.raise_level(2);
    for request in requests {
        old.snapshot
            .machine
            .apply(&Call { caller: Caller::default(), attempt: 0, idempotency_key: None, request }.into());
    }
    store.commit(&Arc::new(old)).expect("there is space");
}
