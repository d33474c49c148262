//! Tests the recovery of a new cluster from one node's data. The tests show which members the new
//! cluster has, and how it can contradict answers that the old cluster gave to clients.

use crate::cluster::Cluster;
use crate::helpers::is_applied;
use crate::members::small_limits;
use paxos_consensus::kv::{Command, Put, Reply, Written};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::{Act, Done, Message, Outcome, Refusal, Request};
use paxos_consensus::replica::{Options, Timer};

/// Recovers a cluster from what `survivor` has saved. The other voters are lost.
fn recover(cluster: &mut Cluster, survivor: usize) {
    let stored = Durable::clone(cluster.disks[survivor].as_ref().expect("the survivor has saved its state"));
    cluster.disks[survivor] = Some(cluster.replica.recover(survivor.into(), stored).into());
    cluster.in_flight.clear();
    cluster.isolated = (0..3).filter(|node| *node != survivor).collect();
    cluster.restart(survivor);
}

#[test]
fn a_node_that_joins_after_a_recovery_from_slot_0_gets_the_settings() {
    let mut cluster = Cluster::with_leader(Configuration::of_voters(3), 4, small_limits());
    recover(&mut cluster, 1);
    cluster.change_members(1, &[1], &[3]);
    assert_eq!(cluster.nodes[3].executor, cluster.nodes[1].executor);
}

#[test]
fn a_recovery_during_a_membership_change_leaves_one_member() {
    let mut cluster = Cluster::at_level_1(3);
    let slot = cluster.nodes[0].durable.decided;
    cluster.submit(0, cluster.membership_change(0, &[0, 1], &[]));
    cluster.run_until_idle_dropping(|sent| matches!(sent.msg, Message::Accept { slot: at, .. } if at > slot));
    recover(&mut cluster, 0);
    assert!(cluster.can_write_at(0));
}

/// Returns three nodes that have each opened a session. Node 0 leads, and proposes each write in a
/// separate slot.
fn with_sessions(sessions_max: usize) -> Cluster {
    let options = Options { pipeline: 2, batch_max: 1, pre_vote: false, ..small_limits() };
    let mut cluster = Cluster::with_leader(Configuration { sessions_max, ..Configuration::of_voters(3) }, 3, options);
    assert!((0..3).all(|node| cluster.can_write_at(node)));
    cluster
}

/// Submits request `number` at `node`: a conditional write that takes the lock if it is free.
fn take_lock(cluster: &mut Cluster, node: usize, number: u64, holder: &str) {
    let puts = vec![Put { key: "lock".into(), val: holder.into(), ver: Some(1) }];
    let act = Act::Apply(Command::Write { puts, atomic: false });
    cluster.request(node, number, Request::Write { session: None, act });
}

fn has_conflicted(cluster: &Cluster, number: u64) -> bool {
    let Some(Outcome::Done(Done::Applied(Reply::Written(written)))) = cluster.reply(number) else { return false };
    matches!(written[..], [Written::Conflict(_)])
}

#[test]
fn a_write_that_conflicted_is_applied_if_the_survivor_lacks_the_write_before_it() {
    let mut cluster = with_sessions(8);
    let slot = cluster.nodes[0].durable.decided;
    take_lock(&mut cluster, 0, 1, "winner");
    take_lock(&mut cluster, 0, 2, "loser");
    cluster.run_until_idle_dropping(|sent| {
        sent.dst == 2 && !matches!(sent.msg, Message::Accept { slot: at, .. } if at > slot)
    });
    assert!(is_applied(cluster.reply(1)) && has_conflicted(&cluster, 2));
    recover(&mut cluster, 2);
    cluster.elect(2);
    assert_eq!(cluster.value(2, "lock"), "loser");
}

/// Leaves node 0 with a vote for a value that is not chosen. Node 2 submits request 1, and only
/// node 0 votes for it. Then node 0 is isolated, and node 1 is elected without learning of that
/// vote.
fn overrule_a_vote(cluster: &mut Cluster) {
    take_lock(cluster, 2, 1, "loser");
    cluster.run_until_idle_dropping(|sent| sent.dst != 0);
    cluster.isolated.insert(0);
    cluster.elect(1);
}

#[test]
fn a_write_that_conflicted_is_applied_if_the_survivor_has_an_overruled_vote_for_it() {
    let mut cluster = with_sessions(8);
    overrule_a_vote(&mut cluster);
    take_lock(&mut cluster, 1, 2, "winner");
    cluster.run_until_idle();
    cluster.fire_timer(2, Timer::Resend);
    cluster.run_until_idle();
    assert!(is_applied(cluster.reply(2)) && has_conflicted(&cluster, 1));
    recover(&mut cluster, 0);
    cluster.elect(0);
    assert_eq!(cluster.value(0, "lock"), "loser");
}

#[test]
fn a_write_that_was_refused_is_applied_if_the_survivor_lacks_the_end_of_its_session() {
    let mut cluster = with_sessions(3);
    overrule_a_vote(&mut cluster);
    for _ in 0..2 {
        cluster.submit_and_wait(1, Act::OpenSession);
    }
    cluster.fire_timer(2, Timer::Resend);
    cluster.run_until_idle();
    assert_eq!(cluster.reply(1), Some(&Outcome::Refused(Refusal::SessionExpired)));
    recover(&mut cluster, 0);
    cluster.elect(0);
    assert_eq!(cluster.value(0, "lock"), "loser");
}
