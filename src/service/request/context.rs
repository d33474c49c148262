//! The context that accompanies every client request through the service: its caller, its deadline
//! and its session.

use super::caller::{Caller, Identity};
use super::error::Error;
use super::session_name::SessionName;
use paxos_consensus::replica::message::OperationId;
use paxos_runtime::node::WaitMode;
use std::fmt::Debug;
use tokio::time::Instant;

/// The caller, the deadline and the session of a request.
#[derive(Clone, Debug)]
pub(crate) struct Context<'a> {
    pub(crate) caller: &'a Caller,
    /// The time by which the node has to answer the request.
    pub(crate) deadline: Instant,
    /// Whether and how `deadline` may be extended, for example while the node is making progress.
    pub(crate) waiter: WaitMode,
    /// The caller's session, if any. A write in a session can be retried at any node, and is
    /// executed only once.
    pub(crate) session: Option<SessionOperationId>,
}

/// Identifies an operation within a client's session: the session's name and the operation's
/// sequence number.
#[derive(Clone, Debug)]
pub(crate) struct SessionOperationId {
    pub(crate) name: SessionName,
    /// The operation's sequence number, starting at 1. Sending it also acknowledges the responses
    /// to all operations with lower numbers.
    pub(crate) sequence: u64,
}

impl Context<'_> {
    /// Returns the latest time to which the deadline can be extended. Work that involves only this
    /// node may run until then.
    pub(crate) fn latest_deadline(&self) -> Instant {
        match self.waiter {
            WaitMode::Sliding(sliding) => self.deadline.max(sliding.limit.into()),
            _ => self.deadline,
        }
    }

    /// Refuses the request if its session was not opened by the user `identity`.
    pub(crate) fn check_session_owner(&self, identity: &Identity) -> Result<(), Error> {
        self.session.as_ref().map_or(Ok(()), |session| identity.check_session_owner(Some(&session.name)))
    }

    /// Returns the operation's ID, and the sequence number below which the caller has acknowledged
    /// all responses. Returns `None` without a session.
    pub(crate) fn operation_id_and_acked_sequence(&self) -> Option<(OperationId, u64)> {
        let SessionOperationId { name, sequence } = self.session.as_ref()?;
        Some((OperationId { session: name.id, sequence: *sequence }, *sequence))
    }
}
