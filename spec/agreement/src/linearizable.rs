//! Checks what clients see: **reads and writes are linearizable**, even while several replicas
//! compete for the leadership.
//!
//! Like `actor_model.rs`, this file runs the production replica in stateright's own [`ActorModel`].
//! The clients and the checker also come from stateright: each [`RegisterActor`] writes at one
//! replica and then reads at the next, and the [`LinearizabilityTester`] sees only their requests
//! and responses.
//!
//! The search starts with no leader. The only applied log entry is the one that has opened the
//! clients' session. The network reorders and loses messages, but does not duplicate them.

use crate::actor_model::Msg;
use paxos_consensus::kv::{Answer, Command, Kv, Put, Query};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Session;
use paxos_consensus::replica::message::{Act, Message, OperationId, Outcome, Request, SessionId};
use paxos_consensus::replica::{Options, Replica, Role, State, Timer};
use stateright::Expectation::{Always, Sometimes};
use stateright::actor::register::{RegisterActor, RegisterActorState, RegisterMsg};
use stateright::actor::{Actor, ActorModel, Command as Output, Id, Network, Out, model_timeout};
use stateright::semantics::register::Register;
use stateright::semantics::{ConsistencyTester, LinearizabilityTester};
use std::borrow::Cow;

/// The name of the property that the clients' reads and writes are linearizable.
pub const LINEARIZABLE: &str = "linearizable";
/// The value that a read returns before the first write.
const INITIAL_VALUE: char = '-';
const CLIENT_SESSION_ID: SessionId = SessionId { slot: 0, position: 0 };

/// The limits that make the state space finite.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// For each replica, whether it may try to become leader. It may do so once, at any time.
    pub rivals: &'static [bool],
    /// The number of clients.
    pub clients: usize,
    /// Two replicas that cannot reach each other, if any. The lower ID comes first.
    pub partition: Option<[usize; 2]>,
}

pub type Cluster = ActorModel<RegisterActor<Server>, (), LinearizabilityTester<Id, Register<char>>>;

/// Builds the model and its properties.
#[inline]
pub fn model(bounds: Bounds) -> Cluster {
    let options = Options { pre_vote: false, ..Options::default() };
    let server_count = bounds.rivals.len();
    let replica = Replica::new(Configuration::of_voters(server_count), options);
    ActorModel::new((), LinearizabilityTester::new(Register(INITIAL_VALUE)))
        .actors(bounds.rivals.iter().map(|_| RegisterActor::Server(Server { replica: replica.clone(), bounds })))
        .actors((0..bounds.clients).map(|_| RegisterActor::Client { put_count: 1, server_count }))
        .init_network(Network::new_unordered_nonduplicating([]))
        .record_msg_out(RegisterMsg::record_invocations)
        .record_msg_in(RegisterMsg::record_returns)
        .property(Always, LINEARIZABLE, |_, state| state.history.is_consistent())
        // The `Sometimes` properties below must hold in at least one state. Without them,
        // linearizability could hold merely because nothing happens.
        .property(Sometimes, "a read shows a write", |_, state| {
            state
                .network
                .iter_deliverable()
                .any(|it| matches!(it.msg, RegisterMsg::GetOk(_, value) if *value != INITIAL_VALUE))
        })
        .property(Sometimes, "a deposed leader that lacks a write is asked for a read", |_, state| {
            let replicas = || {
                state
                    .actor_states
                    .iter()
                    .filter_map(|it| if let RegisterActorState::Server(it) = &**it { Some(it) } else { None })
            };
            let mut leaders_with_reads =
                replicas().filter(|it| matches!(it.role, Role::Leading(_)) && !it.gateway.reads.is_empty());
            leaders_with_reads.any(|old| {
                replicas().any(|new| new.following > old.following && new.durable.decided > old.durable.decided)
            })
        })
}

/// Adapts the replica to stateright's register interface. Resends and deadlines are disabled.
pub struct Server {
    replica: Replica<Kv>,
    bounds: Bounds,
}

impl Actor for Server {
    type Msg = RegisterMsg<u64, char, Msg>;
    type Timer = Timer;
    type State = State<Kv>;
    type Storage = ();
    type Random = ();

    fn on_start(&self, id: Id, _: &Option<()>, out: &mut Out<Self>) -> State<Kv> {
        if self.bounds.rivals[usize::from(id)] {
            out.set_timer(Timer::Election, model_timeout());
        }
        let mut stored = Durable::<Kv> { decided: 1, ..Durable::default() };
        stored.snapshot.applied = 1;
        stored.snapshot.sessions.insert(
            CLIENT_SESSION_ID,
            Session { owner: None, used: 0, acknowledged_below: 1, done: Default::default() },
        );
        self.replica.on_start(id, &Some(stored.into()), &mut Out::new())
    }

    fn on_msg(&self, id: Id, state: &mut Cow<'_, State<Kv>>, src: Id, message: Self::Msg, out: &mut Out<Self>) {
        let request = |number, request| Message::Request { number, timeout_ms: 1000, request };
        let message = match message {
            RegisterMsg::Internal(Msg(message)) => message,
            RegisterMsg::Get(number) => request(number, Request::Read(Query::Get("k".into()))),
            RegisterMsg::Put(number, value) => {
                let puts = vec![Put { key: "k".into(), val: value.to_string().into(), ver: None }];
                let session = Some((OperationId { session: CLIENT_SESSION_ID, sequence: number }, 1));
                request(number, Request::Write { session, act: Act::Apply(Command::Write { puts, atomic: false }) })
            }
            RegisterMsg::PutOk(_) | RegisterMsg::GetOk(..) => return,
        };
        let mut outputs = Out::new();
        self.replica.on_msg(id, state, src, message, &mut outputs);
        self.send_outputs(id, state, outputs, out);
    }

    fn on_timeout(&self, id: Id, state: &mut Cow<'_, State<Kv>>, timer: &Timer, out: &mut Out<Self>) {
        let mut outputs = Out::new();
        self.replica.on_timeout(id, state, timer, &mut outputs);
        self.send_outputs(id, state, outputs, out);
    }
}

impl Server {
    /// Sends the messages among the replica's `outputs`. If the replica sets its flush timer, fires
    /// that timer immediately. Ignores all other timers.
    fn send_outputs(&self, id: Id, state: &mut Cow<'_, State<Kv>>, outputs: Out<Replica<Kv>>, out: &mut Out<Self>) {
        let is_unreachable = |dst: Id| self.bounds.partition == Some([id.min(dst), id.max(dst)].map(usize::from));
        for output in outputs {
            match output {
                Output::Send(dst, Message::Reply { number, outcome }) => match outcome {
                    Outcome::Done(_) => out.send(dst, RegisterMsg::PutOk(number)),
                    Outcome::Answer { answer: Answer::Entry(entry), .. } => {
                        out.send(dst, RegisterMsg::GetOk(number, entry.val.chars().next().unwrap_or(INITIAL_VALUE)));
                    }
                    // Send the client no answer for any other outcome. The linearizability tester
                    // assumes that an unanswered operation may or may not take effect.
                    _ => {}
                },
                // Drop acknowledgements of heartbeats with round 0, which confirm no read. Their
                // only effect would be to keep the leader from stepping down.
                Output::Send(_, Message::HeartbeatAck { round: 0, .. }) => {}
                Output::Send(dst, message) if !is_unreachable(dst) => {
                    out.send(dst, RegisterMsg::Internal(Msg(message)))
                }
                Output::SetTimer(Timer::Flush, _) => self.on_timeout(id, state, &Timer::Flush, out),
                _ => {}
            }
        }
    }
}
