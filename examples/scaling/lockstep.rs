//! Measures the cost of the protocol steps at the leader and at the followers. One thread drives
//! all nodes of a cluster, slot by slot, with their stores in memory. So each phase of a slot can
//! be timed alone, without any wait for a disk, the network or another thread.

use crate::line::Line;
use crate::load::TIMEOUT_MS;
use crate::write::write;
use paxos::model::replica::Options;
use paxos::model::replica::configuration::Configuration;
use paxos::node::{ClientAnswer, OutputRouter, ReplicaDriver, Settings};
use paxos::storage::Store;
use paxos::storage::memory::MemoryStore;
use paxos::transport::codec;
use paxos::{Msg, Outcome, Stored};
use paxos_harness::outbox::Outbox;
use stateright::actor::Id;
use std::collections::VecDeque;
use std::hint::black_box;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// The time of each phase of a slot in seconds, and the length of its `Accept` message in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Steps {
    /// The leader takes in the requests and proposes.
    pub(crate) propose: Line,
    /// The leader votes, and counts its own vote.
    pub(crate) own_vote: Line,
    /// A follower votes.
    pub(crate) vote: Line,
    /// The leader counts the votes, decides and applies the slot, answers the clients, and tells
    /// the followers the decision. Then it handles the followers' acknowledgements.
    pub(crate) decide: Line,
    /// A follower hears of the decision and applies it.
    pub(crate) learn: Line,
    pub(crate) encode: Line,
    pub(crate) decode: Line,
    pub(crate) bytes: Line,
}

const PHASES: usize = 8;

/// The result of a measurement: the mean time of each phase for slots of `count` operations, and
/// the last durable states that a follower saved. Those states are the input for measuring disk
/// commits.
pub(crate) struct Measured {
    pub(crate) count: usize,
    phases: [f64; PHASES],
    pub(crate) saved: VecDeque<Stored>,
}

impl Steps {
    /// Draws a line for each phase through the measurements with slots of several sizes.
    pub(crate) fn through(measured: &[Measured]) -> Steps {
        let line = |phase: usize| {
            let points: Vec<_> = measured.iter().map(|m| (m.count as f64, m.phases[phase])).collect();
            Line::through(&points)
        };
        let [propose, own_vote, vote, decide, learn, encode, decode, bytes] = std::array::from_fn(line);
        Steps { propose, own_vote, vote, decide, learn, encode, decode, bytes }
    }
}

struct Node {
    id: Id,
    driver: ReplicaDriver,
    router: Arc<OutputRouter>,
    sent: Arc<Outbox>,
    store: MemoryStore,
}

impl Node {
    fn new(index: usize, nodes: usize, start: Instant) -> Node {
        let ms = Duration::from_millis;
        let hour = ms(3_600_000);
        let election = if index == 0 { ms(1000)..ms(1001) } else { hour..2 * hour };
        let settings = Settings {
            id: Id::from(index),
            configuration: Configuration::of_voters(nodes),
            options: Options { election, resend: ms(500), ..Options::default() },
            inputs_max: 1,
        };
        let (sent, store) = (Arc::new(Outbox::default()), MemoryStore::new("scaling", index as u64));
        let router = Arc::new(OutputRouter::new(settings.id, sent.clone(), None));
        let driver = ReplicaDriver::new(&settings, None, store.usage(), router.clone(), 0, start);
        Node { id: settings.id, driver, router, sent, store }
    }

    /// Runs the loop until it has nothing more to do at `now`.
    fn settle(&mut self, now: Instant) {
        loop {
            while self.driver.take_own(now) {}
            self.driver.run_timers(now);
            if let Some(order) = self.driver.next_order(now) {
                let report = order.carry_out(&mut self.store, &self.router);
                self.driver.take_report(report, now).expect("a store in memory does not fail");
            } else if !self.driver.has_own() {
                return;
            }
        }
    }

    /// The messages that the node has sent since the last call, each with its source and
    /// destination.
    fn sent(&mut self) -> Vec<(Id, Id, Msg)> {
        self.sent.take().into_iter().map(|(dst, message)| (self.id, dst, message)).collect()
    }
}

struct Group {
    leader: Node,
    followers: Vec<Node>,
    /// The time does not change once there is a leader. So only timers without a delay run out.
    now: Instant,
    written: u64,
}

impl Group {
    fn new(nodes: usize) -> Group {
        let start = Instant::now();
        let mut all = (0..nodes).map(|index| Node::new(index, nodes, start));
        let leader = all.next().expect("there is a node");
        let followers = all.collect();
        let mut group = Group { leader, followers, now: start + Duration::from_secs(2), written: 0 };
        // The node opens its session with the first request.
        let (number, mut answer) = group.begin(1).pop().expect("there is one");
        group.leader.driver.take_request((number, write(0, 1)), group.now);
        group.exchange();
        assert!(answer.try_recv().is_ok(), "a cluster without faults answers");
        group
    }

    /// Delivers messages between the nodes until nobody sends any more.
    fn exchange(&mut self) {
        self.leader.settle(self.now);
        let mut to_followers = self.leader.sent();
        while !to_followers.is_empty() {
            let to_leader = deliver(&mut self.followers, to_followers, self.now);
            to_followers = deliver(std::slice::from_mut(&mut self.leader), to_leader, self.now);
        }
    }

    /// Registers `count` requests at the leader.
    fn begin(&self, count: usize) -> Vec<(u64, oneshot::Receiver<ClientAnswer>)> {
        let clients = self.leader.router.clients();
        let begin = |_| clients.begin(&write(0, 1), TIMEOUT_MS, self.now).expect("few are under way");
        (0..count).map(begin).collect()
    }

    /// Writes `count` values of `value_bytes` bytes in one slot, and adds the time of each phase to
    /// `total`. Also appends the first follower's durable state to `total.saved`, and trims that
    /// list to its last `kept` states.
    fn slot(&mut self, count: usize, value_bytes: usize, kept: usize, total: &mut Measured) {
        let now = self.now;
        let requests: Vec<_> = (0..count as u64).map(|at| write(self.written + at, value_bytes)).collect();
        self.written += count as u64;
        let (numbers, answers): (Vec<u64>, Vec<_>) = self.begin(count).into_iter().unzip();

        let leader = &mut self.leader;
        let ((), propose) = timed(|| {
            for asked in numbers.into_iter().zip(requests) {
                leader.driver.take_request(asked, now);
            }
            leader.driver.run_timers(now);
            assert!(leader.driver.next_order(now).is_none(), "who proposes saves nothing");
        });
        let accepts = leader.sent();
        let ((), own_vote) = timed(|| leader.settle(now));

        let accept = accepts[0].2.clone();
        let (encoded, encode) = timed(|| codec::encode(&accept).expect("the message fits"));
        let (_, decode) = timed(|| black_box(codec::decode(&encoded)));

        let each = 1.0 / self.followers.len() as f64;
        let (votes, vote) = timed(|| deliver(&mut self.followers, accepts, now));
        total.saved.extend(self.followers[0].store.load().expect("a store in memory does not fail"));
        while total.saved.len() > kept {
            total.saved.pop_front();
        }
        let (heartbeats, decide) = timed(|| deliver(std::slice::from_mut(&mut self.leader), votes, now));
        let (acks, learn) = timed(|| deliver(&mut self.followers, heartbeats, now));
        let (_, heard) = timed(|| deliver(std::slice::from_mut(&mut self.leader), acks, now));

        for mut answer in answers {
            let done = matches!(answer.try_recv(), Ok(ClientAnswer::Outcome(Outcome::Done(_))));
            assert!(done, "a slot answers all that are in it");
        }
        let bytes = encoded.len() as f64;
        let phases = [propose, own_vote, vote * each, decide + heard, learn * each, encode, decode, bytes];
        total.phases.iter_mut().zip(phases).for_each(|(sum, phase)| *sum += phase);
    }
}

/// Delivers `messages` to `nodes`, and returns the messages that these send.
fn deliver(nodes: &mut [Node], messages: Vec<(Id, Id, Msg)>, now: Instant) -> Vec<(Id, Id, Msg)> {
    for (src, dst, message) in messages {
        let node = nodes.iter_mut().find(|node| node.id == dst).expect("a message is for a member");
        node.driver.take_message(src, message, now);
        node.settle(now);
    }
    nodes.iter_mut().flat_map(Node::sent).collect()
}

fn timed<T>(work: impl FnOnce() -> T) -> (T, f64) {
    let begin = Instant::now();
    let done = work();
    (done, begin.elapsed().as_secs_f64())
}

/// Measures the phases of `slots` slots with `count` writes each, in a cluster of `nodes` nodes.
/// Also returns the last `kept` durable states that a follower saved.
pub(crate) fn measure(nodes: usize, count: usize, value_bytes: usize, slots: usize, kept: usize) -> Measured {
    let mut group = Group::new(nodes);
    let mut total = Measured { count, phases: [0.0; PHASES], saved: VecDeque::new() };
    for _ in 0..slots {
        group.slot(count, value_bytes, kept, &mut total);
    }
    total.phases.iter_mut().for_each(|sum| *sum /= slots as f64);
    total
}
