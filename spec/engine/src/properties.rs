//! Converts the engine's rules and predicates into `stateright` properties.
//!
//! stateright evaluates a property through a plain function pointer, which cannot capture which
//! rule to check. So the rule's index is a const parameter of a generic function, and that function
//! is instantiated once for each index.

use crate::cache::{self, CachedPredicates};
use crate::state::{PredicateCacheKey, State, copy_of};
use crate::system::System;
use crate::{Depends, Ghost, Subject, View};
use smallvec::SmallVec;
use stateright::{Expectation, Property};
use std::sync::atomic::Ordering;

/// The name of a built-in rule. The search removes messages that have no effect (*dead* messages)
/// from the network. That is sound only if such a message would have no effect in any later state
/// either, which this rule checks.
pub const DEAD_STAYS_DEAD: &str = "dead-stays-dead";
/// The name of the built-in rule that no handler panics.
pub const NO_PANIC: &str = "no-panic";
/// The name of the single property that combines all rules during an exhaustive search.
pub(crate) const COMBINED_PROPERTY_NAME: &str = "every-rule";
/// The maximum number of rules that a specification (a [`Ghost`]) can define. Each rule takes one
/// of the low bits in the `u32` mask of broken rules.
pub const RULES_MAX: usize = 29;
/// The maximum number of state predicates that a specification (a [`Ghost`]) can define.
pub const PREDICATES_MAX: usize = 48;

/// The bit in `State::broken` that is set if a message that was dropped as having no effect would
/// have had one later (the rule [`DEAD_STAYS_DEAD`]).
pub(crate) const DROPPED_MESSAGE_VIOLATION_BIT: u32 = 1 << 31;
/// The bit in `State::broken` that is set if a handler has panicked (the rule [`NO_PANIC`]).
pub(crate) const PANIC_BIT: u32 = 1 << 30;
/// A bit in `State::broken`, set if the step into the state exceeded the bounds of the search. The
/// search takes such a step only to report a rule that the step breaks, so the state has no
/// successors.
pub(crate) const OUT_OF_BOUNDS_BIT: u32 = 1 << 29;

type PropertyCondition<A, G> = fn(&System<A, G>, &State) -> bool;

/// The result of evaluating the properties in a state.
pub(crate) struct StateCheck<Names> {
    /// False only if the state is the first violation that this run finds. Later violations are not
    /// reported.
    pub(crate) holds: bool,
    /// The names of the `Sometimes` predicates that the state is the first to satisfy.
    pub(crate) witnessed: Names,
}

impl<A: Subject, G: Ghost<A>> System<A, G> {
    /// Returns each rule and predicate as a separate property, so that stateright's web interface
    /// can list them by name.
    #[inline]
    pub(crate) fn named_properties(&self) -> Vec<Property<Self>> {
        let rules = rule_conditions::<A, G>();
        let mut properties: Vec<_> = self
            .rules()
            .iter()
            .map(|rule| Property::always(rule.name, rules[rule.bit.trailing_zeros() as usize]))
            .collect();
        let conditions = predicate_conditions::<A, G>();
        for (index, predicate) in self.predicates().iter().enumerate() {
            properties.push(match predicate.expectation {
                // stateright's web interface itself puts "sometimes" before the name.
                Expectation::Sometimes => {
                    let name = predicate.name.strip_prefix("sometimes ").unwrap_or(predicate.name);
                    Property::sometimes(name, conditions[index])
                }
                _ => Property::always(predicate.name, conditions[index]),
            });
        }
        properties
    }

    /// Returns the properties for an exhaustive run. All invariants are combined into one property.
    /// Each `Sometimes` predicate adds another, until a state that satisfies it (a witness) is
    /// found.
    ///
    /// A short list makes the search faster: stateright's checkers evaluate every listed property
    /// in every state, and store a path again for each state that satisfies a `Sometimes` property.
    /// The checkers call this function before each block of states, so the list can shrink during
    /// the run.
    #[inline]
    pub(crate) fn combined_properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![Property::always(COMBINED_PROPERTY_NAME, all_invariants_hold)];
        let conditions = witness_conditions::<A, G>();
        let found = self.control.found.load(Ordering::Relaxed);
        for (index, predicate) in self.predicates().iter().enumerate() {
            if predicate.expectation == Expectation::Sometimes && found & 1 << index == 0 {
                properties.push(Property::sometimes(predicate.name, conditions[index]));
            }
        }
        properties
    }

    /// Evaluates the properties in `state`.
    #[inline]
    pub(crate) fn check_state(&self, state: &State) -> StateCheck<impl Iterator<Item = &'static str>> {
        let true_predicates = self.true_predicates(state, predicates_to_evaluate(self));
        let found = &self.control.found;
        let witnessed = true_predicates & !self.property_tables.always & !found.load(Ordering::Relaxed);
        let new_witnesses = if witnessed == 0 { 0 } else { witnessed & !found.fetch_or(witnessed, Ordering::Relaxed) };
        StateCheck {
            holds: self.check_invariants(state, true_predicates),
            witnessed: set_bit_indexes(new_witnesses).map(|index| self.predicates()[index].name),
        }
    }

    /// Returns false if `state` is the first violation that this run finds. `true_predicates` is a
    /// bit mask of the predicates that hold in `state`.
    #[inline]
    fn check_invariants(&self, state: &State, true_predicates: u64) -> bool {
        let control = &self.control;
        let holds = match &control.focus {
            None => state.broken == 0 && true_predicates & self.property_tables.always == self.property_tables.always,
            Some(focus) => {
                state.broken & focus.rule_mask == 0
                    && true_predicates & focus.invariant_mask == focus.invariant_mask
                    && true_predicates & focus.witness_mask == 0
            }
        };
        // Report only the first violation. stateright's checkers finish their current block of
        // states before they stop, and would overwrite the first counterexample with later ones.
        holds || control.violated.swap(true, Ordering::Relaxed)
    }

    /// Evaluates the predicates in the bit mask `wanted`, and returns a mask of those that hold in
    /// `state`.
    #[inline]
    pub(crate) fn true_predicates(&self, state: &State, wanted: u64) -> u64 {
        let masks_by_dependency = &self.property_tables.masks_by_dependency;
        let wanted_among = |depends: Depends| masks_by_dependency[depends as usize] & wanted;
        let mut true_predicates =
            if wanted_among(Depends::Each) == 0 { 0 } else { self.true_per_node_predicates(state) };
        if wanted_among(Depends::Record) | wanted_among(Depends::Locals) | wanted_among(Depends::Both) != 0 {
            true_predicates |= self.true_node_and_history_predicates(state, wanted);
        }
        if wanted_among(Depends::Facts) != 0 {
            true_predicates |= self.true_fact_predicates(state);
        }
        if wanted_among(Depends::All) != 0 {
            true_predicates |= self.evaluate_predicate_group(state, Depends::All);
        }
        true_predicates & wanted
    }

    /// Returns a bit mask of the single-node predicates that hold at every node.
    #[inline]
    fn true_per_node_predicates(&self, state: &State) -> u64 {
        state.locals.iter().fold(
            self.property_tables.masks_by_dependency[Depends::Each as usize],
            |true_predicates, local| {
                let known =
                    cache::with_thread_cache(self.interner.number, |cache| cache.predicate_results.get(local).copied());
                true_predicates
                    & known.unwrap_or_else(|| {
                        let true_predicates = self.evaluate_node_predicates(*local);
                        cache::with_thread_cache(self.interner.number, |cache| {
                            cache.predicate_results.insert(*local, true_predicates)
                        });
                        true_predicates
                    })
            },
        )
    }

    #[inline]
    fn evaluate_node_predicates(&self, local: u32) -> u64 {
        let holds = |index: &usize| self.interner.ghost.evaluate_at(*index, self.interner.local_state(local));
        set_bit_indexes(self.property_tables.masks_by_dependency[Depends::Each as usize])
            .filter(holds)
            .fold(0, |true_predicates, index| true_predicates | 1 << index)
    }

    /// Evaluates the predicates that read only extracts of a state ([`Depends::Facts`]), and
    /// returns a bit mask of those that hold in `state`. Uses cached results where possible.
    #[inline]
    fn true_fact_predicates(&self, state: &State) -> u64 {
        let items = self.interner.fact_ids_of_state(state);
        if let Some(true_predicates) = self.property_tables.results_by_state_facts.get(&items[..]) {
            return *true_predicates;
        }
        let mut true_predicates = self.property_tables.masks_by_dependency[Depends::Facts as usize];
        self.interner.for_each_fact_set(&items, |topic, facts| {
            let known = self.property_tables.results_by_topic_facts.get(facts).map(|known| *known);
            true_predicates &= known.unwrap_or_else(|| {
                let true_predicates = self.evaluate_topic_predicates(topic, facts);
                self.property_tables.results_by_topic_facts.insert(facts.into(), true_predicates);
                true_predicates
            });
        });
        self.property_tables.results_by_state_facts.insert(items.into_boxed_slice(), true_predicates);
        true_predicates
    }

    /// Returns a bit mask of the [`Depends::Facts`] predicates that hold for `topic`. A fact is a
    /// value derived from a state, and a topic is a group of facts that one predicate reads.
    /// `numbers` are the indexes of the topic's facts in `Interner::facts`.
    #[cold]
    #[inline]
    fn evaluate_topic_predicates(&self, topic: G::Topic, numbers: &[u32]) -> u64 {
        let interner = &*self.interner;
        let facts = || numbers.iter().map(|number| &interner.facts.get(*number).facts);
        let holds = |index: &usize| interner.ghost.evaluate_facts(*index, topic, facts());
        set_bit_indexes(self.property_tables.masks_by_dependency[Depends::Facts as usize])
            .filter(holds)
            .fold(0, |true_predicates, index| true_predicates | 1 << index)
    }

    /// Evaluates the predicates that read the nodes' local states, the recorded history or both,
    /// and returns a bit mask of those that hold. Reuses this thread's previous result if it was
    /// for the same local states and history, and covers `wanted`.
    #[inline]
    fn true_node_and_history_predicates(&self, state: &State, wanted: u64) -> u64 {
        let matches_state = |((locals, ghost), known): (&PredicateCacheKey, u64)| {
            *ghost == state.ghost && locals[..] == state.locals[..] && wanted & !known == 0
        };
        let last_result = cache::with_thread_cache(self.interner.number, |cache| {
            cache
                .last_evaluation
                .as_ref()
                .filter(|last_evaluation| matches_state((&last_evaluation.key, last_evaluation.wanted)))
                .map(|last_evaluation| last_evaluation.true_predicates)
        });
        last_result.unwrap_or_else(|| {
            let key: PredicateCacheKey = (copy_of(&state.locals), state.ghost);
            let true_predicates = self.true_predicates_via_shared_cache(state, &key, wanted);
            cache::with_thread_cache(self.interner.number, |cache| {
                cache.last_evaluation = Some(CachedPredicates { key, wanted, true_predicates })
            });
            true_predicates
        })
    }

    /// The slow path of `true_node_and_history_predicates`: looks in the caches that all threads
    /// share, and evaluates the predicates on a miss.
    #[inline]
    fn true_predicates_via_shared_cache(&self, state: &State, key: &PredicateCacheKey, wanted: u64) -> u64 {
        let mut true_predicates = 0;
        for depends in [Depends::Record, Depends::Locals, Depends::Both] {
            if self.property_tables.masks_by_dependency[depends as usize] & wanted == 0 {
                continue;
            }
            let part: PredicateCacheKey = match depends {
                Depends::Record => (SmallVec::new(), key.1),
                Depends::Locals => (copy_of(&key.0), u32::MAX),
                _ => (copy_of(&key.0), key.1),
            };
            let shared_cache = &self.property_tables.predicate_results[depends as usize];
            let known = shared_cache.get(&part).map(|true_predicates| *true_predicates);
            true_predicates |= known.unwrap_or_else(|| {
                let true_predicates = self.evaluate_predicate_group(state, depends);
                shared_cache.insert(part, true_predicates);
                true_predicates
            });
        }
        true_predicates
    }

    /// Evaluates one group of predicates: those that read the part of a state that `depends` names.
    /// Returns a bit mask of those that hold in `state`.
    #[inline]
    fn evaluate_predicate_group(&self, state: &State, depends: Depends) -> u64 {
        let view = View { interner: &*self.interner, state };
        let holds = |index: &usize| self.interner.ghost.evaluate(*index, &view);
        set_bit_indexes(self.property_tables.masks_by_dependency[depends as usize])
            .filter(holds)
            .fold(0, |true_predicates, index| true_predicates | 1 << index)
    }

    /// Returns the names of the properties violated in a state: the rules broken by the step that
    /// led to it, and the invariants that are false in it.
    #[inline]
    pub fn violated(&self, state: &State) -> Vec<&'static str> {
        let true_predicates = self.true_predicates(state, u64::MAX);
        let rules = self.rules().iter().filter(|rule| state.broken & rule.bit != 0).map(|rule| rule.name);
        let predicates = self.predicates().iter().enumerate().filter_map(|(index, predicate)| {
            let is_violated = predicate.expectation == Expectation::Always && true_predicates & 1 << index == 0;
            is_violated.then_some(predicate.name)
        });
        rules.chain(predicates).collect()
    }
}

/// Returns the indexes of the bits that are set in `mask`.
#[inline]
fn set_bit_indexes(mask: u64) -> impl Iterator<Item = usize> {
    (0..u64::BITS as usize).filter(move |index| mask & 1 << index != 0)
}

/// Returns a bit mask of the predicates that the run still has to evaluate. A `Sometimes` predicate
/// is dropped once some state has satisfied it. If the search targets a single property, the mask
/// holds no predicate other than that property.
#[inline]
fn predicates_to_evaluate<A: Subject, G: Ghost<A>>(system: &System<A, G>) -> u64 {
    let control = &system.control;
    match &control.focus {
        None => system.property_tables.always | !control.found.load(Ordering::Relaxed),
        Some(focus) => focus.invariant_mask | focus.witness_mask,
    }
}

#[inline]
fn all_invariants_hold<A: Subject, G: Ghost<A>>(system: &System<A, G>, state: &State) -> bool {
    system.check_invariants(state, system.true_predicates(state, predicates_to_evaluate(system)))
}

#[inline]
fn rule_holds<A: Subject, G: Ghost<A>, const BIT: u32>(_: &System<A, G>, state: &State) -> bool {
    state.broken & 1 << BIT == 0
}

#[inline]
fn predicate_holds<A: Subject, G: Ghost<A>, const INDEX: usize>(system: &System<A, G>, state: &State) -> bool {
    system.true_predicates(state, 1 << INDEX) != 0
}

/// Whether `state` is the first state found that satisfies the predicate `INDEX`.
#[inline]
fn is_first_satisfying_state<A: Subject, G: Ghost<A>, const INDEX: usize>(
    system: &System<A, G>,
    state: &State,
) -> bool {
    let found = &system.control.found;
    found.load(Ordering::Relaxed) & 1 << INDEX == 0
        && system.true_predicates(state, 1 << INDEX) != 0
        && found.fetch_or(1 << INDEX, Ordering::Relaxed) & 1 << INDEX == 0
}

macro_rules! instances {
    ($function:ident: $($index:literal)*) => {
        [$($function::<A, G, $index>),*]
    };
}

#[inline]
fn rule_conditions<A: Subject, G: Ghost<A>>() -> [PropertyCondition<A, G>; 32] {
    instances!(rule_holds: 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25 26 27 28 29 30 31)
}

macro_rules! predicate_instances {
    ($function:ident) => {
        instances!($function: 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23
            24 25 26 27 28 29 30 31 32 33 34 35 36 37 38 39 40 41 42 43 44 45 46 47)
    };
}

#[inline]
fn predicate_conditions<A: Subject, G: Ghost<A>>() -> [PropertyCondition<A, G>; PREDICATES_MAX] {
    predicate_instances!(predicate_holds)
}

#[inline]
fn witness_conditions<A: Subject, G: Ghost<A>>() -> [PropertyCondition<A, G>; PREDICATES_MAX] {
    predicate_instances!(is_first_satisfying_state)
}
