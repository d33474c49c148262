//! Cases of the rules that count members or iterate over them, for every cluster of up to five
//! members.

use super::{Case, OWN, SINCE, Tables, registration};
use Member::{Learner, Removed, Returning, Unmet, Unstarted, Voter};
use paxos_consensus::identity::succession::{Predecessor, Predecessors};
use paxos_consensus::identity::{Contact, Fence, Holder, JoinAnswer, PeerDiskId, is_pair, repair};
use paxos_consensus::replica::Replica;
use paxos_consensus::replica::configuration::Configurations;
use paxos_consensus::replica::registration::{Promotion, Registration};
use paxos_consensus::replica::{Options, executor::Executor};
use paxos_spec::rules::properties::audit::{Audit, Tagged};
use paxos_spec::rules::scopes::probe::{change_members, configuration, started};
use paxos_spec::rules::scopes::sequences::lists;
use stateright::actor::Id;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Member {
    Voter,
    /// A voter that has never run.
    Unmet,
    Learner,
    /// A learner that will be promoted, and has registered a disk.
    Returning,
    /// A learner that will be promoted, and has no disk yet.
    Unstarted,
    Removed,
}

pub(super) fn cases(tables: &Tables<'_>) {
    for peers in 0..5 {
        for others in lists(&[Voter, Unmet, Learner, Returning, Unstarted, Removed], peers) {
            cluster(tables, &[&[Voter], &others[..]].concat());
        }
        late_initial_member(tables, peers);
    }
}

fn cluster(tables: &Tables<'_>, all: &[Member]) {
    let with_kinds = |kinds: &[Member]| Vec::from_iter((0..all.len()).filter(|node| kinds.contains(&all[*node])));
    let voters = with_kinds(&[Voter, Unmet]);
    let learners = with_kinds(&[Learner, Returning, Unstarted]);
    let have_run = with_kinds(&[Voter, Learner, Returning]);
    let returning = with_kinds(&[Returning]);
    let mut case = Case::healthy();
    let members = configuration(&voters, &learners);
    let settings = case.settings();
    settings.configurations = Configurations::new(members.clone());
    settings.level = 3;
    settings.next_number = all.len();
    for node in with_kinds(&[Voter, Learner, Returning, Unstarted]) {
        let known = if all[node] == Unstarted { Registration::default() } else { registration(OWN + node as u128) };
        let promotion = if all[node] == Learner { Promotion::Never } else { Promotion::Votes };
        settings.registered.push((node.into(), Registration { promotion, rpc: node.to_string().into(), ..known }));
    }
    case.record.peer_disk_ids.clear();
    case.record = case.record_after_log();
    let identity = case.identity();
    let view = &case.view;
    let repairs = voters.len() + returning.len() >= 3;
    tables.expect(&all, "whether node 0 may ask for a repair", case.record.is_repairable, repairs);
    for file in [all.len(), 6] {
        let knows_half = 2 * have_run.len() >= file;
        tables.expect(&(all, file), "whether the file may be used", identity.has_met_majority_of(file), knows_half);
    }
    let mut fenced = case.clone();
    fenced.record.fence = Some(Fence::SecondCluster { witness: 1.into() });
    tables.expect(&all, "whether its fence is only a pause", fenced.identity().is_paused(view), all.len() == 1);
    let replica = Replica::<Audit>::new(members.clone(), Options::default());
    let state = started(&replica, 0, Executor::default());
    for peer in 1..all.len() {
        let id = Id::from(peer);
        let store = OWN + peer as u128;
        let at = (all, peer);
        let has_run = have_run.contains(&peer);
        let peer_disk = has_run.then(|| PeerDiskId::new(Holder::Registered(store, SINCE)));
        tables.expect(&at, "the peer's recorded disk", case.record.peer_disk_ids.get(&id), peer_disk.as_ref());
        tables.expect(&at, "whether they are a pair", is_pair(&replica, &state, 0.into(), id), voters == [0, peer]);
        // The members come in every order, so it is enough that the first few are connected.
        for end in 1..=all.len() {
            let reached = voters.iter().filter(|node| **node < end || **node == peer).count();
            let lacks = identity.lacks_quorum(id, (1..end).map(Id::from), view);
            tables.expect(
                &(at, 1..end),
                "whether the connected nodes lack a quorum",
                lacks,
                2 * reached <= voters.len(),
            );
        }
        let others = members.members.keys().copied().filter(|other| *other != id).collect();
        let join_answer = match all[peer] {
            Voter | Learner | Returning => JoinAnswer::Taken(id),
            Unmet => JoinAnswer::Unmet { place: (id, 7), witness: 0.into(), others },
            Unstarted => JoinAnswer::Open(id, 7),
            Removed => JoinAnswer::Unknown,
        };
        tables.expect(
            &at,
            "the answer to an empty disk",
            identity.vacancy(&peer.to_string(), Some(id), view),
            join_answer,
        );

        let mut old = identity.clone();
        let own = Predecessor { cluster: Some(7), survivor: id, store };
        old.heed_successor((id, &peer.to_string()), &Predecessors::default().with_newest_predecessor(own), view);
        tables.expect(&at, "whether a successor at the peer's address fences", old.is_excluded(), has_run);

        let mut handshake = case.handshake();
        handshake.node = id;
        handshake.store = store;
        let is_admitted = identity.clone().admit(&handshake, Contact::default(), view).is_ok();
        tables.expect(&at, "whether the peer is admitted", is_admitted, all[peer] != Removed);
        handshake.successor = Some(1);
        let asked =
            repair::Request { peer: handshake, is_at_its_address: true, original_answers: false, dialed_at: SINCE };
        let step = identity.repair::<Tagged>(&asked, view);
        let agrees = has_run && repairs && (returning.is_empty() || all[peer] == Returning);
        tables.expect(&at, "whether the peer is repaired", step.is_some(), agrees);
        if agrees && all[peer] == Voter {
            let demoted = configuration(&voters, &[&learners[..], &[peer]].concat());
            tables.expect(&at, "the demotion", step, Some(change_members(SINCE, &demoted)));
        }
    }
}

/// Checks what the initial member with the highest number concludes when it starts late and asks
/// its `peers`, for every combination of their answers.
fn late_initial_member(tables: &Tables<'_>, peers: usize) {
    let late_member = Id::from(peers);
    let answer_kinds = ["unmet", "unmet, twice", "silent", "unknown", "taken", "another cluster", "one more member"];
    for given_answers in lists(&answer_kinds, peers) {
        let answers = given_answers.iter().enumerate().flat_map(|(peer, word)| {
            let others = (0..peers).chain((*word == "one more member").then_some(9)).map(Id::from).collect();
            let place = (late_member, if *word == "another cluster" { 8 } else { 7 });
            match (*word, JoinAnswer::Unmet { place, witness: peer.into(), others }) {
                ("silent", _) => vec![],
                ("unknown", _) => vec![JoinAnswer::Unknown],
                ("taken", _) => vec![JoinAnswer::Taken(late_member)],
                ("unmet, twice", unmet) => vec![unmet; 2],
                (_, unmet) => vec![unmet],
            }
        });
        let all_say = |(word, _): &(&str, u64)| peers > 0 && given_answers.iter().all(|it| it.starts_with(word));
        let wanted = match [("unmet", 7), ("another cluster", 8)].into_iter().find(all_say) {
            Some((_, cluster)) => JoinAnswer::Open(late_member, cluster),
            None if given_answers.contains(&"taken") => JoinAnswer::Taken(late_member),
            None => JoinAnswer::Unknown,
        };
        tables.expect(
            &given_answers,
            "what a late initial member concludes",
            JoinAnswer::combine_member_answers(&Vec::from_iter(answers)),
            wanted,
        );
    }
}
