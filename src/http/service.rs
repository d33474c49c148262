//! What all handlers share: the node, and how a request is submitted to it.
//!
//! An operation that is submitted to the node ends in one of three ways. The status of the response
//! says which:
//!
//! - 200 or 409: done. 409 means that a write had a version conflict and changed nothing.
//! - 503: not done, and never will be. A read that gets no answer from the node is 503, too.
//! - 504: unknown. The write was done once or not at all.
//!
//! The functions here choose between 503 and 504, and a handler passes their errors on.

use super::access::Guard;
use super::errors::{ErrorCode, HttpError};
use super::ledger::Ledgers;
use super::request::HttpRequest;
use super::response::unexpected;
use super::watches::Watches;
use crate::{Command, Machine, Outcome, Request};
use futures_util::FutureExt;
use metrics_exporter_prometheus::PrometheusHandle;
use paxos_model::kv::Query;
use paxos_model::machine::StateMachine;
use paxos_model::replica::Options;
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::configuration::Configuration;
use paxos_model::replica::executor::Executor;
use paxos_model::replica::message::{Act, Done, OperationId, Uncertainty};
use paxos_model::replica::settings::Settings;
use paxos_runtime::cluster::maintenance::apart;
use paxos_runtime::cluster::removal::is_credible;
use paxos_runtime::cluster::{Member, Members};
use paxos_runtime::node::{ClientAnswer, NodeHandle};
use paxos_runtime::tls::Tls;
use paxos_runtime::transport::pins::Pins;
use paxos_runtime::transport::{AddressBook, PeerVersions, RefusedStores};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::timeout_at;

/// The most backups that one node streams at a time. Each backup holds a copy of the state that
/// shares memory with the live state. So entries that are overwritten meanwhile cannot be freed
/// until the client has read the backup.
pub(super) const BACKUPS_MAX: usize = 2;
/// Listings that one node builds at a time. Each keeps its body in memory while it grows.
const LISTINGS_MAX: usize = 4;
/// How long a handler keeps waiting for the node after a request's deadline, before it sends the
/// client an error. The replica normally answers by the deadline, but its answer can be delayed if
/// the node is waiting for its disk or is short of processor time.
const GRACE: Duration = Duration::from_millis(250);

/// The HTTP interface of one node: what its handlers need.
#[derive(Clone)]
pub struct Service {
    pub(super) node: NodeHandle,
    /// Notified of each request that is queued for the node loop.
    pub(super) queued: Arc<Notify>,
    pub(super) about: Arc<About>,
    /// The members with their addresses.
    pub(super) members: Members,
    pub(super) metrics: PrometheusHandle,
    /// The time that a request may take if it has no `timeout_ms`.
    pub(super) default_timeout_ms: u32,
    /// One permit for each backup that may still begin.
    pub(super) backups: Arc<Semaphore>,
    /// One permit for each listing that may still begin.
    pub(super) listings: Arc<Semaphore>,
    /// The keys that requests wait for.
    pub(super) watches: Arc<Watches>,
    /// What this node knows of writes that have an idempotency key.
    pub(super) ledgers: Arc<Ledgers>,
    /// The stores that this node refuses, and the peers that refuse its own.
    pub(super) refused_stores: Arc<RefusedStores>,
    /// What the peers have said about their versions.
    pub(super) versions: Arc<PeerVersions>,
    /// How this node introduces itself to others.
    pub(super) transport: Option<(Arc<AddressBook>, Arc<Pins>)>,
    /// How connections are encrypted, if they are.
    pub(super) tls: Option<Arc<Tls>>,
    /// Who may do what, as far as this node knows. `None` if users need no rights here.
    pub(super) guard: Option<Arc<Guard>>,
    /// The settings in the configuration file of this node.
    pub(super) file: Arc<Settings>,
    /// True once the node is to stop.
    pub(super) stop: watch::Receiver<bool>,
}

/// The part of `/status` that stays the same while the node runs.
#[derive(Clone, Debug)]
pub struct About {
    /// The node's number.
    pub node: u64,
    /// The name of its cluster.
    pub cluster: String,
    /// The identity of its store.
    pub store: String,
    /// The addresses of all members in the configuration file, this node included. The index is the
    /// member's number.
    pub members: Vec<Member>,
    /// The node's data directory.
    pub data: PathBuf,
    /// When the node started.
    pub started: Instant,
}

impl Service {
    /// Creates the HTTP interface of `node`. `timeout_ms` is the timeout of requests that do not
    /// set their own. Once `stop` is true, requests that wait for a change are answered with an
    /// error.
    pub fn new(
        node: NodeHandle,
        about: About,
        metrics: PrometheusHandle,
        timeout_ms: u32,
        stop: watch::Receiver<bool>,
    ) -> Service {
        let members = Members::new(&about.members, &node);
        Service {
            node,
            queued: Arc::default(),
            about: Arc::new(about),
            members,
            metrics,
            default_timeout_ms: timeout_ms,
            backups: Arc::new(Semaphore::new(BACKUPS_MAX)),
            listings: Arc::new(Semaphore::new(LISTINGS_MAX)),
            watches: Arc::default(),
            ledgers: Arc::default(),
            refused_stores: Arc::default(),
            versions: Arc::default(),
            transport: None,
            tls: None,
            guard: None,
            file: Arc::new(Settings::of_file(&Configuration::of_voters(1), &Options::default())),
            stop,
        }
    }

    /// Lets the node tell which stores are refused.
    pub(crate) fn with_refused_stores(self, refused_stores: Arc<RefusedStores>) -> Service {
        Service { refused_stores, ..self }
    }

    /// Enables reading and changing the cluster-wide settings. `file` holds the settings from this
    /// node's configuration file.
    pub(crate) fn with_settings(self, file: Arc<Settings>, versions: Arc<PeerVersions>) -> Service {
        Service { file, versions, ..self }
    }

    /// Whether this node was removed from the cluster, as far as it or its peers know.
    pub(super) fn is_removed(&self) -> bool {
        self.node.is_removed() || (*self.refused_stores.removed().borrow() && is_credible(&self.node, &self.versions))
    }

    /// Says where the others are, as far as this node knows.
    fn why_removed(&self) -> String {
        let all = self.members.all().into_iter().filter(|(node, _)| *node != self.about.node);
        let others: Vec<String> = all.map(|(_, member)| member.store).filter(|address| !address.is_empty()).collect();
        let why = "this node was removed from the cluster: ask another one";
        if others.is_empty() { why.into() } else { format!("{why}, such as {}", others.join(", ")) }
    }

    /// Lets the node ask whether a member answers at an address.
    pub(crate) fn with_transport(self, book: Arc<AddressBook>, pins: Arc<Pins>) -> Service {
        Service { transport: Some((book, pins)), ..self }
    }

    /// Lets the node encrypt connections of clients.
    pub(crate) fn with_tls(self, tls: Option<Arc<Tls>>) -> Service {
        Service { tls, ..self }
    }

    /// Judges what users may do.
    pub(crate) fn with_rights(self) -> Service {
        Service { guard: Some(Arc::default()), ..self }
    }

    /// Returns the peers that currently refuse this node because its store is not the one that they
    /// expect. Once the cluster is at feature level 1 or higher, the log records each member's
    /// store. A peer whose own store is not recorded there was never started in this cluster, so it
    /// is left out.
    pub(super) fn refused_by(&self) -> Vec<u64> {
        let common = self.node.common();
        let settings = common.borrow().settings.clone();
        let counts = |peer: &u64| {
            let registration = |settings: &Settings| settings.registration((*peer as usize).into()).cloned();
            settings.as_ref().is_none_or(|settings| registration(settings).is_some_and(|of| !of.store.is_empty()))
        };
        let mut refused_by = self.refused_stores.by_peers();
        refused_by.retain(counts);
        refused_by
    }

    /// Submits an operation to the node loop and waits for its one outcome.
    pub(super) async fn submit(&self, request: &HttpRequest, operation: Request) -> Result<Outcome, HttpError> {
        if self.is_removed() {
            return Err(HttpError::new(ErrorCode::Removed, self.why_removed()));
        }
        let no_outcome = match &operation {
            Request::Write { .. } => HttpError::write_unknown,
            Request::Read(_) | Request::LocalRead(_) => HttpError::read_failed,
        };
        let in_session = matches!(operation, Request::Write { session: Some(_), .. });
        let answer = self.node.queue(operation, request.remaining_ms()).map_err(|_| HttpError::overloaded())?;
        self.queued.notify_one();
        match timeout_at(request.deadline + GRACE, answer).await {
            Ok(Ok(ClientAnswer::Outcome(Outcome::Refused(reason)))) => Err(HttpError::refused(reason)),
            // The write was in the session of this node, of which the client knows nothing.
            Ok(Ok(ClientAnswer::Outcome(Outcome::Unknown(Uncertainty::SessionExpired)))) if !in_session => {
                Err(HttpError::write_unknown("the node has lost sight of the write"))
            }
            Ok(Ok(ClientAnswer::Outcome(Outcome::Unknown(reason)))) => Err(HttpError::uncertain(reason)),
            Ok(Ok(ClientAnswer::Outcome(outcome @ (Outcome::Done(_) | Outcome::Answer { .. })))) => Ok(outcome),
            Ok(Ok(ClientAnswer::Full)) => Err(HttpError::new(
                ErrorCode::StoreFull,
                "the store of this node has no room for values, only for deletes; the request was not carried out",
            )),
            Ok(Ok(ClientAnswer::Interrupted) | Err(_)) => Err(no_outcome("the node was interrupted")),
            Err(_) => Err(no_outcome("the node does not answer in time")),
        }
    }

    /// Applies a command through the log, in the client's session if the request has one. Returns
    /// once the command is decided and this node has applied it.
    pub(super) async fn apply(
        &self,
        request: &HttpRequest,
        command: Command,
    ) -> Result<<Machine as StateMachine>::Reply, HttpError> {
        match self.act(request, request.session()?, Act::Apply(command)).await? {
            Done::Applied(reply) => Ok(reply),
            other => Err(unexpected(&other)),
        }
    }

    /// Submits `act` to the log, and returns its result once it is applied. `session` holds the
    /// operation's ID in a client session, and the sequence number below which the client has all
    /// results.
    pub(super) async fn act(
        &self,
        request: &HttpRequest,
        session: Option<(OperationId, u64)>,
        act: Act<Command>,
    ) -> Result<Done<<Machine as StateMachine>::Reply>, HttpError> {
        match self.submit(request, Request::Write { session, act }).await? {
            Outcome::Done(done) => Ok(done),
            other => Err(unexpected(&other)),
        }
    }

    /// Performs an act in a session of its own: see [`apart`].
    pub(super) async fn act_apart(
        &self,
        request: &HttpRequest,
        act: Act<Command>,
    ) -> Result<Done<<Machine as StateMachine>::Reply>, HttpError> {
        apart(&self.node, act, |session, act| self.act(request, session, act).boxed()).await
    }

    /// Reads from the state machine. Returns the answer, and the first slot that was not yet
    /// applied at the time of the read. The read is linearizable unless `local` is set. A local
    /// read may be stale, but never sees an older state than an earlier read at this node did.
    pub(super) async fn read(
        &self,
        request: &HttpRequest,
        query: Query,
        local: bool,
    ) -> Result<(<Machine as StateMachine>::Answer, Slot), HttpError> {
        let read = if local { Request::LocalRead(query) } else { Request::Read(query) };
        match self.submit(request, read).await? {
            Outcome::Answer { answer, applied } => Ok((answer, applied)),
            other => Err(unexpected(&other)),
        }
    }

    /// Confirms with a linearizable read that this node has applied everything that was decided
    /// before the call. Returns the first slot that was not yet applied at the time of the read.
    /// With `local`, it does a local read instead: no quorum is asked, so the node may be behind.
    pub(super) async fn confirm(&self, request: &HttpRequest, local: bool) -> Result<Slot, HttpError> {
        let (_, applied) = self.entry_of_users(request, local).await?;
        Ok(applied)
    }

    /// Returns a copy of the applied state. Fails unless every slot below `slot` is applied in it.
    /// The copy is cheap, since it shares its memory with the node's state.
    pub(super) async fn applied_state(
        &self,
        request: &HttpRequest,
        slot: Slot,
    ) -> Result<Executor<Machine>, HttpError> {
        let late = |_| HttpError::read_failed("the node does not answer in time");
        let executor = timeout_at(request.deadline + GRACE, self.node.applied()).await.map_err(late)?;
        let executor = executor.map_err(|_| HttpError::overloaded())?;
        // The state can be behind `slot`: when the store is full, the replica restarts from its
        // stored state. Refuse the request, because clients may already have seen a newer state.
        if executor.applied < slot {
            let message = "the node has begun anew, since its store is full; ask another";
            return Err(HttpError::new(ErrorCode::NoAnswer, message));
        }
        Ok(executor)
    }
}
