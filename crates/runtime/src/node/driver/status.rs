//! Reports the replica's state to the rest of the node.

use super::ReplicaDriver;
use crate::machine::Hosted;
use crate::node::Timeouts;
use crate::node::channels::Status;
use crate::node::health::leadership::LeaderView;
use paxos_consensus::identity;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Done, Entry, Operation};
use paxos_consensus::replica::{Role, State};

impl<M: Hosted> ReplicaDriver<M> {
    /// Returns the part of the replica's state that is needed to detect a member whose disk was
    /// lost, copied or replaced: see [`paxos_consensus::identity`].
    pub fn view(&self) -> identity::View {
        identity::View::of(self.replica.configurations.at(0).members.len(), self.state(), &self.stored)
    }

    /// Returns the applied state. It reflects only decided entries, and a decision is never undone.
    /// So it may be exposed before this node has saved it, or after the save has failed for lack of
    /// space.
    pub fn applied(&self) -> &Executor<M> {
        self.retained.latest_state(self.state())
    }

    /// Returns the current timeouts.
    pub fn timeouts(&self) -> Timeouts {
        self.router.health_samples.timeouts()
    }

    /// Adds the operations that were just applied, in slot `first` and later slots, to the node's
    /// operation counters.
    pub(super) fn count_applied_operations(&self, first: Slot) {
        let State { durable, executor, .. } = self.state();
        // Slots that were applied by installing a snapshot have no log entries, so stop at the
        // first gap.
        let entries = (first..executor.applied).rev().map_while(|slot| durable.log.get(&slot));
        for operation in entries.flat_map(Entry::operations) {
            if let Operation::InSession { id, by_node, act: Act::Apply(command), .. } = operation {
                let reply = if let Some(Done::Applied(it)) = executor.answer(id, *by_node) { Some(it) } else { None };
                M::count_operations(command, reply, &self.router.health_samples.operations);
            }
        }
    }

    /// Returns the leader that the replica follows, and the ballot that it has promised.
    pub(in crate::node) fn leader_view(&self) -> LeaderView {
        let state = self.state();
        LeaderView { following: state.following, promised: state.durable.promised }
    }

    /// Returns the node's current status.
    pub fn status(&self) -> Status {
        let state = self.state();
        let role = match state.role {
            Role::Leading(_) => "leader",
            Role::Following => "follower",
            Role::Polling { .. } | Role::Preparing(_) => "candidate",
        };
        Status {
            role,
            leader: state.following.map(|ballot| ballot.node),
            ballot: state.durable.promised,
            decided: state.durable.decided,
            applied: state.executor.applied,
            level: state.executor.level(),
            snapshot: state.durable.snapshot.applied,
            first: state.durable.first(),
            log_slots: state.durable.log.len(),
            sessions: state.executor.sessions.len(),
            tombstones: state.executor.machine.tombstones(),
            requests: state.gateway.writes.len() + state.gateway.reads.len(),
            differs: state.differs,
            removed: state.has_left(self.id),
            full: self.space.free_bytes() == 0,
        }
    }
}
