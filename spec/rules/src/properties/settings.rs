//! Determines the settings in force at a replica, and checks the rule `level-is-supported`.
//!
//! The cluster's *feature level* says which features its members may use. At level 0, a replica
//! uses its own options. From level 1 on, settings replicated through the log override them.
//!
//! `level-is-supported` requires that:
//!
//! - The level is raised only once every member supports the new level. A quorum suffices for a
//!   raise up to the lowest level that serves, and for a new cluster: see [`super::bootstrap`].
//! - No replica applies a level that it does not support.
//! - A replica at level 0 sends only messages that the first release understands. The messages
//!   needed to raise the level are exempt.
//!
//! This file also checks the part of `members` that concerns promotions. A leader promotes only
//! learners that it has marked as caught up. It marks a learner only after a recent report of a
//! slot within the horizon, not counting up to 16 horizons of slots in transit. A learner reports
//! only slots that it has decided. So a promotion depends on the learner's real state, although
//! each step is checked by itself.

use super::bootstrap;
use super::checked_machine::CheckedMachine;
use super::seen::Seen;
use crate::display;
use paxos_consensus::machine::Value;
use paxos_consensus::replica::configuration::{Configuration, Role as MemberRole};
use paxos_consensus::replica::leader::Leader;
use paxos_consensus::replica::message::{Act, Entry, Message, Operation};
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::{Options, Role, State, Timer};
use paxos_consensus::trace::Input;
use stateright::actor::Id;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The options in force at a replica: its own `options`, overridden by any settings in its log.
pub fn options_of<'a, S: CheckedMachine>(options: &'a Options, state: &State<S>) -> Cow<'a, Options> {
    let Some(settings) = &state.executor.settings else { return Cow::Borrowed(options) };
    let Settings { window, horizon, snapshot_every, .. } = **settings;
    Cow::Owned(Options { window, horizon, snapshot_every, ..options.clone() })
}

/// The session limits in force at a replica: those in its log, or else `configuration` from its
/// file.
pub fn configuration_of<'a, S: CheckedMachine>(
    configuration: &'a Configuration,
    state: &'a State<S>,
) -> &'a Configuration {
    state.executor.settings.as_ref().map_or(configuration, |settings| settings.latest())
}

/// Describes how a step violates `level-is-supported`, if it does. `supported` is the replica's
/// highest feature level.
pub fn beyond_level<S: CheckedMachine>(supported: u32, seen: &Seen<'_, S>) -> Option<String> {
    let level = seen.after.executor.level();
    if level > supported {
        return Some(format!("has applied feature level {level}, which it does not support"));
    }
    if seen.sends.iter().any(|(_, message)| matches!(message, Message::KnownLevel { level, .. } if *level > supported))
    {
        return Some("reports a feature level that it does not support".into());
    }
    if bootstrap::overlooks_older_store(seen) {
        return Some("raises the feature level unasked, on the promise of a store that is not new".into());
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
        let dst = usize::from(*dst);
        let message = display::message::<S>(message);
        format!("sends {message} to node {dst}, which may not know it at feature level 0")
    })
}

fn leader_of<S: CheckedMachine>(state: &State<S>) -> Option<&Leader<S::Command>> {
    if let Role::Leading(leader) = &state.role { Some(leader) } else { None }
}

/// No measured delay excuses a longer lag of a learner than this many horizons.
const HORIZONS_EXCUSED_MAX: u64 = 16;

/// Reports a step that helps to promote a learner that has not caught up.
pub fn unready_voter<S: CheckedMachine>(seen: &Seen<'_, S>) -> Option<String> {
    unready_voter_with_transit(0, seen)
}

/// Like [`unready_voter`]. A lag of `in_transit` slots is due to the delay of the learner's report,
/// and does not count.
pub(crate) fn unready_voter_with_transit<S: CheckedMachine>(in_transit: u64, seen: &Seen<'_, S>) -> Option<String> {
    overstated(seen).or_else(|| noted_without_report(in_transit, seen)).or_else(|| promoted_unnoted(seen))
}

/// Reports a replica that claims more decided slots than it has.
fn overstated<S: CheckedMachine>(seen: &Seen<'_, S>) -> Option<String> {
    let has = seen.after.durable.decided;
    seen.sends.iter().find_map(|(_, message)| match message {
        Message::KnownLevel { decided: Some(decided), .. } if *decided > has => {
            Some(format!("reports {decided} decided slots, and has {has}"))
        }
        _ => None,
    })
}

/// Reports a leader that marks a node as caught up without a report from that node. A report is
/// valid only in its own ballot, and only until the leader's election timer fires.
fn noted_without_report<S: CheckedMachine>(in_transit: u64, seen: &Seen<'_, S>) -> Option<String> {
    let leader = leader_of(seen.after)?;
    let settings = seen.after.executor.settings.as_ref()?;
    let is_recent =
        |before: &&Leader<_>| before.ballot == leader.ballot && *seen.input != Input::Timeout(Timer::Election);
    let before = leader_of(seen.before).filter(is_recent);
    let reports = |node: Id| match seen.delivered() {
        Some((src, Message::KnownLevel { ballot, decided: Some(decided), .. })) => {
            let excused = in_transit.min(HORIZONS_EXCUSED_MAX * settings.horizon);
            let lag = leader.next.saturating_sub(*decided).saturating_sub(excused);
            (src, *ballot) == (node, leader.ballot) && lag <= settings.horizon
        }
        _ => false,
    };
    let is_justified = |node: &Id| before.is_some_and(|before| before.caught_up.contains(node)) || reports(*node);
    let node = usize::from(*leader.caught_up.iter().find(|node| !is_justified(node))?);
    Some(format!("takes node {node} for caught up, which has not lately reported a slot within the horizon"))
}

/// Reports a leader that queues or proposes the promotion of a learner that it has not marked as
/// caught up. Proposals that it repeats from earlier ballots are exempt.
fn promoted_unnoted<S: CheckedMachine>(seen: &Seen<'_, S>) -> Option<String> {
    let leader = leader_of(seen.after)?;
    let members = &seen.after.executor.settings.as_ref()?.latest().members;
    let before = leader_of(seen.before).filter(|before| before.ballot == leader.ballot);
    let proposed = leader.proposals.range(before.map_or(leader.next, |before| before.next)..);
    let operations = leader.queue.iter().chain(proposed.flat_map(|(_, proposal)| proposal.entry.operations()));
    let is_new = |operation: &Operation<_>| before.is_none_or(|before| !before.known.contains(&operation.key()));
    let named = operations.filter_map(|operation| match operation {
        Operation::InSession { act: Act::ChangeMembers { members, .. }, .. } if is_new(operation) => Some(members),
        Operation::InSession { .. } | Operation::Open { .. } => None,
    });
    let mut voters = named.flatten().filter(|(_, role)| *role == MemberRole::Voter).map(|(node, _)| *node);
    let node = voters.find(|node| {
        *node != seen.node && members.get(node) == Some(&MemberRole::Learner) && !leader.caught_up.contains(node)
    })?;
    Some(format!("takes up that node {} votes, which has not said that it has caught up", usize::from(node)))
}

/// If `entry` raises the feature level beyond what some member supports, returns that level and
/// that member. `levels` has the highest level that each member supports. A raise up to `lowest`
/// does not count.
pub fn unsupported<C: Value>(levels: &BTreeMap<Id, u32>, lowest: u32, entry: &Entry<C>) -> Option<(u32, Id)> {
    let raises = entry.operations().iter().filter_map(|operation| match operation {
        Operation::InSession { act: Act::RaiseLevel(settings), .. } => Some(settings.level),
        Operation::InSession { .. } | Operation::Open { .. } => None,
    });
    let lacks = |level: u32| levels.iter().find(|(_, supported)| **supported < level).map(|(node, _)| (level, *node));
    raises.filter(|level| *level > lowest).find_map(lacks)
}
