//! Determines the settings in force at a replica, and checks the rule `level-is-supported`.
//!
//! The cluster's *feature level* says which features its members may use. At level 0, a replica
//! uses its own options. From level 1 on, settings replicated through the log override them.
//!
//! `level-is-supported` requires that:
//!
//! - The level is raised only once every member supports the new level. A new cluster is founded
//!   by a quorum instead: see [`super::founding`].
//! - No replica applies a level that it does not support.
//! - A replica at level 0 sends only messages that the first release understands. The messages
//!   needed to raise the level are exempt.

use super::judged::Judged;
use super::seen::Seen;
use crate::display;
use paxos_model::machine::Value;
use paxos_model::replica::configuration::{Configuration, Role as MemberRole};
use paxos_model::replica::message::{Act, Entry, Message, Operation};
use paxos_model::replica::settings::Settings;
use paxos_model::replica::{Options, Role, State};
use stateright::actor::Id;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The options that hold for a replica whose own ones are `options`.
pub fn options_of<'a, S: Judged>(options: &'a Options, state: &State<S>) -> Cow<'a, Options> {
    let Some(settings) = &state.executor.settings else { return Cow::Borrowed(options) };
    let Settings { window, horizon, snapshot_every, .. } = **settings;
    Cow::Owned(Options { window, horizon, snapshot_every, ..options.clone() })
}

/// The limits on sessions that hold for a replica whose file has `configuration`.
pub fn configuration_of<'a, S: Judged>(configuration: &'a Configuration, state: &'a State<S>) -> &'a Configuration {
    state.executor.settings.as_ref().map_or(configuration, |settings| settings.latest())
}

/// How a step breaks the rule at a replica that supports the levels up to `supported`, if it does.
pub fn beyond_level<S: Judged>(supported: u32, seen: &Seen<'_, S>) -> Option<String> {
    let level = seen.after.executor.level();
    if level > supported {
        return Some(format!("has applied feature level {level}, which it does not support"));
    }
    // The three messages below are allowed at feature level 0, because they are needed to raise the
    // level. A leader sends `AskLevel` even to members that run the first release and could not
    // decode it. That is harmless, because the transport does not pass it on to them.
    let raises = |message: &Message<_, _, _, _, _, _>| {
        matches!(message, Message::AskLevel { .. } | Message::KnownLevel { .. } | Message::Forward { .. })
    };
    let is_early = |message: &Message<_, _, _, _, _, _>| !message.is_of_first_release() && !raises(message);
    let early = seen.sends.iter().find(|(_, message)| level == 0 && is_early(message));
    early.map(|(dst, message)| {
        let (dst, message) = (usize::from(*dst), display::message::<S>(message));
        format!("sends {message} to node {dst}, which may not know it at feature level 0")
    })
}

/// Whether a leader takes up that a learner votes which has not said that it has caught up.
pub fn unready_voter<S: Judged>(seen: &Seen<'_, S>) -> Option<String> {
    let queued = |state: &State<S>| match &state.role {
        Role::Leading(leader) => Some((leader.known.clone(), leader.queue.clone(), leader.caught_up.clone())),
        Role::Following | Role::Polling { .. } | Role::Preparing(_) => None,
    };
    let (_, queue, caught_up) = queued(seen.after)?;
    let known = queued(seen.before).map(|(known, ..)| known).unwrap_or_default();
    let learners = seen.after.executor.settings.as_ref().map(|settings| settings.latest().members.clone())?;
    let new = queue.iter().filter(|operation| !known.contains(&operation.key()));
    let named = new.filter_map(|operation| match operation {
        Operation::InSession { act: Act::ChangeMembers { members, .. }, .. } => Some(members),
        Operation::InSession { .. } | Operation::Open { .. } => None,
    });
    let voters = named.flatten().filter(|(_, role)| *role == MemberRole::Voter).map(|(node, _)| *node);
    let is_unready =
        |node: &Id| *node != seen.node && learners.get(node) == Some(&MemberRole::Learner) && !caught_up.contains(node);
    let node = voters.into_iter().find(is_unready)?;
    Some(format!("takes up that node {} votes, which has not said that it has caught up", usize::from(node)))
}

/// If `entry` raises the feature level beyond what some member supports, returns that level and
/// that member. `levels` has the highest level that each member supports.
pub fn unsupported<C: Value>(levels: &BTreeMap<Id, u32>, entry: &Entry<C>) -> Option<(u32, Id)> {
    let raises = entry.operations().iter().filter_map(|operation| match operation {
        Operation::InSession { act: Act::RaiseLevel(settings), .. } => Some(settings.level),
        Operation::InSession { .. } | Operation::Open { .. } => None,
    });
    let lacks = |level: u32| levels.iter().find(|(_, supported)| **supported < level).map(|(node, _)| (level, *node));
    raises.into_iter().find_map(lacks)
}
