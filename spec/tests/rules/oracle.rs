//! Tests that checking the invariant topic by topic, as [`Oracle`] does, gives the same verdict as
//! checking it as a whole.

use paxos_consensus::replica::durable::Durable;
use paxos_engine::{self as engine, Envelope, Ghost, Local, Part, TopicFacts, random_path};
use paxos_spec::rules::properties::effect::digest;
use paxos_spec::rules::properties::invariant::{self, Facts, Topic};
use paxos_spec::rules::properties::participants::{Msg, Participant};
use paxos_spec::rules::properties::record::Record;
use paxos_spec::rules::properties::transition::stored_or_empty;
use paxos_spec::rules::refinement::invariant::clauses;
use paxos_spec::rules::scopes::oracle::Oracle;
use paxos_spec::rules::scopes::{Scope, Variation, catalogue};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Random runs of each scope.
const RUNS: u64 = 4;
/// The number of states that are taken from each run.
const STATES: usize = 8;
/// Mixtures of each pair of states.
const MIXTURES: u64 = 8;

type FactsOnTopic = TopicFacts<Topic, Facts>;

/// The nodes, messages and record of one state.
struct SampledState {
    nodes: Vec<Local<Participant>>,
    messages: Vec<Vec<FactsOnTopic>>,
    record: Record,
}

/// Some of the states that random runs of a scope lead through.
fn states(scope: &Scope) -> Vec<SampledState> {
    let system = scope.system(Variation::default()).expect("it can begin");
    let oracle = system.interner().ghost();
    let mut all = Vec::new();
    for run in 0..RUNS {
        let states = engine::walk(&system, &random_path(&system, 1, run));
        for state in states.iter().step_by(states.len() / STATES + 1) {
            let view = system.view(state);
            let of_message = |message: &Envelope<Msg>| oracle.facts_of_message(message.src, &message.msg);
            all.push(SampledState {
                nodes: view.locals().cloned().collect(),
                messages: view.messages().map(of_message).collect(),
                record: view.record().clone(),
            });
        }
    }
    all
}

/// The facts of a node if it had the votes of `other`, and its own state apart from that.
fn facts_with_votes_of(oracle: &Oracle, local: &Local<Participant>, other: &Local<Participant>) -> Vec<FactsOnTopic> {
    let accepted = stored_or_empty(&other.stored).accepted.clone();
    let stored = Some(Arc::new(Durable { accepted, ..(*stored_or_empty(&local.stored)).clone() }));
    oracle.facts_of_node(local.node, &local.state, &stored)
}

/// Checks the invariant one topic at a time, and returns the first clause that fails. A topic is a
/// part of the abstract state that some clauses read. Each node, each message and the record of
/// history give facts about that state, and each topic is checked with only the facts that are
/// relevant to it.
fn by_topics(oracle: &Oracle, reported: &[&FactsOnTopic], record: &Record) -> Option<&'static str> {
    let mut topics: BTreeMap<Topic, [Vec<&Facts>; 2]> = BTreeMap::new();
    let hinges = oracle.hinges(record);
    let record = oracle.facts_of_record(record);
    let gives = |topic| record.iter().find(|reported| (reported.topic, reported.part) == (topic, Part::Given));
    let bears =
        |reported: &FactsOnTopic| gives(reported.topic).is_none_or(|given| oracle.bears(reported, &given.facts));
    let is_included =
        |reported: &&&FactsOnTopic| reported.hinge.is_none_or(|hinge| hinges.contains(&hinge) && bears(reported));
    for reported in reported.iter().filter(is_included).copied().chain(&record) {
        topics.entry(reported.topic).or_default()[usize::from(reported.part == Part::Asked)].push(&reported.facts);
    }
    topics.into_iter().find_map(|(topic, [given, asked])| {
        let with = |asked: Option<&Facts>| oracle.clause_broken(topic, given.iter().copied().chain(asked));
        if asked.is_empty() { with(None) } else { asked.iter().find_map(|asked| with(Some(asked))) }
    })
}

/// Checking the invariant topic by topic (see `by_topics`) must give the same verdict as checking
/// the whole abstract state at once. Every reachable state satisfies the invariant, so the test
/// mixes parts of two reachable states, which often breaks a clause.
#[test]
#[ignore = "slow without optimisation: `.ci/run slow`"]
fn the_invariant_gives_the_same_verdict_by_topic_and_as_a_whole() {
    let mut broken = BTreeSet::new();
    let mut whole = 0;
    for scope in catalogue::scopes() {
        let oracle = Oracle::new(scope.clone(), scope.step_checker());
        let states = states(&scope);
        let configuration = scope.step_checker().configuration;
        for (place, (one, other)) in states.iter().zip(states.iter().cycle().skip(3)).enumerate() {
            for mixture in 0..MIXTURES {
                let choice = |kind: &str, index: usize| digest(&(place, mixture, kind, index)) % 8;
                let facts_from_node =
                    |(index, (one, other)): (usize, (&Local<Participant>, &Local<Participant>))| match choice(
                        "node", index,
                    ) {
                        0 | 1 => oracle.facts_of_node(index, &other.state, &other.stored),
                        2 if one.state.replica().is_some() => facts_with_votes_of(&oracle, one, other),
                        _ => oracle.facts_of_node(index, &one.state, &one.stored),
                    };
                let record = match choice("record", 0) {
                    0 | 1 => other.record.clone(),
                    2 => Record { proposals: other.record.proposals.clone(), ..one.record.clone() },
                    3 => Record { proposals: &one.record.proposals | &other.record.proposals, ..one.record.clone() },
                    _ => one.record.clone(),
                };
                let nodes: Vec<_> = one.nodes.iter().zip(&other.nodes).enumerate().map(facts_from_node).collect();
                let is_included = |index: usize| choice("message", index) > 1;
                let messages = one.messages.iter().chain(&other.messages).enumerate();
                let messages = messages.filter(|(index, _)| is_included(*index)).map(|(_, reported)| reported);
                let reported: Vec<&FactsOnTopic> = nodes.iter().chain(messages).flatten().collect();
                let by_record = oracle.facts_of_record(&record);
                let all: Vec<&Facts> =
                    reported.iter().copied().chain(&by_record).map(|reported| &reported.facts).collect();
                let together = invariant::broken_together(&configuration, scope.collapse, &all);
                let apart = by_topics(&oracle, &reported, &record);
                assert_eq!(apart.is_some(), together.is_some(), "{}: {apart:?}, {together:?}: {all:?}", scope.name);
                broken.extend(apart);
                whole += usize::from(apart.is_none());
            }
        }
    }
    assert!(whole > 1000, "{whole}");
    let all: BTreeSet<&str> = clauses::<u8>().map(|(name, _)| name).into();
    assert_eq!(broken, all);
}
