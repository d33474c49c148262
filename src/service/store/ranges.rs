//! Reads ranges of keys at any revision, and compacts the history.

use super::answers::{DeferredRecords, with_deferred_records};
use super::calls::Store;
use crate::service::request::{Context, Error, IdempotencyKey, WithRevision};
use paxos_runtime::node::Consistency;
use paxos_store::{Range, RangeResponse, Read, Request, Response, Revision};

impl Store {
    /// Reads the key-value records in the key range `range`, with the given `consistency`.
    pub(crate) async fn range(
        &self,
        context: &Context<'_>,
        range: Range,
        consistency: Consistency,
    ) -> Result<WithRevision<(RangeResponse, DeferredRecords)>, Error> {
        let (returned, deferred) = self.execute_read(context, Read::Range(range), consistency).await?;
        with_deferred_records(returned, deferred, |response| match response {
            Response::Range(range) => Ok(range),
            other => Err(other),
        })
    }

    /// Makes the revisions below `revision` unreadable.
    pub(crate) async fn compact(
        &self,
        context: &Context<'_>,
        revision: Revision,
        idempotency_key: Option<IdempotencyKey<'_>>,
    ) -> Result<WithRevision<()>, Error> {
        WithRevision::from_empty_reply(
            self.execute_request(context, Request::Compact(revision), idempotency_key).await?,
        )
    }
}
