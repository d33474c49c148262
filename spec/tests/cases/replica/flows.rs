//! Cases of flow control: what a replica sends under a given [`SendLimits`] and [`Window`]. Also
//! covers the backoff of the election timer.

use super::requests::{CLIENT, follower, forwarded, named_write};
use super::transfers::{chunk, decide, fetch, options, sender};
use super::{Case, Cluster, ballot, elected, heartbeat, read, receivers_and_kinds};
use paxos_consensus::replica::backoff::ElectionBackoff;
use paxos_consensus::replica::inputs::{HandoverTarget, ProposalsToResend, SendLimits, Window};
use paxos_consensus::replica::message::{Act, Message, OperationId, Request, SessionId, operation_bytes};
use paxos_consensus::replica::{Options, Timer};
use paxos_spec::rules::properties::audit::Audit;
use paxos_spec::rules::scopes::probe::{Broken, Probe, Sends, change_members, proposes, session_openings};
use paxos_spec::rules::scopes::sequences::lists;
use std::time::Duration;

pub(super) const CASES: &[Case] =
    &[routes, repeats, proposals, windows, transfer_timeouts, backoff, backoff_in_turns, flow_in_traces];

fn fire(node: &mut Probe<'_>, timer: Timer, flow: SendLimits) -> Sends {
    node.measured.flow = Some(flow);
    node.fire(timer)
}

fn routes(cluster: &Cluster<'_>) -> Result<(), Broken> {
    for (timer, route, expected) in [
        (Timer::Flush, None, vec![]),
        (Timer::Flush, Some(1), vec![(1, "Forward")]),
        (Timer::Flush, Some(2), vec![(2, "Forward")]),
        (Timer::Resend, None, vec![]),
        (Timer::Resend, Some(1), vec![(1, "Forward")]),
        (Timer::Resend, Some(2), vec![(2, "Forward"), (2, "Fetch")]),
    ] {
        let mut node = follower(cluster, &cluster.listed);
        node.deliver(CLIENT, named_write(1));
        let sends = fire(&mut node, timer, SendLimits { route: route.map(usize::into), ..SendLimits::default() });
        node.expect(&format!("what it sends with the route {route:?}"), receivers_and_kinds(&sends), expected)?;
    }
    let mut node = cluster.empty(&cluster.listed, 0, "node 0 follows nobody");
    node.deliver(CLIENT, named_write(1));
    let sends = fire(&mut node, Timer::Flush, SendLimits { route: Some(2.into()), ..SendLimits::default() });
    node.expect("what it sends to a relay before the resend tick", receivers_and_kinds(&sends), vec![])?;
    for (batch_bytes, expected) in [(None, 1), (Some(1), 2)] {
        let mut node = follower(cluster, &cluster.listed);
        node.deliver(CLIENT, named_write(1));
        node.deliver(CLIENT, named_write(2));
        let sends =
            fire(&mut node, Timer::Flush, SendLimits { route: Some(1.into()), batch_bytes, ..SendLimits::default() });
        node.expect(
            &format!("the forwards for two writes, with batches of {batch_bytes:?} bytes"),
            sends.len(),
            expected,
        )?;
    }
    Ok(())
}

fn repeats(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let mut node = follower(cluster, &cluster.listed);
    let polling = |number, act| {
        let id = OperationId { session: SessionId { slot: 99, position: 0 }, sequence: number };
        Message::Request { number, timeout_ms: 1000, request: Request::Write { session: Some((id, 1)), act } }
    };
    let raise = polling(8, Act::RaiseLevel(cluster.settings.clone().into()));
    for request in
        [named_write(5), read(6), named_write(7), raise, polling(9, change_members(1, cluster.settings.latest()))]
    {
        node.deliver(CLIENT, request);
    }
    node.flush();
    let first = node.state.gateway.writes.keys().next().copied().unwrap_or_default();
    // The read is in round 1.
    for (due, expected) in (0..).zip([vec![8, 9], vec![5, 8, 9], vec![5, 8, 9, 1], vec![5, 7, 8, 9, 1]]) {
        let flow = SendLimits { route: Some(1.into()), requests_below: first + due, ..SendLimits::default() };
        let sends = fire(&mut node, Timer::Resend, flow);
        node.expect(&format!("what it repeats if {due} requests are due"), forwarded(&sends), expected)?;
    }
    Ok(())
}

fn proposals(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let mut node = elected(cluster.empty(&cluster.listed, 0, "node 0 has decided nothing, and has a pipeline of 1"));
    for (operation, lacking) in session_openings(5).zip([1, 0, 0, 0, 1]) {
        let batch_bytes = Some(operation_bytes::<Audit>(&operation) + lacking);
        let is_first = node.measured.flow.replace(SendLimits { batch_bytes, ..SendLimits::default() }).is_none();
        let actual = proposes(&node.forward(&operation), &operation);
        node.expect(
            &format!("whether it proposes a batch that lacks {lacking} bytes"),
            actual,
            is_first || lacking == 0,
        )?;
    }
    for (voter, slot) in [(0, 0), (0, 1), (1, 2), (0, 3)] {
        node.deliver(voter, Message::Accepted { ballot: node.ballot(), slot });
    }
    for (voter, expected) in
        [(None, vec![(0, 2)]), (Some(1), vec![(1, 1), (0, 2)]), (Some(2), vec![(2, 1), (0, 2), (2, 2)])]
    {
        let proposals = voter.map(|voter: usize| ProposalsToResend { voter: voter.into(), from: 1, below: 3 });
        let sends = fire(&mut node, Timer::Resend, SendLimits { proposals, ..SendLimits::default() });
        let accept = |(dst, sent)| if let Message::Accept { slot, .. } = sent { Some((dst, slot)) } else { None };
        let actual = Vec::from_iter(sends.into_iter().filter_map(accept));
        node.expect(&format!("the voters and slots of its repeats for {proposals:?}"), actual, expected)?;
    }
    Ok(())
}

fn windows(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let replica = cluster.with(Options { snapshot_every: 100, ..cluster.options() });
    let mut node = sender(cluster, &replica);
    decide(&mut node, 5);
    let window = |chunks| Window { chunks, chunk_bytes: 128, ..Window::default() };
    node.measured.window = Some(window(0));
    let actual = (node.deliver(1, fetch(0, None)).len(), node.state.serving.len());
    node.expect("its chunks and transfers with a closed window", actual, (0, 0))?;
    for (chunks, next, expected) in
        [(1, 0, vec![(3, 2)]), (2, 0, vec![(3, 2), (5, 2)]), (3, 5, vec![(5, 2), (7, 1)]), (1, 9, vec![])]
    {
        node.measured.window = Some(Window { next, ..window(chunks) });
        let first_slot_and_count =
            |(_, sent)| if let Message::Decided { from, entries } = sent { Some((from, entries.len())) } else { None };
        for asking in [fetch(3, None), heartbeat(1, 3)] {
            let actual = Vec::from_iter(node.deliver(1, asking).into_iter().filter_map(first_slot_and_count));
            node.expect(
                &format!("the slots and lengths of up to {chunks} chunks from slot {next} on"),
                &actual,
                &expected,
            )?;
        }
    }
    let both = [false, true].map(|last| (1, chunk(cluster, 3, last)));
    for (chunks, has_half, snapshot, items, expected) in [
        (1, None, 3, 0, 0..1),
        (3, None, 3, 0, 0..2),
        (3, None, 2, 2, 0..2),
        (3, None, 3, 2, 1..2),
        (3, None, 3, 9, 2..2),
        (3, Some(3), 3, 0, 1..2),
        (3, Some(3), 3, 2, 2..2),
    ] {
        let window = *node.measured.window.insert(Window { snapshot, items, ..window(chunks) });
        let sends = node.deliver(1, fetch(0, has_half));
        node.expect(&format!("its answer with {window:?}"), &sends[..], &both[expected])?;
    }
    Ok(())
}

fn transfer_timeouts(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let replica = cluster.with(options(cluster));
    let mut node = sender(cluster, &replica);
    node.deliver(1, fetch(0, None));
    node.deliver(2, chunk(cluster, 6, false));
    for (awaits_chunk, ticks) in [(true, 0), (false, 1)] {
        fire(&mut node, Timer::Resend, SendLimits { awaits_chunk, ..SendLimits::default() });
        let actual = (node.state.stalled, node.state.serving.values().next().map(|transfer| transfer.silent));
        node.expect("the ticks that it has counted as a receiver and as a sender", actual, (ticks, Some(ticks)))?;
    }
    Ok(())
}

fn backoff(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let replica = cluster.with(Options { pre_vote: true, ..cluster.options() });
    let mut node = cluster.empty(&replica, 0, "node 0 has decided nothing, and its first election timeout is 3 s");
    let mut backoff = ElectionBackoff::default();
    let seconds =
        |backoff: ElectionBackoff, cap| backoff.timeout(Duration::from_secs(3), Duration::from_secs(cap)).as_secs();
    let first = ballot(1).next(0.into());
    let second = ballot(1).next(0.into()).next(0.into());
    let promise = Message::Promise { ballot: second, first: 0, votes: Vec::new() };
    let ack = Message::HeartbeatAck { ballot: second, round: 0 };
    for (role, messages, expected) in [
        ("a new node", vec![], 3),
        ("a follower", vec![heartbeat(1, 0)], 6),
        ("an acceptor", vec![Message::Prepare { ballot: ballot(1) }], 12),
        ("a node whose pre-votes are unanswered", vec![], 12),
        ("a candidate", vec![Message::PreVoted { ballot: first }], 24),
        ("a leader with a quorum", vec![Message::PreVoted { ballot: second }, promise, ack], 24),
        ("a leader without a quorum", vec![], 48),
    ] {
        messages.into_iter().for_each(|message| drop(node.deliver(1, message)));
        backoff.on_timeout(&replica, 0.into(), &node.state);
        node.fire(Timer::Election);
        node.expect(&format!("its next timeout as {role}"), seconds(backoff, 99), expected)?;
    }
    node.expect("its timeouts with caps of 40 s and 2 s", [40, 2].map(|cap| seconds(backoff, cap)), [40, 3])?;
    [12, 6, 3, 3].into_iter().try_for_each(|expected| {
        backoff.on_stable_leader();
        node.expect("its timeout after a stable period", seconds(backoff, 99), expected)
    })
}

/// Before each of four timeouts, any node or none begins a ballot, and may get to lead in it.
fn backoff_in_turns(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let replica = cluster.with(Options { pre_vote: true, ..cluster.options() });
    for turns in lists(&[None, Some((0, false)), Some((1, false)), Some((1, true)), Some((2, false))], 4) {
        let mut node = cluster.empty(&replica, 0, "node 0 has decided nothing, and its first election timeout is 1 s");
        let mut backoff = ElectionBackoff::default();
        let mut expected = 1;
        node.fire(Timer::Election);
        for turn in turns {
            if let Some((owner, leads)) = turn {
                let ballot = node.state.durable.promised.next(usize::into(owner));
                match (owner, leads) {
                    (0, _) => node.deliver(1, Message::PreVoted { ballot }),
                    (_, false) => node.deliver(owner, Message::Prepare { ballot }),
                    (_, true) => node.deliver(owner, Message::Heartbeat { ballot, decided: 0, round: 0 }),
                };
                expected *= 2;
            }
            backoff.on_timeout(&replica, 0.into(), &node.state);
            node.fire(Timer::Election);
            node.expect(
                "its next timeout",
                backoff.timeout(Duration::from_secs(1), Duration::MAX).as_secs(),
                expected,
            )?;
        }
    }
    Ok(())
}

/// Checks that traces record the successor that the node has picked, which a replay needs. Traces
/// of earlier releases have no such field.
fn flow_in_traces(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let node = cluster.empty(&cluster.listed, 0, "a flow is written to a trace");
    let is_written = [HandoverTarget::Unmeasured, HandoverTarget::Nobody].map(|successor| {
        serde_json::to_string(&SendLimits { successor, ..SendLimits::default() })
            .is_ok_and(|line| line.contains("successor"))
    });
    node.expect("whether it has a successor, if none was measured and if none is wanted", is_written, [false, true])
}
