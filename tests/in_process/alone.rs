//! Tests a lone node that a program has put together from the parts of the runtime.

use paxos::Msg;
use paxos_consensus::kv::{Command, Put};
use paxos_consensus::replica::Options;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::message::{Act, Outcome, Request};
use paxos_runtime::node::{ClientAnswer, Peers, Settings, fake::start_loop};
use paxos_runtime::storage::memory::MemoryStore;
use stateright::actor::Id;
use std::sync::Arc;

struct Nobody;

impl Peers for Nobody {
    fn send(&self, _: Id, _: Msg) {}
}

#[test]
fn a_node_that_never_takes_a_snapshot_answers() {
    let options = Options { snapshot_every: 0, ..Options::default() };
    let settings = Settings { id: Id::from(0), configuration: Configuration::of_voters(1), options, inputs_max: 100 };
    let (node, thread) = start_loop(settings, MemoryStore::new("alone", 0), Arc::new(Nobody), None).unwrap();
    // Which thread handles a commit depends on timing, so there are many.
    for _ in 0..300 {
        let puts = vec![Put { key: "k".into(), val: "v".into(), ver: None }];
        let write = Request::Write { session: None, act: Act::Apply(Command::Write { puts, atomic: false }) };
        let answer = node.request(write, 30_000).unwrap().blocking_recv();
        assert!(matches!(answer, Ok(ClientAnswer::Outcome(Outcome::Done(_)))), "{answer:?}");
    }
    assert_eq!(node.status().borrow().snapshot, 0);
    node.stop();
    thread.join().unwrap().unwrap();
}
