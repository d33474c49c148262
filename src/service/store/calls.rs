//! The [`Store`] component, and the common paths by which its writes and large reads reach the
//! state machine. Each request carries its caller, so the state machine authorizes it against the
//! same state that executes it.

use super::renewals::RenewalBatcher;
use crate::service::auth::Authorizer;
use crate::service::migration::OldIdempotencyKeys;
use crate::service::node::Node;
use crate::service::request::{Context, Error, IdempotencyKey, UnavailableReason};
use crate::service::upkeep::leases::Timers;
use parking_lot::Mutex;
use paxos_consensus::replica::ballot::Slot;
use paxos_runtime::host;
use paxos_runtime::node::Consistency;
use paxos_store::{Mvcc, Request, Returned};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

/// The maximum number of scans (reads of many keys) that one node runs concurrently.
const CONCURRENT_SCANS_MAX: usize = 4;

/// The part of the service that executes clients' operations on keys, leases and sessions.
pub(crate) struct Store {
    pub(super) node: Arc<Node>,
    pub(super) auth: Arc<Authorizer>,
    pub(super) old_idempotency_keys: OldIdempotencyKeys,
    /// How long each lease has left, by this node's clock.
    pub(super) lease_timers: Timers,
    pub(super) renewals: RenewalBatcher,
    /// After a restart, the readiness probe waits for this node to learn from its peers how old the
    /// leases are. This is the time at which the probe stops waiting. It is set by the first probe
    /// that reaches a quorum.
    pub(super) lease_ages_deadline: OnceLock<Instant>,
    /// Limits the node to `CONCURRENT_SCANS_MAX` concurrent scans.
    scans: Arc<Semaphore>,
    /// One semaphore per client connection, which limits the connection to one scan at a time. A
    /// semaphore lives only while its connection has running or waiting scans.
    scans_by_connection: Mutex<BTreeMap<Option<SocketAddr>, Weak<Semaphore>>>,
}

impl Store {
    pub(crate) fn new(node: Arc<Node>, auth: Arc<Authorizer>, lease_timers: Timers) -> Store {
        Store {
            old_idempotency_keys: OldIdempotencyKeys::new(node.clone(), auth.clone()),
            node,
            auth,
            lease_timers,
            renewals: RenewalBatcher::default(),
            lease_ages_deadline: OnceLock::new(),
            scans: Arc::new(Semaphore::new(CONCURRENT_SCANS_MAX)),
            scans_by_connection: Mutex::default(),
        }
    }

    /// Authorizes `request` and executes it through the log.
    ///
    /// The request is executed at most once per session sequence number or idempotency key: a
    /// client that reuses a sequence number gets the cached reply to the first request with that
    /// number.
    ///
    /// A failure is returned as `Err`, so the `result` in the reply is always `Ok`.
    pub(crate) async fn execute_request(
        &self,
        context: &Context<'_>,
        request: Request,
        idempotency_key: Option<IdempotencyKey<'_>>,
    ) -> Result<Arc<Returned>, Error> {
        self.auth.check_permissions_early(context, Consistency::Linearizable, || request.required()).await?;
        self.auth.check_lease_permissions_early(context, &request).await?;
        let request = self.check_memory_needs(context, request).await?;
        self.submit(context, request, idempotency_key.as_ref()).await
    }

    /// Runs `read` on a blocking thread, against a state in which every slot below `slot` is
    /// applied. A connection runs only one scan at a time, so it cannot starve other connections.
    pub(super) async fn run_blocking_scan<T: Send + 'static>(
        &self,
        context: &Context<'_>,
        slot: Slot,
        read: impl FnOnce(&Mvcc, &paxos_store::Caller) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let semaphore = self.connection_scan_semaphore(context.caller.address);
        let permits = async { (semaphore.acquire_owned().await, self.scans.clone().acquire_owned().await) };
        let timed_out = |_| Error::read_failed("this read timed out waiting for other large reads to finish");
        let permit = timeout_at(context.latest_deadline(), permits).await.map_err(timed_out)?;
        let state = self.node.applied_state(context.latest_deadline(), slot).await?;
        let caller = context.caller.to_store_caller();
        let scan = host::spawn_blocking(move || {
            let _permit = permit;
            read(&state.machine, &caller)
        });
        match timeout_at(context.latest_deadline(), scan).await {
            Ok(Ok(found)) => Ok(found),
            Ok(Err(error)) if error.is_panic() => {
                Err(Error::Internal("the thread that was reading the keys has panicked".into()))
            }
            Ok(Err(_)) => {
                Err(UnavailableReason::Stopping.into_error("the node is shutting down; try another endpoint"))
            }
            Err(_) => Err(Error::read_failed("timed out while reading the keys")),
        }
    }

    /// Returns the semaphore that serializes the scans of `connection`.
    fn connection_scan_semaphore(&self, connection: Option<SocketAddr>) -> Arc<Semaphore> {
        let mut all = self.scans_by_connection.lock();
        all.retain(|_, semaphore| semaphore.strong_count() > 0);
        all.get(&connection).and_then(Weak::upgrade).unwrap_or_else(|| {
            let semaphore = Arc::new(Semaphore::new(1));
            all.insert(connection, Arc::downgrade(&semaphore));
            semaphore
        })
    }
}
