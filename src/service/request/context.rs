//! What every operation is told beside its arguments.

use super::caller::{Caller, Identity};
use super::error::Error;
use super::session_name::SessionName;
use paxos_model::replica::message::OperationId;
use paxos_runtime::node::Waiter;
use std::fmt::Debug;
use tokio::time::Instant;

/// Who asks, until when, and in which session.
#[derive(Clone, Debug)]
pub(crate) struct Context<'a> {
    pub(crate) caller: &'a Caller,
    /// When the operation must be answered.
    pub(crate) deadline: Instant,
    /// Says whether the deadline may be extended.
    pub(crate) waiter: Waiter,
    /// With a session, a write may be sent again to any node, and is done once.
    pub(crate) session: Option<InSession>,
}

/// The position of an operation in a session of the caller.
#[derive(Clone, Debug)]
pub(crate) struct InSession {
    pub(crate) name: SessionName,
    /// Counted from 1. It also acknowledges the answers to all operations with lower numbers.
    pub(crate) sequence: u64,
}

impl Context<'_> {
    /// The latest that the deadline can become. Work at this node alone may take until then.
    pub(crate) fn limit(&self) -> Instant {
        match self.waiter {
            Waiter::Sliding(sliding) => self.deadline.max(sliding.limit.into()),
            _ => self.deadline,
        }
    }

    /// Refuses a session that the caller, who has this `identity`, has not opened.
    pub(crate) fn check_session(&self, identity: &Identity) -> Result<(), Error> {
        self.session.as_ref().map_or(Ok(()), |session| identity.check_session(Some(&session.name)))
    }

    /// The operation's ID in its session, and the number below which the caller has all answers.
    pub(crate) fn operation(&self) -> Option<(OperationId, u64)> {
        let InSession { name, sequence } = self.session.as_ref()?;
        Some((OperationId { session: name.id, sequence: *sequence }, *sequence))
    }
}
