//! Cases of how a node handles its clients' requests and forwards them to the leader.

use super::{Case, Cluster, Expectations, elected, heartbeat, read, receivers_and_kinds};
use paxos_consensus::kv::Query;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{
    Act, Entry, Message, Operation, OperationId, Outcome, ReadId, Refusal, Request, SessionId,
};
use paxos_consensus::replica::{Options, Replica, Timer};
use paxos_spec::rules::properties::audit::{Audit, Tagged};
use paxos_spec::rules::properties::participants::Msg;
use paxos_spec::rules::scopes::probe::{Broken, Probe, Sends, configuration, operation, session_openings};
use std::sync::Arc;

pub(super) const CASES: &[Case] = &[writes, reads, relays, incarnations, own_sessions];
pub(super) const WITHOUT_FLOW: &[Case] = &[resends, writes_skipped_by_snapshot];

pub(super) const CLIENT: usize = 9;

/// A write in the node's session.
fn write(number: u64) -> Msg {
    Message::Request { number, timeout_ms: 1000, request: Request::Write { session: None, act: Act::OpenSession } }
}

/// A write in a client's session, which the node does not know.
pub(super) fn named_write(number: u64) -> Msg {
    let id = OperationId { session: SessionId { slot: 99, position: 0 }, sequence: number };
    let request = Request::Write { session: Some((id, 1)), act: Act::OpenSession };
    Message::Request { number, timeout_ms: 1000, request }
}

/// The entry that opens the session of node 0.
fn opening(incarnation: u64) -> Entry<Tagged> {
    Entry::Batch([Operation::Open { node: 0.into(), incarnation }].into())
}

/// Returns the numbers of the operations and reads that are forwarded to node 1. The opening of a
/// session is listed as 0.
pub(super) fn forwarded(sends: &Sends) -> Vec<u64> {
    let number = |operation: &Operation<Tagged>| match operation {
        Operation::InSession { id, .. } => id.sequence,
        Operation::Open { .. } => 0,
    };
    let numbers_in = |(dst, sent): &(usize, Msg)| match sent {
        Message::Forward { operations, relayed: false } if *dst == 1 => operations.iter().map(number).collect(),
        Message::ReadIndex { read, .. } if *dst == 1 => vec![read.number],
        _ => Vec::new(),
    };
    sends.iter().flat_map(numbers_in).collect()
}

/// The numbers of the requests that are answered.
fn answered(sends: &Sends) -> Vec<u64> {
    let number = |(_, sent): &(usize, Msg)| if let Message::Reply { number, .. } = sent { Some(*number) } else { None };
    sends.iter().filter_map(number).collect()
}

pub(super) fn follower<'a>(cluster: &'a Cluster<'_>, replica: &'a Replica<Audit>) -> Probe<'a> {
    let mut node = cluster.empty(replica, 0, "node 0 has decided nothing");
    node.deliver(1, heartbeat(1, 0));
    node
}

/// Whether the node would flush if it heard a new leader now.
fn has_waiting(node: &Probe<'_>) -> bool {
    let mut node = node.clone();
    node.deliver(2, heartbeat(2, node.state.durable.decided));
    node.timers.contains(&Timer::Flush)
}

fn writes(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let mut node = follower(cluster, &cluster.listed);
    node.deliver(CLIENT, named_write(7));
    node.expect(
        "what it saves, and its timers",
        (node.saved, &node.timers[..]),
        (Some(0), &[Timer::Deadline(1), Timer::Flush]),
    )?;
    node.flush();
    node.deliver(CLIENT, write(1));
    node.expect("whether a request waits", has_waiting(&node), true)?;
    let sends = node.flush();
    node.expect("what it forwards", forwarded(&sends), vec![0])?;

    let mut given_up = node.clone();
    given_up.fire(Timer::Deadline(1));
    given_up.expect("the timers that it sets for the other write", &given_up.timers[..], &[Timer::Flush])?;
    given_up.fire(Timer::Deadline(2));
    given_up.deliver(CLIENT, named_write(8));
    let sends = given_up.flush();
    given_up.expect("what it forwards, now that no write needs its session", forwarded(&sends), vec![8])?;
    let sends = given_up.fire(Timer::Resend);
    given_up.expect("what it forwards again", forwarded(&sends), vec![0, 8])?;

    for (from, incarnation, expected) in [(0, 0, vec![]), (1, 1, vec![1])] {
        node.deliver(1, Message::Decided { from, entries: vec![opening(incarnation)] });
        let sends = node.flush();
        node.expect("what it forwards", forwarded(&sends), expected)?;
    }
    node.expect("whether a request waits", has_waiting(&node), false)?;
    node.deliver(1, Message::Decided { from: 2, entries: vec![opening(1)] });
    for number in 2..=5 {
        node.deliver(CLIENT, write(number));
    }
    let sends = node.flush();
    node.expect("what it forwards, if a session keeps 4 results", forwarded(&sends), vec![2, 3, 4])?;

    let replica = cluster.with(Options { requests_max: 2, ..cluster.options() });
    let mut node = follower(cluster, &replica);
    for (request, expected) in [(read(1), vec![]), (write(2), vec![]), (read(3), vec![3]), (write(4), vec![4])] {
        let sends = node.deliver(CLIENT, request);
        node.expect("the requests that it refuses, if 2 may wait", answered(&sends), expected)?;
    }

    let mut leader = elected(cluster.start(0, cluster.raised(1), "slot 0 has opened a session, and used it"));
    let open = |incarnation| Operation::Open { node: 100.into(), incarnation };
    for (operation, is_new) in
        [(open(0), false), (open(1), false), (operation(0, Act::OpenSession), false), (open(2), true)]
    {
        let sends = leader.forward(&operation);
        leader.expect("whether it proposes the operation", !sends.is_empty(), is_new)?;
    }
    Ok(())
}

fn reads(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let mut node = follower(cluster, &cluster.listed);
    for round in [1, 2] {
        node.deliver(CLIENT, read(round));
        node.expect("whether a request waits", has_waiting(&node), true)?;
        let sends = node.flush();
        node.expect("the rounds that it asks for", forwarded(&sends), vec![round])?;
        node.expect("whether a request waits", has_waiting(&node), false)?;
    }
    let sends = node.fire(Timer::Resend);
    node.expect("the rounds that it asks for again", forwarded(&sends), vec![1, 2])?;
    node.deliver(CLIENT, read(3));
    let index =
        |incarnation, number, slot| Message::ReadSlot { read: ReadId { origin: 0.into(), incarnation, number }, slot };
    for (message, expected) in [
        (index(0, 1, 0), vec![]),
        (index(1, 1, 2), vec![]),
        (index(1, 1, 1), vec![]),
        (index(1, 2, 0), vec![2]),
        (index(1, 1, 2), vec![]),
        (Message::Decided { from: 0, entries: vec![Entry::Noop] }, vec![1]),
        (
            Message::Request { number: 4, timeout_ms: 1000, request: Request::LocalRead(Query::Get("k".into())) },
            vec![4],
        ),
    ] {
        let sends = node.deliver(1, message);
        node.expect("the reads that it answers", answered(&sends), expected)?;
    }
    Ok(())
}

fn resends(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let mut node = cluster.start(0, cluster.raised(1), "node 0 follows node 1");
    node.deliver(1, heartbeat(1, 1));
    let before = node.state.clone();
    let sends = node.fire(Timer::Resend);
    node.expect(
        "what it sends, and whether it changes",
        (receivers_and_kinds(&sends), node.state != before),
        (vec![], false),
    )?;
    node.deliver(CLIENT, read(1));
    node.deliver(CLIENT, read(2));
    node.flush();
    let sends = node.fire(Timer::Resend);
    let asked = (1..=3).flat_map(|peer| [(peer, "ReadIndex"), (peer, "Fetch")]);
    node.expect("what it sends", receivers_and_kinds(&sends), asked.collect())?;

    let mut node = cluster.empty(&cluster.joining, 0, "node 0 joins, and knows only its leader");
    node.deliver(4, heartbeat(4, 0));
    node.deliver(CLIENT, read(1));
    node.flush();
    let sends = node.fire(Timer::Resend);
    node.expect("whether it asks its leader again", receivers_and_kinds(&sends).contains(&(4, "ReadIndex")), true)?;

    let options = Options { bytes_max: 64, ..cluster.options() };
    let small = cluster.with(options.clone());
    let alone = Replica::new(configuration(&[0], &[]), options);
    for (replica, leads, expected) in
        [(&small, false, 1), (&small, true, 2), (&alone, true, 2), (&cluster.joining, false, 0)]
    {
        let node = cluster.empty(replica, 0, "a message takes one operation; the node has two, no or unknown peers");
        let mut node = if leads { elected(node) } else { node };
        node.deliver(CLIENT, named_write(1));
        node.deliver(CLIENT, named_write(2));
        node.fire(Timer::Resend);
        let refuses = |(_, sent): &(usize, Msg)| {
            matches!(sent, Message::Reply { outcome: Outcome::Refused(Refusal::Deadline), .. })
        };
        let forwarded_count =
            [1, 2].into_iter().filter(|number| !node.fire(Timer::Deadline(*number)).iter().any(refuses)).count();
        node.expect("the writes that it has forwarded", forwarded_count, expected)?;
    }
    Ok(())
}

fn relays(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let kinds: [fn(bool) -> Msg; 2] = [
        |relayed| Message::Forward { operations: [operation(1, Act::OpenSession)].into(), relayed },
        |relayed| Message::ReadIndex { read: ReadId { origin: 2.into(), incarnation: 1, number: 1 }, relayed },
    ];
    let mut node = follower(cluster, &cluster.listed);
    for message in kinds {
        for (src, relayed, expected) in [(2, false, vec![(1, message(true))]), (2, true, vec![]), (1, false, vec![])] {
            node.expect_sends("what it relays", src, message(relayed), expected)?;
        }
    }
    Ok(())
}

/// A new store skips all numbers that the store before it may have used.
fn incarnations(cluster: &Cluster<'_>) -> Result<(), Broken> {
    const OPENED_BY: u64 = (1 << 48) + 7;
    const FIXED_SKIP: u64 = 1 << 32;
    for (stored, expected) in [(OPENED_BY, OPENED_BY + 1), (OPENED_BY - 1, OPENED_BY + FIXED_SKIP + 6 + 1)] {
        let mut snapshot = Executor::default();
        snapshot.apply(0, &opening(OPENED_BY), cluster.settings.latest());
        let mut node = cluster.start(0, snapshot, "the node has a session, and the store has counted as far or less");
        Arc::make_mut(&mut node.state.durable).incarnation = stored;
        node.deliver(CLIENT, write(1));
        node.expect("its incarnation", node.state.durable.incarnation, expected)?;
    }
    Ok(())
}

/// The operation of node 0 with this number in the session that slot 0 has opened.
fn own_operation(sequence: u64, acknowledged_below: u64) -> Operation<Tagged> {
    let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence };
    Operation::InSession { id, by_node: true, acknowledged_below, act: Act::OpenSession }
}

fn own_sessions(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let decided = |from, operations: Vec<_>| Message::Decided { from, entries: vec![Entry::Batch(operations.into())] };
    let mut node = follower(cluster, &cluster.listed);
    node.deliver(CLIENT, write(1));
    node.deliver(CLIENT, write(2));
    node.flush();
    node.deliver(1, Message::Decided { from: 0, entries: vec![opening(1)] });
    node.flush();

    let mut beside = node.clone();
    beside.deliver(1, decided(1, vec![own_operation(1, 1)]));
    let session = Some((OperationId { session: SessionId { slot: 0, position: 0 }, sequence: 1 }, 1));
    let request = Request::Write { session, act: Act::OpenSession };
    beside.deliver(CLIENT, Message::Request { number: 3, timeout_ms: 1000, request });
    beside.flush();
    beside.deliver(CLIENT, write(4));
    let sends = beside.flush();
    let operations = [own_operation(3, 2)].into();
    let expected = vec![(1, Message::Forward { operations, relayed: false })];
    beside.expect("what it forwards, while a client names its session", sends, expected)?;

    for request in [read(3), write(3)] {
        let mut node = node.clone();
        node.deliver(CLIENT, request);
        node.deliver(1, decided(1, session_openings(4).chain([own_operation(1, 1)]).collect()));
        node.flush();
        node.expect("its incarnation", node.state.gateway.incarnation, Some(2))?;
        node.fire(Timer::Deadline(3));
        node.deliver(CLIENT, named_write(4));
        let sends = node.flush();
        node.expect("what it forwards, after its session was evicted", forwarded(&sends), vec![4])?;
        node.deliver(1, decided(2, vec![own_operation(2, 1)]));
        node.expect("its incarnation", node.state.gateway.incarnation, Some(2))?;
    }
    Ok(())
}

/// Checks which writes get an unknown outcome when a snapshot is installed: only those that were
/// forwarded in a session of the node that the snapshot lacks.
fn writes_skipped_by_snapshot(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let installs = |node: &mut Probe<'_>, first: Entry<Tagged>| {
        let mut snapshot = Executor::<Audit>::default();
        snapshot.apply(0, &first, cluster.settings.latest());
        node.deliver(1, Message::Part { slot: 5, after: None, pieces: snapshot.pieces(None).collect(), last: true })
    };
    let replica = cluster.with(Options { bytes_max: 64, ..cluster.options() });
    let mut node = follower(cluster, &replica);
    node.deliver(CLIENT, write(1));
    node.flush();
    let mut opens = node.clone();
    installs(&mut opens, opening(0));
    opens.expect("whether it takes the session of an earlier incarnation", opens.will_flush, false)?;

    node.deliver(1, Message::Decided { from: 0, entries: vec![opening(1)] });
    node.deliver(CLIENT, named_write(2));
    node.flush();
    // This write gets its number, but only the oldest one fits into the message.
    node.deliver(CLIENT, write(3));
    node.fire(Timer::Resend);
    for (first, expected) in [(opening(1), vec![]), (Entry::Noop, vec![1])] {
        let mut node = node.clone();
        let sends = installs(&mut node, first);
        node.expect("the writes whose outcome it cannot know", answered(&sends), expected)?;
    }
    Ok(())
}
