//! Implements `stateright`'s `Model` for a system of actors: the initial state, the possible
//! actions and the successor of each action.

use crate::arena::SharedMap;
use crate::interner::{HistoryUpdate, INPUT_IS_TIMER_BIT, Interner, RESTART_INPUT};
use crate::path::StepRecord;
use crate::properties::{
    DEAD_STAYS_DEAD, DROPPED_MESSAGE_VIOLATION_BIT, NO_PANIC, OUT_OF_BOUNDS_BIT, PANIC_BIT, PREDICATES_MAX, RULES_MAX,
};
use crate::reduction::DeliveryEffectsInState;
use crate::state::{Action, PredicateCacheKey, State};
use crate::variants::VARIANT_MASK;
use crate::{Cost, Ghost, Predicate, Rule, Settings, Subject, path, text};
use smallvec::SmallVec;
use stateright::{Expectation, Model, Path, Property};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// A function that draws a path of steps as an SVG image, for stateright's web interface.
pub type Svg<A, G> = fn(&System<A, G>, &[StepRecord<A>]) -> Option<String>;

/// The system to check, as a `stateright` model. It consists of actors that may crash, a network,
/// and an observer ([`Ghost`]) that records the history of a run and checks each step against the
/// rules. The network loses, duplicates, delays and reorders messages.
///
/// Clones share their caches, such as the results of handlers and predicates.
pub struct System<A: Subject, G: Ghost<A>> {
    pub(crate) interner: Arc<Interner<A, G>>,
    pub(crate) property_tables: Arc<PropertyTables>,
    pub(crate) control: Arc<SearchControl>,
    pub(crate) initial: Arc<State>,
    prefix: Arc<Vec<Action>>,
    pub(crate) start: Arc<State>,
    svg: Option<Svg<A, G>>,
    /// [`System::append_successors`], as compiled by the optimised crate that has built the system.
    pub(crate) expand: Expand<A, G>,
}

type Expand<A, G> = fn(&System<A, G>, &State, &mut Vec<(Action, State)>);

/// The properties of a system and the caches of their results. All clones of the system share them.
#[derive(Default)]
pub(crate) struct PropertyTables {
    rules: Vec<Rule>,
    predicates: Vec<Predicate>,
    /// A bit mask of the invariants, the predicates that must hold in every state.
    pub(crate) always: u64,
    /// For each variant of [`Depends`](crate::Depends), which names a part of a state, a bit mask
    /// of the predicates that read that part.
    pub(crate) masks_by_dependency: [u64; 6],
    /// Three caches of predicate results: for predicates that read only the recorded history, only
    /// the nodes' local states, or both (the first three variants of [`Depends`](crate::Depends)).
    /// A key identifies those parts of a state. A value has a bit set for each predicate that
    /// holds.
    pub(crate) predicate_results: [SharedMap<PredicateCacheKey, u64>; 3],
    /// Cached results of the predicates that read only *facts*: small extracts of a state, such as
    /// its votes (see `facts.rs`). The key identifies all facts of one state, as
    /// [`Interner::fact_ids_of_state`] returns them. The value has a bit set for each predicate
    /// that holds.
    pub(crate) results_by_state_facts: SharedMap<Box<[u32]>, u64>,
    /// A finer-grained cache of predicate results, used after a miss in `results_by_state_facts`.
    /// Its key covers only one *topic*: a group of extracts of a state (such as votes) that a
    /// predicate compares with each other. Different states often have such a group in common.
    pub(crate) results_by_topic_facts: SharedMap<Box<[u32]>, u64>,
}

/// The options and flags of one search, shared by all its threads.
#[derive(Default)]
pub(crate) struct SearchControl {
    /// Whether all invariants are combined into one property, which makes a search faster. If
    /// false, each property is listed under its own name, as stateright's web interface (the
    /// Explorer) needs.
    pub(crate) combines_invariants: bool,
    /// Set to end the search. From then on, states get no successors.
    pub(crate) stop: AtomicBool,
    /// Whether the search has skipped the successors of some state because `stop` was set. If so,
    /// the search is not exhaustive.
    pub(crate) is_truncated: AtomicBool,
    /// A bit mask of the `Sometimes` predicates that some visited state has already satisfied.
    pub(crate) found: AtomicU64,
    /// Whether a violation was found.
    pub(crate) violated: AtomicBool,
    /// The only property to check, or `None` to check all of them.
    pub(crate) focus: Option<PropertyFilter>,
}

/// Selects the single property that a search checks. There is one bit mask for each kind of
/// property: rules on steps, invariants and `Sometimes` predicates. Only the selected property's
/// bit is set.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PropertyFilter {
    /// The name of the property.
    pub(crate) name: &'static str,
    /// The bit of the selected property if that is a rule on steps, and otherwise 0. The search
    /// ends at a step that breaks the rule.
    pub(crate) rule_mask: u32,
    /// The bit of the selected property if that is an invariant, and otherwise 0. The search ends
    /// in a state that violates the invariant.
    pub(crate) invariant_mask: u64,
    /// The bit of the selected property if that is a `Sometimes` predicate (one that some reachable
    /// state must satisfy), and otherwise 0. The search ends in a state that satisfies the
    /// predicate.
    pub(crate) witness_mask: u64,
}

impl PropertyFilter {
    /// Selects no property at all, so that no violation ends the search.
    const NO_PROPERTIES: PropertyFilter = PropertyFilter { name: "", rule_mask: 0, invariant_mask: 0, witness_mask: 0 };
}

impl<A: Subject, G: Ghost<A>> Clone for System<A, G> {
    #[inline]
    fn clone(&self) -> Self {
        System {
            interner: Arc::clone(&self.interner),
            property_tables: Arc::clone(&self.property_tables),
            control: Arc::clone(&self.control),
            initial: Arc::clone(&self.initial),
            prefix: Arc::clone(&self.prefix),
            start: Arc::clone(&self.start),
            svg: self.svg,
            expand: self.expand,
        }
    }
}

impl<A: Subject, G: Ghost<A>> System<A, G> {
    /// Creates a system whose nodes have just started with empty storage.
    ///
    /// # Panics
    ///
    /// - If a rule's `bit` is not a single bit among the lowest `RULES_MAX`, or two rules share it.
    /// - If there are more than `PREDICATES_MAX` predicates, or one of them expects `Eventually`.
    /// - If two rules or predicates have the same name.
    /// - If a node panics at its first start.
    #[inline]
    pub fn new(actors: Vec<A>, ghost: G, settings: Settings<A>) -> Self {
        let mut rules = ghost.rules();
        let used = rules.iter().fold(0u32, |used, rule| {
            let is_valid_bit = rule.bit.is_power_of_two() && rule.bit.trailing_zeros() < RULES_MAX as u32;
            assert!(
                is_valid_bit && used & rule.bit == 0,
                "the `bit` of rule {} must be one of the lowest {RULES_MAX} bits, and not be used by another rule",
                rule.name
            );
            used | rule.bit
        });
        assert!(used & (DROPPED_MESSAGE_VIOLATION_BIT | PANIC_BIT | OUT_OF_BOUNDS_BIT) == 0);
        rules.push(Rule { name: NO_PANIC, bit: PANIC_BIT });
        if settings.reduce {
            rules.push(Rule { name: DEAD_STAYS_DEAD, bit: DROPPED_MESSAGE_VIOLATION_BIT });
        }
        let predicates = ghost.predicates();
        assert!(predicates.len() <= PREDICATES_MAX, "the engine supports at most {PREDICATES_MAX} predicates");
        let mut names: Vec<_> =
            rules.iter().map(|rule| rule.name).chain(predicates.iter().map(|predicate| predicate.name)).collect();
        names.sort_unstable();
        assert!(names.windows(2).all(|pair| pair[0] != pair[1]), "two properties have the same name: {names:?}");
        let mut always = 0;
        let mut masks_by_dependency = [0; 6];
        for (index, predicate) in predicates.iter().enumerate() {
            masks_by_dependency[predicate.depends as usize] |= 1 << index;
            match predicate.expectation {
                Expectation::Always => always |= 1 << index,
                Expectation::Sometimes => {}
                Expectation::Eventually => {
                    panic!("predicate {}: `Eventually` is not supported; use `Always` or `Sometimes`", predicate.name)
                }
            }
        }
        let interner = Interner::new(actors, ghost, settings);
        let initial = Arc::new(initial_state(&interner));
        System {
            interner,
            property_tables: Arc::new(PropertyTables {
                rules,
                predicates,
                always,
                masks_by_dependency,
                ..PropertyTables::default()
            }),
            control: Arc::default(),
            start: Arc::clone(&initial),
            initial,
            prefix: Arc::default(),
            svg: None,
            expand: Self::append_successors,
        }
    }

    /// Moves the start of the search to the state that the actions of `prefix` lead to.
    ///
    /// The counters that bound a run, including the count of restarts, are reset to zero in that
    /// state. So the prefix uses up none of the search's budget.
    ///
    /// # Panics
    ///
    /// If an action of `prefix` has no successor state, because it changes nothing or exceeds the
    /// bounds.
    #[inline]
    pub fn after(mut self, prefix: Vec<Action>) -> Self {
        let mut state = (*self.start).clone();
        for (index, action) in prefix.iter().enumerate() {
            let next = self.next_state(&state, *action);
            state = next.unwrap_or_else(|| {
                panic!(
                    "action {index} passed to `System::after` changes nothing or is out of bounds: {}",
                    self.name(action)
                )
            });
        }
        Arc::make_mut(&mut self.prefix).extend(prefix);
        state.counters.iter_mut().for_each(|counter| *counter = 0);
        state.restarts = 0;
        self.start = Arc::new(state);
        self
    }

    /// Sets the function with which stateright's web interface (the Explorer) draws a path.
    #[inline]
    pub fn with_svg(mut self, svg: Svg<A, G>) -> Self {
        self.svg = Some(svg);
        self
    }

    /// Returns a clone of this system with its own search options and stop flags, given by
    /// `control`.
    #[inline]
    pub(crate) fn with_search_control(&self, control: SearchControl) -> Self {
        System { control: Arc::new(control), ..self.clone() }
    }

    /// Returns this system, changed so that a run can continue after it breaks a rule. Replaying a
    /// counterexample needs this, because the path may violate other properties on the way.
    #[inline]
    pub fn past_violations(&self) -> Self {
        self.with_search_control(SearchControl {
            focus: Some(PropertyFilter::NO_PROPERTIES),
            ..SearchControl::default()
        })
    }

    /// Returns the table that stores each distinct node state, message and timer once. A [`State`]
    /// refers to these values by number.
    #[inline]
    pub fn interner(&self) -> &Interner<A, G> {
        &self.interner
    }

    /// Returns the rules that steps can break, including the engine's built-in rules such as
    /// `no-panic`.
    #[inline]
    pub fn rules(&self) -> &[Rule] {
        &self.property_tables.rules
    }

    /// Returns the names of all properties that can be violated: the rules and the invariants.
    #[inline]
    pub fn violations_named(&self) -> Vec<&'static str> {
        let always =
            self.property_tables.predicates.iter().filter(|predicate| predicate.expectation == Expectation::Always);
        self.property_tables.rules.iter().map(|rule| rule.name).chain(always.map(|predicate| predicate.name)).collect()
    }

    /// Returns the predicates on states.
    #[inline]
    pub fn predicates(&self) -> &[Predicate] {
        &self.property_tables.predicates
    }

    /// Returns the state in which the search begins: the initial state, advanced by the actions
    /// that were passed to [`System::after`].
    #[inline]
    pub fn start(&self) -> &State {
        &self.start
    }

    /// Returns the state in which the nodes have just started, before any actions that were passed
    /// to [`System::after`].
    #[inline]
    pub fn initial(&self) -> &State {
        &self.initial
    }

    /// Returns the actions that lead from [`System::initial`] to [`System::start`].
    #[inline]
    pub fn prefix(&self) -> &[Action] {
        &self.prefix
    }

    /// Returns the view of `state` on which predicates are evaluated.
    #[inline]
    pub fn view<'a>(&'a self, state: &'a State) -> crate::View<'a, A, G> {
        crate::View { interner: &*self.interner, state }
    }

    /// Returns the display name of a node: the name of its actor, followed by its ID.
    #[inline]
    pub fn who(&self, node: usize) -> String {
        text::node_name(&self.interner, node)
    }

    /// Describes an action in one line.
    #[inline]
    pub fn name(&self, action: &Action) -> String {
        text::describe_action(&self.interner, action)
    }

    /// Returns the index under which `Interner::steps` caches the result of running a node's
    /// handler for `action` in `state`.
    #[inline]
    pub(crate) fn cached_step_index(&self, state: &State, action: Action) -> u32 {
        let (node, input) = match action {
            Action::Deliver(message) => (self.interner.destination_node(message & !VARIANT_MASK), message),
            Action::Timeout(node, timer) => (node as usize, INPUT_IS_TIMER_BIT | timer),
            Action::Restart(node) => (node as usize, RESTART_INPUT),
        };
        self.interner.find_or_run_step(state.locals[node], input)
    }

    /// Adds the actions that are possible in a state to `actions`. Their order is the same in every
    /// process.
    #[inline]
    pub(crate) fn list_actions(&self, state: &State, actions: &mut Vec<Action>) {
        let first = actions.len();
        actions.extend(state.network.iter().map(|message| Action::Deliver(*message)));
        for (node, local) in state.locals.iter().enumerate() {
            let timers = &self.interner.local_state(*local).timer_numbers;
            actions.extend(timers.iter().map(|timer| Action::Timeout(node as u32, *timer)));
        }
        let settings = &self.interner.settings;
        if settings.restarts_max.is_none_or(|max| state.restarts < max) {
            let nodes = (0..state.locals.len()).filter(|node| settings.may_restart(*node));
            actions.extend(nodes.map(|node| Action::Restart(node as u32)));
        }
        if self.interner.has_variants {
            self.append_variant_actions(state, actions, first);
        }
    }

    /// Whether `action` is possible in `state`, that is, whether [`System::list_actions`] would
    /// list it.
    #[inline]
    pub(crate) fn is_action_enabled(&self, state: &State, action: Action) -> bool {
        match action {
            Action::Deliver(message) if message & VARIANT_MASK == 0 => state.network.contains(&message),
            Action::Timeout(node, timer) if timer & VARIANT_MASK == 0 => {
                self.interner.local_state(state.locals[node as usize]).timer_numbers.contains(&timer)
            }
            _ => {
                let mut actions = Vec::new();
                self.list_actions(state, &mut actions);
                actions.contains(&action)
            }
        }
    }

    /// Calls `each` with every action that changes the state, and with the state that it leads to.
    #[inline]
    pub(crate) fn successors(
        &self,
        state: &State,
        actions: impl Iterator<Item = Action>,
        mut each: impl FnMut(Action, State),
    ) {
        let expansion = self.interner.settings.reduce.then(|| self.interner.delivery_effects_in_state(state));
        for action in actions {
            if let Some(next) = self.successor(state, expansion.as_deref(), action) {
                each(action, next);
            }
        }
    }

    /// Returns the state that `action` leads to. Returns `None` if the action changes nothing. Also
    /// returns `None` if the action exceeds the limits of the search, unless it breaks a rule.
    #[inline]
    fn successor(&self, state: &State, expansion: Option<&DeliveryEffectsInState>, action: Action) -> Option<State> {
        if state.broken & OUT_OF_BOUNDS_BIT != 0 {
            return None;
        }
        let interner = &*self.interner;
        let number = match (expansion, action) {
            (Some(expansion), Action::Deliver(message)) => expansion.delivery_step_index(message),
            _ => None,
        };
        let number = number.unwrap_or_else(|| self.cached_step_index(state, action));
        let step = interner.step(number);
        let action = action.plain();
        let HistoryUpdate { record: ghost, mut broken } = interner.update_history(state.ghost, step.effect);
        broken |= step.breaks;
        if step.panicked.is_some() {
            broken |= PANIC_BIT;
        }
        let consumed = match action {
            Action::Deliver(message) => interner.envelope(message).once,
            _ => false,
        };
        let changes_node = step.next != step.local;
        let changes_nothing = !changes_node && ghost == state.ghost && broken == 0 && !consumed;
        if changes_nothing && step.sends.iter().all(|send| state.network.contains(send)) {
            return None;
        }
        let mut next = state.clone();
        let mut is_out_of_bounds = match step.cost {
            Cost::Free => false,
            Cost::Forbidden => true,
            Cost::Counter(index) => {
                next.counters[index] += 1;
                next.counters[index] > interner.settings.caps.get(index).copied().unwrap_or(0)
            }
        };
        if let (Action::Restart(_), Some(max)) = (action, interner.settings.restarts_max) {
            next.restarts += 1;
            is_out_of_bounds |= next.restarts > max;
        }
        if is_out_of_bounds {
            // Skip a step that exceeds the bounds, unless it also breaks a rule. The search takes
            // such a step anyway, so that the violation is reported.
            if broken == 0 {
                return None;
            }
            broken |= OUT_OF_BOUNDS_BIT;
        }
        next.locals[step.node] = step.next;
        next.ghost = ghost;
        if let (Action::Deliver(message), true) = (action, consumed) {
            next.network.retain(|present| *present != message);
        }
        for send in &step.sends {
            insert_message(interner, &mut next.network, *send);
        }
        if let Some(expansion) = expansion {
            if changes_node && interner.record_step_and_detect_violation(number) {
                broken |= DROPPED_MESSAGE_VIOLATION_BIT;
            }
            broken |= interner.remove_dead_messages(
                &mut next,
                expansion.live_messages_except_to((changes_node || consumed).then_some(step.node)),
            );
            // The step's only effect was to send messages, and those were just removed because they
            // can never affect their receivers. So the state is unchanged, and there is no
            // successor.
            if changes_nothing && broken == 0 && next.network == state.network {
                return None;
            }
        }
        next.broken = broken;
        if !is_out_of_bounds {
            interner.ghost.note_events(step.events, step.node, &self.view(&next));
        }
        Some(next)
    }
}

/// Inserts a message into the sorted list of messages in flight, unless it is already there.
#[inline]
pub(crate) fn insert_message<A: Subject, G: Ghost<A>>(
    interner: &Interner<A, G>,
    network: &mut SmallVec<u32, 24>,
    message: u32,
) {
    if !network.contains(&message) {
        let index = network.partition_point(|present| interner.compare_messages(*present, message).is_lt());
        network.insert(index, message);
    }
}

/// Builds the state in which each node has just started with empty storage.
#[inline]
fn initial_state<A: Subject, G: Ghost<A>>(interner: &Interner<A, G>) -> State {
    let mut state = State {
        interner: interner.number,
        salt: interner.settings.salt,
        locals: SmallVec::new(),
        network: SmallVec::new(),
        ghost: interner.intern_history_record(interner.ghost.initial()),
        counters: interner.settings.caps.iter().map(|_| 0).collect(),
        restarts: 0,
        broken: 0,
    };
    for node in 0..interner.actors.len() {
        let number = interner.run_first_start_step(node);
        let step = interner.step(number);
        state.locals.push(step.next);
        state.broken |= step.breaks;
        let HistoryUpdate { record: ghost, broken } = interner.update_history(state.ghost, step.effect);
        state.ghost = ghost;
        state.broken |= broken;
        for send in &step.sends {
            insert_message(interner, &mut state.network, *send);
        }
    }
    if interner.settings.reduce {
        state.broken |= interner.remove_dead_messages(&mut state, std::iter::empty());
    }
    state
}

impl<A: Subject, G: Ghost<A>> Model for System<A, G> {
    type State = State;
    type Action = Action;

    #[inline]
    fn init_states(&self) -> Vec<State> {
        vec![(*self.start).clone()]
    }

    #[inline]
    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        // A state that breaks a rule has no successors, unless the search is restricted to a
        // different property.
        if state.broken & self.control.focus.map_or(u32::MAX, |focus| focus.rule_mask) != 0 {
            return;
        }
        if self.control.stop.load(Ordering::Relaxed) {
            self.control.is_truncated.store(true, Ordering::Relaxed);
            return;
        }
        self.list_actions(state, actions);
    }

    #[inline]
    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let expansion = self.interner.settings.reduce.then(|| self.interner.delivery_effects_in_state(state));
        self.successor(state, expansion.as_deref(), action)
    }

    #[inline]
    fn properties(&self) -> Vec<Property<Self>> {
        if self.control.combines_invariants { self.combined_properties() } else { self.named_properties() }
    }

    #[inline]
    fn format_action(&self, action: &Action) -> String {
        self.name(action)
    }

    #[inline]
    fn format_step(&self, state: &State, action: Action) -> Option<String> {
        let next = self.next_state(state, action)?;
        Some(text::describe_step(self, &path::build_step_record(self, state, action, &next)))
    }

    #[inline]
    fn as_svg(&self, path: Path<State, Action>) -> Option<String> {
        let svg = self.svg?;
        svg(self, &path::replay(self, &path.into_actions()))
    }
}
