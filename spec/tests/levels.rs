//! Tests that a cluster enters a feature level only once, however often clients request it.

use paxos_consensus::kv::{Command, Kv};
use paxos_consensus::replica::Options;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Entry, Operation, OperationId, SessionId};
use paxos_consensus::replica::settings::Settings;
use std::sync::Arc;

#[test]
fn a_level_that_is_raised_again_leaves_the_settings_as_they_are() {
    let members = Configuration::of_voters(3);
    let mut state = Executor::<Kv>::default();
    let mut apply = |slot, operation| {
        state.apply(slot, &Entry::Batch([operation].into()), &members);
        state.settings.as_deref().cloned()
    };
    let raise = |sequence, window| {
        let settings = Settings::of_file(&members, &Options { window, ..Options::default() });
        let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence };
        let act: Act<Command> = Act::RaiseLevel(Arc::new(settings));
        Operation::InSession { id, by_node: true, acknowledged_below: 1, act }
    };
    assert_eq!(apply(0, Operation::Open { node: 0.into(), incarnation: 1 }), None);
    let settings = apply(1, raise(1, 8)).expect("the level is raised");
    assert_eq!((settings.level, settings.since, settings.window), (1, 2, 8));
    assert_eq!(apply(2, raise(2, 9)), Some(settings));
}
