//! Tests client sessions: no operation is applied twice, and a client and a node never share a
//! session.

use crate::cluster::{Cluster, Envelope};
use crate::helpers::{is_applied, opened_session, options, put, write, write_in_session};
use paxos_consensus::replica::Timer;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::message::{
    Act, Entry, Message, Operation, OperationId, Outcome, Refusal, Request, Uncertainty,
};
use std::sync::Arc;

#[test]
fn a_retry_through_another_node_is_answered_from_the_session() {
    let mut cluster = Cluster::new(3, options());
    cluster.elect(0);
    cluster.request(1, 1, Request::Write { session: None, act: Act::OpenSession });
    cluster.run_until_idle();
    let session = opened_session(cluster.reply(1));
    cluster.request(1, 2, write_in_session(session, 1, "k", "once"));
    cluster.run_until_idle_with_resend();
    assert!(is_applied(cluster.reply(2)));
    let log = cluster.nodes[2].durable.log.clone();
    cluster.request(2, 3, write_in_session(session, 1, "k", "once"));
    assert_eq!(cluster.reply(3), cluster.reply(2));
    assert_eq!(cluster.nodes[2].durable.log, log);
}

#[test]
fn an_operation_may_have_the_highest_sequence_number() {
    let mut cluster = Cluster::new(3, options());
    cluster.elect(0);
    cluster.request(0, 1, Request::Write { session: None, act: Act::OpenSession });
    cluster.run_until_idle();
    let session = opened_session(cluster.reply(1));
    for (number, sequence, below) in [(2, 1, 1), (3, u64::MAX, u64::MAX), (4, u64::MAX, u64::MAX), (5, 1, 1)] {
        let name = Some((OperationId { session, sequence }, below));
        cluster.request(0, number, Request::Write { session: name, act: put("k", &sequence.to_string()) });
        cluster.run_until_idle();
    }
    assert!(is_applied(cluster.reply(3)) && cluster.reply(4) == cluster.reply(3), "{:?}", cluster.reply(3));
    assert_eq!(cluster.reply(5), Some(&Outcome::Unknown(Uncertainty::Acknowledged)));
    assert_eq!(cluster.nodes[0].executor.machine.get(&"k".into()).ver, 2);
}

#[test]
fn an_operation_that_is_in_the_log_twice_is_applied_once() {
    let mut cluster = Cluster::new(3, options());
    cluster.elect(0);
    cluster.request(1, 1, Request::Write { session: None, act: Act::OpenSession });
    cluster.run_until_idle();
    let session = opened_session(cluster.reply(1));
    let id = OperationId { session, sequence: 1 };
    let operation = Operation::InSession { id, by_node: false, acknowledged_below: 1, act: put("k", "once") };
    let twice = Entry::Batch(Arc::from([operation.clone(), operation]));
    let from = cluster.nodes[2].durable.decided;
    cluster.deliver(0, 2, Message::Decided { from, entries: vec![twice] });
    assert_eq!(cluster.nodes[2].executor.machine.get(&"k".into()).ver, 1);
}

#[test]
fn a_write_in_an_evicted_session_is_not_applied_and_its_outcome_is_unknown() {
    let mut cluster =
        Cluster::with_configuration(Configuration { sessions_max: 2, ..Configuration::of_voters(3) }, options());
    cluster.elect(0);
    let mut sessions = Vec::new();
    for number in 1..=2 {
        cluster.request(0, number, Request::Write { session: None, act: Act::OpenSession });
        cluster.run_until_idle();
        sessions.push(opened_session(cluster.reply(number)));
    }
    cluster.request(0, 3, write_in_session(sessions[0], 1, "evicted", "v"));
    cluster.request(0, 4, write_in_session(sessions[1], 1, "kept", "v"));
    cluster.run_until_idle();
    assert_eq!(cluster.reply(3), Some(&Outcome::Unknown(Uncertainty::SessionExpired)));
    assert!(is_applied(cluster.reply(4)));
    assert_eq!((cluster.value(0, "evicted"), cluster.value(0, "kept")), (String::new(), "v".into()));
}

/// Returns a cluster whose configuration allows two open sessions.
fn cluster_with_session_limit_of_two() -> Cluster {
    let configuration = Configuration { sessions_max: 2, ..Configuration::of_voters(3) };
    Cluster::with_configuration(configuration, options())
}

/// A delayed operation from a node's previous session is refused as expired, after the node has
/// already opened a new session. The node must not conclude that its new session has expired.
#[test]
fn an_older_sessions_expiry_does_not_end_the_new_one() {
    let mut cluster = cluster_with_session_limit_of_two();
    cluster.elect(0);
    cluster.request(1, 1, write("a", "1"));
    cluster.run_until_idle_with_resend();
    assert!(is_applied(cluster.reply(1)));
    let session = *cluster.nodes[1].executor.sessions.keys().next().expect("node 1 has a session");
    // The second write is forwarded to the leader, but the message is delayed.
    cluster.request(1, 2, write("a", "2"));
    cluster.fire_timer(1, Timer::Flush);
    let late = cluster.take_messages(|envelope| matches!(envelope.msg, Message::Forward { .. }));
    assert_eq!(late.len(), 1);
    // Node 0 opens its own session and then one for a client, which evicts the session of node 1.
    cluster.request(0, 3, Request::Write { session: None, act: Act::OpenSession });
    cluster.run_until_idle_with_resend();
    assert!(!cluster.nodes[0].executor.sessions.contains_key(&session), "the session of node 1 was evicted");
    // Node 1's third write is refused, from which the node learns that its session has ended. For
    // its fourth write the node opens a new session, and that write is applied.
    cluster.request(1, 4, write("a", "3"));
    cluster.run_until_idle_with_resend();
    assert_eq!(cluster.reply(4), Some(&Outcome::Refused(Refusal::SessionExpired)));
    cluster.request(1, 5, write("a", "4"));
    cluster.run_until_idle_with_resend();
    assert!(is_applied(cluster.reply(5)), "{:?}", cluster.reply(5));
    // The delayed message of the second write arrives.
    cluster.in_flight.extend(late);
    cluster.run_until_idle_with_resend();
    assert_eq!(cluster.reply(2), Some(&Outcome::Refused(Refusal::SessionExpired)));
    // The delayed write must not have ended node 1's new session, so the next write is applied.
    cluster.request(1, 6, write("a", "5"));
    cluster.run_resend_rounds();
    assert!(
        is_applied(cluster.reply(6)),
        "the write was not applied: {:?} {:?}",
        cluster.reply(6),
        cluster.nodes[1].gateway.session
    );
}

/// Node 1's session ends, and then the message that opened it reaches the leader a second time. The
/// node's next write is refused because the session has expired, but the write after that must be
/// applied.
#[test]
fn a_duplicate_message_that_opens_a_session_does_not_block_later_writes() {
    let mut cluster = cluster_with_session_limit_of_two();
    cluster.elect(0);
    cluster.request(1, 1, write("a", "1"));
    cluster.fire_timer(1, Timer::Flush);
    let opening: Vec<Envelope> =
        cluster.in_flight.iter().filter(|envelope| matches!(envelope.msg, Message::Forward { .. })).cloned().collect();
    assert_eq!(opening.len(), 1);
    cluster.run_until_idle_with_resend();
    assert!(is_applied(cluster.reply(1)));
    let session = *cluster.nodes[1].executor.sessions.keys().next().expect("node 1 has a session");
    cluster.request(0, 2, Request::Write { session: None, act: Act::OpenSession });
    cluster.run_until_idle();
    assert!(!cluster.nodes[0].executor.sessions.contains_key(&session), "the session of node 1 was evicted");
    cluster.in_flight.extend(opening);
    cluster.run_until_idle_with_resend();
    cluster.request(1, 3, write("a", "2"));
    cluster.run_until_idle_with_resend();
    assert_eq!(cluster.reply(3), Some(&Outcome::Refused(Refusal::SessionExpired)));
    cluster.request(1, 4, write("a", "3"));
    cluster.run_resend_rounds();
    assert!(
        is_applied(cluster.reply(4)),
        "the write was not applied: {:?} {:?}",
        cluster.reply(4),
        cluster.nodes[1].gateway.session
    );
}

/// A node has a session of its own, for writes from clients without a session. If a client could
/// put that session's ID in a write, it could use a sequence number that the node later assigns to
/// another client's write. That write would then count as a duplicate, and be answered as done
/// without being applied.
#[test]
fn a_client_cannot_use_a_nodes_session() {
    let mut cluster = Cluster::new(3, options());
    cluster.elect(0);
    cluster.request(1, 1, write("a", "1"));
    cluster.run_until_idle_with_resend();
    let session = *cluster.nodes[1].executor.sessions.keys().next().expect("node 1 has a session");
    // A client sends node 0 a write with node 1's session ID, and a sequence number that node 1 has
    // not used yet. Node 1 is disconnected for now, so it does not see this write.
    cluster.request(0, 2, write_in_session(session, 2, "x", "x"));
    cluster.fire_timer(0, Timer::Flush);
    cluster.isolated.insert(1);
    cluster.run_until_idle();
    cluster.isolated.clear();
    cluster.request(1, 3, write("y", "y"));
    cluster.run_until_idle();
    for _ in 0..3 {
        for node in [1, 0] {
            cluster.fire_timer(node, Timer::Resend);
            cluster.run_until_idle();
        }
    }
    assert!(
        !is_applied(cluster.reply(3)) || cluster.value(0, "y") == "y",
        "answered as done but not applied: {:?}",
        cluster.reply(3)
    );
}
