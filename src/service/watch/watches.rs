//! Starts watches on key ranges and long polls on single keys, and limits the number of connections
//! that they hold open.

use super::dispatcher::{advance, dispatch_states_to_watchers};
use super::expiry;
use super::keys::KeyWatches;
use super::streams::{RangeWatchers, Watcher, WatcherNotifier};
use crate::service::auth::Authorizer;
use crate::service::node::{AppliedState, Node};
use crate::service::request::{Context, Error, Key, RejectionReason, UnavailableReason, WithRevision};
use crate::service::store::{KeyReadResult, Store};
use paxos_runtime::host;
use paxos_runtime::memory::connections::{ConnectionLimit, ConnectionPermits};
use paxos_runtime::node::Consistency;
use paxos_runtime::node::shared_limits::LimitUse;
use paxos_store::{Cursor, KeyRange, Range, Read, Required, Revision};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::task::JoinSet;
use tokio::time::timeout_at;

/// The operations that wait for changes: watches of key ranges, and long polls on single keys. All
/// clones share the same watchers.
#[derive(Clone)]
pub(crate) struct Watches {
    pub(super) node: Arc<Node>,
    pub(super) auth: Arc<Authorizer>,
    pub(super) store: Arc<Store>,
    /// The registry of open watches on key ranges.
    pub(super) streams: Arc<RangeWatchers>,
    /// The registry of long polls: requests that wait for a single key to change.
    keys: Arc<KeyWatches>,
    /// Publishes the highest revision that automatic compaction may soon remove from the history.
    expiring: watch::Sender<Revision>,
    connection_limit: ConnectionLimit,
    /// Permits for requests that hold a connection open indefinitely. All APIs share them.
    connections: Arc<ConnectionPermits>,
}

impl Watches {
    /// Creates the registry of watches and long polls. It refuses all of them until
    /// [`Watches::limit_long_lived_requests`] gives it a connection limit.
    pub(crate) fn new(node: Arc<Node>, auth: Arc<Authorizer>, store: Arc<Store>) -> Watches {
        Watches {
            node,
            auth,
            store,
            streams: Arc::default(),
            keys: Arc::default(),
            expiring: watch::Sender::default(),
            connection_limit: ConnectionLimit::fixed(0),
            connections: Arc::new(ConnectionPermits::default()),
        }
    }

    /// Allows long-lived requests, such as watches, to use 3/4 of the connection `limit`. The limit
    /// applies jointly to `self` and to the clones that are made after this call.
    pub(crate) fn limit_long_lived_requests(&mut self, limit: ConnectionLimit) {
        self.connection_limit = limit;
        self.connections = Arc::new(ConnectionPermits::default());
    }

    /// Adds the background tasks for watches to `tasks`. Long polls on keys and watches of ranges
    /// have separate tasks, so that they do not delay each other: comparing two states is slow
    /// after a snapshot is installed.
    pub(crate) fn spawn_background_tasks(&self, tasks: &mut JoinSet<()>) {
        host::spawn_in(tasks, self.keys.clone().run(self.node.clone()));
        host::spawn_in(tasks, dispatch_states_to_watchers(self.node.clone(), self.streams.clone()));
        host::spawn_in(tasks, self.streams.index.clone().free_when_idle());
        host::spawn_in(tasks, expiry::publish_expiring_revision(self.node.clone(), self.expiring.clone()));
    }

    /// Returns the number of open range watches.
    pub(crate) fn range_watch_count(&self) -> usize {
        self.streams.count()
    }

    /// Returns the interval between progress notifications, for watches that request them.
    pub(crate) fn progress_interval(&self) -> Duration {
        self.node.deployment.progress_interval
    }

    /// Returns a receiver for the highest revision that automatic compaction may soon remove from
    /// the history.
    pub(crate) fn subscribe_to_expiring_revision(&self) -> watch::Receiver<Revision> {
        self.expiring.subscribe()
    }

    /// Waits until the version of `key` is greater than `above`, and returns its record. At the
    /// deadline, returns the latest record regardless of its version.
    pub(crate) async fn wait_for_change(
        &self,
        context: &Context<'_>,
        key: &Key,
        above: u64,
        consistency: Consistency,
    ) -> Result<KeyReadResult, Error> {
        let required = Required::Read(key.to_single_key_range());
        self.auth.authorize(context, &required, consistency).await?;
        // The watch begins before the first read, so that no change is missed in between.
        let mut watch = self.keys.watch(key.bytes());
        let mut found = self.store.get_preauthorized(context, key, consistency).await?;
        let mut stop = self.node.stop.clone();
        while found.record.ver <= above {
            let changed = tokio::select! {
                changed = timeout_at(context.deadline, watch.wait_for_change_after_slot(found.applied)) => changed,
                _ = stop.wait_for(|stop| *stop) => return Err(UnavailableReason::Stopping.into_error("the node is shutting down; try another endpoint")),
            };
            let Ok(change) = changed else { break };
            self.auth.authorize_with_permissions(context, &required, &change.permissions)?;
            found = change.found;
        }
        // Authorize again: even an unchanged record reveals information, and the user may have been
        // removed during the wait.
        self.auth.authorize(context, &required, Consistency::Local).await?;
        Ok(found)
    }

    /// Starts a watch on `keys` at revision `start`. If `start` is 0, the watch begins after the
    /// current revision.
    pub(crate) async fn watch(
        &self,
        context: &Context<'_>,
        keys: KeyRange,
        start: Revision,
    ) -> Result<WithRevision<Watcher>, Error> {
        self.auth
            .check_permissions_early(context, Consistency::Linearizable, || {
                Read::Range(Range::of(keys.clone())).required()
            })
            .await?;
        self.validate_key_range(&keys)?;
        let _arrival = self.note_request();
        let state = self.node.state_at_consistency(context, Consistency::Linearizable).await?;
        let revision = state.machine.revision();
        let cursor = state.machine.watch(keys, start);
        Ok(WithRevision { revision, repeated: false, value: self.begin_watch(context, state, cursor, None).await? })
    }

    /// Rejects a range that is empty or exceeds the request limits.
    pub(super) fn validate_key_range(&self, keys: &KeyRange) -> Result<(), Error> {
        Read::Range(Range::of(keys.clone())).validate_with_limits(Some(self.node.request_limits()))?;
        if !keys.contains(&keys.key) {
            return Err(RejectionReason::InvalidKey
                .into_error("the range is empty: the end of the watched key range must sort after its first key"));
        }
        Ok(())
    }

    /// Starts a watch in `state`, which must have been read after a linearizable read barrier. Pass
    /// `group_notifier` if the watch belongs to a `WatchGroup`, whose watches share one connection.
    /// Such a watch does not count towards the connection limit by itself.
    pub(super) async fn begin_watch(
        &self,
        context: &Context<'_>,
        state: AppliedState,
        cursor: Cursor,
        group_notifier: Option<Arc<WatcherNotifier>>,
    ) -> Result<Watcher, Error> {
        // Poll once without fetching events, to refuse a watch that would fail at once. For a watch
        // in a group, a compacted start revision is not an error here: the watch's first real poll
        // reports it.
        match state.machine.poll_with_event_limit(&context.caller.to_store_caller(), &cursor, 0, 0) {
            Err(paxos_store::Error::Compacted(_)) if group_notifier.is_some() => {}
            polled => drop(polled?),
        }
        let connection = group_notifier.is_none().then(|| self.acquire_connection_permit()).transpose()?;
        advance(&self.node, &self.streams, &state).await;
        let streams = self.streams.clone();
        let stop = self.node.stop.clone();
        let caller = context.caller.clone();
        let notifier = group_notifier.unwrap_or_default();
        Ok(Watcher::new(streams, stop, state, cursor, caller, notifier, connection))
    }

    fn long_lived_requests_max(&self) -> usize {
        let connections_max = self.connection_limit.current();
        connections_max - connections_max / 4
    }

    /// Returns the number of requests that hold a connection open indefinitely, and its limit.
    pub(crate) fn long_lived_request_use(&self) -> LimitUse {
        LimitUse::of_count(self.connections.in_use(), self.long_lived_requests_max())
    }

    /// Acquires a permit to hold a connection open indefinitely. Fails if too few connections would
    /// remain for other requests.
    pub(crate) fn acquire_connection_permit(&self) -> Result<OwnedSemaphorePermit, Error> {
        let watches_max = self.long_lived_requests_max();
        let why = || {
            format!(
                "the node has {watches_max} watches, which is its limit: try another node, or raise connections_max"
            )
        };
        self.connections
            .resize_and_get_semaphore(watches_max)
            .try_acquire_owned()
            .map_err(|_| UnavailableReason::Busy.into_error(why()))
    }
}
