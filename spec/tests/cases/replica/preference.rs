//! Cases of the preference for a leader that is up to date: who is far behind, who claims
//! precedence, which pre-vote is ignored, and that the preference ends.

use super::transfers::{chunk, decide};
use super::{Case, Cluster, ballot, elected, heartbeat};
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::message::{Entry, Message};
use paxos_consensus::replica::preference::{ElectionPreference, GrantedPreVote, LogPosition, LogReport, PeerLog};
use paxos_consensus::replica::{Options, Replica, Role, Timer};
use paxos_spec::rules::properties::audit::Audit;
use paxos_spec::rules::scopes::probe::{Broken, Probe, configuration, session_openings};
use paxos_spec::rules::scopes::sequences::lists;
use std::sync::Arc;
use std::time::Duration;

pub(super) const CASES: &[Case] = &[lags, claims, ignored_pre_votes, time_limit, wait_always_ends, renewal];

const TIMEOUT: Duration = Duration::from_millis(600);
/// This many operations have 64 KiB.
const OPERATIONS_MAX: usize = 1024;

/// Starts node 1 with a log. Each number in `decided` and `votes` stands for an entry with that
/// many operations.
fn with_log<'a>(cluster: &'a Cluster<'_>, decided: &[usize], votes: &[usize]) -> Probe<'a> {
    let mut node = cluster.empty(&cluster.listed, 1, "node 1 has decided entries and votes");
    let durable = Arc::make_mut(&mut node.state.durable);
    durable.decided = decided.len() as Slot;
    for (slot, operations) in (0..).zip([decided, votes].concat()) {
        durable.log.insert(slot, Entry::Batch(session_openings(operations).collect()));
        if slot >= durable.decided {
            durable.accepted.insert(slot, ballot(2));
        }
    }
    node
}

fn report(node: &Probe<'_>, id: usize, can_lead: bool, receiver: Option<LogPosition>) -> LogReport {
    LogReport::new(node.replica, id.into(), &node.state, can_lead, receiver)
}

fn position(node: &Probe<'_>) -> LogPosition {
    report(node, 1, true, None).position
}

/// A reachable `peer` that has decided `slots` slots, and claims precedence.
fn claimant(cluster: &Cluster<'_>, peer: usize, slots: usize) -> PeerLog {
    let report = report(&with_log(cluster, &vec![1; slots], &[]), 1, true, None);
    PeerLog { peer: peer.into(), report: Some(report), is_reachable: true }
}

fn five_voters(cluster: &Cluster<'_>) -> Replica<Audit> {
    let options = Options { pre_vote: true, ..cluster.options() };
    Replica::new(configuration(&[0, 1, 2, 3, 4], &[]), options)
}

/// Lets the node ask for pre-votes, and get one from node 1. Returns the one of node 2, which would
/// complete its quorum.
fn poll(node: &mut Probe<'_>) -> GrantedPreVote {
    node.fire(Timer::Election);
    let Role::Polling { ballot, .. } = node.state.role else { panic!("the node should ask for pre-votes") };
    node.deliver(1, Message::PreVoted { ballot });
    GrantedPreVote { voter: 2.into(), ballot, at: Duration::ZERO }
}

fn lags(cluster: &Cluster<'_>) -> Result<(), Broken> {
    const HALF: usize = OPERATIONS_MAX / 2;
    const LARGE: usize = OPERATIONS_MAX + 1;
    let log = |decided, votes| with_log(cluster, decided, votes);
    let mut truncated = log(&[1, 1], &[]);
    Arc::make_mut(&mut truncated.state.durable).log.remove(&0);
    for (what, own, other, expected) in [
        ("64 slots", log(&[1], &[]), log(&[1; 65], &[1]), false),
        ("65 slots", log(&[1], &[]), log(&[1; 66], &[]), true),
        ("64 KiB", log(&[LARGE], &[]), log(&[LARGE, HALF, HALF], &[]), false),
        ("more than 64 KiB", log(&[], &[]), log(&[HALF, HALF + 1], &[]), true),
        ("a large decided entry for which it has voted", log(&[], &[LARGE]), log(&[LARGE], &[]), true),
        ("a large vote", log(&[1], &[]), log(&[1], &[LARGE]), true),
        ("a large vote after its own", log(&[1], &[1]), log(&[1], &[1, LARGE]), true),
        ("none of the votes", log(&[1], &[LARGE]), log(&[1], &[LARGE]), false),
        ("nothing, and is ahead", log(&[1; 99], &[]), log(&[1], &[LARGE]), false),
        ("a truncated entry", log(&[], &[]), truncated.clone(), true),
        ("the first entry after the truncated one", log(&[1], &[]), truncated, false),
    ] {
        let actual = position(&own).is_far_behind(&other.state.durable);
        other.expect(&format!("whether a peer is far behind that lacks {what}"), actual, expected)?;
    }
    Ok(())
}

fn claims(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let node = with_log(cluster, &[1; 65], &[]);
    let far = Some(position(&with_log(cluster, &[], &[])));
    let near = Some(position(&with_log(cluster, &[1], &[])));
    let mut diverged = node.clone();
    diverged.state.differs = Some(1);
    let leader = elected(cluster.empty(&cluster.listed, 0, "node 0 leads"));
    for (who, report, expected) in [
        ("a voter, over a peer that is far behind", report(&node, 1, true, far), true),
        ("a voter, over a peer that has not reported", report(&node, 1, true, None), true),
        ("a voter, over a peer that is a little behind", report(&node, 1, true, near), false),
        ("a voter that cannot lead", report(&node, 1, false, far), false),
        ("a learner", report(&node, 3, true, far), false),
        ("a voter whose state differs", report(&diverged, 1, true, far), false),
        ("a leader", report(&leader, 0, true, None), false),
    ] {
        node.expect(&format!("the claim of {who}"), report.claims_precedence, expected)?;
    }
    Ok(())
}

fn ignored_pre_votes(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let replica = five_voters(cluster);
    let mut node = cluster.empty(&replica, 0, "node 0 is one of five voters");
    decide(&mut node, 1);
    let follower = node.clone();
    let last = poll(&mut node);
    let ignores = |node: &Probe<'_>, pre_vote, peers: &[PeerLog]| {
        ElectionPreference::default().ignores_pre_vote(&replica, &node.state, pre_vote, peers, TIMEOUT)
    };
    let ahead = |peer| claimant(cluster, peer, 2);
    let unreachable = |peer| PeerLog { is_reachable: false, ..ahead(peer) };
    let unreported = |peer| PeerLog { report: None, ..ahead(peer) };
    let reporting = |report| PeerLog { report: Some(report), ..ahead(2) };
    let voted = reporting(report(&with_log(cluster, &[1], &[1]), 1, true, None));
    let unable = reporting(report(&with_log(cluster, &[1, 1], &[]), 1, false, None));
    for (what, peers, expected) in [
        ("no peer sends reports", vec![], false),
        ("the sender is ahead", vec![ahead(2)], true),
        ("the sender has more votes", vec![voted], true),
        ("the sender claims precedence, but is not ahead", vec![claimant(cluster, 2, 1)], false),
        ("the sender cannot lead", vec![unable], false),
        ("the sender cannot lead, but another peer can", vec![unable, ahead(3)], true),
        ("a peer outside its quorum is ahead, but unreachable", vec![unreachable(3)], false),
        ("the sender is ahead, and was unreachable until now", vec![unreachable(2)], true),
        ("the sender has not reported", vec![unreported(2)], true),
        ("the sender of the first pre-vote has not reported", vec![unreported(1)], true),
        ("a peer outside its quorum has not reported", vec![unreported(3)], false),
    ] {
        node.expect(
            &format!("whether it ignores the last pre-vote if {what}"),
            ignores(&node, last, &peers),
            expected,
        )?;
    }
    for (what, node, pre_vote) in [
        ("that completes no quorum", &node, GrantedPreVote { voter: 1.into(), ..last }),
        ("for another ballot", &node, GrantedPreVote { ballot: ballot(0), ..last }),
        ("for which it has not asked", &follower, last),
    ] {
        node.expect(&format!("whether it ignores a pre-vote {what}"), ignores(node, pre_vote, &[ahead(2)]), false)?;
    }
    Ok(())
}

fn time_limit(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let replica = five_voters(cluster);
    let mut node = cluster.empty(&replica, 0, "node 0 is far behind, and its election timeout is 600 ms");
    let last = poll(&mut node);
    let peers = [claimant(cluster, 2, 99)];
    let first_counted = |times: &mut dyn Iterator<Item = u64>| {
        let mut preference = ElectionPreference::default();
        times.take(99).find(|ms| {
            let pre_vote = GrantedPreVote { at: Duration::from_millis(*ms), ..last };
            !preference.ignores_pre_vote(&replica, &node.state, pre_vote, &peers, TIMEOUT)
        })
    };
    let steady = first_counted(&mut (9000..).step_by(50));
    node.expect("when it counts a pre-vote that is repeated from 9 s on", steady, Some(10_800))?;
    let interrupted = first_counted(&mut [0].into_iter().chain((9000..).step_by(50)));
    node.expect("when it counts one that it has also had long before", interrupted, Some(10_200))
}

/// Whatever the peers report, and whoever leads in between without progress, a replica ignores
/// only three pre-votes that are an election timeout apart.
fn wait_always_ends(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let replica = five_voters(cluster);
    let ahead = claimant(cluster, 2, 99);
    let unreported = PeerLog { report: None, ..ahead };
    let turn_kinds = [(ahead, false), (ahead, true), (unreported, false), (claimant(cluster, 3, 999), true)];
    for turns in lists(&turn_kinds, 4) {
        let mut node = cluster.empty(&replica, 0, "node 0 is far behind, and decides nothing");
        let mut preference = ElectionPreference::default();
        for (turn, (peer, has_had_leader)) in (0..).zip(turns) {
            if has_had_leader {
                node.deliver(2, heartbeat(2, 99));
            }
            preference.on_resend_tick(&node.state);
            let pre_vote = GrantedPreVote { at: turn * TIMEOUT, ..poll(&mut node) };
            let actual = preference.ignores_pre_vote(&replica, &node.state, pre_vote, &[peer], TIMEOUT);
            node.expect(&format!("whether it ignores a pre-vote after {turn} timeouts"), actual, turn < 3)?;
        }
    }
    Ok(())
}

fn renewal(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let replica = five_voters(cluster);
    let peers = [claimant(cluster, 2, 99)];
    let entry = || Message::Decided { from: 0, entries: vec![Entry::Noop] };
    for (what, messages, ticks, expected) in [
        ("a leader", vec![heartbeat(2, 99)], 0, false),
        ("an entry", vec![entry()], 0, false),
        ("a leader and an entry", vec![heartbeat(2, 99), entry()], 0, true),
        ("a leader and a chunk of a snapshot", vec![heartbeat(2, 99), chunk(cluster, 6, false)], 0, true),
        ("a leader and a stalled snapshot", vec![heartbeat(2, 99), chunk(cluster, 6, false)], 1, false),
    ] {
        let mut node = cluster.empty(&replica, 0, "node 0 is far behind, and has waited for three timeouts");
        let mut preference = ElectionPreference::default();
        let ignores = |preference: &mut ElectionPreference, node: &mut Probe<'_>, turn: u32| {
            let pre_vote = GrantedPreVote { at: turn * TIMEOUT, ..poll(node) };
            preference.ignores_pre_vote(&replica, &node.state, pre_vote, &peers, TIMEOUT)
        };
        for turn in 0..4 {
            ignores(&mut preference, &mut node, turn);
        }
        messages.into_iter().for_each(|message| drop(node.deliver(2, message)));
        (0..ticks).for_each(|_| drop(node.fire(Timer::Resend)));
        preference.on_resend_tick(&node.state);
        let actual = ignores(&mut preference, &mut node, 4);
        node.expect(&format!("whether it waits again after it has had {what}"), actual, expected)?;
    }
    Ok(())
}
