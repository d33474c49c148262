//! The executor: it applies decided entries in order, and applies no operation twice (D. Ongaro's
//! thesis, section 6.3).
//!
//! A client numbers its operations in a session. The session keeps the result of each operation
//! until the client has acknowledged it. A retried operation can occur in the log more than once.
//! If the session already has a result for the operation that is to be applied, the executor
//! returns that result and does not apply the operation again. See `apply_session_operation`.
//!
//! Everything here depends on the decided log alone. So at the same slot all replicas have the same
//! sessions, and they agree on which operation is a duplicate and which session ends.

use super::operation::{Act, Done, Entry, Operation, OperationId, OperationKey, SessionId};
use crate::coverage::CoveragePoint;
use crate::machine::StateMachine;
use crate::replica::ballot::Slot;
use crate::replica::configuration::Configuration;
use crate::replica::settings::Settings;
use imbl::OrdMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// An open session: who owns it, and the results that its client has not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session<S: StateMachine> {
    /// The id and incarnation number of the node that opened this session for itself, to write on
    /// behalf of clients that have no session. `None` if a client opened the session.
    pub owner: Option<(stateright::actor::Id, u64)>,
    /// The slot of the latest operation in the session.
    pub used: Slot,
    /// The client has received the results of all operations whose sequence numbers are below this
    /// one.
    pub acknowledged_below: u64,
    /// The results of the applied operations that the client has not acknowledged, keyed by
    /// sequence number. Operations may be applied in any order.
    pub done: OrdMap<u64, Done<S::Reply>>,
}

/// The session that a node has opened for its own writes.
pub(crate) struct OwnedSession {
    pub(crate) id: SessionId,
    /// The incarnation of the node that opened the session.
    pub(crate) opened_by: u64,
}

/// The result of executing an operation from the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict<S: StateMachine> {
    /// The operation was applied, now or earlier, with this result.
    Done(Done<S::Reply>),
    /// The operation was not applied, because its session is unknown, has ended, or is of the wrong
    /// kind. The kind is wrong if a client used a node's session, or a node used a client's.
    Expired,
    /// The operation was not applied, because it is an old duplicate: the client has already
    /// confirmed that it received the result.
    Stale,
    /// The operation was not applied, because the client has too many unacknowledged operations:
    /// the sequence number is too far ahead of the last one that the client has acknowledged.
    BeyondWindow,
}

/// The state that results from applying the log: the state machine, the client sessions and the
/// settings. The effect of the next entry depends only on this state and the configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Executor<S: StateMachine> {
    /// All slots below this one are applied.
    pub applied: Slot,
    /// The state machine.
    pub machine: S,
    /// The open sessions.
    pub sessions: OrdMap<SessionId, Session<S>>,
    /// The cluster-wide settings that are stored in the log, including the feature level (cluster
    /// version). `None` at feature level 0, where each node uses its own configuration file
    /// instead.
    pub settings: Option<Arc<Settings>>,
}

/// Written by hand to hash the length of each map too, because `imbl` hashes only a map's elements.
impl<S: StateMachine> Hash for Executor<S> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.applied.hash(state);
        self.machine.hash(state);
        state.write_usize(self.sessions.len());
        for (id, session) in &self.sessions {
            id.hash(state);
            session.owner.hash(state);
            session.used.hash(state);
            session.acknowledged_below.hash(state);
            state.write_usize(session.done.len());
            session.done.hash(state);
        }
        self.settings.hash(state);
    }
}

impl<S: StateMachine> Executor<S> {
    /// Applies the log entry of the next slot. Returns the outcome of each operation in it, in
    /// order.
    ///
    /// The limits on sessions come from the settings stored in the log, as they were before this
    /// entry. If the log has no settings yet (feature level 0), the limits come from
    /// `configuration`.
    pub fn apply(
        &mut self,
        slot: Slot,
        entry: &Entry<S::Command>,
        configuration: &Configuration,
    ) -> Vec<(OperationKey, Verdict<S>)> {
        assert_eq!(slot, self.applied, "log entries should be applied in slot order, each exactly once");
        self.applied = slot + 1;
        let settings = self.settings.clone();
        let configuration = settings.as_ref().map_or(configuration, |settings| settings.configurations.at(slot));
        let operations = entry.operations().iter().zip(0..);
        operations
            .map(|(operation, position)| {
                let position_in_log = SessionId { slot, position };
                let verdict = match operation {
                    Operation::Open { node, incarnation } => {
                        self.open_node_session(position_in_log, *node, *incarnation, configuration)
                    }
                    Operation::InSession { id, by_node, acknowledged_below, act } => {
                        if self.sessions.get(&id.session).is_some_and(|session| session.owner.is_some() == *by_node) {
                            self.apply_session_operation(position_in_log, *id, *acknowledged_below, act, configuration)
                        } else {
                            CoveragePoint::SessionUnknown.hit();
                            Verdict::Expired
                        }
                    }
                };
                (operation.key(), verdict)
            })
            .collect()
    }

    /// The result of an operation, if it was applied and its session still keeps the result.
    /// `by_node` is true if the operation was sent in a node's own session, and false if in a
    /// client's. Returns `None` if the session is of the other kind.
    pub fn answer(&self, id: &OperationId, by_node: bool) -> Option<&Done<S::Reply>> {
        let session = self.sessions.get(&id.session)?;
        if session.owner.is_some() == by_node { session.done.get(&id.sequence) } else { None }
    }

    /// Whether the operation was applied already, so that it need not be proposed again.
    pub fn has_answer(&self, key: &OperationKey) -> bool {
        match key {
            OperationKey::Open { node, incarnation } => {
                self.session_of_node(*node).is_some_and(|session| session.opened_by >= *incarnation)
            }
            OperationKey::InSession(id, by_node) => self.answer(id, *by_node).is_some(),
        }
    }

    /// Returns the session that `node` has opened for its own writes.
    pub(crate) fn session_of_node(&self, node: stateright::actor::Id) -> Option<OwnedSession> {
        self.sessions.iter().find_map(|(id, session)| match session.owner {
            Some((owner, opened_by)) if owner == node => Some(OwnedSession { id: *id, opened_by }),
            _ => None,
        })
    }

    /// Opens a session for the own writes of `node`. A session from an earlier incarnation of that
    /// node ends. Nothing is opened if this incarnation or a later one already has a session.
    fn open_node_session(
        &mut self,
        position_in_log: SessionId,
        node: stateright::actor::Id,
        incarnation: u64,
        configuration: &Configuration,
    ) -> Verdict<S> {
        match self.session_of_node(node) {
            Some(OwnedSession { id, opened_by }) if opened_by == incarnation => {
                CoveragePoint::SessionOpenedAgain.hit();
                return Verdict::Done(Done::Opened(id));
            }
            Some(OwnedSession { opened_by, .. }) if opened_by > incarnation => {
                CoveragePoint::SessionOpenStale.hit();
                return Verdict::Expired;
            }
            Some(OwnedSession { id: earlier, .. }) => {
                CoveragePoint::SessionReplaced.hit();
                self.sessions.remove(&earlier);
            }
            None => {}
        }
        Verdict::Done(self.open_session(position_in_log, Some((node, incarnation)), configuration))
    }

    /// Opens a session. If `sessions_max` sessions are already open, the least recently used one
    /// ends.
    fn open_session(
        &mut self,
        position_in_log: SessionId,
        owner: Option<(stateright::actor::Id, u64)>,
        configuration: &Configuration,
    ) -> Done<S::Reply> {
        CoveragePoint::SessionOpened.hit();
        if self.sessions.len() >= configuration.sessions_max
            && let Some(oldest) =
                self.sessions.iter().min_by_key(|(id, session)| (session.used, **id)).map(|(id, _)| *id)
        {
            CoveragePoint::SessionEvicted.hit();
            self.sessions.remove(&oldest);
        }
        let session = Session { owner, used: position_in_log.slot, acknowledged_below: 1, done: OrdMap::new() };
        self.sessions.insert(position_in_log, session);
        Done::Opened(position_in_log)
    }

    /// Applies the operation `act`, identified by `id`, unless one of the following holds:
    ///
    /// - It is a duplicate: its session holds its result, or the client has acknowledged that
    ///   result.
    /// - Its session is not open.
    /// - Its sequence number is further ahead of the acknowledged ones than `replies_max` allows.
    fn apply_session_operation(
        &mut self,
        position_in_log: SessionId,
        id: OperationId,
        acknowledged_below: u64,
        act: &Act<S::Command>,
        configuration: &Configuration,
    ) -> Verdict<S> {
        let Some(session) = self.sessions.get_mut(&id.session) else { return Verdict::Expired };
        session.used = position_in_log.slot;
        if acknowledged_below > session.acknowledged_below {
            session.acknowledged_below = acknowledged_below;
            // Remove the acknowledged results one by one; usually there is only one. Splitting the
            // map at `acknowledged_below` instead would cost as much as a full scan.
            while let Some((first, _)) = session.done.get_min().filter(|(first, _)| *first < acknowledged_below) {
                let first = *first;
                session.done.remove(&first);
            }
        }
        if let Some(done) = session.done.get(&id.sequence) {
            CoveragePoint::DuplicateAnswered.hit();
            return Verdict::Done(done.clone());
        }
        if id.sequence < session.acknowledged_below {
            CoveragePoint::OperationStale.hit();
            return Verdict::Stale;
        }
        if id.sequence - session.acknowledged_below >= configuration.replies_max {
            CoveragePoint::OperationBeyondWindow.hit();
            return Verdict::BeyondWindow;
        }
        let done = match act {
            Act::Apply(command) => Done::Applied(self.machine.apply(command)),
            Act::OpenSession => self.open_session(position_in_log, None, configuration),
            Act::ExpireSession(target) => {
                // A client is not allowed to end a session that a node has opened for its own
                // writes.
                if self.sessions.get(target).is_some_and(|session| session.owner.is_some()) {
                    CoveragePoint::SessionNotClients.hit();
                } else {
                    CoveragePoint::SessionExpired.hit();
                    self.sessions.remove(target);
                }
                Done::Expired
            }
            Act::ExpireUnused(since) => {
                let unused = |session: &Session<S>| session.owner.is_none() && session.used < *since;
                let ids = self.sessions.iter().filter(|(_, session)| unused(session)).map(|(id, _)| *id);
                for id in ids.collect::<Vec<_>>() {
                    CoveragePoint::UnusedSessionExpired.hit();
                    self.sessions.remove(&id);
                }
                Done::Expired
            }
            Act::RaiseLevel(settings) => {
                let allowed = self.raise_feature_level(position_in_log.slot + 1, settings);
                Done::Set { allowed, settings: self.settings.clone() }
            }
            Act::ChangeSettings(changes) => {
                let allowed = self.change_settings(position_in_log.slot + 1, changes);
                Done::Set { allowed, settings: self.settings.clone() }
            }
            Act::ChangeMembers { based_on, members } => {
                let allowed = self.change_members(position_in_log.slot, *based_on, members);
                Done::Set { allowed, settings: self.settings.clone() }
            }
            Act::Register { based_on, node, registration } => {
                let allowed = self.register_node(position_in_log.slot, *based_on, *node, registration);
                Done::Set { allowed, settings: self.settings.clone() }
            }
        };
        if matches!(&done, Done::Applied(reply) if !S::is_final(reply)) {
            return Verdict::Done(done);
        }
        if let Some(session) = self.sessions.get_mut(&id.session) {
            session.done.insert(id.sequence, done.clone());
        }
        Verdict::Done(done)
    }
}
