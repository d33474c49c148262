//! Tests elections, what a leader proposes, and how the other replicas catch up.

use crate::cluster::Cluster;
use crate::helpers::{ballot, deliver_where, is_applied, options, write};
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::message::{Entry, Message, Vote};
use paxos_consensus::replica::{Options, Timer};
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};

#[test]
fn a_pre_vote_does_not_depose_a_working_leader() {
    let mut cluster = Cluster::new(3, Options::default());
    cluster.elect(0);
    let before: Vec<Ballot> = cluster.nodes.iter().map(|node| node.durable.promised).collect();
    cluster.isolated.insert(2);
    for _ in 0..3 {
        cluster.fire_timer(2, Timer::Election);
        cluster.run_until_idle();
    }
    cluster.isolated.clear();
    cluster.fire_timer(2, Timer::Resend);
    cluster.run_until_idle();
    assert!(cluster.is_leader(0) && !cluster.is_leader(2));
    assert_eq!(cluster.nodes.iter().map(|node| node.durable.promised).collect::<Vec<_>>(), before);
}

#[test]
fn a_leader_that_lost_its_quorum_steps_down() {
    let mut cluster = Cluster::new(3, options());
    cluster.elect(0);
    cluster.fire_timer(0, Timer::Resend);
    cluster.run_until_idle();
    cluster.fire_timer(0, Timer::Election);
    assert!(cluster.is_leader(0), "the leader has heard from a quorum");
    cluster.isolated.insert(0);
    cluster.fire_timer(0, Timer::Resend);
    cluster.run_until_idle();
    cluster.fire_timer(0, Timer::Election);
    assert!(!cluster.is_leader(0));
}

#[test]
fn a_write_costs_one_save_per_replica() {
    let mut cluster = Cluster::new(3, options());
    cluster.elect(0);
    cluster.request(0, 1, write("k", "1"));
    cluster.run_until_idle();
    assert_eq!(cluster.request(0, 2, write("k", "2")).saves, 0, "only the first request after a start causes a save");
    let flush = cluster.fire_timer(0, Timer::Flush);
    assert_eq!(flush.saves, 0, "proposing saves nothing");
    for envelope in cluster.take_messages(|envelope| matches!(envelope.msg, Message::Accept { .. })) {
        assert_eq!(cluster.deliver(envelope.src, envelope.dst, envelope.msg).saves, 1, "a vote is saved");
    }
    for envelope in cluster.take_messages(|envelope| matches!(envelope.msg, Message::Accepted { .. })) {
        assert_eq!(cluster.deliver(envelope.src, envelope.dst, envelope.msg).saves, 0, "deciding saves nothing");
    }
    assert!(is_applied(cluster.reply(2)));
}

#[test]
fn requests_that_arrive_together_are_proposed_as_one_entry() {
    let mut cluster = Cluster::new(3, options());
    cluster.elect(0);
    cluster.request(0, 1, write("k", "1"));
    cluster.run_until_idle();
    let slot = cluster.nodes[0].durable.decided;
    for number in 2..=4 {
        cluster.request(0, number, write("k", &number.to_string()));
    }
    cluster.run_until_idle();
    assert!((2..=4).all(|number| is_applied(cluster.reply(number))));
    assert_eq!(cluster.entry(0, slot).map(|entry| entry.operations().len()), Some(3));
    assert_eq!(cluster.nodes[0].durable.decided, slot + 1);
}

#[test]
fn a_lagging_replica_catches_up_in_chunks() {
    let mut cluster = Cluster::new(3, Options { fetch_max: 2, ..options() });
    cluster.elect(0);
    cluster.isolated.insert(2);
    for number in 1..=5 {
        cluster.request(0, number, write("k", &number.to_string()));
        cluster.run_until_idle();
        assert!(is_applied(cluster.reply(number)));
    }
    let decided = cluster.nodes[0].durable.decided;
    assert_eq!(cluster.nodes[2].durable.decided, 0);
    cluster.isolated.clear();
    cluster.fire_timer(0, Timer::Resend);
    let chunks = cluster
        .run_until_idle()
        .into_iter()
        .filter(|envelope| envelope.dst == 2 && matches!(envelope.msg, Message::Decided { .. }))
        .count();
    assert_eq!(chunks as u64, decided.div_ceil(2));
    assert_eq!(cluster.nodes[2].executor, cluster.nodes[0].executor);
}

/// Returns the slots for which `Accept` messages are in flight, each with the recipients.
fn accepts_in_flight(cluster: &Cluster) -> BTreeMap<Slot, BTreeSet<usize>> {
    let mut proposed = BTreeMap::<_, BTreeSet<_>>::new();
    for envelope in &cluster.in_flight {
        if let Message::Accept { slot, .. } = envelope.msg {
            proposed.entry(slot).or_default().insert(envelope.dst);
        }
    }
    proposed
}

/// Returns a cluster of `count` nodes in which node 0 leads and has opened the session that it uses
/// for writes of clients without a session.
fn with_open_session(count: usize, options: Options) -> Cluster {
    let mut cluster = Cluster::new(count, options);
    cluster.elect(0);
    cluster.request(0, 1, write("k", "1"));
    cluster.run_until_idle();
    assert!(is_applied(cluster.reply(1)));
    cluster
}

#[test]
fn a_batch_that_reaches_the_byte_limit_is_proposed_at_once() {
    let mut cluster = with_open_session(3, Options { bytes_max: 500, ..options() });
    for number in 2..=9 {
        cluster.request(0, number, write("k", &"v".repeat(200)));
    }
    cluster.fire_timer(0, Timer::Flush);
    assert!(accepts_in_flight(&cluster).len() > 2, "{:?}", accepts_in_flight(&cluster));
    cluster.run_until_idle();
    assert!((2..=9).all(|number| is_applied(cluster.reply(number))));
}

#[test]
fn queued_operations_are_proposed_as_soon_as_the_window_has_a_free_slot() {
    let mut cluster = with_open_session(3, Options { window: 1, batch_max: 1, ..options() });
    for number in 2..=5 {
        cluster.request(0, number, write("k", "v"));
    }
    cluster.fire_timer(0, Timer::Flush);
    assert_eq!(accepts_in_flight(&cluster).len(), 1);
    cluster.run_until_idle();
    assert!((2..=5).all(|number| is_applied(cluster.reply(number))));
}

#[test]
fn a_leader_that_inherited_more_undecided_slots_than_its_window_proposes_nothing_new() {
    let mut cluster = Cluster::new(3, Options { window: 2, horizon: 4, batch_max: 1, ..options() });
    cluster.request(0, 1, write("k", "v"));
    cluster.fire_timer(0, Timer::Election);
    let vote = |slot| Vote { slot, ballot: ballot(0, 2), entry: Entry::Noop };
    let promise = Message::Promise { ballot: ballot(1, 0), first: 0, votes: (0..4).map(vote).collect() };
    cluster.deliver(1, 0, promise);
    assert!(cluster.is_leader(0));
    cluster.fire_timer(0, Timer::Flush);
    assert!(accepts_in_flight(&cluster).keys().copied().eq(0..4), "{:?}", accepts_in_flight(&cluster));
    cluster.run_until_idle();
    assert!(is_applied(cluster.reply(1)));
}

#[test]
fn a_voter_that_has_voted_is_not_asked_again() {
    // Flow control would ask one voter at a time.
    let mut cluster = with_open_session(5, options().plain());
    cluster.request(0, 2, write("k", "v"));
    cluster.fire_timer(0, Timer::Flush);
    deliver_where(&mut cluster, |envelope| envelope.dst < 2 && matches!(envelope.msg, Message::Accept { .. }));
    deliver_where(&mut cluster, |envelope| matches!(envelope.msg, Message::Accepted { .. }));
    cluster.in_flight.clear();
    cluster.fire_timer(0, Timer::Resend);
    assert!(
        accepts_in_flight(&cluster).values().all(|asked| asked.iter().eq(&[2, 3, 4])),
        "{:?}",
        accepts_in_flight(&cluster)
    );
    assert_eq!(accepts_in_flight(&cluster).len(), 1);
}

/// When a leader announces a slot as decided, its followers assume that the leader's own proposal
/// was chosen. So a leader must not announce a slot in which another leader's entry was chosen.
#[test]
fn a_deposed_leader_does_not_announce_its_own_proposal_as_decided() {
    let old_leader = 0;
    let follower = 1;
    let new_leader = 2;
    let shared_voter = 3;
    // The late `Fetch` comes from plain Paxos, which asks every member.
    let mut cluster = Cluster::new(5, options().plain());
    // 1. A client writes at `old_leader`. That node knows no leader yet, and so sends every member
    //    a `Fetch` for decided entries. The `Fetch` to `shared_voter` is delayed.
    cluster.request(old_leader, 1, write("k", "p"));
    cluster.fire_timer(old_leader, Timer::Resend);
    let late =
        cluster.take_messages(|envelope| envelope.dst == shared_voter && matches!(envelope.msg, Message::Fetch { .. }));
    assert_eq!(late.len(), 1);
    cluster.in_flight.clear();
    // 2. `old_leader` wins ballot 1.0, with promises from `follower` and `shared_voter`.
    cluster.fire_timer(old_leader, Timer::Election);
    deliver_where(&mut cluster, |envelope| {
        [follower, shared_voter].contains(&envelope.dst) && matches!(envelope.msg, Message::Prepare { .. })
    });
    deliver_where(&mut cluster, |envelope| matches!(envelope.msg, Message::Promise { .. }));
    assert!(cluster.is_leader(old_leader));
    cluster.in_flight.clear();
    cluster.fire_timer(old_leader, Timer::Flush);
    // Only `old_leader` and `follower` vote for the proposed entry. All other messages are lost.
    deliver_where(&mut cluster, |envelope| {
        [old_leader, follower].contains(&envelope.dst) && matches!(envelope.msg, Message::Accept { .. })
    });
    cluster.in_flight.clear();
    // 3. `new_leader` wins a higher ballot, with promises from `shared_voter` and node 4. They have
    //    no votes to report, so `new_leader` decides an entry of its own in slot 0.
    cluster.isolated.extend([old_leader, follower]);
    cluster.request(new_leader, 2, write("k", "v"));
    cluster.elect(new_leader);
    cluster.fire_timer(new_leader, Timer::Resend);
    cluster.run_until_idle();
    assert_eq!(cluster.nodes[shared_voter].durable.promised.node, Id::from(new_leader));
    assert!(cluster.nodes[shared_voter].durable.decided >= 1);
    // 4. The delayed `Fetch` reaches `shared_voter`, which sends `old_leader` the decided entry.
    cluster.in_flight.clear();
    cluster.isolated.clear();
    for envelope in late {
        cluster.deliver(envelope.src, envelope.dst, envelope.msg);
    }
    deliver_where(&mut cluster, |envelope| {
        envelope.dst == old_leader && matches!(envelope.msg, Message::Decided { .. })
    });
    assert!(cluster.nodes[old_leader].durable.decided >= 1);
    // 5. A heartbeat from `old_leader` reaches `follower`, which voted for the entry that lost.
    cluster.in_flight.clear();
    cluster.fire_timer(old_leader, Timer::Resend);
    deliver_where(&mut cluster, |envelope| {
        envelope.dst == follower && matches!(envelope.msg, Message::Heartbeat { .. })
    });
    assert!(
        cluster.entry(follower, 0).is_none_or(|decided| Some(decided) == cluster.entry(shared_voter, 0)),
        "two nodes have decided different entries in slot 0"
    );
}
