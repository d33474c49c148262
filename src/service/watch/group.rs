//! Watches that share one client's stream, and are polled in turn by one task.

use super::streams::{Events, Notifier, Watcher};
use super::watches::Watches;
use crate::service::request::{AtRevision, Context, Error};
use paxos_model::mvcc::dispatcher::stream_progress;
use paxos_model::mvcc::{KeyRange, Required, Revision};
use paxos_model::replica::ballot::Slot;
use paxos_runtime::node::Consistency;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::task::coop::consume_budget;

/// [`WatchGroup::poll_all`] stops after this many events.
const EVENTS_MAX: usize = 4096;
/// At most so many watches share a poll, since their stream reads no request until all have it.
const SHARERS_MAX: usize = 128;

/// The number of a watch, and its next events or why it is over.
pub(crate) type Polled = (u64, Result<Events, Error>);

/// Its watches end when it is dropped. The API limits their number.
pub(crate) struct WatchGroup {
    watches: Watches,
    notifier: Arc<Notifier>,
    watchers: BTreeMap<u64, Watcher>,
    /// The watch that was polled last.
    last_polled: u64,
}

impl Watches {
    pub(crate) fn group(&self) -> WatchGroup {
        WatchGroup { watches: self.clone(), notifier: Arc::default(), watchers: BTreeMap::new(), last_polled: 0 }
    }

    /// Passes a read barrier for all watches that the caller has asked for so far.
    pub(crate) async fn confirm(&self, context: &Context<'_>) -> Result<Confirmed, Error> {
        self.auth.refuse_stranger_if_removed(context, &self.auth.published_permissions(context).await?)?;
        let mut revision = Revision::MAX;
        // A member that is behind passes the barrier with much later writes, which the watch would
        // miss. The leader answers a renewal at once, and with its revision.
        let asking = async {
            self.node.until_late().await;
            let renewed = Box::pin(self.store.renew_leases(context, Vec::new(), None)).await;
            revision = renewed.map_or(revision, |renewed| renewed.revision);
            std::future::pending().await
        };
        let state = tokio::select! {
            state = self.node.confirmed_state(context, Consistency::Linearizable) => state?,
            never = asking => never,
        };
        Ok(Confirmed { slot: state.applied, revision: revision.min(state.machine.revision()) })
    }
}

/// Where a read barrier has passed. It keeps no state, since its stream may be stalled.
#[derive(Clone, Copy)]
pub(crate) struct Confirmed {
    slot: Slot,
    revision: Revision,
}

impl WatchGroup {
    /// Like [`Watches::watch`] at the moment of `confirmed`, and returns the number of the watch.
    /// If `start` is compacted, its first poll says so.
    pub(crate) async fn add(
        &mut self,
        context: &Context<'_>,
        confirmed: Confirmed,
        (keys, start): (KeyRange, Revision),
        wants_previous: bool,
    ) -> Result<AtRevision<u64>, Error> {
        let state = self.watches.node.applied_state(context.limit(), confirmed.slot).await?;
        self.watches.auth.authorize_against(context, &Required::Read(keys.clone()), &state.machine.permissions())?;
        self.watches.validate(&keys)?;
        let revision = confirmed.revision;
        let start = if start > 0 { start } else { revision + 1 };
        let AtRevision { repeated, value: mut watcher, .. } =
            self.watches.begin_watch(context, state, (keys, start), Some(self.notifier.clone()))?;
        watcher.set_wants_previous(wants_previous);
        let number = watcher.number;
        self.watchers.insert(number, watcher);
        self.notifier.notify(number);
        Ok(AtRevision { revision, repeated, value: number })
    }

    /// Ends a watch. Returns the revision up to which it has come.
    pub(crate) fn remove(&mut self, number: u64) -> Revision {
        self.watchers.remove(&number).map_or(0, |watcher| watcher.next_revision() - 1)
    }

    /// The next batch of a watch, with or without events.
    pub(crate) fn poll(&mut self, number: u64) -> Option<Result<Events, Error>> {
        Some(self.watchers.get_mut(&number)?.poll())
    }

    /// The next events or the error of any watch, and the numbers of all watches that get them.
    /// Nothing is lost if the future is dropped.
    pub(crate) async fn next(&mut self) -> (Vec<u64>, Result<Events, Error>) {
        loop {
            consume_budget().await;
            self.last_polled = self.notifier.next_after(self.last_polled).await;
            let Some(watcher) = self.watchers.get_mut(&self.last_polled) else { continue };
            let (events, poll) = match watcher.resume().and_then(|poll| Ok((watcher.run(&poll)?, poll))) {
                Ok((events, _)) if events.batch.events.is_empty() => continue,
                Ok(polled) => polled,
                Err(error) => return (vec![self.last_polled], Err(error)),
            };
            let mut numbers = vec![self.last_polled];
            // Sharers would pin the state of a very large revision while their client stalls.
            while numbers.len() < SHARERS_MAX
                && events.batch.rest.is_none()
                && let Some(number) = self.notifier.notified_after(self.last_polled)
                && self.watchers.get_mut(&number).is_some_and(|watcher| watcher.share(&poll, &events.batch))
            {
                self.last_polled = number;
                numbers.push(number);
            }
            return (numbers, Ok(events));
        }
    }

    /// Lets the next polls see all that this node has applied, if it says so in time.
    pub(crate) async fn catch_up(&self, context: &Context<'_>) {
        if let Ok(state) = self.watches.node.applied_state(context.deadline, 0).await {
            self.watches.streams.advance(state);
        }
    }

    /// Polls all watches in one state, and returns the batches with events and the errors. Also
    /// returns the progress of the stream, if it has any.
    pub(crate) fn poll_all(&mut self) -> (Vec<Polled>, Option<Revision>) {
        let resumed = self.watches.streams.resume_all(self.watchers.values_mut());
        let mut news = Vec::new();
        let mut events = 0;
        let mut progress = Vec::new();
        for ((number, watcher), poll) in self.watchers.iter_mut().zip(resumed) {
            if events >= EVENTS_MAX {
                self.notifier.notify(*number);
                progress.push(None);
                continue;
            }
            let polled = poll.and_then(|poll| watcher.run(&poll));
            events += polled.as_ref().map_or(0, |it| it.batch.events.len());
            progress.push(polled.as_ref().ok().and_then(|it| it.batch.progress));
            news.extend(has_news(&polled).then_some((*number, polled)));
        }
        (news, stream_progress(progress))
    }
}

fn has_news(polled: &Result<Events, Error>) -> bool {
    !polled.as_ref().is_ok_and(|it| it.batch.events.is_empty())
}
