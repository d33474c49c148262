//! Nodes that take snapshots often, so that their logs stay short. A node that was down catches up
//! by receiving a snapshot. This must work even if the receiver or the sender is killed during the
//! transfer, and even if clients meanwhile write more log entries than the other nodes retain for a
//! lagging peer.

#![allow(clippy::disallowed_methods, reason = "how long it takes is a part of what is promised")]

use paxos_harness::programs::{kv, program};
use paxos_harness::{Cluster, until};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::Range;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

const SNAPSHOT_EVERY: u64 = 16;
const TAIL: u64 = 8;
/// The maximum length of a log, in slots. It is the sum of the slots decided since the last
/// snapshot, the tail kept from before the snapshot, and the undecided slots in which a node may
/// vote (the horizon).
const LOG_MAX: u64 = SNAPSHOT_EVERY + TAIL + 64;
const CLIENTS: usize = 8;
const KEYS: usize = 16;
/// How long a node may take to catch up, and how long a cluster may be without writes.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// For each key, the last value that was acknowledged.
type LastValues = BTreeMap<String, String>;

fn number(status: &Value, pointer: &str) -> u64 {
    status.pointer(pointer).and_then(Value::as_u64).unwrap_or_else(|| panic!("no {pointer} in {status}"))
}

fn status(cluster: &Cluster, node: usize, pointer: &str) -> u64 {
    number(&until("a status", || cluster.status(node)), pointer)
}

/// Writes a key at node 0 or 1, and repeats that until it is acknowledged.
fn write(cluster: &Cluster, first: usize, key: &str, val: &str) {
    let mut node = first;
    until("a write", || {
        node += 1;
        cluster.put(node % 2, key, val, None).filter(|answer| answer.status == 200)
    });
}

/// Has clients write their own keys several times over. Adds the final values to `last`.
fn write_rounds(cluster: &Cluster, rounds: Range<usize>, last: &mut LastValues) {
    let written = std::thread::scope(|scope| {
        let client = |client| {
            let rounds = rounds.clone();
            let rounds = rounds.flat_map(|round| (0..KEYS).map(move |number| (round, number)));
            scope.spawn(move || {
                let mut last = LastValues::new();
                for (round, number) in rounds {
                    let key = format!("key-{client}-{number}");
                    let val = format!("{round}-{number}");
                    write(cluster, client, &key, &val);
                    last.insert(key, val);
                }
                last
            })
        };
        let clients: Vec<_> = (0..CLIENTS).map(client).collect();
        clients.into_iter().map(|client| client.join().expect("a client")).collect::<Vec<LastValues>>()
    });
    last.extend(written.into_iter().flatten());
}

/// Waits until the logs of nodes 0 and 1 are short. A node may keep more entries while it sends a
/// snapshot, and truncates its log only when another slot is decided. So this keeps writing.
fn until_logs_are_short(cluster: &Cluster) {
    until("short logs", || {
        write(cluster, 0, "beside", "x");
        let short = |node| status(cluster, node, "/sizes/log_slots") <= LOG_MAX;
        (short(0) && short(1)).then_some(())
    });
}

#[derive(Debug)]
struct ResourceUsage {
    memory_bytes: u64,
    disk_bytes: u64,
}

/// Returns the memory and the disk space that nodes 0 and 1 use.
fn resource_usage(cluster: &Cluster) -> [ResourceUsage; 2] {
    [0, 1].map(|node| {
        let file = std::fs::metadata(cluster.data(node).join("data.mdb")).expect("a store");
        ResourceUsage { memory_bytes: cluster.memory_kib(node, "VmRSS") << 10, disk_bytes: file.len() }
    })
}

/// Waits until `node` has caught up, and asserts that it did so by a snapshot. `decided_before` is
/// the slot up to which the node knew the log before. The node's snapshot and its first log entry
/// must now both be beyond that slot. Calls `slow_down` before each poll of the node's status, so
/// that a test can pause the node.
fn assert_catches_up_by_snapshot(cluster: &Cluster, node: usize, decided_before: u64, slow_down: impl Fn()) {
    let decided = status(cluster, 0, "/decided");
    let begin = Instant::now();
    until("the node to catch up", || {
        slow_down();
        let status = cluster.status(node)?;
        (number(&status, "/applied") >= decided).then_some(())
    });
    assert!(begin.elapsed() < CATCH_UP_TIMEOUT, "caught up after {:?}", begin.elapsed());
    let snapshot = status(cluster, node, "/snapshot");
    let first = status(cluster, node, "/first");
    assert!(
        snapshot > decided_before && first > decided_before,
        "a snapshot of slot {snapshot}, entries from {first} on; it had {decided_before}"
    );
}

/// Asserts that linearizable reads at `node` show the last value of every key. Local reads at all
/// other nodes must show the same, once those nodes have caught up.
fn assert_nodes_agree(cluster: &Cluster, node: usize, last: &LastValues) {
    let read = |node: usize, path: String| {
        until("a read", || cluster.ask(node, "GET", &path, None).filter(|answer| answer.status == 200)).body
    };
    for (key, val) in last {
        assert!(read(node, format!("/kvstore/{key}"))["val"] == **val, "{key} at node {node}");
    }
    let keys: Vec<&String> = last.keys().collect();
    for other in 0..3 {
        assert_eq!(read(other, "/kvstore/".into()), json!(keys), "node {other} has applied as much");
        for key in &keys {
            let path = |consistency| format!("/kvstore/{key}{consistency}");
            assert!(read(other, path("?consistency=local")) == read(node, path("")), "{key} at node {other}");
        }
    }
}

/// Returns the line that `logcat` prints about a snapshot that `node` has partly received.
fn partial_snapshot(cluster: &Cluster, node: usize) -> Option<String> {
    let output = Command::new(program("logcat")).arg(cluster.data(node)).output().expect("the program runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let printed = String::from_utf8_lossy(&output.stdout);
    printed.lines().find(|line| line.starts_with("# arriving")).map(str::to_owned)
}

#[test]
#[ignore = "a load test: `.ci/run slow`"]
fn a_lagging_node_catches_up_by_a_snapshot_even_if_it_is_killed_during_the_transfer() {
    let mut cluster = Cluster::started(
        3,
        &[("snapshot_every", json!(SNAPSHOT_EVERY)), ("tail", json!(TAIL)), ("cluster", json!("short"))],
    );
    let mut last = LastValues::from([("beside".into(), "x".into())]);
    write_rounds(&cluster, 0..2, &mut last);
    let decided_before = status(&cluster, 2, "/decided");
    assert!(cluster.terminate(2).success());
    // The history has a limit of its own, far above these writes. Nothing else may grow.
    let [early, late] = [2..5, 5..25].map(|rounds| {
        for round in rounds {
            write_rounds(&cluster, round..round + 1, &mut last);
            let revision = until("a revision", || cluster.status(0)?["revision"].as_u64());
            let (status, _, why) = kv(&cluster.http_addresses[..2], &["compact", &revision.to_string()]);
            assert_eq!(status, 0, "{why}");
        }
        resource_usage(&cluster)
    });
    println!("bytes in memory and on the disk: {early:?}, and five times the writes later {late:?}");
    for (early, late) in early.into_iter().zip(late) {
        assert!(
            late.memory_bytes < early.memory_bytes + (16 << 20) && late.disk_bytes < 2 * early.disk_bytes,
            "{early:?}, then {late:?}"
        );
    }
    assert!(status(&cluster, 0, "/decided") > decided_before + 3 * LOG_MAX);
    until_logs_are_short(&cluster);
    cluster.start(2);
    assert_catches_up_by_snapshot(&cluster, 2, decided_before, || ());
    assert_nodes_agree(&cluster, 2, &last);

    // The snapshot takes some tens of messages, so that the node can be killed between them.
    cluster.kill(2);
    for number in 0..100 {
        let key = format!("large-{number:03}");
        let val = format!("{number}").repeat(200_000);
        write(&cluster, number, &key, &val);
        last.insert(key, val);
    }
    let mut decided_before = 0;
    let progress = until("a kill in the middle of a transfer", || {
        decided_before = status(&cluster, 0, "/decided");
        write_rounds(&cluster, 30..33, &mut last);
        cluster.start(2);
        let seen = until("node 2 to receive a snapshot or to catch up", || {
            let arrives = partial_snapshot(&cluster, 2).is_some();
            (arrives || status(&cluster, 2, "/applied") >= decided_before).then_some(arrives)
        });
        cluster.kill(2);
        if seen { partial_snapshot(&cluster, 2) } else { None }
    });
    println!("killed with {progress}");
    write_rounds(&cluster, 33..36, &mut last);
    cluster.start(2);
    assert_catches_up_by_snapshot(&cluster, 2, decided_before, || ());
    assert_eq!(partial_snapshot(&cluster, 2), None);
    assert_nodes_agree(&cluster, 2, &last);
    until_logs_are_short(&cluster);
    // The node has all of that on its disk, too.
    cluster.kill(2);
    cluster.start(2);
    assert_nodes_agree(&cluster, 2, &last);
}

/// Starts three nodes with short logs. The callers then write 130 MB of values to them.
fn start_with_short_logs() -> Cluster {
    let fields = [("snapshot_every", json!(SNAPSHOT_EVERY)), ("tail", json!(TAIL)), ("cluster", json!("middle"))];
    let cluster = Cluster::started(3, &fields);
    cluster.leader(0);
    cluster
}

/// Kills node 2, writes 130 MB, and restarts node 2. While node 2 is receiving a snapshot, kills
/// the node that `victim` chooses. Returns the slot of that snapshot.
fn kill_during_snapshot_transfer(cluster: &mut Cluster, victim: impl Fn(&Cluster) -> usize) -> u64 {
    for _ in 0..5 {
        cluster.kill(2);
        for number in 0..220 {
            write(cluster, number, &format!("large-{number:03}"), &format!("{number:03}").repeat(200_000));
        }
        let decided_before = status(cluster, 0, "/decided");
        cluster.start(2);
        let seen = until("node 2 to receive a snapshot or to catch up", || {
            let arrives = partial_snapshot(cluster, 2).is_some();
            (arrives || status(cluster, 2, "/applied") >= decided_before).then_some(arrives)
        });
        let victim = victim(cluster);
        if seen {
            cluster.kill(victim);
            if let Some(line) = partial_snapshot(cluster, 2) {
                println!("node {victim} is killed with {line}");
                let slot = line.strip_prefix("# arriving of slot ").and_then(|line| line.split(':').next());
                return slot.and_then(|slot| slot.parse().ok()).expect("a slot");
            }
            cluster.start(victim);
        }
    }
    panic!("node 2 was never found in the middle");
}

/// Waits until `node` acknowledges a write, which must not take too long.
fn assert_writes_resume(cluster: &Cluster, node: usize) {
    let begin = Instant::now();
    until("a write", || cluster.put(node, "after", "x", None).filter(|answer| answer.status == 200));
    println!("a write after {:?}", begin.elapsed());
    assert!(begin.elapsed() < CATCH_UP_TIMEOUT, "a write after {:?}", begin.elapsed());
}

#[test]
#[ignore = "a load test: `.ci/run slow`"]
fn the_cluster_continues_when_the_leader_is_killed_while_it_sends_a_snapshot() {
    let mut cluster = start_with_short_logs();
    kill_during_snapshot_transfer(&mut cluster, |cluster| cluster.leader(0));
    let left = (0..2).find(|node| cluster.is_running(*node)).expect("one of them was killed");
    assert_writes_resume(&cluster, left);
    cluster.start(1 - left);
    until("both nodes to have the write", || {
        let applied = |node| status(&cluster, node, "/applied");
        (applied(2) >= applied(left) && applied(1 - left) >= applied(left)).then_some(())
    });
}

#[test]
#[ignore = "a load test: `.ci/run slow`"]
fn a_node_with_a_partial_snapshot_that_no_peer_retains_still_catches_up() {
    let mut cluster = start_with_short_logs();
    let slot = kill_during_snapshot_transfer(&mut cluster, |_| 2);
    // A node that was restarted no longer keeps an old snapshot for others.
    for node in 0..2 {
        cluster.kill(node);
        cluster.start(node);
    }
    until("another snapshot than the one that it was sent", || {
        write(&cluster, 0, "beside", "x");
        let past = |node| status(&cluster, node, "/first") > slot;
        (past(0) && past(1)).then_some(())
    });
    let other = 1 - cluster.leader(0);
    cluster.kill(other);
    cluster.start(2);
    assert_writes_resume(&cluster, 1 - other);
    assert_eq!(partial_snapshot(&cluster, 2), None, "a node that votes has caught up");
}

/// A node keeps log entries for a lagging peer only up to a quarter of `store_max_mib`, plus the
/// snapshot bytes that the peer has received. Here the clients write that amount in a fraction of a
/// second. The lagging peer must still catch up.
#[test]
#[ignore = "a load test: `.ci/run slow`"]
fn a_node_catches_up_while_clients_write_more_than_the_log_retains_for_it() {
    let mut cluster = Cluster::started(
        3,
        &[("snapshot_every", json!(SNAPSHOT_EVERY)), ("tail", json!(TAIL)), ("store_max_mib", json!(96))],
    );
    let value = "v".repeat(100_000);
    for number in 0..300 {
        write(&cluster, number, &format!("large-{number}"), &value);
    }
    let mut decided_before = status(&cluster, 2, "/decided");
    cluster.kill(2);
    let stop = AtomicBool::new(false);
    let written = AtomicUsize::new(0);
    let stores = cluster.http_addresses.clone();
    std::thread::scope(|scope| {
        for client in 0..6 {
            let stop = &stop;
            let written = &written;
            let value = &value;
            let stores = &stores;
            scope.spawn(move || {
                let mut number = client;
                while !stop.load(Ordering::Relaxed) {
                    number += 1;
                    let url = format!("http://{}/kvstore/large-{}", stores[number % 2], number % 300);
                    let answer = paxos_harness::request(&url, "PUT", Some(json!({"val": value})));
                    written
                        .fetch_add(usize::from(answer.is_some_and(|answer| answer.status == 200)), Ordering::Relaxed);
                }
            });
        }
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let kept = 96 << 20 >> 2;
            for attempt in 0..6 {
                let before = written.load(Ordering::Relaxed);
                until("writes", || (written.load(Ordering::Relaxed) > before + 300).then_some(()));
                cluster.start(2);
                let before = written.load(Ordering::Relaxed);
                let meanwhile = || (written.load(Ordering::Relaxed) - before) * value.len();
                // The test needs the clients to write more than `kept` bytes while node 2 catches
                // up, but node 2 may be too fast. So from the second attempt on, pause it now and
                // then.
                let slow_down = || {
                    if attempt > 0 && meanwhile() <= kept {
                        let share = meanwhile() + 20 * value.len();
                        cluster.hang(2);
                        until("writes", || (meanwhile() > share).then_some(()));
                        cluster.signal(2, "CONT");
                    }
                };
                assert_catches_up_by_snapshot(&cluster, 2, decided_before, slow_down);
                let meanwhile = meanwhile();
                println!("{meanwhile} bytes were written meanwhile");
                if meanwhile > kept {
                    return;
                }
                decided_before = status(&cluster, 2, "/decided");
                cluster.kill(2);
            }
            panic!("node 2 never caught up while others wrote more than is kept");
        }));
        stop.store(true, Ordering::Relaxed);
        outcome
    })
    .unwrap_or_else(|failed| std::panic::resume_unwind(failed));
}
