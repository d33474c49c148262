//! Cases of when a disk counts as having gone back.

use super::{Case, Tables, runs};
use paxos_consensus::identity::{Fence, Holder, Identity, Position, Refusal, RunEnds, SeenPosition, SeenPositions};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::durable::Durable;

fn position(round: u64, decided: u64, filled: u64) -> Position {
    Position { promised: Ballot { round, node: 1.into() }, decided, filled }
}

/// The position that the disk in question has reported in the start with the number 1.
fn seen() -> SeenPosition {
    SeenPosition { run: 1, position: position(5, 30, 32) }
}

/// Each of these is behind [`seen`] in one field, and ahead of it in the others.
fn behind() -> [(&'static str, Position); 3] {
    [
        ("it lacks a promise", position(4, 31, 33)),
        ("it lacks a decision", position(6, 29, 33)),
        ("it lacks a vote", position(6, 31, 31)),
    ]
}

fn having_seen_peer(case: &Case) -> Identity {
    case.identity().with_seen_positions(SeenPositions::from([(1.into(), seen())]))
}

pub(super) fn cases(tables: &Tables<'_>) {
    let mut durable = Durable::<Kv> { promised: position(5, 0, 0).promised, decided: 30, ..Durable::default() };
    durable.accepted.extend([30u64, 33].map(|slot| (slot, durable.promised)));
    tables.expect(&"two votes and a hole", "the position", Position::of(&durable), seen().position);
    peers_disk(tables);
    own_disk(tables);
    run_ends(tables);
}

fn run_ends(tables: &Tables<'_>) {
    let t = tables.table("the ends of earlier starts that a node reports", |c| {
        let saved = position(1, 2, 3);
        let mut identity = c.identity();
        identity.end_earlier_runs(&RunEnds::from([(1, saved), (9, saved)]), seen().position);
        identity.handshake_message(1.into(), c.contact, &c.view).run_ends
    });
    t.case("it has started once", |c| c.record.runs = runs([1]), RunEnds::new());
    let ends = RunEnds::from([(1, position(1, 2, 3)), (2, seen().position)]);
    t.case("it has saved the end of its first start", |c| c.record.runs = runs([1, 2, 3]), ends);
}

fn peers_disk(tables: &Tables<'_>) {
    let t = tables.table("the verdict on a peer, and what is seen of it afterwards", |c| {
        let mut identity = having_seen_peer(c);
        let verdict = identity.meet(&c.handshake(), c.contact, &c.view);
        let returned = identity.handshake_message(1.into(), c.contact, &c.view).seen_position;
        (verdict, identity.seen_positions().values().copied().find(|seen| Some(seen.position) == returned))
    });
    let same_start = t.given(|c| c.peer_disk().runs = runs([1]));
    let restarted = same_start.given(|c| c.evidence.runs = runs([1, 2]));
    let accepted = |run, position| (Ok(()), Some(SeenPosition { run, position }));
    for reported in [seen().position, position(5, 31, 32)] {
        same_start.case("it is not behind", |c| c.peer.position = Some(reported), accepted(1, reported));
        restarted.case("it is not behind", |c| c.peer.position = Some(reported), accepted(2, reported));
    }
    for (situation, reported) in behind() {
        let report = |c: &mut Case| c.peer.position = Some(reported);
        restarted.case(situation, report, (Err(Refusal::Copy), Some(seen())));
        restarted.case(
            "it has caught up since it started behind",
            |c| (c.peer.position, c.peer.run_ends) = (Some(position(7, 40, 40)), RunEnds::from([(1, reported)])),
            (Err(Refusal::Copy), Some(seen())),
        );
        same_start.case("a later report may have overtaken the handshake", report, (Ok(()), Some(seen())));
        same_start.given(report).case(
            "the operator forces it in",
            |c| c.peer_disk().holder = Holder::Any,
            accepted(1, reported),
        );
        restarted.given(report).case(
            "the position is from a start before the last one that was accepted",
            |c| c.peer_disk().runs = runs([1, 2]),
            accepted(2, reported),
        );
    }
    restarted.case("it reports no position", |c| c.peer.position = None, (Ok(()), None));

    let t = tables.table("the position that is seen after a report on an open connection", |c| {
        let mut identity = having_seen_peer(c);
        identity.record_position(&c.handshake(), position(5, 40, 40));
        identity.seen_positions().values().map(|seen| seen.position.decided).next()
    });
    t.case("the connection is of the accepted start", |c| c.peer_disk().runs = runs([1]), Some(40));
    t.case("a later start was accepted", |c| c.peer_disk().runs = runs([1, 2]), Some(30));
}

fn own_disk(tables: &Tables<'_>) {
    let t = tables.table("the verdict and the fence after the peer has returned a report", |c| {
        let mut identity = c.identity();
        (identity.meet(&c.handshake(), c.contact, &c.view), identity.record().fence)
    });
    let t = t.given(|c| c.peer.seen_position = Some(seen().position));
    t.case("it is not behind", |c| c.view.position = seen().position, (Ok(()), None));
    for (situation, own) in behind() {
        let t = t.given(|c| c.view.position = own);
        t.is(situation, (Err(Refusal::Excluded), Some(Fence::Copy { witness: 1.into() })));
        t.case("the peer is of another cluster", |c| c.peer.cluster = Some(8), (Err(Refusal::OtherCluster), None));
    }
}
