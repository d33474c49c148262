//! Reports the replica's state to the rest of the node.

use super::ReplicaDriver;
use crate::machine::RuntimeMachine;
use crate::node::Timeouts;
use crate::node::channels::Status;
use crate::node::health::leadership::LeaderView;
use paxos_consensus::identity;
use paxos_consensus::replica::Role;
use paxos_consensus::replica::executor::Executor;

impl<M: RuntimeMachine> ReplicaDriver<M> {
    /// Returns the part of the replica's state that is needed to detect a member whose disk was
    /// lost, copied or replaced: see [`paxos_consensus::identity`].
    pub fn view(&self) -> identity::View {
        identity::View::of(self.node.replica().configurations.at(0).members.len(), self.state(), self.node.stored())
    }

    /// See [`Node::applied`](paxos_consensus::node::Node::applied).
    pub fn applied(&self) -> &Executor<M> {
        self.node.applied()
    }

    /// Returns the current timeouts.
    pub fn timeouts(&self) -> Timeouts {
        self.router.health_samples.timeouts()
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
            full: self.node.free_bytes() == 0,
        }
    }
}
