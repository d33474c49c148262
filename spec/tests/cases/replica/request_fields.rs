//! Cases of requests that differ in a single field. The exhaustive searches give each of these
//! fields only one value.

use super::{Case, Cluster, elected};
use paxos_consensus::kv::{Kv, Query};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::Timer;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{
    Act, Entry, Message, Operation, OperationId, Outcome, ReadId, Refusal, Request, SessionId, Uncertainty,
};
use paxos_spec::rules::properties::audit::Tagged;
use paxos_spec::rules::properties::participants::Msg;
use paxos_spec::rules::properties::specified::Specified;
use paxos_spec::rules::scopes::probe::{Broken, Probe, operation};

const CLIENT: usize = 9;

pub(super) const CASES: &[Case] = &[origins, reads, sessions];

fn request(number: u64, request: Request<Tagged, Query>) -> Msg {
    Message::Request { number, timeout_ms: 1000, request }
}

fn write() -> Tagged {
    Tagged { tag: 1, command: Kv::sample(0) }
}

fn origins(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let mut leader = elected(cluster.start(0, cluster.raised(1), "node 1 relays reads that differ in one field each"));
    let read = |(origin, incarnation, number): (usize, _, _)| ReadId { origin: origin.into(), incarnation, number };
    let reads = [(2, 5, 7), (3, 5, 7), (2, 6, 7), (2, 5, 8)].map(read);
    for read in reads {
        leader.deliver(1, Message::ReadIndex { read, relayed: true });
    }
    leader.flush();
    let sends = leader.deliver(1, Message::HeartbeatAck { ballot: leader.ballot(), round: 1 });
    leader.expect("its answers", sends, reads.map(|read| (1, Message::ReadSlot { read, slot: 1 })).into())
}

fn reads(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let mut snapshot = cluster.raised(1);
    snapshot.machine.apply(&write());
    let mut node = cluster.start(0, snapshot.clone(), "the key k exists, and the node has served a read");
    node.state.gateway.current = true;
    for query in ["k", "l"].map(|key| Query::Get(key.into())) {
        let outcome = Outcome::Answer { applied: 1, answer: snapshot.machine.query(&query) };
        let sends = node.deliver(CLIENT, request(1, Request::LocalRead(query)));
        node.expect("its answer", sends, vec![(CLIENT, Message::Reply { number: 1, outcome })])?;
    }

    let mut replica = cluster.listed.clone();
    replica.options.requests_max = 1;
    let mut node = Probe::start(cluster.tally, &replica, 0, snapshot, "one request may wait, and nobody leads");
    let mut sends = [1, 2].map(|number| node.deliver(CLIENT, request(number, Request::Read(Kv::question(0))))).concat();
    sends.extend(node.fire(Timer::Deadline(1)));
    let refused = |(number, why)| (CLIENT, Message::Reply { number, outcome: Outcome::Refused(why) });
    node.expect("its answers", sends, [(2, Refusal::Busy), (1, Refusal::Deadline)].map(refused).into())
}

/// The IDs of the two sessions differ only in their position.
fn sessions(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let mut node = cluster.start(0, cluster.raised(1), "clients open two sessions in slot 1");
    let decided = |from, all: Vec<_>| Message::Decided { from, entries: vec![Entry::Batch(all.into())] };
    node.deliver(1, decided(1, [1, 2].map(|number| operation(number, Act::OpenSession)).into()));
    let id = |position, sequence| OperationId { session: SessionId { slot: 1, position }, sequence };
    node.deliver(CLIENT, request(1, Request::Write { session: Some((id(1, 1), 1)), act: Act::Apply(write()) }));
    let named = |id: OperationId| Operation::InSession {
        id,
        by_node: false,
        acknowledged_below: id.sequence,
        act: Act::Apply(write()),
    };
    let mut sends = node.deliver(1, decided(2, [id(0, 1), id(1, 2), id(1, 1)].map(named).into()));
    sends.retain(|(dst, _)| *dst == CLIENT);
    let reply = Message::Reply { number: 1, outcome: Outcome::Unknown(Uncertainty::Acknowledged) };
    node.expect("its answer to a write that the next one has overtaken", sends, vec![(CLIENT, reply)])?;

    let situation = "node 0 has a snapshot with a result in each of two sessions of one slot";
    let mut sender = cluster.start(0, node.state.executor.clone(), situation);
    let mut receiver = cluster.start(1, Executor::default(), situation);
    for (_, chunk) in sender.deliver(1, Message::Fetch { from: 0, arriving: None }) {
        receiver.deliver(0, chunk);
    }
    receiver.expect("its applied state", &receiver.state.executor, &node.state.executor)
}
