//! Cases of what a leader proposes and confirms, and of how the others learn the decisions.

use super::{Case, Cluster, Expectations, ballot, elected, heartbeat, read, receivers_and_kinds};
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::message::{Entry, Message, ReadId, Vote};
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::{Options, Role, Timer};
use paxos_spec::rules::properties::participants::Msg;
use paxos_spec::rules::scopes::probe::{
    Broken, Sends, applied, change_members, configuration, operation, session_openings,
};

pub(super) const CASES: &[Case] = &[batches, votes, reads, heartbeats, decisions];

const HEARTBEATS: [(usize, &str); 3] = [(1, "Heartbeat"), (2, "Heartbeat"), (3, "Heartbeat")];

/// Forwards `count` operations of 64 bytes each.
fn forward(count: usize) -> Msg {
    Message::Forward { operations: session_openings(count).collect(), relayed: true }
}

fn batches(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let base = || cluster.options();
    for (options, count, expected) in [
        (base(), 4, vec![2, 2]),
        (base(), 5, vec![2, 2]),
        (Options { pipeline: 2, ..base() }, 5, vec![2, 2]),
        (Options { pipeline: 3, ..base() }, 5, vec![2, 2, 1]),
        (Options { batch_max: 4, bytes_max: 128, ..base() }, 5, vec![2, 2]),
        (Options { bytes_max: 63, ..base() }, 2, vec![1]),
        (Options { window_bytes_max: 128, ..base() }, 6, vec![2, 2]),
        (Options { window_bytes_max: 127, ..base() }, 6, vec![2]),
        (Options { pipeline: 3, requests_max: 3, ..base() }, 5, vec![2, 1]),
    ] {
        let replica = cluster.with(options);
        let mut leader = elected(cluster.empty(&replica, 0, "an operation has 64 bytes, and a limit is near"));
        leader.deliver(1, forward(count));
        let size = |(dst, sent): (usize, Msg)| match sent {
            Message::Accept { entry, .. } if dst == 1 => Some(entry.operations().len()),
            _ => None,
        };
        let sizes: Vec<usize> = leader.flush().into_iter().filter_map(size).collect();
        leader.expect("the sizes of its batches", sizes, expected)?;
    }
    Ok(())
}

fn votes(cluster: &Cluster<'_>) -> Result<(), Broken> {
    for (count, waits) in [(2, false), (3, true)] {
        let mut leader = elected(cluster.empty(&cluster.listed, 0, "a batch has two operations"));
        let vote = Message::Accepted { ballot: leader.ballot(), slot: 0 };
        leader.deliver(1, forward(count));
        let sends = leader.flush();
        leader.expect(
            "what it sends",
            receivers_and_kinds(&sends),
            vec![(0, "Accept"), (1, "Accept"), (2, "Accept")],
        )?;
        leader.expect_kinds("what it sends", 1, vote.clone(), vec![])?;
        let sends = leader.fire(Timer::Resend);
        leader.expect(
            "what it sends again",
            receivers_and_kinds(&sends),
            [&HEARTBEATS[..], &[(0, "Accept"), (2, "Accept")]].concat(),
        )?;
        leader.expect_kinds("what it sends", 2, vote, HEARTBEATS.into())?;
        leader.expect("whether it has more to propose", leader.will_flush, waits)?;
        leader.flush();
        leader.deliver(1, forward(2));
        leader.expect("whether it queues applied operations", leader.will_flush, false)?;
    }
    let mut node = cluster.empty(&cluster.listed, 0, "node 0 has decided nothing");
    node.deliver(2, Message::Prepare { ballot: ballot(2) });
    node.fire(Timer::Election);
    let votes = vec![Vote { slot: 0, ballot: ballot(2), entry: Entry::Batch(session_openings(2).collect()) }];
    node.deliver(1, Message::Promise { ballot: node.ballot(), first: 0, votes });
    node.deliver(1, forward(2));
    node.expect("whether it leads, and queues what it has taken over", (node.leads(), node.will_flush), (true, false))
}

/// One round of reads is under way at a time.
fn reads(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let asks =
        |number| Message::ReadIndex { read: ReadId { origin: 1.into(), incarnation: 1, number }, relayed: false };
    let mut leader = elected(cluster.empty(&cluster.listed, 0, "node 0 leads"));
    let ballot = leader.ballot();
    let ack = |round| Message::HeartbeatAck { ballot, round };
    let before = leader.state.clone();
    leader.deliver(1, ack(0));
    leader.expect("whether that changes its state", leader.state != before, false)?;
    for (message, expected) in [(asks(1), HEARTBEATS.into()), (asks(1), vec![]), (read(1), vec![])] {
        leader.deliver(1, message);
        let sends = leader.flush();
        leader.expect("what it sends", receivers_and_kinds(&sends), expected)?;
    }
    leader.expect_kinds("what it sends", 2, ack(1), vec![(1, "ReadSlot")])?;
    let sends = leader.flush();
    leader.expect("what it sends", receivers_and_kinds(&sends), HEARTBEATS.into())?;
    let sends = leader.deliver(2, ack(2));
    leader.expect(
        "what it sends, and whether a read waits",
        (receivers_and_kinds(&sends), leader.will_flush),
        (vec![(1, "Reply")], false),
    )?;
    leader.fire(Timer::Election);
    leader.deliver(2, ack(1));
    let round = if let Role::Leading(it) = &leader.state.role { it.acknowledged.get(&2.into()) } else { None };
    leader.expect("the last round that node 2 has acknowledged", round, Some(&2))
}

fn heartbeats(cluster: &Cluster<'_>) -> Result<(), Broken> {
    for (src, decided, expected) in [(3, 2, vec![(3, "Fetch")]), (3, 1, vec![]), (1, 2, vec![])] {
        let mut node = cluster.start(0, cluster.raised(1), "slot 0 is decided; node 3 is a learner");
        node.deliver(2, Message::Prepare { ballot: Ballot { round: 9, node: 2.into() } });
        node.expect_kinds("its answer to a lower ballot", src, heartbeat(src, decided), expected)?;
    }
    let mut node = cluster.empty(&cluster.listed, 0, "a read waits for a leader");
    node.deliver(9, read(1));
    let acknowledged = (1, "HeartbeatAck");
    for (decided, expected, timers) in [
        (0, vec![acknowledged], vec![Timer::Flush, Timer::Election]),
        (1, vec![acknowledged, (1, "Fetch")], vec![Timer::Election]),
        (1, vec![acknowledged], vec![Timer::Election]),
    ] {
        let sends = node.deliver(1, heartbeat(1, decided));
        node.expect(
            "what it sends, and the timers that it sets",
            (receivers_and_kinds(&sends), &node.timers),
            (expected, &timers),
        )?;
    }
    node.deliver(1, Message::Decided { from: 0, entries: vec![Entry::Noop] });
    let mut voter = node.clone();
    voter.deliver(1, Message::Accept { ballot: ballot(1), slot: 1, entry: Entry::Noop });
    for decided in [1, 2] {
        voter.deliver(1, heartbeat(1, decided));
        voter.expect("the slots that it has decided, without a fetch", voter.state.durable.decided, decided)?;
    }
    for (decided, expected) in
        [(0, vec![acknowledged, (1, "Decided")]), (1, vec![acknowledged]), (2, vec![acknowledged, (1, "Fetch")])]
    {
        node.expect_kinds("what it sends", 1, heartbeat(1, decided), expected)?;
    }
    Ok(())
}

fn decisions(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let decided = |from, count| Message::Decided { from, entries: vec![Entry::Noop; count] };
    let mut node = cluster.empty(&cluster.listed, 0, "node 0 has decided nothing");
    for (from, count, fetches) in [(1, 1, false), (1, 0, true), (0, 0, false), (0, 2, true), (0, 2, false)] {
        let sends = node.deliver(1, decided(from, count));
        node.expect("whether it asks for more", !sends.is_empty(), fetches)?;
    }
    for (src, from, expected) in [(1, 0, vec![(1, decided(0, 2))]), (1, 2, Sends::new()), (0, 0, Sends::new())] {
        node.expect_sends("its answer", src, Message::Fetch { from, arriving: None }, expected)?;
    }
    let [other, proposed] = [1, 2].map(|count| Entry::Batch(session_openings(count).collect()));
    for (entry, next_is_chosen, leads) in
        [(&proposed, true, true), (&proposed, false, true), (&other, true, false), (&Entry::Noop, true, false)]
    {
        let mut leader = elected(cluster.empty(&cluster.listed, 0, "a batch has two operations"));
        leader.deliver(1, forward(4));
        leader.flush();
        for src in [1, 2].into_iter().filter(|_| next_is_chosen) {
            leader.deliver(src, Message::Accepted { ballot: leader.ballot(), slot: 1 });
        }
        let sends = leader.deliver(1, Message::Decided { from: 0, entries: vec![entry.clone()] });
        let announces = receivers_and_kinds(&sends).ends_with(&HEARTBEATS);
        leader.expect(
            "whether it leads, and announces slot 1",
            (leader.leads(), announces),
            (leads, leads && next_is_chosen),
        )?;
    }

    let settings = Settings::of_file(&configuration(&[0], &[]), &cluster.listed.options);
    let mut alone = elected(cluster.start(0, applied(&settings, None, 1), "node 0 is the only member"));
    let change = operation(1, change_members(1, &configuration(&[0], &[1])));
    alone.deliver(0, Message::Forward { operations: [change].into(), relayed: true });
    alone.flush();
    let sends = alone.deliver(0, Message::Accepted { ballot: alone.ballot(), slot: 1 });
    alone.expect(
        "what it sends, now that it leads in a new ballot",
        receivers_and_kinds(&sends),
        vec![(1, "Heartbeat")],
    )
}
