//! Tests how snapshots shorten the log, and how a replica that was disconnected receives a
//! snapshot.

use crate::cluster::Cluster;
use crate::helpers::{is_applied, options, write};
use paxos_consensus::replica::{Options, Timer};

fn small_limits() -> Options {
    Options { snapshot_every: 8, tail: 4, bytes_max: 600, patience: 2, ..options() }
}

/// Submits `count` writes at node 0, spread over ten keys, with request numbers starting at `from`.
/// Each write is decided before the next one begins.
fn write_many(cluster: &mut Cluster, from: u64, count: u64) {
    for number in from..from + count {
        cluster.request(0, number, write(&format!("k{}", number % 10), &format!("{number}")));
        cluster.run_until_idle();
        assert!(is_applied(cluster.reply(number)), "{number}: {:?}", cluster.reply(number));
    }
}

#[test]
fn the_log_holds_no_more_than_a_snapshot_interval_and_a_tail() {
    let mut cluster = Cluster::new(3, small_limits());
    cluster.fire_timer(0, Timer::Election);
    cluster.run_until_idle();
    write_many(&mut cluster, 1, 100);
    for (node, state) in cluster.nodes.iter().enumerate() {
        let durable = &state.durable;
        assert!(durable.decided > 100 && durable.log.len() <= 12, "node {node} keeps {} slots", durable.log.len());
        assert_eq!(durable.snapshot.applied, durable.decided / 8 * 8);
    }
    cluster.restart(2);
    assert_eq!(cluster.value(2, "k1"), "91", "node 2 restarts from its snapshot");
}

#[test]
fn a_replica_that_was_away_receives_a_snapshot_while_writes_go_on() {
    let mut cluster = Cluster::new(3, small_limits());
    cluster.isolated.insert(2);
    cluster.fire_timer(0, Timer::Election);
    cluster.run_until_idle();
    write_many(&mut cluster, 1, 100);
    cluster.isolated.clear();
    for number in 101..140 {
        cluster.fire_timer(0, Timer::Resend);
        write_many(&mut cluster, number, 1);
    }
    let leader = &cluster.nodes[0];
    let late = &cluster.nodes[2];
    assert_eq!((late.durable.decided, &late.executor), (leader.durable.decided, &leader.executor));
    assert!(late.durable.first() > 90, "node 2 has received a snapshot instead of the log that it missed");
}
