//! The interface through which the caller supplies everything except the actors: the recorded
//! history of a run, the rules, and the bounds of the system.

use crate::interner::{Envelope, Interner, Local};
use crate::{State, Subject};
use actor_step::Input;
use stateright::Expectation;
use stateright::actor::Id;
use std::fmt::Debug;
use std::hash::Hash;

/// Defines what the model checker checks. An implementation records the history of a run, says
/// which steps break a rule, and says which steps are within bounds.
///
/// The result of every method must depend on its arguments alone, because the engine caches results
/// instead of calling again.
#[allow(unused_variables, reason = "the names document the arguments that a default ignores")]
pub trait Ghost<A: Subject>: Sized + Send + Sync + 'static {
    /// The history that the checker records during a run, such as the votes that were sent. It is
    /// part of every state, so the less it records, the fewer distinct states there are.
    type Record: Clone + Eq + Hash + Debug + Send + Sync + 'static;

    /// The data from a step that `observe` needs to update the recorded history. The engine caches
    /// the result of `observe` for equal effects, so an effect should hold no more data than
    /// necessary.
    type Effect: Eq + Hash + Send + Sync + 'static;

    /// The type of a grouping key. Predicates that declare [`Depends::Facts`] look at small
    /// extracts of a state ([`Ghost::Facts`]), and compare only extracts that have the same key. In
    /// Paxos, for example, one key could group a node's promise with the votes that the node has
    /// sent.
    type Topic: Copy + Ord + Hash + Send + Sync + 'static;

    /// A small extract of one node, one message or the recorded history, which holds just the data
    /// that predicates need. The engine caches the result of predicates for equal extracts, so this
    /// type should hold no more data than necessary.
    type Facts: Eq + Hash + Send + Sync + 'static;

    /// Returns the empty history, before any node has started.
    fn initial(&self) -> Self::Record;

    /// Extracts from a step the data that `observe` needs to update the recorded history. Returns
    /// `None` if `observe` can be skipped: whatever the history is, the step leaves it unchanged
    /// and breaks none of the rules that depend on it.
    fn effect(&self, step: &StepView<'_, A>) -> Option<Self::Effect>;

    /// Adds a step to the recorded history, by applying the step's `effect` to `record`. Returns
    /// the new record, if it changed, and the rules that the step breaks given this history.
    ///
    /// A step that changes no node and sends nothing new should leave the history unchanged, so
    /// that the engine can skip the step.
    fn observe(&self, record: &Self::Record, effect: &Self::Effect) -> Observed<Self::Record>;

    /// Checks the rules that need only this one step, and no history. Returns the broken rules as a
    /// bit mask.
    ///
    /// The engine normally removes messages that have no effect from the network. It keeps a
    /// message whose delivery breaks one of these rules, so that the search finds the violation.
    fn breaks(&self, step: &StepView<'_, A>) -> u32 {
        0
    }

    /// Returns other implementations of the actor `node`. The search runs each step of the node
    /// once with the node's own actor, and once with each of these alternatives.
    fn variants(&self, node: usize) -> &[A] {
        &[]
    }

    /// Returns the rules that `step` breaks as a bit mask, like [`Self::breaks`]. `variant` says
    /// which actor took the step: an index into the alternative actors of [`Self::variants`], or
    /// `None` for the node's own actor.
    fn rules_broken_by_variant(&self, variant: Option<usize>, step: &StepView<'_, A>) -> u32 {
        self.breaks(step)
    }

    /// Returns text to append to the description of a step of `node`. The text says which of the
    /// alternative actors in [`Self::variants`] took the step.
    fn describe_variant(&self, node: usize, variant: Option<usize>) -> String {
        String::new()
    }

    /// Whether the search may remove `message`, which `src` has sent, from the network when its
    /// delivery to `receiver` has no effect. `by_kind` is the default answer, which
    /// [`Settings::reducible`](crate::Settings::reducible) gave by looking at the message alone.
    fn may_remove(&self, src: Id, receiver: &Local<A>, message: &A::Msg, by_kind: bool) -> bool {
        by_kind
    }

    /// Returns a bit mask of the events that `step` may be. `effect` is what [`Self::effect`] gave
    /// for it. The engine also computes steps that no run takes, so this proves no event.
    fn events(&self, step: &StepView<'_, A>, effect: Option<&Self::Effect>) -> u32 {
        0
    }

    /// Reports that `node` has taken a step with these [`events`](Self::events), within the bounds.
    /// `after` is the state that the step led to. This is called for every transition.
    fn note_events(&self, events: u32, node: usize, after: &View<'_, A, Self>) {}

    /// Says whether the search may take `step`. If the step is of a kind that may occur only a
    /// limited number of times in a run, also says which limit applies.
    fn cost(&self, step: &StepView<'_, A>) -> Cost {
        Cost::Free
    }

    /// Returns the rules that a step can break.
    fn rules(&self) -> Vec<Rule> {
        Vec::new()
    }

    /// Returns the properties that the checker evaluates on the states that it reaches.
    fn predicates(&self) -> Vec<Predicate> {
        Vec::new()
    }

    /// Whether the predicate at `index` in [`Ghost::predicates`] holds in the state `view`. The
    /// implementation may read only the parts of the state that [`Predicate::depends`] declares.
    fn evaluate(&self, index: usize, view: &View<'_, A, Self>) -> bool {
        true
    }

    /// Whether the predicate at `index` holds for one node's local state. Used for predicates that
    /// declare [`Depends::Each`].
    fn evaluate_at(&self, index: usize, local: &Local<A>) -> bool {
        true
    }

    /// Extracts from a node's state and storage the data that predicates need: see
    /// [`Depends::Facts`].
    fn facts_of_node(&self, node: usize, state: &A::State, stored: &Option<A::Storage>) -> Vec<TopicFactsOf<A, Self>> {
        Vec::new()
    }

    /// Extracts from a message in flight the data that predicates need: see [`Depends::Facts`].
    fn facts_of_message(&self, src: Id, message: &A::Msg) -> Vec<TopicFactsOf<A, Self>> {
        Vec::new()
    }

    /// Extracts from the recorded history the data that predicates need: see [`Depends::Facts`].
    /// For each topic (grouping key), at most one returned element may be marked as context
    /// ([`Part::Given`]).
    fn facts_of_record(&self, record: &Self::Record) -> Vec<TopicFactsOf<A, Self>> {
        Vec::new()
    }

    /// Returns the IDs of the conditions that are true of the history `record`. The implementation
    /// defines these conditions and their IDs. Data extracted for predicates can be tagged with
    /// such an ID ([`TopicFacts::hinge`]), and is then hidden from predicates unless the ID is in
    /// this list.
    fn hinges(&self, record: &Self::Record) -> Vec<u64> {
        Vec::new()
    }

    /// Lets the engine skip irrelevant facts when it evaluates predicates. Returns true if `shown`
    /// may affect the result of a predicate, and false if the engine can skip it.
    ///
    /// `shown` holds facts extracted from a node or a message. `given` holds the facts on the same
    /// topic that were extracted from the recorded history.
    ///
    /// The engine asks only about conditional facts (see `TopicFacts::hinge`), and only when their
    /// condition holds.
    fn bears(&self, shown: &TopicFactsOf<A, Self>, given: &Self::Facts) -> bool {
        true
    }

    /// Whether the predicate at `index` holds for these facts on one topic. Used for predicates
    /// that declare [`Depends::Facts`]. Such a predicate holds in a state if all calls for that
    /// state return true.
    ///
    /// A topic has two kinds of facts. [`Part::Asked`] facts are checked one at a time, each in a
    /// call of its own. [`Part::Given`] facts are the context, and every call gets all of them. A
    /// topic without `Asked` facts gets a single call.
    ///
    /// `facts` has no duplicates and no particular order.
    fn evaluate_facts<'a>(
        &self,
        index: usize,
        topic: Self::Topic,
        facts: impl Iterator<Item = &'a Self::Facts>,
    ) -> bool {
        true
    }

    /// Returns a short description of a message, for counterexamples and stateright's web
    /// interface.
    fn describe_message(&self, message: &A::Msg) -> String {
        format!("{message:?}")
    }

    /// Returns a short description of a timer.
    fn describe_timer(&self, timer: &A::Timer) -> String {
        format!("{timer:?}")
    }

    /// Describes the local state of a node, as pairs of field name and value.
    fn describe_local(&self, local: &Local<A>) -> Vec<(String, String)> {
        let field = |name: &str, value: &dyn Debug| (name.to_string(), format!("{value:?}"));
        vec![field("state", &local.state), field("stored", &local.stored), field("timers", &local.timers)]
    }

    /// Describes the recorded history, as pairs of field name and value.
    fn describe_record(&self, record: &Self::Record) -> Vec<(String, String)> {
        vec![("record".into(), format!("{record:?}"))]
    }
}

/// A [`Ghost`] that records nothing and has no rules.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoGhost;

impl<A: Subject> Ghost<A> for NoGhost {
    type Record = ();
    type Effect = ();
    type Topic = ();
    type Facts = ();

    fn initial(&self) {}

    fn effect(&self, _: &StepView<'_, A>) -> Option<()> {
        None
    }

    fn observe(&self, (): &(), (): &()) -> Observed<()> {
        Observed::default()
    }
}

/// Data for predicates (*facts*) that was extracted from a node, a message or the recorded history.
/// Predicates compare it only with other data that has the same `topic`. See [`Depends::Facts`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TopicFacts<T, F> {
    /// The key by which these facts are grouped with others. A predicate sees one group at a time.
    pub topic: T,
    /// Whether these facts are checked on their own, or are the context for checking other facts.
    pub part: Part,
    /// An optional condition under which predicates see these facts. Hiding the facts in states
    /// where they are irrelevant lets more states share one cached result.
    ///
    /// The number stands for a condition on the recorded history; the implementation of `Ghost`
    /// chooses the numbering. [`Ghost::hinges`] lists the conditions that hold in a state.
    /// Predicates see these facts only if their condition is listed and [`Ghost::bears`] does not
    /// rule them out.
    ///
    /// With `None`, predicates always see the facts. Use `None` for facts that come from the
    /// recorded history itself: predicates do not see such facts if they have a condition.
    pub hinge: Option<u64>,
    /// The data that was extracted from the node, message or history, and that predicates receive.
    pub facts: F,
}

/// The [`TopicFacts`] type of the [`Ghost`] `G`.
pub type TopicFactsOf<A, G> = TopicFacts<<G as Ghost<A>>::Topic, <G as Ghost<A>>::Facts>;

/// Says how a predicate uses a piece of data that was extracted from a state ([`TopicFacts`]): as
/// the data to check, or as background for checking other data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Part {
    /// The data is background for checking other data. Every evaluation of the predicate receives
    /// all background data with the same topic (grouping key).
    Given,
    /// The data is what the predicate checks. The predicate is evaluated once for each such piece
    /// of data, together with all background data ([`Part::Given`]) that has the same topic.
    Asked,
}

/// What [`Ghost::observe`] found for one step: the updated history, and the rules that were broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed<R> {
    /// The recorded history after the step, or `None` if the step left it unchanged.
    pub record: Option<R>,
    /// A bit mask of the rules that the step broke.
    pub broken: u32,
}

impl<R> Default for Observed<R> {
    fn default() -> Self {
        Observed { record: None, broken: 0 }
    }
}

/// How a step counts against the limits that keep the model checker's search finite.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Cost {
    /// The step is out of bounds: it is not taken.
    Forbidden,
    /// The step does not count against any limit.
    #[default]
    Free,
    /// The step counts against the limit with this index in
    /// [`Settings::caps`](crate::Settings::caps). The step is out of bounds if earlier steps on its
    /// path have already used up that limit.
    Counter(usize),
}

/// A safety rule that is checked on each step (state transition), rather than on each state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The name under which violations of the rule are reported.
    pub name: &'static str,
    /// The bit that stands for this rule in the mask of broken rules, [`Observed::broken`]. Only
    /// the lowest [`RULES_MAX`](crate::RULES_MAX) bits may be used.
    pub bit: u32,
}

/// A named property that the checker evaluates on the states that it reaches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Predicate {
    /// The name under which the predicate is reported.
    pub name: &'static str,
    /// Whether the predicate must hold in every state or in at least one. `Eventually` is not
    /// supported.
    pub expectation: Expectation,
    /// The components of the state that the predicate looks at.
    pub depends: Depends,
}

/// The components of a state that a predicate looks at. Fewer components mean fewer evaluations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depends {
    /// The predicate looks only at the recorded history, and is evaluated once for each distinct
    /// history.
    Record,
    /// The predicate looks only at the nodes' local states, and is evaluated once for each distinct
    /// combination of them.
    Locals,
    /// The predicate looks at the nodes' local states and the recorded history, and is evaluated
    /// once for each distinct combination of them.
    Both,
    /// The predicate looks at one node at a time, through [`Ghost::evaluate_at`], and is evaluated
    /// once for each distinct local state. It holds in a state of the system if it holds at every
    /// node.
    Each,
    /// The predicate looks only at *facts*: small extracts of a state, such as the votes of one
    /// acceptor. Many states have the same facts, and so share one cached result.
    ///
    /// The `Ghost` extracts facts from the nodes, the messages in flight and the recorded history,
    /// and groups them by topic. [`Ghost::evaluate_facts`] checks each topic separately. A message
    /// that the engine has removed because it can have no more effect yields no facts.
    Facts,
    /// The predicate looks at the whole state, including the messages in flight, and is evaluated
    /// in every state. It does not see messages that the engine has removed because they can have
    /// no more effect.
    All,
}

/// A step of one node, as passed to the methods of [`Ghost`].
pub struct StepView<'a, A: Subject> {
    /// The node that took the step.
    pub node: usize,
    /// The message, timeout or start that triggered the step.
    pub input: &'a Input<A::Msg, A::Timer>,
    /// The node's state before the step. A node has no state before its first start, so for that
    /// step this field equals `after`.
    pub before: &'a A::State,
    /// The node's storage before the step.
    pub stored_before: &'a Option<A::Storage>,
    /// The node's state after the step.
    pub after: &'a A::State,
    /// The node's storage after the step.
    pub stored_after: &'a Option<A::Storage>,
    /// The messages that the node sent, with their destinations, in the order of sending and
    /// without duplicates. Messages to IDs that belong to no actor are included.
    pub sends: &'a [(Id, &'a A::Msg)],
    /// Whether the step is a crash followed by a restart.
    pub restart: bool,
    /// Whether this step is the node's first start. The first starts of all nodes produce the
    /// initial state of the search.
    pub first: bool,
}

/// A read-only view of a state, on which predicates are evaluated.
pub struct View<'a, A: Subject, G: Ghost<A>> {
    pub(crate) interner: &'a Interner<A, G>,
    pub(crate) state: &'a State,
}

impl<'a, A: Subject, G: Ghost<A>> View<'a, A, G> {
    /// Returns the number of nodes, including the clients.
    pub fn nodes(&self) -> usize {
        self.state.locals.len()
    }

    /// Returns the local state of a node.
    pub fn local(&self, node: usize) -> &'a Local<A> {
        self.interner.local_state(self.state.locals[node])
    }

    /// Returns the ID under which the engine stores the local state of `node`. Equal local states
    /// have the same ID.
    pub fn local_number(&self, node: usize) -> u32 {
        self.state.locals[node]
    }

    /// Returns the local states of all nodes, in the order of their IDs.
    pub fn locals(&self) -> impl Iterator<Item = &'a Local<A>> + use<'a, A, G> {
        let interner = self.interner;
        self.state.locals.iter().map(move |local| interner.local_state(*local))
    }

    /// Returns the recorded history.
    pub fn record(&self) -> &'a G::Record {
        self.interner.history_record(self.state.ghost)
    }

    /// Returns the extracts of this state (*facts*) on which the predicates that declare
    /// [`Depends::Facts`] are evaluated. Each element holds the arguments of one call of
    /// [`Ghost::evaluate_facts`]: a topic, and a set of facts on it.
    pub fn facts_by_topic(&self) -> Vec<(G::Topic, Vec<&'a G::Facts>)> {
        let interner = self.interner;
        let mut all = Vec::new();
        interner.for_each_fact_set(&interner.fact_ids_of_state(self.state), |topic, numbers| {
            all.push((topic, numbers.iter().map(|number| &interner.facts.get(*number).facts).collect()));
        });
        all
    }

    /// Returns the messages in flight.
    pub fn messages(&self) -> impl Iterator<Item = &'a Envelope<A::Msg>> + use<'a, A, G> {
        let interner = self.interner;
        self.state.network.iter().map(move |message| interner.envelope(*message))
    }
}
