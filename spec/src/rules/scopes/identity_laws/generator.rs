//! Draws a call and its inputs. Each field mostly keeps the value that it has in a healthy cluster.

use super::case::{Case, OTHER, OWN, PEER, SINCE, runs};
use super::{Call, Called};
use crate::rules::scopes::probe::configuration;
use crate::rules::store::standalone::generator::Choices;
use paxos_consensus::identity::{Contact, Fence, History, Holder, Known, Origin, PeerDiskId, Refusal, StoreNumber};
use paxos_consensus::replica::Options;
use paxos_consensus::replica::settings::Settings;

const SLOTS: [u64; 3] = [SINCE - 1, SINCE, SINCE + 1];
/// Floors around the 30 slots that a healthy node has stored.
const FLOORS: [u64; 3] = [15, 30, 31];
const RUNS: [&[u64]; 5] = [&[], &[1], &[1, 2], &[1, 3], &[2]];

/// Node 0 among three members, after the removal of its peer or of itself, and alone.
pub(super) fn clusters() -> Vec<Case> {
    let mut all = vec![Case::healthy(); 6];
    all[3].members(&[0, 2], &[]);
    all[4].members(&[1, 2], &[]);
    let alone = Settings::of_file(&configuration(&[0], &[]), &Options::default());
    *all[5].settings() = Settings { cluster_id: 7, since: SINCE, ..alone };
    all[5].view.file = 1;
    all
}

pub(super) fn called(seed: u64, clusters: &[Case]) -> Called {
    let choose = &mut Choices::seeded(seed);
    let mut case = choose.any(clusters);
    draw_view(choose, &mut case);
    draw_record(choose, &mut case);
    draw_peer(choose, &mut case);
    let [known, reported] = [(); 2].map(|()| choose.mostly(RUNS[1], &RUNS));
    case.record.peer_disk_ids.values_mut().for_each(|pin| pin.runs = runs(known.iter().copied()));
    case.evidence.runs = runs(reported.iter().copied());
    let lacks_last_run = known.last().is_some_and(|last| !reported.contains(last));
    let flag = choose.any(&[false, true]);
    let refusals = [Refusal::Copy, Refusal::OtherStore, Refusal::NotAdmittedYet, Refusal::Displaced, Refusal::Removed];
    let call = match choose.below(20, 0) {
        0 => Call::Overhear,
        1 | 2 => Call::Misdirected { is_address_proven: flag },
        3 | 4 => Call::Verdict(if choose.sometimes() { Ok(()) } else { Err(choose.any(&refusals)) }),
        5 => Call::Recheck,
        6 | 7 => Call::Observe,
        8 => choose.any(&[Call::EndPause, Call::ChangeAddress]),
        9 => choose.any(&[Call::Init { force: flag }, Call::DeclareLost { at_once: flag }]),
        _ => Call::Meet,
    };
    Called::new(case, lacks_last_run, call)
}

fn history(choose: &mut Choices) -> History {
    choose.mostly(History::InCluster, &[History::Empty, History::Empty, History::Voted, History::AtLevel0])
}

fn holder(choose: &mut Choices, disks: &[StoreNumber]) -> Holder {
    let disk = choose.any(disks);
    match choose.below(9, 0) {
        0 | 1 => Holder::Met(disk),
        2..=4 => Holder::Registered(disk, choose.any(&SLOTS)),
        5 => Holder::Admitted(disk),
        6 => Holder::Forced(disk, choose.any(&[Some(1), Some(2), None])),
        7 => Holder::Expected,
        _ => Holder::Any,
    }
}

fn draw_view(choose: &mut Choices, case: &mut Case) {
    for (node, own) in [(0, OWN), (1, PEER)] {
        if !choose.sometimes() {
            case.register_disk(node, choose.mostly(own, &[OTHER]));
        }
    }
    let view = &mut case.view;
    view.history = if choose.sometimes() { History::Empty } else { history(choose) };
    if view.history != History::InCluster {
        view.settings = None;
        view.file = choose.mostly(view.file, &[0, 1]);
    }
    view.stored = choose.mostly(30, &[14, 29]);
    view.applied = view.stored + choose.mostly(0, &[1, 2]);
    view.has_stored_vote = choose.sometimes();
    view.is_restored = choose.mostly(false, &[false, true]);
}

fn draw_record(choose: &mut Choices, case: &mut Case) {
    let record = &mut case.record;
    record.origin = choose.mostly(Origin::Implicit, &[Origin::Explicit, Origin::Awaiting, Origin::Existing]);
    if case.view.settings.is_none() {
        record.cluster = choose.mostly(None, &[Some(7)]);
    }
    record.begins_at_level_1 = case.view.history != History::AtLevel0 && !choose.sometimes();
    record.created = choose.any(&[0, 30, 40, 50]);
    record.registered = choose.mostly(0, &SLOTS);
    record.floor = choose.mostly(0, &FLOORS);
    record.is_replacement = choose.sometimes();
    record.is_admitted_by_release = choose.rarely();
    let witness = choose.any(&[1, 2]).into();
    let other_store = Fence::OtherStore { witness, holder: (!choose.sometimes()).then(|| holder(choose, &[OTHER])) };
    record.fence = choose.sometimes().then(|| match choose.below(9, 0) {
        0 => Fence::SecondCluster { witness },
        1 => Fence::Copy { witness },
        2 => Fence::Removed,
        3 => choose.any(&[Fence::Succeeded { witness }, Fence::Damaged { successor: OTHER }]),
        _ => other_store,
    });
    let mut pin = PeerDiskId::new(holder(choose, &[PEER, PEER, OTHER]));
    pin.floor = choose.mostly(0, &FLOORS);
    if !matches!(pin.holder, Holder::Met(_) | Holder::Registered(..)) && !choose.sometimes() {
        let disk = choose.mostly(OTHER, &[PEER]);
        let slot = choose.any(&SLOTS);
        pin.lost = Some(choose.any(&[Holder::Met(disk), Holder::Registered(disk, slot)]));
    }
    record.peer_disk_ids.clear();
    record.peer_disk_ids.extend(choose.mostly(true, &[false, true]).then_some((1.into(), pin)));
    record.peer_disk_ids.insert(2.into(), PeerDiskId::new(Holder::Met(OTHER + 1)));
}

fn draw_peer(choose: &mut Choices, case: &mut Case) {
    let Case { peer, evidence, .. } = case;
    if choose.rarely() {
        peer.node = choose.any(&[0, 3]).into();
    }
    peer.cluster = choose.mostly(Some(7), &[Some(8), Some(7 + (1 << 32)), None, None]);
    peer.successor = choose.rarely().then_some(OTHER);
    peer.lacks_quorum = choose.sometimes();
    evidence.history = history(choose);
    evidence.begins_at_level_1 = !choose.sometimes();
    evidence.stored = choose.mostly(30, &[14, 15, 29, 31]);
    evidence.registered = choose.mostly(0, &SLOTS);
    evidence.floor = choose.mostly(0, &FLOORS);
    evidence.is_replacement = choose.sometimes();
    evidence.is_admitted_by_release = choose.rarely();
    evidence.is_excluded = choose.rarely();
    evidence.is_at_its_address = !choose.sometimes();
    evidence.pinned_created = choose.any(&[0, 30, 50]);
    evidence.of_receiver = match choose.below(8, 0) {
        0 | 1 => Known::Nothing,
        2 => Known::Removed,
        _ => Known::Pinned { holder: holder(choose, &[OWN, OWN, OTHER]), floor: choose.mostly(0, &FLOORS) },
    };
    case.contact = Contact::new(!choose.sometimes(), choose.rarely());
}
