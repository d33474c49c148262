//! The path of requests and reads into the store. Each names its caller, and the state machine
//! authorizes it against the state that it is applied to or answered from.

use crate::service::auth::Authorizer;
use crate::service::level::{Gate, result_of_read};
use crate::service::node::{Node, State};
use crate::service::request::{Context, Error, IdempotencyKey, Unavailable};
use paxos_model::mvcc::{self, Mvcc, Read, Request, Returned};
use paxos_runtime::cluster::leases::Timers;
use paxos_runtime::node::Consistency;
use std::sync::{Arc, OnceLock};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

/// The most reads of many keys that one node runs at a time. Each keeps its result in memory.
const SCANS_MAX: usize = 4;

/// The operations on keys, leases and sessions.
pub(crate) struct Store {
    pub(super) node: Arc<Node>,
    pub(super) auth: Arc<Authorizer>,
    pub(super) gate: Arc<Gate>,
    /// How long each lease has left, by this node's clock.
    pub(super) lease_timers: Timers,
    /// When a probe of readiness first found a quorum.
    pub(super) first_probed: OnceLock<Instant>,
    /// One permit for each read of many keys that may still begin.
    scans: Arc<Semaphore>,
}

impl Store {
    pub(crate) fn new(node: Arc<Node>, auth: Arc<Authorizer>, gate: Arc<Gate>, lease_timers: Timers) -> Store {
        Store {
            node,
            auth,
            gate,
            lease_timers,
            first_probed: OnceLock::new(),
            scans: Arc::new(Semaphore::new(SCANS_MAX)),
        }
    }

    /// Does `request` through the log, once for its session or its idempotency key. The result of
    /// the reply is no error. In a session, it may be that of another request with the same number.
    pub(crate) async fn call(
        &self,
        context: &Context<'_>,
        request: Request,
        idempotency_key: Option<IdempotencyKey<'_>>,
    ) -> Result<Arc<Returned>, Error> {
        self.gate.admit_to(context, Consistency::Linearizable, || request.required()).await?;
        self.gate.submit(context, request, idempotency_key.as_ref()).await
    }

    /// Answers `read`. The result of the answer is no error.
    pub(crate) async fn ask(
        &self,
        context: &Context<'_>,
        read: Read,
        consistency: Consistency,
    ) -> Result<Arc<Returned>, Error> {
        self.gate.admit_to(context, consistency, || read.required()).await?;
        let is_quick = match &read {
            Read::Get(_) | Read::Lease { keys: false, .. } => true,
            // A read at an old revision visits all later records of the key.
            Read::Range(range) => range.keys.is_one() && range.revision <= 0,
            _ => false,
        };
        if is_quick {
            return Ok(self.gate.query(context, read, consistency).await?.0);
        }
        self.gate.require_revisions(context).await?;
        let returned =
            Box::pin(self.scan(context, consistency, move |store, caller| store.read(caller, &read))).await?;
        result_of_read(Arc::new(returned))
    }

    /// Runs `read` in a state that is as new as `consistency` demands, on a thread that may block.
    pub(super) async fn scan<T: Send + 'static>(
        &self,
        context: &Context<'_>,
        consistency: Consistency,
        read: impl FnOnce(&Mvcc, &mvcc::Caller) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let (state, permit) = self.state_to_scan(context, consistency).await?;
        let caller = context.caller.for_store();
        let scan = spawn_blocking(move || {
            let _permit = permit;
            read(&state.machine, &caller)
        });
        match timeout_at(context.deadline, scan).await {
            Ok(Ok(found)) => Ok(found),
            Ok(Err(error)) if error.is_panic() => Err(Error::Internal("the read has panicked".into())),
            Ok(Err(_)) => Err(Unavailable::Stopping.because("the node stops; ask another")),
            Err(_) => Err(Error::read_failed("the keys were not read in time")),
        }
    }

    /// A state that is as new as `consistency` demands, and the permit to read many keys in it. In
    /// the node loop, such a read would delay heartbeats.
    pub(super) async fn state_to_scan(
        &self,
        context: &Context<'_>,
        consistency: Consistency,
    ) -> Result<(State, OwnedSemaphorePermit), Error> {
        let confirmed = self.node.barrier(context.deadline, consistency).await?;
        // The permit is taken only now, so that no read holds one while it waits for a quorum.
        let late = |_| Error::read_failed("other listings took all of its time");
        let permit = timeout_at(context.deadline, self.scans.clone().acquire_owned()).await.map_err(late)?;
        let permit = permit.expect("the semaphore is never closed");
        Ok((self.node.applied_state(context.deadline, confirmed).await?, permit))
    }
}
