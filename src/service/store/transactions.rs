//! Transactions. One that may write goes through the log, and any other takes the path of reads.

use super::calls::Store;
use crate::service::request::{AtRevision, Context, Error, IdempotencyKey};
use paxos_model::mvcc::{Read, Request, Response, Txn, TxnResponse};
use paxos_runtime::node::Consistency;

impl Store {
    /// Performs a transaction. `consistency` counts only if no branch writes. The session and the
    /// idempotency key count only if one does.
    pub(crate) async fn transact(
        &self,
        context: &Context<'_>,
        txn: Txn,
        consistency: Consistency,
        idempotency_key: Option<IdempotencyKey<'_>>,
    ) -> Result<AtRevision<TxnResponse>, Error> {
        let returned = if txn.is_read_only() {
            self.ask(context, Read::Txn(txn), consistency).await?
        } else {
            self.call(context, Request::Txn(txn), idempotency_key).await?
        };
        AtRevision::of(returned, |response| match response {
            Response::Txn(txn) => Ok(txn),
            other => Err(other),
        })
    }
}
