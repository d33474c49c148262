//! Tests that a replica ignores or survives bad messages. Also tests the default options, the JSON
//! form of every message, and that a learner (a non-voting member) takes no part in elections.

use crate::cluster::{Cluster, Msg};
use crate::helpers::{accept, ballot, fetch, is_applied, messages, options, put, write};
use paxos_consensus::kv::{Answer, Command as KvCommand, Query, Reply, Written};
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::configuration::{Configuration, Role};
use paxos_consensus::replica::message::{
    Act, Done, Entry, Message, Operation, OperationId, Outcome, Refusal, Request, SessionId, Uncertainty, Vote,
};
use paxos_consensus::replica::{NUMBER_MAX, Options, Timer};
use stateright::actor::Id;
use std::sync::Arc;

#[test]
fn no_ballot_from_the_network_causes_a_panic() {
    let mut cluster = Cluster::new(3, Options::default());
    cluster.deliver(1, 0, Message::PreVote { ballot: ballot(1, 1), promised: ballot(u64::MAX, 1) });
    cluster.fire_timer(0, Timer::Election);
}

#[test]
fn no_slot_from_the_network_causes_a_panic() {
    let mut cluster = Cluster::new(3, options());
    cluster.deliver(1, 0, accept(ballot(1, 1), u64::MAX, "a"));
    cluster.fire_timer(0, Timer::Election);
}

/// Whether a fresh node 0 ignores a message: its state stays the same, and it sends and saves
/// nothing.
fn is_ignored_by_node_0(src: usize, message: Msg) -> bool {
    let mut cluster = Cluster::new(3, options());
    let before = cluster.nodes[0].clone();
    let outputs = cluster.deliver(src, 0, message);
    cluster.nodes[0] == before && outputs.sent.is_empty() && outputs.saves == 0
}

#[test]
fn a_ballot_is_accepted_only_from_its_owner() {
    let of_node_1 = ballot(1, 1);
    let leader_messages: [fn(Ballot) -> Msg; 4] = [
        |ballot| Message::Prepare { ballot },
        |ballot| accept(ballot, 0, "a"),
        |ballot| Message::Heartbeat { ballot, decided: 0, round: 0 },
        |ballot| Message::PreVote { ballot, promised: Ballot::default() },
    ];
    for message in leader_messages {
        assert!(!is_ignored_by_node_0(1, message(of_node_1)), "{:?}", message(of_node_1));
        assert!(
            is_ignored_by_node_0(2, message(of_node_1)),
            "{:?} from a node that does not own the ballot",
            message(of_node_1)
        );
        assert!(
            causes_at_most_a_fetch(&mut Cluster::new(3, options()), 9, message(ballot(1, 9))),
            "{:?}",
            message(of_node_1)
        );
    }
}

/// Delivers `message` to node 0. Returns whether it has at most sent a `Fetch` to the sender, and
/// noted that.
fn causes_at_most_a_fetch(cluster: &mut Cluster, src: usize, message: Msg) -> bool {
    let before = cluster.nodes[0].clone();
    let outputs = cluster.deliver(src, 0, message);
    let fetches = cluster.take_messages(|_| true).iter().all(|sent| sent.dst == src && sent.msg == fetch(0));
    cluster.nodes[0].fetching = before.fetching;
    cluster.nodes[0] == before && outputs.saves == 0 && fetches
}

#[test]
fn a_non_member_cannot_send_entries_or_a_snapshot_of_level_0() {
    assert!(is_ignored_by_node_0(9, Message::Decided { from: 0, entries: vec![Entry::Noop] }));
    assert!(is_ignored_by_node_0(9, Message::Part { slot: 5, after: None, pieces: vec![], last: true }));
    assert!(is_ignored_by_node_0(9, Message::Part { slot: NUMBER_MAX, after: None, pieces: vec![], last: false }));
}

#[test]
fn numbers_that_are_too_high_are_ignored() {
    let highest = ballot(NUMBER_MAX - 1, 1);
    let beyond = ballot(NUMBER_MAX, 1);
    assert!(!is_ignored_by_node_0(1, Message::Prepare { ballot: highest }));
    assert!(is_ignored_by_node_0(1, Message::Prepare { ballot: beyond }));
    assert!(is_ignored_by_node_0(1, Message::Heartbeat { ballot: beyond, decided: 0, round: 0 }));
    assert!(is_ignored_by_node_0(1, Message::PreVote { ballot: beyond, promised: Ballot::default() }));
    assert!(is_ignored_by_node_0(1, Message::PreVote { ballot: ballot(1, 1), promised: beyond }));
    let horizon = options().horizon;
    assert!(!is_ignored_by_node_0(1, accept(ballot(1, 1), horizon - 1, "a")));
    assert!(is_ignored_by_node_0(1, accept(ballot(1, 1), horizon, "a")));
}

#[test]
fn a_promise_with_a_vote_beyond_the_horizon_is_not_counted() {
    let horizon = options().horizon;
    for (first, slot, is_counted, sends_fetch) in
        [(0, 0, true, false), (0, horizon, false, false), (horizon, horizon, false, true)]
    {
        let mut cluster = Cluster::new(3, options());
        cluster.fire_timer(0, Timer::Election);
        let vote = Vote { slot, ballot: ballot(0, 2), entry: Entry::Noop };
        let outputs = cluster.deliver(1, 0, Message::Promise { ballot: ballot(1, 0), first, votes: vec![vote] });
        assert_eq!(cluster.is_leader(0), is_counted, "slot {slot}");
        assert_eq!(messages(&outputs).contains(&&fetch(0)), sends_fetch, "first {first}");
    }
}

/// The documentation states the default values of these options. This test makes sure that none of
/// them is changed by accident.
#[test]
fn the_default_options_are_the_documented_ones() {
    let Options {
        election,
        resend,
        window,
        pipeline,
        horizon,
        batch_max,
        bytes_max,
        window_bytes_max,
        requests_max,
        fetch_max,
        pre_vote,
        snapshot_every,
        tail,
        tail_bytes,
        kept_bytes,
        patience,
        source_patience,
        shortcuts,
        flow_control,
    } = Options::default();
    assert_eq!((election.start.as_millis(), election.end.as_millis(), resend.as_millis()), (300, 600, 50));
    assert_eq!(
        (window, pipeline, horizon, batch_max, bytes_max, window_bytes_max),
        (32, 1, 64, 256, 1 << 20, 16 << 20)
    );
    assert_eq!((requests_max, fetch_max, pre_vote), (4096, 256, true));
    assert_eq!((snapshot_every, tail, tail_bytes, kept_bytes), (256, 1024, 64 << 20, 512 << 20));
    assert_eq!((patience, source_patience), (40, 20));
    assert_eq!((shortcuts, flow_control), (true, true));
    let Configuration { members, sessions_max, replies_max, .. } = Configuration::of_voters(3);
    assert_eq!((members.len(), sessions_max, replies_max), (3, 4096, 1024));
}

#[test]
fn a_learner_serves_requests_but_takes_no_part_in_elections() {
    let mut configuration = Configuration::of_voters(3);
    configuration.members.insert(Id::from(2), Role::Learner);
    // Without flow control, a node resends its requests to every member.
    let mut cluster = Cluster::with_configuration(configuration, options().plain());
    for message in [
        Message::PreVote { ballot: ballot(1, 2), promised: Ballot::default() },
        Message::Prepare { ballot: ballot(1, 2) },
        accept(ballot(1, 2), 0, "a"),
    ] {
        assert!(causes_at_most_a_fetch(&mut cluster, 2, message));
    }
    cluster.fire_timer(2, Timer::Election);
    assert!(cluster.in_flight.is_empty(), "a learner does not start an election");
    cluster.fire_timer(0, Timer::Election);
    cluster.deliver(2, 0, Message::Promise { ballot: ballot(1, 0), first: 0, votes: vec![] });
    assert!(!cluster.is_leader(0), "a learner's promise does not count");
    cluster.run_until_idle();
    assert!(cluster.is_leader(0));
    cluster.request(2, 1, write("k", "v"));
    cluster.run_until_idle_with_resend();
    cluster.run_until_idle();
    assert!(is_applied(cluster.reply(1)), "a learner takes requests: {:?}", cluster.reply(1));
    assert_eq!(cluster.value(2, "k"), "v");
    // The learner also relays the requests of a node that cannot reach the leader.
    cluster.request(1, 2, write("k", "w"));
    let asked = cluster.fire_timer(1, Timer::Resend).sent;
    assert!(
        asked.iter().any(|envelope| envelope.dst == 2 && matches!(envelope.msg, Message::Forward { .. })),
        "{asked:?}"
    );
}

#[test]
fn every_message_round_trips_through_json() {
    let session = SessionId { slot: 3, position: 1 };
    let id = OperationId { session, sequence: 7 };
    let entry = Entry::Batch(Arc::from([
        Operation::Open { node: Id::from(2), incarnation: 5 },
        Operation::InSession { id, by_node: false, acknowledged_below: 4, act: put("k", "v") },
        Operation::InSession { id, by_node: false, acknowledged_below: 4, act: Act::OpenSession },
        Operation::InSession { id, by_node: false, acknowledged_below: 4, act: Act::ExpireSession(session) },
        Operation::InSession {
            id,
            by_node: false,
            acknowledged_below: 4,
            act: Act::Apply(KvCommand::Collect { keep: 9 }),
        },
    ]));
    let written = paxos_consensus::kv::Entry { key: "k".into(), val: "v".into(), ver: 1 };
    let keys = Query::Keys { prefix: "p".into(), start: "s".into(), limit: 10 };
    let read = paxos_consensus::replica::message::ReadId { origin: Id::from(1), incarnation: 2, number: 3 };
    let b = ballot(u64::MAX, 6);
    let slot = 8;
    let request = |request| Message::Request { number: 1, timeout_ms: 500, request };
    let reply = |outcome| Message::Reply { number: 1, outcome };
    let mut messages: Vec<Msg> = vec![
        request(Request::Write { session: Some((id, 4)), act: Act::OpenSession }),
        request(write("k", "")),
        request(Request::Read(keys)),
        request(Request::LocalRead(Query::Get("k".into()))),
        reply(Outcome::Done(Done::Opened(session))),
        reply(Outcome::Done(Done::Expired)),
        reply(Outcome::Done(Done::Applied(Reply::Written(vec![
            Written::Applied(written.clone()),
            Written::Conflict(written.clone()),
        ])))),
        reply(Outcome::Done(Done::Applied(Reply::Collected(2)))),
        reply(Outcome::Answer { applied: 1, answer: Answer::Entry(written) }),
        reply(Outcome::Answer { applied: 1, answer: Answer::Keys(vec!["a".into(), "\u{1f600}\"".into()]) }),
        Message::Forward { operations: entry.operations().into(), relayed: true },
        Message::ReadIndex { read, relayed: false },
        Message::ReadSlot { read, slot },
        Message::PreVote { ballot: b, promised: Ballot::default() },
        Message::PreVoted { ballot: b },
        Message::Prepare { ballot: b },
        Message::Promise { ballot: b, first: 2, votes: vec![Vote { slot, ballot: b, entry: entry.clone() }] },
        Message::Accept { ballot: b, slot, entry: entry.clone() },
        Message::Accepted { ballot: b, slot },
        Message::Heartbeat { ballot: b, decided: 3, round: 4 },
        Message::HeartbeatAck { ballot: b, round: 4 },
        fetch(5),
        Message::Decided { from: 5, entries: vec![Entry::Noop, entry] },
    ];
    messages
        .extend([Refusal::Busy, Refusal::Deadline, Refusal::SessionExpired].map(|why| reply(Outcome::Refused(why))));
    let uncertainties = [
        Uncertainty::Deadline,
        Uncertainty::SessionExpired,
        Uncertainty::Acknowledged,
        Uncertainty::BeyondWindow,
        Uncertainty::Superseded,
    ];
    messages.extend(uncertainties.map(|why| reply(Outcome::Unknown(why))));
    for message in messages {
        let text = serde_json::to_string(&message).expect("a message can be written as JSON");
        let back: Msg = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"));
        assert_eq!(back, message);
    }
}
