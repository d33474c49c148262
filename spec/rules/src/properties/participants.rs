//! The participants of a scope: replicas, exactly as they are deployed, and clients.
//!
//! A client works through a script, one operation at a time. Each operation lists the nodes to try,
//! in order. The client retries at the next node after a timeout, a refusal or an unknown outcome.
//! If no node is left, it stops. The cluster recognises a retried command as a duplicate only if
//! the client has opened a session.

use super::audit::{Audit, AuditOf, Tagged};
use super::specified::Specified;
use crate::display;
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::configuration::Role;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::{
    Act, Done, Message, MessageOf, OperationId, Outcome, OutcomeOf, Request, SessionId,
};
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::{Replica, State, Timer};
use stateright::actor::{Actor, Id, Out};
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

/// A message between participants when the state machine is `M`.
pub type MsgOf<M> = MessageOf<AuditOf<M>>;
/// A message between participants when the state machine is the key-value store. Like every alias
/// here without the suffix `Of`, it fixes the machine to `Kv`.
pub type Msg = MsgOf<Kv>;
/// An operation that a client asks for.
pub type Want = WantOf<Kv>;
/// One operation of a script.
pub type Item = ItemOf<Kv>;
/// A client.
pub type Client = ClientOf<Kv>;
/// A replica or a client.
pub type Participant = ParticipantOf<Kv>;
/// The state of a participant.
pub type ParticipantState = ParticipantStateOf<Kv>;

/// An operation that a client asks for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum WantOf<M: Specified> {
    /// Open a session, which the client's later operations use.
    Session,
    /// End this session, or the client's own session if none is given.
    Expire(Option<SessionId>),
    /// End all sessions that were not used since this slot.
    ExpireUnused(u64),
    /// Raise the feature level.
    RaiseLevel(Arc<Settings>),
    /// Change to these members, provided that the settings have not changed since this slot.
    Members(u64, Vec<(Id, Role)>),
    /// Apply a command.
    Command(Tagged<M::Command>),
    /// Apply a command under this operation id, instead of the next id in the client's session.
    /// This models a faulty client, for example one that has lost track of the ids that it used.
    Named(OperationId, Tagged<M::Command>),
    /// Read linearizably.
    Read(M::Query),
    /// Read the applied state of the node that is asked.
    LocalRead(M::Query),
    /// Wait as a linearizable read does.
    Barrier,
    /// Wait as a local read does.
    LocalBarrier,
}

impl<M: Specified> WantOf<M> {
    /// The operation in a few words, as the messages that carry it are shown.
    pub fn in_words(&self) -> String {
        let act = display::act::<AuditOf<M>>;
        match self {
            WantOf::Session => act(&Act::OpenSession),
            WantOf::Expire(Some(session)) => act(&Act::ExpireSession(*session)),
            WantOf::Expire(None) => "end its session".into(),
            WantOf::ExpireUnused(slot) => act(&Act::ExpireUnused(*slot)),
            WantOf::RaiseLevel(settings) => act(&Act::RaiseLevel(settings.clone())),
            WantOf::Members(based_on, members) => {
                act(&Act::ChangeMembers { based_on: *based_on, members: members.clone() })
            }
            WantOf::Command(command) => act(&Act::Apply(command.clone())),
            WantOf::Named(id, command) => format!("{} as {id:?}", act(&Act::Apply(command.clone()))),
            WantOf::Read(query) => format!("read {}", M::describe_query(query)),
            WantOf::LocalRead(query) => format!("local read {}", M::describe_query(query)),
            WantOf::Barrier => "barrier".into(),
            WantOf::LocalBarrier => "local barrier".into(),
        }
    }
}

/// One operation of a script.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ItemOf<M: Specified> {
    /// The operation.
    pub want: WantOf<M>,
    /// The nodes that the client asks, one after the other.
    pub nodes: Vec<Id>,
}

/// A client.
#[derive(Clone, Debug)]
pub enum ClientOf<M: Specified> {
    /// A client that works through a script.
    Script(Vec<ItemOf<M>>),
    /// A client that puts these messages into the network at the start and does nothing else. Its
    /// `Forward` stands for one that a member has sent.
    Source(Vec<(Id, MsgOf<M>)>),
}

/// A client's position in its script.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ClientState {
    /// The index of the present operation in its script.
    pub item: usize,
    /// The number of the present attempt at this operation.
    pub attempt: usize,
    /// The client's own session, and the number of its latest operation there.
    pub session: Option<(SessionId, u64)>,
    /// Whether the client has stopped because no node is left to ask.
    pub stopped: bool,
}

/// The maximum number of attempts per operation. A request number is the operation's index times
/// this, plus the number of the attempt.
pub(crate) const ATTEMPTS: u64 = 10;

/// The index in the client's script that a request number belongs to.
pub fn item_of(number: u64) -> usize {
    (number / ATTEMPTS) as usize
}

impl<M: Specified> ClientOf<M> {
    fn send(&self, state: &mut ClientState, out: &mut Out<ParticipantOf<M>>) {
        let ClientOf::Script(items) = self else { return };
        let Some(item) = items.get(state.item) else { return };
        let named = |session: Option<(SessionId, u64)>| {
            session.map(|(session, sequence)| (OperationId { session, sequence }, sequence))
        };
        let write = |act| Request::Write { session: named(state.session), act };
        let request = match &item.want {
            WantOf::Session => Request::Write { session: None, act: Act::OpenSession },
            WantOf::Expire(target) => match target.or(state.session.map(|(session, _)| session)) {
                Some(session) => write(Act::ExpireSession(session)),
                None => return,
            },
            WantOf::ExpireUnused(slot) => write(Act::ExpireUnused(*slot)),
            WantOf::RaiseLevel(settings) => write(Act::RaiseLevel(settings.clone())),
            WantOf::Members(based_on, members) => {
                write(Act::ChangeMembers { based_on: *based_on, members: members.clone() })
            }
            WantOf::Command(command) => write(Act::Apply(command.clone())),
            WantOf::Named(id, command) => Request::Write { session: Some((*id, 1)), act: Act::Apply(command.clone()) },
            WantOf::Read(query) => Request::Read(query.clone()),
            WantOf::LocalRead(query) => Request::LocalRead(query.clone()),
            WantOf::Barrier => Request::Barrier,
            WantOf::LocalBarrier => Request::LocalBarrier,
        };
        let number = state.item as u64 * ATTEMPTS + state.attempt as u64;
        out.send(item.nodes[state.attempt], Message::Request { number, timeout_ms: 1000, request });
        if state.attempt + 1 < item.nodes.len() {
            out.set_timer(Timer::Resend, Duration::ZERO..Duration::ZERO);
        } else {
            out.cancel_timer(Timer::Resend);
        }
    }

    fn next_item(&self, state: &mut ClientState, out: &mut Out<ParticipantOf<M>>) {
        state.item += 1;
        state.attempt = 0;
        if let Some((_, sequence)) = &mut state.session {
            *sequence += 1;
        }
        out.cancel_timer(Timer::Resend);
        self.send(state, out);
    }

    fn try_again(&self, state: &mut ClientState, out: &mut Out<ParticipantOf<M>>) -> bool {
        let ClientOf::Script(items) = self else { return false };
        let more = items.get(state.item).is_some_and(|item| state.attempt + 1 < item.nodes.len());
        if more {
            state.attempt += 1;
            self.send(state, out);
        }
        more
    }

    fn on_reply(&self, state: &mut ClientState, outcome: OutcomeOf<AuditOf<M>>, out: &mut Out<ParticipantOf<M>>) {
        match outcome {
            Outcome::Done(Done::Opened(session)) => {
                state.session = Some((session, 0));
                self.next_item(state, out);
            }
            Outcome::Done(_) | Outcome::Answer { .. } | Outcome::Passed { .. } => self.next_item(state, out),
            Outcome::Refused(_) | Outcome::Unknown(_) => {
                if !self.try_again(state, out) {
                    state.stopped = true;
                    out.cancel_timer(Timer::Resend);
                }
            }
        }
    }
}

/// A replica or a client.
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant, reason = "a scope has a few participants, and no state holds one")]
pub enum ParticipantOf<M: Specified> {
    /// A replica.
    Replica {
        /// The actor that nodes run.
        replica: Replica<AuditOf<M>>,
        /// The number of the scope's first client.
        first_client: Id,
    },
    /// A client.
    Client(ClientOf<M>),
}

/// The state of a participant.
#[allow(clippy::large_enum_variant, reason = "states are interned: few exist, and each is behind a pointer")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ParticipantStateOf<M: Specified> {
    /// The state of a replica.
    Replica(State<AuditOf<M>>),
    /// The state of a client.
    Client(ClientState),
}

impl<M: Specified> ParticipantStateOf<M> {
    /// The replica's state, if the participant is one.
    pub fn replica(&self) -> Option<&State<AuditOf<M>>> {
        match self {
            ParticipantStateOf::Replica(state) => Some(state),
            ParticipantStateOf::Client(_) => None,
        }
    }
}

/// The durable state that a replica saves.
pub type Stored<S = Audit> = Arc<Durable<S>>;

impl<M: Specified> ParticipantOf<M> {
    fn with_client(state: &mut Cow<'_, ParticipantStateOf<M>>, run: impl FnOnce(&mut ClientState)) {
        if let ParticipantStateOf::Client(state) = state.to_mut() {
            run(state);
        }
    }

    fn with_replica<'s>(state: &mut Cow<'s, ParticipantStateOf<M>>, run: impl FnOnce(&mut Cow<'_, State<AuditOf<M>>>)) {
        let after = match &**state {
            ParticipantStateOf::Replica(inner) => {
                let mut inner = Cow::Borrowed(inner);
                run(&mut inner);
                match inner {
                    Cow::Owned(after) => Some(after),
                    Cow::Borrowed(_) => None,
                }
            }
            ParticipantStateOf::Client(_) => None,
        };
        if let Some(after) = after {
            *state = Cow::Owned(ParticipantStateOf::Replica(after));
        }
    }
}

impl<M: Specified> Actor for ParticipantOf<M> {
    type Msg = MsgOf<M>;
    type Timer = Timer;
    type State = ParticipantStateOf<M>;
    type Storage = Stored<AuditOf<M>>;
    type Random = ();

    fn on_start(&self, id: Id, storage: &Option<Stored<AuditOf<M>>>, out: &mut Out<Self>) -> ParticipantStateOf<M> {
        match self {
            ParticipantOf::Replica { replica, .. } => {
                let mut inner = Out::new();
                let state = replica.on_start(id, storage, &mut inner);
                out.append(&mut inner);
                ParticipantStateOf::Replica(state)
            }
            ParticipantOf::Client(client) => {
                let mut state = ClientState::default();
                client.send(&mut state, out);
                if let ClientOf::Source(messages) = client {
                    for (dst, message) in messages {
                        out.send(*dst, message.clone());
                    }
                }
                ParticipantStateOf::Client(state)
            }
        }
    }

    fn on_msg(
        &self,
        id: Id,
        state: &mut Cow<'_, ParticipantStateOf<M>>,
        src: Id,
        message: MsgOf<M>,
        out: &mut Out<Self>,
    ) {
        match (self, &**state) {
            (ParticipantOf::Replica { replica, first_client }, _) => ParticipantOf::with_replica(state, |state| {
                // A replica takes operations only from members, and from itself.
                let is_from_source = src >= *first_client && matches!(message, Message::Forward { .. });
                let src = if is_from_source { id } else { src };
                let mut inner = Out::new();
                replica.on_msg(id, state, src, message, &mut inner);
                out.append(&mut inner);
            }),
            (ParticipantOf::Client(client), ParticipantStateOf::Client(now)) => {
                if let Message::Reply { number, outcome } = message
                    && number == now.item as u64 * ATTEMPTS + now.attempt as u64
                    && !now.stopped
                {
                    ParticipantOf::with_client(state, |state| client.on_reply(state, outcome, out));
                }
            }
            _ => {}
        }
    }

    fn on_timeout(&self, id: Id, state: &mut Cow<'_, ParticipantStateOf<M>>, timer: &Timer, out: &mut Out<Self>) {
        match self {
            ParticipantOf::Replica { replica, .. } => ParticipantOf::with_replica(state, |state| {
                let mut inner = Out::new();
                replica.on_timeout(id, state, timer, &mut inner);
                out.append(&mut inner);
            }),
            ParticipantOf::Client(client) => ParticipantOf::with_client(state, |state| {
                client.try_again(state, out);
            }),
        }
    }

    fn name(&self) -> String {
        match self {
            ParticipantOf::Replica { .. } => "node".into(),
            ParticipantOf::Client(ClientOf::Script(_)) => "client".into(),
            ParticipantOf::Client(ClientOf::Source(_)) => "source".into(),
        }
    }
}
