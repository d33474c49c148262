//! Tests the feature level at which a new cluster starts.

use crate::cluster::Cluster;
use crate::helpers::options;
use paxos_consensus::replica::Timer;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::Entry;

/// Returns a cluster of three nodes, in which the disks of `initial_members` are marked for
/// bootstrapping a new cluster.
fn with_initial_members(initial_members: &[usize]) -> Cluster {
    let mut cluster = Cluster::new(3, options());
    for node in initial_members {
        cluster.disks[*node] = Some(Durable::of_initial_member(400 + 4 * *node as u64).into());
        cluster.restart(*node);
    }
    cluster
}

#[test]
fn initial_members_that_all_answer_bootstrap_the_cluster_at_once() {
    let mut cluster = with_initial_members(&[0, 1, 2]);
    cluster.elect(1);
    for node in &cluster.nodes {
        let settings = node.executor.settings.as_ref().expect("the level is raised");
        assert_eq!((settings.level, settings.since, settings.cluster_id), (1, 1, 101));
    }
}

#[test]
fn a_majority_of_initial_members_waits_one_resend_tick_for_the_others() {
    let mut cluster = with_initial_members(&[0, 1]);
    cluster.isolated.insert(2);
    cluster.fire_timer(0, Timer::Election);
    cluster.run_until_idle();
    assert!(!cluster.is_leader(0));
    cluster.run_until_idle_with_resend();
    assert_eq!([0, 1].map(|node| cluster.nodes[node].executor.level()), [1, 1]);
}

#[test]
fn a_disk_without_the_bootstrap_marker_keeps_the_cluster_at_level_0() {
    for leader in [0, 2] {
        let mut cluster = with_initial_members(&[0, 1]);
        cluster.elect(leader);
        assert_eq!([0, 1, 2].map(|node| cluster.entry(node, 0)), [Some(&Entry::Noop); 3]);
    }
}
