//! Tests nodes whose disk never finishes a commit, and nodes that stop. Every request must be
//! answered once and in time, and every queue must stay bounded.

use super::network::{Network, Node, Sent, TIMEOUT_MS, await_answer, get, put, with_fast_timers, without_timers};
use super::order::ballot;
use super::store::{ControlledStore, Full};
use paxos::Outcome;
use paxos_consensus::replica::Options;
use paxos_consensus::replica::message::{Entry, Message, Refusal};
use paxos_harness::until;
use paxos_runtime::node::{ClientAnswer, Overloaded};
use stateright::actor::Id;
use std::time::{Duration, Instant};

/// A cluster of one node. It has served a write, and from now on its disk hangs.
fn hanging() -> Node {
    let node = Network::default().start(0, 1, with_fast_timers(), ControlledStore::new(0));
    assert_eq!(node.put("k", "a"), 1);
    node.control.allow(0);
    node
}

fn unhang(node: Node) {
    node.control.allow_all();
    node.stop().expect("the node ends without an error");
}

#[test]
fn a_request_is_answered_by_its_deadline_though_the_disk_hangs() {
    let node = hanging();
    let begin = Instant::now();
    let answers: Vec<_> = (0..50).map(|number| node.ask(put(&format!("k{number}"), "v"), 1500)).collect();
    for answer in answers {
        assert_eq!(await_answer(answer), ClientAnswer::Interrupted, "the write may be done");
    }
    let took = begin.elapsed();
    assert!((1500..6000).contains(&took.as_millis()), "{took:?}");
    let late = await_answer(node.ask(get("k"), 1000));
    assert!(matches!(late, ClientAnswer::Interrupted), "{late:?}");
    unhang(node);
}

#[test]
fn requests_still_queued_behind_a_hung_disk_are_refused_at_their_deadline_and_never_applied() {
    let node = hanging();
    let value = "v".repeat(1 << 20);
    let mut answers = Vec::new();
    let mut overloaded = 0;
    // The requests are made first, so that none reaches its deadline before the queue is full.
    let requests: Vec<_> = (0..100).map(|number| put(&format!("large{number}"), &value)).collect();
    for request in requests {
        match node.handle.request(request, 2000) {
            Ok(answer) => answers.push(answer),
            Err(Overloaded) => overloaded += 1,
        }
    }
    assert!(overloaded > 0, "the queue is bounded in bytes");
    let answers: Vec<ClientAnswer> = answers.into_iter().map(await_answer).collect();
    let refused = ClientAnswer::Outcome(Outcome::Refused(Refusal::Deadline));
    assert!(answers.iter().all(|answer| *answer == refused || *answer == ClientAnswer::Interrupted));
    let places: Vec<usize> = (0..answers.len()).filter(|place| answers[*place] == refused).collect();
    assert!(places.len() > 40, "{} of {}", places.len(), answers.len());
    node.control.allow_all();
    for place in [places[0], places[places.len() - 1]] {
        assert_eq!(node.read(&format!("large{place}")).1, 0, "the write was refused");
    }
    node.stop().expect("the node ends without an error");
}

#[test]
fn messages_that_come_while_the_disk_hangs_are_bounded() {
    let store = ControlledStore::new(0);
    store.control.allow(0);
    let node = Network::default().start(0, 3, without_timers(), store);
    node.take(1, Message::Prepare { ballot: ballot(1, 1) });
    node.control.begun(1);
    let mut taken = 0u64;
    loop {
        let heartbeat = Message::Heartbeat { ballot: ballot(1, 1), decided: 0, round: taken };
        taken += 1;
        if taken >= 100_000 || !node.handle.deliver(Id::from(1), heartbeat) {
            break;
        }
    }
    assert!(taken < 100_000, "{taken}");
    assert!(node.sent().is_empty());
    node.control.allow_all();
    node.sends(
        "the last acknowledgement",
        |sent| matches!(sent.message, Message::HeartbeatAck { round, .. } if round + 2 == taken),
    );
    node.stop().expect("the node ends without an error");
}

#[test]
fn a_node_that_writes_a_snapshot_repeats_its_last_acknowledgement_and_sends_nothing_new() {
    let options = Options { resend: Duration::from_millis(10), snapshot_every: 1, ..without_timers() };
    let node = Network::default().start(0, 3, options, ControlledStore::new(0));
    let ballot = ballot(1, 1);
    let is_vote = |sent: &Sent, of| matches!(sent.message, Message::Accepted { slot, .. } if slot == of);
    let is_acknowledgement = |sent: &Sent| matches!(sent.message, Message::HeartbeatAck { .. });
    let acknowledgements = || node.sent().into_iter().filter(is_acknowledgement).count();
    node.take(1, Message::Accept { ballot, slot: 0, entry: Entry::Noop });
    node.sends("a vote", |sent| is_vote(sent, 0));
    node.control.allow(node.control.commits_done());
    node.take(1, Message::Heartbeat { ballot, decided: 1, round: 0 });
    node.sends("an acknowledgement", is_acknowledgement);
    // The snapshot of slot 1 is saved with this vote.
    node.take(1, Message::Accept { ballot, slot: 1, entry: Entry::Noop });
    until("the commit", || node.control.is_holding_commit().then_some(()));
    let before = acknowledgements();
    until("repetitions", || (acknowledgements() >= before + 3).then_some(()));
    assert!(!node.sent().iter().any(|sent| is_vote(sent, 1)));
    unhang(node);
}

#[test]
fn a_node_whose_disk_hangs_can_be_stopped() {
    let node = hanging();
    let waiting = node.ask(put("k", "b"), 600_000);
    node.control.begun(node.control.commits_done() + 1);
    let control = node.control.clone();
    let begin = Instant::now();
    let why = node.stop().expect_err("the node could not save what it had to");
    assert!(why.to_string().contains("disk"), "{why}");
    assert_eq!(await_answer(waiting), ClientAnswer::Interrupted);
    assert!(begin.elapsed() < Duration::from_secs(15));
    control.allow_all();
}

#[test]
fn concurrent_writes_that_together_exceed_the_message_size_all_succeed() {
    let network = Network::default();
    let start = |id| network.start(id, 3, Options::default(), ControlledStore::new(id as u64));
    let nodes = [start(0), start(1), start(2)];
    // There is no leader yet. All requests that arrive before there is one are proposed together.
    let value = "v".repeat(1 << 20);
    let write = |number: usize| nodes[number % 3].handle.request(put(&format!("k{number}"), &value), 60_000);
    let answers: Vec<_> = (0..100).map(|number| write(number).expect("the queue is not full")).collect();
    for answer in answers {
        let answer = await_answer(answer);
        assert_eq!(super::network::version(&answer), Some(1), "{answer:?}");
    }
    for node in nodes {
        node.stop().expect("the node ends without an error");
    }
}

#[test]
fn every_waiting_request_is_answered_when_a_node_stops() {
    for round in 0..5 {
        let nodes = Network::default().cluster(3);
        nodes[0].put("k", "a");
        let answers: Vec<_> = (0..200).map(|number| nodes[number % 3].ask(put("k", "b"), 60_000)).collect();
        let handles: Vec<_> = nodes.iter().map(|node| node.handle.clone()).collect();
        for node in nodes {
            node.stop().expect("the node ends without an error");
        }
        for answer in answers {
            await_answer(answer);
        }
        assert_eq!(handles[round % 3].request(get("k"), 1000).err(), Some(Overloaded), "the node has stopped");
    }
}

#[test]
fn every_waiting_request_is_answered_when_the_store_becomes_full() {
    let node = Network::default().start(0, 1, with_fast_timers(), ControlledStore::new(0));
    node.put("k", "a");
    node.control.set_full(Some(Full::Log));
    let answers: Vec<_> = (0..200).map(|number| node.ask(put(&format!("k{number}"), "b"), 60_000)).collect();
    for answer in answers {
        assert!(matches!(await_answer(answer), ClientAnswer::Interrupted | ClientAnswer::Full));
    }
    node.control.set_full(None);
    assert_eq!(until("free space", || super::network::version(&node.answer(put("k", "c"), TIMEOUT_MS))), 2);
    node.stop().expect("the node ends without an error");
}
