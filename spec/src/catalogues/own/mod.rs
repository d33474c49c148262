//! Builds the user-defined scopes of `check run`, including those in which the membership changes
//! or a disk is wiped.

mod disks;
pub(crate) mod members;
#[cfg(test)]
mod tests;

use crate::cli::{Bounds, Events, Rejoin};
use crate::rules::properties::audit::Tagged;
use crate::rules::properties::participants::{ClientOf, ItemOf, WantOf};
use crate::rules::properties::specified::Specified;
use crate::rules::scopes::ScopeOf;
use crate::rules::scopes::identity::IdentityScope;
use paxos_consensus::replica::message::{Act, Message, Operation, OperationId};

/// A user-defined scope. Only identity scopes model the handshakes, which decide whether a node may
/// vote after it has lost its disk.
pub(super) enum CustomScope<M: Specified> {
    Replicas(Box<ScopeOf<M>>),
    Identity(IdentityScope),
}

/// Builds the scope with these bounds and events. If the options conflict, returns a one-line
/// error.
pub(super) fn scope<M: Specified>(bounds: &Bounds, events: &Events) -> Result<CustomScope<M>, String> {
    let of_replicas = |scope| CustomScope::Replicas(Box::new(ScopeOf { default: false, ..scope }));
    if bounds.quorums.is_some() && *events != Events::default() {
        return Err(
            "`quorums` are sizes for fixed voters, so the members cannot change, and no disk can be wiped".into()
        );
    }
    let Some(node) = events.wipe else {
        return match (events.rejoin, events.changes_members()) {
            (Some(_), _) => Err("`rejoin` says how a wiped node comes back: name that node with `wipe`".into()),
            (None, true) => members::scope(bounds, events).map(of_replicas),
            (None, false) => ScopeOf::own(bounds).map(of_replicas),
        };
    };
    if events.changes_members() {
        return Err(
            "`wipe` cannot be combined with a change of members; `--rejoin new-number` replaces a wiped node".into()
        );
    }
    let plain = ScopeOf::<M>::own(bounds)?;
    ensure_node_exists("wipe", node, plain.replicas)?;
    match (plain.learners.contains(&node), events.rejoin.unwrap_or(Rejoin::Refused)) {
        (true, _) if events.rejoin.is_some() => {
            Err(format!("`rejoin` is for voters: node {node} is a learner, and has no votes to forget"))
        }
        (true, _) => disks::wiped_learner(bounds, node).map(of_replicas),
        (false, _) if plain.replicas - plain.learners.len() < 3 => {
            Err("a wiped voter needs at least 3 voters, so that the others are a majority".into())
        }
        (false, Rejoin::Unchecked) => disks::unchecked(bounds, node).map(of_replicas),
        (false, rejoin) => disks::wiped_voter(bounds, node, rejoin).map(CustomScope::Identity),
    }
}

fn ensure_node_exists(option: &str, node: usize, replicas: usize) -> Result<(), String> {
    if node < replicas {
        return Ok(());
    }
    Err(format!("`{option}` names node {node}, but the last of {replicas} replicas is node {}", replicas - 1))
}

/// Returns a client that offers `node` an operation to propose whenever that node leads.
pub(crate) fn source<M: Specified>(node: usize, id: OperationId, act: Act<Tagged<M::Command>>) -> ClientOf<M> {
    let operation = Operation::InSession { id, by_node: false, acknowledged_below: 1, act };
    ClientOf::Source(vec![(node.into(), Message::Forward { operations: [operation].into(), relayed: true })])
}

pub(crate) fn item<M: Specified>(want: WantOf<M>, node: usize) -> ItemOf<M> {
    ItemOf { want, nodes: vec![node.into()] }
}

/// Leaks `text`, because a scope's description must be `'static`. A process builds only one such
/// scope.
fn leak_description(text: String) -> &'static str {
    text.leak()
}
