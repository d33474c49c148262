//! The typed result of a request or a read.

use super::error::Error;
use paxos_store::{Response, Returned, Revision};
use std::sync::Arc;

/// A result, with the store's revision after the operation.
pub(crate) struct WithRevision<T> {
    pub(crate) revision: Revision,
    /// Whether this is the stored result of an earlier request with the same idempotency key. If
    /// so, this request was not executed.
    pub(crate) repeated: bool,
    pub(crate) value: T,
}

impl<T> WithRevision<T> {
    /// Extracts the typed result from the state machine's reply. `pick` returns the result in a
    /// response of the expected kind, and `Err` for any other response. A response of another kind
    /// means that the client reused a sequence number, so that its session returned the cached
    /// reply to a different request.
    pub(crate) fn from_reply(
        returned: Arc<Returned>,
        pick: impl FnOnce(Response) -> Result<T, Response>,
    ) -> Result<WithRevision<T>, Error> {
        let Returned { revision, repeated, result, .. } = Arc::unwrap_or_clone(returned);
        let value = pick(result?).map_err(|_| Error::sequence_number_reused())?;
        Ok(WithRevision { revision, repeated, value })
    }
}

impl WithRevision<()> {
    /// Converts the reply to a request that returns no value.
    pub(crate) fn from_empty_reply(returned: Arc<Returned>) -> Result<WithRevision<()>, Error> {
        WithRevision::from_reply(returned, |response| if response == Response::Done { Ok(()) } else { Err(response) })
    }
}
