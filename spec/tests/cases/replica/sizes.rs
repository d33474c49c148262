//! Cases of functions that the runtime calls but no step of a scope does: feature levels, sizes in
//! bytes, and the validation of options.

use super::levels::RaiseRecorder;
use super::{Case, Cluster, ballot};
use paxos_consensus::kv::{Command, Kv, Put};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::Options;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Entry, Message};
use paxos_consensus::replica::operation::{entry_level, operation_bytes};
use paxos_consensus::replica::registration::{Promotion, Registration, TEXT_MAX};
use paxos_consensus::replica::settings::{Change, Settings};
use paxos_spec::rules::properties::audit::{Audit, Tagged};
use paxos_spec::rules::properties::participants::Msg;
use paxos_spec::rules::scopes::probe::{Broken, change_members, configuration, operation, session_openings};
use std::time::Duration;

pub(super) const CASES: &[Case] = &[levels, sizes, numbers, options];

fn levels(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let node = cluster.empty(&cluster.listed, 0, "a node must know which release can read an entry or a message");
    let raise = |level| operation(1, Act::RaiseLevel(Settings { level, ..cluster.settings.clone() }.into()));
    let [open, change] = [Act::OpenSession, Act::ChangeSettings(Vec::new())].map(|act| operation(1, act));
    let levels =
        [&open, &change, &raise(2)].map(|one| entry_level::<Audit>(&Entry::Batch([open.clone(), one.clone()].into())));
    node.expect("the levels of a new session, of a change of settings and of a raise to 2", levels, [0, 1, 2])?;
    let forward = |operations| Msg::Forward { operations, relayed: false };
    let sent =
        [forward(session_openings(1).collect()), forward([change].into()), Message::AskLevel { ballot: ballot(1) }];
    let levels = sent.map(|message| (message.level(), message.is_of_first_release()));
    node.expect("the levels of three messages", levels, [(0, true), (1, false), (1, false)])?;
    let default_levels = (
        RaiseRecorder::highest_level(),
        RaiseRecorder::command_level(&String::new()),
        RaiseRecorder::default().level(),
    );
    node.expect("the permissions of a machine without users", RaiseRecorder::default().permissions_version(), 0)?;
    node.expect("the lowest level of a machine that names none", RaiseRecorder::lowest_level(), 1)?;
    node.expect(
        "the highest level, and those of a command and a state, if a machine names none",
        default_levels,
        (1, 0, 0),
    )
}

/// Limits in bytes hold only if no estimate is below what is sent.
fn sizes(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let node = cluster.empty(&cluster.listed, 0, "sizes are estimated");
    let text = &"abc".to_owned();
    let measured = [RaiseRecorder::size(text), RaiseRecorder::reply_size(text), RaiseRecorder::item_size(text, text)];
    node.expect("the bytes of a command, a reply and an item, if a machine gives no estimate", measured, [4, 4, 8])?;
    let many = configuration(&Vec::from_iter(0..500), &[]);
    let write = |key: usize, val: usize, count| {
        let put = Put { key: "k".repeat(key).into(), val: "v".repeat(val).into(), ver: Some(1 << 50) };
        Command::Write { puts: vec![put; count], atomic: false }
    };
    let writes = [write(500, 1, 1), write(1, 500, 1), write(1, 1, 100)];
    let applies = writes.iter().map(|command| Act::Apply(Tagged { tag: 1, command: command.clone() }));
    let [rpc, http, store] = [(); 3].map(|()| "x".repeat(TEXT_MAX).into());
    let registration = Registration { rpc, http, store, promotion: Promotion::Votes }.into();
    let register = Act::Register { based_on: 1, node: 1.into(), registration };
    for act in applies.chain([register, change_members(1, &many), Act::ChangeSettings(vec![Change::Window(1); 100])]) {
        let operation = operation(1, act);
        node.expect(
            "whether it counts an operation's bytes",
            covers(operation_bytes::<Audit>(&operation), &operation),
            true,
        )?;
    }
    for command in writes {
        let mut machine = Kv::default();
        let reply = machine.apply(&command);
        let items = machine.items(None).all(|(key, item)| covers(Kv::item_size(&key, &item), &(key, item)));
        node.expect(
            "whether it counts the bytes of a reply and of items",
            (covers(Kv::reply_size(&reply), &reply), items),
            (true, true),
        )?;
    }
    let settings = Settings::of_file(&many, &cluster.listed.options);
    let state = Executor { settings: Some(settings.into()), ..cluster.raised(1) };
    let items = state.pieces(None).all(|(key, item)| covers(Executor::<Audit>::piece_bytes(&key, &item), &(key, item)));
    node.expect("whether it counts the bytes of sessions and of many members", items, true)?;
    let read = postcard::to_vec(&state).ok().and_then(|bytes| postcard::from_bytes::<Executor<Audit>>(&bytes).ok());
    node.expect("whether it reads the state that it has written", read == Some(state), true)
}

fn covers(estimate: usize, value: &impl serde::Serialize) -> bool {
    postcard::to_vec(value).is_ok_and(|sent| sent.len() <= estimate)
}

fn numbers(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let node = cluster.empty(&cluster.listed, 0, "numbers are derived");
    let before = [ballot(2), ballot(0), Ballot::default()].map(Ballot::before);
    let expected = [ballot(1), Ballot { round: 4, node: usize::MAX.into() }, Ballot::default()];
    node.expect("the ballots before 5.2, 5.0 and 0.0", before, expected)?;
    let first = Durable::<Audit>::of_new_store(u64::MAX).incarnation;
    node.expect("the highest first incarnation, which leaves numbers above it", first, u64::MAX / 4)
}

fn options(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let node = cluster.empty(&cluster.listed, 0, "options are validated");
    let election =
        |from, to| Options { election: Duration::from_millis(from)..Duration::from_millis(to), ..Options::default() };
    for (options, is_valid) in [
        (Options { window: 1, horizon: 1, ..Options::default() }, true),
        (Options { window: 2, horizon: 1, ..Options::default() }, false),
        (Options { patience: 0, ..Options::default() }, false),
        (election(100, 101), true),
        (election(99, 101), false),
        (election(100, 100), false),
    ] {
        node.expect(&format!("whether {options:?} is valid"), options.validate().is_ok(), is_valid)?;
    }
    let Options { pre_vote, tail_bytes, bytes_max, .. } = Options::default();
    node.expect(
        "whether pre-votes are on, and the tail can hold a full entry",
        pre_vote && tail_bytes >= bytes_max,
        true,
    )
}
