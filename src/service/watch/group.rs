//! Groups of watches that share one client stream. A single task polls them in turn.

use super::dispatcher::advance;
use super::streams::{EventOptions, HistoryHold, PolledEvents, Watcher, WatcherNotifier};
use super::watches::Watches;
use crate::service::request::{Context, Error, WithRevision};
use paxos_consensus::replica::ballot::Slot;
use paxos_runtime::node::Consistency;
use paxos_store::dispatcher::common_progress_revision;
use paxos_store::{KeyRange, Required, Revision, WatchStart};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::task::coop::consume_budget;
use tokio::task::yield_now;

/// [`WatchGroup::poll_all`] stops polling further watches once it has collected this many events.
const EVENTS_PER_GROUP_POLL_MAX: usize = 4096;
/// The maximum number of identical watches that receive the result of a single poll. It is limited
/// because the client's stream reads no further request until the result has been sent to all of
/// these watches.
const WATCHES_PER_SHARED_POLL_MAX: usize = 128;

/// A watch's number, with its next events or the error that ended it.
pub(crate) struct WatchPollResult {
    pub(crate) number: u64,
    pub(crate) events: Result<PolledEvents, Error>,
}

/// The result of one poll that identical watches share.
pub(crate) struct SharedPollResult {
    /// The numbers of the watches that the result is for.
    pub(crate) numbers: Vec<u64>,
    pub(crate) events: Result<PolledEvents, Error>,
}

/// The watches of one client stream. Dropping the group ends them. The API layer limits their
/// number.
pub(crate) struct WatchGroup {
    watches: Watches,
    notifier: Arc<WatcherNotifier>,
    watchers: BTreeMap<u64, Watcher>,
    /// The number of the watch that was polled last. Polling continues with the watch after it, so
    /// that all watches take turns.
    last_polled: u64,
}

impl Watches {
    pub(crate) fn new_watch_group(&self) -> WatchGroup {
        WatchGroup { watches: self.clone(), notifier: Arc::default(), watchers: BTreeMap::new(), last_polled: 0 }
    }

    /// Notes that a client has just asked for a watch.
    pub(crate) fn note_request(&self) -> WatchArrival {
        let revision = self.node.revision_if_caught_up();
        let next = revision.unwrap_or_else(|| self.node.applied_revision()) + 1;
        WatchArrival { revision, _history: self.streams.hold_history(next) }
    }

    /// Waits until this node has applied every write acknowledged so far (a linearizable read
    /// barrier), and returns the slot and revision that were reached. All watches that the client
    /// has requested so far can start from that position.
    pub(crate) async fn read_barrier(&self, context: &Context<'_>) -> Result<ReadBarrierPosition, Error> {
        self.auth.refuse_anonymous_if_removed(context, &self.auth.published_permissions(context).await?)?;
        let mut of_leader = None;
        // A slow barrier suggests that this member lags, so it also asks the leader for its
        // revision. The question is sent as a lease renewal with an empty list of leases, because
        // the leader answers renewals at once, and the answer includes its revision.
        let ask_leader = async {
            self.node.wait_until_reply_is_late().await;
            let renewed = Box::pin(self.store.renew_leases(context, Vec::new(), None)).await;
            of_leader = renewed.ok().map(|renewed| renewed.revision);
            std::future::pending().await
        };
        let state = tokio::select! {
            state = self.node.state_at_consistency(context, Consistency::Linearizable) => state?,
            never = ask_leader => never,
        };
        Ok(ReadBarrierPosition { slot: state.applied, revision: state.machine.revision(), of_leader })
    }
}

/// The slot and the revision at which a read barrier has passed. It deliberately omits the applied
/// state, which would stay in memory for as long as the client's stream is stalled.
#[derive(Clone, Copy)]
pub(crate) struct ReadBarrierPosition {
    slot: Slot,
    revision: Revision,
    of_leader: Option<Revision>,
}

/// What a node knew when a client asked for a watch. Keep it until the watch is created, so that
/// the events since then outlast a compaction.
pub(crate) struct WatchArrival {
    /// `None` if the node had not caught up since its start.
    revision: Option<Revision>,
    _history: HistoryHold,
}

impl WatchGroup {
    /// Adds a watch on `keys` to the group, and returns the watch's number. [`WatchStart`] says
    /// where it begins. If the `requested` revision is compacted, the first poll reports the error.
    pub(crate) async fn add(
        &mut self,
        context: &Context<'_>,
        arrival: Option<WatchArrival>,
        confirmed: ReadBarrierPosition,
        keys: KeyRange,
        requested: Revision,
        options: EventOptions,
    ) -> Result<WithRevision<u64>, Error> {
        let state = self.watches.node.applied_state(context.latest_deadline(), confirmed.slot).await?;
        self.watches.auth.authorize_with_permissions(
            context,
            &Required::Read(keys.clone()),
            &state.machine.permissions(),
        )?;
        self.watches.validate_key_range(&keys)?;
        let at_request = arrival.as_ref().and_then(|arrival| arrival.revision);
        let start =
            WatchStart { requested, at_request, of_leader: confirmed.of_leader, at_barrier: confirmed.revision };
        let cursor = state.machine.watch_from(keys, start);
        let mut watcher = self.watches.begin_watch(context, state, cursor, Some(self.notifier.clone())).await?;
        watcher.set_event_options(options);
        let number = watcher.number;
        self.watchers.insert(number, watcher);
        self.notifier.notify(number);
        Ok(WithRevision { revision: start.created(), repeated: false, value: number })
    }

    /// Ends a watch. Returns the last revision up to which it has delivered all events.
    pub(crate) fn remove(&mut self, number: u64) -> Revision {
        self.watchers.remove(&number).map_or(0, |watcher| watcher.next_revision() - 1)
    }

    /// Returns the next batch of events for watch `number`. The batch may be empty. Returns `None`
    /// if the group has no such watch.
    pub(crate) fn poll(&mut self, number: u64) -> Option<Result<PolledEvents, Error>> {
        Some(self.watchers.get_mut(&number)?.poll())
    }

    /// Waits until any watch has events or an error, and returns that result. Also returns the
    /// numbers of the watches that the result is for, since identical watches share one poll.
    /// Cancel safe: dropping the future loses no events.
    pub(crate) async fn next_events(&mut self) -> SharedPollResult {
        let mut must_yield = false;
        loop {
            if std::mem::take(&mut must_yield) {
                yield_now().await;
            }
            consume_budget().await;
            self.last_polled = self.notifier.next_notified_watcher_after(self.last_polled).await;
            let Some(watcher) = self.watchers.get_mut(&self.last_polled) else { continue };
            let (events, poll) = match watcher.prepare_poll().and_then(|poll| Ok((watcher.execute_poll(&poll)?, poll)))
            {
                Ok(polled) => polled,
                Err(error) => return SharedPollResult { numbers: vec![self.last_polled], events: Err(error) },
            };
            if events.batch.events.is_empty() {
                must_yield = events.is_behind();
                continue;
            }
            let mut numbers = vec![self.last_polled];
            // Do not share a batch that has further pages (`rest`). Those pages are read from an
            // applied state, which the other watches would keep in memory while the client stalls.
            while numbers.len() < WATCHES_PER_SHARED_POLL_MAX
                && events.batch.rest.is_none()
                && let Some(number) = self.notifier.peek_notified_watcher_after(self.last_polled)
                && self
                    .watchers
                    .get_mut(&number)
                    .is_some_and(|watcher| watcher.try_reuse_event_batch(&poll, &events.batch))
            {
                self.last_polled = number;
                numbers.push(number);
            }
            return SharedPollResult { numbers, events: Ok(events) };
        }
    }

    /// Makes everything that this node has applied visible to the next polls. Does nothing if the
    /// node loop does not answer by the deadline.
    pub(crate) async fn catch_up(&self, context: &Context<'_>) {
        if let Ok(state) = self.watches.node.applied_state(context.deadline, 0).await {
            advance(&self.watches.node, &self.watches.streams, &state).await;
        }
    }

    /// Polls all watches against the same state. Returns the non-empty batches and the errors, and
    /// the revision that can be reported as the progress of the whole stream, if there is one.
    pub(crate) fn poll_all(&mut self) -> (Vec<WatchPollResult>, Option<Revision>) {
        let resumed = self.watches.streams.prepare_all_polls(self.watchers.values_mut());
        let mut results = Vec::new();
        let mut events = 0;
        let mut progress = Vec::new();
        for ((number, watcher), poll) in self.watchers.iter_mut().zip(resumed) {
            if events >= EVENTS_PER_GROUP_POLL_MAX {
                self.notifier.notify(*number);
                progress.push(None);
                continue;
            }
            let polled = poll.and_then(|poll| watcher.execute_poll(&poll));
            events += polled.as_ref().map_or(0, |it| it.batch.events.len());
            progress.push(polled.as_ref().ok().and_then(|it| it.batch.progress));
            results.extend(has_events_or_error(&polled).then_some(WatchPollResult { number: *number, events: polled }));
        }
        (results, common_progress_revision(progress))
    }
}

fn has_events_or_error(polled: &Result<PolledEvents, Error>) -> bool {
    !polled.as_ref().is_ok_and(|it| it.batch.events.is_empty())
}
