//! Requests and reads of feature level 2. Each names its caller, and the state machine authorizes
//! it against the state that it is applied to or answered from.

use super::context::{Consistency, Context};
use super::error::{Error, Unavailable};
use super::idempotency::IdempotencyKey;
use super::state::Service;
use paxos_model::kv::Written;
use paxos_model::mvcc::{self, Answer, Call, Command, Mvcc, Query, Read, Reply, Request, Required, Response, Returned};
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::executor::Executor;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::spawn_blocking;
use tokio::time::timeout_at;

/// `returned`, if its result is no error.
fn succeeded(returned: Arc<Returned>) -> Result<Arc<Returned>, Error> {
    match &returned.result {
        Ok(_) => Ok(returned),
        Err(error) => Err(error.clone().into()),
    }
}

/// The error of a read that was answered below feature level 2, after the node had reached it.
fn or_went_back(error: Error) -> Error {
    if error == mvcc::Error::LevelTooLow.into() { Error::restarted() } else { error }
}

impl Service {
    /// Whether this node has applied the raise to feature level 2. The cluster may be ahead of it.
    pub(crate) fn has_revisions(&self) -> bool {
        self.status.borrow().level >= mvcc::LEVEL
    }

    /// Refuses a request unless the cluster is at feature level 2.
    pub(crate) async fn require_revisions(&self, context: &Context<'_>) -> Result<(), Error> {
        if self.has_revisions() {
            return Ok(());
        }
        let state = Box::pin(self.confirmed_state(context, Consistency::Linearizable)).await?;
        state.machine.released().map_or(Ok(()), |_| Err(mvcc::Error::LevelTooLow.into()))
    }

    /// A copy of the applied state that is as new as `consistency` demands. Whoever shows anything
    /// of it must authorize the caller against it.
    pub(crate) async fn confirmed_state(
        &self,
        context: &Context<'_>,
        consistency: Consistency,
    ) -> Result<Executor<Mvcc>, Error> {
        let confirmed = self.confirm(context.deadline, consistency).await?;
        self.applied_state(context.deadline, confirmed).await
    }

    /// Does `request` through the log, once for its session or its idempotency key. The result of
    /// the reply is no error. In a session, it may be that of another request with the same number.
    pub(crate) async fn call(
        &self,
        context: &Context<'_>,
        request: Request,
        idempotency_key: Option<IdempotencyKey<'_>>,
    ) -> Result<Arc<Returned>, Error> {
        self.admit_to(context, Consistency::Linearizable, || request.required()).await?;
        self.require_revisions(context).await?;
        let idempotency_key = idempotency_key.map(|key| key.of_request(context, &request)).transpose()?;
        self.submit_call(context, request, idempotency_key).await
    }

    /// [`Service::call`] for a caller who is admitted, at feature level 2.
    pub(super) async fn submit_call(
        &self,
        context: &Context<'_>,
        request: Request,
        idempotency_key: Option<mvcc::IdempotencyKey>,
    ) -> Result<Arc<Returned>, Error> {
        // Peers refuse a message with an invalid request.
        request.validate()?;
        let attempt = if context.session.is_some() { rand::random::<u64>().max(1) } else { 0 };
        let command = Command::from(Call { caller: self.caller(context), attempt, idempotency_key, request });
        let mut reply = self.apply(context, command.clone()).await;
        // This answers a released command with the same number in the session, which was in the log
        // before ours. Ours may still follow, so no refusal of a further attempt is true of it.
        while reply == Err(Error::Outdated) {
            reply = self.apply(context, command.clone()).await.map_err(Error::or_unknown);
        }
        match reply? {
            Reply::Returned(returned) if returned.attempt == attempt => succeeded(returned),
            kept => Box::pin(self.kept_reply(context, kept)).await,
        }
    }

    /// Authorizes the reply that a session has kept from an earlier submission.
    async fn kept_reply(&self, context: &Context<'_>, reply: Reply) -> Result<Arc<Returned>, Error> {
        let returned = match reply {
            Reply::Returned(returned) => returned,
            // The first attempt was applied before the raise, and all such writes have revision 1.
            Reply::Written(written) if written.len() == 1 => {
                let (Written::Applied(entry) | Written::Conflict(entry)) = &written[0];
                let record = super::reads::record_of(entry.clone());
                let required = vec![Required::Read(mvcc::KeyRange::one(record.key.clone()))];
                let is_applied = matches!(written[0], Written::Applied(_));
                let result = Ok(if is_applied { Response::Written(record) } else { Response::Conflict(record) });
                Arc::new(Returned { revision: 1, result, repeated: false, attempt: 0, required })
            }
            _ => return Err(Error::write_unknown("the operation was answered before the feature level was raised")),
        };
        let state = self.confirmed_state(context, Consistency::Linearizable).await.map_err(Error::or_unknown)?;
        state.machine.may_show(&self.caller(context), &returned)?;
        succeeded(returned)
    }

    /// Answers `read`. The result of the answer is no error.
    pub(crate) async fn ask(
        &self,
        context: &Context<'_>,
        read: Read,
        consistency: Consistency,
    ) -> Result<Arc<Returned>, Error> {
        self.admit_to(context, consistency, || read.required()).await?;
        self.require_revisions(context).await?;
        let is_quick = match &read {
            Read::Get(_) | Read::Lease { keys: false, .. } => true,
            // The way to an old revision leads over all later records of the key.
            Read::Range(range) => range.keys.is_one() && range.revision <= 0,
            _ => false,
        };
        if is_quick {
            return Ok(self.ask_replica(context, read, consistency).await?.0);
        }
        let returned =
            Box::pin(self.scan(context, consistency, move |store, caller| store.read(caller, &read))).await?;
        succeeded(Arc::new(returned)).map_err(or_went_back)
    }

    /// Runs `read` on a confirmed copy of the store, and on a thread that may block.
    pub(super) async fn scan<T: Send + 'static>(
        &self,
        context: &Context<'_>,
        consistency: Consistency,
        read: impl FnOnce(&Mvcc, &mvcc::Caller) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let (store, permit) = self.state_to_scan(context, consistency).await?;
        let caller = self.caller(context);
        let scan = spawn_blocking(move || {
            let _permit = permit;
            read(&store, &caller)
        });
        match timeout_at(context.deadline, scan).await {
            Ok(Ok(found)) => Ok(found),
            Ok(Err(error)) if error.is_panic() => Err(Error::Internal("the read has panicked".into())),
            Ok(Err(_)) => Err(Unavailable::Stopping.because("the node stops; ask another")),
            Err(_) => Err(Error::read_failed("the keys were not read in time")),
        }
    }

    /// Lets the replica answer a read that visits few keys, at feature level 2. Also returns the
    /// first slot that was not applied then.
    pub(super) async fn ask_replica(
        &self,
        context: &Context<'_>,
        read: Read,
        consistency: Consistency,
    ) -> Result<(Arc<Returned>, Slot), Error> {
        let query = Query::Read(Arc::new((self.caller(context), read)));
        match self.query(context.deadline, query, consistency).await? {
            (Answer::Returned(returned), applied) => Ok((succeeded(returned).map_err(or_went_back)?, applied)),
            (other, _) => Err(Error::unexpected(&other)),
        }
    }

    /// A confirmed copy of the store for a read of many keys, which in the node loop would delay
    /// heartbeats, and the permit for that read.
    pub(super) async fn state_to_scan(
        &self,
        context: &Context<'_>,
        consistency: Consistency,
    ) -> Result<(Mvcc, OwnedSemaphorePermit), Error> {
        let confirmed = self.confirm(context.deadline, consistency).await?;
        // The permit is taken only now, so that no read holds one while it waits for a quorum.
        let late = |_| Error::read_failed("other listings took all of its time");
        let permit = timeout_at(context.deadline, self.listings.clone().acquire_owned()).await.map_err(late)?;
        let permit = permit.expect("the semaphore is never closed");
        Ok((self.applied_state(context.deadline, confirmed).await?.machine, permit))
    }
}
