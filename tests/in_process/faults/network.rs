//! Runs several nodes in this process, with a network in memory between them. Each message is
//! recorded as it leaves its node. It is then encoded and decoded as on a real connection, and
//! delivered if both nodes are up.

use super::store::{Control, ControlledStore};
use paxos::{Command, Msg, Outcome, Request, Stored};
use paxos_consensus::kv::{Answer, Put, Query, Reply, Written};
use paxos_consensus::replica::Options;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::message::{Act, Done, Refusal};
use paxos_harness::until;
use paxos_runtime::node::{self, ClientAnswer, NodeHandle, Peers, Settings};
use paxos_runtime::storage::Store;
use paxos_runtime::transport::codec;
use stateright::actor::Id;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::oneshot;

/// The timeout of a request that must not run out of time, also on a loaded machine. A write that
/// is repeated after its timeout may be applied twice.
pub(crate) const TIMEOUT_MS: u32 = 8000;

/// A message that left a node, and the value that the node's disk had at that moment.
#[derive(Clone, Debug)]
pub(crate) struct Sent {
    pub(crate) dst: Id,
    pub(crate) message: Msg,
    pub(crate) committed: Option<Stored>,
}

/// The running nodes. Each has an incarnation number that distinguishes it from earlier processes
/// of the same node.
#[derive(Clone, Default)]
pub(crate) struct Network(Arc<Mutex<Endpoints>>);

#[derive(Default)]
struct Endpoints {
    nodes: Vec<Option<(u64, NodeHandle)>>,
    incarnations: u64,
}

/// The connection through which one incarnation of a node sends its messages.
struct Connection {
    id: usize,
    incarnation: u64,
    network: Network,
    control: Control,
    sent: Arc<Mutex<Vec<Sent>>>,
}

impl Peers for Connection {
    fn send(&self, dst: Id, message: Msg) {
        let committed = self.control.committed();
        self.sent.lock().unwrap().push(Sent { dst, message: message.clone(), committed });
        let bytes = codec::encode(&message).expect("the message is small enough");
        let to = {
            let ends = self.network.0.lock().unwrap();
            let up = |id: usize| ends.nodes.get(id).and_then(Option::as_ref);
            // A process that is gone sends nothing.
            if self.control.is_dead() || up(self.id).is_none_or(|(incarnation, _)| *incarnation != self.incarnation) {
                return;
            }
            up(dst.into()).map(|(_, handle)| handle.clone())
        };
        if let Some(to) = to {
            to.deliver(Id::from(self.id), codec::decode(&bytes).expect("the message was encoded just before"));
        }
    }
}

/// A running node.
pub(crate) struct Node {
    pub(crate) id: usize,
    pub(crate) handle: NodeHandle,
    pub(crate) thread: JoinHandle<Result<(), paxos_runtime::errors::Failure>>,
    pub(crate) control: Control,
    pub(crate) sent: Arc<Mutex<Vec<Sent>>>,
    network: Network,
}

/// Options with short timers and frequent snapshots.
pub(crate) fn with_fast_timers() -> Options {
    let ms = Duration::from_millis;
    Options { election: ms(60)..ms(120), resend: ms(10), snapshot_every: 4, tail: 2, ..Options::default() }
}

/// Options whose timers do not run out during a test.
pub(crate) fn without_timers() -> Options {
    let hour = Duration::from_secs(3600);
    Options { election: 2 * hour..3 * hour, resend: hour, ..Options::default() }
}

impl Network {
    /// Starts node `id` of `count` on a store that the test controls.
    pub(crate) fn start(&self, id: usize, count: usize, options: Options, store: ControlledStore) -> Node {
        let control = store.control.clone();
        self.start_on(id, count, options, store, control)
    }

    /// Starts node `id` of `count` on any store.
    pub(crate) fn start_on<S: Store>(
        &self,
        id: usize,
        count: usize,
        options: Options,
        store: S,
        control: Control,
    ) -> Node {
        let incarnation = {
            let mut ends = self.0.lock().unwrap();
            ends.incarnations += 1;
            let count = count.max(ends.nodes.len());
            ends.nodes.resize_with(count, || None);
            ends.incarnations
        };
        let sent = Arc::<Mutex<Vec<Sent>>>::default();
        let line = Connection { id, incarnation, network: self.clone(), control: control.clone(), sent: sent.clone() };
        let configuration = Configuration::of_voters(count);
        let settings = Settings { id: Id::from(id), configuration, options, inputs_max: 10_000 };
        let (handle, thread) = node::fake::start_loop(settings, store, Arc::new(line), None).expect("the node starts");
        self.0.lock().unwrap().nodes[id] = Some((incarnation, handle.clone()));
        Node { id, handle, thread, control, sent, network: self.clone() }
    }

    /// Starts `count` nodes on empty stores.
    pub(crate) fn cluster(&self, count: usize) -> Vec<Node> {
        (0..count).map(|id| self.start(id, count, with_fast_timers(), ControlledStore::new(id as u64))).collect()
    }
}

impl Node {
    /// Disconnects the node from the network, as if its process were gone.
    pub(crate) fn unplug(&self) {
        self.network.0.lock().unwrap().nodes[self.id] = None;
    }

    /// Stops the node, and returns how its thread ended.
    pub(crate) fn stop(self) -> Result<(), paxos_runtime::errors::Failure> {
        self.unplug();
        self.handle.stop();
        self.thread.join().expect("the node does not panic")
    }

    /// Delivers a message from node `src`.
    pub(crate) fn take(&self, src: usize, message: Msg) {
        assert!(self.handle.deliver(Id::from(src), message));
    }

    /// All messages that the node has sent so far.
    pub(crate) fn sent(&self) -> Vec<Sent> {
        self.sent.lock().unwrap().clone()
    }

    /// Waits until the node has sent a message that fits `which`. Returns all its messages.
    pub(crate) fn sends(&self, what: &str, which: impl Fn(&Sent) -> bool) -> Vec<Sent> {
        until(what, || {
            let sent = self.sent();
            sent.iter().any(&which).then_some(sent)
        })
    }

    /// Begins a request.
    pub(crate) fn ask(&self, request: Request, timeout_ms: u32) -> oneshot::Receiver<ClientAnswer> {
        self.handle.request(request, timeout_ms).expect("the queue is not full")
    }

    /// Sends a request, and waits for the answer.
    pub(crate) fn answer(&self, request: Request, timeout_ms: u32) -> ClientAnswer {
        await_answer(self.ask(request, timeout_ms))
    }

    /// Reads a key, and repeats that until the node answers.
    pub(crate) fn read(&self, key: &str) -> (String, u64) {
        until("a read", || match self.answer(get(key), 1000) {
            ClientAnswer::Outcome(Outcome::Answer { answer: Answer::Entry(entry), .. }) => {
                Some((entry.val.to_string(), entry.ver))
            }
            other => {
                assert!(is_unanswered(&other), "{other:?}");
                None
            }
        })
    }

    /// Writes a key, and repeats that until the write is acknowledged. Returns the version.
    pub(crate) fn put(&self, key: &str, val: &str) -> u64 {
        until("a write", || version(&self.answer(put(key, val), TIMEOUT_MS)))
    }
}

fn is_unanswered(answer: &ClientAnswer) -> bool {
    matches!(
        answer,
        ClientAnswer::Interrupted
            | ClientAnswer::Outcome(Outcome::Refused(Refusal::Deadline | Refusal::SessionExpired))
    )
}

/// The version of an acknowledged write. `None` if the write was refused, or if its outcome is
/// unknown.
pub(crate) fn version(answer: &ClientAnswer) -> Option<u64> {
    match answer {
        ClientAnswer::Outcome(Outcome::Done(Done::Applied(Reply::Written(written)))) => match &written[..] {
            [Written::Applied(entry)] => Some(entry.ver),
            other => panic!("{other:?}"),
        },
        _ => None,
    }
}

/// Waits for the answer to a request. Panics if the request will never be answered.
pub(crate) fn await_answer(mut answer: oneshot::Receiver<ClientAnswer>) -> ClientAnswer {
    until("an answer", || match answer.try_recv() {
        Ok(answer) => Some(answer),
        Err(oneshot::error::TryRecvError::Empty) => None,
        Err(closed) => panic!("a request was not answered: {closed}"),
    })
}

/// A request that writes a key without a version.
pub(crate) fn put(key: &str, val: &str) -> Request {
    Request::Write { session: None, act: write(key, val) }
}

/// The action that writes a key without a version.
pub(crate) fn write(key: &str, val: &str) -> Act<Command> {
    let put = Put { key: key.into(), val: val.into(), ver: None };
    Act::Apply(Command::Write { puts: vec![put], atomic: false })
}

/// A request that reads a key linearizably.
pub(crate) fn get(key: &str) -> Request {
    Request::Read(Query::Get(key.into()))
}
