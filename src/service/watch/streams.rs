//! Watches: streams of the changes of a range of keys.
//!
//! A [`Watcher`] has a cursor, and polls the newest state whenever its client is ready for more
//! events. A single dispatcher keeps that state up to date, and wakes the watchers whose keys have
//! changed. The model decides which events a watcher gets ([`Poll`]) and which watchers a change
//! wakes ([`Dispatcher`]).
//!
//! # Invariants
//!
//! - No state that is older than the linearizable read that started a watch authorizes it.
//! - Every batch, even an empty one, comes from a poll, and every poll authorizes the caller.
//! - Between batches, a watcher holds neither a state nor events, and blocks no other task.

use super::index::SharedHistoryIndex;
use crate::service::node::AppliedState;
use crate::service::request::{Caller, Error, UnavailableReason};
use crate::service::store::{KEYS_PER_PAGE, MemoryHeldByResponse, PageIterator};
use parking_lot::{Mutex, MutexGuard};
use paxos_store::dispatcher::{Dispatcher, Poll};
use paxos_store::{Batch, Cursor, Event, Revision};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::{Notify, OwnedSemaphorePermit, watch};
use tokio::task::coop::consume_budget;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until};

/// The target size of a batch of events. A batch that has reached this size ends after the last
/// event of the current revision.
const EVENT_BATCH_TARGET_BYTES: usize = 32 << 10;

/// Which events a watch delivers, and what they contain.
#[derive(Clone, Copy)]
pub(crate) struct EventOptions {
    pub(crate) puts: bool,
    pub(crate) deletions: bool,
    /// Whether each event includes the previous record of its key, which takes extra time to look
    /// up.
    pub(crate) previous_records: bool,
}

impl Default for EventOptions {
    fn default() -> EventOptions {
        EventOptions { puts: true, deletions: true, previous_records: false }
    }
}

/// The events that one poll of a watch returns. The events of a very large revision stay in the
/// store, and are read page by page.
#[derive(Clone)]
pub(crate) struct PolledEvents {
    /// The result of the poll. If the events are too many to hold in memory, it contains only their
    /// first page.
    pub(crate) batch: Batch,
    /// The store's revision at the time of the poll.
    pub(crate) revision: Revision,
    /// The state from which the remaining pages ([`Batch::rest`]) are read, if there are any.
    state: Option<AppliedState>,
}

impl PageIterator for PolledEvents {
    type Item = Event;

    fn next_page(&mut self) -> Option<Vec<Event>> {
        if self.batch.events.is_empty() {
            self.batch.rest?;
            self.state.as_ref()?.machine.next_events_page(&mut self.batch, KEYS_PER_PAGE);
        }
        Some(std::mem::take(&mut self.batch.events))
    }

    fn pinned_resource(&self) -> MemoryHeldByResponse {
        if self.state.is_some() { MemoryHeldByResponse::State } else { MemoryHeldByResponse::Nothing }
    }
}

impl PolledEvents {
    /// Whether the watch is still catching up. Such a poll has used its whole budget even if it
    /// found no event, so other tasks should run before the next one.
    pub(super) fn is_behind(&self) -> bool {
        self.batch.cursor.next <= self.revision
    }

    /// Replaces the events that have not been read yet with the complete list `all`. No more pages
    /// need to be read from the store, so this also releases the store state that was kept for that
    /// purpose.
    pub(crate) fn replace_unread_events(&mut self, all: Vec<Event>) {
        self.batch.events = all;
        self.batch.rest = None;
        self.state = None;
    }

    /// Removes and returns the events of all revisions except the last. Returns `None` if there are
    /// no such events.
    pub(crate) fn split_off_earlier_revisions(&mut self) -> Option<PolledEvents> {
        let Batch { events, rest, .. } = &mut self.batch;
        let last = rest.map_or(events.last()?.record.mod_revision, |rest| rest.revision);
        let count = Some(events.partition_point(|it| it.record.mod_revision < last)).filter(|count| *count > 0)?;
        let mut earlier = self.clone();
        earlier.replace_unread_events(self.batch.events.drain(..count).collect());
        earlier.batch.cursor.next = last;
        earlier.batch.progress = None;
        Some(earlier)
    }
}

/// The watchers of a node.
#[derive(Default)]
pub(super) struct RangeWatchers {
    registry: Mutex<WatcherRegistry>,
    /// Publishes whether at least one watcher is registered on this node, or about to be.
    pub(super) has_watchers: watch::Sender<bool>,
    /// Notified while the dispatcher keeps states from before a compaction.
    pub(super) keeps_earlier_states: Notify,
    /// Held while skipped states are rebuilt, so that only one task does it.
    pub(super) rebuilding: tokio::sync::Mutex<()>,
    pub(super) index: Arc<SharedHistoryIndex>,
}

#[derive(Default)]
struct WatcherRegistry {
    /// Decides which watchers to wake. It keeps the newest applied state, but only while there are
    /// watchers.
    dispatcher: Dispatcher,
    watchers: BTreeMap<u64, WatcherEntry>,
    /// The numbers of the watchers that do not belong to a `WatchGroup`, and so have a connection
    /// of their own.
    ungrouped: BTreeSet<u64>,
    /// The number of [`HistoryHold`]s.
    holds: usize,
    last_number: u64,
}

/// Keeps the events from one revision on for a watch that is not created yet, as if it was.
pub(super) struct HistoryHold {
    streams: Arc<RangeWatchers>,
    number: u64,
}

impl Drop for HistoryHold {
    fn drop(&mut self) {
        self.streams.unregister(self.number, |registry| registry.holds -= 1);
    }
}

/// Wakes the task that serves one or more watchers, and records which of those watchers must poll
/// for new events.
#[derive(Default)]
pub(super) struct WatcherNotifier {
    notified: Mutex<BTreeSet<u64>>,
    task: Notify,
}

impl WatcherNotifier {
    pub(super) fn notify(&self, number: u64) {
        self.notified.lock().insert(number);
        self.task.notify_one();
    }

    /// Returns the lowest watcher number above `last` that has a pending notification. The
    /// notification stays pending.
    pub(super) fn peek_notified_watcher_after(&self, last: u64) -> Option<u64> {
        self.notified.lock().range(last + 1..).next().copied()
    }

    /// Waits until a watcher is notified, clears the notification and returns its number. Picks the
    /// next number after `last` and wraps around, so that no watcher starves.
    pub(super) async fn next_notified_watcher_after(&self, last: u64) -> u64 {
        loop {
            {
                let mut notified = self.notified.lock();
                if let Some(number) = notified.range(last + 1..).next().or(notified.first()).copied() {
                    notified.remove(&number);
                    return number;
                }
            }
            self.task.notified().await;
        }
    }
}

/// The registry's entry for one watcher: how to wake the watcher, and whether its watch has ended.
#[derive(Default)]
struct WatcherEntry {
    /// The error that ended the watch, if it has ended.
    ended: Option<Error>,
    notifier: Arc<WatcherNotifier>,
}

impl WatcherRegistry {
    fn is_unused(&self) -> bool {
        self.watchers.is_empty() && self.holds == 0
    }

    /// Prepares the next poll of watcher `number`, which will read the newest applied state. Fails
    /// if the watch has ended.
    fn prepare_poll(&mut self, number: u64, caller: paxos_store::Caller, cursor: &mut Cursor) -> Result<Poll, Error> {
        match self.dispatcher.resume(number, caller, cursor).zip(self.watchers.get(&number)) {
            Some((poll, entry)) => entry.ended.clone().map_or(Ok(poll), Err),
            None => Err(Error::Internal(
                "cannot read the watch's events: the watcher is not registered, or the node has no applied state \
                 to read from"
                    .into(),
            )),
        }
    }
}

impl RangeWatchers {
    fn lock_registry(&self) -> MutexGuard<'_, WatcherRegistry> {
        self.registry.lock()
    }

    /// Returns the number of watchers.
    pub(super) fn count(&self) -> usize {
        self.lock_registry().watchers.len()
    }

    /// Numbers a watcher or a hold that will read from revision `next` on. `insert` records it.
    fn register(&self, next: Revision, insert: impl FnOnce(&mut WatcherRegistry, u64)) -> u64 {
        let mut registry = self.lock_registry();
        if registry.is_unused() {
            self.has_watchers.send_replace(true);
        }
        registry.last_number += 1;
        let number = registry.last_number;
        registry.dispatcher.add(number, next);
        insert(&mut registry, number);
        number
    }

    fn unregister(&self, number: u64, remove: impl FnOnce(&mut WatcherRegistry)) {
        let mut registry = self.lock_registry();
        registry.dispatcher.remove(number);
        remove(&mut registry);
        if registry.is_unused() {
            self.has_watchers.send_replace(false);
            // Reset the registry but keep `last_number`, so that watcher numbers are never reused.
            // A `WatchGroup` may still hold the number of a watch that has ended.
            let next = WatcherRegistry { last_number: registry.last_number, ..WatcherRegistry::default() };
            let _dropped_after_unlock = std::mem::replace(&mut *registry, next);
            drop(registry);
        }
    }

    pub(super) fn hold_history(self: &Arc<Self>, next: Revision) -> HistoryHold {
        HistoryHold { streams: self.clone(), number: self.register(next, |registry, _| registry.holds += 1) }
    }

    /// Registers a watcher and returns its number. No state older than `state` will authorize it.
    fn register_watcher(&self, state: &AppliedState, next: Revision, notifier: Arc<WatcherNotifier>) -> u64 {
        let entry = WatcherEntry { notifier, ..WatcherEntry::default() };
        let number = self.register(next, |registry, number| _ = registry.watchers.insert(number, entry));
        self.notify_of_applied_state(state);
        number
    }

    fn unregister_watcher(&self, number: u64) {
        self.unregister(number, |registry| {
            registry.watchers.remove(&number);
            registry.ungrouped.remove(&number);
        });
    }

    /// Makes `state` the newest applied state, and notifies the watchers that it affects.
    pub(super) fn notify_of_applied_state(&self, state: &AppliedState) {
        let mut registry = self.lock_registry();
        if registry.is_unused() {
            return;
        }
        let previous = registry.dispatcher.newest().cloned();
        for number in registry.dispatcher.advance(state) {
            if let Some(entry) = registry.watchers.get(&number) {
                entry.notifier.notify(number);
            }
        }
        let _dropped_after_unlock = (previous, registry.dispatcher.forget_unneeded_states());
        if registry.dispatcher.last_earlier_slot().is_some() {
            self.keeps_earlier_states.notify_one();
        }
        drop(registry);
    }

    pub(super) fn with_dispatcher<T>(&self, call: impl FnOnce(&mut Dispatcher) -> T) -> T {
        call(&mut self.lock_registry().dispatcher)
    }

    /// Prepares the next poll of every watcher in `all`. Holds the lock throughout, so that all
    /// polls read the same applied state.
    pub(super) fn prepare_all_polls<'a>(&self, all: impl Iterator<Item = &'a mut Watcher>) -> Vec<Result<Poll, Error>> {
        let all: Vec<_> = all.map(|watcher| (watcher.caller.to_store_caller(), watcher)).collect();
        let mut registry = self.lock_registry();
        all.into_iter()
            .map(|(caller, watcher)| registry.prepare_poll(watcher.number, caller, &mut watcher.cursor))
            .collect()
    }

    /// Registers watcher `number`, which has just run `poll`, to be woken by the next change of its
    /// keys. Returns false if the watcher must instead poll again at once.
    fn try_register_wakeup(&self, number: u64, poll: &Poll, cursor: &Cursor) -> bool {
        let mut registry = self.lock_registry();
        // The watch may have been ended since `poll` was prepared, and the notification about that
        // may already be consumed. The watcher must then poll again to see the error.
        let has_ended = registry.watchers.get(&number).is_some_and(|entry| entry.ended.is_some());
        !has_ended && registry.dispatcher.wait(number, poll, cursor)
    }

    pub(super) fn has_ungrouped_watchers(&self) -> bool {
        !self.lock_registry().ungrouped.is_empty()
    }

    /// Ends all watches that do not belong to a `WatchGroup`, with the error `why`. If
    /// `ends_groups` is true, also ends the watches in groups.
    pub(super) fn end_all_watches(&self, why: &Error, ends_groups: bool) {
        let WatcherRegistry { watchers, ungrouped, .. } = &mut *self.lock_registry();
        for (number, entry) in watchers.iter_mut().filter(|(number, _)| ends_groups || ungrouped.contains(number)) {
            entry.ended.get_or_insert_with(|| why.clone());
            entry.notifier.notify(*number);
        }
    }
}

/// One watch. It ends when it is dropped.
pub(crate) struct Watcher {
    streams: Arc<RangeWatchers>,
    /// Becomes true when the node begins to shut down.
    stop: watch::Receiver<bool>,
    /// The client that started the watch. Each poll authorizes the client again, since its
    /// certificate may expire or be revoked.
    caller: Caller,
    pub(super) number: u64,
    cursor: Cursor,
    notifier: Arc<WatcherNotifier>,
    /// The permit to hold a connection open. `None` for a watch in a `WatchGroup`, whose watches
    /// share one connection.
    _connection: Option<OwnedSemaphorePermit>,
}

impl Watcher {
    /// Creates a watcher and registers it in `streams`. No state older than `state` will authorize
    /// it.
    pub(super) fn new(
        streams: Arc<RangeWatchers>,
        stop: watch::Receiver<bool>,
        state: AppliedState,
        cursor: Cursor,
        caller: Caller,
        notifier: Arc<WatcherNotifier>,
        connection: Option<OwnedSemaphorePermit>,
    ) -> Watcher {
        let number = streams.register_watcher(&state, cursor.next, notifier.clone());
        if connection.is_some() {
            streams.lock_registry().ungrouped.insert(number);
        }
        Watcher { streams, stop, caller, number, cursor, notifier, _connection: connection }
    }

    /// Returns the next revision to deliver. All earlier events were either delivered or not
    /// requested.
    pub(crate) fn next_revision(&self) -> Revision {
        self.cursor.next
    }

    pub(crate) fn set_event_options(&mut self, options: EventOptions) {
        self.cursor.wants_puts = options.puts;
        self.cursor.wants_deletions = options.deletions;
        self.cursor.wants_previous = options.previous_records;
    }

    /// Waits for the next events. Returns an empty batch if there are none by `until`. An error
    /// ends the watch. Cancel safe: dropping the future loses no events.
    pub(crate) async fn next_events(&mut self, until: Instant) -> Result<PolledEvents, Error> {
        let mut stop = self.stop.clone();
        loop {
            if *stop.borrow() || stop.has_changed().is_err() {
                return Err(UnavailableReason::Stopping
                    .into_error("the node is shutting down; resume the watch on another node"));
            }
            let events = self.poll()?;
            if !events.batch.events.is_empty() || Instant::now() >= until {
                return Ok(events);
            }
            if events.is_behind() {
                yield_now().await;
            }
            consume_budget().await;
            tokio::select! {
                _ = self.notifier.next_notified_watcher_after(0) => {}
                () = sleep_until(until) => {}
                _ = stop.changed() => {}
            }
        }
    }

    /// Returns the next batch of events from the newest applied state. The batch may be empty.
    pub(super) fn poll(&mut self) -> Result<PolledEvents, Error> {
        let poll = self.prepare_poll()?;
        self.execute_poll(&poll)
    }

    /// Prepares this watcher's next poll, which will read the newest applied state. Fails if the
    /// watch has ended.
    pub(super) fn prepare_poll(&mut self) -> Result<Poll, Error> {
        let caller = self.caller.to_store_caller();
        self.streams.lock_registry().prepare_poll(self.number, caller, &mut self.cursor)
    }

    /// Reads the next batch of events as `poll` specifies, and advances the cursor past them.
    /// `poll` comes from [`Watcher::prepare_poll`]. The watcher is notified when there may be more
    /// events.
    pub(super) fn execute_poll(&mut self, poll: &Poll) -> Result<PolledEvents, Error> {
        let batch = poll.run_with_index(EVENT_BATCH_TARGET_BYTES, || self.streams.index.lock())?;
        self.advance_cursor_past_batch(poll, &batch);
        Ok(PolledEvents {
            state: batch.rest.map(|_| poll.source().clone()),
            revision: poll.state.machine.revision(),
            batch,
        })
    }

    /// Tries to reuse `batch`, the events that another watcher has read with `poll`. If this
    /// watcher would read the same events, advances its cursor past them and returns true. Call
    /// this only for a watcher with a pending notification.
    pub(super) fn try_reuse_event_batch(&mut self, poll: &Poll, batch: &Batch) -> bool {
        let is_same =
            self.cursor.keys == poll.cursor.keys && self.prepare_poll().is_ok_and(|own| own.may_reuse_result_of(poll));
        if is_same {
            self.notifier.notified.lock().remove(&self.number);
            self.advance_cursor_past_batch(poll, batch);
        }
        is_same
    }

    /// Advances the cursor past the events in `batch`, which `poll` has returned. If more events or
    /// an error may already be waiting, notifies the watcher so that it polls again.
    fn advance_cursor_past_batch(&mut self, poll: &Poll, batch: &Batch) {
        self.cursor.next = batch.cursor.next;
        if !self.streams.try_register_wakeup(self.number, poll, &self.cursor) {
            self.notifier.notify(self.number);
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.streams.unregister_watcher(self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use paxos_consensus::machine::StateMachine;
    use paxos_consensus::replica::executor::Executor;
    use paxos_store::{Call, KeyRange, LEVEL_MIN, Mvcc, Request, Write};

    /// Returns the state after writing each of `keys`, one per slot.
    fn state_after(keys: &[&str]) -> AppliedState {
        let mut store = Mvcc::default();
        store.raise_level(LEVEL_MIN);
        for key in keys {
            let write = Request::Write(Write { key: (*key).into(), value: "v".into(), ..Write::default() });
            store.apply(&paxos_store::Command::Call(Call::new(paxos_store::Caller::Anonymous, write).into()));
        }
        Arc::new(Executor { applied: keys.len() as u64, machine: store, ..Executor::default() })
    }

    #[test]
    fn a_change_notifies_only_its_watchers() {
        let streams = RangeWatchers::default();
        let empty = state_after(&[]);
        let [(a, notifier_a), (b, notifier_b)] = ["a", "b"].map(|key| {
            let notifier = Arc::<WatcherNotifier>::default();
            let number = streams.register_watcher(&empty, 2, notifier.clone());
            let mut cursor = empty.machine.watch(KeyRange::one(key.into()), 0);
            let poll =
                streams.lock_registry().prepare_poll(number, paxos_store::Caller::Anonymous, &mut cursor).unwrap();
            assert!(streams.try_register_wakeup(number, &poll, &cursor));
            (number, notifier)
        });
        streams.notify_of_applied_state(&state_after(&["a", "c"]));
        assert_eq!(
            [&notifier_a, &notifier_b].map(|notifier| notifier.next_notified_watcher_after(0).now_or_never().is_some()),
            [true, false]
        );
        streams.unregister_watcher(a);
        streams.unregister_watcher(b);
        assert!(streams.lock_registry().dispatcher.newest().is_none(), "no state is kept without watchers");
    }
}
