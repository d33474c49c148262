//! Cases of which evidence fences a node, and which fences the operator may override.

use super::{COMPLETE, Case, OTHER, OWN, PEER, SINCE, Tables, runs};
use paxos_consensus::identity::Holder::{Met, Registered};
use paxos_consensus::identity::Origin::{Awaiting, Existing, Explicit, Implicit};
use paxos_consensus::identity::{Fence, History, Holder, JoinAnswer, Known, Refusal};

pub(super) fn cases(tables: &Tables<'_>) {
    other_stores(tables);
    unproven_callers(tables);
    stray_calls(tables);
    pauses(tables);
    join_answers(tables);
    removals(tables);
    verdicts(tables);
    own_log(tables);
    operator(tables);
    fences_persist(tables);
}

/// Checks that further evidence does not lift a fence. Each case is also checked across a restart,
/// so this covers every fence on every kind of disk.
fn fences_persist(tables: &Tables<'_>) {
    let t = tables.table("the fence after further evidence", |c| c.record_after_handshake().fence);
    let last = [Fence::Removed, Fence::Succeeded { witness: 1.into() }, Fence::Damaged { successor: OTHER }].map(Some);
    for fence in [other_store(None), other_store(Some(Met(OTHER))), second_cluster(), copy()].into_iter().chain(last) {
        for (origin, nodes) in [Implicit, Explicit, Awaiting, Existing].map(|it| [1, 2, 5].map(|n| (it, n))).concat() {
            let t = t.given(|c| (c.record.fence, c.record.origin, c.settings().next_number) = (fence, origin, nodes));
            for t in [t.given(|c| _ = c.with_empty_store()), t.given(|c| _ = c.at_level_0()), t] {
                t.case("a peer names another store", |c| c.peer_reports(Registered(OTHER, 9)), fence);
                t.case("a peer has verified this disk", |c| c.peer_reports(Met(OWN)), fence);
                if !matches!(fence, Some(Fence::OtherStore { .. })) {
                    t.case("a peer has registered this store", |c| c.peer_reports(Registered(OWN, 26)), fence);
                }
            }
        }
    }
}

fn other_store(holder: Option<Holder>) -> Option<Fence> {
    Some(Fence::OtherStore { witness: 1.into(), holder })
}

fn second_cluster() -> Option<Fence> {
    Some(Fence::SecondCluster { witness: 1.into() })
}

fn copy() -> Option<Fence> {
    Some(Fence::Copy { witness: 1.into() })
}

fn other_stores(tables: &Tables<'_>) {
    let t = tables.table("the fence after a peer has named another store", |c| c.record_after_handshake().fence);
    let t = t.given(|c| c.peer_reports(Met(OTHER)));
    let met = other_store(Some(Met(OTHER)));
    let empty = t.given(|c| _ = c.with_empty_store());
    empty.is("an empty store", met);
    empty.case("it awaits admission", |c| c.record.origin = Awaiting, met);
    empty.case("the operator made it", |c| c.record.origin = Explicit, None);
    empty.case("the peer is empty, too", |c| c.evidence.history = History::Empty, None);
    empty.case("the peer is fenced", |c| c.evidence.is_excluded = true, None);

    t.is("a member of the same cluster has only verified that disk", None);
    let member = t.given(|c| c.peer_reports(Registered(OTHER, 9)));
    let later = other_store(Some(Registered(OTHER, 9)));
    member.is("the peer's log has registered that store", later);
    let copied = member.given(|c| (c.peer_disk().runs, c.evidence.runs) = (runs([1, 2]), runs([1, 3])));
    copied.is("it is a copy, and the node has verified the original", None);
    copied.case("but the node's store is empty", |c| _ = c.with_empty_store(), later);
    member.case(
        "that store was registered after the node's",
        |c| (c.record.registered, c.record.is_replacement) = (8, true),
        later,
    );
    member.case("that store was not registered after the node's", |c| c.record.registered = 9, None);
    member.case("the node's store replaces it", |c| c.record.is_replacement = true, None);
    member.case("an early release has admitted the node's store", |c| c.record.is_admitted_by_release = true, None);

    let foreign = t.given(|c| (c.peer.cluster, c.evidence.is_at_its_address) = (Some(8), true));
    foreign.is("another cluster has that store at the node's address", None);
    let alone = foreign.given(|c| c.settings().next_number = 1);
    alone.is("the node never had another member", second_cluster());
    alone.case("but the operator made its store", |c| c.record.origin = Explicit, None);
    alone.case("but it is at another address", |c| c.evidence.is_at_its_address = false, None);
    foreign.case("the node has only voted to bootstrap", |c| c.with_empty_store().view.history = History::Voted, None);
    foreign.case("the node's cluster has raised its level", |c| c.record.begins_at_level_1 = false, None);
    foreign.case("the node is at level 0", |c| _ = c.at_level_0(), None);
    alone.case("it is alone at level 0", |c| c.at_level_0().view.file = 1, None);
    t.case("both are at level 0", |c| c.at_level_0().peer_at_level_0().evidence.is_at_its_address = true, None);
}

fn unproven_callers(tables: &Tables<'_>) {
    let t = tables.table("the fence after an unauthenticated caller, and whether the rest is unchanged", |c| {
        let mut identity = c.identity();
        identity.overhear(&c.handshake(), &c.view);
        let mut record = identity.record().clone();
        (std::mem::replace(&mut record.fence, c.record.fence), record == c.record)
    });
    t.case("a store with data is said to be removed", |c| c.evidence.of_receiver = Known::Removed, (None, true));
    let empty = t.given(|c| c.with_empty_store().peer_reports(Met(OTHER)));
    empty.is("an empty store", (other_store(Some(Met(OTHER))), true));
    empty.case("it awaits admission", |c| c.record.origin = Awaiting, (None, true));
    let admitted = empty.given(|c| c.peer_reports(Holder::Admitted(OWN)));
    admitted.is("it is said to be admitted", (None, true));
    admitted.case("it is fenced", |c| c.record.fence = other_store(None), (other_store(None), true));
}

fn stray_calls(tables: &Tables<'_>) {
    let t = tables.table("the fences after a stray call, if the caller is unproven and proven", |c| {
        [false, true].map(|is_proven| {
            let mut identity = c.identity();
            identity.handle_misdirected_dial(&c.handshake(), is_proven, &c.view);
            identity.record().fence
        })
    });
    let t = t.given(|c| (c.evidence.is_at_its_address, _) = (true, c.peer_reports(Met(OTHER))));
    t.is("a member of the same cluster", [None; 2]);
    let foreign = t.given(|c| c.peer.cluster = Some(8));
    foreign.is("another cluster", [None; 2]);
    let alone = foreign.given(|c| c.settings().next_number = 1);
    alone.is("the node never had another member", [None, second_cluster()]);
    alone.case("the caller lacks a quorum", |c| c.peer.lacks_quorum = true, [None; 2]);
    alone.case("the node has restored a snapshot", |c| c.view.is_restored = true, [None; 2]);
    t.case("its own cluster has a later store there", |c| c.peer_reports(Registered(OTHER, 9)), [None; 2]);
    let foreign = foreign.given(|c| _ = c.at_level_0());
    foreign.is("another cluster calls a node at level 0", [None; 2]);
    let empty = t.given(|c| _ = c.with_empty_store());
    empty.is("an empty store", [other_store(Some(Met(OTHER))); 2]);
    for (store, t) in [("new", empty), ("bootstrapped", foreign), ("lone", alone)] {
        t.case(&format!("a {store} store was initialized"), |c| c.record.origin = Explicit, [None; 2]);
        t.case(&format!("a {store} store has joined"), |c| c.record.origin = Existing, [None; 2]);
        t.case("the caller is fenced", |c| c.evidence.is_excluded = true, [None; 2]);
        t.case("the caller is empty", |c| c.evidence.history = History::Empty, [None; 2]);
        t.case("the caller has another address for that number", |c| c.evidence.is_at_its_address = false, [None; 2]);
        t.case("the caller has removed that number", |c| c.evidence.of_receiver = Known::Removed, [None; 2]);
        t.case("the caller has recorded this very store", |c| c.peer_reports(Met(OWN)), [None; 2]);
    }
}

fn pauses(tables: &Tables<'_>) {
    let t = tables.table("the fence after a period without a call; the fence and the origin after a move", |c| {
        let mut waited = c.identity();
        let mut moved = c.identity();
        waited.end_pause_unless_renewed(&c.view);
        moved.handle_address_change(&c.view);
        (waited.record().fence, moved.record().fence, moved.record().origin)
    });
    let t = t.given(|c| c.record.fence = second_cluster());
    let stays = |fence| (fence, fence, Implicit);
    t.is("an early release has fenced a cluster of three", stays(second_cluster()));
    t.case("a cluster of three serves", |c| c.record.fence = None, stays(None));
    let alone = t.given(|c| (c.settings().next_number, c.view.file) = (1, 1));
    alone.is("a cluster of one pauses", (None, None, Explicit));
    alone.case("it serves", |c| c.record.fence = None, (None, None, Explicit));
    alone.case("it is empty", |c| c.with_empty_store().record.fence = None, stays(None));
    alone.case("it is at level 0", |c| _ = c.at_level_0(), stays(second_cluster()));
    let succeeded = Some(Fence::Succeeded { witness: 1.into() });
    alone.case("it has another fence", |c| c.record.fence = succeeded, stays(succeeded));

    let t = tables.table("whether the node ignores a refusal by the peer", |c| {
        c.identity().should_ignore_peer_refusal(&c.handshake(), &c.view)
    });
    t.is("a member", false);
    let copied = t.given(|c| (c.peer_disk().runs, c.evidence.runs) = (runs([1, 2]), runs([1, 3])));
    copied.is("a known copy", true);
    copied.case("the node is empty", |c| _ = c.with_empty_store(), false);
    t.case("a node of no known cluster", |c| c.peer.cluster = None, true);
    t.case("the node is at level 0", |c| _ = c.at_level_0(), false);
}

fn join_answers(tables: &Tables<'_>) {
    let t = tables.table("the answer to a new node at a:1", |c| c.identity().vacancy("a:1", None, &c.view));
    t.is("no member is there", JoinAnswer::Unknown);
    t.case("the node has no settings", |c| _ = c.with_empty_store(), JoinAnswer::Unknown);
    let registered = t.given(|c| _ = c.register_disk(2, OTHER));
    registered.is("the member has registered a store", JoinAnswer::Taken(2.into()));
    let unmet = |witness: usize, cluster, others: &[usize]| JoinAnswer::Unmet {
        place: (2.into(), cluster),
        witness: witness.into(),
        others: others.iter().map(|other| (*other).into()).collect(),
    };
    let moved = registered.given(|c| c.settings().registered[0].1.store = "".into());
    moved.is("an initial member was given that address before it ran", unmet(0, 7, &[0, 1]));
    let added = moved.given(|c| _ = c.members(&[0, 1], &[2]));
    added.is("the member was only added", JoinAnswer::Open(2.into(), 7));
    let replaces_node_1 = |c: &mut Case| {
        c.register_disk(1, PEER).settings().registered.sort_by_key(|(node, _)| *node);
    };
    added.case("it replaces a member at the same address", replaces_node_1, JoinAnswer::Open(2.into(), 7));
    added.case("it is elsewhere", |c| c.settings().registered[0].1.rpc = "a:2".into(), JoinAnswer::Unknown);
    added.case(
        "the node has verified its disk",
        |c| c.settings().registered[0].0 = 1.into(),
        JoinAnswer::Taken(1.into()),
    );
    moved.case("it was removed again", |c| _ = c.members(&[0, 1], &[]), JoinAnswer::Unknown);
    added.case("the node is fenced", |c| c.record.fence = other_store(None), JoinAnswer::Unknown);

    let t = tables.table("the answers to the initial members 0, 1 and 2 at a:9", |c| {
        [0, 1, 2].map(|member| c.identity().vacancy("a:9", Some(member.into()), &c.view))
    });
    let with = |last| [JoinAnswer::Taken(0.into()), JoinAnswer::Taken(1.into()), last];
    t.is("node 0 has verified only node 1", with(unmet(0, 7, &[0, 1])));
    t.case("node 2 has registered elsewhere", |c| _ = c.register_disk(2, OTHER), with(JoinAnswer::Unknown));
    t.case("node 2 was removed", |c| _ = c.members(&[0, 1], &[]), with(JoinAnswer::Unknown));
    t.case("node 0 is fenced", |c| c.record.fence = other_store(None), [const { JoinAnswer::Unknown }; 3]);

    let open = |node: usize| JoinAnswer::Open(node.into(), 7);
    let taken = |node: usize| JoinAnswer::Taken(node.into());
    let first = || unmet(0, 7, &[0, 1]);
    let t = tables
        .table("what a new node concludes from all answers", |c| JoinAnswer::combine_member_answers(&c.join_answers));
    for (name, answers, result) in [
        ("no member knows it", vec![JoinAnswer::Unknown], JoinAnswer::Unknown),
        ("one member knows that it was added", vec![JoinAnswer::Unknown, open(3)], open(3)),
        ("another has verified its disk", vec![open(3), taken(3)], taken(3)),
        ("another knows only its old number", vec![open(3), taken(2)], open(3)),
        ("a stranger answers, too", vec![first(), unmet(1, 7, &[0, 1]), JoinAnswer::Unknown], open(2)),
    ] {
        t.case(name, |c| c.join_answers = answers, result);
    }
}

fn removals(tables: &Tables<'_>) {
    let t =
        tables.table("the fence after a peer has said that the node was removed", |c| c.record_after_handshake().fence);
    let t = t.given(|c| c.evidence.of_receiver = Known::Removed);
    t.is("a member of the same cluster", Some(Fence::Removed));
    t.case("the node's store is empty", |c| _ = c.with_empty_store(), Some(Fence::Removed));
    let foreign = t.given(|c| c.peer.cluster = Some(8));
    foreign.case("another cluster had the node's address", |c| c.evidence.is_at_its_address = true, None);
    foreign.case(
        "and the node is alone",
        |c| (c.evidence.is_at_its_address, c.settings().next_number) = (true, 1),
        None,
    );
    t.case("the node is fenced already", |c| c.record.fence = copy(), Some(Fence::Removed));
    foreign.case("the node is at level 0", |c| c.at_level_0().evidence.is_at_its_address = true, None);
}

fn verdicts(tables: &Tables<'_>) {
    let t = tables.table("the fence after the verdict `Copy`", |c| c.record_after_reply(Err(Refusal::Copy)).fence);
    t.is("a member says so", copy());
    t.case("it is below the node's floor", |c| c.record.floor = 31, copy());
    t.case("the node would refuse it", |c| c.peer.store = OTHER, None);

    let t = tables
        .table("the fence after the verdict `OtherStore`", |c| c.record_after_reply(Err(Refusal::OtherStore)).fence);
    t.is("it comes without evidence", None);
    t.case("it comes with evidence", |c| c.with_empty_store().peer_reports(Met(OTHER)), other_store(Some(Met(OTHER))));
    t.case("it comes to an empty store without evidence", |c| _ = c.with_empty_store(), None);
}

fn own_log(tables: &Tables<'_>) {
    let t = tables.table("the fence and the registration that follow from the log", |c| {
        (c.record_after_log().fence, c.record_after_log().registered)
    });
    t.case("it has the node's store", |c| _ = c.register_disk(0, OWN), (None, SINCE));
    t.case("it had the node's store before", |c| c.register_disk(0, OWN).record.registered = 5, (None, 5));
    t.case("it has the store of a peer", |c| _ = c.register_disk(1, PEER), (None, 0));
    let fence = Some(Fence::OtherStore { witness: 0.into(), holder: Some(Registered(OTHER, SINCE)) });
    t.case("it has a later store", |c| c.register_disk(0, OTHER).record.registered = 5, (fence, 5));
    t.case("it has an earlier store", |c| c.register_disk(0, OTHER).record.registered = 25, (None, 25));
    t.case("the node's removal is complete", |c| _ = c.members(&[1, 2], &[]), (Some(Fence::Removed), 0));
    t.case("the node's removal is not complete", |c| c.members(&[1, 2], &[]).view.applied = COMPLETE - 1, (None, 0));

    let t = tables.table("the cluster, and whether it began at level 1", |c| {
        (c.record_after_log().cluster, c.record_after_log().begins_at_level_1)
    });
    t.case("the log has settings", |c| c.record.cluster = None, (Some(7), true));
    t.case("it has slots at level 0", |c| c.at_level_0().record.begins_at_level_1 = true, (None, false));

    let t = tables.table("whether the node may register", |c| c.identity().may_register(&c.view));
    t.case("the log has only a peer's store", |c| _ = c.register_disk(1, PEER), true);
    t.case("it has the node's store", |c| _ = c.register_disk(0, OWN), true);
    t.case("it has another store for the node", |c| _ = c.register_disk(0, OTHER), false);
    t.case("it has the one that the node replaces", |c| c.register_disk(0, OTHER).record.is_replacement = true, true);
    t.case("the node is fenced", |c| c.record.fence = copy(), false);
}

fn operator(tables: &Tables<'_>) {
    let t = tables.table("whether `init` is done, the fence and the origin; without and with force", |c| {
        [false, true].map(|force| {
            let mut record = c.record.clone();
            (record.init(force), record.fence, record.origin)
        })
    });
    let done = (true, None, Explicit);
    let refused = |fence| (false, fence, Implicit);
    t.case("the store awaits `init`", |c| c.record.origin = Awaiting, [done; 2]);
    t.case("a store has joined a cluster", |c| c.record.origin = Existing, [(true, None, Existing); 2]);
    t.case("another cluster has fenced it", |c| c.record.fence = second_cluster(), [refused(second_cluster()), done]);
    t.case("it is a copy", |c| c.with_empty_store().record.fence = copy(), [refused(copy()); 2]);
    for fence in [other_store(None), Some(Fence::Removed)] {
        t.case("an empty store is fenced", |c| c.with_empty_store().record.fence = fence, [refused(fence), done]);
        t.case("a store of a cluster is fenced", |c| c.record.fence = fence, [refused(fence); 2]);
    }

    let t = tables.table("the origin of a store that must not bootstrap without `init`", |c| {
        let mut record = c.record.clone();
        record.require_init(c.view.history);
        record.origin
    });
    t.is("it has voted", Implicit);
    t.case("it is empty", |c| _ = c.with_empty_store(), Awaiting);
    t.case("the operator made it", |c| c.with_empty_store().record.origin = Explicit, Explicit);
}
