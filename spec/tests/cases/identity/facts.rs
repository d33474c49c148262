//! Cases of what a node derives from its replica's state, what it reports about itself in a
//! handshake, and which timers and messages it accepts.

use super::{PEER, Tables, runs};
use paxos_consensus::identity::Participation::{Excluded, From, Full, Listening};
use paxos_consensus::identity::{Fence, History, Holder, Known, Origin, View, is_pair};
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Entry, Message};
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::{Options, Replica, Timer};
use paxos_spec::rules::properties::audit::Audit;
use paxos_spec::rules::properties::participants::Msg;
use paxos_spec::rules::scopes::probe::{applied, change_members, configuration, operation, started};
use std::sync::Arc;

pub(super) fn cases(tables: &Tables<'_>) {
    inputs(tables);
    reported_evidence(tables);
    views(tables);
}

fn inputs(tables: &Tables<'_>) {
    let t = tables.table("how far the node takes part, before and after it has listened", |c| {
        let mut identity = c.identity();
        let before = identity.participation(&c.view);
        identity.listened();
        [before, identity.participation(&c.view)]
    });
    t.is("it has voted", [Full; 2]);
    t.case("it is empty", |c| _ = c.with_empty_store(), [Listening, Full]);
    t.case("the operator made its store", |c| c.with_empty_store().record.origin = Origin::Explicit, [Full; 2]);
    t.case("it has a floor", |c| c.record.floor = 1, [From(1); 2]);
    t.case("it is fenced", |c| c.record.fence = Some(Fence::Removed), [Excluded; 2]);

    let t = tables.table("whether it accepts election, resend and deadline timers, a prepare and a heartbeat", |c| {
        let part = c.identity().participation(&c.view);
        let ballot = Ballot::default();
        let timers = [Timer::Election, Timer::Resend, Timer::Deadline(1)];
        let messages: [Msg; 2] = [Message::Prepare { ballot }, Message::Heartbeat { ballot, decided: 0, round: 0 }];
        let takes_timers = timers.map(|timer| part.takes_timer(&timer, c.view.applied));
        (takes_timers, messages.map(|message| part.takes_message(&message)))
    });
    t.is("a healthy node", ([true; 3], [true; 2]));
    t.case("it has applied its floor", |c| c.record.floor = 30, ([true; 3], [true; 2]));
    t.case("it has not applied its floor", |c| c.record.floor = 31, ([false, true, true], [true; 2]));
    t.case("it listens", |c| _ = c.with_empty_store(), ([false, true, true], [false, true]));
    t.case("it is fenced", |c| c.record.fence = Some(Fence::Removed), ([false, false, true], [false; 2]));
}

fn reported_evidence(tables: &Tables<'_>) {
    let t = tables.table("what the node reports about the peer's number", |c| {
        c.identity().handshake_message(1.into(), c.contact, &c.view).disk_evidence.of_receiver
    });
    t.case(
        "it has recorded the peer's disk",
        |c| c.peer_disk().floor = 5,
        Known::Pinned { holder: Holder::Met(PEER), floor: 5 },
    );
    t.case("it has recorded no disk", |c| c.record.peer_disk_ids.clear(), Known::Nothing);
    t.case("the peer was removed", |c| _ = c.members(&[0, 2], &[]), Known::Removed);

    let t = tables.table("whether the node says that it is excluded", |c| {
        c.identity().handshake_message(1.into(), c.contact, &c.view).disk_evidence.is_excluded
    });
    t.is("it is healthy", false);
    t.case("it is fenced", |c| c.record.fence = Some(Fence::Removed), true);

    let t = tables.table("whether the runs equal those of a store with another first run", |c| {
        runs([100].into_iter().chain(1..c.view.applied)) == runs(0..c.view.applied)
    });
    t.case("the first of 16 runs is remembered", |c| c.view.applied = 16, false);
    t.case("the first of 17 is forgotten", |c| c.view.applied = 17, true);
}

fn views(tables: &Tables<'_>) {
    let t = tables.table("the history, and whether a vote is stored", |c| {
        let snapshot = Executor { applied: c.view.applied, settings: c.view.settings.clone(), ..Executor::default() };
        let mut state = started(&replica(), 0, snapshot);
        let durable = Arc::make_mut(&mut state.durable);
        durable.accepted = Durable::<Audit>::of_initial_member(1).accepted;
        if c.view.has_stored_vote {
            durable.accepted.insert(c.view.applied + 1, Ballot { round: 1, node: 1.into() });
        }
        let view = View::of(3, &state, &state.durable);
        (view.history, History::of_stored(&state.durable), view.has_stored_vote)
    });
    t.is("the replica has settings", (History::InCluster, History::Voted, false));
    t.case("it has applied a slot", |c| c.at_level_0().view.applied = 1, (History::AtLevel0, History::Voted, false));
    t.case(
        "it has voted",
        |c| c.with_empty_store().view.has_stored_vote = true,
        (History::Voted, History::Voted, true),
    );
    t.case("it has only the bootstrap mark", |c| _ = c.with_empty_store(), (History::Empty, History::Empty, false));
    let state = started(&replica(), 0, Executor::default());
    tables.expect(
        &"nobody says so",
        "whether a disk is restored",
        View::of(3, &state, &state.durable).is_restored,
        false,
    );

    let t = tables.table("whether nodes 0 and 1 are a pair, asked at each of them", |c| {
        let change = change_members(1, &configuration(&[0, 1], &[2]));
        let settings: &Settings = c.view.settings.as_ref().expect("the node has settings");
        let mut state = started(&replica(), 0, applied(settings, Some(change.clone()), c.view.applied));
        let act = if c.view.has_stored_vote { change } else { Act::OpenSession };
        let operations = [operation(9, act), operation(10, Act::OpenSession)];
        Arc::make_mut(&mut state.durable).log.insert(c.view.applied, Entry::Batch(operations.into()));
        [(0, 1), (1, 0)].map(|(node, peer)| is_pair(&replica(), &state, node.into(), peer.into()))
    });
    t.case("a third voter is left in one undecided slot", |c| c.view.applied = 3, [false; 2]);
    t.case("it is a learner in all of them", |c| c.view.applied = 4, [true; 2]);
    t.case("the node has voted for another change", |c| c.view.has_stored_vote = true, [false; 2]);
}

fn replica() -> Replica<Audit> {
    Replica::new(configuration(&[0, 1, 2], &[]), Options::default())
}
