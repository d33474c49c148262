//! Cases of elections, of handovers, and of forged messages that a replica must ignore.

use super::{
    COMPLETE, Case, Cluster, Expectations, HORIZON, ballot, elected, fetches, heartbeat, read, receivers_and_kinds,
};
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::{Entry, Message, Vote};
use paxos_consensus::replica::{NUMBER_MAX, Options, Timer};
use paxos_spec::rules::properties::participants::Msg;
use paxos_spec::rules::scopes::probe::{Broken, Nodes, Probe, session_openings};
use stateright::actor::Id;
use std::sync::Arc;

pub(super) const CASES: &[Case] =
    &[pre_vote_requests, pre_vote_answers, acceptors, candidates, quorum_contact, handovers, forgeries];

fn pre_vote_requests(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let replica = cluster.with(Options { pre_vote: true, ..cluster.options() });
    let mut node = cluster.empty(&replica, 0, "pre-votes are on");
    node.deliver(1, heartbeat(1, 0));
    for timer in [Timer::Election, Timer::Resend] {
        let sends = node.fire(timer);
        node.expect("what it asks for", receivers_and_kinds(&sends), vec![(1, "PreVote"), (2, "PreVote")])?;
    }
    node.expect("the leader that it follows", node.state.following, None)?;
    let granted = Message::PreVoted { ballot: Ballot::default().next(0.into()) };
    node.expect("whether it counts a learner's pre-vote", has_effect(&node, 3, granted.clone()), false)?;
    for sends in [node.deliver(1, granted), node.fire(Timer::Resend)] {
        node.expect("what it asks for", receivers_and_kinds(&sends), vec![(1, "Prepare"), (2, "Prepare")])?;
    }
    let mut learner = cluster.empty(&replica, 3, "node 3 is a learner");
    learner.deliver(1, heartbeat(1, 0));
    learner.fire(Timer::Election);
    learner.expect("the leader that it follows", learner.state.following, None)
}

fn pre_vote_answers(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let asks = |src: usize, round, promised| Message::PreVote { ballot: Ballot { round, node: src.into() }, promised };
    for (number, src, round, follows, expected) in [
        (0, 1, 6, false, vec![(1, "PreVoted")]),
        (0, 1, 6, true, vec![]),
        (0, 1, 5, false, vec![]),
        (0, 3, 4, false, vec![(3, "PreVote")]),
        (3, 1, 4, false, vec![(1, "PreVote")]),
    ] {
        let mut node = cluster.start(number, cluster.raised(1), "node 3 is a learner");
        node.deliver(1, Message::Prepare { ballot: ballot(1) });
        if follows {
            node.deliver(1, heartbeat(1, 1));
        }
        node.expect_kinds("its answer", src, asks(src, round, Ballot::default()), expected)?;
    }
    let mut node = cluster.start(0, cluster.raised(1), "slot 0 has raised the level");
    node.deliver(1, Message::Prepare { ballot: ballot(1) });
    for (promised, expected) in [(ballot(1), Ballot::default()), (ballot(3), ballot(3)), (ballot(2), ballot(3))] {
        node.deliver(2, asks(2, 6, promised));
        node.expect("the highest promise of another node that it notes", node.state.outbid, expected)?;
    }
    let mut leader = elected(cluster.start(0, cluster.raised(1), "slot 0 has raised the level"));
    for (promised, expected) in [(leader.ballot(), leader.ballot()), (ballot(2), ballot(2).next(0.into()))] {
        leader.deliver(2, asks(2, 6, promised));
        leader.expect("its ballot", leader.ballot(), expected)?;
    }
    let mut node = cluster.start(0, cluster.changed(&[0, 1], &[], COMPLETE), "node 2 was removed");
    let sends = node.deliver(2, asks(2, 6, Ballot::default()));
    node.expect("its answer", sends, vec![(2, Message::Decided { from: COMPLETE, entries: Vec::new() })])
}

fn acceptors(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let prepare = Message::Prepare { ballot: ballot(1) };
    let accept = Message::Accept { ballot: ballot(1), slot: 1, entry: Entry::Noop };
    let mut promised = cluster.start(0, cluster.raised(1), "slot 0 is decided");
    promised.deliver(2, Message::Accept { ballot: Ballot { round: 1, node: 2.into() }, slot: 2, entry: Entry::Noop });
    promised.deliver(1, prepare.clone());
    promised.expect("the timers that it sets", &promised.timers, &vec![Timer::Election])?;
    let decided = Message::Decided { from: 1, entries: vec![Entry::Noop] };
    for (between, expected) in [(prepare.clone(), 1), (accept.clone(), 0), (decided, 0)] {
        let mut node = promised.clone();
        node.deliver(1, between);
        let sends = node.deliver(1, prepare.clone());
        node.expect("the number of its answers", sends.len(), expected)?;
    }
    let mut node = cluster.start(0, cluster.raised(1), "slot 0 is decided");
    node.deliver(1, heartbeat(1, 1));
    for expected in [Some(1), None] {
        node.saved = None;
        node.deliver(1, accept.clone());
        node.expect(
            "what it saves, and whom it follows",
            (node.saved, node.state.following),
            (expected, Some(ballot(1))),
        )?;
    }
    Ok(())
}

fn candidates(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let mut candidate = cluster.start(0, cluster.raised(1), "slot 0 is decided");
    candidate.deliver(9, read(1));
    candidate.flush();
    candidate.fire(Timer::Election);
    let promise = |first, votes| Message::Promise { ballot: candidate.ballot(), first, votes };
    for (first, expected) in [(1, vec![]), (2, vec![(1, "Fetch")])] {
        let mut node = candidate.clone();
        let vote = Vote { slot: 1 + HORIZON, ballot: ballot(2), entry: Entry::Noop };
        node.expect_kinds("what it asks for, beyond its horizon", 1, promise(first, vec![vote]), expected)?;
    }
    let mut node = candidate.clone();
    for (src, expected) in [(1, vec![(1, "Fetch")]), (1, vec![]), (2, vec![(1, "Fetch")])] {
        node.expect_kinds("what it asks for", src, promise(2, Vec::new()), expected)?;
    }
    let sends = node.deliver(1, Message::Decided { from: 1, entries: vec![Entry::Noop] });
    let announced = vec![(1, "Fetch"), (1, "Heartbeat"), (2, "Heartbeat"), (3, "Heartbeat")];
    node.expect("what it sends", receivers_and_kinds(&sends), announced)?;
    node.expect("the timers that it sets", &node.timers, &vec![Timer::Election, Timer::Flush])?;

    let mut node = cluster.empty(&cluster.listed, 0, "node 0 has decided nothing");
    node.fire(Timer::Election);
    let promise = |first, votes| Message::Promise { ballot: Ballot::default().next(0.into()), first, votes };
    node.expect("whether it counts a learner's promise", has_effect(&node, 3, promise(0, Vec::new())), false)?;
    node.deliver(1, promise(1, Vec::new()));
    let sends = node.fire(Timer::Resend);
    node.expect(
        "what it asks for again",
        receivers_and_kinds(&sends),
        vec![(1, "Prepare"), (2, "Prepare"), (1, "Fetch")],
    )?;

    let mut initial_member = cluster.empty(&cluster.listed, 0, "node 0 has a store for a new cluster");
    initial_member.state.durable = Arc::new(Durable::of_initial_member(77));
    initial_member.fire(Timer::Election);
    initial_member.deliver(1, promise(0, vec![Vote { slot: 0, ballot: Ballot::default(), entry: Entry::Noop }]));
    initial_member.expect(
        "the timer with which it waits for the last voter",
        &initial_member.timers,
        &vec![Timer::Resend],
    )
}

/// Checks that a leader keeps leading while it hears from a quorum of each configuration in which
/// it proposes.
fn quorum_contact(cluster: &Cluster<'_>) -> Result<(), Broken> {
    for (slots, heard, by_vote, stays) in [
        (2, &[][..], false, false),
        (2, &[1], false, true),
        (2, &[1], true, true),
        (3, &[1], false, false),
        (3, &[3], false, false),
        (3, &[1, 3], false, true),
    ] {
        let mut node = cluster.start(0, cluster.changed(&[0, 3], &[1], slots), "nodes 0 and 3 vote from slot 5 on");
        node.fire(Timer::Election);
        node.promise(&[1, 3].into());
        node.flush();
        node.fire(Timer::Election);
        let ballot = node.ballot();
        for src in heard {
            let late_vote = Message::Accepted { ballot, slot: 0 };
            node.deliver(*src, if by_vote { late_vote } else { Message::HeartbeatAck { ballot, round: 0 } });
        }
        node.fire(Timer::Election);
        node.expect("whether it still leads", node.leads(), stays)?;
    }
    Ok(())
}

fn handovers(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let successors = |leader: &Probe<'_>, to: Option<usize>| -> Nodes {
        leader.clone().deliver(9, Message::HandOver { to: to.map(Into::into) }).iter().map(|(dst, _)| *dst).collect()
    };
    let leader = elected(cluster.empty(&cluster.listed, 0, "the cluster is at level 0"));
    leader.expect("whom it asks to take over", successors(&leader, None), Nodes::new())?;
    let mut leader = elected(cluster.start(0, cluster.raised(1), "node 3 is a learner"));
    for (to, expected) in [(None, Some(1)), (Some(2), Some(2)), (Some(0), None), (Some(3), None)] {
        leader.expect("whom it asks to take over", successors(&leader, to), expected.into_iter().collect())?;
    }
    let mut later = leader.clone();
    later.fire(Timer::Election);
    later.deliver(2, Message::HeartbeatAck { ballot: leader.ballot(), round: 0 });
    later.expect("whom it prefers", successors(&later, None), [2].into())?;
    leader.deliver(1, Message::Forward { operations: session_openings(3).skip(2).collect(), relayed: true });
    leader.flush();
    leader.deliver(2, Message::Accepted { ballot: leader.ballot(), slot: 1 });
    leader.expect("whom it prefers", successors(&leader, None), [2].into())?;

    for (number, src, decided, expected) in
        [(0, 1, HORIZON, true), (0, 1, HORIZON + 1, false), (0, 2, 1, false), (3, 1, 1, false)]
    {
        let mut node = cluster.start(number, cluster.raised(1), "slot 0 is decided; node 3 is a learner");
        node.deliver(1, heartbeat(1, 1));
        let takes_over = has_effect(&node, src, Message::TakeOver { ballot: ballot(src), decided });
        node.expect("whether it takes over", takes_over, expected)?;
    }
    Ok(())
}

/// Returns whether a message has an effect: it changes the node's state, or causes a reply other
/// than a `Fetch`.
fn has_effect(node: &Probe<'_>, src: usize, message: Msg) -> bool {
    let mut after = node.clone();
    !after.deliver(src, message).iter().all(|(_, sent)| fetches(sent)) || after.state != node.state
}

/// Checks that a replica ignores a ballot that does not belong to its sender, that a non-voter has
/// begun, or whose number is close to overflowing.
fn forgeries(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let mut node = cluster.empty(&cluster.listed, 0, "the cluster is at level 0; node 3 is a learner");
    type InBallot = fn(Ballot) -> Msg;
    let kinds: [(InBallot, bool); 5] = [
        (|ballot| Message::PreVote { ballot, promised: Ballot::default() }, false),
        (|ballot| Message::Prepare { ballot }, false),
        (|ballot| Message::Accept { ballot, slot: 0, entry: Entry::Noop }, false),
        (|ballot| Message::Heartbeat { ballot, decided: 0, round: 0 }, true),
        (|ballot| Message::AskLevel { ballot }, true),
    ];
    for (message, of_any_member) in kinds {
        let sent: [(usize, usize, u64); 4] = [(1, 1, NUMBER_MAX - 1), (1, 1, NUMBER_MAX), (1, 2, 5), (3, 3, 5)];
        let handled =
            sent.map(|(src, owner, round)| has_effect(&node, src, message(Ballot { round, node: Id::from(owner) })));
        let what = format!(
            "whether it handles `{}` in its own, a too high, a foreign and a learner's ballot",
            message(ballot(1)).properties().name
        );
        node.expect(&what, handled, [true, false, false, of_any_member])?;
    }
    let pieces: Vec<_> = cluster.raised(1).pieces(None).collect();
    for (number, expected) in [(NUMBER_MAX - 1, true), (NUMBER_MAX, false)] {
        let pre_vote = Message::PreVote { ballot: ballot(1), promised: Ballot { round: number, node: 2.into() } };
        let chunk = Message::Part { slot: number, after: None, pieces: pieces.clone(), last: false };
        let handled = [pre_vote, chunk].map(|message| has_effect(&node, 1, message));
        node.expect("whether it handles a high promise, and a chunk of a high slot", handled, [expected; 2])?;
    }
    node.deliver(1, heartbeat(1, 0));
    let forged = Message::TakeOver { ballot: ballot(1), decided: 0 };
    node.expect("whether it takes over when another node than its leader asks", has_effect(&node, 2, forged), false)
}
