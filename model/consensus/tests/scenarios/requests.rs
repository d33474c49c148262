//! Tests client requests from their arrival to their single answer. A request may be forwarded to
//! the leader, be refused, or end with an unknown outcome.

use crate::cluster::Cluster;
use crate::helpers::{is_applied, opened_session, operation, options, write, write_in_session};
use paxos_consensus::replica::message::{Act, Message, Outcome, Refusal, Request, Uncertainty};
use paxos_consensus::replica::{Options, Timer};
use std::sync::Arc;

#[test]
fn a_forwarded_operation_is_relayed_at_most_once() {
    let mut cluster = Cluster::new(3, options());
    cluster.elect(0);
    let operations: Arc<[_]> = Arc::from([operation("a")]);
    let first = cluster.deliver(2, 1, Message::Forward { operations: operations.clone(), relayed: false });
    assert_eq!(first.sent.len(), 1);
    assert_eq!(first.sent[0].dst, 0);
    assert_eq!(first.sent[0].msg, Message::Forward { operations: operations.clone(), relayed: true });
    assert!(cluster.deliver(2, 1, Message::Forward { operations, relayed: true }).sent.is_empty());
}

#[test]
fn a_write_that_was_not_forwarded_by_its_deadline_is_refused_and_never_applied() {
    let mut cluster = Cluster::new(3, options());
    cluster.request(1, 1, write("k", "v"));
    cluster.run_until_idle();
    cluster.fire_timer(1, cluster.deadline(1));
    assert_eq!(cluster.reply(1), Some(&Outcome::Refused(Refusal::Deadline)));
    cluster.elect(0);
    for node in [0, 1, 2, 0, 1, 2] {
        cluster.fire_timer(node, Timer::Resend);
        cluster.run_until_idle();
    }
    assert_eq!(cluster.value(0, "k"), "");
}

#[test]
fn a_write_that_was_forwarded_before_its_deadline_has_an_unknown_outcome() {
    let mut cluster = Cluster::new(3, options());
    cluster.elect(0);
    cluster.request(1, 1, write("k", "v"));
    cluster.run_until_idle();
    assert!(is_applied(cluster.reply(1)));
    cluster.request(1, 2, write("k", "w"));
    cluster.fire_timer(1, Timer::Flush);
    let on_its_way = cluster.take_messages(|envelope| matches!(envelope.msg, Message::Forward { .. }));
    assert_eq!(on_its_way.len(), 1);
    cluster.fire_timer(1, cluster.deadline(1));
    assert_eq!(cluster.reply(2), Some(&Outcome::Unknown(Uncertainty::Deadline)));
    cluster.in_flight.extend(on_its_way);
    cluster.run_until_idle();
    assert_eq!(cluster.value(0, "k"), "w", "a write with an unknown outcome may still be applied");
}

#[test]
fn one_request_too_many_is_refused_as_busy() {
    let mut cluster = Cluster::new(3, Options { requests_max: 1, ..options() });
    cluster.request(0, 1, write("a", "1"));
    cluster.request(0, 2, write("b", "2"));
    assert_eq!(cluster.reply(1), None);
    assert_eq!(cluster.reply(2), Some(&Outcome::Refused(Refusal::Busy)));
    cluster.elect(0);
    assert!(is_applied(cluster.reply(1)));
    assert_eq!(cluster.value(0, "b"), "");
}

/// A refusal promises that the write is never applied. So the retry must not be refused while the
/// first attempt may still be applied.
#[test]
fn a_retry_at_the_same_node_is_not_refused_while_the_first_attempt_is_on_its_way() {
    let mut cluster = Cluster::new(3, options());
    cluster.elect(0);
    cluster.request(1, 1, Request::Write { session: None, act: Act::OpenSession });
    cluster.run_until_idle();
    let session = opened_session(cluster.reply(1));
    cluster.request(1, 2, write_in_session(session, 1, "k", "v"));
    cluster.fire_timer(1, Timer::Flush);
    cluster.request(1, 3, write_in_session(session, 1, "k", "v"));
    let deadline = cluster.deadline(1);
    cluster.fire_timer(1, deadline);
    cluster.run_until_idle();
    assert!(
        !matches!(cluster.reply(3), Some(Outcome::Refused(_))) || cluster.value(0, "k").is_empty(),
        "{:?}",
        cluster.reply(3)
    );
}
