//! Cases of replacement: how a new store takes over the node number of a lost one.

use super::{COMPLETE, OTHER, OWN, PEER, SINCE, Tables, peer_disk, registration, runs};
use paxos_consensus::identity::Holder::{Admitted, Any, Expected, Forced, Met, Registered};
use paxos_consensus::identity::{Fence, History, Origin, Record, Step};
use paxos_consensus::replica::message::Act;
use paxos_consensus::replica::registration::{Promotion, Registration};
use paxos_spec::rules::properties::audit::Tagged;
use paxos_spec::rules::scopes::probe::{change_members, configuration};

pub(super) fn cases(tables: &Tables<'_>) {
    losses(tables);
    successors(tables);
    admissions(tables);
    steps(tables);
    floors(tables);
}

fn losses(tables: &Tables<'_>) {
    let t =
        tables.table("whether a disk was recorded, its holder and the lost store; with and without a quorum", |c| {
            [false, true].map(|at_once| {
                let mut record = c.record.clone();
                (
                    record.declare_lost(1.into(), at_once),
                    peer_disk(&record).map(|peer_disk| (peer_disk.holder, peer_disk.lost)),
                )
            })
        });
    let declared = |had_pin, lost| [Expected, Any].map(|holder| (had_pin, Some((holder, lost))));
    t.is("a disk that was verified", declared(true, Some(Met(PEER))));
    t.case("a disk that was never verified", |c| c.record.peer_disk_ids.clear(), declared(false, None));
    let successor = t.given(|c| (c.peer_disk().holder, c.peer_disk().lost) = (Admitted(PEER), Some(Met(OTHER))));
    successor.is("a successor that never registered", declared(true, Some(Met(OTHER))));

    let t = tables.table("whether the store can stand for a cluster of two", |c| c.record.is_whole(c.view.stored));
    t.case("it has stored its floor", |c| c.record.floor = 30, true);
    t.case("it has not stored its floor", |c| c.record.floor = 31, false);
    t.case("it is fenced", |c| c.record.fence = Some(Fence::Removed), false);
    t.case("it awaits admission", |c| c.record.origin = Origin::Awaiting, false);
}

fn successors(tables: &Tables<'_>) {
    let t = tables.table("the holder and the floor after a handshake", |c| {
        peer_disk(&c.record_after_handshake()).map(|peer_disk| (peer_disk.holder, peer_disk.floor))
    });
    t.case("the recorded store says that it is registered", |c| c.evidence.registered = 25, Some((Met(PEER), 0)));
    let ahead = t.given(|c| (c.peer.store, c.evidence.registered) = (OTHER, 25));
    let kept = Some((Met(PEER), 0));
    let taken = Some((Registered(OTHER, 25), 25));
    ahead.is("another store is registered in a slot that the node lacks", taken);
    ahead.case("no disk is recorded", |c| c.record.peer_disk_ids.clear(), Some((Met(OTHER), 0)));
    ahead.case("that store is fenced", |c| c.evidence.is_excluded = true, kept);
    let lagging = ahead.given(|c| c.at_level_0().evidence.begins_at_level_1 = false);
    lagging.is("the node knows no cluster ID", kept);
    lagging.case("and the store was admitted as a successor", |c| c.evidence.is_replacement = true, taken);
    let refusing = lagging.given(|c| c.evidence.is_replacement = true);
    refusing.case("by a cluster that refuses the node's store", |c| c.peer_reports(Met(OTHER)), kept);

    let forced = t.given(|c| (c.peer_disk().holder, c.peer.store) = (Any, OTHER));
    forced.is("any successor will do", Some((Forced(OTHER, Some(1)), 30)));
    let awaited = t.given(|c| {
        c.at_level_0().peer_at_level_0();
        c.peer_disk().holder = Expected;
        c.peer_disk().lost = Some(Met(PEER));
        c.peer.store = OTHER;
        c.evidence.is_replacement = true;
        c.evidence.floor = 15;
        c.evidence.history = History::Empty;
    });
    let waits = Some((Expected, 0));
    awaited.is("at level 0, only the successor says that it was admitted", waits);
    let earlier = awaited.given(|c| c.peer_disk().lost = Some(Registered(PEER, 25)));
    earlier.case("it was registered before the lost store", |c| c.evidence.registered = 5, waits);

    let t = tables.table("the lost store after a handshake", |c| {
        peer_disk(&c.record_after_handshake()).and_then(|peer_disk| peer_disk.lost)
    });
    t.case("a store that is not registered", |c| c.peer_disk().holder = Expected, None);
}

fn admissions(tables: &Tables<'_>) {
    let t = tables.table("the fence, the origin, whether it is a successor, the floor and the registration", |c| {
        let Record { fence, origin, is_replacement, floor, registered, .. } = c.record_after_handshake();
        (fence, origin, is_replacement, floor, registered)
    });
    let admitted = |floor, registered| (None, Origin::Existing, true, floor, registered);
    let stays = |fence, is_replacement| (fence, Origin::Implicit, is_replacement, 0, 0);
    t.case("a store that has voted is registered", |c| c.peer_reports(Registered(OWN, 25)), stays(None, false));
    let empty = t.given(|c| c.with_empty_store().peer_reports(Admitted(OWN)));
    empty.is("an empty store is admitted", admitted(15, 0));
    empty.case("it is registered above that floor", |c| c.peer_reports(Registered(OWN, 25)), admitted(25, 25));
    empty.case("it was only verified", |c| c.peer_reports(Met(OWN)), stays(None, false));
    empty.case("it was admitted before", |c| c.record.is_replacement = true, stays(None, true));
    empty.case("another cluster admits it", |c| c.record.cluster = Some(8), stays(None, false));

    let fence = Some(Fence::OtherStore { witness: 2.into(), holder: Some(Registered(OTHER, 25)) });
    let fenced = t.given(|c| c.record.fence = fence);
    fenced.case("a fenced store is registered later", |c| c.peer_reports(Registered(OWN, 26)), admitted(26, 26));
    fenced.case("it is registered no later", |c| c.peer_reports(Registered(OWN, 25)), stays(fence, false));
    let own = fenced.given(|c| c.peer_reports(Registered(OWN, 26))).given(|c| c.record.registered = 26);
    own.is("it had that registration before", (fence, Origin::Implicit, false, 0, 26));
    let by_recorded_disk = Some(Fence::OtherStore { witness: 2.into(), holder: Some(Met(OTHER)) });
    let unlogged = t.given(|c| c.record.fence = by_recorded_disk).given(|c| c.peer_reports(Registered(OWN, 26)));
    unlogged.is("the evidence is in no log, and the store may have registered itself", stays(by_recorded_disk, false));
    unlogged.case("it is empty, so it cannot have registered itself", |c| _ = c.with_empty_store(), admitted(26, 26));
    fenced.case("it is admitted", |c| c.peer_reports(Admitted(OWN)), admitted(15, 0));
    let by_empty_peer = fenced.given(|c| c.evidence.history = History::Empty);
    by_empty_peer.case(
        "by a peer that may have lost its disk, too",
        |c| c.peer_reports(Admitted(OWN)),
        stays(fence, false),
    );
    let apart = fenced.given(|c| c.at_level_0().peer_at_level_0().peer_reports(Admitted(OWN)));
    apart.is("its log may be another cluster's", stays(fence, false));
    apart.case("it has no log", |c| _ = c.with_empty_store(), admitted(15, 0));
    let again = fenced.given(|c| c.record.is_replacement = true);
    again.case("it was admitted before it was fenced", |c| c.peer_reports(Admitted(OWN)), stays(fence, true));
    let fence = Some(Fence::Copy { witness: 2.into() });
    let copy = t.given(|c| c.record.fence = fence);
    copy.case("this run of a copy is forced in", |c| c.peer_reports(Forced(OWN, Some(1))), admitted(15, 0));
    copy.case("another run is forced in", |c| c.peer_reports(Forced(OWN, Some(2))), stays(fence, false));
    let with_floor = |floor| (None, Origin::Implicit, false, floor, 0);
    let unfenced = t.given(|c| c.peer_reports(Forced(OWN, Some(1)))).given(|c| c.view.stored = 14);
    unfenced.is("a copy that was never fenced is forced in", with_floor(15));
    unfenced.case("it has stored that floor", |c| c.view.stored = 15, with_floor(0));
    unfenced.case("it has a higher floor", |c| c.record.floor = 16, with_floor(16));
    unfenced.case("it is only registered", |c| c.peer_reports(Registered(OWN, 25)), with_floor(0));

    let t = tables.table("the cluster, and whether it began at level 1", |c| {
        (c.record_after_handshake().cluster, c.record_after_handshake().begins_at_level_1)
    });
    let empty = t.given(|c| c.with_empty_store().peer_reports(Met(OWN)));
    empty.is("a witness has verified an empty disk", (Some(7), true));
    let empty = empty.given(|c| c.evidence.begins_at_level_1 = false);
    let apart = (None, true);
    empty.is("its cluster began at level 0", (Some(7), false));
    empty.case("the store has voted", |c| c.view.history = History::Voted, apart);
    empty.case("the peer is empty, too", |c| c.evidence.history = History::Empty, apart);
    empty.case("the store is fenced", |c| c.record.fence = Some(Fence::Removed), apart);
    empty.case("it awaits admission", |c| c.record.origin = Origin::Awaiting, apart);
    let admitted = empty.given(|c| c.peer_reports(Admitted(OWN)));
    admitted.case("a peer that lost its log admits it", |c| c.evidence.history = History::Empty, (Some(7), false));
}

fn steps(tables: &Tables<'_>) {
    let t = tables.table("the next step for a new store, and its holder, floor, lost store and run", |c| {
        let mut identity = c.identity();
        let step = identity.replace::<Tagged>(1.into(), c.peer.store, &c.view);
        (
            step,
            peer_disk(identity.record())
                .map(|peer_disk| (peer_disk.holder, peer_disk.floor, peer_disk.lost, peer_disk.runs.latest())),
        )
    });
    t.is("no store was declared lost", (Step::Done, Some((Met(PEER), 0, None, None))));
    let lost = Some(Met(PEER));
    let t = t.given(|c| {
        c.peer_disk().holder = Expected;
        c.peer_disk().lost = lost;
        c.peer_disk().runs = runs([1]);
        c.peer.store = OTHER;
    });
    let waits = |step| (step, Some((Expected, 0, lost, Some(1))));
    t.case("the cluster is at level 0", |c| _ = c.at_level_0(), waits(Step::Wait));
    let back = (Step::Done, Some((Registered(PEER, SINCE), 0, None, Some(1))));
    t.case("the registered store was not lost", |c| c.register_disk(1, PEER).peer.store = PEER, back);
    let declared_again = t.given(|c| c.register_disk(1, PEER).peer.store = PEER);
    let with_floor = (Step::Done, Some((Registered(PEER, SINCE), SINCE, None, Some(1))));
    declared_again.case("that store has replaced another", |c| c.peer_disk().floor = SINCE, with_floor);
    let completed = (Step::Done, Some((Registered(OTHER, SINCE), 0, None, None)));
    t.case("another node has registered the new store", |c| _ = c.register_disk(1, OTHER), completed);

    let register = |store| {
        let registration = Registration { promotion: Promotion::Votes, ..registration(store) }.into();
        waits(Step::Submit(Act::Register { based_on: SINCE, node: 1.into(), registration }))
    };
    let t = t.given(|c| _ = c.register_disk(1, PEER));
    t.is("the log must first note that the node is to vote again", register(PEER));
    let t = t.given(|c| c.settings().registered[0].1.promotion = Promotion::Votes);
    t.is("then the node is demoted", waits(Step::Submit(change_members(SINCE, &configuration(&[0, 2], &[1])))));
    t.case("the demotion must complete", |c| c.members(&[0, 2], &[1]).view.applied = COMPLETE - 1, waits(Step::Wait));
    t.case("then the store is registered", |c| c.members(&[0, 2], &[1]).view.applied = COMPLETE, register(OTHER));
    t.case("the node was removed", |c| _ = c.members(&[0, 2], &[]), waits(Step::Done));
}

fn floors(tables: &Tables<'_>) {
    let t = tables.table("the floor that is left", |c| c.record_after_log().floor);
    let t = t.given(|c| (c.record.floor, c.view.has_stored_vote) = (30, true));
    t.is("the store has a vote above it", 0);
    t.case("it has no vote", |c| c.view.has_stored_vote = false, 30);
    t.case("its vote may be below", |c| c.view.stored = 29, 30);

    let t = tables.table("whether the node writes in order to clear its floor", |c| c.identity().owes_vote(&c.view));
    t.is("it has no floor", false);
    let t = t.given(|c| c.record.floor = 30);
    t.is("it has caught up", true);
    t.case("at level 0", |c| _ = c.at_level_0(), true);
    t.case("it has not caught up", |c| c.view.applied = 29, false);
    t.case("it is a learner", |c| _ = c.members(&[1, 2], &[0]), false);
    t.case("it is fenced", |c| c.record.fence = Some(Fence::Removed), false);

    let t =
        tables.table("whether the node writes to store a peer's floor", |c| c.identity().owes_save(1.into(), &c.view));
    let t = t.given(|c| c.peer_disk().floor = 31);
    t.is("it lacks a slot", true);
    t.case("at level 0", |c| _ = c.at_level_0(), true);
    t.case("it has all slots below that floor", |c| c.view.stored = 31, false);
    t.case("it is a learner", |c| _ = c.members(&[1, 2], &[0]), false);
    t.case("the peer's disk is not recorded", |c| c.record.peer_disk_ids.clear(), false);
}
