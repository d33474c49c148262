//! Cases of the accounting of free disk space and memory: the credit that voters report, and what a
//! leader proposes within that credit. Each limit is checked from both sides.

mod generated;

use paxos_consensus::kv::{Command, Kv, Put, Query};
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::catching_up::has_unstored_snapshot_data;
use paxos_consensus::replica::configuration::{Configuration, Role as Member};
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::free_space::{Credit, FreeSpace, GrantedSpaceCredit, Report, SpaceReports};
use paxos_consensus::replica::inputs::RuntimeMeasurements;
use paxos_consensus::replica::message::{
    Act, Entry, Message, MessageOf, Operation, OperationId, Outcome, SessionId, entry_bytes,
};
use paxos_consensus::replica::registration::Promotion;
use paxos_consensus::replica::retained::RetainedState;
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::snapshot::Arriving;
use paxos_consensus::replica::{Options, Replica, Role, State, Timer};
use paxos_consensus::trace::Input;
use paxos_spec::rules::scopes::cluster;
use paxos_spec::rules::scopes::probe::{Broken, Tally};
use stateright::actor::{Actor, Id, Out};
use std::borrow::Cow;
use std::fmt::Debug;
use std::sync::Arc;

/// Counts the cases, and compares their results with the expected ones.
struct Cases<'a>(&'a Tally);

impl Cases<'_> {
    fn expect<T: PartialEq + Debug>(&self, what: &str, actual: T, expected: T) -> Result<(), Broken> {
        self.0.situation();
        if actual == expected {
            Ok(())
        } else {
            Err((vec![what.into()], format!("{what}: {actual:?}, and not {expected:?}")))
        }
    }
}

fn write(sequence: u64, val: &str) -> Operation<Command> {
    write_to("k", sequence, val)
}

fn write_to(key: &str, sequence: u64, val: &str) -> Operation<Command> {
    let act =
        Act::Apply(Command::Write { puts: vec![Put { key: key.into(), val: val.into(), ver: None }], atomic: false });
    let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence };
    Operation::InSession { id, by_node: false, acknowledged_below: 0, act }
}

fn value() -> Entry<Command> {
    Entry::Batch([write(1, "v")].into())
}

/// Returns the size in bytes of the entry that [`value`] returns.
fn value_bytes() -> u64 {
    entry_bytes::<Kv>(&value()) as u64
}

/// A store with a value in each slot from `first` to `decided`.
fn stored(first: Slot, decided: Slot) -> Durable<Kv> {
    let mut stored =
        Durable { log: (first..decided).map(|slot| (slot, value())).collect(), decided, ..Durable::default() };
    stored.snapshot.applied = first;
    stored
}

fn report(from: Slot, bytes: u64) -> Report {
    Report { credit: Credit { from, bytes }, free: bytes, free_at_quorum: bytes + 1 }
}

/// What a step does, besides changing the state in memory.
#[derive(Debug, PartialEq)]
struct Reaction {
    saves: bool,
    sends: bool,
}

/// The operations that a leader holds after a flush.
#[derive(Debug, Default, PartialEq)]
struct Backlog {
    /// The number of operations in each proposal.
    batches: Vec<usize>,
    queued: usize,
    /// The leader's own count of proposed and queued operations.
    known: usize,
}

/// Node 0 of three.
struct KvNode {
    replica: Replica<Kv>,
    state: State<Kv>,
}

impl KvNode {
    fn start(stored: Durable<Kv>) -> KvNode {
        let bytes_max = 3 * value_bytes() as usize;
        let options = Options {
            pre_vote: false,
            window: 2,
            horizon: 4,
            pipeline: 2,
            batch_max: 3,
            bytes_max,
            ..Options::default()
        };
        let replica = Replica::new(Configuration::of_voters(3), options);
        KvNode { state: replica.on_start(0.into(), &Some(stored.into()), &mut Out::new()), replica }
    }

    fn leading(stored: Durable<Kv>) -> KvNode {
        let mut node = KvNode::start(stored);
        node.fire(Timer::Election, RuntimeMeasurements::default());
        let ballot = node.state.durable.promised;
        let first = node.state.durable.decided;
        for src in 0..2 {
            node.deliver(src, Message::Promise { ballot, first, votes: Vec::new() });
        }
        node
    }

    fn deliver(&mut self, src: usize, message: MessageOf<Kv>) {
        self.reacts(src, message);
    }

    /// Delivers a message, and returns whether the step saves, and whether it sends.
    fn reacts(&mut self, src: usize, message: MessageOf<Kv>) -> Reaction {
        let input = Input::Deliver { src: src.into(), msg: message };
        let stepped = cluster::step(&self.replica, 0.into(), Cow::Owned(self.state.clone()), input);
        self.state = stepped.state.into_owned();
        Reaction { saves: stepped.saved.is_some(), sends: !stepped.sends.is_empty() }
    }

    /// Returns whether the step saves.
    fn fire(&mut self, timer: Timer, measured: RuntimeMeasurements) -> bool {
        self.replica.set_measurements(measured);
        let stepped = cluster::step(&self.replica, 0.into(), Cow::Owned(self.state.clone()), Input::Timeout(timer));
        self.state = stepped.state.into_owned();
        stepped.saved.is_some()
    }

    /// Queues a write for each of `vals`, and flushes with `credit`.
    fn flush(&mut self, vals: &[&str], credit: u64) -> Backlog {
        let Role::Leading(leader) = &self.state.role else { return Backlog::default() };
        let operations = (10 + leader.known.len() as u64..).zip(vals).map(|(number, val)| write(number, val)).collect();
        self.deliver(1, Message::Forward { operations, relayed: false });
        self.fire(Timer::Flush, RuntimeMeasurements { credit: Some(credit), ..RuntimeMeasurements::default() });
        let Role::Leading(leader) = &self.state.role else { return Backlog::default() };
        Backlog {
            batches: leader.proposals.values().map(|it| it.entry.operations().len()).collect(),
            queued: leader.queue.len(),
            known: leader.known.len(),
        }
    }
}

pub(super) fn cases(tally: &Tally) -> Result<(), Broken> {
    let cases = Cases(tally);
    [grants, reports, restarts, proposals, memory, permissions, retained, recoveries]
        .into_iter()
        .try_for_each(|each| each(&cases))?;
    generated::CASES.into_iter().try_for_each(|each| each(&cases))
}

fn grants(c: &Cases<'_>) -> Result<(), Broken> {
    let covers = |bytes, slot| Credit { from: 2, bytes }.covers_slot(&stored(0, 5), slot);
    c.expect(
        "a credit covers entries up to its size",
        [covers(2 * value_bytes(), 3), covers(2 * value_bytes() - 1, 3)],
        [true, false],
    )?;
    c.expect(
        "a credit covers its first slot, and none before",
        [covers(value_bytes(), 2), covers(9 * value_bytes(), 1)],
        [true, false],
    )?;
    let space = |held| FreeSpace { held, held_max: 5 * value_bytes(), free: held + 7, ..FreeSpace::default() };
    let started = GrantedSpaceCredit::assumed_after_restart(&stored(0, 2), space(value_bytes()));
    let granted =
        Report { credit: Credit { from: 2, bytes: value_bytes() }, free: value_bytes() + 7, free_at_quorum: 0 };
    c.expect(
        "the grant at a start",
        (started.report, started.owed_credit),
        (granted, Credit { from: 2, bytes: 5 * value_bytes() }),
    )?;
    let earlier = Ballot { round: 1, ..Ballot::default() };
    let promised = Ballot { round: 2, ..earlier };
    let accepted = (2..).zip([promised, earlier, promised]).collect::<Vec<(Slot, Ballot)>>().into();
    let before = Durable { decided: 2, accepted, ..stored(0, 5) };
    let owed_credit = |stored: Durable<Kv>, held| {
        let mut grant = started;
        grant.renew_after_commit(&before, &Durable { promised, ..stored }, space(held));
        (grant.owed_credit.bytes, grant.owed_credit.from, grant.report.credit)
    };
    for (what, stored, held, left) in [
        ("two entries use up a part", stored(2, 4), 0, 3 * value_bytes()),
        ("a higher credit counts instead", stored(2, 4), 4 * value_bytes(), 4 * value_bytes()),
        ("more entries use it all up", stored(2, 8), 1, 1),
        ("a snapshot has replaced the first of two entries", stored(3, 4), 1, 3 * value_bytes()),
        ("a snapshot has replaced a vote of an earlier ballot", stored(4, 4), 1, 4 * value_bytes()),
        ("a snapshot has replaced slots without a vote", stored(9, 9), 1, 3 * value_bytes()),
    ] {
        let from = stored.decided;
        c.expect(
            &format!("what is owed: {what}"),
            owed_credit(stored, held),
            (left, from, Credit { from, bytes: held }),
        )?;
    }
    let ballot = Ballot::default();
    let messages = [
        Message::Promise { ballot, first: 0, votes: Vec::new() },
        Message::Accepted { ballot, slot: 0 },
        Message::Heartbeat { ballot, decided: 0, round: 0 },
        Message::HeartbeatAck { ballot, round: 0 },
        Message::Prepare { ballot },
    ];
    c.expect(
        "the messages with a report",
        messages.map(|it| Report::goes_with::<Kv>(&it)),
        [true, true, true, true, false],
    )
}

fn reports(c: &Cases<'_>) -> Result<(), Broken> {
    let collect = |all: &[Report]| {
        let mut reports = SpaceReports::default();
        (0..).zip(all).for_each(|(node, report)| reports.record_report(Id::from(node), *report));
        reports
    };
    let mut leader = KvNode::leading(stored(0, 9));
    let horizon = leader.state.executor.horizon(&leader.replica.options);
    let credit = |node: &KvNode, all: &[Report]| collect(all).quorum_reserved_bytes_left(&node.replica, &node.state);
    let ample = report(9, 99 * value_bytes());
    let most = 50 * value_bytes();
    c.expect("the credit of a majority", credit(&leader, &[report(9, 1), ample, report(9, 5)]), Some(5))?;
    c.expect("the credit of a minority", credit(&leader, &[ample]), Some(0))?;
    c.expect("a late credit", credit(&leader, &[ample, report(7, most)]), Some(most - 2 * value_bytes()))?;
    let [near, far] = [0, 1].map(|further| credit(&leader, &[ample, report(9 - horizon - further, most)]));
    c.expect("the credit of a node that lags", [near, far], [Some(most - horizon * value_bytes()), Some(0)])?;
    c.expect(
        "a credit from truncated slots",
        credit(&KvNode::leading(stored(8, 9)), &[ample, report(7, most)]),
        Some(0),
    )?;
    c.expect("the credit at a follower", credit(&KvNode::start(stored(0, 9)), &[ample, ample]), None)?;
    leader.flush(&["v"], value_bytes());
    c.expect("a credit less a proposal", credit(&leader, &[ample, report(8, most)]), Some(most - 2 * value_bytes()))?;
    let mut reports = collect(&[ample, report(9, most)]);
    reports.quorum_reserved_bytes_left(&leader.replica, &leader.state);
    reports.cache_proposal_sizes(&leader.state);
    let mut later = KvNode::leading(stored(10, 10));
    let truncated = [0, 1].map(|rounds| {
        if let Role::Leading(leader) = &mut later.state.role {
            leader.ballot.round += rounds;
        }
        reports.quorum_reserved_bytes_left(&later.replica, &later.state)
    });
    c.expect(
        "a credit less a truncated proposal, in its ballot and the next",
        truncated,
        [Some(most - value_bytes()), Some(0)],
    )?;
    let mut reports = collect(&[report(9, 8), report(9, 0), report(9, 5)]);
    let free = [[0, 1].as_slice(), &[0], &[]].map(|heard| {
        reports.forget_silent_nodes();
        let free = reports.quorum_free_space(&leader.replica, &leader.state);
        heard.iter().for_each(|node| reports.record_report(Id::from(*node), report(9, 8 - 8 * *node as u64)));
        free
    });
    c.expect("the space of a quorum, as nodes fall silent", free, [5, 0, u64::MAX])?;
    let mut follower = KvNode::start(stored(0, 9));
    let alone = collect(&[ample, report(9, 4)]).quorum_free_space(&follower.replica, &follower.state);
    follower.deliver(1, Message::Heartbeat { ballot: Ballot { round: 1, node: 1.into() }, decided: 9, round: 0 });
    let led = collect(&[ample, report(9, 4)]).quorum_free_space(&follower.replica, &follower.state);
    c.expect("the space that a follower knows of", [alone, led], [u64::MAX, 5])
}

/// Checks what a node keeps that learns of a write, crashes, and restarts alone. The empty key
/// holds the users.
fn restarts(c: &Cases<'_>) -> Result<(), Broken> {
    let kept = [("", false), ("k", false), ("", true)].map(|(key, is_full)| {
        let KvNode { mut replica, state } = KvNode::start(Durable::default());
        replica.set_measurements(RuntimeMeasurements { is_full, ..RuntimeMeasurements::default() });
        let mut put = write_to(key, 1, "v");
        if let Operation::InSession { by_node, .. } = &mut put {
            *by_node = true;
        }
        let entries = vec![Entry::Batch([Operation::Open { node: 1.into(), incarnation: 0 }, put].into())];
        let input = Input::Deliver { src: 1.into(), msg: Message::Decided { from: 0, entries } };
        let saved = cluster::step(&replica, 0.into(), Cow::Owned(state), input).saved;
        !replica.on_start(0.into(), &saved, &mut Out::new()).executor.machine.get(&key.into()).val.is_empty()
    });
    c.expect("a restart keeps new users, if there is space; other keys cost no save", kept, [true, false, false])
}

fn proposals(c: &Cases<'_>) -> Result<(), Broken> {
    let flush = |vals: &[&str], credit| KvNode::leading(stored(0, 2)).flush(vals, credit);
    c.expect(
        "values within the credit",
        flush(&["v"; 3], 3 * value_bytes()),
        Backlog { batches: vec![3], queued: 0, known: 3 },
    )?;
    c.expect(
        "values beyond the credit",
        flush(&["v"; 3], 3 * value_bytes() - 1),
        Backlog { batches: vec![2], queued: 1, known: 3 },
    )?;
    c.expect(
        "a second batch uses the rest",
        flush(&["v"; 6], 4 * value_bytes()),
        Backlog { batches: vec![3, 1], queued: 2, known: 6 },
    )?;
    c.expect(
        "one value above the size of a batch",
        flush(&[&"v".repeat(999)], 3 * value_bytes()),
        Backlog { batches: vec![0], queued: 1, known: 1 },
    )?;
    c.expect("a delete needs no credit", flush(&["", "v"], 0), Backlog { batches: vec![1], queued: 1, known: 2 })?;
    c.expect(
        "a delete behind a value counts",
        flush(&["v", ""], value_bytes()),
        Backlog { batches: vec![1, 1], queued: 0, known: 2 },
    )?;
    c.expect(
        "a value without credit asks for some",
        flush(&["v", ""], value_bytes() - 1),
        Backlog { batches: vec![0], queued: 2, known: 2 },
    )?;
    let asked = Durable { log: stored(0, 2).log.update(1, Entry::Noop), ..stored(0, 2) };
    c.expect(
        "a value that still lacks credit after a no-op is dropped",
        KvNode::leading(asked).flush(&["v", "", "v"], 0),
        Backlog { batches: vec![0], queued: 1, known: 1 },
    )?;
    c.expect(
        "it is also dropped if the log ends in a snapshot",
        KvNode::leading(stored(2, 2)).flush(&["v", ""], 0),
        Backlog { batches: vec![0], queued: 1, known: 1 },
    )?;
    let mut replica = KvNode::start(stored(0, 2)).replica;
    replica.set_measurements(RuntimeMeasurements { credit: Some(1), ..RuntimeMeasurements::default() });
    c.expect("the credit that the checker sees", replica.measurements().credit, Some(1))?;
    let saves = [(false, false), (true, false), (true, true)].map(|(saves_decisions, is_full)| {
        KvNode::start(stored(0, 2))
            .fire(Timer::Resend, RuntimeMeasurements { saves_decisions, is_full, ..RuntimeMeasurements::default() })
    });
    c.expect("a voter saves on a tick only if its measurements say so, and is not full", saves, [false, true, false])?;
    let arriving = |applied: Slot| {
        let executor = Executor { applied, ..Executor::default() };
        Durable { arriving: Some(Arriving { executor, after: None }), ..stored(0, 2) }
    };
    let skips =
        [stored(2, 4), stored(3, 4), arriving(9)].map(|value| has_unstored_snapshot_data(&stored(0, 2), &value));
    c.expect("a later log, one after a gap, and an arriving snapshot", skips, [false, true, true])?;
    let skips = [9, 8].map(|slot| has_unstored_snapshot_data(&arriving(9), &arriving(slot)));
    c.expect("the stored part of a snapshot, and one of another", skips, [false, true])
}

/// Checks the limits on the size of a promise, and the rules that free the memory of the log.
fn memory(c: &Cases<'_>) -> Result<(), Broken> {
    let of_size = |bytes: usize| Entry::Batch([write(1, &"v".repeat(bytes + 1 - value_bytes() as usize))].into());
    let half = of_size(12 << 20);
    let batch = 3 * value_bytes() as usize;
    let votes = |entries: Vec<(Slot, Entry<Command>)>| {
        let mut node = KvNode::start(stored(0, 2));
        let ballot = Ballot { round: 1, node: 1.into() };
        entries.into_iter().for_each(|(slot, entry)| node.deliver(1, Message::Accept { ballot, slot, entry }));
        Vec::from_iter(node.state.durable.accepted.keys().copied())
    };
    let after_24_mib = |slot, entry| votes(vec![(3, half.clone()), (4, half.clone()), (slot, entry)]);
    c.expect("large votes up to the limit, and a full batch", after_24_mib(5, of_size(batch)), vec![3, 4, 5])?;
    c.expect("a larger entry beyond it", after_24_mib(5, of_size(batch + 1)), vec![3, 4])?;
    c.expect("the same in the first undecided slot", after_24_mib(2, half.clone()), vec![2, 3, 4])?;
    let mut node = KvNode::start(stored(0, 2));
    let reactions = [(1, 3), (1, 4), (1, 4), (2, 4)].map(|(round, slot)| {
        node.reacts(1, Message::Accept { ballot: Ballot { round, node: 1.into() }, slot, entry: half.clone() })
    });
    c.expect(
        "whether it saves and answers two large proposals, a repeated one, and one of a higher ballot",
        reactions,
        [
            Reaction { saves: true, sends: true },
            Reaction { saves: true, sends: true },
            Reaction { saves: false, sends: true },
            Reaction { saves: false, sends: false },
        ],
    )?;
    let exhausted = RuntimeMeasurements { lacks_memory: true, ..RuntimeMeasurements::default() };
    let mut leader = KvNode::leading(stored(0, 2));
    leader.deliver(1, Message::Forward { operations: [write(1, ""), write(2, "v")].into(), relayed: false });
    leader.fire(Timer::Flush, RuntimeMeasurements { credit: Some(u64::MAX), ..exhausted });
    let sent = match &leader.state.role {
        Role::Leading(leader) => Vec::from_iter(leader.proposals.values().map(|it| it.entry.clone())),
        _ => Vec::new(),
    };
    c.expect("a leader without memory proposes a delete alone", sent, vec![Entry::Batch([write(1, "")].into())])?;
    let kept = [RuntimeMeasurements::default(), exhausted].map(|measured| {
        let mut sender = KvNode::start(stored(2, 2));
        sender.deliver(1, Message::Fetch { from: 0, arriving: None });
        let is_kept = |_: &u32| {
            sender.fire(Timer::Resend, measured);
            !sender.state.serving.is_empty()
        };
        (0..99).take_while(is_kept).count()
    });
    c.expect("the ticks for which a snapshot is kept for a silent member, with and without memory", kept, [40, 20])?;
    let snapshots = [(false, false, 0), (true, true, 0), (true, false, 2), (true, false, 0)].map(
        |(takes_snapshot, is_full, first)| {
            let mut node = KvNode::start(stored(first, 2));
            let saves = node
                .fire(Timer::Resend, RuntimeMeasurements { takes_snapshot, is_full, ..RuntimeMeasurements::default() });
            (saves, node.state.durable.snapshot.applied)
        },
    );
    c.expect(
        "an early snapshot is saved if it is wanted, fits and is new",
        snapshots,
        [(false, 0), (false, 0), (false, 2), (true, 2)],
    )
}

/// Checks when a change of permissions is saved. The empty key holds the users.
fn permissions(c: &Cases<'_>) -> Result<(), Broken> {
    let saves = [("", false), ("", true), ("k", false)].map(|(key, is_full)| {
        let mut node = KvNode::start(stored(0, 0));
        node.replica.set_measurements(RuntimeMeasurements { is_full, ..RuntimeMeasurements::default() });
        let put = Put { key: key.into(), val: "v".into(), ver: None };
        let act = Act::Apply(Command::Write { puts: vec![put], atomic: false });
        let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: 1 };
        let write = Operation::InSession { id, by_node: true, acknowledged_below: 0, act };
        let entry = Entry::Batch([Operation::Open { node: 9.into(), incarnation: 1 }, write].into());
        node.reacts(1, Message::Decided { from: 0, entries: vec![entry] }).saves
    });
    c.expect("a change of permissions is saved at once, unless the store is full", saves, [true, false, false])
}

fn retained(c: &Cases<'_>) -> Result<(), Broken> {
    let state = |decided, current| {
        let mut state = KvNode::start(stored(0, decided)).state;
        state.gateway.current = current;
        state
    };
    let shows =
        |retained: &RetainedState<Kv>, state: &State<Kv>| match retained.answer(state, Some(&Query::Get("k".into()))) {
            Some(Outcome::Answer { applied, .. }) => Some(applied),
            _ => None,
        };
    let mut retained = RetainedState::default();
    retained.keep(&state(5, false));
    c.expect(
        "a node that has served no local read",
        (shows(&retained, &state(2, false)), retained.latest_state(&state(2, false)).applied),
        (None, 2),
    )?;
    retained.keep(&state(5, true));
    retained.keep(&state(3, false));
    retained.release(&state(4, false));
    let shown =
        [(2, false), (6, false), (6, true)].map(|(decided, current)| shows(&retained, &state(decided, current)));
    c.expect("local reads after two restarts", shown, [Some(5), Some(6), Some(6)])?;
    retained.release(&state(5, false));
    c.expect("the retained state is freed", retained.latest_state(&state(2, false)).applied, 2)
}

fn recoveries(c: &Cases<'_>) -> Result<(), Broken> {
    let node = KvNode::start(Durable::default());
    let mut voted = stored(0, 2);
    let decided = node.replica.state_with_votes_applied(0.into(), voted.clone().into()).applied;
    voted.log.insert(3, Entry::Batch([Operation::Open { node: 1.into(), incarnation: 1 }].into()));
    voted.accepted.insert(3, Ballot { round: 1, node: 1.into() });
    let state = node.replica.state_with_votes_applied(0.into(), voted.into());
    c.expect("a state with its votes", (decided, state.applied, state.sessions.len()), (2, 4, 1))?;
    let mut settings = Settings::of_file(&Configuration::of_voters(1), &node.replica.options);
    settings.prepare_recovered_cluster(7, &[["a", "b"].map(Arc::from), ["c", "d"].map(Arc::from)]);
    let members = Vec::from_iter(settings.latest().members.values().copied());
    let added = settings.registration(2.into()).map(|known| (&*known.rpc, &*known.http, known.promotion));
    let expected = (7, 3, vec![Member::Voter, Member::Learner, Member::Learner], Some(("c", "d", Promotion::Votes)));
    c.expect(
        "a recovered cluster with new members",
        (settings.cluster_id, settings.next_number, members, added),
        expected,
    )
}
