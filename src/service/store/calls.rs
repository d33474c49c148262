//! The path of requests and reads into the store. Each names its caller, and the state machine
//! authorizes it against the state that it is applied to or answered from.

use super::renewals::Renewals;
use crate::service::auth::Authorizer;
use crate::service::level::Gate;
use crate::service::node::Node;
use crate::service::request::{Context, Error, IdempotencyKey, Unavailable};
use paxos_model::mvcc::{self, Mvcc, Request, Returned};
use paxos_model::replica::ballot::Slot;
use paxos_runtime::cluster::leases::Timers;
use paxos_runtime::node::Consistency;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

/// The most reads of many keys that one node runs at a time.
const SCANS_MAX: usize = 4;

/// The operations on keys, leases and sessions.
pub(crate) struct Store {
    pub(super) node: Arc<Node>,
    pub(super) auth: Arc<Authorizer>,
    pub(super) gate: Arc<Gate>,
    /// How long each lease has left, by this node's clock.
    pub(super) lease_timers: Timers,
    pub(super) renewals: Renewals,
    /// Until when readiness waits for the ages of leases. The first probe with a quorum sets it.
    pub(super) ages_awaited_until: OnceLock<Instant>,
    /// One permit for each read of many keys that may still begin.
    scans: Arc<Semaphore>,
    /// The same for each connection that has such reads.
    scanning: Mutex<BTreeMap<Option<SocketAddr>, Weak<Semaphore>>>,
}

impl Store {
    pub(crate) fn new(node: Arc<Node>, auth: Arc<Authorizer>, gate: Arc<Gate>, lease_timers: Timers) -> Store {
        Store {
            node,
            auth,
            gate,
            lease_timers,
            renewals: Renewals::default(),
            ages_awaited_until: OnceLock::new(),
            scans: Arc::new(Semaphore::new(SCANS_MAX)),
            scanning: Mutex::default(),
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
        let request = self.bearable(context, request).await?;
        self.gate.submit(context, request, idempotency_key.as_ref()).await
    }

    /// Runs `read` on a thread that may block, in a state in which every slot below `slot` is
    /// applied. A connection runs one at a time, so it cannot keep the others waiting.
    pub(super) async fn scan<T: Send + 'static>(
        &self,
        context: &Context<'_>,
        slot: Slot,
        read: impl FnOnce(&Mvcc, &mvcc::Caller) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let own = self.scans_of(context.caller.address);
        let permits = async { (own.acquire_owned().await, self.scans.clone().acquire_owned().await) };
        let late = |_| Error::read_failed("other listings took all of its time");
        let permit = timeout_at(context.limit(), permits).await.map_err(late)?;
        let state = self.node.applied_state(context.limit(), slot).await?;
        let caller = context.caller.for_store();
        let scan = spawn_blocking(move || {
            let _permit = permit;
            read(&state.machine, &caller)
        });
        match timeout_at(context.limit(), scan).await {
            Ok(Ok(found)) => Ok(found),
            Ok(Err(error)) if error.is_panic() => Err(Error::Internal("the read has panicked".into())),
            Ok(Err(_)) => Err(Unavailable::Stopping.because("the node is shutting down; try another endpoint")),
            Err(_) => Err(Error::read_failed("the keys were not read in time")),
        }
    }

    fn scans_of(&self, connection: Option<SocketAddr>) -> Arc<Semaphore> {
        let mut all = self.scanning.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, own| own.strong_count() > 0);
        all.get(&connection).and_then(Weak::upgrade).unwrap_or_else(|| {
            let own = Arc::new(Semaphore::new(1));
            all.insert(connection, Arc::downgrade(&own));
            own
        })
    }
}
