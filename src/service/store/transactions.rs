//! Transactions and defragmentation. A transaction that may write goes through the log. A read-only
//! transaction is served like any other read.

use super::answers::{DeferredRecords, with_deferred_records};
use super::calls::Store;
use crate::service::request::{Context, Error, IdempotencyKey, WithRevision};
use paxos_consensus::replica::message::Act;
use paxos_runtime::node::Consistency;
use paxos_store::{Maintenance, Operation, Read, Request, Required, Response, Txn, TxnResponse};
use tokio::time::Instant;

impl Store {
    /// Executes a transaction. `consistency` applies only if no branch writes. The session and the
    /// idempotency key apply only if a branch writes.
    pub(crate) async fn transact(
        &self,
        context: &Context<'_>,
        txn: Txn,
        consistency: Consistency,
        idempotency_key: Option<IdempotencyKey<'_>>,
    ) -> Result<WithRevision<(TxnResponse, DeferredRecords)>, Error> {
        let (returned, deferred) = if txn.is_read_only() {
            self.execute_read(context, Read::Txn(txn), consistency).await?
        } else {
            let returns_records = txn.all_operations().any(|operation| match operation {
                Operation::Put(put) => put.previous,
                Operation::Delete(delete) => delete.previous,
                other => matches!(other, Operation::Range(_)),
            });
            // Keep a copy of the transaction: if the reply omits its records, they are looked up in
            // the history.
            let txn_copy = returns_records.then(|| txn.clone());
            let returned = self.execute_request(context, Request::Txn(txn), idempotency_key).await?;
            if let (Ok(Response::Abridged(response)), Some(txn)) = (&returned.result, txn_copy) {
                let revision = returned.revision;
                let repeated = returned.repeated;
                let value = response.clone();
                return Box::pin(self.fill_in_omitted_records(
                    context,
                    txn,
                    WithRevision { revision, repeated, value },
                ))
                .await;
            }
            (returned, DeferredRecords::default())
        };
        with_deferred_records(returned, deferred, |response| match response {
            Response::Txn(txn) => Ok(txn),
            other => Err(other),
        })
    }

    /// Frees the history that compactions have made unreadable, for up to half of the request's
    /// remaining time. The leader frees any remainder in the background. Unlike etcd's
    /// defragmentation, this rewrites no file, because the database reuses its free pages.
    pub(crate) async fn defragment(&self, context: &Context<'_>, consistency: Consistency) -> Result<(), Error> {
        self.auth.authorize(context, &Required::Admin, consistency).await?;
        let end = context.deadline - context.deadline.saturating_duration_since(Instant::now()) / 2;
        while consistency == Consistency::Linearizable && Instant::now() < end {
            let has_work = self.node.applied_state(end, 0).await.is_ok_and(|state| state.machine.needs_sweep());
            if !has_work || self.node.submit_action(end, None, Act::Apply(Maintenance::Sweep.into())).await.is_err() {
                break;
            }
        }
        Ok(())
    }
}
