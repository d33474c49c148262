//! Cases of an empty disk that waits for all initial members.

use super::{Case, OTHER, OWN, PEER, Tables, runs};
use paxos_consensus::identity::{
    HandshakeMessage, History, Holder, Identity, Known, Opened, Origin, Participation, PeerDiskId, Refusal, StoreNumber,
};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::durable::Durable;
use paxos_spec::rules::scopes::fields;

pub(super) fn cases(tables: &Tables<'_>) {
    who_waits(tables);
    steps(tables);
    late_members(tables);
}

/// Node 0 and its peers have empty disks, and have not met.
fn first_start(case: &mut Case) {
    case.with_empty_store().view.bootstraps_with_majority = false;
    case.record.peer_disk_ids.clear();
    case.peer.cluster = None;
    case.peer.members.clear();
    case.evidence.history = History::Empty;
}

/// The handshake of `node` with the disk `store`. `confirms` says that it has recorded this disk.
fn hello(case: &Case, node: usize, store: StoreNumber, confirms: bool) -> HandshakeMessage {
    let mut handshake = case.handshake();
    handshake.node = node.into();
    handshake.store = store;
    if confirms {
        handshake.disk_evidence.of_receiver = Known::Pinned { holder: Holder::Met(OWN), floor: 0 };
    }
    handshake
}

/// Lets node 0 handle `handshakes`, and returns it with its last verdict.
fn after(case: &Case, handshakes: &[HandshakeMessage]) -> (Identity, Result<(), Refusal>) {
    let mut identity = case.identity();
    let verdicts = Vec::from_iter(handshakes.iter().map(|peer| identity.meet(peer, case.contact, &case.view)));
    let verdict = verdicts[verdicts.len() - 1];
    fields::note("Verdict", || verdict.err());
    (identity, verdict)
}

fn recorded_disks(identity: &Identity) -> Vec<StoreNumber> {
    identity.record().peer_disk_ids.values().filter_map(|pin| pin.holder.store()).collect()
}

/// The members that are absent, and those that are present but have not recorded this disk.
fn awaited(case: &Case, identity: &Identity) -> Option<[Vec<usize>; 2]> {
    let awaited = identity.awaited_members(&case.view)?;
    Some([awaited.absent, awaited.unconfirmed].map(|nodes| nodes.into_iter().map(usize::from).collect()))
}

fn who_waits(tables: &Tables<'_>) {
    let t = tables.table("whether the node still waits after it has listened", |c| {
        let mut identity = c.identity();
        identity.listened();
        (identity.awaited_members(&c.view).is_some(), identity.participation(&c.view) == Participation::Listening)
    });
    let t = t.given(first_start);
    t.is("it is one of three", (true, true));
    t.case("it is one of two", |c| c.view.file = 2, (true, true));
    t.case("it is the only member", |c| c.view.file = 1, (false, false));
    t.case("it has voted", |c| c.view.history = History::Voted, (false, false));
    t.case("the operator made its store", |c| c.record.origin = Origin::Explicit, (false, false));
    t.case("it must not bootstrap", |c| c.record.origin = Origin::Awaiting, (false, false));
    t.case("it restores a snapshot", |c| c.view.is_restored = true, (false, false));
    t.case("a majority is enough", |c| c.view.bootstraps_with_majority = true, (false, false));
    let accept = |c: &mut Case, node: usize| {
        c.record.peer_disk_ids.entry(node.into()).or_insert(PeerDiskId::new(Holder::Met(PEER))).runs = runs([1]);
    };
    let recorded = [1, 2].map(|node| (node.into(), PeerDiskId::new(Holder::Met(PEER))));
    t.case("it has recorded both peers, and accepted none", |c| c.record.peer_disk_ids = recorded.into(), (true, true));
    t.case("it has accepted one peer", |c| accept(c, 1), (true, true));
    let t = t.given(|c| [1, 2].into_iter().for_each(|node| accept(c, node)));
    t.is("it has accepted both peers", (false, false));
    let opened = Opened::of(&Durable::<Kv>::of_initial_member(1), false);
    t.case("only the identity files of that disk are left", |c| c.record.adopt(OTHER, opened, 1), (true, true));

    let t = tables.table("whether a majority is present, alone and with one peer", |c| {
        let identities = [c.identity(), after(c, &[hello(c, 1, PEER, false)]).0];
        identities.map(|identity| identity.awaited_members(&c.view).map(|awaited| awaited.is_majority_present))
    });
    t.case("of three", first_start, [Some(false), Some(true)]);
    t.given(first_start).case("of four", |c| c.view.file = 4, [Some(false), Some(false)]);
}

fn steps(tables: &Tables<'_>) {
    let mut c = Case::healthy();
    first_start(&mut c);
    let [one, two] = [hello(&c, 1, PEER, false), hello(&c, 2, OTHER, false)];
    let [one_confirms, two_confirms] = [hello(&c, 1, PEER, true), hello(&c, 2, OTHER, true)];
    let wiped = hello(&c, 1, OTHER + 1, false);
    let mut fenced = two_confirms.clone();
    fenced.disk_evidence.is_excluded = true;
    let waits = Err(Refusal::Bootstrapping);
    let rows = [
        ("one peer", vec![&one_confirms], waits, vec![], Some([vec![2], vec![]])),
        ("both peers", vec![&one, &two], waits, vec![PEER, OTHER], Some([vec![], vec![1, 2]])),
        ("one confirms", vec![&one_confirms, &two], waits, vec![PEER, OTHER], Some([vec![], vec![2]])),
        ("both confirm", vec![&one_confirms, &two_confirms], Ok(()), vec![PEER, OTHER], None),
        ("one is fenced", vec![&one_confirms, &fenced], Err(Refusal::PeerExcluded), vec![], Some([vec![2], vec![]])),
        (
            "one is wiped before the other starts",
            vec![&one_confirms, &wiped, &two_confirms],
            waits,
            vec![OTHER + 1, OTHER],
            Some([vec![], vec![1]]),
        ),
        (
            "one is wiped after the other has started",
            vec![&one, &two, &wiped],
            Err(Refusal::OtherStore),
            vec![PEER, OTHER],
            Some([vec![], vec![1, 2]]),
        ),
    ];
    for (situation, handshakes, verdict, disks, members) in rows {
        let (identity, actual) = after(&c, &Vec::from_iter(handshakes.into_iter().cloned()));
        let actual = (actual, recorded_disks(&identity), awaited(&c, &identity));
        tables.expect(&situation, "the verdict, the recorded disks and the wait", actual, (verdict, disks, members));
    }

    let question = "the wait after node 1 has stopped answering";
    for (situation, handshakes, members) in [
        ("its disk is not recorded", vec![one_confirms.clone()], [vec![1, 2], vec![]]),
        ("its disk is recorded", vec![one_confirms.clone(), two], [vec![], vec![2]]),
    ] {
        let (mut identity, _) = after(&c, &handshakes);
        identity.forget_absent_member(1.into());
        tables.expect(&situation, question, awaited(&c, &identity), Some(members));
    }

    let (confirmed, _) = after(&c, &[one_confirms, two_confirms]);
    let restarted = Identity::start(0.into(), confirmed.record().clone(), Some(2));
    tables.expect(&"both have confirmed", "the wait after a restart", awaited(&c, &restarted), None);
}

fn late_members(tables: &Tables<'_>) {
    let t = tables.table("the members that the node lists for its peer", |c| {
        Vec::from_iter(
            c.identity().handshake_message(1.into(), c.contact, &c.view).members.into_iter().map(usize::from),
        )
    });
    t.case("the log has no disk for the peer", |c| _ = c.members(&[0, 1], &[3]), vec![0, 1, 3]);
    t.case("the log has the peer's disk", |c| _ = c.register_disk(1, PEER), vec![]);

    let mut c = Case::healthy();
    first_start(&mut c);
    c.peer.cluster = Some(7);
    let listing = |node: usize, members: &[usize]| {
        let mut handshake = hello(&c, node, PEER + node as StoreNumber, true);
        handshake.members = members.iter().map(|node| (*node).into()).collect();
        handshake
    };
    let rows = [
        ("node 2 was removed", vec![listing(1, &[0, 1])], None),
        ("node 3 has replaced node 2", vec![listing(1, &[0, 1, 3])], Some(vec![3])),
        ("node 3 confirms, too", vec![listing(1, &[0, 1, 3]), listing(3, &[0, 1, 3, 4])], None),
        ("node 3 calls before it is listed", vec![listing(3, &[0, 3]), listing(1, &[0, 1, 3])], Some(vec![3])),
        ("the peers list different members", vec![listing(2, &[0, 1, 2, 3]), listing(1, &[0, 1, 2])], Some(vec![3])),
    ];
    for (situation, handshakes, absent) in rows {
        let actual = awaited(&c, &after(&c, &handshakes).0);
        tables.expect(&situation, "the wait of a late member", actual, absent.map(|absent| [absent, vec![]]));
    }
}
