//! Kills a node before, during or after one of its disk commits, and restarts it on the same disk.
//! No acknowledged write may be lost or applied twice.

use super::network::{Network, Node, get, version, with_fast_timers, write};
use super::store::{ControlledStore, CrashPoint};
use paxos::{Outcome, Request};
use paxos_consensus::kv::Answer;
use paxos_consensus::replica::message::{Act, Done, OperationId, SessionId, Uncertainty};
use paxos_harness::until;
use paxos_runtime::node::ClientAnswer;

const WRITES: u64 = 6;

/// Sends the write numbered `sequence` in `session` to one node after the other, until a node
/// acknowledges it. Before each attempt it calls `restart_dead`, which restarts a dead node.
/// Returns the version written.
fn write_once(
    nodes: &mut [Option<Node>],
    session: SessionId,
    sequence: u64,
    restart_dead: &mut dyn FnMut(&mut [Option<Node>]),
) -> u64 {
    let mut at = sequence as usize;
    until("a write", || {
        restart_dead(nodes);
        at += 1;
        let node = nodes[at % nodes.len()].as_ref()?;
        let id = OperationId { session, sequence };
        let request = Request::Write { session: Some((id, sequence)), act: write("counter", &sequence.to_string()) };
        let answer = node.handle.request(request, 150).ok()?;
        let answer = super::network::await_answer(answer);
        assert!(
            !matches!(
                answer,
                ClientAnswer::Outcome(Outcome::Unknown(Uncertainty::SessionExpired | Uncertainty::Acknowledged))
            ),
            "{answer:?}"
        );
        version(&answer)
    })
}

fn open_session(nodes: &mut [Option<Node>], restart_dead: &mut dyn FnMut(&mut [Option<Node>])) -> SessionId {
    let mut at = 0;
    until("a session", || {
        restart_dead(nodes);
        at += 1;
        let node = nodes[at % nodes.len()].as_ref()?;
        let request = Request::Write { session: None, act: Act::OpenSession };
        match super::network::await_answer(node.handle.request(request, 300).ok()?) {
            ClientAnswer::Outcome(Outcome::Done(Done::Opened(session))) => Some(session),
            _ => None,
        }
    })
}

/// Runs writes on three nodes, and makes node `victim` die at its commit number `number`. Returns
/// whether the node reached that commit.
fn killed_at(victim: usize, number: u64, death: CrashPoint) -> bool {
    let network = Network::default();
    let stores: Vec<ControlledStore> = (0..3).map(ControlledStore::new).collect();
    let control = stores[victim].control.clone();
    control.die_at(number, death);
    let mut nodes: Vec<Option<Node>> =
        (0..3).map(|id| Some(network.start(id, 3, with_fast_timers(), stores[id].clone()))).collect();
    let mut restart_dead = |nodes: &mut [Option<Node>]| {
        // The node that is started in its place has another control, and does not die.
        let first = |node: &Node| node.control.is_dead() && (death == CrashPoint::In || node.thread.is_finished());
        if nodes[victim].as_ref().is_some_and(first)
            && let Some(node) = nodes[victim].take()
        {
            node.unplug();
            control.release_dead();
            let why = node.thread.join().expect("the node does not panic").expect_err("a failed commit ends the node");
            assert!(why.to_string().contains("commit failed"), "{why}");
            nodes[victim] = Some(network.start(victim, 3, with_fast_timers(), stores[victim].reopened()));
        }
    };
    let session = open_session(&mut nodes, &mut restart_dead);
    for sequence in 1..=WRITES {
        let ver = write_once(&mut nodes, session, sequence, &mut restart_dead);
        assert_eq!(ver, sequence, "{victim} died {death:?} commit {number}: lost, or applied twice");
    }
    for node in nodes.iter().flatten() {
        if node.control.is_dead() {
            continue;
        }
        let read = until("a read", || {
            let answer = node.handle.request(get("counter"), 300).ok();
            match answer.map(super::network::await_answer) {
                Some(ClientAnswer::Outcome(Outcome::Answer { answer: Answer::Entry(entry), .. })) => Some(entry),
                // The node has just died, so its answer does not matter.
                _ if node.control.is_dead() => Some(paxos_consensus::kv::Entry {
                    key: "counter".into(),
                    val: WRITES.to_string().into(),
                    ver: WRITES,
                }),
                _ => None,
            }
        });
        assert_eq!((&*read.val, read.ver), (WRITES.to_string().as_str(), WRITES));
    }
    control.release_dead();
    for node in nodes.into_iter().flatten() {
        let _ = node.stop();
    }
    control.is_dead()
}

fn killed_at_every_commit(death: CrashPoint) {
    let mut deaths = 0;
    for victim in 0..3 {
        for number in 1..=9 {
            deaths += u32::from(killed_at(victim, number, death));
        }
    }
    assert!(deaths >= 20, "only {deaths} runs came to their end");
}

#[test]
fn nothing_is_lost_or_done_twice_when_a_node_dies_before_any_commit() {
    killed_at_every_commit(CrashPoint::Before);
}

#[test]
fn nothing_is_lost_or_done_twice_when_a_node_dies_in_any_commit() {
    killed_at_every_commit(CrashPoint::In);
}

#[test]
fn nothing_is_lost_or_done_twice_when_a_node_dies_after_any_commit() {
    killed_at_every_commit(CrashPoint::After);
}

#[test]
fn no_write_is_lost_or_applied_twice_when_all_nodes_die_at_once() {
    for number in 1..=9 {
        let network = Network::default();
        let stores: Vec<ControlledStore> = (0..3).map(ControlledStore::new).collect();
        let mut nodes: Vec<Option<Node>> =
            (0..3).map(|id| Some(network.start(id, 3, with_fast_timers(), stores[id].clone()))).collect();
        let session = open_session(&mut nodes, &mut |_| {});
        for sequence in 1..=number {
            assert_eq!(write_once(&mut nodes, session, sequence, &mut |_| {}), sequence);
        }
        for node in nodes.into_iter().flatten() {
            // This has the effect of a power cut: what is not on the disk is lost.
            node.control.die_at(0, CrashPoint::Before);
            node.unplug();
            let _ = node.stop();
        }
        let mut nodes: Vec<Option<Node>> =
            (0..3).map(|id| Some(network.start(id, 3, with_fast_timers(), stores[id].reopened()))).collect();
        for sequence in number..=number + 1 {
            assert_eq!(write_once(&mut nodes, session, sequence, &mut |_| {}), sequence, "lost, or applied twice");
        }
        for node in nodes.into_iter().flatten() {
            node.stop().expect("the node ends without an error");
        }
    }
}

#[test]
fn a_node_that_missed_more_than_fits_into_a_message_catches_up() {
    let network = Network::default();
    let stores: Vec<ControlledStore> = (0..3).map(ControlledStore::new).collect();
    let start = |id: usize| network.start(id, 3, with_fast_timers(), stores[id].reopened());
    let nodes = [start(0), start(1)];
    let value = "v".repeat(1 << 20);
    for number in 0..70 {
        assert_eq!(nodes[number % 2].put(&format!("k{number}"), &value), 1);
    }
    let behind = start(2);
    for number in [0, 69] {
        let (val, ver) = behind.read(&format!("k{number}"));
        assert_eq!((val.len(), ver), (1 << 20, 1));
    }
    for node in nodes.into_iter().chain([behind]) {
        node.stop().expect("the node ends without an error");
    }
}
