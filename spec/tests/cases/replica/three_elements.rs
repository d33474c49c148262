//! Cases with three votes, entries or sessions. The exhaustive searches have at most two, so they
//! never exercise an element in the middle of a list.

use super::{Case, Cluster, Expectations, ballot};
use paxos_consensus::replica::Timer;
use paxos_consensus::replica::message::{Act, Entry, Message, SessionId, Vote};
use paxos_consensus::replica::settings::Change;
use paxos_spec::rules::scopes::probe::{Broken, operation, session_openings};

pub(super) const CASES: &[Case] = &[entries, sessions];

fn entries(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let node = cluster.start(0, cluster.raised(1), "node 1 has proposed three entries, in the slots 1 to 3");
    let entries = Vec::from_iter(session_openings(5).skip(2).map(|open| Entry::Batch([open].into())));
    let votes = Vec::from_iter((1..).zip(entries.clone()).map(|(slot, entry)| Vote { slot, ballot: ballot(1), entry }));

    let mut voter = node.clone();
    for Vote { slot, ballot, entry } in votes.clone() {
        voter.deliver(1, Message::Accept { ballot, slot, entry });
    }
    let sends = voter.deliver(2, Message::Prepare { ballot: ballot(2) });
    let promise = |ballot| Message::Promise { ballot, first: 1, votes: votes.clone() };
    voter.expect("its answer", sends, vec![(2, promise(ballot(2)))])?;

    let mut candidate = node.clone();
    candidate.deliver(1, Message::Prepare { ballot: ballot(1) });
    candidate.fire(Timer::Election);
    let sends = candidate.deliver(2, promise(candidate.ballot()));
    let proposed = sends.into_iter().filter_map(|(dst, sent)| match sent {
        Message::Accept { entry, .. } if dst == 2 => Some(entry),
        _ => None,
    });
    candidate.expect("the entries that it proposes again", Vec::from_iter(proposed), entries.clone())?;

    let mut learner = node;
    let decided = Message::Decided { from: 1, entries };
    learner.deliver(1, decided.clone());
    learner.expect_sends("its answer", 2, Message::Fetch { from: 1, arriving: None }, vec![(2, decided)])
}

fn sessions(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let mut node = cluster.start(0, cluster.raised(1), "clients open two sessions in slot 2, and one in slot 3");
    let entry =
        |numbers: &[u64], act: Act<_>| Entry::Batch(numbers.iter().map(|it| operation(*it, act.clone())).collect());
    let entries = vec![
        entry(&[1], Act::ChangeSettings(vec![Change::SessionsMax(9)])),
        entry(&[2, 3], Act::OpenSession),
        entry(&[4], Act::OpenSession),
    ];
    node.deliver(1, Message::Decided { from: 1, entries });
    let [first, second, third] = [(2, 0), (2, 1), (3, 0)].map(|(slot, position)| SessionId { slot, position });
    for (act, expected) in [
        (Act::ExpireSession(first), vec![second, third]),
        (Act::ExpireSession(second), vec![first, third]),
        (Act::ExpireSession(third), vec![first, second]),
        (Act::ExpireUnused(2), vec![first, second, third]),
        (Act::ExpireUnused(3), vec![third]),
        (Act::ExpireUnused(4), vec![]),
    ] {
        let mut node = node.clone();
        node.deliver(1, Message::Decided { from: 4, entries: vec![entry(&[5], act)] });
        let open = node.state.executor.sessions.iter().filter(|(_, session)| session.owner.is_none());
        node.expect("the sessions of clients that are left", Vec::from_iter(open.map(|(id, _)| *id)), expected)?;
    }
    Ok(())
}
