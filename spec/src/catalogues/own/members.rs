//! Builds a user-defined scope in which the membership changes.
//!
//! The scope's script elects node 0, opens a session and raises the feature level. The request for
//! the change is then in flight, so the search covers every step of the change.

use super::{ensure_node_exists, item, leak_description, source};
use crate::cli::{Ballots, Bounds, Events};
use crate::rules::properties::participants::{ClientOf, WantOf};
use crate::rules::properties::progress::Links;
use crate::rules::properties::specified::Specified;
use crate::rules::scopes::blocks::raise_level;
use crate::rules::scopes::witness::Witness;
use crate::rules::scopes::{Losses, ScopeOf};
use paxos_consensus::replica::configuration::{Configuration, Role};
use paxos_consensus::replica::message::{Act, OperationId, SessionId};
use paxos_consensus::replica::settings::Settings;
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

type Members = BTreeMap<Id, Role>;

/// The script fills the slots below this one.
const FIRST_SLOT: u64 = 3;
/// The operator's session follows that of node 0 in the log.
const SESSION: SessionId = SessionId { slot: 1, position: 0 };

pub(super) fn scope<M: Specified>(bounds: &Bounds, events: &Events) -> Result<ScopeOf<M>, String> {
    // The shortest horizon lets the change take effect soonest.
    let horizon = bounds.window.unwrap_or(1);
    let takes_effect = FIRST_SLOT + 1 + horizon;
    let mut scope = ScopeOf::<M>::own(&Bounds {
        slots: bounds.slots.or(Some(takes_effect + 1)),
        ballots: bounds.ballots.clone().or(Some(Ballots(vec![1]))),
        clients: bounds.clients.or(Some(0)),
        // Without pre-votes, a node that has not heard of its removal deposes the leader.
        pre_vote: bounds.pre_vote.or(bounds.progress),
        ..bounds.clone()
    })?;
    let role = |node| if scope.learners.contains(&node) { Role::Learner } else { Role::Voter };
    let before: Members = (0..scope.replicas).map(|node| (node.into(), role(node))).collect();
    let after = changed(&before, events)?;
    if scope.slots <= takes_effect {
        let needed = takes_effect + 1;
        return Err(format!("the new members decide from slot {takes_effect} on: give at least {needed} `slots`"));
    }
    if scope.losses != Losses::None {
        return Err("a change of members needs heartbeats to take effect: `lose` can only be `none`".into());
    }

    scope.joining = (scope.replicas..).take(events.add.len()).collect();
    scope.replicas += scope.joining.len();
    scope.elections.resize(scope.replicas, 0);
    if !scope.restarting.is_empty() {
        scope.restarting.extend(&scope.joining);
    }
    if !scope.progress.is_empty() {
        scope.progress = vec![Links::among(&(0..scope.replicas).collect::<Vec<_>>())];
    }
    // Four fully connected nodes have millions of states, so cut off node 2 if no quorum needs it.
    let is_node_2_cut_off =
        bounds.lose.is_none() && scope.replicas > 3 && [&before, &after].into_iter().all(has_quorum_without_node_2);
    if is_node_2_cut_off {
        scope.losses = Losses::Third;
    }
    ask_for_change(&mut scope, horizon, before, after);
    scope.witnesses = vec![Witness::NamedRule];
    let note = if is_node_2_cut_off { " Node 2 is cut off, for fewer states; `--lose none` connects it." } else { "" };
    scope.description = leak_description(format!("Node 0 leads, and is asked to {}.{note}", in_words(events)));
    Ok(scope)
}

/// Adds to `scope` the script and the clients that ask node 0 to change the members from `before`
/// to `after`.
pub(crate) fn ask_for_change<M: Specified>(scope: &mut ScopeOf<M>, horizon: u64, before: Members, after: Members) {
    scope.options.horizon = horizon;
    let (sessions_max, replies_max) = scope.sessions;
    let configuration = Configuration {
        members: before.into_iter().collect(),
        sessions_max,
        replies_max,
        ..Configuration::of_voters(0)
    };
    let settings = Settings { horizon, ..Settings::of_file(&configuration, &scope.options) };
    let raises = ClientOf::Script(vec![item(WantOf::Session, 0), item(WantOf::RaiseLevel(Arc::new(settings)), 0)]);
    let change = Act::ChangeMembers { based_on: FIRST_SLOT, members: after.into_iter().collect() };
    let operator = scope.replicas + scope.clients.len();
    scope.clients.extend([raises, source(0, OperationId { session: SESSION, sequence: 2 }, change)]);
    scope.prefix = raise_level(operator, configuration.members.len());
}

/// Whether the voters are a majority without node 2.
fn has_quorum_without_node_2(members: &Members) -> bool {
    let voters = members.values().filter(|role| **role == Role::Voter).count();
    voters >= 3 || members.get(&Id::from(2)) != Some(&Role::Voter)
}

fn by_option(events: &Events) -> impl Iterator<Item = (&'static str, usize)> {
    let Events { add, promote, demote, remove, .. } = events;
    let all = [("add", add), ("promote", promote), ("demote", demote), ("remove", remove)];
    all.into_iter().flat_map(|(option, nodes)| nodes.iter().map(move |node| (option, *node)))
}

fn in_words(events: &Events) -> String {
    by_option(events).map(|(option, node)| format!("{option} node {node}")).collect::<Vec<_>>().join(" and ")
}

/// Returns the members after the changes in `events`. Fails if a change is not possible.
fn changed(before: &Members, events: &Events) -> Result<Members, String> {
    let replicas = before.len();
    let mut after = before.clone();
    let mut named = BTreeSet::new();
    for (option, node) in by_option(events) {
        let id = Id::from(node);
        if option == "promote" && events.add.contains(&node) {
            let replicas = node + 1;
            return Err(format!(
                "a node joins as a learner, and its promotion is a second change: check that one with \
                 `--replicas {replicas} --learners 1 --promote {node}`"
            ));
        }
        if !named.insert(node) {
            return Err(format!("the change of members names node {node} twice"));
        }
        if option != "add" {
            ensure_node_exists(option, node, replicas)?;
        }
        match (option, before.get(&id)) {
            ("add", None) if node < replicas + events.add.len() => after.insert(id, Role::Learner),
            ("add", _) => {
                return Err(format!("`add` names node {node}, but new nodes are numbered from {replicas} on"));
            }
            ("promote", Some(Role::Learner)) => after.insert(id, Role::Voter),
            ("promote", _) => {
                return Err(format!("node {node} votes already; `learners` makes the last nodes learners"));
            }
            ("demote", Some(Role::Voter)) => after.insert(id, Role::Learner),
            ("demote", _) => return Err(format!("node {node} is a learner already")),
            _ => after.remove(&id),
        };
    }
    if !after.values().any(|role| *role == Role::Voter) {
        return Err("the change of members leaves no voter".into());
    }
    Ok(after)
}
