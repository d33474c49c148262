//! A per-thread cache in front of the checker's tables, which all threads share. A thread that
//! repeats a lookup finds the result here, without taking a lock.

use crate::interner::{HistoryUpdate, InputNumber};
use crate::reduction::DeliveryEffectsInState;
use crate::state::PredicateCacheKey;
use rustc_hash::FxHashMap;
use std::cell::RefCell;
use std::rc::Rc;

/// A cached step, with its classification if it delivers a message.
#[derive(Clone, Copy)]
pub(crate) struct CachedStep {
    /// The index of the step in the shared table of all distinct steps (`Interner::steps`).
    pub(crate) step: u32,
    /// If the step delivers a message, whether that delivery has any effect.
    pub(crate) delivery_kind: DeliveryLiveness,
}

/// Whether delivering a message to a node in a given local state has any effect. A message is
/// *live* if its delivery changes that state or breaks a rule; [`reduction`](crate::reduction) has
/// the full definition.
#[derive(Clone, Copy)]
pub(crate) enum DeliveryLiveness {
    /// This thread has not classified the message yet.
    Unknown,
    /// Delivering the message changes the node or breaks a rule, now or after a restart.
    Live,
    /// The node ignores the message, now and later. Delivering it leaves the node unchanged and
    /// sends nothing. Also, the [`dropped_messages`](crate::dropped_messages) module found no later
    /// local state in which the node reacts to it.
    ///
    /// The delivery may still change the history that the checker records (`Ghost::Record`). In
    /// that case the field holds the number of the delivery's `Ghost::Effect`. The engine may then
    /// remove the message from the network only in states in which that effect leaves the history
    /// unchanged and breaks no rule.
    Ignored(Option<u32>),
}

/// A cached result of evaluating the checker's predicates on one state.
pub(crate) struct CachedPredicates {
    /// The nodes' local states and the recorded history on which the predicates were evaluated.
    pub(crate) key: PredicateCacheKey,
    /// A bit mask of the predicates that were evaluated.
    pub(crate) wanted: u64,
    /// A bit mask of the evaluated predicates that hold.
    pub(crate) true_predicates: u64,
}

/// One thread's cache of lookups in an `Interner`, the shared tables that assign numbers to states,
/// inputs and steps. The cache is cleared when the thread starts to use another `Interner`.
#[derive(Default)]
pub(crate) struct ThreadLookupCache {
    interner: u32,
    /// Caches the step that a node takes on each input, indexed by the number of the node's local
    /// state. Each local state has a small table of its own, because a search looks up many inputs
    /// of the same local state in a row.
    steps: Vec<FxHashMap<InputNumber, CachedStep>>,
    /// Caches the results of `Ghost::observe`, which checks a step and adds it to the recorded
    /// history. Each key combines two IDs in one integer: the ID of the history before the step,
    /// and the ID of the step's `Ghost::Effect`.
    pub(crate) observed: FxHashMap<u64, HistoryUpdate>,
    /// For each local state, a bit mask of the single-node predicates that hold in it.
    pub(crate) predicate_results: FxHashMap<u32, u64>,
    /// The most recent result of the predicates that read the nodes' local states or the recorded
    /// history.
    pub(crate) last_evaluation: Option<CachedPredicates>,
    /// The effect of each message in flight, for the last state whose successors this thread
    /// generated.
    pub(crate) expansion: Option<Rc<DeliveryEffectsInState>>,
}

impl ThreadLookupCache {
    /// Returns the step for this local state and input, if this thread has cached it.
    #[inline]
    pub(crate) fn get_step(&self, local: u32, input: InputNumber) -> Option<CachedStep> {
        self.steps.get(local as usize)?.get(&input).copied()
    }

    /// Caches the step that a node takes on `input` when it is in the local state with the ID
    /// `local`.
    #[inline]
    pub(crate) fn insert_step(&mut self, local: u32, input: InputNumber, cached: CachedStep) {
        let local = local as usize;
        if self.steps.len() <= local {
            self.steps.resize_with(local + 1, FxHashMap::default);
        }
        self.steps[local].insert(input, cached);
    }
}

thread_local! {
    static THREAD_CACHE: RefCell<ThreadLookupCache> = RefCell::default();
}

/// Calls `f` with this thread's cache for the `Interner` (the checker's shared tables) with the ID
/// `interner`. The cache stays borrowed during the call, so `f` must not use it again, for example
/// by running a node's message handler.
#[inline]
pub(crate) fn with_thread_cache<T>(interner: u32, f: impl FnOnce(&mut ThreadLookupCache) -> T) -> T {
    // Use `LocalKey::try_with` for speed: unlike `LocalKey::with`, it is inlined across codegen
    // units.
    let result = THREAD_CACHE.try_with(|cache| {
        let cache = &mut *cache.borrow_mut();
        if cache.interner != interner {
            reset_for_universe(cache, interner);
        }
        f(cache)
    });
    result.expect("the thread-local cache should exist, because it is not used during thread exit")
}

#[cold]
fn reset_for_universe(cache: &mut ThreadLookupCache, interner: u32) {
    *cache = ThreadLookupCache { interner, ..ThreadLookupCache::default() };
}
