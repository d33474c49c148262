//! Cases of the replica's constants, each at its real value and from both sides. The numbers are
//! spelt out, so that a change of a constant fails here.

use super::{Case, Cluster, ballot, elected};
use paxos_consensus::kv::Query;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::message::{Act, Entry, Message, Operation, Request};
use paxos_consensus::replica::settings::Change;
use paxos_consensus::replica::{Options, Replica, Timer};
use paxos_consensus::trace::{Input, step};
use paxos_spec::rules::properties::audit::Audit;
use paxos_spec::rules::properties::participants::Msg;
use paxos_spec::rules::scopes::fields;
use paxos_spec::rules::scopes::probe::{Broken, Probe, Sends, operation, session_openings};
use stateright::actor::Command as Output;

pub(super) const CASES: &[Case] = &[highest_numbers, incarnations, deadlines, sizes];
pub(super) const WITHOUT_FLOW: &[Case] = &[chunk_resend_intervals];

fn with_options(cluster: &Cluster<'_>, change: impl FnOnce(&mut Options)) -> Replica<Audit> {
    cluster.tally.situation();
    let mut replica = cluster.listed.clone();
    change(&mut replica.options);
    replica
}

fn read(timeout_ms: u32) -> Msg {
    Message::Request { number: 0, timeout_ms, request: Request::Read(Query::Get("k".into())) }
}

/// The number of items in the snapshot chunk that is sent, if one is.
fn chunk(sends: &Sends) -> Option<usize> {
    sends.iter().find_map(|(_, sent)| if let Message::Part { pieces, .. } = sent { Some(pieces.len()) } else { None })
}

fn highest_numbers(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let node = cluster.start(0, cluster.raised(1), "slot 0 has raised the level");
    for (number, expected) in [((1 << 62) - 1, true), (1 << 62, false)] {
        let high = Ballot { round: number, node: 1.into() };
        for message in [
            Message::Prepare { ballot: high },
            Message::PreVote { ballot: ballot(1), promised: high },
            Message::Part { slot: number, after: None, pieces: Vec::new(), last: false },
        ] {
            let mut after = node.clone();
            let sends = after.deliver(1, message);
            after.expect("whether it handles the message", !sends.is_empty() || after.state != node.state, expected)?;
        }
    }
    let mut node = node;
    let sends = node.deliver(1, Message::AskLevel { ballot: ballot(1) });
    let level = |(_, sent): &(_, Msg)| if let Message::KnownLevel { level, .. } = sent { Some(*level) } else { None };
    node.expect("the highest level of a machine that names none", sends.iter().find_map(level), Some(1))
}

/// A new store skips every incarnation that the old one may have used since it opened its session.
fn incarnations(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let mut snapshot = cluster.raised(1);
    let open = Operation::Open { node: 0.into(), incarnation: 500 };
    snapshot.apply(1, &Entry::Batch([open].into()), cluster.settings.latest());
    let mut node = cluster.start(0, snapshot, "an earlier store of node 0 has opened a session in incarnation 500");
    node.deliver(9, read(1));
    node.expect("its incarnation", node.state.durable.incarnation, 500 + (1 << 32) + 1)
}

/// The clients of all other scopes wait for one second.
fn deadlines(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let node = cluster.start(0, cluster.raised(1), "reads arrive with the timeouts 0, 7 and 4294967295 ms");
    for timeout_ms in [0, 7, u32::MAX] {
        fields::note("Message", || read(timeout_ms));
        let input = Input::Deliver { src: 9.into(), msg: read(timeout_ms) };
        let outputs = step(&cluster.listed, 0.into(), Some(&node.state), &None, &input).outputs;
        let set = outputs.into_iter().find_map(|output| match output {
            Output::SetTimer(Timer::Deadline(_), after) => Some([after.start, after.end].map(|it| it.as_millis())),
            _ => None,
        });
        node.expect("the bounds of its deadline, in milliseconds", set, Some([timeout_ms.into(); 2]))?;
    }
    Ok(())
}

fn chunk_resend_intervals(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let replica = with_options(cluster, |options| options.patience = 50);
    let situation = "node 1 asks for the first chunk of a snapshot in each resend tick";
    let mut node = Probe::start(cluster.tally, &replica, 0, cluster.raised(1), situation);
    let is_sent = |_: &u32| {
        let sends = node.deliver(1, Message::Fetch { from: 0, arriving: None });
        node.fire(Timer::Resend);
        chunk(&sends).is_some()
    };
    let ticks = Vec::from_iter((0..50).filter(is_sent));
    node.expect("the ticks in which it sends the chunk", ticks, vec![0, 1, 2, 4, 8, 16, 32, 48])
}

/// An operation or a session counts as 64 bytes, and a change of a setting as 16 more.
fn sizes(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let situation = "two operations or sessions take just the bytes that a message may have, or one more";
    let change = operation(1, Act::ChangeSettings(vec![Change::Window(1)]));
    for (missing, fitting) in [(0, 2), (1, 1)] {
        let two = Vec::from_iter(session_openings(4).skip(2));
        for (operations, bytes) in [(vec![two[0].clone(), change.clone()], 144), (two, 128)] {
            let replica = with_options(cluster, |options| options.bytes_max = bytes - missing);
            let mut leader = elected(Probe::start(cluster.tally, &replica, 0, cluster.raised(1), situation));
            leader.deliver(1, Message::Forward { operations: operations.into(), relayed: true });
            let proposed = leader.flush().into_iter().find_map(|(_, sent)| match sent {
                Message::Accept { entry, .. } => Some(entry.operations().len()),
                _ => None,
            });
            leader.expect("the operations in its first entry", proposed, Some(fitting))?;
        }
        let replica = with_options(cluster, |options| options.bytes_max = 128 - missing);
        let mut node = Probe::start(cluster.tally, &replica, 0, cluster.raised(1), situation);
        let sends = node.deliver(1, Message::Fetch { from: 0, arriving: None });
        node.expect("the sessions in its first chunk", chunk(&sends), Some(fitting))?;
    }
    Ok(())
}
