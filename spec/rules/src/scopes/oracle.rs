//! Gives the search engine a scope's bounds, its rules for steps and its predicates on states, by
//! implementing the engine's trait [`Ghost`].

use super::bound::{self, Bound};
use super::prefix::{BEGINNING, InitialState, Played};
use super::witness::{self, WitnessRule};
use super::{ScopeOf, network};
use crate::collections::collect;
use crate::engine::{
    self, Cost, Depends, Ghost, Local, Observed, Part, Predicate, StepRecord, StepView, TopicFacts, View,
};
use crate::properties::audit::AuditOf;
use crate::properties::bootstrap::{self, FOUNDED_IF_NEW};
use crate::properties::effect::{Effect, digest};
use crate::properties::events::{self, Event};
use crate::properties::inputs;
use crate::properties::invariant::{self, ClauseFacts, Facts, Topic};
use crate::properties::participants::{MsgOf, ParticipantOf, ParticipantStateOf, Stored};
use crate::properties::progress::{self, Frozen, Memo};
use crate::properties::record::RecordOf;
use crate::properties::recovery::{self, RECOVERY};
use crate::properties::specified::Specified;
use crate::properties::step::Seen;
use crate::properties::step_checker::{Rule, StepChecker};
use crate::properties::timers;
use crate::properties::transition::stored_or_empty;
use crate::properties::unlisted::is_unlisted;
use crate::scopes::display;
use dashmap::DashMap;
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::Timer;
use rustc_hash::FxBuildHasher;
use smallvec::SmallVec;
use stateright::Expectation;
use stateright::actor::Id;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};

/// The property that no old member is needed once a membership change is complete. The new members
/// take over from a certain slot on. When the change is complete, a majority of the new voters must
/// have stored all earlier slots as decided. The same holds when a node says that it may be
/// switched off, which only a removed node may say.
pub const SUCCESSORS: &str = "successors-have-all";

/// The property that the proved invariant holds in each state.
pub const INDUCTIVE_INVARIANT: &str = "inductive-invariant";

/// A condition that must hold in every state.
#[derive(Clone, Copy)]
enum StateProperty {
    TimersSet,
    Progress,
    Successors,
    Bootstrap,
    Recovery,
    Invariant,
}

impl StateProperty {
    /// The name of the property, and which parts of a state it depends on.
    fn property(self) -> (&'static str, Depends) {
        match self {
            StateProperty::TimersSet => ("timers-set", Depends::Each),
            StateProperty::Progress => ("progress", Depends::Locals),
            StateProperty::Successors => (SUCCESSORS, Depends::Locals),
            StateProperty::Bootstrap => (FOUNDED_IF_NEW, Depends::Both),
            StateProperty::Recovery => (RECOVERY, Depends::Each),
            StateProperty::Invariant => (INDUCTIVE_INVARIANT, Depends::Facts),
        }
    }
}

/// The checker for the steps and states of one scope, in the form that the search engine needs.
pub struct Oracle<M: Specified = Kv> {
    scope: ScopeOf<M>,
    step_checker: StepChecker<M>,
    /// For each replica, one copy for each of its alternative measurements except the first.
    variants: Vec<Vec<ParticipantOf<M>>>,
    witnesses: Vec<WitnessRule<Oracle<M>, M>>,
    state_properties: Vec<StateProperty>,
    schedules: Memo<M>,
    progress: DashMap<(usize, SmallVec<u32, 5>), bool, FxBuildHasher>,
    /// Whether `recovery` holds, by the node and the digest of what it has stored.
    recovered: DashMap<(usize, u64), bool, FxBuildHasher>,
    /// The mask of the rules that some step has exercised so far.
    asked: AtomicU32,
    /// The mask of the events that the search has reached so far.
    reached: AtomicU32,
}

impl<M: Specified> Oracle<M> {
    const WITNESSES: [WitnessRule<Oracle<M>, M>; 17] = witness::rules();

    /// Creates the checker for `scope`. `step_checker` checks the single steps.
    pub fn new(scope: ScopeOf<M>, step_checker: StepChecker<M>) -> Self {
        let mut variants = vec![Vec::new(); scope.measured.len()];
        for (node, all) in scope.measured.iter().enumerate() {
            for measured in &all[1..] {
                let mut replica = step_checker.replica_of(node.into()).clone();
                replica.set_measurements(*measured);
                variants[node].push(ParticipantOf::Replica { replica, first_client: scope.replicas.into() });
            }
        }
        let schedules = Memo::of(scope.nodes());
        let progress = (!scope.progress.is_empty()).then_some(StateProperty::Progress);
        let successors = step_checker.names_members.then_some(StateProperty::Successors);
        let bootstrap = (!scope.initial_members().is_empty()).then_some(StateProperty::Bootstrap);
        let recovery = scope.recovers.then_some(StateProperty::Recovery);
        let asked =
            [Some(StateProperty::TimersSet), progress, successors, bootstrap, recovery, Some(StateProperty::Invariant)];
        let state_properties = asked.into_iter().flatten().collect();
        let common = scope.witnesses.iter().map(|witness| Self::WITNESSES[*witness as usize]);
        let witnesses = common.chain(scope.machine_witnesses.iter().copied()).collect();
        Oracle {
            scope,
            step_checker,
            variants,
            witnesses,
            state_properties,
            schedules,
            progress: DashMap::default(),
            recovered: DashMap::default(),
            asked: AtomicU32::new(0),
            reached: AtomicU32::new(0),
        }
    }

    pub fn scope(&self) -> &ScopeOf<M> {
        &self.scope
    }

    fn broken_anyway(&self, variant: Option<usize>, seen: &Seen<'_, AuditOf<M>>) -> Vec<(Rule, String)> {
        let replica = match variant.map(|variant| &self.variants[usize::from(seen.node)][variant]) {
            Some(ParticipantOf::Replica { replica, .. }) => replica,
            _ => self.step_checker.replica_of(seen.node),
        };
        self.step_checker.broken_by(
            replica,
            self.scope.measured.iter().flatten().any(|measured| measured.takes_snapshot),
            seen,
        )
    }

    /// Whether the search has exercised the property `name` so far. A main property needs its
    /// event, such as an answered read for `linearizable`. Any other rule needs a step that it
    /// applies to. Always true for the other properties that are checked in every state.
    pub fn was_asked(&self, name: &str) -> bool {
        if let Some(event) = Event::needed_by(name) {
            return self.reached.load(Ordering::Relaxed) & event.bit() != 0;
        }
        let rule = Rule::ALL.into_iter().find(|rule| rule.name() == name);
        rule.is_none_or(|rule| self.asked.load(Ordering::Relaxed) & rule.bit() != 0)
    }

    /// A step as the rules see it; `None` if a client took it.
    fn seen<'a>(step: &StepView<'a, ParticipantOf<M>>, sends: &'a [(Id, MsgOf<M>)]) -> Option<Seen<'a, AuditOf<M>>> {
        Some(Seen {
            node: step.node.into(),
            input: step.input,
            before: step.before.replica()?,
            stored_before: step.stored_before,
            after: step.after.replica()?,
            stored_after: step.stored_after,
            sends,
        })
    }

    /// A step of a recorded path as the rules see it; `None` if a client took it.
    pub fn seen_of_path<'a>(
        step: &'a StepRecord<ParticipantOf<M>>,
        sends: &'a [(Id, MsgOf<M>)],
    ) -> Option<Seen<'a, AuditOf<M>>> {
        Some(Seen {
            node: step.node.into(),
            input: &step.input,
            before: step.before.state.replica()?,
            stored_before: &step.before.stored,
            after: step.after.state.replica()?,
            stored_after: &step.after.stored,
            sends,
        })
    }

    /// The rules that a step breaks, each with the reason.
    pub fn reasons(&self, record: &RecordOf<M>, step: &StepRecord<ParticipantOf<M>>) -> Vec<(Rule, String)> {
        let sends: Vec<_> = step.sends.iter().map(|(dst, message, _)| (*dst, message.clone())).collect();
        let Some(seen) = Self::seen_of_path(step, &sends) else { return Vec::new() };
        let mut reasons = self.broken_anyway(step.action.variant(), &seen);
        reasons.extend(self.step_checker.observe(record, &Effect::of(&seen)).1);
        reasons
    }

    /// Describes the two values that are chosen in one slot, if there are two. It considers the
    /// fixed steps that set up the scope's initial state, followed by `steps`.
    pub(super) fn disagreement(&self, steps: &[StepRecord<ParticipantOf<M>>]) -> Option<String> {
        let beginning = self.scope.begin(Some(BEGINNING)).ok()?;
        let played = beginning.steps.iter().filter_map(Played::effect);
        let taken = steps.iter().filter_map(|step| Some(Effect::of(&Self::seen_of_path(step, &[])?)));
        self.step_checker.disagreement(played.chain(taken))
    }

    /// Explains why the replicas in `view` would not make progress once faults end: no leader
    /// emerges, a request stays unanswered, or the leader does not stay in office. Returns `None`
    /// if they make progress.
    pub fn no_progress(&self, view: &View<'_, ParticipantOf<M>, Oracle<M>>) -> Option<String> {
        let frozen = self.frozen(view);
        self.scope.progress.iter().find_map(|links| {
            links.nodes().find_map(|first| progress::tell(&self.schedules, &frozen, links, first.into()))
        })
    }

    /// Checks liveness from the state `view`: whether a leader emerges once faults end. The check
    /// is repeated for each set of working network links that the scope lists, and with each linked
    /// node as the first to time out.
    ///
    /// The result for one set of links depends only on that set and on the states of the linked
    /// replicas, so these two form the key under which it is cached.
    fn makes_progress(&self, view: &View<'_, ParticipantOf<M>, Oracle<M>>) -> bool {
        let frozen = OnceCell::new();
        self.scope.progress.iter().enumerate().all(|(index, links)| {
            let numbers = links.nodes().map(|node| view.local_number(node.into())).collect();
            let key = (index, numbers);
            if let Some(known) = self.progress.get(&key) {
                return *known;
            }
            let frozen = frozen.get_or_init(|| self.frozen(view));
            let holds =
                links.nodes().all(|first| progress::check(&self.schedules, frozen, links, first.into()).is_ok());
            self.progress.insert(key, holds);
            holds
        })
    }

    /// Describes a replica's missing or superfluous timer, if there is one.
    pub fn timer_amiss(view: &View<'_, ParticipantOf<M>, Oracle<M>>) -> Option<String> {
        view.locals().find_map(|local| Some(format!("node {} {}", local.node, Self::timer_amiss_at(local)?)))
    }

    /// Reports a node that considers a membership change complete while the old members are still
    /// needed.
    pub fn complete_too_early(view: &View<'_, ParticipantOf<M>, Oracle<M>>) -> Option<String> {
        let all: Vec<&Local<ParticipantOf<M>>> = view.locals().collect();
        all.iter().find_map(|local| {
            let state = local.state.replica()?;
            let settings = state.executor.settings.as_ref()?;
            let (ruling, latest) = settings.configurations.latest();
            let has_all = |voter: &Id| {
                let stored = all.get(usize::from(*voter)).and_then(|local| local.stored.as_ref());
                stored.is_some_and(|stored| stored.decided >= ruling)
            };
            let voters = latest.voters().filter(has_all).count();
            let count = latest.voters().count();
            let node = local.node;
            let has_left = state.has_left(node.into());
            if has_left && (latest.members.contains_key(&Id::from(node)) || node >= settings.next_number) {
                return Some(format!("node {node} says that it may be switched off, and was not removed"));
            }
            let claim =
                if has_left { "says that it may be switched off" } else { "takes the change of members for complete" };
            let is_complete = ruling > 0 && (has_left || state.durable.decided >= settings.complete_at());
            (is_complete && voters * 2 <= count).then(|| {
                format!(
                    "node {node} {claim}, but only {voters} of {count} voters have stored every slot below {ruling}"
                )
            })
        })
    }

    /// Reports a cluster that is bootstrapped at the wrong feature level.
    pub fn founded_wrongly(&self, view: &View<'_, ParticipantOf<M>, Oracle<M>>) -> Option<String> {
        let replicas: Vec<_> = view.locals().filter_map(|local| local.state.replica()).collect();
        bootstrap::broken(&self.step_checker, &self.scope.initial_members(), view.record(), &replicas)
    }

    /// Recovers a cluster from this node's storage, and describes how that cluster fails, if it
    /// does.
    pub(super) fn not_recovered(&self, local: &Local<ParticipantOf<M>>) -> Option<String> {
        recovery::broken(self.schedules.replicas().get(local.node)?, local.node.into(), local.stored.as_ref()?)
    }

    fn timer_amiss_at(local: &Local<ParticipantOf<M>>) -> Option<String> {
        timers::amiss(local.state.replica()?, &local.timers)
    }

    /// The first clause of the proved invariant that fails for these facts on `topic`.
    pub fn clause_broken<'a>(&self, topic: Topic, facts: impl Iterator<Item = &'a Facts>) -> Option<&'static str> {
        invariant::broken(&self.step_checker.configuration, self.step_checker.collapse, topic, facts)
    }

    fn frozen(&self, view: &View<'_, ParticipantOf<M>, Oracle<M>>) -> BTreeMap<Id, Frozen> {
        let frozen = |local: &Local<ParticipantOf<M>>| {
            let state = local.state.replica()?.clone();
            Some((local.node.into(), Frozen::new(&self.schedules, state, local.timers.clone())))
        };
        collect(view.locals().filter_map(frozen))
    }
}

fn topic_facts(facts: Vec<ClauseFacts>) -> Vec<TopicFacts<Topic, Facts>> {
    let part = |alone| if alone { Part::Asked } else { Part::Given };
    let facts = facts.into_iter();
    facts
        .map(|ClauseFacts { topic, alone, of, facts }| TopicFacts { topic, part: part(alone), hinge: of, facts })
        .collect()
}

fn mask(broken: &[(Rule, String)]) -> u32 {
    broken.iter().fold(0, |mask, (rule, _)| mask | rule.bit())
}

impl<M: Specified> Ghost<ParticipantOf<M>> for Oracle<M> {
    type Record = RecordOf<M>;
    type Effect = Effect<M>;
    type Topic = Topic;
    type Facts = Facts;

    fn initial(&self) -> RecordOf<M> {
        RecordOf::new(self.step_checker.collapse)
    }

    #[inline(never)]
    fn effect(&self, step: &StepView<'_, ParticipantOf<M>>) -> Option<Effect<M>> {
        if step.first {
            return None;
        }
        let sends: Vec<_> = step.sends.iter().map(|(dst, message)| (*dst, (*message).clone())).collect();
        let seen = Self::seen(step, &sends)?;
        let effect = Effect::of(&seen);
        self.asked.fetch_or(Rule::asked(&seen, &effect), Ordering::Relaxed);
        Some(effect).filter(|effect| !effect.is_nothing())
    }

    #[inline(never)]
    fn observe(&self, record: &RecordOf<M>, effect: &Effect<M>) -> Observed<RecordOf<M>> {
        let (after, broken) = self.step_checker.observe(record, effect);
        Observed { record: (after != *record).then_some(after), broken: mask(&broken) }
    }

    #[inline(never)]
    fn events(&self, step: &StepView<'_, ParticipantOf<M>>, effect: Option<&Effect<M>>) -> u32 {
        events::candidates(&self.step_checker, step, effect)
    }

    #[inline]
    fn note_events(&self, candidates: u32, node: usize, after: &View<'_, ParticipantOf<M>, Self>) {
        let new = candidates & !self.reached.load(Ordering::Relaxed);
        // Threads share `reached`, so it is written only when it changes.
        let confirmed = if new == 0 { 0 } else { events::confirmed(new, node, after) };
        if confirmed != 0 {
            self.reached.fetch_or(confirmed, Ordering::Relaxed);
        }
    }

    fn variants(&self, node: usize) -> &[ParticipantOf<M>] {
        self.variants.get(node).map_or(&[], Vec::as_slice)
    }

    fn describe_variant(&self, node: usize, variant: Option<usize>) -> String {
        variant.map_or_else(String::new, |variant| inputs::in_words(&self.scope.measured[node][variant + 1]))
    }

    fn may_remove(&self, src: Id, receiver: &Local<ParticipantOf<M>>, message: &MsgOf<M>, by_kind: bool) -> bool {
        let Some(state) = receiver.state.replica() else { return by_kind };
        // The receiver ignores a node that has joined until it has applied the entry that adds it.
        let replica = self.step_checker.replica_of(receiver.node.into());
        let may_be_listed_later = self.scope.joining.contains(&src.into()) && is_unlisted(replica, state, src);
        !may_be_listed_later && network::may_remove(&self.scope, receiver.node, state, message, by_kind)
    }

    fn breaks(&self, step: &StepView<'_, ParticipantOf<M>>) -> u32 {
        self.rules_broken_by_variant(None, step)
    }

    #[inline(never)]
    fn rules_broken_by_variant(&self, variant: Option<usize>, step: &StepView<'_, ParticipantOf<M>>) -> u32 {
        if step.first {
            return 0;
        }
        let sends: Vec<_> = step.sends.iter().map(|(dst, message)| (*dst, (*message).clone())).collect();
        Self::seen(step, &sends).map_or(0, |seen| mask(&self.broken_anyway(variant, &seen)))
    }

    fn cost(&self, step: &StepView<'_, ParticipantOf<M>>) -> Cost {
        match bound::limiting(&self.scope, step) {
            None => Cost::Free,
            Some(Bound::Ballots) if self.scope.elections[step.node] > 0 => Cost::Counter(step.node),
            Some(_) => Cost::Forbidden,
        }
    }

    fn rules(&self) -> Vec<engine::Rule> {
        Rule::ALL.iter().map(|rule| engine::Rule { name: rule.name(), bit: rule.bit() }).collect()
    }

    fn predicates(&self) -> Vec<Predicate> {
        let witness = |&(name, depends, _): &WitnessRule<Self, M>| Predicate {
            name,
            expectation: Expectation::Sometimes,
            depends,
        };
        let always = |property_kind: &StateProperty| {
            let (name, depends) = property_kind.property();
            Predicate { name, expectation: Expectation::Always, depends }
        };
        self.witnesses.iter().map(witness).chain(self.state_properties.iter().map(always)).collect()
    }

    #[inline(never)]
    fn evaluate(&self, index: usize, view: &View<'_, ParticipantOf<M>, Self>) -> bool {
        if let Some((_, _, holds)) = self.witnesses.get(index) {
            return holds(view, &self.scope);
        }
        match self.state_properties[index - self.witnesses.len()] {
            StateProperty::Progress => self.makes_progress(view),
            StateProperty::Successors => Self::complete_too_early(view).is_none(),
            StateProperty::Bootstrap => self.founded_wrongly(view).is_none(),
            StateProperty::TimersSet | StateProperty::Recovery | StateProperty::Invariant => {
                unreachable!("it is asked of each node, or of facts")
            }
        }
    }

    #[inline(never)]
    fn facts_of_node(
        &self,
        node: usize,
        state: &ParticipantStateOf<M>,
        stored: &Option<Stored<AuditOf<M>>>,
    ) -> Vec<TopicFacts<Topic, Facts>> {
        let replica = state.replica();
        topic_facts(
            replica.map_or_else(Vec::new, |state| Facts::of_replica(node.into(), state, &stored_or_empty(stored))),
        )
    }

    #[inline(never)]
    fn facts_of_message(&self, src: Id, message: &MsgOf<M>) -> Vec<TopicFacts<Topic, Facts>> {
        topic_facts(Facts::of_message::<M>(&self.step_checker.everybody, src, message))
    }

    #[inline(never)]
    fn facts_of_record(&self, record: &RecordOf<M>) -> Vec<TopicFacts<Topic, Facts>> {
        topic_facts(Facts::of_record_with_voters(
            &self.step_checker.everybody,
            &self.step_checker.ruling(record),
            record,
        ))
    }

    fn hinges(&self, record: &RecordOf<M>) -> Vec<u64> {
        invariant::forgotten(self.step_checker.collapse, record)
    }

    fn bears(&self, facts_on_topic: &TopicFacts<Topic, Facts>, given: &Facts) -> bool {
        facts_on_topic.facts.bears(facts_on_topic.topic, facts_on_topic.part == Part::Asked, given)
    }

    #[inline(never)]
    fn evaluate_facts<'a>(&self, _: usize, topic: Topic, facts: impl Iterator<Item = &'a Facts>) -> bool {
        self.clause_broken(topic, facts).is_none()
    }

    fn evaluate_at(&self, index: usize, local: &Local<ParticipantOf<M>>) -> bool {
        if matches!(self.state_properties[index - self.witnesses.len()], StateProperty::Recovery) {
            let key = (local.node, digest(&local.stored));
            return *self.recovered.entry(key).or_insert_with(|| self.not_recovered(local).is_none());
        }
        Self::timer_amiss_at(local).is_none()
    }

    fn describe_message(&self, message: &MsgOf<M>) -> String {
        display::message::<AuditOf<M>>(message)
    }

    fn describe_timer(&self, timer: &Timer) -> String {
        display::timer(timer)
    }

    fn describe_local(&self, local: &Local<ParticipantOf<M>>) -> Vec<(String, String)> {
        display::local(&local.state, &local.stored, &local.timers)
    }

    fn describe_record(&self, record: &RecordOf<M>) -> Vec<(String, String)> {
        display::record(record)
    }
}

impl<M: Specified> InitialState<M> {
    /// The beginning in the form that the engine takes.
    pub fn into_engine(self) -> engine::InitialState<ParticipantOf<M>, RecordOf<M>> {
        engine::InitialState {
            locals: self
                .hosts
                .into_iter()
                .map(|host| (host.state, host.stored, host.timers.into_iter().collect()))
                .collect(),
            record: self.record,
            network: self.network,
        }
    }
}
