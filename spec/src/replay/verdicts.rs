//! The result of a replay, and the rules that a replay checks.

use super::shown::Steps;
use super::timeline::Timeline;
use crate::engine::NO_PANIC;
use crate::properties::step_checker::Rule;
use crate::report::{Counterexample, StoryStep};
use paxos_consensus::replica::Replica;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::trace::line::Digest;
use paxos_store::Mvcc;
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};

/// No message leaves a node before everything that the node saved earlier is durable.
pub(super) const RELEASED_AFTER_COMMIT: &str = "released-after-commit";
/// A node restarts from its last durable state, or from a later save.
pub(super) const STARTS_FROM_SAVED: &str = "starts-from-what-it-saved";
/// Every message that a node receives has left its sender.
pub(super) const SENT_BEFORE_RECEIVED: &str = "sent-before-received";
/// The replayed step has the same outputs as the recorded one.
pub(super) const SAME_OUTPUTS: &str = "same-outputs";

/// The rules about the boundaries between the replica, the disk and the network.
const BOUNDARY_RULES: [&str; 4] = [RELEASED_AFTER_COMMIT, STARTS_FROM_SAVED, SENT_BEFORE_RECEIVED, SAME_OUTPUTS];
/// The rules about the common history, which scopes have too.
const OF_HISTORY: [Rule; 5] =
    [Rule::Agreement, Rule::OneValueABallot, Rule::DecidedIsChosen, Rule::Validity, Rule::Prefix];
/// The number of steps that a counterexample shows.
const COUNTEREXAMPLE_STEPS: usize = 40;

/// The broken rules, each with the reason.
#[derive(Debug, Default)]
pub(super) struct Violations(pub(super) Vec<(&'static str, String)>);

impl Violations {
    pub(super) fn add(&mut self, rule: &'static str, why: String) {
        self.0.push((rule, why));
    }
}

/// The result of a replay.
pub struct Replayed {
    /// The digest of the protocol from which the nodes were built.
    pub protocol: String,
    /// The name of the cluster.
    pub cluster: String,
    /// The number of nodes that were replayed.
    pub nodes: usize,
    /// The number of incarnations: one for each start of a node.
    pub lives: u64,
    /// The number of steps that were replayed.
    pub steps: u64,
    /// The number of received messages whose sending is missing from the traces.
    pub nowhere: u64,
    /// The number of commits.
    pub commits: u64,
    /// The number of slots in which votes in the traces chose a value.
    pub chosen: usize,
    /// All rules, in order, each with a note if missing traces limited its check.
    pub rules: Vec<CheckedRule>,
    /// The rules that were broken, each with the reason. The replay ended there.
    pub broken: Vec<(String, String)>,
    /// The latest steps, up to the first violation.
    pub(super) shown: Steps,
    pub(super) timeline: Timeline,
    pub(super) members: Vec<Id>,
    /// The replica of each node, with its latest options.
    pub(super) replicas: BTreeMap<Id, Replica<Mvcc>>,
    /// The names of the rules that some step exercised.
    pub(super) exercised_rules: BTreeSet<&'static str>,
    /// For each chosen value, how many steps were completed after it was chosen.
    pub(super) chosen_ages: BTreeMap<(Slot, Digest), u64>,
}

impl Replayed {
    /// Returns whether any step in the traces exercised the rule `name`.
    pub fn was_asked(&self, name: &str) -> bool {
        self.exercised_rules.contains(name)
    }

    /// The latest elections, outages and membership changes, a line for each.
    pub(crate) fn timeline_text(&self) -> String {
        self.timeline.lines().join("\n")
    }

    /// The number of steps before those that are kept.
    pub(super) fn dropped(&self) -> u64 {
        self.timeline.now.step - self.shown.len() as u64
    }

    /// The latest steps in words, `count` at most.
    pub(super) fn story(&self, count: usize) -> Vec<StoryStep> {
        let is_member = |node| self.members.contains(&node);
        let last = self.shown.range(self.shown.len().saturating_sub(count)..);
        (1..).zip(last).map(|(number, shown)| shown.to_story_step(number, is_member)).collect()
    }

    /// Returns the violation as a counterexample like those of scopes, with the last steps before
    /// it.
    pub fn counterexample(&self) -> Option<Counterexample> {
        let (property, _) = self.broken.first()?;
        let reasons: Vec<String> = self.broken.iter().map(|(rule, why)| format!("{rule}: {why}")).collect();
        let steps = self.story(COUNTEREXAMPLE_STEPS);
        let before = self.steps - steps.len() as u64;
        Some(Counterexample {
            scope: super::NAME.into(),
            property: property.clone(),
            explanation: reasons.join("\n"),
            beginning: vec![format!("{before} steps of {} nodes, in the traces", self.nodes)],
            steps,
            explore: String::new(),
        })
    }
}

/// A rule, and how completely the replay could check it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedRule {
    /// Its name.
    pub name: &'static str,
    /// Why the rule was checked only in part, or not at all; `None` if it was checked everywhere.
    pub limited: Option<&'static str>,
}

/// Returns the names of all rules that a replay checks.
pub fn names() -> Vec<&'static str> {
    rules(true, false).into_iter().map(|judged| judged.name).collect()
}

/// Describes how missing traces limit the check of the boundary rule `name`.
fn boundary_rule_limit(name: &str) -> Option<&'static str> {
    match name {
        RELEASED_AFTER_COMMIT => Some("not checked for values that were saved before the traces begin"),
        STARTS_FROM_SAVED => Some("across gaps in the traces, checked only that the stored state does not regress"),
        SENT_BEFORE_RECEIVED => {
            Some("checked for senders with complete traces, and for messages that the traces contain")
        }
        _ => None,
    }
}

/// Every rule that a replay checks, each with a note if missing traces limit that check. `complete`
/// says whether all traces are there, and `unseen` whether votes may be missing.
pub(super) fn rules(complete: bool, unseen: bool) -> Vec<CheckedRule> {
    let limited = |rule: Rule| match rule {
        Rule::Validity if !complete => Some("not checked: requests of clients may be missing from the traces"),
        Rule::DecidedIsChosen if unseen => Some("checked only in slots whose votes are all in the traces"),
        Rule::Agreement | Rule::OneValueABallot if !complete => Some("checked only for the votes in the traces"),
        _ => None,
    };
    let border =
        |name: &'static str| CheckedRule { name, limited: if complete { None } else { boundary_rule_limit(name) } };
    let of = |rule: &Rule| CheckedRule { name: rule.name(), limited: limited(*rule) };
    let rules = BOUNDARY_RULES.into_iter().map(border).chain([CheckedRule { name: NO_PANIC, limited: None }]);
    rules.chain(super::exercised::of_steps().map(|(rule, _)| rule).iter().chain(&OF_HISTORY).map(of)).collect()
}
