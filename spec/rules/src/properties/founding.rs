//! `founded-if-new`: a cluster starts at feature level 1 if it is new, and never if it is not.
//!
//! The rule knows from the scope which nodes began as *founders*, with a store that was created for
//! a new cluster. It does not look at what the replicas take each other for. It requires that:
//!
//! - The founding entry is proposed only if the founders are a majority of the voters.
//! - Once it is chosen, no replica that lacks the level has decided a slot. Such a replica is
//!   refused from then on, so it must hold no state.
//! - If all voters are founders, nothing else is proposed in slot 0, whatever crashes.
//!
//! A founder's store begins with a *mark* that has the form of a vote. The abstract protocol has no
//! such thing, so the other rules leave it out ([`is_vote`]). They judge the founding entry as one
//! that a leader proposes in a slot for which no vote was reported.

use super::record::RecordOf;
use super::specified::Specified;
use paxos_model::machine::{StateMachine, Value};
use paxos_model::replica::Replica;
use paxos_model::replica::ballot::{Ballot, Slot};
use paxos_model::replica::configuration::Configuration;
use paxos_model::replica::durable::Durable;
use paxos_model::replica::message::{Act, Entry, Operation, OperationId, SessionId};
use paxos_model::replica::settings::Settings;
use stateright::actor::Id;
use std::collections::BTreeSet;

/// The name of the property.
pub const FOUNDED_IF_NEW: &str = "founded-if-new";

/// Whether what a replica holds for `slot` at `ballot` is a vote, and not the founder's mark.
pub fn is_vote(slot: Slot, ballot: Ballot) -> bool {
    slot > 0 || ballot > Ballot::default()
}

/// The votes that a replica has stored, each as its slot and ballot.
pub(crate) fn votes<S: StateMachine>(stored: &Durable<S>) -> impl Iterator<Item = (&Slot, &Ballot)> {
    stored.accepted.iter().filter(|(slot, ballot)| is_vote(**slot, **ballot))
}

/// The operation with which a founder raises the level to `settings`.
fn raising<C: Value>(settings: Settings) -> Operation<C> {
    let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: 1 };
    Operation::InSession { id, by_node: true, acknowledged_below: 1, act: Act::RaiseLevel(settings.into()) }
}

/// The operation that `replica` may propose unasked if it starts with the store `first`.
pub(crate) fn operation_of<S: StateMachine>(replica: &Replica<S>, first: &Durable<S>) -> Operation<S::Command> {
    let file = Settings::of_file(replica.configurations.at(0), &replica.options);
    raising(Settings { cluster_id: first.incarnation, ..file })
}

/// Whether `entry` founds a cluster if it is decided in `slot`.
pub fn founds<C: Value>(slot: Slot, entry: &Entry<C>) -> bool {
    match entry.operations() {
        [Operation::Open { incarnation: 0, .. }, second @ Operation::InSession { act: Act::RaiseLevel(to), .. }] => {
            slot == 0 && *second == raising(Settings::clone(to))
        }
        _ => false,
    }
}

/// How a state breaks the rule, if it does. `old` has the first undecided slot of each replica that
/// does not support level 1.
pub(crate) fn broken<M: Specified>(
    configuration: &Configuration,
    founders: &BTreeSet<Id>,
    record: &RecordOf<M>,
    mut old: impl Iterator<Item = (usize, Slot)>,
) -> Option<String> {
    let voters = configuration.voters().count();
    let new = configuration.voters().filter(|voter| founders.contains(voter)).count();
    let proposed = record.proposals.iter().filter(|(slot, ..)| *slot == 0).map(|(.., entry)| entry);
    for entry in proposed.chain(record.chosen.get(&0).into_iter().flatten()) {
        if founds(0, entry) && 2 * new <= voters {
            return Some(format!(
                "a leader raises the feature level unasked, but only {new} of {voters} voters are new"
            ));
        }
        if !founds(0, entry) && new == voters {
            return Some("all voters are new, but a leader starts the cluster at feature level 0".into());
        }
    }
    let is_founded = record.chosen.get(&0).is_some_and(|chosen| chosen.iter().any(|entry| founds(0, entry)));
    let (node, _) = old.find(|(_, decided)| is_founded && *decided > 0)?;
    Some(format!("the cluster is founded at a feature level that locks out node {node}, which has decided a slot"))
}
