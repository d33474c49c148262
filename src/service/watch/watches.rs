//! Begins watches of ranges and waits for single keys, and limits the connections that they keep.

use super::dispatcher::dispatch;
use super::expiry;
use super::keys::KeyWatches;
use super::streams::{Notifier, Streams, Watcher};
use crate::service::auth::Authorizer;
use crate::service::level::Gate;
use crate::service::node::{Node, State};
use crate::service::request::{AtRevision, Context, Error, Key, Rejection, Unavailable};
use crate::service::store::{Found, Store};
use paxos_model::mvcc::{self, KeyRange, Range, Read, Required, Revision};
use paxos_runtime::memory::connections::{ConnectionLimit, ConnectionPermits};
use paxos_runtime::node::Consistency;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::task::JoinSet;
use tokio::time::timeout_at;

/// The operations that wait for changes. Clones share the watchers.
#[derive(Clone)]
pub(crate) struct Watches {
    pub(super) node: Arc<Node>,
    pub(super) auth: Arc<Authorizer>,
    gate: Arc<Gate>,
    pub(super) store: Arc<Store>,
    /// The watches of ranges.
    pub(super) streams: Arc<Streams>,
    /// The keys that requests wait for.
    keys: Arc<KeyWatches>,
    expiring: watch::Sender<Revision>,
    connection_limit: ConnectionLimit,
    /// One permit for each request that may keep a connection for any time, in all APIs together.
    connections: Arc<ConnectionPermits>,
}

impl Watches {
    /// No request may keep a connection until [`Watches::limit_connections`] allows it.
    pub(crate) fn new(node: Arc<Node>, auth: Arc<Authorizer>, gate: Arc<Gate>, store: Arc<Store>) -> Watches {
        Watches {
            node,
            auth,
            gate,
            store,
            streams: Arc::default(),
            keys: Arc::default(),
            expiring: watch::Sender::default(),
            connection_limit: ConnectionLimit::fixed(0),
            connections: Arc::new(ConnectionPermits::default()),
        }
    }

    /// Lets requests keep 3/4 of the `limit`, counted over this value and its later clones.
    pub(crate) fn limit_connections(&mut self, limit: ConnectionLimit) {
        self.connection_limit = limit;
        self.connections = Arc::new(ConnectionPermits::default());
    }

    /// Starts the tasks that wake the watchers. Each kind has a task of its own, since comparing
    /// two states is slow after a snapshot is installed.
    pub(crate) fn spawn_into(&self, tasks: &mut JoinSet<()>) {
        tasks.spawn(self.keys.clone().run(self.node.clone()));
        tasks.spawn(dispatch(self.node.clone(), self.streams.clone()));
        tasks.spawn(expiry::announce(self.node.clone(), self.expiring.clone()));
    }

    /// The number of watches of ranges.
    pub(crate) fn count(&self) -> usize {
        self.streams.count()
    }

    /// How often a watch that asks for it is told its progress.
    pub(crate) fn progress_interval(&self) -> Duration {
        self.node.deployment.progress_interval
    }

    /// Tells of each revision up to which the history may soon be compacted without a request.
    pub(crate) fn expiring(&self) -> watch::Receiver<Revision> {
        self.expiring.subscribe()
    }

    /// The record of a key once its version is greater than `above`, or else at the deadline.
    pub(crate) async fn wait_for_change(
        &self,
        context: &Context<'_>,
        key: &Key,
        above: u64,
        consistency: Consistency,
    ) -> Result<Found, Error> {
        let required = Required::Read(key.range());
        self.gate.authorize(context, &required, consistency).await?;
        // The watch begins before the first read, so that no change is missed in between.
        let mut watch = self.keys.watch(key.bytes());
        let mut found = self.store.find(context, key, consistency).await?;
        let mut stop = self.node.stop.clone();
        while found.record.ver <= above {
            let changed = tokio::select! {
                changed = timeout_at(context.deadline, watch.changed_since(found.applied)) => changed,
                _ = stop.wait_for(|stop| *stop) => return Err(Unavailable::Stopping.because("the node is shutting down; try another endpoint")),
            };
            let Ok(change) = changed else { break };
            self.auth.authorize_against(context, &required, &change.permissions)?;
            found = change.found;
        }
        // An unchanged key is information, too, and the caller may have been removed meanwhile.
        self.gate.authorize(context, &required, Consistency::Local).await?;
        Ok(found)
    }

    /// Begins to watch `keys` from revision `start` on; with 0, after the present revision.
    pub(crate) async fn watch(
        &self,
        context: &Context<'_>,
        keys: KeyRange,
        start: Revision,
    ) -> Result<AtRevision<Watcher>, Error> {
        self.gate
            .admit_to(context, Consistency::Linearizable, || Read::Range(Range::of(keys.clone())).required())
            .await?;
        self.validate(&keys)?;
        let state = self.node.confirmed_state(context, Consistency::Linearizable).await?;
        self.begin_watch(context, state, (keys, start), None)
    }

    pub(super) fn validate(&self, keys: &KeyRange) -> Result<(), Error> {
        Read::Range(Range::of(keys.clone())).validate_within(self.node.request_limits())?;
        if !keys.contains(&keys.key) {
            return Err(Rejection::InvalidKey.because("the range is empty: its end must be above its first key"));
        }
        Ok(())
    }

    /// Begins a watch in a `state` that a read barrier has confirmed. A group shares a notifier.
    pub(super) fn begin_watch(
        &self,
        context: &Context<'_>,
        state: State,
        (keys, start): (KeyRange, Revision),
        of_group: Option<Arc<Notifier>>,
    ) -> Result<AtRevision<Watcher>, Error> {
        let revision = state.machine.revision();
        let cursor = state.machine.watch(keys, start);
        // A watch that would end at its first poll is refused.
        match state.machine.poll_page(&context.caller.for_store(), &cursor, (0, 0)) {
            Err(mvcc::Error::Compacted(_)) if of_group.is_some() => {}
            polled => drop(polled?),
        }
        let connection = of_group.is_none().then(|| self.keep_connection()).transpose()?;
        let source = (self.streams.clone(), self.node.stop.clone());
        let caller = context.caller.clone();
        let watcher = Watcher::new(source, (state, cursor), caller, of_group.unwrap_or_default(), connection);
        Ok(AtRevision { revision, repeated: false, value: watcher })
    }

    /// Lets a request keep its connection for any time, unless too few would be left for others.
    pub(crate) fn keep_connection(&self) -> Result<OwnedSemaphorePermit, Error> {
        let all = self.connection_limit.current();
        let most = all - all / 4;
        let why =
            || format!("the node has {most} watches, as many as it takes: ask another one, or raise connections_max");
        self.connections.free_under(most).try_acquire_owned().map_err(|_| Unavailable::Busy.because(why()))
    }
}
