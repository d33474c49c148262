//! Tests the rule "durable before visible": no message and no answer leaves a node before the save
//! that it needs is on the disk. The test controls the store, and so can try every order of commits
//! and messages.

use super::network::{Network, Node, Sent, await_answer, put, version, with_fast_timers, without_timers, write};
use super::store::ControlledStore;
use paxos::{Command, Machine, Msg, Stored};
use paxos_consensus::kv::{self, Versioned};
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::{Entry, Message, Operation, OperationId, SessionId};
use paxos_consensus::replica::snapshot_items::{SnapshotItem, SnapshotKey};
use paxos_consensus::replica::{Replica, State};
use paxos_consensus::trace::{self, Input};
use paxos_harness::until;
use paxos_runtime::storage::Store;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use stateright::actor::{Command as Output, Id};

pub(crate) fn ballot(round: u64, node: usize) -> Ballot {
    Ballot { round, node: node.into() }
}

pub(crate) fn entry(number: u64) -> Entry<Command> {
    let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: number };
    let act = write(&format!("k{number}"), "v");
    Entry::Batch([Operation::InSession { id, by_node: false, acknowledged_below: 1, act }].into())
}

/// The messages that a replica sends for one input. `needs` is the index of the replica's latest
/// save up to and including that input. That save must be durable before the messages leave.
struct Expected {
    messages: Vec<(Id, Msg)>,
    needs: Option<usize>,
}

/// Runs the replica alone, without the loop around it. Returns what it sends for each input, and
/// all its saves.
fn expected(store: &ControlledStore, inputs: &[(usize, Msg)]) -> (Vec<Expected>, Vec<Stored>) {
    // The network of these tests measures no links, so its nodes run plain Paxos.
    let replica = Replica::<Machine>::new(Configuration::of_voters(3), without_timers().plain());
    let first = Some(store.identity().first_value());
    let mut state: State<Machine> =
        trace::step(&replica, Id::from(0), None, &first, &Input::Start).state.expect("the node starts");
    let mut saves = Vec::new();
    let steps = inputs.iter().map(|(src, msg)| {
        let input = Input::Deliver { src: Id::from(*src), msg: msg.clone() };
        let step = trace::step(&replica, Id::from(0), Some(&state), &None, &input);
        if let Some(after) = step.state {
            state = after;
        }
        let mut messages = Vec::new();
        for output in step.outputs {
            match output {
                Output::Save(value) => saves.push(value),
                Output::Send(dst, message) => messages.push((dst, message)),
                _ => {}
            }
        }
        Expected { messages, needs: saves.len().checked_sub(1) }
    });
    (steps.collect(), saves)
}

/// Checks that the node sent the same messages as the replica alone, in the same order, and none
/// before the save that it needs.
fn check_order(seen: &[Sent], steps: &[Expected], saves: &[Stored]) -> Result<(), String> {
    let expected_messages: Vec<_> =
        steps.iter().flat_map(|step| step.messages.iter().map(|message| (message, step.needs))).collect();
    if seen.len() != expected_messages.len() {
        return Err(format!("{} messages instead of {}", seen.len(), expected_messages.len()));
    }
    for (place, (sent, ((dst, message), needs))) in seen.iter().zip(expected_messages).enumerate() {
        if (sent.dst, &sent.message) != (*dst, message) {
            return Err(format!("message {place} is {:?} and not {message:?}", sent.message));
        }
        let durable = sent.committed.as_ref().and_then(|value| saves.iter().rposition(|save| save == value));
        if durable < needs {
            return Err(format!("{message:?} left after save {durable:?} and needs {needs:?}"));
        }
    }
    Ok(())
}

/// A random message as a replica can receive it from a peer.
fn random_input(random: &mut StdRng) -> (usize, Msg) {
    let src = random.random_range(1..3);
    let ballot = ballot(random.random_range(1..4), src);
    let slot = random.random_range(0..6);
    let message = match random.random_range(0..9) {
        0 => Message::Prepare { ballot },
        1..=4 => Message::Accept { ballot, slot, entry: entry(slot * 10 + ballot.round) },
        5 => Message::Heartbeat { ballot, decided: slot, round: random.random_range(0..9) },
        6 => Message::Fetch { from: slot, arriving: None },
        7 => {
            // The first part of one of two snapshots, or the part that follows on it.
            let place = |key: &str| SnapshotKey::Item(kv::StoreKey::Key(key.into()));
            let (after, key) = if random.random() { (None, "a") } else { (Some(place("a")), "b") };
            let pieces = vec![(place(key), SnapshotItem::Item(Versioned { val: "v".into(), ver: 1 }))];
            Message::Part { slot: slot / 3 * 3 + 3, after, pieces, last: random.random_bool(0.3) }
        }
        _ => Message::PreVote { ballot, promised: ballot },
    };
    (src, message)
}

fn run_script(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let inputs: Vec<_> = (0..30).map(|_| random_input(&mut random)).collect();
    let store = ControlledStore::new(0);
    let (steps, saves) = expected(&store, &inputs);
    store.control.allow(0);
    let node = Network::default().start(0, 3, without_timers(), store);
    for (src, message) in inputs {
        node.take(src, message);
        match random.random_range(0..6) {
            0 => node.control.allow_one(),
            1 => node.control.finish_held(),
            2 => std::thread::yield_now(),
            _ => {}
        }
    }
    node.control.allow_all();
    let count = steps.iter().map(|step| step.messages.len()).sum::<usize>();
    let seen = until("all messages", || Some(node.sent()).filter(|sent| sent.len() >= count));
    check_order(&seen, &steps, &saves).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    let committed = node.control.committed();
    node.stop().expect("the node ends without an error");
    // The replica may advance its decided slot in memory without asking for a save. The node's loop
    // writes only the states that the replica asked to save. So the disk must hold exactly the last
    // of those states.
    assert_eq!(committed.as_ref(), saves.last());
}

#[test]
fn no_message_leaves_before_its_save_is_durable_in_any_order_of_commits() {
    (0..150).for_each(run_script);
}

/// Starts node 0 of a three-node cluster and blocks its first disk commit. Sends the node `Accept`
/// messages for slots 0 and 1, each followed by a heartbeat, and returns the node.
fn held_at_its_first_vote() -> Node {
    let store = ControlledStore::new(0);
    store.control.allow(0);
    let node = Network::default().start(0, 3, without_timers(), store);
    let ballot = ballot(1, 1);
    node.take(1, Message::Accept { ballot, slot: 0, entry: entry(1) });
    node.control.begun(1);
    node.take(1, Message::Heartbeat { ballot, decided: 0, round: 7 });
    node.take(1, Message::Accept { ballot, slot: 1, entry: entry(2) });
    node.take(1, Message::Heartbeat { ballot, decided: 0, round: 8 });
    node
}

#[test]
fn messages_wait_only_for_earlier_saves_and_not_for_later_ones() {
    let node = held_at_its_first_vote();
    assert!(node.sent().is_empty(), "{:?}", node.sent());
    node.control.allow(1);
    node.control.begun(2);
    // The second commit has reached the disk and is held back there.
    let acknowledged =
        |round| move |sent: &Sent| matches!(sent.message, Message::HeartbeatAck { round: r, .. } if r == round);
    let sent = node.sends("the first acknowledgement", acknowledged(7));
    assert!(matches!(sent[0].message, Message::Accepted { slot: 0, .. }), "{sent:?}");
    assert_eq!(sent.len(), 2, "{sent:?}");
    node.control.allow(2);
    let sent = node.sends("the second acknowledgement", acknowledged(8));
    assert!(matches!(sent[2].message, Message::Accepted { slot: 1, .. }), "{sent:?}");
    node.stop().expect("the node ends without an error");
}

#[test]
fn the_check_detects_a_vote_that_leaves_before_its_save() {
    // This shows that the tests above can fail. Here the store reports a commit as done before it
    // is durable, and `check_order` must notice that the vote was sent too early.
    let store = ControlledStore::new(0);
    store.control.allow(0);
    store.control.report_early();
    let control = store.control.clone();
    let inputs = vec![(1, Message::Accept { ballot: ballot(1, 1), slot: 0, entry: entry(1) })];
    let (steps, saves) = expected(&store, &inputs);
    let node = Network::default().start(0, 3, without_timers(), store);
    node.take(1, inputs[0].1.clone());
    let seen = node.sends("the vote", |sent| matches!(sent.message, Message::Accepted { .. }));
    let why = check_order(&seen, &steps, &saves).expect_err("the check detects the early vote");
    assert!(why.contains("Accepted"), "{why}");
    control.allow_all();
    node.stop().expect("the node ends without an error");
}

/// A node that leads. The test plays its two peers. Also returns the ballot.
fn leader() -> (Node, Ballot) {
    let node = Network::default().start(0, 3, with_fast_timers(), ControlledStore::new(0));
    let polled = node.sends("a pre-vote", |sent| matches!(sent.message, Message::PreVote { .. }));
    let ballot = polled.iter().find_map(|sent| match sent.message {
        Message::PreVote { ballot, .. } => Some(ballot),
        _ => None,
    });
    let ballot = ballot.expect("there is one");
    let led = until("to lead", || {
        node.take(1, Message::PreVoted { ballot });
        let prepared = node.sent().into_iter().rev().find_map(|sent| match sent.message {
            Message::Prepare { ballot } => Some(ballot),
            _ => None,
        })?;
        node.take(1, Message::Promise { ballot: prepared, first: 0, votes: Vec::new() });
        (node.handle.status().borrow().role == "leader").then_some(prepared)
    });
    (node, led)
}

fn accepts(sent: &[Sent]) -> Vec<(u64, bool)> {
    let accept = |sent: &Sent| match &sent.message {
        Message::Accept { slot, entry, .. } => {
            let log = sent.committed.as_ref().map(|committed| committed.log.clone()).unwrap_or_default();
            Some((*slot, log.get(slot) == Some(entry)))
        }
        _ => None,
    };
    sent.iter().filter_map(accept).collect()
}

#[test]
fn a_leaders_proposal_leaves_while_its_own_vote_is_still_on_its_way_to_the_disk() {
    let (node, ballot) = leader();
    // Before its first write, the node opens a session in slot 0.
    let mut write = node.ask(put("k", "v"), 10_000);
    node.sends("the opening", |sent| matches!(sent.message, Message::Accept { slot: 0, .. }));
    node.take(1, Message::Accepted { ballot, slot: 0 });
    node.sends("the write", |sent| matches!(sent.message, Message::Accept { slot: 1, .. }));
    until("both votes", || node.control.committed().filter(|value| value.log.contains_key(&1)));
    node.take(1, Message::Accepted { ballot, slot: 1 });
    assert!(until("the answer", || write.try_recv().ok().map(|answer| version(&answer))).is_some());
    let done = node.control.commits_done();
    node.control.allow(done);
    let mut next = node.ask(put("k", "w"), 10_000);
    let sent = node.sends("the next write", |sent| matches!(sent.message, Message::Accept { slot: 2, .. }));
    assert!(accepts(&sent).contains(&(2, false)), "its own vote is not durable yet: {:?}", accepts(&sent));
    node.control.begun(done + 1);
    // The votes of the two peers decide the slot, and the leader applies it. Even so, the answer
    // must wait for the leader's own save.
    node.take(1, Message::Accepted { ballot, slot: 2 });
    node.take(2, Message::Accepted { ballot, slot: 2 });
    until("the decision", || (node.handle.status().borrow().applied == 3).then_some(()));
    assert!(next.try_recv().is_err(), "a reply left before the save of an earlier step");
    node.control.allow_all();
    assert_eq!(version(&await_answer(next)), Some(2));
    node.stop().expect("the node ends without an error");
}

/// Whether the value on the disk contains a write of `key`.
fn holds(committed: Option<&Stored>, key: &str) -> bool {
    let log = committed.map(|committed| Durable::clone(committed).log).unwrap_or_default();
    log.values().any(|entry| format!("{entry:?}").contains(&format!("{key:?}")))
}

/// Sends a write to a cluster of one node, and returns whether the write was durable when its
/// answer arrived. The store blocks each commit, and the test releases them one at a time. With
/// `early`, the store is faulty: it reports commits as done at once, and the test releases none
/// before the answer.
fn answered_after_its_save(early: bool) -> bool {
    let store = ControlledStore::new(0);
    store.control.allow(0);
    if early {
        store.control.report_early();
    }
    let node = Network::default().start(0, 1, with_fast_timers(), store);
    let mut answer = node.ask(put("the key", "v"), 20_000);
    let mut allowed = 0;
    let durable = until("the answer", || {
        // The next commit is held back, so the disk cannot change between the answer and this look.
        if let Ok(answer) = answer.try_recv() {
            assert_eq!(version(&answer), Some(1));
            return Some(holds(node.control.committed().as_ref(), "the key"));
        }
        if !early && node.control.commits_begun() > allowed {
            allowed += 1;
            node.control.allow(allowed);
        }
        None
    });
    node.control.allow_all();
    node.stop().expect("the node ends without an error");
    durable
}

#[test]
fn a_reply_waits_for_the_save_and_an_early_reply_is_detected() {
    assert!(answered_after_its_save(false));
    assert!(!answered_after_its_save(true), "the test detects a store that reports early");
}
