//! `founded-if-new`: a cluster starts at feature level 1 if and only if it is new.
//!
//! The scope says which nodes are *initial members*: they began with a store that was created to
//! bootstrap a new cluster. A cluster is *new* if only initial members elect its first leader.
//! Voters that have not answered by then do not count. The rule requires the following, despite any
//! crashes:
//!
//! - While only initial members have promised, nothing but the *bootstrap entry* is proposed in
//!   slot 0. No write or linearizable read is answered before that entry is chosen.
//! - Once the entry is chosen, every replica that has applied a slot is at level 1. A replica that
//!   does not support that level is refused from then on, so it must have decided nothing.
//! - The entry is proposed only in slot 0, and only after initial members that are a majority of
//!   the voters have promised.
//! - A candidate abandons the entry when it counts the promise of a node that is not an initial
//!   member. If that promise makes it the leader at once, `level-is-supported` checks the step.
//!
//! An initial member's store begins with a *bootstrap mark*, which has the form of a vote. The
//! abstract protocol has no such mark, so the other rules ignore it ([`is_vote`]). They treat the
//! bootstrap entry as a leader's proposal in a slot for which no vote was reported.

use super::audit::AuditOf;
use super::participants::WantOf;
use super::record::RecordOf;
use super::seen::Seen;
use super::sequential::RetOf;
use super::specified::Specified;
use super::step_checker::StepChecker;
use paxos_consensus::machine::{StateMachine, Value};
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::Configurations;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::{Act, Entry, Message, Operation, OperationId, SessionId};
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::{Options, Replica, Role, State};
use stateright::actor::Id;
use std::collections::BTreeSet;

/// The name of the property.
pub const FOUNDED_IF_NEW: &str = "founded-if-new";

/// Whether a replica's entry for `slot` at `ballot` is a real vote, rather than the bootstrap mark.
pub fn is_vote(slot: Slot, ballot: Ballot) -> bool {
    slot > 0 || ballot > Ballot::default()
}

/// The votes that a replica has stored, each as its slot and ballot.
pub(crate) fn votes<S: StateMachine>(stored: &Durable<S>) -> impl Iterator<Item = (&Slot, &Ballot)> {
    stored.accepted.iter().filter(|(slot, ballot)| is_vote(**slot, **ballot))
}

/// The operation with which an initial member raises the feature level to `settings`.
fn raising<C: Value>(settings: Settings) -> Operation<C> {
    let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: 1 };
    Operation::InSession { id, by_node: true, acknowledged_below: 1, act: Act::RaiseLevel(settings.into()) }
}

/// The bootstrap operation that `replica` may propose without a client's request, if its initial
/// store is `first`.
pub(crate) fn operation_of<S: StateMachine>(replica: &Replica<S>, first: &Durable<S>) -> Operation<S::Command> {
    let file = replica.configurations.at(0);
    let Options { window, horizon, snapshot_every, .. } = &replica.options;
    raising(Settings {
        level: 1,
        cluster_id: first.incarnation,
        since: 0,
        configurations: Configurations::new(file.clone()),
        next_number: file.members.keys().map(|node| usize::from(*node) + 1).max().unwrap_or(0),
        registered: Vec::new(),
        window: *window,
        // The horizon never changes, so it must be at least twice the largest window.
        horizon: *horizon.max(&64),
        snapshot_every: *snapshot_every,
    })
}

/// Whether `operation` equals `allowed`, which comes from [`operation_of`], except for a higher
/// cluster ID. The ID is the initial member's incarnation, which a client's request may raise
/// before the first election.
pub(super) fn is_later<C: Value>(allowed: &Operation<C>, operation: &Operation<C>) -> bool {
    let settings = |operation: &Operation<C>| match operation {
        Operation::InSession { act: Act::RaiseLevel(to), .. } if *operation == raising(Settings::clone(to)) => {
            Some(Settings::clone(to))
        }
        _ => None,
    };
    settings(allowed).zip(settings(operation)).is_some_and(|(first, later)| {
        later.cluster_id > first.cluster_id && later == Settings { cluster_id: later.cluster_id, ..first }
    })
}

/// Whether `entry` bootstraps a cluster if it is decided in `slot`.
pub fn founds<C: Value>(slot: Slot, entry: &Entry<C>) -> bool {
    let raising_to = |level: u32, first: &Settings| {
        let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: level.into() };
        let act = Act::RaiseLevel(Settings { level, ..first.clone() }.into());
        Operation::InSession { id, by_node: true, acknowledged_below: id.sequence, act }
    };
    match entry.operations() {
        [
            Operation::Open { incarnation: 0, .. },
            second @ Operation::InSession { act: Act::RaiseLevel(to), .. },
            rest @ ..,
        ] => {
            slot == 0
                && *second == raising(Settings::clone(to))
                && rest.iter().zip(2..).all(|(next, level)| *next == raising_to(level, to))
        }
        _ => false,
    }
}

/// Whether a candidate proposes the bootstrap entry on receiving a promise without the bootstrap
/// mark, although it knows of no vote for that entry.
pub(super) fn overlooks_older_store<S: StateMachine>(seen: &Seen<'_, S>) -> bool {
    let (Role::Preparing(candidate), Some((_, Message::Promise { votes, .. }))) = (&seen.before.role, seen.delivered())
    else {
        return false;
    };
    let proposes = |message: &_| matches!(message, Message::Accept { slot, entry, .. } if founds(*slot, entry));
    seen.sends.iter().any(|(_, message)| proposes(message))
        && votes.iter().all(|vote| vote.slot > 0)
        && candidate.votes.get(&0).is_none_or(|(ballot, _)| !is_vote(0, *ballot))
}

/// Describes how a state violates `founded-if-new`, if it does. `replicas` has the state of each
/// node, in order.
pub(crate) fn broken<M: Specified>(
    checker: &StepChecker<M>,
    initial_members: &BTreeSet<Id>,
    record: &RecordOf<M>,
    replicas: &[&State<AuditOf<M>>],
) -> Option<String> {
    let has_promised = |voter: &Id| replicas[usize::from(*voter)].durable.promised > Ballot::default();
    let promised: Vec<Id> = checker.configuration.voters().filter(has_promised).collect();
    let new = promised.iter().filter(|voter| initial_members.contains(voter)).count();
    let voters = checker.configuration.voters().count();
    let is_new = new == promised.len();
    let proposed = record.proposals.iter().map(|(slot, _, entry)| (*slot, entry));
    let chosen = record.chosen.iter().flat_map(|(slot, entries)| entries.iter().map(|entry| (*slot, entry)));
    for (slot, entry) in proposed.chain(chosen) {
        if founds(0, entry) && slot > 0 {
            return Some(format!("a leader raises the feature level unasked, in slot {slot}"));
        }
        if founds(0, entry) && 2 * new <= voters {
            return Some(format!(
                "a leader raises the feature level unasked, but only {new} of {voters} voters are new and have promised"
            ));
        }
        if !founds(0, entry) && slot == 0 && is_new {
            return Some("only new voters have promised, but a leader starts the cluster at feature level 0".into());
        }
    }
    let is_bootstrapped = record.chosen.get(&0).is_some_and(|chosen| chosen.iter().any(|entry| founds(0, entry)));
    let is_answered = record.operations.iter().any(|((client, index), progress)| {
        let item = checker.scripts.get(client).and_then(|script| script.get(*index));
        let is_local = item.is_some_and(|item| matches!(item.want, WantOf::LocalRead(_)));
        !is_local && progress.done.as_ref().is_some_and(|done| *done != RetOf::Refused)
    });
    if is_new && is_answered && !is_bootstrapped {
        return Some("a new cluster answers a client at feature level 0".into());
    }
    replicas.iter().enumerate().find_map(|(node, state)| {
        let has_begun = is_bootstrapped && state.durable.decided > 0;
        if has_begun && checker.levels.get(&node.into()) == Some(&0) {
            return Some(format!(
                "the cluster is bootstrapped at a feature level that locks out node {node}, which has decided a slot"
            ));
        }
        if has_begun && state.executor.level() == 0 {
            return Some(format!("the bootstrap entry is chosen, but node {node} goes on at feature level 0"));
        }
        let Role::Preparing(candidate) = &state.role else { return None };
        let older = candidate.promised.iter().find(|voter| !initial_members.contains(voter))?;
        let (ballot, entry) = candidate.votes.get(&0)?;
        (!is_vote(0, *ballot) && founds(0, entry)).then(|| {
            format!(
                "node {node} would bootstrap the cluster, though node {} has promised and is not new",
                usize::from(*older)
            )
        })
    })
}
