//! The typed result of a request or a read.

use super::error::Error;
use paxos_model::mvcc::{Response, Returned, Revision};
use std::sync::Arc;

/// A result, with the revision that the store had afterwards.
pub(crate) struct AtRevision<T> {
    pub(crate) revision: Revision,
    /// Whether an earlier request with the same idempotency key was done, and not this one.
    pub(crate) repeated: bool,
    pub(crate) value: T,
}

impl<T> AtRevision<T> {
    /// Takes the result out of a reply. `pick` returns a response of the wrong kind as its error.
    /// A session replies with such a response if the caller uses a sequence number twice.
    pub(crate) fn of(
        returned: Arc<Returned>,
        pick: impl FnOnce(Response) -> Result<T, Response>,
    ) -> Result<AtRevision<T>, Error> {
        let Returned { revision, repeated, result, .. } = Arc::unwrap_or_clone(returned);
        let value = pick(result?).map_err(|_| Error::number_reused())?;
        Ok(AtRevision { revision, repeated, value })
    }
}

impl AtRevision<()> {
    /// For a request that has no result.
    pub(crate) fn done(returned: Arc<Returned>) -> Result<AtRevision<()>, Error> {
        AtRevision::of(returned, |response| if response == Response::Done { Ok(()) } else { Err(response) })
    }
}
