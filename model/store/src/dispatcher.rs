//! Schedules the watches of a node. It decides from which applied state they read their events,
//! when they may sleep, and which revision a stream of several watches reports as its progress.
//!
//! A watch repeats three steps: [`Dispatcher::resume`], [`Poll::run`] and [`Dispatcher::wait`]. The
//! node may call [`Dispatcher::advance`] between any two of them. Locking and tasks are left to the
//! node.
//!
//! # Invariants
//!
//! - The state that watches poll never moves backwards, although the node's applied state may.
//! - A watch waits only while a poll of the newest state would give it no event and no error.

pub use super::history_index::HistoryIndex;

use super::history_index::Lookup;
use super::{Batch, Caller, Cursor, Error, Mvcc, Position, Revision, Waiting};
use paxos_consensus::replica::executor::Executor;
use std::collections::BTreeMap;
use std::ops::DerefMut;
use std::sync::Arc;

/// The maximum number of events that one poll of a watch returns.
pub const EVENTS_PER_PAGE_MAX: usize = 1024;

/// The store after a prefix of the log was applied. Two states that have applied the same number of
/// slots are equal.
pub type State = Arc<Executor<Mvcc>>;

/// Tracks the watches of a node. The caller identifies each watch by a number of its choice.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Dispatcher {
    newest: Option<State>,
    waiting: Waiting,
    /// For each watch that was woken but has not called [`Dispatcher::resume`] yet, the next
    /// revision that it must read. The key is the watch's number.
    woken: BTreeMap<u64, Revision>,
}

/// One request for a watch's next events: the state to read from, the watcher, and the watch's
/// position.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Poll {
    /// The state to read from.
    pub state: State,
    /// The client that owns the watch.
    pub caller: Caller,
    /// How far the watch has read.
    pub cursor: Cursor,
}

impl Dispatcher {
    /// Returns the state that watches poll, or `None` before the first [`Dispatcher::advance`].
    pub fn newest(&self) -> Option<&State> {
        self.newest.as_ref()
    }

    /// Makes watches read from `state`, if it is newer than the current state. Returns the numbers
    /// of the sleeping watches that must wake up and call [`Dispatcher::resume`].
    pub fn advance(&mut self, state: &State) -> Vec<u64> {
        if self.newest.as_ref().is_some_and(|newest| newest.applied >= state.applied) {
            return Vec::new();
        }
        let mut woken = self.waiting.advance(&state.machine);
        // A change of the users may have revoked a watcher's permission, so every watch must poll
        // again.
        if self.users_differ_from(state) {
            woken.extend(self.waiting.remove_all());
        }
        self.newest = Some(state.clone());
        self.woken.extend(woken.iter().map(|(number, cursor)| (*number, cursor.next)));
        woken.into_iter().map(|(number, _)| number).collect()
    }

    /// Wakes the watch `number`, and moves its `cursor` past the revisions that had no event for
    /// this watch. Returns the poll to run next, or `None` before the first
    /// [`Dispatcher::advance`].
    pub fn resume(&mut self, number: u64, caller: Caller, cursor: &mut Cursor) -> Option<Poll> {
        cursor.next = self.remove(number).unwrap_or(cursor.next);
        Some(Poll { state: self.newest.clone()?, caller, cursor: cursor.clone() })
    }

    /// Puts a watch to sleep after `poll` has advanced it to `cursor`. Returns false if the watch
    /// must poll again instead, because the data or the users have changed.
    pub fn wait(&mut self, number: u64, poll: &Poll, cursor: &Cursor) -> bool {
        !self.users_differ_from(&poll.state) && self.waiting.insert(number, cursor.clone()).is_ok()
    }

    /// Removes the watch `number`. If the watch is asleep, or was woken but has not resumed yet,
    /// returns the next revision that it must read.
    pub fn remove(&mut self, number: u64) -> Option<Revision> {
        self.waiting.remove(number).map(|cursor| cursor.next).or(self.woken.remove(&number))
    }

    fn users_differ_from(&self, state: &State) -> bool {
        self.newest.as_ref().is_some_and(|newest| newest.machine.users().version() != state.machine.users().version())
    }
}

impl Poll {
    /// Returns the next batch of events, of about `budget` bytes: see
    /// [`Mvcc::poll_with_event_limit`].
    pub fn run(&self, budget: usize) -> Result<Batch, Error> {
        self.run_with_lookup(budget, |_| Lookup::scan_all(&self.state.machine.keyspace))
    }

    /// Like [`Poll::run`], but a watch that is far behind skips the records of other keys by using
    /// and extending an index. `lock_index` is called for each lookup. All polls that share an
    /// index must read states of the same log.
    pub fn run_with_index<I>(&self, budget: usize, lock_index: impl Fn() -> I) -> Result<Batch, Error>
    where
        I: DerefMut<Target = HistoryIndex>,
    {
        let keyspace = &self.state.machine.keyspace;
        self.run_with_lookup(budget, |position| lock_index().look_up(keyspace, &self.cursor, position))
    }

    fn run_with_lookup(&self, budget: usize, look_up: impl FnMut(Position) -> Lookup) -> Result<Batch, Error> {
        self.state.machine.poll_with_lookup(&self.caller, &self.cursor, budget, EVENTS_PER_PAGE_MAX, look_up)
    }

    /// Whether this poll may reuse the result of `other` instead of running.
    pub fn may_reuse_result_of(&self, other: &Poll) -> bool {
        self.state.applied == other.state.applied && self.cursor == other.cursor && self.caller == other.caller
    }
}

/// Returns the revision to report in a progress notification for a stream of several watches. The
/// argument has the [`Batch::progress`] of each watch, or `None` for a watch that has failed or was
/// not polled. Returns `None` unless all watches are at the same revision, because a client resumes
/// all of them from the reported revision.
pub fn common_progress_revision(progress_of_watches: impl IntoIterator<Item = Option<Revision>>) -> Option<Revision> {
    progress_of_watches.into_iter().reduce(|all, one| all.filter(|_| all == one)).flatten()
}
