//! Tests of the options and the measurements that scopes give their replicas.

use paxos_consensus::kv::Kv;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::inputs::RuntimeMeasurements;
use paxos_consensus::replica::message::Message;
use paxos_consensus::replica::{Options, Replica, Timer};
use paxos_consensus::trace::{Input, step};
use paxos_spec::cli::{Bounds, Catalogue};
use paxos_spec::rules::properties::step::{Extent, Seen, broken_anyway};
use paxos_spec::rules::scopes::run::{RunOptions, compiled};
use paxos_spec::rules::scopes::{PLAIN_PAXOS, Scope, catalogue, cluster};
use paxos_spec::scopes::run::Scopes;

fn states(scope: &Scope) -> u64 {
    let report = compiled(scope).search(&RunOptions::default(), None, &mut |_| {}).report;
    assert!(report.exhausted, "{report:?}");
    report.unique_states
}

#[test]
fn few_default_scopes_run_plain_paxos_and_those_say_so() {
    let is_plain =
        |scope: &Scope| scope.nodes().iter().any(|node| !node.options.shortcuts || !node.options.flow_control);
    let all = catalogue::scopes();
    assert!(all.iter().all(|scope| is_plain(scope) == scope.bounds().contains(PLAIN_PAXOS)));
    let plain = all.iter().filter(|scope| scope.default && is_plain(scope)).count();
    assert!((10..=16).contains(&plain), "{plain}");
    assert!(!Scopes.own(&Bounds::default()).unwrap().bounds("own").contains(PLAIN_PAXOS));
}

#[test]
fn plain_paxos_has_fewer_states() {
    let scope = catalogue::find("shortcuts-two-slots").unwrap();
    assert!(states(&scope.clone().plain()) < states(&scope));
}

#[test]
fn varying_measurements_reach_more_states_than_any_constant_one() {
    for name in ["varied-routes", "varied-entry-windows"] {
        let varied = catalogue::find(name).unwrap();
        let all = states(&varied);
        for index in 0..varied.measured[0].len() {
            let measured = varied.measured.iter().map(|of_node| vec![of_node[index]]).collect();
            assert!(states(&Scope { measured, ..varied.clone() }) < all, "{name}, {index}");
        }
    }
}

#[test]
fn only_a_full_node_may_take_a_chunk_without_saving_it() {
    let configuration = Configuration::of_voters(3);
    let other = Replica::<Kv>::new(configuration.clone(), Options::default());
    let mut full = other.clone();
    full.set_measurements(RuntimeMeasurements { is_full: true, ..RuntimeMeasurements::default() });
    let chunk =
        |slot| Input::Deliver { src: 1.into(), msg: Message::Part { slot, after: None, pieces: vec![], last: false } };
    let mut before = step(&full, 0.into(), None, &None, &Input::Start).state.unwrap();
    // The full node takes each step. The rules see it as that node's, and as another node's.
    for (input, is_for_any) in [(chunk(5), false), (Input::Timeout(Timer::Resend), true), (chunk(9), false)] {
        let taken = step(&full, 0.into(), Some(&before), &None, &input);
        let after = taken.state.unwrap();
        let (saved, sends) = cluster::split(taken.outputs, |_, _| {});
        assert!(saved.is_none() && after.durable.arriving.is_some());
        let seen = Seen {
            node: 0.into(),
            input: &input,
            before: &before,
            stored_before: &None,
            after: &after,
            stored_after: &None,
            sends: &sends,
        };
        let broken = |replica| {
            Vec::from_iter(
                broken_anyway(replica, &configuration, &seen, Extent::AtWhatChanges)
                    .iter()
                    .map(|(rule, _)| rule.name()),
            )
        };
        assert_eq!(broken(&full), [""; 0]);
        assert_eq!(broken(&other), if is_for_any { &[][..] } else { &["promises-kept", "snapshots"] });
        before = after;
    }
}
