//! Watches: streams of the changes of a range of keys.
//!
//! A [`Watcher`] has a cursor, and polls the newest state when its client takes more. One
//! dispatcher keeps that state up to date, and wakes the watchers whose keys have changed. The
//! model decides what a watcher is shown ([`Poll`]) and whom a change wakes ([`Dispatcher`]).
//!
//! # Invariants
//!
//! - A watcher polls no state that is older than the linearizable read with which it began.
//! - Every batch, also one without events, comes from a poll, which authorizes the caller.
//! - Between two batches a watcher holds no state and no events, and nobody waits for it.

use crate::service::node::State;
use crate::service::request::{Caller, Error, Unavailable};
use crate::service::store::{PAGE_VISITS, Paged, Pins};
use paxos_model::mvcc::dispatcher::{Dispatcher, Poll};
use paxos_model::mvcc::{self, Batch, Cursor, Event, Revision};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{Notify, OwnedSemaphorePermit, watch};
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep_until};

/// A batch ends with the revision in which it has reached this many bytes.
const BATCH_BYTES: usize = 32 << 10;

/// The events of a batch. Those of a very large revision stay in the store until they are read.
#[derive(Clone)]
pub(crate) struct Events {
    /// It has the first page.
    pub(crate) batch: Batch,
    /// The revision of the store then.
    pub(crate) revision: Revision,
    /// Has the [`Batch::rest`], if there is one.
    state: Option<State>,
}

impl Paged for Events {
    type Item = Event;

    fn next_page(&mut self) -> Option<Vec<Event>> {
        if self.batch.events.is_empty() {
            self.batch.rest?;
            self.state.as_ref()?.machine.next_events_page(&mut self.batch, PAGE_VISITS);
        }
        Some(std::mem::take(&mut self.batch.events))
    }

    fn pins(&self) -> Pins {
        if self.state.is_some() { Pins::State } else { Pins::Nothing }
    }
}

impl Events {
    /// Lets go of the state. `all` are the events of the pages that were left.
    pub(crate) fn replace_pages(&mut self, all: Vec<Event>) {
        (self.batch.events, self.batch.rest, self.state) = (all, None, None);
    }

    /// Takes out the events of all revisions but the last, if there are such.
    pub(crate) fn split_off_earlier(&mut self) -> Option<Events> {
        let Batch { events, rest, .. } = &mut self.batch;
        let last = rest.map_or(events.last()?.record.mod_revision, |rest| rest.revision);
        let count = Some(events.partition_point(|it| it.record.mod_revision < last)).filter(|count| *count > 0)?;
        let mut earlier = self.clone();
        earlier.replace_pages(self.batch.events.drain(..count).collect());
        (earlier.batch.cursor.next, earlier.batch.progress) = (last, None);
        Some(earlier)
    }
}

/// The watchers of a node.
#[derive(Default)]
pub(super) struct Streams {
    registry: Mutex<Registry>,
    /// Whether there is any watcher.
    pub(super) are_open: watch::Sender<bool>,
}

#[derive(Default)]
struct Registry {
    /// It holds a state only while there are watchers.
    dispatcher: Dispatcher,
    watchers: BTreeMap<u64, Mailbox>,
    /// Those that are in no group.
    lone: BTreeSet<u64>,
    last_number: u64,
}

/// Tells a task which of its watchers must poll.
#[derive(Default)]
pub(super) struct Notifier {
    notified: Mutex<BTreeSet<u64>>,
    task: Notify,
}

impl Notifier {
    pub(super) fn notify(&self, number: u64) {
        self.notified.lock().unwrap_or_else(PoisonError::into_inner).insert(number);
        self.task.notify_one();
    }

    /// The next notified watcher after `last`.
    pub(super) fn notified_after(&self, last: u64) -> Option<u64> {
        self.notified.lock().unwrap_or_else(PoisonError::into_inner).range(last + 1..).next().copied()
    }

    /// Waits for a notified watcher, and takes the next after `last`, so that all get their turn.
    pub(super) async fn next_after(&self, last: u64) -> u64 {
        loop {
            {
                let mut notified = self.notified.lock().unwrap_or_else(PoisonError::into_inner);
                if let Some(number) = notified.range(last + 1..).next().or(notified.first()).copied() {
                    notified.remove(&number);
                    return number;
                }
            }
            self.task.notified().await;
        }
    }
}

/// What the dispatcher has for one watcher.
#[derive(Default)]
struct Mailbox {
    /// Why the watch is over.
    ended: Option<Error>,
    notifier: Arc<Notifier>,
}

impl Registry {
    /// Notifies the watchers that `state` wakes. Returns the previous state, to be freed outside
    /// the lock.
    fn advance(&mut self, state: &State) -> Option<State> {
        if self.watchers.is_empty() {
            return None;
        }
        let previous = self.dispatcher.newest().cloned();
        for number in self.dispatcher.advance(state) {
            if let Some(mailbox) = self.watchers.get(&number) {
                mailbox.notifier.notify(number);
            }
        }
        previous
    }

    fn resume(&mut self, number: u64, caller: mvcc::Caller, cursor: &mut Cursor) -> Result<Poll, Error> {
        match self.dispatcher.resume(number, caller, cursor).zip(self.watchers.get(&number)) {
            Some((poll, mailbox)) => mailbox.ended.clone().map_or(Ok(poll), Err),
            None => Err(Error::Internal("a watch has no state".into())),
        }
    }
}

impl Streams {
    fn registry(&self) -> MutexGuard<'_, Registry> {
        self.registry.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The number of watchers.
    pub(super) fn count(&self) -> usize {
        self.registry().watchers.len()
    }

    /// Adds a watcher that must poll no state older than `state`, and returns its number.
    fn add(&self, state: State, notifier: Arc<Notifier>) -> u64 {
        let mut registry = self.registry();
        registry.last_number += 1;
        let number = registry.last_number;
        registry.watchers.insert(number, Mailbox { notifier, ..Mailbox::default() });
        let _left_over = registry.advance(&state);
        if registry.watchers.len() == 1 {
            self.are_open.send_replace(true);
        }
        drop(registry);
        number
    }

    fn remove(&self, number: u64) {
        let mut registry = self.registry();
        registry.dispatcher.remove(number);
        registry.watchers.remove(&number);
        registry.lone.remove(&number);
        if registry.watchers.is_empty() {
            self.are_open.send_replace(false);
            // A group may still hold the number of a watch that has ended.
            let next = Registry { last_number: registry.last_number, ..Registry::default() };
            let _left_over = std::mem::replace(&mut *registry, next);
            drop(registry);
        }
    }

    /// Hands an applied state to the watchers.
    pub(super) fn advance(&self, state: State) {
        let left_over = self.registry().advance(&state);
        drop(left_over);
    }

    /// Resumes several watchers at once, so that all get the same state.
    pub(super) fn resume_all<'a>(&self, all: impl Iterator<Item = &'a mut Watcher>) -> Vec<Result<Poll, Error>> {
        let all: Vec<_> = all.map(|watcher| (watcher.caller.for_store(), watcher)).collect();
        let mut registry = self.registry();
        all.into_iter().map(|(caller, watcher)| registry.resume(watcher.number, caller, &mut watcher.cursor)).collect()
    }

    /// Lets a watcher wait after `poll`. Returns false if it must poll again instead.
    fn wait(&self, number: u64, poll: &Poll, cursor: &Cursor) -> bool {
        let mut registry = self.registry();
        // The notification of its end may have been taken since it was resumed.
        let has_ended = registry.watchers.get(&number).is_some_and(|mailbox| mailbox.ended.is_some());
        !has_ended && registry.dispatcher.wait(number, poll, cursor)
    }

    pub(super) fn has_lone_watchers(&self) -> bool {
        !self.registry().lone.is_empty()
    }

    pub(super) fn end_all(&self, why: &Error, ends_groups: bool) {
        let Registry { watchers, lone, .. } = &mut *self.registry();
        for (number, mailbox) in watchers.iter_mut().filter(|(number, _)| ends_groups || lone.contains(number)) {
            mailbox.ended.get_or_insert_with(|| why.clone());
            mailbox.notifier.notify(*number);
        }
    }
}

/// One watch. It ends when it is dropped.
pub(crate) struct Watcher {
    streams: Arc<Streams>,
    /// True once the node is to stop.
    stop: watch::Receiver<bool>,
    /// It is authorized again for each poll, since a certificate may expire or be revoked.
    caller: Caller,
    pub(super) number: u64,
    cursor: Cursor,
    notifier: Arc<Notifier>,
    /// `None` in a group, which shares a connection.
    _connection: Option<OwnedSemaphorePermit>,
}

impl Watcher {
    /// Adds a watcher to `streams` that polls no state older than `state`.
    pub(super) fn new(
        (streams, stop): (Arc<Streams>, watch::Receiver<bool>),
        (state, cursor): (State, Cursor),
        caller: Caller,
        notifier: Arc<Notifier>,
        connection: Option<OwnedSemaphorePermit>,
    ) -> Watcher {
        let number = streams.add(state, notifier.clone());
        if connection.is_some() {
            streams.registry().lone.insert(number);
        }
        Watcher { streams, stop, caller, number, cursor, notifier, _connection: connection }
    }

    /// All events below this revision were returned, or were not asked for.
    pub(crate) fn next_revision(&self) -> Revision {
        self.cursor.next
    }

    /// Says whether events have the previous record of their key, which takes time to find.
    pub(crate) fn set_wants_previous(&mut self, wants_previous: bool) {
        self.cursor.wants_previous = wants_previous;
    }

    /// The next events as soon as there are any, or else a batch without events at `until`. An
    /// error ends the watch. No event is lost if the future is dropped.
    pub(crate) async fn next(&mut self, until: Instant) -> Result<Events, Error> {
        let mut stop = self.stop.clone();
        loop {
            if *stop.borrow() || stop.has_changed().is_err() {
                return Err(Unavailable::Stopping.because("the node stops; resume the watch at another one"));
            }
            let events = self.poll()?;
            if !events.batch.events.is_empty() || Instant::now() >= until {
                return Ok(events);
            }
            consume_budget().await;
            tokio::select! {
                _ = self.notifier.next_after(0) => {}
                () = sleep_until(until) => {}
                _ = stop.changed() => {}
            }
        }
    }

    /// Polls the newest state.
    pub(super) fn poll(&mut self) -> Result<Events, Error> {
        let poll = self.resume()?;
        self.run(&poll)
    }

    pub(super) fn resume(&mut self) -> Result<Poll, Error> {
        let caller = self.caller.for_store();
        self.streams.registry().resume(self.number, caller, &mut self.cursor)
    }

    /// Runs the poll with which it was resumed. It is notified when there is more to poll.
    pub(super) fn run(&mut self, poll: &Poll) -> Result<Events, Error> {
        let batch = poll.run(BATCH_BYTES)?;
        self.pass(poll, &batch);
        Ok(Events { state: batch.rest.map(|_| poll.state.clone()), revision: poll.state.machine.revision(), batch })
    }

    /// Takes the `batch` of another watcher's `poll` as its own, or returns false. It must have
    /// been notified.
    pub(super) fn share(&mut self, poll: &Poll, batch: &Batch) -> bool {
        let is_same = self.cursor.keys == poll.cursor.keys && self.resume().is_ok_and(|own| own.may_share(poll));
        if is_same {
            self.notifier.notified.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.number);
            self.pass(poll, batch);
        }
        is_same
    }

    fn pass(&mut self, poll: &Poll, batch: &Batch) {
        self.cursor.next = batch.cursor.next;
        if !self.streams.wait(self.number, poll, &self.cursor) {
            self.notifier.notify(self.number);
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.streams.remove(self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use paxos_model::machine::StateMachine;
    use paxos_model::mvcc::{Call, KeyRange, LEVEL, Mvcc, Request, Write};
    use paxos_model::replica::executor::Executor;

    /// The state after a write of each of `keys`, one in each slot.
    fn after(keys: &[&str]) -> State {
        let mut store = Mvcc::default();
        store.raise_level(LEVEL);
        for key in keys {
            let write = Request::Write(Write { key: (*key).into(), value: "v".into(), ..Write::default() });
            store.apply(&mvcc::Command::Call(Call::new(mvcc::Caller::Anonymous, write).into()));
        }
        Arc::new(Executor { applied: keys.len() as u64, machine: store, ..Executor::default() })
    }

    #[test]
    fn a_change_notifies_only_its_watchers() {
        let streams = Streams::default();
        let empty = after(&[]);
        let [(a, notifier_a), (b, notifier_b)] = ["a", "b"].map(|key| {
            let notifier = Arc::<Notifier>::default();
            let number = streams.add(empty.clone(), notifier.clone());
            let mut cursor = empty.machine.watch(KeyRange::one(key.into()), 0);
            let poll = streams.registry().resume(number, mvcc::Caller::Anonymous, &mut cursor).unwrap();
            assert!(streams.wait(number, &poll, &cursor));
            (number, notifier)
        });
        streams.advance(after(&["a", "c"]));
        assert_eq!(
            [&notifier_a, &notifier_b].map(|notifier| notifier.next_after(0).now_or_never().is_some()),
            [true, false]
        );
        streams.remove(a);
        streams.remove(b);
        assert!(streams.registry().dispatcher.newest().is_none(), "no state is kept without watchers");
    }
}
