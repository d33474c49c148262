//! Schedules the watches of a node. It decides from which applied state they read their events,
//! when they may sleep, and which revision a stream of several watches reports as its progress.
//!
//! A watch repeats three steps: [`Dispatcher::resume`], [`Poll::run`] and [`Dispatcher::wait`]. The
//! node may call [`Dispatcher::advance`] between any two of them. Locking and tasks are left to the
//! node.
//!
//! A compaction must not cancel a watch that keeps up, however soon it follows a write. So the
//! dispatcher keeps the state before each compaction while a watch has yet to read its events. The
//! node limits that time with [`Dispatcher::forget_earlier_states`]. If it has skipped the state
//! before a compaction, it rebuilds that one with [`skipped_states`].
//!
//! # Invariants
//!
//! - The state that authorizes watches never moves backwards, although the applied state may.
//! - A watch waits only while a poll of the newest state would give it no event and no error.

pub use super::history_index::HistoryIndex;

use super::history_index::Lookup;
use super::{Batch, Caller, Cursor, Error, Mvcc, Position, Revision, Waiting};
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use std::collections::{BTreeMap, VecDeque};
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
    /// The states before recent compactions, oldest first.
    earlier: VecDeque<State>,
    waiting: Waiting,
    /// For each watch that does not wait, the next revision that it must read. The key is the
    /// watch's number.
    awake: BTreeMap<u64, Revision>,
}

/// One request for a watch's next events: the state to read from, the watcher, and the watch's
/// position.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Poll {
    /// The newest state, which authorizes the caller.
    pub state: State,
    /// The state to read from, if it is an earlier one.
    pub earlier: Option<State>,
    /// The client that owns the watch.
    pub caller: Caller,
    /// How far the watch has read.
    pub cursor: Cursor,
}

/// Returns the states between `from` and `to` that watches need, in order: the last one before each
/// compaction of events that no earlier one has. `durable` has the entries to apply. If it lacks
/// one, the later states are missing too.
pub fn skipped_states(from: &State, to: &State, durable: &Durable<Mvcc>) -> Vec<State> {
    let mut states = Vec::<State>::new();
    let mut state = Executor::clone(from);
    for slot in from.applied..to.applied.min(durable.decided) {
        let shown = states.last().unwrap_or(from).machine.revision();
        let (Some(entry), Some(settings)) = (durable.log.get(&slot), &from.settings) else { break };
        if shown >= to.machine.compacted() {
            break;
        }
        let before = state.clone();
        state.apply(slot, entry, settings.latest());
        if state.machine.compacted() > shown && before.machine.revision() > shown {
            states.push(before.into());
        }
    }
    states
}

/// Whether a watch that must read revision `next` finds that revision in `state`.
fn has_revision(state: &State, next: Revision) -> bool {
    (state.machine.compacted()..=state.machine.revision()).contains(&next)
}

impl Dispatcher {
    /// Returns the state that watches poll, or `None` before the first [`Dispatcher::advance`].
    pub fn newest(&self) -> Option<&State> {
        self.newest.as_ref()
    }

    /// Returns the newest state, if `state` has compacted revisions that are newer. The caller
    /// should then advance to the [`skipped_states`] first.
    pub fn last_state_before_gap(&self, state: &State) -> Option<&State> {
        self.newest.as_ref().filter(|newest| newest.machine.revision() < state.machine.compacted())
    }

    /// Adds the watch `number`, which will read from revision `next` on. Add a watch as soon as it
    /// is requested, so that its events are kept during its read barrier.
    pub fn add(&mut self, number: u64, next: Revision) {
        self.awake.insert(number, next);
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
        self.awake.extend(woken.iter().map(|(number, cursor)| (*number, cursor.next)));
        let before = self.newest.replace(state.clone());
        self.earlier.extend(before.filter(|before| before.machine.compacted() < state.machine.compacted()));
        woken.into_iter().map(|(number, _)| number).collect()
    }

    /// Removes and returns the earlier states that no watch will read.
    pub fn forget_unneeded_states(&mut self) -> Vec<State> {
        let is_unneeded = |earlier: &&State| !self.awake.values().any(|next| has_revision(earlier, *next));
        self.earlier.drain(..self.earlier.iter().take_while(is_unneeded).count()).collect()
    }

    /// Returns the slot of the newest state that is kept although it has been compacted.
    pub fn last_earlier_slot(&self) -> Option<Slot> {
        self.earlier.back().map(|state| state.applied)
    }

    /// Removes and returns the earlier states up to `slot`. A watch that still needs one has not
    /// kept up, and ends at its next poll.
    pub fn forget_earlier_states(&mut self, slot: Slot) -> Vec<State> {
        self.earlier.drain(..self.earlier.partition_point(|state| state.applied <= slot)).collect()
    }

    /// Wakes the watch `number`, and moves its `cursor` past the revisions that had no event for
    /// this watch. Returns the poll to run next, or `None` before the first
    /// [`Dispatcher::advance`].
    pub fn resume(&mut self, number: u64, caller: Caller, cursor: &mut Cursor) -> Option<Poll> {
        cursor.next = self.remove(number).unwrap_or(cursor.next);
        self.add(number, cursor.next);
        let state = self.newest.clone()?;
        let is_too_old = |earlier: &State| {
            earlier.machine.revision() < cursor.next || earlier.machine.compacted() < cursor.compacted
        };
        // At the compacted revision itself, the newest state lacks the previous records.
        let earlier = self.earlier.get(self.earlier.partition_point(is_too_old));
        let earlier = earlier.filter(|it| cursor.next <= state.machine.compacted() && has_revision(it, cursor.next));
        Some(Poll { earlier: earlier.cloned(), state, caller, cursor: cursor.clone() })
    }

    /// Puts a watch to sleep after `poll` has advanced it to `cursor`. Returns false if the watch
    /// must poll again instead, because the data or the users have changed.
    pub fn wait(&mut self, number: u64, poll: &Poll, cursor: &Cursor) -> bool {
        let waits = !self.users_differ_from(&poll.state) && self.waiting.insert(number, cursor.clone()).is_ok();
        if waits {
            self.awake.remove(&number);
        } else {
            self.add(number, cursor.next);
        }
        waits
    }

    /// Removes the watch `number`, and returns the next revision that it must read.
    pub fn remove(&mut self, number: u64) -> Option<Revision> {
        self.waiting.remove(number).map(|cursor| cursor.next).or(self.awake.remove(&number))
    }

    fn users_differ_from(&self, state: &State) -> bool {
        self.newest.as_ref().is_some_and(|newest| newest.machine.users().version() != state.machine.users().version())
    }
}

impl Poll {
    /// The state that has the events.
    pub fn source(&self) -> &State {
        self.earlier.as_ref().unwrap_or(&self.state)
    }

    /// Returns the next batch of events, of about `budget` bytes: see
    /// [`Mvcc::poll_with_event_limit`].
    pub fn run(&self, budget: usize) -> Result<Batch, Error> {
        self.run_with_lookup(budget, |_| Lookup::scan_all(&self.source().machine.keyspace))
    }

    /// Like [`Poll::run`], but a watch that is far behind skips the records of other keys by using
    /// and extending an index. `lock_index` is called for each lookup. All polls that share an
    /// index must read states of the same log.
    pub fn run_with_index<I>(&self, budget: usize, lock_index: impl Fn() -> I) -> Result<Batch, Error>
    where
        I: DerefMut<Target = HistoryIndex>,
    {
        let keyspace = &self.source().machine.keyspace;
        self.run_with_lookup(budget, |position| lock_index().look_up(keyspace, &self.cursor, position))
    }

    fn run_with_lookup(&self, budget: usize, look_up: impl FnMut(Position) -> Lookup) -> Result<Batch, Error> {
        self.state.machine.authorize_watch(&self.caller, &self.cursor)?;
        let batch = self.source().machine.read_events(&self.cursor, budget, EVENTS_PER_PAGE_MAX, look_up)?;
        Ok(Batch { progress: batch.progress.filter(|reached| *reached == self.state.machine.revision()), ..batch })
    }

    /// Whether this poll may reuse the result of `other` instead of running.
    pub fn may_reuse_result_of(&self, other: &Poll) -> bool {
        let slots = |poll: &Poll| [poll.state.applied, poll.source().applied];
        let cursor = Cursor { compacted: other.cursor.compacted, ..self.cursor.clone() };
        slots(self) == slots(other) && cursor == other.cursor && self.caller == other.caller
    }
}

/// Returns the revision to report in a progress notification for a stream of several watches. The
/// argument has the [`Batch::progress`] of each watch, or `None` for a watch that has failed or was
/// not polled. Returns `None` unless all watches are at the same revision, because a client resumes
/// all of them from the reported revision.
pub fn common_progress_revision(progress_of_watches: impl IntoIterator<Item = Option<Revision>>) -> Option<Revision> {
    progress_of_watches.into_iter().reduce(|all, one| all.filter(|_| all == one)).flatten()
}
