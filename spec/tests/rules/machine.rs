//! Tests the scope that compares the key-value store with its sequential specification.

use paxos_consensus::kv::Kv;
use paxos_consensus::machine::StateMachine;
use paxos_spec::rules::properties::sequential::{Op, Store};
use paxos_spec::rules::scopes::machine::{carry_out, commands};
use stateright::semantics::SequentialSpec;

#[test]
fn a_difference_from_the_specification_is_detected() {
    let mut machine = Kv::default();
    let mut store = Store::default();
    let commands = commands();
    assert_eq!(carry_out(&mut machine, &mut store, &commands[0]), None);
    store.invoke(&Op::Command(commands[0].clone()));
    machine.apply(&commands[1]);
    assert!(commands.iter().any(|command| carry_out(&mut machine.clone(), &mut store.clone(), command).is_some()));
}
