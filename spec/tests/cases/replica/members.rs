//! Cases of membership changes, and of nodes that join.

use super::{COMPLETE, Case, Cluster, Expectations, ballot, elected, fetches, has, heartbeat};
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::inputs::SendLimits;
use paxos_consensus::replica::message::{Act, Entry, Message, ReadId};
use paxos_consensus::replica::{Role, Timer};
use paxos_spec::rules::scopes::probe::{
    Broken, Probe, change_members, configuration, operation, proposes, session_openings,
};
use std::sync::Arc;

pub(super) const CASES: &[Case] = &[non_voters, candidates, leaders, strangers, unlisted_leaders, joiners];

fn non_voters(cluster: &Cluster<'_>) -> Result<(), Broken> {
    for (node, snapshot, has_promised, reports_promise) in [
        (0, cluster.changed(&[1, 2], &[0], COMPLETE), true, true),
        (0, cluster.changed(&[1, 2], &[0], COMPLETE), false, false),
        (0, cluster.changed(&[1, 2], &[], COMPLETE), true, false),
        (3, cluster.raised(1), true, false),
    ] {
        let mut node = cluster.start(node, snapshot, "the node was demoted, was removed, or has never voted");
        if has_promised {
            Arc::make_mut(&mut node.state.durable).promised = ballot(1);
        }
        let sends = node.fire(Timer::Election);
        node.expect("whether it reports its promise", !sends.is_empty(), reports_promise)?;
    }
    for (number, slots, follows) in [(3, 1, false), (3, 1, true), (3, 0, false), (0, 1, false)] {
        let mut node = cluster.start(number, cluster.raised(slots), "node 3 is a learner; slot 0 raises the level");
        if follows {
            node.deliver(1, Message::Heartbeat { ballot: ballot(1), decided: slots, round: 0 });
        }
        let sends = node.fire(Timer::Resend);
        node.expect("whether it asks the voters", has(&sends, fetches), number == 3 && slots > 0 && !follows)?;
        node.expect("whether it may be switched off", node.state.has_left(number.into()), false)?;
    }
    Ok(())
}

/// A candidate keeps its ballot unless it learns of other members.
fn candidates(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let mut candidate = cluster.start(0, cluster.raised(1), "slot 0 has raised the level");
    candidate.fire(Timer::Election);
    let learns = |snapshot: Executor<_>| {
        let mut node = candidate.clone();
        let slot = snapshot.applied;
        let pieces = snapshot.pieces(None).collect();
        node.deliver(1, Message::Part { slot, after: None, pieces, last: true });
        node
    };
    for (node, expected) in [
        (learns(cluster.raised(COMPLETE)), (true, false)),
        (learns(cluster.changed(&[0, 1], &[], COMPLETE)), (true, true)),
        (learns(cluster.changed(&[1, 2], &[0], COMPLETE)), (false, false)),
    ] {
        let actual = (matches!(node.state.role, Role::Preparing(_)), node.ballot() > candidate.ballot());
        node.expect("whether it is a candidate, and has a new ballot", actual, expected)?;
    }
    // A leader that learns of the change has begun its new ballot already.
    let mut leader = elected(cluster.start(0, cluster.raised(1), "slot 0 has raised the level"));
    let before = leader.ballot();
    let change = operation(1, change_members(1, &configuration(&[0, 1], &[])));
    leader.forward(&change);
    leader.deliver(1, Message::Decided { from: 1, entries: vec![Entry::Batch([change].into())] });
    leader.expect("its ballot", leader.ballot(), before.next(0.into()))
}

fn leaders(cluster: &Cluster<'_>) -> Result<(), Broken> {
    for slots in [COMPLETE - 1, COMPLETE] {
        let mut node = cluster.start(0, cluster.changed(&[0, 1], &[], slots), "slot 1 has changed the members");
        let leader = elected(node.clone());
        leader.expect("whether it has slots to fill", leader.will_flush, slots < COMPLETE)?;
        node.deliver(1, Message::Heartbeat { ballot: ballot(1), decided: slots, round: 0 });
        node.expect("whether it has slots to fill", node.will_flush, false)?;
    }
    let mut leader = elected(cluster.start(0, cluster.changed(&[0, 1], &[], 2), "slot 1 has changed the members"));
    leader.deliver(1, Message::Forward { operations: session_openings(5).skip(2).collect(), relayed: true });
    let sends = leader.flush();
    let fills = has(&sends, |message| matches!(message, Message::Accept { entry: Entry::Noop, .. }));
    leader.expect("whether it proposes a no-op while operations wait", fills, false)?;

    let mut leader = elected(cluster.start(0, cluster.changed(&[1, 2], &[0, 3], 2), "slot 1 has demoted node 0"));
    leader.deliver(3, Message::KnownLevel { ballot: leader.ballot(), level: 1, decided: None });
    for (voters, expected) in [([1, 2, 0], true), ([1, 2, 3], false)] {
        let mut leader = leader.clone();
        let change = operation(2, change_members(2, &configuration(&voters, &[])));
        let sends = leader.forward(&change);
        leader.expect("whether it promotes a node that has reported no slot", proposes(&sends, &change), expected)?;
    }
    // A learner of a lower level cannot apply the log, however near it is.
    for level in [0, 1] {
        let mut leader = leader.clone();
        let change = operation(2, change_members(2, &configuration(&[1, 2, 3], &[])));
        leader.deliver(3, Message::KnownLevel { ballot: leader.ballot(), level, decided: Some(COMPLETE) });
        let sends = leader.forward(&change);
        leader.expect("whether it promotes a learner that is up to date", proposes(&sends, &change), level == 1)?;
    }
    Ok(())
}

/// At level 0, a node that the file does not list may only show that the level was raised.
fn strangers(cluster: &Cluster<'_>) -> Result<(), Broken> {
    const STRANGER: usize = 4;
    let plain = cluster.with_sessions(1);
    let node = cluster.start(0, plain.clone(), "the cluster is at level 0, and its file does not list node 4");
    let raise = Entry::Batch([operation(1, Act::RaiseLevel(cluster.settings.clone().into()))].into());
    let part = |pieces| Message::Part { slot: 5, after: None, pieces, last: true };
    for (message, expected) in [
        (Message::Decided { from: 1, entries: vec![Entry::Noop, raise] }, true),
        (Message::Decided { from: 1, entries: vec![Entry::Noop] }, false),
        (part(cluster.raised(5).pieces(None).collect()), true),
        (part(plain.pieces(None).collect()), false),
        (Message::Fetch { from: 0, arriving: None }, false),
        (Message::Accept { ballot: ballot(STRANGER), slot: 1, entry: Entry::Noop }, false),
    ] {
        let mut after = node.clone();
        let sends = after.deliver(STRANGER, message);
        after.expect("whether it handles the message", !sends.is_empty() || after.state != node.state, expected)?;
    }
    for (src, follows) in [(STRANGER, false), (STRANGER, true), (2, false)] {
        let mut node = node.clone();
        if follows {
            node.deliver(1, Message::Heartbeat { ballot: ballot(1), decided: 1, round: 0 });
        }
        let sends = node.deliver(src, Message::Prepare { ballot: ballot(STRANGER) });
        node.expect("whether it asks for the log", has(&sends, fetches), src == STRANGER && !follows)?;
    }
    Ok(())
}

/// A replica learns the log from a leader that it does not list, and gives that leader nothing.
fn unlisted_leaders(cluster: &Cluster<'_>) -> Result<(), Broken> {
    const NEWER: usize = 4;
    let mut node = cluster.start(0, cluster.raised(1), "the log does not list node 4 yet");
    node.expect_kinds("its answer to the first heartbeat", NEWER, heartbeat(NEWER, 9), vec![(NEWER, "Fetch")])?;
    node.expect_kinds("its answer to the next heartbeat", NEWER, heartbeat(NEWER, 9), vec![])?;
    let pre_vote = Message::PreVote { ballot: ballot(NEWER), promised: ballot(NEWER) };
    node.expect_kinds("its answer to a pre-vote", NEWER, pre_vote, vec![(NEWER, "Fetch")])?;
    let read = ReadId { origin: NEWER.into(), incarnation: 1, number: 1 };
    node.expect_kinds("what it relays to node 4", 1, Message::ReadSlot { read, slot: 1 }, vec![])?;

    let mut asked = node.clone();
    asked.measured.flow = Some(SendLimits { route: Some(NEWER.into()), ..SendLimits::default() });
    asked.deliver(9, super::read(1));
    let sends = asked.fire(Timer::Resend);
    asked.expect("what it sends by a route to node 4", sends, vec![])?;

    let added = Entry::Batch([operation(1, change_members(1, &configuration(&[0, 1, 2], &[NEWER])))].into());
    node.deliver(NEWER, Message::Decided { from: 1, entries: vec![added] });
    node.deliver(NEWER, heartbeat(NEWER, 2));
    node.expect("its leader", node.state.following, Some(ballot(NEWER)))?;

    let mut node = cluster.start(0, cluster.changed(&[0, 1, 2], &[5], 2), "node 4 can no longer be added");
    node.expect_kinds("its answer to a heartbeat", NEWER, heartbeat(NEWER, 9), vec![])?;

    let mut node = Probe::start(cluster.tally, &cluster.joining, 5, Executor::default(), "node 5 has no file");
    node.deliver(NEWER, heartbeat(NEWER, 9));
    let pieces = cluster.raised(1).pieces(None).collect();
    node.deliver(NEWER, Message::Part { slot: 1, after: None, pieces, last: true });
    node.expect("its leader after a snapshot that does not list node 4", node.state.following, None)
}

/// A node that joins begins with a snapshot that has the settings.
fn joiners(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let snapshot_to_send = |node: &Probe<'_>, dst| {
        let sends = node.clone().deliver(dst, Message::Fetch { from: 0, arriving: None });
        sends.iter().find_map(|(_, message)| if let Message::Part { slot, .. } = message { Some(*slot) } else { None })
    };
    let plain = cluster.with_sessions(1);
    let mut node = cluster.start(0, plain, "node 0 has a snapshot of level 0, and its file does not list node 4");
    let settings = Arc::new(cluster.settings_with_node_4());
    let raise = Entry::Batch([operation(1, Act::RaiseLevel(settings.clone()))].into());
    node.deliver(1, Message::Decided { from: 1, entries: vec![raise] });
    node.expect("the snapshots for nodes 3 and 4", [3, 4].map(|dst| snapshot_to_send(&node, dst)), [Some(1), Some(2)])?;

    let empty = Executor { settings: Some(settings), ..Executor::default() };
    let node = cluster.start(0, empty, "node 0 was recovered before it had decided a slot");
    node.expect("the snapshot for node 4", snapshot_to_send(&node, 4), None)?;

    let mut node = Probe::start(cluster.tally, &cluster.joining, 4, Executor::default(), "node 4 has no file");
    node.deliver(1, Message::Prepare { ballot: ballot(1) });
    node.expect("its promise", node.ballot(), ballot(1))?;
    node.deliver(1, Message::Decided { from: 0, entries: vec![Entry::Noop] });
    node.expect("the snapshot for node 3", snapshot_to_send(&node, 3), None)
}
