//! Reads ranges of keys at any revision, and decides how many revisions are kept.

use super::calls::Store;
use crate::service::request::{AtRevision, Context, Error, IdempotencyKey};
use paxos_model::mvcc::{Range, RangeResponse, Read, Request, Response, Revision};
use paxos_runtime::node::Consistency;
use std::ops::RangeInclusive;

/// The name of the setting that limits the history.
pub(crate) const HISTORY_MIB: &str = "history_mib";
/// The values that it may have. Every node keeps the history in memory.
const HISTORY_MIB_RANGE: RangeInclusive<u64> = 1..=1 << 16;

impl Store {
    /// The records of a range.
    pub(crate) async fn range(
        &self,
        context: &Context<'_>,
        range: Range,
        consistency: Consistency,
    ) -> Result<AtRevision<RangeResponse>, Error> {
        AtRevision::of(self.ask(context, Read::Range(range), consistency).await?, |response| match response {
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
    ) -> Result<AtRevision<()>, Error> {
        AtRevision::done(self.call(context, Request::Compact(revision), idempotency_key).await?)
    }

    /// Sets the size of the history beyond which the store compacts by itself.
    pub(in crate::service) async fn set_history(&self, context: &Context<'_>, mib: u64) -> Result<(), Error> {
        if !HISTORY_MIB_RANGE.contains(&mib) {
            let (least, most) = HISTORY_MIB_RANGE.into_inner();
            return Err(Error::invalid(format!("{HISTORY_MIB} is {mib}, and must be between {least} and {most}")));
        }
        AtRevision::done(self.call(context, Request::SetHistory(mib << 20), None).await?).map(drop)
    }
}
