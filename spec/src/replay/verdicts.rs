//! The result of a replay, and the rules by which it judges.

use super::shown::{Steps, with_steps};
use super::timeline::Timeline;
use crate::engine::NO_PANIC;
use crate::properties::judge::Rule;
use crate::report::{Counterexample, StoryStep};
use paxos_model::kv::Kv;
use paxos_model::replica::ballot::Slot;
use paxos_model::trace::line::Digest;
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};

/// The rules about the border between the actor, the disk and the network.
pub(super) const AT_BORDER: [&str; 4] =
    ["released-after-commit", "starts-from-what-it-saved", "sent-before-received", "same-outputs"];
/// The rules about the common history, which scopes have too.
const OF_HISTORY: [Rule; 5] =
    [Rule::Agreement, Rule::OneValueABallot, Rule::DecidedIsChosen, Rule::Validity, Rule::Prefix];
/// The number of steps that a counterexample shows.
const TOLD: usize = 40;

/// The broken rules, each with the reason.
#[derive(Debug, Default)]
pub(super) struct Broken(pub(super) Vec<(&'static str, String)>);

impl Broken {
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
    /// The number of lives: one for each start of a node.
    pub lives: u64,
    /// The number of steps that were taken again.
    pub steps: u64,
    /// The number of received messages whose sending is missing from the traces.
    pub nowhere: u64,
    /// The number of commits.
    pub commits: u64,
    /// The number of slots in which votes in the traces chose a value.
    pub chosen: usize,
    /// All rules, in order, each with what it was limited to.
    pub rules: Vec<Judged>,
    /// The rules that were broken, each with the reason. The replay ended there.
    pub broken: Vec<(String, String)>,
    /// The latest steps. A broken rule ends them.
    pub(super) shown: Steps,
    pub(super) timeline: Timeline,
    pub(super) members: Vec<Id>,
    /// The names of the rules that had something to judge.
    pub(super) rules_asked: BTreeSet<&'static str>,
    /// For each chosen value, how many steps were completed after it was chosen.
    pub(super) chosen_ages: BTreeMap<(Slot, Digest), u64>,
}

impl Replayed {
    /// Whether the traces gave the rule `name` anything to judge.
    pub fn was_asked(&self, name: &str) -> bool {
        self.rules_asked.contains(name)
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
        with_steps!(self.shown.last(count), last => {
            (1..).zip(&last).map(|(number, shown)| shown.told(number, is_member)).collect()
        })
    }

    /// The violation, in the form that scopes have, with the last steps before it.
    pub fn counterexample(&self) -> Option<Counterexample> {
        let (property, _) = self.broken.first()?;
        let reasons: Vec<String> = self.broken.iter().map(|(rule, why)| format!("{rule}: {why}")).collect();
        let steps = self.story(TOLD);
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

/// A rule, and how far it was judged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Judged {
    /// Its name.
    pub name: &'static str,
    /// Why the rule was not judged, or not everywhere; `None` if it was judged everywhere.
    pub limited: Option<&'static str>,
}

/// The names of all rules by which a replay judges.
pub fn names() -> Vec<&'static str> {
    rules(true, false).into_iter().map(|judged| judged.name).collect()
}

/// How far a rule about the border is judged if traces are missing.
fn limited_at_border(name: &str) -> Option<&'static str> {
    match AT_BORDER.iter().position(|other| *other == name)? {
        0 => Some("not checked for values that were saved before the traces begin"),
        1 => Some("where traces are missing, checked only by what must never go back"),
        2 => Some("checked for senders with complete traces, and for messages that the traces contain"),
        _ => None,
    }
}

/// Every rule that a replay checks, each with a note if missing traces limit that check. `complete`
/// says whether all traces are there, and `unseen` whether votes may be missing.
pub(super) fn rules(complete: bool, unseen: bool) -> Vec<Judged> {
    let limited = |rule: Rule| match rule {
        Rule::Validity if !complete => Some("not checked: requests of clients may be missing from the traces"),
        Rule::DecidedIsChosen if unseen => Some("checked only in slots whose votes are all in the traces"),
        Rule::Agreement | Rule::OneValueABallot if !complete => Some("checked only for the votes in the traces"),
        _ => None,
    };
    let border = |name: &'static str| Judged { name, limited: if complete { None } else { limited_at_border(name) } };
    let of = |rule: &Rule| Judged { name: rule.name(), limited: limited(*rule) };
    let rules = AT_BORDER.into_iter().map(border).chain([Judged { name: NO_PANIC, limited: None }]);
    rules.chain(super::asked::of_steps::<Kv>().map(|(rule, _)| rule).iter().chain(&OF_HISTORY).map(of)).collect()
}
