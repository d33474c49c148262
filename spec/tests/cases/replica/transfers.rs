//! Cases of snapshot transfers, at the sender and at the receiver.

use super::{Case, Cluster, Expectations, ballot, elected, fetches, has, heartbeat};
use paxos_consensus::kv::Command;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Arrived, Entry, Message, SessionId};
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::snapshot_items::{SnapshotKey, SnapshotKeyOf};
use paxos_consensus::replica::{Options, Replica, Timer};
use paxos_spec::rules::properties::audit::{Audit, LARGE, Tagged, UNSTORABLE};
use paxos_spec::rules::properties::participants::Msg;
use paxos_spec::rules::scopes::probe::{Broken, Probe, Sends, operation, receivers, session_openings};

pub(super) const CASES: &[Case] =
    &[transfer_progress, log_retention, later_snapshots, chunks, installs, skipped_snapshots];
pub(super) const WITHOUT_FLOW: &[Case] = &[chunk_resend_intervals];

/// A snapshot of four sessions, each an item of 64 bytes.
fn snapshot(cluster: &Cluster<'_>, slot: Slot) -> Executor<Audit> {
    Executor { applied: slot, ..cluster.with_sessions(4) }
}

/// The key of the last item of the first chunk.
const HALF: Option<SnapshotKeyOf<Audit>> = Some(SnapshotKey::Session(SessionId { slot: 0, position: 1 }));

/// The first or the last of the two chunks of a snapshot.
pub(super) fn chunk(cluster: &Cluster<'_>, slot: Slot, last: bool) -> Msg {
    let after = HALF.filter(|_| last);
    let pieces = snapshot(cluster, slot).pieces(after.as_ref()).take(2).collect();
    Message::Part { slot, after, pieces, last }
}

pub(super) fn options(cluster: &Cluster<'_>) -> Options {
    Options { bytes_max: 128, snapshot_every: 3, tail: 0, patience: 60, source_patience: 3, ..cluster.options() }
}

pub(super) fn sender<'a>(cluster: &'a Cluster<'_>, replica: &'a Replica<Audit>) -> Probe<'a> {
    cluster.tally.situation();
    Probe::start(cluster.tally, replica, 0, snapshot(cluster, 3), "node 0 has a snapshot of slot 3, in two chunks")
}

/// Returns a `Fetch`. `has_half` is the slot of a snapshot whose first chunk the sender of the
/// `Fetch` already has.
pub(super) fn fetch(from: Slot, has_half: Option<Slot>) -> Msg {
    Message::Fetch { from, arriving: has_half.map(|slot| Arrived { slot, after: HALF }) }
}

/// Lets the node decide `count` more slots, of 64 bytes each.
pub(super) fn decide(node: &mut Probe<'_>, count: usize) {
    let entries = vec![Entry::Batch(session_openings(1).collect()); count];
    node.deliver(3, Message::Decided { from: node.state.durable.decided, entries });
}

fn chunk_resend_intervals(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let replica = cluster.with(options(cluster));
    let mut node = sender(cluster, &replica);
    node.expect_sends("its answer", 1, fetch(0, None), vec![(1, chunk(cluster, 3, false))])?;
    let answers = |_: &u32| {
        node.fire(Timer::Resend);
        !node.deliver(1, fetch(0, None)).is_empty()
    };
    let ticks: Vec<u32> = (1..50).filter(answers).collect();
    node.expect("the resend ticks after which it sends the chunk again", ticks, vec![1, 2, 4, 8, 16, 32, 48])
}

fn transfer_progress(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let replica = cluster.with(options(cluster));
    let mut node = sender(cluster, &replica);
    decide(&mut node, 2);
    for (from, expected) in [(0, Some(0)), (3, Some(0)), (3, Some(1)), (4, Some(0)), (3, Some(1)), (5, None)] {
        node.fire(Timer::Resend);
        node.deliver(1, fetch(from, None));
        let silent = node.state.serving.values().next().map(|transfer| transfer.silent);
        node.expect("the resend ticks that it has waited for node 1", silent, expected)?;
    }
    Ok(())
}

/// Checks which part of the log a node keeps after its next snapshot.
fn log_retention(cluster: &Cluster<'_>) -> Result<(), Broken> {
    // Node 1 has 128 bytes of the snapshot, and node 2 has none. Both need 192 bytes of the log.
    for (kept_bytes, expected) in [(192, vec![1, 2]), (191, vec![1]), (64, vec![1]), (63, vec![])] {
        let replica = cluster.with(Options { kept_bytes, ..options(cluster) });
        let mut node = sender(cluster, &replica);
        node.deliver(1, fetch(0, Some(3)));
        node.deliver(2, fetch(0, None));
        decide(&mut node, 3);
        let served: Vec<usize> = node.state.serving.keys().map(|node| (*node).into()).collect();
        node.expect(&format!("the nodes for which it keeps the log, within {kept_bytes} bytes"), served, expected)?;
    }
    let replica = cluster.with(options(cluster));
    let mut node = sender(cluster, &replica);
    decide(&mut node, 2);
    for (src, from) in [(1, 0), (2, 0), (2, 4)] {
        node.deliver(src, fetch(from, None));
    }
    decide(&mut node, 1);
    node.expect("the first slot of its log", node.state.durable.first(), 3)?;

    for (bytes, first) in [(None, 4), (Some(64), 5)] {
        let mut node = sender(cluster, &replica);
        node.measured.tail = Some(2);
        node.measured.tail_bytes = bytes;
        decide(&mut node, 3);
        node.expect("the first slot of the allowed tail", node.state.durable.first(), first)?;
    }

    let replica = cluster.with(Options { tail: 3, tail_bytes: 128, ..options(cluster) });
    let mut node = sender(cluster, &replica);
    decide(&mut node, 3);
    node.expect("the first slot of a tail of 128 bytes", node.state.durable.first(), 4)
}

/// A sender goes on with its snapshot, unless the receiver has a part of the latest one.
fn later_snapshots(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let replica = cluster.with(options(cluster));
    let mut node = sender(cluster, &replica);
    node.deliver(1, fetch(0, None));
    decide(&mut node, 3);
    node.fire(Timer::Resend);
    for (has_half, expected) in [(3, (3, HALF)), (6, (6, HALF)), (9, (3, None))] {
        let mut node = node.clone();
        let begins = |(_, sent)| if let Message::Part { slot, after, .. } = sent { Some((slot, after)) } else { None };
        let sent = node.deliver(1, fetch(0, Some(has_half))).into_iter().find_map(begins);
        node.expect("where its next chunk begins", sent, Some(expected))?;
    }
    Ok(())
}

fn chunks(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let replica = cluster.with(options(cluster));
    let empty = cluster.empty(&replica, 0, "node 0 has decided nothing, and waits 3 resend ticks for a chunk");
    let mut receiver = empty.clone();
    receiver.deliver(1, chunk(cluster, 6, false));
    // The sender of the first chunk is forgotten in a restart.
    for (ticks, knows_sender, src, slot, last, is_taken) in [
        (0, true, 1, 9, false, true),
        (0, true, 2, 9, false, false),
        (0, false, 2, 9, false, true),
        (0, true, 1, 3, false, false),
        (2, true, 2, 3, false, false),
        (3, true, 2, 3, false, true),
        (3, true, 2, 3, true, false),
        (3, true, 2, 6, false, false),
    ] {
        let mut node = receiver.clone();
        node.state.source = node.state.source.filter(|_| knows_sender);
        (0..ticks).for_each(|_| drop(node.fire(Timer::Resend)));
        let sends = node.deliver(src, chunk(cluster, slot, last));
        let expected = Sends::from_iter(is_taken.then(|| (src, fetch(0, Some(slot)))));
        node.expect("its answer", sends, expected)?;
        node.expect("the resend ticks that it has waited", node.state.stalled, if is_taken { 0 } else { ticks })?;
    }
    let mut node = receiver.clone();
    for expected in [None, Some(1), Some(2), Some(2), Some(2)] {
        let sends = node.deliver(2, heartbeat(2, 6));
        node.expect("whom it asks for the rest", receivers(&sends, fetches).pop_first(), expected)?;
        node.fire(Timer::Resend);
    }
    for (slots, is_arriving) in [(5, true), (1, false)] {
        decide(&mut receiver, slots);
        let actual = (receiver.state.durable.arriving.is_some(), receiver.state.source.is_some());
        receiver.expect("whether it keeps the chunk, and its sender", actual, (is_arriving, is_arriving))?;
    }
    let mut leader = elected(empty);
    leader.expect_kinds("its answer to a chunk that is not the first", 1, chunk(cluster, 6, true), vec![])?;
    for (ticks, src, slot, asks) in [(0, 1, 6, true), (0, 1, 6, false), (1, 2, 3, false), (0, 1, 6, true)] {
        (0..ticks).for_each(|_| drop(leader.fire(Timer::Resend)));
        let sends = leader.deliver(src, chunk(cluster, slot, false));
        leader.expect("whether it asks for the rest, as a leader", has(&sends, fetches), asks)?;
    }
    Ok(())
}

fn installs(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let mut empty = cluster.empty(&cluster.listed, 0, "node 0 has decided nothing");
    let mut node = empty.clone();
    node.deliver(1, heartbeat(1, 0));
    for slot in [2, 3] {
        node.deliver(1, Message::Accept { ballot: ballot(1), slot, entry: Entry::Noop });
    }
    node.deliver(1, chunk(cluster, 3, false));
    let sends = node.deliver(1, chunk(cluster, 3, true));
    node.expect(
        "its answer, and its leader",
        (sends, node.state.following),
        (vec![(1, fetch(3, None))], Some(ballot(1))),
    )?;
    let durable = &node.state.durable;
    let slots: Vec<Slot> = durable.accepted.keys().chain(durable.log.keys()).copied().collect();
    node.expect("the slots of its votes and of its log", slots, vec![3, 3])?;
    node.expect_kinds("its answer", 1, chunk(cluster, 3, false), vec![])?;
    let sends = node.deliver(1, heartbeat(1, 9));
    node.expect("whether it asks for more", has(&sends, fetches), true)?;

    empty.fire(Timer::Election);
    empty.deliver(1, Message::Promise { ballot: empty.ballot(), first: 3, votes: Vec::new() });
    for last in [false, true] {
        empty.deliver(1, chunk(cluster, 3, last));
        empty.expect("whether it leads", empty.leads(), last)?;
    }
    Ok(())
}

/// Checks that snapshots are skipped if a user's machine is too large to take them often, or is in
/// a state that cannot be stored.
fn skipped_snapshots(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let replica = cluster.with(Options { snapshot_every: 2, ..options(cluster) });
    let start = |what| Probe::start(cluster.tally, &replica, 0, cluster.with_sessions(1), what);
    // Returns the slot of the snapshot.
    let apply = |node: &mut Probe<'_>, tag| {
        let from = node.state.durable.decided;
        let command = Command::Write { puts: Vec::new(), atomic: false };
        let entry = Entry::Batch([operation(from, Act::Apply(Tagged { tag, command }))].into());
        node.deliver(3, Message::Decided { from, entries: vec![entry] });
        node.state.durable.snapshot.applied
    };
    let raise = |node: &mut Probe<'_>, snapshot_every| {
        let act = Act::RaiseLevel(Settings { snapshot_every, ..cluster.settings_with_node_4() }.into());
        let from = node.state.durable.decided;
        node.deliver(3, Message::Decided { from, entries: vec![Entry::Batch([operation(from, act)].into())] });
    };
    let sends_state =
        |node: &mut Probe<'_>| has(&node.deliver(4, fetch(0, None)), |it| matches!(it, Message::Part { .. }));
    let mut node = start("node 0 takes a snapshot every 2 slots, but its state affords one every 8");
    let mut slots = Vec::from_iter((0..25).map(|_| apply(&mut node, LARGE)));
    slots.dedup();
    node.expect("the slots of its snapshots", slots, vec![1, 8, 16, 24])?;

    let mut node = start("the state of node 0 cannot be stored from slot 2 to slot 4, and node 4 joins");
    apply(&mut node, UNSTORABLE);
    raise(&mut node, 2);
    for (tag, snapshot, is_sent) in [(2, 1, false), (UNSTORABLE, 1, true), (3, 6, true)] {
        let slot = apply(&mut node, tag);
        node.expect("the slot of its snapshot", slot, snapshot)?;
        node.expect("whether it sends its state", sends_state(&mut node.clone()), is_sent)?;
    }

    let mut node = start("node 4 joins, and the state of node 0 cannot be stored from slot 3 on");
    raise(&mut node, 100);
    let sent = [true, false].map(|has_begun| {
        let mut node = node.clone();
        if has_begun {
            sends_state(&mut node);
        }
        apply(&mut node, UNSTORABLE);
        node.fire(Timer::Resend);
        sends_state(&mut node)
    });
    node.expect("whether it goes on with a transfer, and whether it begins one", sent, [true, false])
}
