//! The depth-first search. It visits every state once, on several threads.
//!
//! It implements stateright's [`Checker`] trait. The other [`Strategy`](crate::Strategy) is
//! stateright's own breadth-first search, and tests compare the results of the two. The depth-first
//! search is faster, for three reasons:
//!
//! - A thread stores a single path. All states that it has yet to visit are successors of states on
//!   this path, so they need no path of their own.
//! - Work is shared evenly. When a thread runs out of work, a busy thread immediately gives it half
//!   of its pending states. It picks alternate states, from all depths. Giving away the deepest
//!   half would be uneven, because little is left to explore below those states.
//! - All successors of a state are generated together.

use crate::properties::{COMBINED_PROPERTY_NAME, StateCheck};
use crate::simulate::random_run;
use crate::state::{Action, State};
use crate::system::System;
use crate::{Ghost, Subject};
use ahash::RandomState;
use dashmap::DashSet;
use rustc_hash::FxBuildHasher;
use stateright::{Checker, Model, Path};
use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};

/// A depth-first search that is running or has ended.
pub(crate) struct DepthFirstChecker<A: Subject, G: Ghost<A>> {
    search: Arc<Search<A, G>>,
    threads: Vec<JoinHandle<()>>,
}

/// The data that the threads of a search share.
struct Search<A: Subject, G: Ghost<A>> {
    system: System<A, G>,
    /// The fingerprints of all states that were reached.
    reached: DashSet<u64, FxBuildHasher>,
    /// The number of states generated, including duplicates.
    generated: AtomicUsize,
    /// The length of the longest path so far, in states.
    depth: AtomicUsize,
    /// The first path found for each property, by the property's name. For a `Sometimes` property
    /// it is an example that satisfies the property. For any other it is a counterexample.
    discoveries: Mutex<BTreeMap<&'static str, Vec<Action>>>,
    pool: Mutex<WorkPool>,
    /// Signals that the pool has new work, or that the search has ended.
    changed: Condvar,
    /// Whether an idle thread is waiting for states to visit. Busy threads check this flag, and
    /// then give away some of their pending states.
    needs_work: AtomicBool,
    /// Whether the search has ended: every state is visited, or a rule is broken, or a thread
    /// panicked.
    has_ended: AtomicBool,
}

/// The work that busy threads have given away and idle threads have not taken yet.
struct WorkPool {
    donated: Vec<PendingWork>,
    /// The number of threads that have not exited, including idle ones.
    working: usize,
    /// The number of threads that are waiting for work.
    waiting: usize,
}

/// The states that a thread has yet to visit, the deepest last. Each is a successor of a state on
/// the thread's path.
#[derive(Default)]
struct PendingWork {
    path: Vec<Action>,
    pending: Vec<PendingState>,
}

/// A state that has been reached but not yet visited.
struct PendingState {
    state: State,
    /// The number of actions, at the start of the thread's current path, that lead to this state's
    /// predecessor.
    depth: usize,
    /// The action that leads from the predecessor to this state.
    action: Action,
}

/// Ends the whole search when a thread ends, even if it ends by a panic.
struct EndSearchGuard<'a, A: Subject, G: Ghost<A>>(&'a Search<A, G>);

impl<A: Subject, G: Ghost<A>> Drop for EndSearchGuard<'_, A, G> {
    fn drop(&mut self) {
        self.0.signal_stop();
        self.0.lock_pool().working -= 1;
    }
}

impl<A: Subject, G: Ghost<A>> DepthFirstChecker<A, G> {
    /// Starts a depth-first search of `system` on `threads` threads.
    pub(crate) fn spawn(system: System<A, G>, threads: usize) -> Self {
        let search = Arc::new(Search {
            system,
            reached: DashSet::default(),
            generated: AtomicUsize::new(1),
            depth: AtomicUsize::new(0),
            discoveries: Mutex::default(),
            pool: Mutex::new(WorkPool { donated: Vec::new(), working: threads, waiting: 0 }),
            changed: Condvar::new(),
            needs_work: AtomicBool::new(false),
            has_ended: AtomicBool::new(false),
        });
        let begin = |is_first| {
            let search = Arc::clone(&search);
            thread::spawn(move || search.run_worker(is_first))
        };
        let threads = (0..threads).map(|thread| begin(thread == 0)).collect();
        DepthFirstChecker { search, threads }
    }
}

/// The number of recent random runs on which a progress estimate is based.
const RUNS_PER_PROGRESS_ESTIMATE: usize = 32;
/// The maximum number of states that a progress estimate takes from one random run.
const STATES_PER_RANDOM_RUN_MAX: usize = 100;

impl<A: Subject, G: Ghost<A>> DepthFirstChecker<A, G> {
    /// Returns a function that estimates the fraction of all states that the search has reached.
    /// Each call performs one more random run, and counts how many of its states the search already
    /// knows. The function returns `None` until there are enough samples.
    pub(crate) fn progress_estimator(&self) -> impl FnMut() -> Option<f64> + use<A, G> {
        let search = Arc::clone(&self.search);
        let mut number = 0;
        let mut runs: VecDeque<(usize, usize)> = VecDeque::new();
        move || {
            // Ignore a panic of the rule checker (the `Ghost`) during this random run. The search
            // itself reports such a panic.
            let run = || random_run(&search.system, 0, number).take(STATES_PER_RANDOM_RUN_MAX).collect::<Vec<_>>();
            let states = catch_unwind(AssertUnwindSafe(run)).ok()?;
            number += 1;
            let known = states.iter().filter(|(_, state)| search.reached.contains(&fingerprint(state))).count();
            runs.push_back((known, states.len()));
            // Drop old samples, since they reflect the search's progress at an earlier time.
            if runs.len() > RUNS_PER_PROGRESS_ESTIMATE {
                runs.pop_front();
            }
            let known: usize = runs.iter().map(|(known, _)| *known).sum();
            let sampled: usize = runs.iter().map(|(_, sampled)| *sampled).sum();
            (runs.len() == RUNS_PER_PROGRESS_ESTIMATE && sampled > 0).then(|| known as f64 / sampled as f64)
        }
    }
}

impl<A: Subject, G: Ghost<A>> Search<A, G> {
    /// Searches until no work is left. The thread for which `is_first` is true begins at the
    /// system's start state. The others wait until a busy thread hands them pending states.
    fn run_worker(&self, is_first: bool) {
        let _end = EndSearchGuard(self);
        let mut actions = Vec::new();
        if is_first {
            let start = self.system.start();
            let mut work = PendingWork::default();
            self.reached.insert(fingerprint(start));
            self.visit(start, &mut work, &mut actions);
            self.visit_pending(work, &mut actions);
        }
        while let Some(work) = self.wait_for_work() {
            self.visit_pending(work, &mut actions);
        }
    }

    /// Visits the pending states of `work` and all their descendants, except those handed to other
    /// threads.
    fn visit_pending(&self, mut work: PendingWork, actions: &mut Vec<Action>) {
        while !self.has_ended.load(Ordering::Relaxed)
            && let Some(PendingState { state, depth, action }) = work.pending.pop()
        {
            work.path.truncate(depth);
            work.path.push(action);
            self.visit(&state, &mut work, actions);
            if self.needs_work.load(Ordering::Relaxed) && work.pending.len() > 1 {
                self.donate_work(&mut work);
            }
        }
    }

    /// Checks the properties in the state that `work.path` leads to, and adds its new successors to
    /// the pending states.
    fn visit(&self, state: &State, work: &mut PendingWork, actions: &mut Vec<Action>) {
        let depth = work.path.len();
        if depth >= self.depth.load(Ordering::Relaxed) {
            self.depth.fetch_max(depth + 1, Ordering::Relaxed);
        }
        let StateCheck { holds, witnessed } = self.system.check_state(state);
        witnessed.for_each(|name| self.record_discovery(name, &work.path));
        if !holds {
            self.record_discovery(COMBINED_PROPERTY_NAME, &work.path);
            return self.signal_stop();
        }
        self.system.actions(state, actions);
        let mut generated = 0;
        self.system.successors(state, actions.drain(..), |action, next| {
            generated += 1;
            if self.reached.insert(fingerprint(&next)) {
                work.pending.push(PendingState { state: next, depth, action });
            }
        });
        self.generated.fetch_add(generated, Ordering::Relaxed);
    }

    /// Stores `path` as the counterexample or example for the property `name`, unless a path is
    /// already stored for it.
    fn record_discovery(&self, name: &'static str, path: &[Action]) {
        self.discoveries.lock().unwrap_or_else(|e| e.into_inner()).entry(name).or_insert_with(|| path.to_vec());
    }

    fn lock_pool(&self) -> MutexGuard<'_, WorkPool> {
        self.pool.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Waits until another thread gives away pending states, and returns them. Returns `None` once
    /// the search has ended.
    fn wait_for_work(&self) -> Option<PendingWork> {
        let mut pool = self.lock_pool();
        pool.waiting += 1;
        // If every thread is idle and the pool is empty, all states have been visited.
        if pool.waiting == pool.working && pool.donated.is_empty() {
            drop(pool);
            self.signal_stop();
            return None;
        }
        loop {
            if self.has_ended.load(Ordering::Relaxed) {
                return None;
            }
            if let Some(work) = pool.donated.pop() {
                pool.waiting -= 1;
                return Some(work);
            }
            self.needs_work.store(true, Ordering::Relaxed);
            pool = self.changed.wait(pool).unwrap_or_else(|e| e.into_inner());
        }
    }

    /// Gives half of the pending states to a waiting thread, by taking every second one.
    fn donate_work(&self, work: &mut PendingWork) {
        let mut pool = self.lock_pool();
        if pool.waiting > pool.donated.len() {
            let mut is_taken = false;
            let donated = work.pending.extract_if(.., |_| {
                is_taken = !is_taken;
                is_taken
            });
            let donated = donated.collect();
            pool.donated.push(PendingWork { path: work.path.clone(), pending: donated });
            self.changed.notify_one();
        }
        self.needs_work.store(pool.waiting > pool.donated.len(), Ordering::Relaxed);
    }

    fn signal_stop(&self) {
        // The lock is needed: a thread that is just about to wait would otherwise miss the signal.
        let _pool = self.lock_pool();
        self.has_ended.store(true, Ordering::Relaxed);
        self.changed.notify_all();
    }
}

/// Returns the fingerprint of `state`. It uses the same hash function as stateright, but with
/// different seeds.
#[inline]
fn fingerprint(state: &State) -> u64 {
    const HASHER: RandomState = RandomState::with_seeds(1, 2, 3, 4);
    HASHER.hash_one(state)
}

impl<A: Subject, G: Ghost<A>> Checker<System<A, G>> for DepthFirstChecker<A, G> {
    fn model(&self) -> &System<A, G> {
        &self.search.system
    }

    fn state_count(&self) -> usize {
        self.search.generated.load(Ordering::Relaxed)
    }

    fn unique_state_count(&self) -> usize {
        self.search.reached.len()
    }

    fn max_depth(&self) -> usize {
        self.search.depth.load(Ordering::Relaxed)
    }

    #[allow(clippy::disallowed_types, reason = "the trait requires a `HashMap`")]
    fn discoveries(&self) -> std::collections::HashMap<&'static str, Path<State, Action>> {
        let system = &self.search.system;
        let path = |actions: &Vec<Action>| {
            Path::from_actions(system, system.start().clone(), actions)
                .expect("a path that the search has found should be replayable from the start state")
        };
        let discoveries = self.search.discoveries.lock().unwrap_or_else(|e| e.into_inner());
        discoveries.iter().map(|(name, actions)| (*name, path(actions))).collect()
    }

    fn handles(&mut self) -> Vec<JoinHandle<()>> {
        std::mem::take(&mut self.threads)
    }

    fn is_done(&self) -> bool {
        self.search.lock_pool().working == 0
    }
}
