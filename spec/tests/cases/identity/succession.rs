//! Cases of when a cluster that was recovered from an old one (its successor) fences the old
//! cluster's nodes.

use super::{Case, OTHER, PEER, Tables};
use paxos_consensus::identity::succession::{Predecessor, Predecessors, must_retire_survivor_directory};
use paxos_consensus::identity::{Fence, History, Identity, Origin};

/// The fence of the node after it has dialed node 1 at `address`, and heard of `old`.
fn fence(case: &Case, address: &str, old: Predecessor) -> Option<Fence> {
    let other = Predecessor { cluster: Some(u64::MAX), survivor: 1.into(), store: OTHER };
    let mut identity = case.identity();
    identity.heed_successor(
        (1.into(), address),
        &Predecessors::default()
            .with_newest_predecessor(other)
            .with_newest_predecessor(old)
            .with_newest_predecessor(other),
        &case.view,
    );
    identity.record().fence
}

fn own_predecessor(case: &Case) -> Predecessor {
    Predecessor { cluster: case.record.cluster, survivor: 1.into(), store: PEER }
}

fn registers_at(case: &mut Case, rpc: &str) {
    case.register_disk(1, PEER).settings().registered.iter_mut().for_each(|(_, known)| known.rpc = rpc.into());
}

pub(super) fn cases(tables: &Tables<'_>) {
    let fenced = Some(Fence::Succeeded { witness: 1.into() });
    let t = tables.table("the fence after its cluster's successor has answered", |c| fence(c, "a", own_predecessor(c)));
    t.is("the log has no address of the member", fenced);
    t.case("the log has an empty address", |c| registers_at(c, ""), fenced);
    t.case("the log has that address", |c| registers_at(c, "a"), fenced);
    t.case("the member has moved", |c| registers_at(c, "b"), None);
    t.case("the member has never run", |c| c.record.peer_disk_ids.clear(), None);
    t.case("the member was removed", |c| _ = c.members(&[0, 2], &[]), None);
    for witness in [1, 2].map(|node| Some(Fence::Succeeded { witness: node.into() })) {
        t.case("a successor has fenced it already", |c| c.record.fence = witness, witness);
    }
    t.case("it is fenced already", |c| c.record.fence = Some(Fence::Removed), Some(Fence::Removed));
    t.case("clusters have no ID", |c| _ = c.at_level_0(), fenced);
    let t = tables.table("the fence after the successor of another disk has answered", |c| {
        fence(c, "a", Predecessor { store: OTHER, ..own_predecessor(c) })
    });
    t.is("the ID is that of its cluster", fenced);
    t.case("clusters have no ID", |c| _ = c.at_level_0(), None);
    let t = tables.table("the fence after the successor of an unknown node has answered", |c| {
        fence(c, "a", Predecessor { survivor: 7.into(), ..own_predecessor(c) })
    });
    t.case("clusters have no ID", |c| _ = c.at_level_0(), None);
    let t = tables.table("at which addresses a survivor is retired", |_| {
        ["a", "b", "c", "d"].map(|at| must_retire_survivor_directory(at, &["a", "b", "c"].map(String::from)))
    });
    t.is("it has run at a, b and c", [true, true, true, false]);
    let t = tables.table("the fence after the successor of another cluster has answered", |c| {
        fence(c, "a", Predecessor { cluster: Some(u64::MAX - 1), ..own_predecessor(c) })
    });
    t.is("the disk is that of its peer", None);
    let t = tables.table("which predecessors a node takes over", |c| {
        let one = Predecessors::default().with_newest_predecessor(own_predecessor(c));
        let [seven, eight, nine] =
            [6, 7, 8].map(|more| (0..more).fold(one.clone(), |all, _| all.with_newest_predecessor(own_predecessor(c))));
        let mut known = Predecessors::default();
        let none = Predecessors::default();
        [known.adopt(&none), known.adopt(&one), known.adopt(&eight), known == one, seven == eight, eight == nine]
    });
    t.is("it knows none at first, and keeps eight at most", [false, true, false, true, false, true]);
    let t = tables.table("from which disks a cluster descends", |c| {
        Predecessors::default()
            .with_newest_predecessor(own_predecessor(c))
            .with_newest_predecessor(Predecessor { store: OTHER, ..own_predecessor(c) })
            .survivor_disk_ids()
    });
    t.is("it was recovered twice", vec![OTHER, PEER]);
    lone_initial_members(tables);
    super::lineage::cases(tables);
}

fn lone_initial_members(tables: &Tables<'_>) {
    let restored =
        |c: &mut Case| (c.view.history, c.view.is_restored, c.record.origin) = (History::Empty, true, Origin::Implicit);
    // Each answer consists of a node and the number of initial members that it reports. Only node 3
    // has voted.
    let t = tables.table("whether an initial member waits after each answer", |c| {
        let mut identity = c.identity();
        [(1, 3), (1, 0), (1, 1), (2, 3), (1, 3), (1, 1), (3, 0), (3, 3)].map(|(node, initial_members): (usize, u64)| {
            identity.compare_initial_members(node.into(), node == 3, 3, initial_members, &c.view);
            identity.is_excluded() && identity.record().member_restored_alone == Some(1.into())
        })
    });
    let t = t.given(restored);
    t.is("it is restored, and has not voted", [false, false, true, true, false, true, true, false]);
    t.case("it has voted", |c| c.view.history = History::Voted, [false; 8]);
    t.case("it has no snapshot", |c| c.view.is_restored = false, [false; 8]);
    let t = tables.table("whether its disk may be erased", |c| Identity::has_no_vote_or_snapshot(&c.view));
    t.is("it has data", false);
    t.case("it has only a snapshot", restored, false);
    t.case("it has only a vote", |c| c.view.history = History::Voted, false);
    t.case("it is empty", |c| c.view.history = History::Empty, true);
}
