//! Tests when a linearizable read is answered.

use crate::cluster::Cluster;
use crate::helpers::{is_applied, options, read, write};
use paxos_consensus::kv::Answer;
use paxos_consensus::replica::Timer;
use paxos_consensus::replica::message::{Message, Outcome};

#[test]
fn a_read_waits_for_a_quorum_round_sent_after_it_arrived() {
    let mut cluster = Cluster::new(3, options());
    cluster.elect(0);
    cluster.fire_timer(0, Timer::Resend);
    let heartbeats = cluster.take_messages(|envelope| matches!(envelope.msg, Message::Heartbeat { .. }));
    cluster.request(0, 1, read("k"));
    for heartbeat in heartbeats {
        cluster.deliver(heartbeat.src, heartbeat.dst, heartbeat.msg);
    }
    let early = cluster.take_messages(|envelope| matches!(envelope.msg, Message::HeartbeatAck { .. }));
    cluster.fire_timer(0, Timer::Flush);
    assert_eq!(early.len(), 2);
    for ack in early {
        cluster.deliver(ack.src, ack.dst, ack.msg);
    }
    assert_eq!(cluster.reply(1), None, "the heartbeats were sent before the read arrived");
    cluster.run_until_idle();
    assert!(matches!(cluster.reply(1), Some(Outcome::Answer { .. })));
}

#[test]
fn a_follower_resends_one_read_index_request_for_all_its_waiting_reads() {
    let mut cluster = Cluster::new(3, options());
    cluster.elect(0);
    for number in 1..=5 {
        cluster.request(1, number, read("k"));
    }
    cluster.fire_timer(1, Timer::Flush);
    assert_eq!(cluster.take_messages(|envelope| matches!(envelope.msg, Message::ReadIndex { .. })).len(), 1);
    let asked = cluster.fire_timer(1, Timer::Resend).sent;
    assert_eq!(
        asked.iter().filter(|envelope| envelope.dst == 0 && matches!(envelope.msg, Message::ReadIndex { .. })).count(),
        1
    );
    cluster.run_until_idle();
    assert!((1..=5).all(|number| matches!(cluster.reply(number), Some(Outcome::Answer { .. }))));
}

#[test]
fn a_deposed_leader_serves_no_old_value() {
    let mut cluster = Cluster::new(3, options());
    cluster.elect(0);
    cluster.isolated.insert(0);
    cluster.elect(1);
    cluster.request(1, 1, write("k", "new"));
    cluster.run_until_idle();
    assert!(is_applied(cluster.reply(1)));
    assert!(cluster.is_leader(0), "node 0 does not know yet that it was deposed");
    cluster.request(0, 2, read("k"));
    cluster.run_until_idle();
    cluster.fire_timer(0, Timer::Resend);
    cluster.isolated.clear();
    for heartbeat in cluster.take_messages(|envelope| envelope.src == 0) {
        cluster.deliver(0, heartbeat.dst, heartbeat.msg);
    }
    assert_eq!(cluster.reply(2), None, "an answer now would have a stale value");
    cluster.run_until_idle();
    cluster.fire_timer(1, Timer::Resend);
    cluster.run_until_idle_with_resend();
    match cluster.reply(2) {
        Some(Outcome::Answer { answer: Answer::Entry(entry), .. }) => assert_eq!(&*entry.val, "new"),
        other => panic!("{other:?}"),
    }
}

/// The old leader gives a read an index that includes an undecided slot, and is then deposed, so
/// the proposal for that slot is lost. The idle cluster never fills the slot. The test checks that
/// the read is still answered, using the lower read index from the new leader.
#[test]
fn a_confirmed_read_is_answered_after_its_leader_is_deposed() {
    let mut cluster = Cluster::new(3, options());
    cluster.elect(0);
    cluster.request(0, 1, write("a", "1"));
    cluster.run_until_idle();
    cluster.request(0, 2, write("a", "2"));
    cluster.fire_timer(0, Timer::Flush);
    cluster.take_messages(|envelope| matches!(envelope.msg, Message::Accept { .. }));
    cluster.request(1, 3, read("a"));
    cluster.run_until_idle();
    cluster.isolated.insert(0);
    cluster.elect(2);
    for _ in 0..20 {
        for node in [1, 2] {
            cluster.fire_timer(node, Timer::Resend);
            cluster.run_until_idle();
        }
    }
    assert!(cluster.reply(3).is_some(), "the read was not answered: {:?}", cluster.nodes[1].gateway.reads);
}
