//! Cases of admission: which peers a node exchanges messages with, and which disk IDs it records
//! for them.

use super::{COMPLETE, OTHER, OWN, PEER, SINCE, Tables, peer_disk, runs};
use paxos_consensus::identity::Holder::{Admitted, Expected, Forced, Met, Registered};
use paxos_consensus::identity::Refusal::{
    BelowFloor, Copy, Displaced, Excluded, NotAdmittedYet, OtherCluster, OtherStore, PeerExcluded, Removed, Stranger,
};
use paxos_consensus::identity::{Fence, History, Known, Origin};
use paxos_spec::rules::scopes::fields;

pub(super) fn cases(tables: &Tables<'_>) {
    verdicts(tables);
    recorded_disks(tables);
}

fn verdicts(tables: &Tables<'_>) {
    let t = tables.table("the verdict", |c| {
        let verdict = c.identity().admit(&c.handshake(), c.contact, &c.view);
        fields::note("Verdict", || verdict.err());
        verdict
    });
    t.is("a member", Ok(()));
    t.case("the peer has the node's own number", |c| c.peer.node = 0.into(), Err(Stranger));
    t.case("the log has not assigned the peer's number", |c| c.peer.node = 3.into(), Ok(()));
    t.case("the peer's removal is complete", |c| c.members(&[0, 2], &[]).view.applied = COMPLETE, Err(Removed));
    t.case("the peer's removal is not complete", |c| c.members(&[0, 2], &[]).view.applied = COMPLETE - 1, Ok(()));
    let earlier = t.given(|c| (c.members(&[0, 2], &[]).view.applied, c.peer.node) = (COMPLETE - 1, 3.into()));
    earlier.case("the peer was removed by an earlier change", |c| c.settings().next_number = 4, Err(Removed));
    let unlisted = t.given(|c| c.at_level_0().peer_at_level_0().peer.node = 3.into());
    unlisted.is("the file does not list the peer", Err(Stranger));
    unlisted.case("the file lists the peer", |c| c.view.file = 4, Ok(()));
    unlisted.case("the node joins", |c| c.view.file = 0, Ok(()));
    unlisted.case("the peer may have joined", |c| c.peer.cluster = Some(7), Ok(()));

    t.case("another cluster ID", |c| c.peer.cluster = Some(8), Err(OtherCluster));
    let behind = t.given(|c| _ = c.peer_at_level_0());
    behind.is("the peer is at level 0, where this cluster never was", Err(OtherCluster));
    behind.case("the cluster was at level 0", |c| c.record.begins_at_level_1 = false, Ok(()));
    behind.case("the node is new, and has no cluster yet", |c| _ = c.with_empty_store(), Ok(()));
    behind.case("the peer has applied nothing", |c| c.evidence.history = History::Voted, Ok(()));
    let ahead = t.given(|c| _ = c.at_level_0());
    ahead.is("the node is at level 0, where the peer's cluster never was", Err(OtherCluster));
    ahead.case("that cluster was at level 0", |c| c.evidence.begins_at_level_1 = false, Ok(()));
    ahead.case(
        "the peer has no cluster yet",
        |c| (c.peer.cluster, c.evidence.history) = (None, History::Voted),
        Ok(()),
    );
    ahead.case("the node has applied nothing", |c| c.view.history = History::Voted, Ok(()));

    t.case("another store", |c| (c.peer.store, c.contact.rival_answers) = (OTHER, true), Err(OtherStore));
    t.case("a successor is awaited", |c| c.peer_disk().holder = Expected, Err(NotAdmittedYet));
    let awaited = t.given(|c| c.at_level_0().peer_at_level_0().peer_disk().holder = Expected);
    awaited.is("the successor's log may belong to another cluster", Err(OtherCluster));
    awaited.case("the successor is empty", |c| c.evidence.history = History::Empty, Err(NotAdmittedYet));
    awaited.case("it is the lost store", |c| c.peer_disk().lost = Some(Met(PEER)), Err(NotAdmittedYet));
    awaited.case("another node has admitted it", |c| c.evidence.is_replacement = true, Err(NotAdmittedYet));
    let admitted = awaited.given(|c| c.evidence.is_replacement = true);
    admitted.case("it lacks the ID of the node's cluster", |c| c.record.cluster = Some(7), Err(OtherCluster));
    awaited.case("an early release has admitted it", |c| c.evidence.is_admitted_by_release = true, Err(NotAdmittedYet));
    awaited.case("no successor is awaited", |c| c.peer_disk().holder = Met(PEER), Ok(()));
    awaited.case("no disk is recorded for the number", |c| c.record.peer_disk_ids.clear(), Ok(()));
    t.case("the peer enforces its own floor", |c| c.peer_disk().floor = 31, Ok(()));

    let met = t.given(|c| c.peer_disk().runs = runs([1, 2]));
    met.case("the same run", |c| c.evidence.runs = runs([1, 2]), Ok(()));
    met.case("a later run", |c| c.evidence.runs = runs(1..18), Ok(()));
    met.case("an earlier run", |c| c.evidence.runs = runs([1]), Err(Displaced));
    met.case("no run", |c| c.evidence.runs = runs([]), Err(Copy));
    met.case("other runs, among which the recorded one is missing", |c| c.evidence.runs = runs(3..20), Err(Copy));
    met.case("so many runs that the recorded one may be forgotten", |c| c.evidence.runs = runs(3..21), Ok(()));
    met.case("the original answers", |c| (c.evidence.runs, c.contact.rival_answers) = (runs(1..4), true), Err(Copy));
    let lost = met.given(|c| (c.peer_disk().holder, c.peer_disk().lost) = (Expected, Some(Met(PEER))));
    lost.case("a copy of a store that was declared lost", |c| c.evidence.runs = runs([1, 3]), Err(Copy));

    t.case("the node is fenced", |c| c.record.fence = Some(Fence::Removed), Err(Excluded));
    t.case("the node awaits admission", |c| c.record.origin = Origin::Awaiting, Err(Excluded));
    t.case("the peer knows the node's store", |c| c.peer_reports(Met(OWN)), Ok(()));
    t.case("the peer knows another store for the node", |c| c.peer_reports(Met(OTHER)), Err(Excluded));
    t.case("the peer says that the node was removed", |c| c.evidence.of_receiver = Known::Removed, Err(Excluded));
    t.case("the peer is fenced", |c| c.evidence.is_excluded = true, Err(PeerExcluded));
    let new = t.given(|c| c.record.floor = 31);
    new.is("the peer lacks a slot below the node's floor", Err(BelowFloor));
    new.case(
        "the peer lacks such a slot, and its disk is not recorded",
        |c| c.record.peer_disk_ids.clear(),
        Err(BelowFloor),
    );
    new.case("the peer has all slots below the floor", |c| c.evidence.stored = 31, Ok(()));
    new.case("it was admitted without a quorum", |c| c.peer_disk().holder = Forced(PEER, None), Ok(()));

    let t = tables.table("the run that the peer would displace", |c| c.identity().rival_of(&c.handshake()));
    let met = t.given(|c| c.peer_disk().runs = runs([2]));
    met.is("another run of the store", Some(2));
    met.case("the same run", |c| c.evidence.runs = runs([2]), None);
    met.case("another store", |c| c.peer.store = OTHER, None);
}

fn recorded_disks(tables: &Tables<'_>) {
    let t = tables.table("the recorded disk after a handshake", |c| {
        c.record_after_handshake()
            .peer_disk_ids
            .get(&c.peer.node)
            .map(|peer_disk| (peer_disk.holder, peer_disk.runs.latest(), peer_disk.created))
    });
    let first = t.given(|c| c.record.peer_disk_ids.clear());
    first.is("a first contact", Some((Met(PEER), Some(1), 40)));
    first.case("a first contact with an unassigned number", |c| c.peer.node = 3.into(), None);
    first.case("a first contact with a peer that is refused", |c| c.evidence.is_excluded = true, None);

    let t = tables.table("the recorded disk of a peer that stays connected", |c| {
        let mut identity = c.identity();
        let verdict = identity.recheck_admitted_peer(&c.handshake(), &c.view);
        (verdict, peer_disk(identity.record()).map(|peer_disk| (peer_disk.runs.latest(), peer_disk.created)))
    });
    t.is("the log has registered the disk since the handshake", (Ok(()), Some((Some(1), 40))));

    let t = tables.table("the recorded disk after a registration", |c| {
        peer_disk(&c.record_after_log()).map(|p| (p.holder, p.floor, p.lost))
    });
    let t = t.given(|c| _ = c.register_disk(1, PEER));
    let registered = Registered(PEER, SINCE);
    let replaced = Some((Registered(PEER, SINCE), SINCE, None));
    t.case("no disk is recorded", |c| c.record.peer_disk_ids.clear(), Some((registered, 0, None)));
    t.case("the disk was verified", |c| c.peer_disk().lost = Some(Met(OTHER)), Some((registered, 0, None)));
    t.case(
        "it was registered before",
        |c| c.peer_disk().holder = Registered(PEER, 5),
        Some((Registered(PEER, 5), 0, None)),
    );
    t.case("another disk was verified", |c| c.peer_disk().holder = Met(OTHER), replaced);
    t.case("another was registered earlier", |c| c.peer_disk().holder = Registered(OTHER, SINCE - 1), replaced);
    let same = Registered(OTHER, SINCE);
    t.case("another was registered no earlier", |c| c.peer_disk().holder = same, Some((same, 0, None)));
    let awaited = t.given(|c| c.peer_disk().holder = Expected);
    awaited.is("the log shows which store is lost", Some((Expected, 0, Some(registered))));
    awaited.case(
        "the log has the lost store",
        |c| c.peer_disk().lost = Some(Met(PEER)),
        Some((Expected, 0, Some(Met(PEER)))),
    );
    awaited.case(
        "the log has a store from before the lost one",
        |c| c.peer_disk().lost = Some(same),
        Some((Expected, 0, Some(same))),
    );
    awaited.case("the log has a successor", |c| c.peer_disk().lost = Some(Registered(OTHER, SINCE - 1)), replaced);
    let admitted = t.given(|c| c.peer_disk().holder = Admitted(OTHER));
    admitted.is("the operator outranks the log", Some((Admitted(OTHER), 0, Some(registered))));
}
