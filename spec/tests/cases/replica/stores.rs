//! Cases of bootstrap, of comparing states, of recovery, and of decoding settings from bytes.

use super::{COMPLETE, Case, Cluster, ballot, elected, has};
use paxos_consensus::kv::{Command, Put};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::Timer;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::comparison::Comparison;
use paxos_consensus::replica::configuration::Role;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Entry, Message, Operation, Vote};
use paxos_consensus::replica::operation::operation_bytes;
use paxos_consensus::replica::registration::{Registration, TEXT_MAX};
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::snapshot_items::SnapshotKey;
use paxos_spec::rules::properties::audit::{Audit, Tagged};
use paxos_spec::rules::scopes::probe::{Broken, Nodes, configuration, operation, receivers, session_openings};
use stateright::actor::Id;
use std::sync::Arc;

pub(super) const CASES: &[Case] = &[bootstrap, learners, comparisons, verdicts, ranges, recovery, settings];

fn bootstrap(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let mut initial_member = cluster.start(0, Executor::default(), "node 0 has a store for a new cluster");
    initial_member.state.durable = Arc::new(Durable::of_initial_member(77));
    let mut voter = initial_member.clone();
    let id = initial_member.state.durable.incarnation;
    initial_member.fire(Timer::Election);
    let votes = vec![Vote { slot: 0, ballot: Ballot::default(), entry: Entry::Noop }];
    let marked = Message::Promise { ballot: initial_member.ballot(), first: 0, votes };
    let mut beside_older = initial_member.clone();
    beside_older.promise(&[1].into());
    beside_older.expect("whether it leads at once beside an older store", beside_older.leads(), true)?;
    initial_member.deliver(1, marked.clone());
    initial_member.expect(
        "whether it bootstraps before the last voter has had time to answer",
        initial_member.leads(),
        false,
    )?;
    let raises = |operation: &Operation<Tagged>| matches!(operation, Operation::InSession { act: Act::RaiseLevel(to), .. } if to.cluster_id == id);
    let sends = initial_member.deliver(2, marked);
    let bootstraps =
        has(&sends, |sent| matches!(sent, Message::Accept { entry, .. } if entry.operations().iter().any(raises)));
    initial_member.expect(
        "whether it bootstraps a cluster, with the number of its store as the ID",
        bootstraps,
        true,
    )?;

    let entry = Entry::Batch(session_openings(1).collect());
    voter.deliver(2, Message::Accept { ballot: ballot(2), slot: 0, entry: entry.clone() });
    voter.fire(Timer::Election);
    let ballot = voter.ballot();
    let sends = voter.deliver(1, Message::Promise { ballot, first: 0, votes: Vec::new() });
    let again = Message::Accept { ballot, slot: 0, entry };
    voter.expect("whether it proposes what it has voted for", has(&sends, |sent| *sent == again), true)
}

fn learners(cluster: &Cluster<'_>) -> Result<(), Broken> {
    for (node, slots, saved) in [(3, 1, Some(1)), (3, 0, None), (2, 1, None)] {
        let mut replica = cluster.start(node, Executor::default(), "node 3 is a learner, and node 2 a voter");
        replica.deliver(0, Message::Decided { from: 0, entries: vec![Entry::Noop; slots] });
        replica.expect("the decisions that it saves at once", replica.saved, None)?;
        replica.fire(Timer::Resend);
        replica.expect("the decisions that it has saved after a resend tick", replica.saved, saved)?;
    }
    Ok(())
}

fn comparisons(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let asked = |sends| receivers(&sends, |message| matches!(message, Message::Compare { .. }));
    let mut follower = cluster.start(0, cluster.raised(1), "node 0 has a snapshot of slot 1");
    let mut leader = elected(follower.clone());
    let sends = follower.fire(Timer::Resend);
    follower.expect("the nodes that it asks for digests", asked(sends), Nodes::new())?;
    for expected in [[1, 2, 3].into(), Nodes::new()] {
        let sends = leader.fire(Timer::Resend);
        leader.expect("the nodes that it asks for digests", asked(sends), expected)?;
    }
    let own = leader.state.comparison.as_ref().and_then(|comparison| comparison.digests.values().next().copied());
    follower.deliver(1, Message::Compare { slot: 1, after: None, agreed: own });
    follower.expect("where it differs from its own digest", follower.state.differs, None)?;
    let digest = !own.unwrap_or_default();
    for (after, leads) in [(None, true), (None, false), (Some(SnapshotKey::Settings), true)] {
        let mut node = leader.clone();
        if !leads {
            node.deliver(1, Message::Heartbeat { ballot: ballot(1), decided: 1, round: 0 });
        }
        for src in [1, 2] {
            node.deliver(src, Message::Compared { slot: 1, after: after.clone(), digest });
        }
        node.expect("whether it stops", node.state.differs.is_some(), leads && after.is_none())?;
    }
    Ok(())
}

/// A leader's node reports a comparison in which digests differ, and none has a quorum.
fn verdicts(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let node = cluster.start(0, cluster.raised(1), "some of three voters have sent their digests");
    let all: [(&[u64], _); 5] = [
        (&[7], None),
        (&[7, 7], Some(true)),
        (&[7, 8], Some(false)),
        (&[7, 8, 8], Some(true)),
        (&[7, 8, 9], Some(false)),
    ];
    for (given, expected) in all {
        let mut comparison = Comparison::<Audit> { slot: 1, after: None, up_to: None, digests: Default::default() };
        comparison.digests.extend((0..).map(Id::from).zip(given.iter().copied()));
        let is_agreed = comparison.has_quorum_agreement(&configuration(&[0, 1, 2], &[]));
        node.expect(&format!("whether a quorum agrees, with the digests {given:?}"), is_agreed, expected)?;
    }
    Ok(())
}

/// Nodes of all releases must end a range at the same item: the first that fills 64 KiB, unless
/// that is the last.
fn ranges(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let holding = |length: usize| {
        let mut snapshot = cluster.raised(1);
        let puts = vec![Put { key: "k".into(), val: "v".repeat(length).into(), ver: None }];
        snapshot.machine.apply(&Tagged { tag: 1, command: Command::Write { puts, atomic: false } });
        snapshot
    };
    let sizes: Vec<usize> =
        holding(1).pieces(None).map(|(key, item)| Executor::<Audit>::piece_bytes(&key, &item)).collect();
    for (items, missing, ends_early) in
        [(sizes.len() - 1, 0, true), (sizes.len() - 1, 1, false), (sizes.len(), 0, false)]
    {
        let length = (64 << 10) + 1 - missing - sizes[..items].iter().sum::<usize>();
        let mut leader =
            elected(cluster.start(0, holding(length), "a snapshot has about 64 KiB, with or without its last item"));
        leader.fire(Timer::Resend);
        let is_early = leader.state.comparison.as_ref().map(|comparison| comparison.up_to.is_some());
        leader.expect("whether the first range ends before the snapshot does", is_early, Some(ends_early))?;
    }
    Ok(())
}

fn recovery(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let registered = [0, 1].map(|node| (Id::from(node), Registration::default()));
    let settings = Settings { registered: registered.to_vec(), ..cluster.settings.clone() };
    let snapshot = Executor { settings: Some(settings.into()), ..cluster.raised(1) };
    let mut node = cluster.start(0, snapshot, "nodes 0 and 1 are registered, and node 0 is recovered");
    let pieces = cluster.raised(COMPLETE).pieces(None).take(1).collect();
    node.deliver(1, Message::Part { slot: COMPLETE, after: None, pieces, last: false });
    let new = cluster.listed.recover(0.into(), Durable::clone(&node.state.durable));
    let arriving = [&*node.state.durable, &new].map(|durable| durable.arriving.is_some());
    node.expect("whether it has part of a snapshot of the old cluster, before and after", arriving, [true, false])?;
    let kept = new.snapshot.settings.map(|settings| settings.registered.clone());
    node.expect("the registrations", kept, Some(registered[..1].to_vec()))?;
    let new = cluster.joining.recover(4.into(), Durable::default());
    let next = new.snapshot.settings.map(|settings| settings.next_number);
    node.expect("the next number, if node 4 is recovered instead, without a file", next, Some(5))
}

fn settings(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let node = cluster.start(0, Executor::default(), "settings are sent and received");
    let is_valid = |configurations: &[(Slot, Role)]| {
        let list = |(from, role): &(Slot, Role)| (*from, vec![(Id::from(0), *role)], 1usize, 1u64);
        let listed: Vec<_> = configurations.iter().map(list).collect();
        // The fields of `Settings`, in their order.
        let bytes = postcard::to_vec(&(1u32, 0u64, 0u64, listed, 1usize, Vec::<u8>::new(), 1u64, 1u64, 0u64)).ok()?;
        postcard::from_bytes::<Settings>(&bytes).ok().map(|settings| settings.are_valid())
    };
    node.expect("whether plain settings are valid", is_valid(&[(0, Role::Voter)]), Some(true))?;
    node.expect("the same without members for slot 0", is_valid(&[(1, Role::Voter)]), None)?;
    node.expect("the same without a later voter", is_valid(&[(0, Role::Voter), (5, Role::Learner)]), Some(false))?;

    let many = Settings::of_file(&configuration(&Vec::from_iter(0..500), &[]), &cluster.listed.options);
    let registration = Registration { store: "0".repeat(TEXT_MAX).into(), ..Registration::default() }.into();
    for act in [Act::RaiseLevel(many.into()), Act::Register { based_on: 1, node: 0.into(), registration }] {
        let operation = operation(1, act);
        let is_counted =
            postcard::to_vec(&operation).is_ok_and(|sent| sent.len() <= operation_bytes::<Audit>(&operation));
        node.expect("whether it counts all bytes of many members, or of a long registration", is_counted, true)?;
    }
    node.expect("how many of three voters may fail", cluster.settings.latest().may_fail(), 1)
}
