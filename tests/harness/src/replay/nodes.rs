//! The nodes on which a counterexample is replayed. Each runs the event loop of a real node,
//! without its threads, on a store in memory. A node takes one input at a time, and its commits
//! finish immediately.

use super::file::{Input, Replay, ReplayStep, ReportedState, SavedState};
use crate::outbox::Outbox;
use paxos::Msg;
use paxos_consensus::replica::message::Message;
use paxos_runtime::node::{ClientAnswer, OutputRouter, ReplicaDriver, Settings};
use paxos_runtime::storage::Store;
use paxos_runtime::storage::memory::MemoryStore;
use paxos_runtime::transport::codec;
use stateright::actor::Id;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::oneshot;

/// The outputs of a step.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct StepOutputs {
    pub sends: BTreeSet<(Id, Msg)>,
    pub saves: Option<SavedState>,
    /// The state that the node reports afterwards.
    pub after: Option<ReportedState>,
}

/// A request that a node has taken: the client that sent it, the client's number for it, and where
/// the answer arrives.
struct PendingRequest {
    client: Id,
    number: u64,
    answer: oneshot::Receiver<ClientAnswer>,
}

struct ReplayNode {
    driver: ReplicaDriver,
    router: Arc<OutputRouter>,
    outbox: Arc<Outbox>,
    store: MemoryStore,
    pending: Vec<PendingRequest>,
}

/// All nodes, and all messages that they have sent.
pub struct Nodes {
    nodes: Vec<ReplayNode>,
    settings: Settings,
    began: Instant,
    in_flight: BTreeSet<(Id, Id, Msg)>,
    /// The number of messages from a node to itself that were reordered, repeated, or delivered
    /// after a restart. A real node's loop does none of these.
    pub irregular_deliveries: usize,
}

impl ReplayNode {
    fn start(settings: &Settings, id: usize, mut store: MemoryStore, now: Instant) -> Result<ReplayNode, String> {
        let stored = store.load().map_err(|error| error.to_string())?;
        let outbox = Arc::new(Outbox::default());
        let router = Arc::new(OutputRouter::new(Id::from(id), outbox.clone(), None));
        let settings = Settings { id: Id::from(id), ..settings.clone() };
        let driver = ReplicaDriver::new(&settings, stored, store.usage(), router.clone(), 0, now);
        Ok(ReplayNode { driver, router, outbox, store, pending: Vec::new() })
    }

    /// Carries out all commits that the node asks for, and releases the outputs that waited for
    /// them. Returns the durable state that was saved last, or `None` if this call saved none.
    fn run_commits(&mut self, now: Instant) -> Result<Option<SavedState>, String> {
        let mut saves = None;
        while let Some(order) = self.driver.next_disk_job(now) {
            saves = order.saves().map(|value| SavedState::new(value)).or(saves);
            let report = order.run(&mut self.store, &self.router, &|| now);
            self.driver.handle_disk_completion(report, now)?;
        }
        Ok(saves)
    }

    /// The answers that clients were given since the last call, as messages of the replica.
    fn answers(&mut self) -> Vec<(Id, Msg)> {
        let mut answers = Vec::new();
        self.pending.retain_mut(|pending| match pending.answer.try_recv() {
            Ok(ClientAnswer::Outcome(outcome)) => {
                answers.push((pending.client, Message::Reply { number: pending.number, outcome }));
                false
            }
            Ok(_) | Err(oneshot::error::TryRecvError::Closed) => false,
            Err(oneshot::error::TryRecvError::Empty) => true,
        });
        answers
    }
}

fn never_sent(src: Id, dst: Id, msg: &Msg) -> String {
    format!("node {} never sent {msg:?} to node {}", usize::from(src), usize::from(dst))
}

impl Nodes {
    /// Starts all nodes for the first time.
    #[allow(clippy::disallowed_methods, reason = "any moment will do, and there is no other way to have one")]
    pub fn new(replay: &Replay) -> Result<Nodes, String> {
        let settings = Settings {
            id: Id::from(0),
            configuration: replay.configuration.clone(),
            options: replay.options.clone(),
            inputs_max: 0,
        };
        let began = Instant::now();
        let start = |id| {
            let mut node = ReplayNode::start(&settings, id, MemoryStore::new("replay", id as u64), began)?;
            node.run_commits(began)?;
            Ok(node)
        };
        let nodes = (0..replay.replicas).map(start).collect::<Result<_, String>>()?;
        Ok(Nodes { nodes, settings, began, in_flight: BTreeSet::new(), irregular_deliveries: 0 })
    }

    /// Gives a node the input of a step. Returns its outputs, or an error if the node cannot take
    /// this input.
    pub fn take(&mut self, step: &ReplayStep) -> Result<StepOutputs, String> {
        let now = self.began;
        let id = Id::from(step.node);
        let node = &mut self.nodes[step.node];
        node.driver.set_replica_options(self.settings.options.clone());
        let mut own: Vec<Msg> = node.driver.own().cloned().collect();
        match &step.input {
            Input::Start => {
                *node = ReplayNode::start(&self.settings, step.node, node.store.clone(), now)?;
                own.clear();
            }
            Input::Timeout(timer) => {
                if !node.driver.run_out(timer, now) {
                    return Err(format!("node {} has not set its timer {timer:?}", step.node));
                }
            }
            Input::Deliver { src, msg: Message::Request { number, timeout_ms, request } } => {
                let begun = node.router.clients().begin(request, *timeout_ms, now);
                let (own_number, answer) = begun.map_err(|_| format!("node {} takes no more requests", step.node))?;
                node.pending.push(PendingRequest { client: *src, number: *number, answer });
                node.driver.take_request((own_number, request.clone()), now);
            }
            Input::Deliver { src, msg } if *src == id => {
                if own.first() == Some(msg) {
                    own.remove(0);
                    node.driver.take_own(now);
                } else {
                    self.in_flight.get(&(id, id, msg.clone())).ok_or_else(|| never_sent(id, id, msg))?;
                    self.irregular_deliveries += 1;
                    node.driver.take_message(id, msg.clone(), now);
                }
            }
            Input::Deliver { src, msg } => {
                if usize::from(*src) < self.settings.configuration.members.len() {
                    self.in_flight.get(&(*src, id, msg.clone())).ok_or_else(|| never_sent(*src, id, msg))?;
                }
                let bytes = codec::encode(msg).ok_or("a message is too large to be sent")?;
                let msg = codec::decode(&bytes).ok_or_else(|| format!("the codec rejects {msg:?}"))?;
                // As in the check, a client's `Forward` counts as the node's own.
                let is_client = usize::from(*src) >= self.settings.configuration.members.len();
                let src = if is_client && matches!(msg, Message::Forward { .. }) { id } else { *src };
                node.driver.take_message(src, msg, now);
            }
        }
        let saves = node.run_commits(now)?;
        let mut sends: BTreeSet<(Id, Msg)> = node.outbox.take().into_iter().collect();
        sends.extend(node.driver.own().skip(own.len()).map(|message| (id, message.clone())));
        sends.extend(node.answers());
        self.in_flight.extend(sends.iter().map(|(dst, message)| (id, *dst, message.clone())));
        Ok(StepOutputs { sends, saves, after: Some(ReportedState::new(&node.driver)) })
    }
}
