//! Tests that whole runs of the replicas are also runs of the abstract protocol in
//! `spec/tla/MultiPaxos.tla`.
//!
//! The rule `refines-spec` checks each step from one replica's state and input alone, without the
//! history of the run ([`paxos_spec::rules::properties::refines`]). These tests do keep the
//! history, as one abstract state for all nodes. This state must allow each abstract action taken,
//! and must satisfy the proved invariant. It must also contain everything that the replicas store,
//! send and know.

use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::message::Entry;
use paxos_engine::{self as engine, random_path};
use paxos_spec::rules::properties::audit::{Audit, Tagged};
use paxos_spec::rules::properties::refines::{self, Known, Value};
use paxos_spec::rules::properties::sessions;
use paxos_spec::rules::properties::step::Seen;
use paxos_spec::rules::refinement::invariant::clauses;
use paxos_spec::rules::refinement::protocol::{Action, Domain, SmallestQuorums};
use paxos_spec::rules::scopes::oracle::Oracle;
use paxos_spec::rules::scopes::{Scope, Variation, catalogue};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The abstract state has this many more slots than the scope. No node votes in the extra slots, so
/// every promise must report them as empty.
const BEYOND: Slot = 2;
/// Random runs of each scope.
const RUNS: Range<u64> = 0..3;
/// The additional runs of the longer test.
const MORE_RUNS: Range<u64> = 3..20;
/// The expected failures. No node of the abstract protocol forgets a promise or a decision, and
/// these tests identify a node by its number, even on a new disk. The scopes of replacement check
/// the refinement for a voter that keeps its number on a new disk.
const FORGOTTEN_ON_NEW_DISKS: [&str; 3] = [
    "disk-replaced-twice, in its beginning: stores 0 slots as decided, but learned of 2",
    "promise-of-a-lost-disk, in its beginning: stores the promise 0.0, but promised 4.1",
    "promise-of-a-lost-disk-in-a-snapshot, in its beginning: stores the promise 0.0, but promised 4.1",
];

/// The abstract state after everything that was ever stored and sent.
#[derive(Clone)]
struct History {
    configuration: Configuration,
    domain: Domain,
    /// The abstract state. Unlike a replica, it knows the value of every decided slot.
    state: Known<Audit>,
}

impl History {
    fn new(scope: &Scope) -> Self {
        let configuration = scope.step_checker().configuration;
        let quorums = refines::quorums_always(&configuration);
        let domain = Domain::of_quorums(quorums, Vec::new(), 0..scope.slots + BEYOND);
        History { configuration, domain, state: Known::<Audit>::default() }
    }

    /// The abstract actions that make up a step. They are not taken yet.
    fn actions(&self, seen: &Seen<'_>) -> Result<Vec<Action<Value<Audit>>>, String> {
        refines::actions(&self.configuration, seen)?.into_iter().map(|action| self.with_value(action)).collect()
    }

    /// If a `Store` or `Mark` action lacks its value, fills in the value that was decided in its
    /// slot. A replica no longer knows the value of a truncated slot, but the history does.
    fn with_value(&self, action: Action<Value<Audit>>) -> Result<Action<Value<Audit>>, String> {
        let decided = |slot: Slot| {
            let found = self.state.decided.iter().find(|(at, _)| *at == slot).map(|(_, value)| value.clone());
            found.ok_or_else(|| format!("{action:?}, and nothing is decided there"))
        };
        Ok(match action {
            Action::Store { node, slot, value: None } => Action::Store { node, slot, value: decided(slot)? },
            Action::Mark { ballot, slot, value: None } => Action::Mark { ballot, slot, value: decided(slot)? },
            known => known,
        })
    }

    /// The domain with the members that the decisions below slot `end` imply.
    fn domain_by(&self, end: Slot) -> Domain {
        let decided = self.state.decided.iter().filter_map(|(slot, value)| Some((*slot, value.as_ref()?)));
        let log: BTreeMap<Slot, &Entry<Tagged>> = decided.collect();
        let log: Vec<_> = (0..end).map_while(|slot| log.get(&slot).map(|entry| (slot, *entry))).collect();
        let end = log.len() as Slot;
        let quorums = match sessions::settings(log.into_iter(), &self.configuration) {
            Some(settings) => settings
                .ruling(end)
                .into_iter()
                .map(|(from, voters)| (from, SmallestQuorums::of(&voters, self.configuration.quorums)))
                .collect(),
            None => refines::quorums_always(&self.configuration),
        };
        Domain::of_quorums(quorums, self.domain.ballots.clone(), self.domain.slots.clone())
    }

    /// Updates the domain with the members that all decisions so far imply.
    fn update_domain(&mut self) {
        self.domain = self.domain_by(Slot::MAX);
    }

    fn take(&mut self, action: &Action<Value<Audit>>) -> Result<(), String> {
        self.update_domain();
        self.state.take(&self.domain, action).map_err(|guard| format!("{action:?} lacks its guard: {guard}"))
    }

    /// Checks the abstract state after a step.
    fn check(&mut self, seen: &Seen<'_>) -> Result<(), String> {
        self.update_domain();
        // A leader that has missed a change has no promises of the new members. It needs them once
        // it proposes in their slots, which the guard of that action demands by all decisions.
        let known = self.domain_by(seen.after.durable.decided);
        refines::has_come_about(&self.configuration, &known, &self.state, seen)?;
        // The invariant's clauses are also checked for the ballot just below each ballot with a
        // proposal, even if no node has begun that lower ballot. The reason is that
        // `ProposalIsSafe` makes a claim about every ballot below that of a proposal.
        let proposed = self.state.proposals.iter().flat_map(|(ballot, ..)| [*ballot, ballot.before()]);
        let ballots = self.state.promised.values().copied().chain(proposed);
        self.domain.ballots = ballots.collect::<BTreeSet<Ballot>>().into_iter().collect();
        match clauses().into_iter().find(|(_, holds)| !holds(&self.state, &self.domain)) {
            Some((clause, _)) => Err(format!("{clause} does not hold of {:?}", self.state)),
            None => Ok(()),
        }
    }

    /// Takes a step, and returns the number of its abstract actions.
    fn step(&mut self, seen: &Seen<'_>) -> Result<usize, String> {
        let actions = self.actions(seen)?;
        actions.iter().try_for_each(|action| self.take(action))?;
        self.check(seen)?;
        Ok(actions.len())
    }
}

/// Plays the script that sets up a scope (its `prefix`), and then random runs from the resulting
/// state. Calls `each` for every step of a replica, with the history as it was before that step.
fn on_steps(scope: &Scope, runs: Range<u64>, mut each: impl FnMut(&History, &Seen<'_>)) -> Result<(), String> {
    let step = |history: &mut History, seen: &Seen<'_>, place: &str| {
        history.step(seen).map_err(|why| format!("{}, {place}: {why}", scope.name))
    };
    let mut begun = History::new(scope);
    for played in scope.begin(None).expect("it can begin").steps {
        if let Some(seen) = played.seen() {
            each(&begun, &seen);
            step(&mut begun, &seen, "in its beginning")?;
        }
    }
    let system = scope.system(Variation::default()).expect("it can begin");
    for run in runs {
        let mut history = begun.clone();
        for record in engine::replay(&system, &random_path(&system, 1, run)) {
            let sends: Vec<_> = record.sends.iter().map(|(dst, message, _)| (*dst, message.clone())).collect();
            if let Some(seen) = Oracle::seen_of_path(&record, &sends) {
                each(&history, &seen);
                step(&mut history, &seen, &format!("run {run}"))?;
            }
        }
    }
    Ok(())
}

/// Does [`on_steps`] in every scope. Only the steps in [`FORGOTTEN_ON_NEW_DISKS`] fail, and must.
fn on_all_steps(runs: Range<u64>, mut each: impl FnMut(&Scope, &History, &Seen<'_>)) {
    let failure = |scope: &Scope| on_steps(scope, runs.clone(), |history, seen| each(scope, history, seen)).err();
    assert_eq!(catalogue::scopes().iter().filter_map(failure).collect::<Vec<_>>(), FORGOTTEN_ON_NEW_DISKS);
}

/// The name of an action.
fn kind(action: &Action<Value<Audit>>) -> &'static str {
    let text = format!("{action:?}");
    KINDS.into_iter().find(|kind| text.split(' ').next() == Some(kind)).expect("every kind is listed")
}

const KINDS: [&str; 7] = ["CastVote", "Decide", "DecideMarked", "Mark", "Promise", "Propose", "Store"];

fn are_runs_of_the_abstract_protocol(runs: &Range<u64>) {
    let mut kinds = BTreeSet::new();
    on_all_steps(runs.clone(), |_, history, seen| kinds.extend(history.actions(seen).iter().flatten().map(kind)));
    assert_eq!(kinds, KINDS.into());
}

#[test]
#[ignore = "slow without optimisation: `.ci/run slow`"]
fn random_runs_are_runs_of_the_abstract_protocol() {
    are_runs_of_the_abstract_protocol(&RUNS);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn more_random_runs_are_runs_of_the_abstract_protocol() {
    are_runs_of_the_abstract_protocol(&MORE_RUNS);
}

/// Each step of a replica maps to a list of abstract actions. This test leaves out one action at a
/// time, and expects the comparison with the abstract protocol to fail. Either the guard of a later
/// action fails, or the history lacks a fact that the replica stores, sends or knows. Actions that
/// change nothing are exempt. So is `Mark`, in which a leader declares a slot decided: that claim
/// is checked only when the leader sends it.
#[test]
#[ignore = "slow without optimisation: `.ci/run slow`"]
fn an_omitted_action_is_detected() {
    let mut missed = BTreeSet::new();
    on_all_steps(0..1, |scope, history, seen| {
        let actions = history.actions(seen).expect("the step is one of the abstract protocol");
        let mut whole = history.clone();
        actions.iter().for_each(|action| whole.take(action).expect("it has its guards"));
        for (place, action) in actions.iter().enumerate() {
            let mut without = history.clone();
            let mut others = actions.iter().enumerate().filter(|(other, _)| *other != place);
            let taken = others.all(|(_, other)| without.take(other).is_ok());
            if !taken || without.check(seen).is_err() {
                missed.insert(kind(action));
            } else if without.state != whole.state {
                // A leader's claim about its decisions is checked only when the leader sends it.
                assert_eq!(kind(action), "Mark", "{}: {action:?} is not missed", scope.name);
            }
        }
    });
    // A leader has already decided what it marks as decided.
    assert_eq!(missed, KINDS.into_iter().filter(|kind| *kind != "DecideMarked").collect());
}
