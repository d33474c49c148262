//! Cases of when a replica takes a shortcut, and when its read rounds and batches overlap.

use super::requests::CLIENT;
use super::{COMPLETE, Case, Cluster, Expectations, ballot, elected, heartbeat, read, receivers_and_kinds};
use paxos_consensus::replica::Replica;
use paxos_consensus::replica::Timer;
use paxos_consensus::replica::inputs::SendLimits;
use paxos_consensus::replica::message::{Act, Entry, Message, ReadId};
use paxos_spec::rules::properties::participants::Msg;
use paxos_spec::rules::scopes::probe::{Broken, change_members, configuration, operation, session_openings};
use std::time::Duration;

pub(super) const CASES: &[Case] = &[leading, exceptions, following, overlap];

fn read_index(origin: usize, number: u64, relayed: bool) -> Msg {
    Message::ReadIndex { read: ReadId { origin: origin.into(), incarnation: 1, number }, relayed }
}

fn leading(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let change = change_members(1, cluster.settings.latest());
    for (situation, snapshot, act, expected) in [
        ("the members are steady", cluster.changed(&[0, 1, 2], &[3], COMPLETE), Act::OpenSession, true),
        ("a change is incomplete", cluster.changed(&[0, 1, 2], &[3], COMPLETE - 1), Act::OpenSession, false),
        ("a change is proposed", cluster.raised(1), change, false),
        ("there are four voters", cluster.changed(&[0, 1, 2, 3], &[], COMPLETE), Act::OpenSession, false),
    ] {
        let slot = snapshot.applied;
        let mut node = elected(cluster.start(0, snapshot, situation));
        node.forward(&operation(slot, act));
        let only = |kinds: &[_]| if expected { kinds.to_vec() } else { Vec::new() };
        let vote = Message::Accepted { ballot: node.ballot(), slot };
        node.clone().expect_kinds("what another's vote makes it send", 1, vote.clone(), vec![])?;
        node.expect_kinds("who gets its vote", 0, vote.clone(), only(&[(1, "Accepted"), (2, "Accepted")]))?;
        node.expect_kinds("who gets it again", 0, vote, vec![])?;
        node.expect_kinds("its answer to a follower", 1, read_index(1, 1, true), only(&[(1, "ReadSlot")]))?;
        node.expect("whether it also begins a round", node.will_flush, !expected)?;
        for (src, request) in [(1, read_index(1, 2, false)), (1, read_index(2, 1, true)), (3, read_index(3, 1, true))] {
            node.expect_kinds("its answer to a read that needs a round", src, request, vec![])?;
        }
    }
    Ok(())
}

/// Checks what [`leading`] does not cover: all its cases have one proposal, and allow shortcuts.
fn exceptions(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let mut node = elected(cluster.start(0, cluster.raised(1), "nothing is proposed"));
    node.shortcuts = false;
    node.expect_kinds("its answer to a follower without shortcuts", 1, read_index(1, 1, true), vec![])?;
    node.shortcuts = true;
    node.expect_kinds("its answer with them", 1, read_index(1, 2, true), vec![(1, "ReadSlot")])
}

fn following(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let five = Replica::new(configuration(&[0, 1, 2, 3, 4], &[]), cluster.options());
    let three = &cluster.listed;
    for (replica, is_allowed, leader, expected) in
        [(three, true, 1, true), (three, false, 1, false), (three, true, 2, false), (&five, true, 1, false)]
    {
        let mut node = cluster.empty(replica, 0, "node 0 has decided nothing");
        node.shortcuts = is_allowed;
        node.deliver(1, Message::Accept { ballot: ballot(1), slot: 0, entry: Entry::Noop });
        node.deliver(leader, heartbeat(leader, 0));
        for src in [2, 1, 0] {
            let sends = node.deliver(src, Message::Accepted { ballot: ballot(1), slot: 0 });
            let expected = (Vec::from_iter((expected && src == 1).then_some((0, "Accepted"))), expected && src == 0);
            node.expect(
                "what it sends, and whether it decides",
                (receivers_and_kinds(&sends), node.state.durable.decided == 1),
                expected,
            )?;
        }
        node.deliver(CLIENT, read(1));
        let sends = node.flush();
        node.expect("how it asks for a read", sends, vec![(leader, read_index(0, 1, is_allowed))])?;
    }
    Ok(())
}

fn overlap(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let now = Some(Duration::ZERO);
    let soon = Some(Duration::from_millis(1));
    // For each of three requests: whether it leaves, and whether a flush is set for it.
    for (wait, expected) in
        [(None, [(false, false); 2]), (soon, [(false, true); 2]), (now, [(true, false), (false, false)])]
    {
        let leader = elected(cluster.start(0, cluster.raised(1), "the window is 2, and the pipeline is 1"));
        let mut writes = leader.clone();
        let mut reads = leader;
        writes.measured.flow = Some(SendLimits { next_batch: wait, ..SendLimits::default() });
        reads.measured.flow = Some(SendLimits { next_round: wait, ..SendLimits::default() });
        for (expected, (number, open)) in
            [(true, false)].into_iter().chain(expected).zip((1..).zip(session_openings(5).skip(2)))
        {
            reads.deliver(1, read_index(1, number, false));
            let actual = (!reads.fire(Timer::Flush).is_empty(), reads.timers.contains(&Timer::Flush));
            reads.expect(&format!("a round that may overlap after {wait:?}"), actual, expected)?;
            // The third write would fill a batch.
            if number < 3 {
                let actual = (!writes.forward(&open).is_empty(), writes.will_flush);
                writes.expect(&format!("a batch that may overlap after {wait:?}"), actual, expected)?;
            }
        }
    }
    Ok(())
}
