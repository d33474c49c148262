//! A test cluster: a few replicas with their disks and timers, and the messages between them. The
//! test decides what is delivered and which timer fires.

use paxos_consensus::kv::{Command as KvCommand, Kv, Query};
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::{Entry, Message, MessageOf, OutcomeOf, Request};
use paxos_consensus::replica::{Options, Replica, Role, State, Timer};
use paxos_consensus::trace::{Input, step};
use stateright::actor::Command;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(crate) type Msg = MessageOf<Kv>;

/// The ID of the only client. Its requests are distinguished by their numbers.
pub(crate) const CLIENT: usize = 100;

#[derive(Clone, Debug)]
pub(crate) struct Envelope {
    pub(crate) src: usize,
    pub(crate) dst: usize,
    pub(crate) msg: Msg,
}

/// The messages that a node sent in one step, and how often it saved its state.
#[derive(Default)]
pub(crate) struct Outputs {
    pub(crate) sent: Vec<Envelope>,
    pub(crate) saves: usize,
}

pub(crate) struct Cluster {
    pub(crate) replica: Replica<Kv>,
    /// The actor for nodes that join the cluster later. Its initial configuration has no members.
    pub(crate) joining: Replica<Kv>,
    pub(crate) nodes: Vec<State<Kv>>,
    pub(crate) disks: Vec<Option<Arc<Durable<Kv>>>>,
    pub(crate) timers: Vec<BTreeSet<Timer>>,
    pub(crate) in_flight: Vec<Envelope>,
    pub(crate) replies: Vec<(u64, OutcomeOf<Kv>)>,
    /// Nodes that are cut off from the network: they receive nothing, and what they send is lost.
    pub(crate) isolated: BTreeSet<usize>,
}

impl Cluster {
    pub(crate) fn new(count: usize, options: Options) -> Self {
        Cluster::with_configuration(Configuration::of_voters(count), options)
    }

    pub(crate) fn with_configuration(configuration: Configuration, options: Options) -> Self {
        let count = configuration.members.len();
        let mut cluster = Cluster {
            joining: Replica::new(Configuration::of_voters(0), options.clone()),
            replica: Replica::new(configuration, options),
            nodes: Vec::new(),
            disks: Vec::new(),
            timers: Vec::new(),
            in_flight: Vec::new(),
            replies: Vec::new(),
            isolated: BTreeSet::new(),
        };
        cluster.add_nodes_up_to(count);
        cluster
    }

    /// Starts nodes with empty disks until the cluster has `count` nodes.
    pub(crate) fn add_nodes_up_to(&mut self, count: usize) {
        for node in self.nodes.len()..count {
            let started = step(self.replica_of(node), node.into(), None, &None, &Input::Start);
            self.nodes.push(started.state.expect("starting a replica always returns a state"));
            self.disks.push(None);
            self.timers.push(BTreeSet::new());
            self.apply_outputs(node, started.outputs);
        }
    }

    fn replica_of(&self, node: usize) -> &Replica<Kv> {
        if node < self.replica.configurations.at(0).members.len() { &self.replica } else { &self.joining }
    }

    pub(crate) fn run(&mut self, node: usize, input: Input<Msg, Timer>) -> Outputs {
        let done = step(self.replica_of(node), node.into(), Some(&self.nodes[node]), &self.disks[node], &input);
        if let Some(state) = done.state {
            self.nodes[node] = state;
        }
        self.apply_outputs(node, done.outputs)
    }

    pub(crate) fn apply_outputs(
        &mut self,
        node: usize,
        commands: Vec<Command<Msg, Timer, (), Arc<Durable<Kv>>>>,
    ) -> Outputs {
        let mut outputs = Outputs::default();
        for command in commands {
            match command {
                Command::SetTimer(timer, after) => {
                    assert!(timer != Timer::Flush || after.end.is_zero(), "the flush timer has no delay");
                    self.timers[node].insert(timer);
                }
                Command::CancelTimer(timer) => {
                    self.timers[node].remove(&timer);
                }
                Command::Save(durable) => {
                    self.disks[node] = Some(durable);
                    outputs.saves += 1;
                }
                Command::Send(dst, msg) => outputs.sent.push(Envelope { src: node, dst: dst.into(), msg }),
                Command::ChooseRandom(..) => unreachable!("a replica never asks for a random choice"),
            }
        }
        assert!(outputs.saves <= 1, "a step saves at most once");
        for envelope in &outputs.sent {
            match &envelope.msg {
                Message::Reply { number, outcome } => self.replies.push((*number, outcome.clone())),
                _ => self.in_flight.push(envelope.clone()),
            }
        }
        outputs
    }

    pub(crate) fn deliver(&mut self, src: usize, dst: usize, msg: Msg) -> Outputs {
        self.run(dst, Input::Deliver { src: src.into(), msg })
    }

    pub(crate) fn fire_timer(&mut self, node: usize, timer: Timer) -> Outputs {
        assert!(self.timers[node].remove(&timer), "{timer:?} of node {node} is not set");
        self.run(node, Input::Timeout(timer))
    }

    /// Crashes a node, and restarts it from its saved state.
    pub(crate) fn restart(&mut self, node: usize) {
        self.timers[node].clear();
        let started = step(self.replica_of(node), node.into(), None, &self.disks[node], &Input::Start);
        self.nodes[node] = started.state.expect("starting a replica always returns a state");
        self.apply_outputs(node, started.outputs);
    }

    /// Removes the matching messages from the network and returns them, so that the test can delay
    /// or drop them.
    pub(crate) fn take_messages(&mut self, matches: impl Fn(&Envelope) -> bool) -> Vec<Envelope> {
        let (taken, kept) = std::mem::take(&mut self.in_flight).into_iter().partition(matches);
        self.in_flight = kept;
        taken
    }

    /// Delivers all messages, fires the resend timer of node 0, and delivers all messages again.
    pub(crate) fn run_until_idle_with_resend(&mut self) {
        self.run_until_idle();
        self.fire_timer(0, Timer::Resend);
        self.run_until_idle();
    }

    /// Gives lost messages ample chance to be resent: fires each node's resend timer 20 times, and
    /// delivers all messages after each firing.
    pub(crate) fn run_resend_rounds(&mut self) {
        for _ in 0..20 {
            for node in 0..self.nodes.len() {
                self.fire_timer(node, Timer::Resend);
                self.run_until_idle();
            }
        }
    }

    /// Delivers all messages in order and fires the zero-delay timers, until nothing is left to do.
    /// Drops the messages from and to nodes that are cut off. Returns the delivered messages.
    pub(crate) fn run_until_idle(&mut self) -> Vec<Envelope> {
        self.run_until_idle_dropping(|_| false)
    }

    /// Like [`Cluster::run_until_idle`], but also drops the messages for which `is_lost` is true.
    pub(crate) fn run_until_idle_dropping(&mut self, is_lost: impl Fn(&Envelope) -> bool) -> Vec<Envelope> {
        let mut delivered = Vec::new();
        loop {
            assert!(delivered.len() < 10_000, "the nodes never stop sending messages");
            if !self.in_flight.is_empty() {
                let envelope = self.in_flight.remove(0);
                let lost = envelope.src != envelope.dst
                    && (self.isolated.contains(&envelope.src) || self.isolated.contains(&envelope.dst));
                if !lost && !is_lost(&envelope) {
                    self.deliver(envelope.src, envelope.dst, envelope.msg.clone());
                    delivered.push(envelope);
                }
            } else if let Some(node) = (0..self.nodes.len()).find(|node| self.timers[*node].contains(&Timer::Flush)) {
                self.fire_timer(node, Timer::Flush);
            } else {
                return delivered;
            }
        }
    }

    /// Fires the election timer of `node` until it becomes leader. Panics after five attempts.
    pub(crate) fn elect(&mut self, node: usize) {
        for _ in 0..5 {
            self.fire_timer(node, Timer::Election);
            self.run_until_idle();
            if self.is_leader(node) {
                return;
            }
        }
        panic!("node {node} is not elected");
    }

    pub(crate) fn is_leader(&self, node: usize) -> bool {
        matches!(self.nodes[node].role, Role::Leading(_))
    }

    pub(crate) fn request(&mut self, node: usize, number: u64, request: Request<KvCommand, Query>) -> Outputs {
        self.deliver(CLIENT, node, Message::Request { number, timeout_ms: 1000, request })
    }

    /// Returns the reply to request `number`, if any. Panics if there is more than one.
    pub(crate) fn reply(&self, number: u64) -> Option<&OutcomeOf<Kv>> {
        let mut replies = self.replies.iter().filter(|(n, _)| *n == number).map(|(_, outcome)| outcome);
        let reply = replies.next();
        assert!(replies.next().is_none(), "request {number} is answered twice");
        reply
    }

    /// Returns the entry in `slot` at `node`, if that node has decided it.
    pub(crate) fn entry(&self, node: usize, slot: Slot) -> Option<&Entry<KvCommand>> {
        let durable = &self.nodes[node].durable;
        durable.log.get(&slot).filter(|_| slot < durable.decided)
    }

    pub(crate) fn value(&self, node: usize, key: &str) -> String {
        self.nodes[node].executor.machine.get(&key.into()).val.to_string()
    }

    /// Returns the deadline timer of the only request that is pending at `node`.
    pub(crate) fn deadline(&self, node: usize) -> Timer {
        let mut deadlines = self.timers[node].iter().filter(|timer| matches!(timer, Timer::Deadline(_)));
        let deadline = deadlines.next().expect("a request is pending").clone();
        assert!(deadlines.next().is_none(), "more than one request is pending");
        deadline
    }
}
