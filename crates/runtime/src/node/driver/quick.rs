//! Recognizes *quick* inputs: requests and messages that the replica handles within microseconds.
//! The thread that receives such an input may handle it directly, instead of queueing it for the
//! replica's own thread (the actor thread).
//!
//! A small message can still cause slow work, for example if it is the vote that decides a large
//! delete. So this module also checks the undecided log entries.

use super::ReplicaDriver;
use crate::machine::RuntimeMachine;
use crate::{MessageOf, RequestOf};
use paxos_consensus::replica::Role;
use paxos_consensus::replica::message::{Act, Entry, Message, Operation, Payload, Request};

/// The maximum number of operations in an input, and of pending log entries or requests, at which
/// the receiving thread still handles the input itself. With more, it is faster to queue the input
/// for the replica's own thread.
const INLINE_OPERATIONS_MAX: usize = 2;

fn are_quick_operations<M: RuntimeMachine>(operations: &[Operation<M::Command>]) -> bool {
    let is_quick_to_apply =
        |it: &_| matches!(it, Operation::InSession { act: Act::Apply(it), .. } if M::is_quick_to_apply(it));
    (1..=INLINE_OPERATIONS_MAX).contains(&operations.len()) && operations.iter().all(is_quick_to_apply)
}

pub(in crate::node) fn is_quick_request<M: RuntimeMachine>(request: &RequestOf<M>) -> bool {
    let Request::Write { act, .. } = request else { return true };
    matches!(act, Act::Apply(command) if M::is_quick_to_apply(command))
}

pub(in crate::node) fn is_quick_message<M: RuntimeMachine>(message: &MessageOf<M>) -> bool {
    match message {
        Message::Accept { entry, .. } => are_quick_operations::<M>(entry.operations()),
        Message::Forward { operations, .. } => are_quick_operations::<M>(operations),
        Message::Fetch { .. } | Message::Prepare { .. } => false,
        _ => matches!(message.properties().payload, Payload::Numbers),
    }
}

impl<M: RuntimeMachine> ReplicaDriver<M> {
    /// Returns whether the replica would accept a small input now, and handle it within
    /// microseconds. That is not so if the input could trigger slow work, such as taking a
    /// snapshot, applying a large entry, or working off a backlog.
    pub(in crate::node) fn has_only_quick_work(&self) -> bool {
        let state = self.state();
        let is_quick_to_apply = |entry: &Entry<_>| are_quick_operations::<M>(entry.operations());
        let is_steady = match &state.role {
            Role::Leading(it) => {
                it.proposals.len() <= INLINE_OPERATIONS_MAX
                    && it.proposals.values().all(|it| is_quick_to_apply(&it.entry))
            }
            _ => state.following.is_some() && state.durable.arriving.is_none(),
        };
        let unapplied = state.executor.applied..state.durable.log.get_max().map_or(0, |(slot, _)| slot + 1);
        // Snapshots are slow: taking one frees all log entries that it covers, and committing it
        // frees the old snapshot.
        let snapshot_interval = state.executor.snapshot_every(&self.node.replica().options);
        // An interval of 0 means that there are no regular snapshots.
        let position = unapplied.start.checked_rem(snapshot_interval);
        let is_between_snapshots = position
            .is_none_or(|position| position + 1 + (INLINE_OPERATIONS_MAX as u64) < snapshot_interval)
            && self.node.stored().snapshot.applied == state.durable.snapshot.applied;
        M::HAS_QUICK_QUERIES
            && is_between_snapshots
            && is_steady
            && state.gateway.writes.len() + state.gateway.reads.len() <= INLINE_OPERATIONS_MAX
            && unapplied.enumerate().all(|(count, slot)| {
                count < INLINE_OPERATIONS_MAX && state.durable.log.get(&slot).is_some_and(is_quick_to_apply)
            })
            && !(self.node.is_full() || self.is_stalled() || state.differs.is_some())
            && self.admits()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::now;
    use crate::node::{OutputRouter, Settings, fake::NoPeers};
    use crate::storage::Usage;
    use paxos_consensus::replica::message::{OperationId, SessionId};
    use paxos_consensus::replica::{ballot::Ballot, configuration::Configuration};
    use paxos_store::{Delete, KeyRange, Mvcc, Txn};
    use std::sync::Arc;

    #[test]
    fn after_a_vote_for_a_large_delete_no_step_is_quick() {
        let id = 0.into();
        let configuration = Configuration::of_voters(3);
        let settings = Settings { id, configuration, options: Default::default(), inputs_max: 1 };
        let router = Arc::new(OutputRouter::<Mvcc>::new(id, Arc::new(NoPeers), None));
        let mut driver = ReplicaDriver::new(&settings, None, Usage { used: 0, limit: 1 << 30 }, router, 1, now());
        let ballot = Ballot { round: 1, node: 1.into() };
        driver.take_message(ballot.node, Message::Heartbeat { ballot, decided: 0, round: 0 }, now());
        for (slot, keys) in [(0, KeyRange::one("k".into())), (1, KeyRange::all())] {
            let txn = Txn {
                success: vec![paxos_store::Operation::Delete(Delete { keys, previous: false })],
                ..Txn::default()
            };
            let (caller, attempt, idempotency_key) = Default::default();
            let act = Act::Apply(
                paxos_store::Call { caller, attempt, idempotency_key, request: paxos_store::Request::Txn(txn) }.into(),
            );
            let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: slot };
            let entry = Entry::Batch([Operation::InSession { id, acknowledged_below: 0, by_node: true, act }].into());
            let accept = Message::Accept { ballot, slot, entry };
            assert_eq!(is_quick_message::<Mvcc>(&accept), slot == 0);
            driver.take_message(ballot.node, accept, now());
            assert_eq!(driver.has_only_quick_work(), slot == 0);
        }
    }
}
