//! Cases of when peers replace a damaged store without an operator.

use super::{COMPLETE, Case, OTHER, OWN, PEER, SINCE, Tables, peer_disk, registration, runs};
use paxos_consensus::identity::Holder::{Admitted, Any, Expected, Registered};
use paxos_consensus::identity::repair::{Damage, RepairObstacle, Request};
use paxos_consensus::identity::{Contact, Fence, Identity, Runs, StoreNumber};
use paxos_consensus::replica::message::Act;
use paxos_consensus::replica::registration::{Promotion, Registration};
use paxos_spec::rules::properties::audit::Tagged;

/// A successor of a store whose last run is 1.
const NEXT: StoreNumber = 1 << 64 | 5;
const DAMAGE: Damage =
    Damage { may_repair: true, has_files_aside: false, is_new_version: false, second_store_fits: true };

pub(super) fn cases(tables: &Tables<'_>) {
    repair_requests(tables);
    repair_steps(tables);
    successor_records(tables);
}

fn copy() -> Fence {
    Fence::Copy { witness: 1.into() }
}

fn start(case: &Case, damage: Damage) -> Result<Option<StoreNumber>, RepairObstacle> {
    let identity = Identity::start_damaged(0.into(), case.record.clone(), damage, 5)?;
    Ok(identity
        .handshake_message(1.into(), Contact::default(), &case.view)
        .successor
        .filter(|_| identity.is_excluded()))
}

/// Records in the log that `node` will vote again, with the disk `store`.
fn register_as_returning(case: &mut Case, node: usize, store: Option<StoreNumber>) {
    let known = store.map(registration).unwrap_or_default();
    case.settings().registered.retain(|(other, _)| *other != node.into());
    case.settings().registered.push((node.into(), Registration { promotion: Promotion::Votes, ..known }));
}

fn repair_requests(tables: &Tables<'_>) {
    let t = tables.table("whether the store may ask for a repair later", |c| c.record_after_log().is_repairable);
    t.case("it is not registered", |c| c.settings().level = 3, false);
    let t = t.given(|c| c.register_disk(0, OWN).settings().level = 3);
    t.is("it is one of three voters", true);
    t.case("it is registered in slot 1", |c| c.settings().since = 1, true);
    for level in 1..=paxos_store::NEWEST_LEVEL {
        t.case(&format!("the level is {level}"), |c| c.settings().level = level, true);
    }

    let t = tables.table("the successor for which a damaged node asks", |c| start(c, DAMAGE));
    t.is("its cluster does not support repairs", Err(RepairObstacle::Unsupported));
    let t = t.given(|c| c.record.is_repairable = true);
    t.is("its cluster supports repairs", Ok(Some(NEXT)));
    t.case("it is fenced", |c| c.record.fence = Some(Fence::Removed), Err(RepairObstacle::Fenced));
    t.case("it is fenced as a copy", |c| c.record.fence = Some(copy()), Err(RepairObstacle::Fenced));
    t.case(
        "the record is a peer's",
        |c| c.record.peer_disk_ids = [(0.into(), c.peer_disk().clone())].into(),
        Err(RepairObstacle::Fenced),
    );
    let t = tables.table("why a damaged node does not ask", |c| {
        let facts = [
            Damage { may_repair: false, ..DAMAGE },
            Damage { has_files_aside: true, ..DAMAGE },
            Damage { is_new_version: true, ..DAMAGE },
            Damage { second_store_fits: false, ..DAMAGE },
        ];
        facts.map(|damage| start(c, damage))
    });
    let reasons =
        [RepairObstacle::TurnedOff, RepairObstacle::FilesAside, RepairObstacle::NewVersion, RepairObstacle::NoSpace];
    t.case("one fact is against it", |c| c.record.is_repairable = true, reasons.map(Err));

    let t = tables.table("the successor for which a running node asks, in its first start of a new version", |c| {
        let mut identity = c.identity();
        identity.ask_for_repair_of_copy(Damage { is_new_version: true, ..DAMAGE }, 5)?;
        Ok(identity.handshake_message(1.into(), Contact::default(), &c.view).successor)
    });
    t.case("its cluster does not support repairs", |c| c.record.fence = Some(copy()), Err(RepairObstacle::Unsupported));
    let t = t.given(|c| c.record.is_repairable = true);
    t.is("it is healthy", Err(RepairObstacle::Fenced));
    t.case("it was removed", |c| c.record.fence = Some(Fence::Removed), Err(RepairObstacle::Fenced));
    t.case("it is fenced as a copy", |c| c.record.fence = Some(copy()), Ok(Some(NEXT)));

    let t = tables.table("the holder after a handshake", |c| {
        peer_disk(&c.record_after_handshake()).map(|peer_disk| peer_disk.holder)
    });
    t.case(
        "a damaged store was declared lost",
        |c| (c.peer_disk().holder, c.peer.successor) = (Any, Some(NEXT)),
        Some(Any),
    );
}

fn repair_steps(tables: &Tables<'_>) {
    let t = tables.table("the next step of a repair", |c| {
        let is_at_its_address = c.contact.is_at_its_address;
        let original_answers = c.contact.rival_answers;
        let request = Request { peer: c.handshake(), is_at_its_address, original_answers, dialed_at: SINCE };
        c.identity().repair::<Tagged>(&request, &c.view).map(|act| match act {
            Act::Register { registration: new, .. } if new.store == registration(NEXT).store => "register",
            Act::ChangeMembers { .. } => "demote",
            _ => "another act",
        })
    });
    let voter = t.given(|c| {
        c.peer.successor = Some(NEXT);
        c.contact = Contact::new(true, false);
        c.settings().level = 3;
        register_as_returning(c, 1, Some(PEER));
    });
    voter.is("a damaged voter answers", Some("demote"));
    voter.case("it is not damaged", |c| c.peer.successor = None, None);
    voter.case("it has another store", |c| c.peer.store = OTHER, None);
    voter.case("it is of another cluster", |c| c.peer.cluster = Some(8), None);
    voter.case("it was reverted", |c| c.peer_disk().runs = runs([1, 2]), Some("demote"));
    voter.case("it is elsewhere", |c| c.contact = Contact::new(false, false), None);
    voter.case("the original answers", |c| c.contact = Contact::new(true, true), None);
    voter.case("the operator replaces it", |c| c.peer_disk().holder = Expected, None);
    voter.case("the settings have changed since", |c| c.settings().since += 1, None);
    voter.case("the level is 1", |c| c.settings().level = 1, Some("demote"));
    let learner = voter.given(|c| _ = c.members(&[0, 2], &[1]));
    for (promotion, expected) in [
        (Promotion::Votes, Some("register")),
        (Promotion::Replaces(3.into()), Some("register")),
        (Promotion::Never, None),
    ] {
        let set_promotion =
            |c: &mut Case| c.settings().registered.iter_mut().for_each(|(_, known)| known.promotion = promotion);
        learner.case(&format!("it is demoted, and its promotion is {promotion:?}"), set_promotion, expected);
    }
    learner.case("the demotion is not complete", |c| c.view.applied = COMPLETE - 1, None);
    let with_registered = |store: StoreNumber| {
        move |c: &mut Case| {
            register_as_returning(c, 1, Some(store));
            c.peer_disk().holder = Registered(store, SINCE);
            c.peer_disk().runs = Runs::default();
        }
    };
    learner.case("its successor is registered", with_registered(NEXT), None);
    learner.case("the successor of another store is registered", with_registered(NEXT + (1 << 64)), None);
    let again = learner.given(with_registered(NEXT + 1));
    again.is("the successor of its last process is registered", Some("register"));
    again.case("it is a copy, and has restarted", |c| c.evidence.runs = runs([1, 2]), Some("register"));
    again.case("that successor has run", |c| c.peer_disk().runs = runs([9]), None);
    voter.case("that successor votes", with_registered(NEXT + 1), None);
}

fn successor_records(tables: &Tables<'_>) {
    let t = tables.table("the store, the floor and the mark of the successor", |c| {
        c.identity().successor(&c.handshake(), 60).map(|record| (record.store, record.floor, record.begins_at_level_1))
    });
    let t = t.given(|c| c.peer_reports(Registered(NEXT, 25)));
    t.is("the node is not damaged", None);
    let t = t.given(|c| c.record.fence = Some(Fence::Damaged { successor: NEXT }));
    t.is("a peer has applied its registration", Some((NEXT, 25, false)));
    t.case("it asks for another one", |c| c.record.fence = Some(Fence::Damaged { successor: NEXT + 1 }), None);
    t.case("the peer has the damaged store", |c| c.peer_reports(Registered(OWN, 25)), None);
    t.case("no log has the successor", |c| c.peer_reports(Admitted(NEXT)), None);
    t.case("the peer is fenced", |c| c.evidence.is_excluded = true, None);
    t.case("the peer is of another cluster", |c| c.peer.cluster = Some(8), None);
}
