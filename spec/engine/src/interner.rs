//! The engine's interner. It stores each distinct node state and message once, under a number, and
//! caches the result of each handler call.

use crate::arena::{Arena, SharedMap, index_to_u32, stable_hash};
use crate::cache::{self, CachedStep, DeliveryLiveness};
use crate::dropped_messages::DroppedMessages;
use crate::facts::{ItemFacts, LazyField};
use crate::state::{DescribeState, State, copy_of};
use crate::step::NodeLocalStep;
use crate::variants::VARIANT_MASK;
use crate::{Ghost, Settings, Subject, TopicFactsOf, text};
use actor_step::Input;
use smallvec::SmallVec;
use stateright::actor::{Actor, Id};
use std::cmp::Ordering;
use std::fmt::{self, Formatter};
use std::sync::{Arc, Weak};

/// A node's *local state*: its actor's state, its storage and its timers. The engine runs a handler
/// only once for each pair of local state and input.
pub type Local<A> = LocalParts<<A as Actor>::State, <A as Actor>::Storage, <A as Actor>::Timer>;

/// The state of one node: its actor's state, its storage and its timers. See the alias [`Local`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LocalParts<S, D, T> {
    /// The ID of the node.
    pub node: usize,
    /// The actor's state.
    pub state: S,
    /// What the node has saved to durable storage, or `None` if it has saved nothing.
    pub stored: Option<D>,
    /// The timers that are set, sorted.
    pub timers: Vec<T>,
    /// For each element of `timers`, the number under which the interner stores it.
    pub(crate) timer_numbers: SmallVec<u32, 4>,
    /// Caches the data that predicates need from this local state (its *facts*), as an index in
    /// `Interner::item_facts`.
    pub(crate) facts: LazyField<u32>,
}

/// A message with its source and its destination.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Envelope<M> {
    /// The node that sent the message.
    pub src: Id,
    /// The node that the message is sent to.
    pub dst: Id,
    /// The payload that the sender's handler produced.
    pub msg: M,
    /// The key by which messages are sorted. It combines the destination, the source and a hash of
    /// the message, and is the same in every process.
    pub(crate) key: u64,
    /// Whether the search may remove the message from the network once its delivery can have no
    /// more effect.
    pub(crate) reducible: bool,
    /// Whether the message is delivered at most once.
    pub(crate) once: bool,
    /// Caches the data that predicates need from this message (its *facts*), as an index in
    /// `Interner::item_facts`.
    pub(crate) facts: LazyField<u32>,
}

/// An interned history of a run, as the specification's observer (the `Ghost`) has recorded it.
/// `facts` caches the data that predicates need from this history, as an index in
/// `Interner::item_facts`.
#[derive(PartialEq, Eq, Hash)]
pub(crate) struct InternedHistory<R> {
    pub(crate) record: R,
    pub(crate) facts: LazyField<u32>,
}

/// The input of a step, encoded in one integer. It is the interned number of a message, the
/// interned number of a timer with [`INPUT_IS_TIMER_BIT`] set, or [`RESTART_INPUT`].
pub(crate) type InputNumber = u32;
/// The bit that is set in an [`InputNumber`] if the input is a timeout instead of a message.
pub(crate) const INPUT_IS_TIMER_BIT: InputNumber = 1 << 31;
/// The [`InputNumber`] for a crash followed by a restart from the node's storage.
pub(crate) const RESTART_INPUT: InputNumber = u32::MAX;

/// A list of the interned numbers of messages or timers. It is usually short enough to be stored
/// inline.
pub(crate) type InternedNumbers = SmallVec<u32, 4>;

/// The result of adding a step to a recorded history: see [`Interner::update_history`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct HistoryUpdate {
    /// The interned number of the history after the step.
    pub(crate) record: u32,
    /// A bit mask of the rules that the step breaks, given the history before it.
    pub(crate) broken: u32,
}

impl HistoryUpdate {
    /// Returns the result for a step that leaves the history `record` unchanged and breaks no rule.
    #[inline]
    pub(crate) fn unchanged(record: u32) -> Self {
        HistoryUpdate { record, broken: 0 }
    }
}

/// The interner, which holds the values behind the numbers in a `State`: every distinct node state,
/// message and recorded history. It also caches the result of every handler call. All threads of a
/// check share one interner.
pub struct Interner<A: Subject, G: Ghost<A>> {
    pub(crate) number: u32,
    pub(crate) actors: Vec<A>,
    pub(crate) has_variants: bool,
    pub(crate) ghost: G,
    pub(crate) settings: Settings<A>,
    locals: Arena<Local<A>>,
    envelopes: Arena<Envelope<A::Msg>>,
    pub(crate) timers: Arena<A::Timer>,
    pub(crate) records: Arena<InternedHistory<G::Record>>,
    pub(crate) item_facts: Arena<ItemFacts>,
    pub(crate) topics: Arena<G::Topic>,
    pub(crate) facts: Arena<TopicFactsOf<A, G>>,
    pub(crate) effects: Arena<G::Effect>,
    pub(crate) steps: boxcar::Vec<NodeLocalStep>,
    /// Maps a local state and an input, packed into one integer, to an index in `steps`.
    step_numbers: SharedMap<u64, u32>,
    /// Caches the results of [`Interner::update_history`]. The key packs its two arguments into one
    /// integer.
    observed: SharedMap<u64, HistoryUpdate>,
    pub(crate) dropped_messages: DroppedMessages,
}

impl<A: Subject, G: Ghost<A>> Interner<A, G> {
    /// Creates an empty interner, and registers it globally so that `Debug` can print its states.
    #[inline]
    pub(crate) fn new(actors: Vec<A>, ghost: G, settings: Settings<A>) -> Arc<Self> {
        Arc::new_cyclic(|interner: &Weak<Self>| Interner {
            number: crate::state::register_universe(interner.clone()),
            has_variants: (0..actors.len()).any(|node| !ghost.variants(node).is_empty()),
            actors,
            ghost,
            settings,
            locals: Arena::new(),
            envelopes: Arena::new(),
            timers: Arena::new(),
            records: Arena::new(),
            item_facts: Arena::new(),
            topics: Arena::new(),
            facts: Arena::new(),
            effects: Arena::new(),
            steps: boxcar::Vec::new(),
            step_numbers: SharedMap::default(),
            observed: SharedMap::default(),
            dropped_messages: DroppedMessages::default(),
        })
    }

    /// Returns the actors, including the clients.
    #[inline]
    pub fn actors(&self) -> &[A] {
        &self.actors
    }

    /// Returns the [`Ghost`]: the observer that records the history of a run, and checks the
    /// specification's rules against it.
    #[inline]
    pub fn ghost(&self) -> &G {
        &self.ghost
    }

    /// Returns the settings of the checked system, such as the bounds of the search.
    #[inline]
    pub fn settings(&self) -> &Settings<A> {
        &self.settings
    }

    /// Returns how many distinct local states, messages, recorded histories and handler calls the
    /// search has seen so far, in that order.
    #[inline]
    pub fn sizes(&self) -> [usize; 4] {
        [self.locals.len(), self.envelopes.len(), self.records.len(), self.steps.count()]
    }

    /// Returns whether any handler call so far has panicked.
    pub(crate) fn has_panicked(&self) -> bool {
        self.steps.iter().any(|(_, step)| step.panicked.is_some())
    }

    #[inline]
    pub(crate) fn local_state(&self, local: u32) -> &Local<A> {
        self.locals.get(local)
    }

    #[inline]
    pub(crate) fn envelope(&self, envelope: u32) -> &Envelope<A::Msg> {
        self.envelopes.get(envelope)
    }

    /// Returns the node that a message is addressed to.
    #[inline]
    pub(crate) fn destination_node(&self, envelope: u32) -> usize {
        usize::from(self.envelope(envelope).dst)
    }

    #[inline]
    pub(crate) fn timer(&self, timer: u32) -> &A::Timer {
        self.timers.get(timer)
    }

    #[inline]
    pub(crate) fn history_record(&self, record: u32) -> &G::Record {
        &self.records.get(record).record
    }

    #[inline]
    pub(crate) fn step(&self, step: u32) -> &NodeLocalStep {
        &self.steps[step as usize]
    }

    /// Compares the messages with the interned numbers `a` and `b`. The order depends on their
    /// contents only, so it is the same in every process and thread.
    #[inline]
    pub(crate) fn compare_messages(&self, a: u32, b: u32) -> Ordering {
        if a == b {
            return Ordering::Equal;
        }
        let a = self.envelope(a);
        let b = self.envelope(b);
        a.key.cmp(&b.key).then_with(|| (a.dst, a.src, &a.msg).cmp(&(b.dst, b.src, &b.msg)))
    }

    /// Returns the index in `steps` of the step that a node in the local state `local` takes on
    /// `input`. Runs the node's handler only if that step is not cached yet.
    #[inline]
    pub(crate) fn find_or_run_step(&self, local: u32, input: InputNumber) -> u32 {
        if let Some(cached) = cache::with_thread_cache(self.number, |cache| cache.get_step(local, input)) {
            return cached.step;
        }
        let step = self.find_or_run_step_via_shared_table(local, input);
        let cached = CachedStep { step, delivery_kind: DeliveryLiveness::Unknown };
        cache::with_thread_cache(self.number, |cache| cache.insert_step(local, input, cached));
        step
    }

    /// The slow path of `find_or_run_step`: looks in the table that all threads share, and runs the
    /// handler on a miss.
    #[cold]
    #[inline]
    fn find_or_run_step_via_shared_table(&self, local: u32, input: InputNumber) -> u32 {
        let key = u64::from(local) << 32 | u64::from(input);
        if let Some(step) = self.step_numbers.get(&key) {
            return *step;
        }
        let step = self.run_handler(self.local_state(local).node, Some(local), input);
        // Another thread may have added the same step meanwhile. In that case use the existing
        // entry, so that each key has exactly one step number.
        *self.step_numbers.entry(key).or_insert_with(|| index_to_u32(self.steps.push(step)))
    }

    /// Stores `record`, the recorded history of a run, unless an equal one is stored already.
    /// Returns the number that identifies it.
    #[inline]
    pub(crate) fn intern_history_record(&self, record: G::Record) -> u32 {
        self.records.intern(InternedHistory { record, facts: LazyField::default() })
    }

    /// Interns a local state, and returns its number. `timers` must be sorted.
    #[inline]
    pub(crate) fn intern_local_state(
        &self,
        node: usize,
        state: A::State,
        stored: Option<A::Storage>,
        timers: &[u32],
    ) -> u32 {
        self.locals.intern(LocalParts {
            facts: LazyField::default(),
            node,
            state,
            stored,
            timers: timers.iter().map(|timer| self.timer(*timer).clone()).collect(),
            timer_numbers: copy_of(timers),
        })
    }

    #[inline]
    pub(crate) fn intern_envelope(&self, src: Id, dst: Id, msg: A::Msg) -> u32 {
        let byte = |id: Id| usize::from(id).min(255) as u64;
        let key = byte(dst) << 56 | byte(src) << 48 | stable_hash(&msg) >> 16;
        let reducible = (self.settings.reducible)(&msg);
        let once = (self.settings.once)(src, &msg);
        self.envelopes.intern(Envelope { src, dst, msg, key, reducible, once, facts: LazyField::default() })
    }

    /// Decodes an input number into the message, timeout or start that it stands for.
    #[inline]
    pub(crate) fn decode_input(&self, input: InputNumber) -> Input<A::Msg, A::Timer> {
        if input == RESTART_INPUT {
            Input::Start
        } else if input & INPUT_IS_TIMER_BIT != 0 {
            Input::Timeout(self.timer(input & !(INPUT_IS_TIMER_BIT | VARIANT_MASK)).clone())
        } else {
            let envelope = self.envelope(input & !VARIANT_MASK);
            Input::Deliver { src: envelope.src, msg: envelope.msg.clone() }
        }
    }

    /// Adds a step to the recorded history by calling `Ghost::observe`, and caches the result.
    /// `record` and `effect` are the interned numbers of the history and of the step's
    /// `Ghost::Effect`. A step without an effect changes nothing.
    #[inline]
    pub(crate) fn update_history(&self, record: u32, effect: Option<u32>) -> HistoryUpdate {
        let Some(effect) = effect else { return HistoryUpdate::unchanged(record) };
        let key = u64::from(record) << 32 | u64::from(effect);
        if let Some(result) = cache::with_thread_cache(self.number, |cache| cache.observed.get(&key).copied()) {
            return result;
        }
        let result = self.update_history_via_shared_table(key, record, effect);
        cache::with_thread_cache(self.number, |cache| cache.observed.insert(key, result));
        result
    }

    /// The slow path of `observe`: looks in the table that all threads share, and calls the `Ghost`
    /// on a miss.
    #[cold]
    #[inline]
    fn update_history_via_shared_table(&self, key: u64, record: u32, effect: u32) -> HistoryUpdate {
        if let Some(result) = self.observed.get(&key) {
            return *result;
        }
        let observation = self.ghost.observe(self.history_record(record), self.effects.get(effect));
        let record = observation.record.map_or(record, |record| self.intern_history_record(record));
        let result = HistoryUpdate { record, broken: observation.broken };
        self.observed.insert(key, result);
        result
    }
}

impl<A: Subject, G: Ghost<A>> DescribeState for Interner<A, G> {
    #[inline]
    fn describe(&self, state: &State, f: &mut Formatter<'_>) -> fmt::Result {
        text::write_state(self, state, f)
    }
}
