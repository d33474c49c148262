//! Watches: streams of the changes of a range of keys.
//!
//! A [`Watcher`] has a cursor, and polls the newest state when its client takes more. One
//! dispatcher keeps that state up to date, and wakes the watchers whose keys have changed. The
//! model decides what a watcher is shown ([`Mvcc::poll`]) and whom a change wakes ([`Waiting`]).
//!
//! # Invariants
//!
//! - The state that watchers poll never goes back, although the node's may. It is at least as new
//!   as the linearizable read with which each watch began.
//! - Every batch, also one without events, comes from a poll, which authorizes the caller.
//! - Between two batches a watcher holds no state and no events, and nobody waits for it.

use super::at_revision::AtRevision;
use super::caller::Caller;
use super::context::{Consistency, Context};
use super::error::{Error, Rejection, Unavailable};
use super::state::Service;
use paxos_model::mvcc::{self, Batch, Cursor, KeyRange, Mvcc, Range, Read, Revision, Waiting};
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::executor::Executor;
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, watch};
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep, sleep_until};

/// A batch ends with the revision in which it has reached this many bytes.
const BATCH_BYTES: usize = 32 << 10;
/// How often a node with watchers makes sure that it is up to date.
const CONFIRM_EVERY: Duration = Duration::from_secs(1);
/// All watches end if that takes longer. It leaves time for an election.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(4);
/// The pause after the node loop had too many other requests.
const BUSY_PAUSE: Duration = Duration::from_millis(10);

/// The watchers of a node.
#[derive(Default)]
pub(super) struct Streams {
    table: Mutex<Table>,
    /// Whether there is any watcher.
    are_open: watch::Sender<bool>,
}

#[derive(Default)]
struct Table {
    /// The newest state and its first unapplied slot, while there are watchers.
    newest: Option<(Slot, Arc<Mvcc>)>,
    waiting: Waiting,
    watchers: BTreeMap<u64, Mailbox>,
    last_number: u64,
}

/// Tells a task which of its watchers must poll.
#[derive(Default)]
pub(super) struct Bell {
    rung: Mutex<BTreeSet<u64>>,
    notify: Notify,
}

impl Bell {
    pub(super) fn ring(&self, number: u64) {
        self.rung.lock().unwrap_or_else(PoisonError::into_inner).insert(number);
        self.notify.notify_one();
    }

    /// The next watcher after `last` for which it has rung.
    pub(super) fn rung_after(&self, last: u64) -> Option<u64> {
        self.rung.lock().unwrap_or_else(PoisonError::into_inner).range(last + 1..).next().copied()
    }

    /// A watcher for which it has rung. They take turns: this is the next after `last`.
    pub(super) async fn next_after(&self, last: u64) -> u64 {
        loop {
            {
                let mut rung = self.rung.lock().unwrap_or_else(PoisonError::into_inner);
                if let Some(number) = rung.range(last + 1..).next().or(rung.first()).copied() {
                    rung.remove(&number);
                    return number;
                }
            }
            self.notify.notified().await;
        }
    }
}

/// What the dispatcher has for one watcher.
#[derive(Default)]
struct Mailbox {
    /// The cursor with which its wait has ended.
    woken: Option<Cursor>,
    /// Why the watch is over.
    ended: Option<Error>,
    bell: Arc<Bell>,
}

impl Table {
    /// Moves on to `store` unless it is older than the newest state, and wakes whom that concerns.
    /// Returns the state that is left over, to be freed outside of the lock.
    fn advance(&mut self, applied: Slot, store: Arc<Mvcc>) -> Option<Arc<Mvcc>> {
        if self.watchers.is_empty() || self.newest.as_ref().is_some_and(|(newest, _)| *newest >= applied) {
            return Some(store);
        }
        let mut woken = self.waiting.advance(&store);
        if self.has_other_users_than(&store) {
            woken.extend(self.waiting.remove_all());
        }
        for (number, cursor) in woken {
            if let Some(mailbox) = self.watchers.get_mut(&number) {
                mailbox.woken = Some(cursor);
                mailbox.bell.ring(number);
            }
        }
        self.newest.replace((applied, store)).map(|(_, before)| before)
    }

    /// Ends the wait of a watcher, and moves its `cursor` past the revisions that it has waited
    /// through. Returns the state to poll.
    fn resume(&mut self, number: u64, cursor: &mut Cursor) -> Result<Arc<Mvcc>, Error> {
        let (Some((_, store)), Some(mailbox)) = (&self.newest, self.watchers.get_mut(&number)) else {
            return Err(Error::Internal("a watch has no state".into()));
        };
        if let Some(moved) = self.waiting.remove(number).or(mailbox.woken.take()) {
            cursor.next = moved.next;
        }
        mailbox.ended.clone().map_or_else(|| Ok(store.clone()), Err)
    }

    fn has_other_users_than(&self, store: &Mvcc) -> bool {
        self.newest.as_ref().is_some_and(|(_, newest)| newest.users().version() != store.users().version())
    }
}

impl Streams {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The number of watchers.
    pub(super) fn count(&self) -> usize {
        self.table().watchers.len()
    }

    /// Adds a watcher that must poll no state older than `store`, and returns its number.
    fn add(&self, applied: Slot, store: Arc<Mvcc>, bell: Arc<Bell>) -> u64 {
        let mut table = self.table();
        table.last_number += 1;
        let number = table.last_number;
        table.watchers.insert(number, Mailbox { bell, ..Mailbox::default() });
        let _left_over = table.advance(applied, store);
        if table.watchers.len() == 1 {
            self.are_open.send_replace(true);
        }
        drop(table);
        number
    }

    fn remove(&self, number: u64) {
        let mut table = self.table();
        table.waiting.remove(number);
        table.watchers.remove(&number);
        if table.watchers.is_empty() {
            self.are_open.send_replace(false);
            // A group may still hold the number of a watch that has ended.
            let next = Table { last_number: table.last_number, ..Table::default() };
            let _left_over = std::mem::replace(&mut *table, next);
            drop(table);
        }
    }

    /// Hands an applied state to the watchers.
    pub(super) fn advance(&self, state: Executor<Mvcc>) {
        let left_over = self.table().advance(state.applied, Arc::new(state.machine));
        drop(left_over);
    }

    /// Resumes several watchers at once, so that all get the same state.
    pub(super) fn resume_all<'a>(&self, all: impl Iterator<Item = &'a mut Watcher>) -> Vec<Result<Arc<Mvcc>, Error>> {
        let mut table = self.table();
        all.map(|watcher| table.resume(watcher.number, &mut watcher.cursor)).collect()
    }

    /// Lets a watcher wait that has polled `store`. Returns false if it must poll again instead.
    fn wait(&self, number: u64, cursor: &Cursor, store: &Mvcc) -> bool {
        let mut table = self.table();
        // The bell for its end may have been answered since it was resumed.
        let has_ended = table.watchers.get(&number).is_some_and(|mailbox| mailbox.ended.is_some());
        !has_ended && !table.has_other_users_than(store) && table.waiting.insert(number, cursor.clone()).is_ok()
    }

    fn end_all(&self, why: &Error) {
        for (number, mailbox) in &mut self.table().watchers {
            mailbox.ended.get_or_insert_with(|| why.clone());
            mailbox.bell.ring(*number);
        }
    }
}

/// One watch. It ends when it is dropped.
pub(crate) struct Watcher {
    service: Service,
    /// It is looked at for each poll, since a certificate may expire or be revoked.
    caller: Caller,
    pub(super) number: u64,
    cursor: Cursor,
    bell: Arc<Bell>,
    /// `None` in a group, which shares a connection.
    _connection: Option<OwnedSemaphorePermit>,
}

impl Watcher {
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
    pub(crate) async fn next(&mut self, until: Instant) -> Result<Batch, Error> {
        let mut stop = self.service.stop.clone();
        loop {
            if *stop.borrow() || stop.has_changed().is_err() {
                return Err(Unavailable::Stopping.because("the node stops; resume the watch at another one"));
            }
            let batch = self.poll()?;
            if !batch.events.is_empty() || Instant::now() >= until {
                return Ok(batch);
            }
            consume_budget().await;
            tokio::select! {
                _ = self.bell.next_after(0) => {}
                () = sleep_until(until) => {}
                _ = stop.changed() => {}
            }
        }
    }

    /// Polls the newest state.
    pub(super) fn poll(&mut self) -> Result<Batch, Error> {
        let store = self.resume()?;
        self.poll_in(&store)
    }

    fn resume(&mut self) -> Result<Arc<Mvcc>, Error> {
        self.service.streams.table().resume(self.number, &mut self.cursor)
    }

    /// Polls the state with which it was resumed. The bell rings when there is more to poll.
    pub(super) fn poll_in(&mut self, store: &Mvcc) -> Result<Batch, Error> {
        let batch = store.poll(&self.caller.shown(), &self.cursor, BATCH_BYTES)?;
        self.pass(&batch, store);
        Ok(batch)
    }

    /// Like [`Watcher::poll`], for other watchers to share.
    pub(super) fn poll_shared(&mut self) -> Result<SharedPoll, Error> {
        let (store, caller, cursor) = (self.resume()?, self.caller.shown(), self.cursor.clone());
        let batch = store.poll(&caller, &cursor, BATCH_BYTES)?;
        self.pass(&batch, &store);
        Ok(SharedPoll { store, caller, cursor, batch })
    }

    /// Takes the batch of `poll` as its own if it would poll with the same arguments. Otherwise it
    /// returns false. The bell must have rung for it.
    pub(super) fn share(&mut self, poll: &SharedPoll) -> bool {
        let is_same = self.cursor.keys == poll.cursor.keys
            && self.resume().is_ok_and(|store| Arc::ptr_eq(&store, &poll.store))
            && self.cursor == poll.cursor
            && self.caller.shown() == poll.caller;
        if is_same {
            self.bell.rung.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.number);
            self.pass(&poll.batch, &poll.store);
        }
        is_same
    }

    fn pass(&mut self, batch: &Batch, store: &Mvcc) {
        self.cursor.next = batch.cursor.next;
        if !self.service.streams.wait(self.number, &self.cursor, store) {
            self.bell.ring(self.number);
        }
    }
}

/// The arguments of a call of [`Mvcc::poll`], and its result.
pub(super) struct SharedPoll {
    store: Arc<Mvcc>,
    caller: mvcc::Caller,
    cursor: Cursor,
    pub(super) batch: Batch,
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.service.streams.remove(self.number);
    }
}

impl Service {
    /// Begins to watch `keys` from revision `start` on; with 0, after the present revision.
    pub(crate) async fn watch(
        &self,
        context: &Context<'_>,
        keys: KeyRange,
        start: Revision,
    ) -> Result<AtRevision<Watcher>, Error> {
        self.begin_watch(context, keys, start, None).await
    }

    /// The same, also for a group, which shares a bell.
    pub(super) async fn begin_watch(
        &self,
        context: &Context<'_>,
        keys: KeyRange,
        start: Revision,
        of_group: Option<Arc<Bell>>,
    ) -> Result<AtRevision<Watcher>, Error> {
        let read = Read::Range(Range::of(keys.clone()));
        self.admit_to(context, Consistency::Linearizable, || read.required()).await?;
        read.validate()?;
        if !keys.contains(&keys.key) {
            return Err(Rejection::InvalidKey.because("the range is empty: its end must be above its first key"));
        }
        let state = self.confirmed_state(context, Consistency::Linearizable).await?;
        let store = Arc::new(state.machine);
        let cursor = store.watch(keys, start);
        // A watch that would end at its first poll is refused.
        match store.poll(&self.caller(context), &cursor, 0) {
            Err(mvcc::Error::Compacted(_)) if of_group.is_some() => {}
            polled => drop(polled?),
        }
        let _connection = of_group.is_none().then(|| self.keep_connection()).transpose()?;
        let (revision, bell) = (store.revision(), of_group.unwrap_or_default());
        let number = self.streams.add(state.applied, store, bell.clone());
        let watcher =
            Watcher { service: self.clone(), caller: context.caller.clone(), number, cursor, bell, _connection };
        Ok(AtRevision { revision, repeated: false, value: watcher })
    }

    /// Lets a request keep its connection for any time, unless too few would be left for others.
    pub(crate) fn keep_connection(&self) -> Result<OwnedSemaphorePermit, Error> {
        let most = self.watchers_max;
        let why =
            || format!("the node has {most} watches, as many as it takes: ask another one, or raise connections_max");
        self.kept_connections.clone().try_acquire_owned().map_err(|_| Unavailable::Busy.because(why()))
    }

    /// The dispatcher. It costs nothing while there is no watcher. Never returns.
    pub(super) async fn dispatch(self) {
        let mut are_open = self.streams.are_open.subscribe();
        loop {
            if *are_open.borrow_and_update() {
                tokio::select! {
                    _ = are_open.changed() => {}
                    () = self.follow_state() => {}
                    why = self.lost_contact() => self.streams.end_all(&why),
                }
            } else {
                let _ = are_open.changed().await;
            }
        }
    }

    /// Hands each applied state to the watchers. Never returns.
    async fn follow_state(&self) {
        let mut status = self.node.status();
        while status.has_changed().is_ok() {
            let applied = status.borrow_and_update().applied;
            let Ok(state) = self.node.applied().await else {
                sleep(BUSY_PAUSE).await;
                continue;
            };
            self.streams.advance(state);
            let _ = status.wait_for(|status| status.applied != applied).await;
        }
        // The node loop has ended, so the next read fails.
        pending().await
    }

    /// Returns once a linearizable read fails: the node is fenced, removed, cut off or far behind.
    /// Its watchers would otherwise take its silence for a store in which nothing happens.
    async fn lost_contact(&self) -> Error {
        loop {
            sleep(CONFIRM_EVERY).await;
            let deadline = Instant::now() + CONFIRM_TIMEOUT;
            while let Err(error) = self.confirm(deadline, Consistency::Linearizable).await {
                if matches!(error, Error::Unavailable(Unavailable::Removed | Unavailable::NotReady, _)) {
                    return error;
                }
                sleep(BUSY_PAUSE).await;
                if Instant::now() >= deadline {
                    let seconds = CONFIRM_TIMEOUT.as_secs();
                    return Unavailable::NoLeader.because(format!(
                        "the node has not caught up with a leader for {seconds} s; resume the watch at another one"
                    ));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use paxos_model::machine::StateMachine;
    use paxos_model::mvcc::{Call, LEVEL, Request, Write};

    /// The store after a write of each of `keys`.
    fn after(keys: &[&str]) -> Arc<Mvcc> {
        let mut store = Mvcc::default();
        store.raise_level(LEVEL);
        for key in keys {
            let write = Request::Write(Write { key: (*key).into(), value: "v".into(), ..Write::default() });
            store.apply(&mvcc::Command::Call(Call::new(mvcc::Caller::Anonymous, write).into()));
        }
        Arc::new(store)
    }

    #[test]
    fn a_change_wakes_only_its_watchers_and_the_state_never_goes_back() {
        let (streams, empty) = (Streams::default(), after(&[]));
        let [(a, mut at_a, bell_a), (b, mut at_b, bell_b)] = ["a", "b"].map(|key| {
            let bell = Arc::<Bell>::default();
            let number = streams.add(1, empty.clone(), bell.clone());
            let cursor = empty.watch(KeyRange::one(key.into()), 0);
            assert!(streams.wait(number, &cursor, &empty));
            (number, cursor, bell)
        });
        streams.table().advance(3, after(&["a", "c"]));
        assert_eq!([&bell_a, &bell_b].map(|bell| bell.next_after(0).now_or_never().is_some()), [true, false]);
        streams.table().advance(2, after(&["a"]));
        for (number, cursor, next) in [(a, &mut at_a, 2), (b, &mut at_b, 4)] {
            assert_eq!(streams.table().resume(number, cursor).map(|store| store.revision()), Ok(3));
            assert_eq!(cursor.next, next);
        }
        assert!(!streams.wait(a, &at_a, &empty), "it has an event to fetch");
        streams.remove(a);
        streams.remove(b);
        assert!(streams.table().newest.is_none(), "no state is kept without watchers");
    }
}
