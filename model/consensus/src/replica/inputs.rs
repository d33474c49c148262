//! The additional inputs that affect how a replica handles a message or timer (one *step*).
//!
//! The [`RuntimeMeasurements`] need clocks and gauges, which a replica does not have. So the node
//! passes them in with each step. Safety does not depend on their values: the model checker varies
//! them from step to step.

use super::ballot::Slot;
use super::{Handler, Replica, Role, State};
use crate::machine::StateMachine;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::time::Duration;

/// Limits on the next step, derived from the node's disks, memory and network links. The default
/// sets no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RuntimeMeasurements {
    /// How many more bytes of entries the leader may propose, given the disk space that a quorum
    /// has reserved: see [`super::free_space::SpaceReports::quorum_reserved_bytes_left`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credit: Option<u64>,
    /// Whether the replica saves its decided slots when the resend timer fires, instead of waiting
    /// for its next vote. The node sets this in two cases. First, when disk space is low: the space
    /// of a deleted key is freed only once the delete is saved as decided. Second, when the node
    /// has learned decided entries that are not among its saved votes: see [`super::unsaved`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub saves_decisions: bool,
    /// Whether a commit has failed for lack of disk space. The replica then saves neither decisions
    /// nor snapshots on its own initiative: see [`super::catching_up`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_full: bool,
    /// Whether the replica takes an extra snapshot when the resend timer fires. This frees memory,
    /// because the log and the previous snapshot still hold values that have since been overwritten
    /// or deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_snapshot: bool,
    /// Whether the node is out of memory. If so, a leader proposes no writes that add data,
    /// although other nodes keep forwarding such writes.
    ///
    /// The node also gives up sooner on sending a snapshot to a member that does not respond, so
    /// that it can free the snapshot. The timeout is then
    /// [`crate::replica::Options::source_patience`], after which the member would stop waiting for
    /// that snapshot anyway.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_memory: bool,
    /// Overrides [`crate::replica::Options::tail`], the number of entries kept for lagging replicas
    /// when the log is truncated. More entries are needed while several batches are in flight,
    /// because the same writes are then spread over more slots.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tail: Option<u64>,
    /// Overrides [`crate::replica::Options::tail_bytes`], the size of the entries kept for lagging
    /// replicas. Keeping more bytes than the snapshot has is pointless, because sending the
    /// snapshot is then cheaper.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tail_bytes: Option<usize>,
    /// Limits which requests and proposals are sent when the flush timer or the resend timer fires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flow: Option<SendLimits>,
    /// Flow control for the entries and snapshot chunks that a lagging member is sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<Window>,
    /// For a learner's report of its progress: the number of slots by which network and disk delays
    /// alone make the learner appear to lag. The leader does not count these slots when it decides
    /// whether the learner has caught up. It excuses at most 16 horizons.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slots_in_transit: Option<u64>,
}

/// Flow control: decides which large messages the replica sends when its flush timer or resend
/// timer fires. Small messages, such as heartbeats and prepares, are always repeated when the
/// resend timer fires.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SendLimits {
    /// The node to which a follower forwards its clients' requests: the leader, or a peer that
    /// relays them. With `None`, the follower holds the requests back. A leader ignores this field
    /// and `requests_below`.
    pub route: Option<Id>,
    /// When the resend timer fires, an unanswered request is forwarded again only if its number is
    /// below this one. A node numbers its clients' requests in order of arrival.
    pub requests_below: u64,
    /// The proposals that a leader sends again when the resend timer fires.
    pub proposals: Option<ProposalsToResend>,
    /// The size in bytes at which a batch of proposed commands is full. A relaying node forwards a
    /// message only after receiving all of it, so smaller batches let several slow links transmit
    /// at the same time.
    pub batch_bytes: Option<usize>,
    /// The delay after which a batch that is not full may be proposed while other proposals are in
    /// flight. With `None`, the batch waits as [`Options::pipeline`](super::Options::pipeline)
    /// says.
    pub next_batch: Option<Duration>,
    /// How long a leader waits before it starts a new round of heartbeats to confirm waiting reads,
    /// if an earlier round is still in flight. With `None`, the leader waits until all earlier
    /// rounds are confirmed.
    pub next_round: Option<Duration>,
    /// Whether a snapshot chunk is still in flight. If so, this firing of the resend timer does not
    /// count towards the timeouts of snapshot transfers.
    pub awaits_chunk: bool,
    /// The voter to which a leader hands over the leadership when the resend timer fires.
    #[serde(default, skip_serializing_if = "HandoverTarget::is_unmeasured")]
    pub successor: HandoverTarget,
}

/// The voter to which a leader hands over its leadership. The runtime chooses the voter, because
/// only the runtime knows which one is nearest, and how long each may take to answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HandoverTarget {
    /// The runtime has not chosen a successor. A leader that is being removed or demoted then picks
    /// a voter itself.
    #[default]
    Unmeasured,
    /// The leader asks nobody to take over now: either no handover is wanted, or the voter that it
    /// asked last still has time to answer.
    Nobody,
    /// The voter with this node number.
    Voter(Id),
}

/// Selects the proposals that a leader resends to `voter`: those in the slots `from..below` for
/// which `voter` has not voted yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ProposalsToResend {
    /// The node number of the voter.
    pub voter: Id,
    /// The first slot of the range.
    pub from: Slot,
    /// The first slot after the range.
    pub below: Slot,
}

/// The send window for a member that is catching up. It says how many chunks of the log or of a
/// snapshot the replica may send now, and which data is already in flight and must be skipped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Window {
    /// The number of chunks to send.
    pub chunks: usize,
    /// The size limit of each chunk, in bytes. A single entry or item may exceed it.
    pub chunk_bytes: usize,
    /// The first slot whose entry has not been sent yet. The entries below it are already in
    /// flight.
    pub next: Slot,
    /// The log slot that identifies the snapshot being sent to the member.
    pub snapshot: Slot,
    /// How many of that snapshot's items (such as key-value pairs) have been sent to the member,
    /// but not acknowledged yet.
    pub items: usize,
}

impl HandoverTarget {
    fn is_unmeasured(&self) -> bool {
        *self == HandoverTarget::Unmeasured
    }
}

impl<S: StateMachine> Replica<S> {
    /// Sets the measurements that apply when the replica handles subsequent messages and timers.
    pub fn set_measurements(&mut self, measured: RuntimeMeasurements) {
        self.measured = measured;
    }

    /// Returns what the runtime has last measured.
    pub fn measurements(&self) -> RuntimeMeasurements {
        self.measured
    }

    /// Returns the flow control limits for handling the next message or timer. These are the limits
    /// that the node has supplied, if any. Otherwise they are defaults that assume that all peers
    /// are reachable, or `None` without flow control. The route never leads to a node
    /// that the log does not list.
    pub fn send_limits(&self, id: Id, state: &State<S>) -> Option<SendLimits> {
        let defaults = || self.options.flow_control.then(|| self.send_limits_for_reachable_peers(id, state, &|_| true));
        let limits = self.measured.flow.or_else(defaults)?;
        Some(SendLimits { route: limits.route.filter(|peer| self.lists(state, *peer)), ..limits })
    }

    /// Returns flow control settings that let node `id` resend at once, without waiting for a retry
    /// timeout. Only the peers for which `reaches` returns true are chosen as destinations.
    pub fn send_limits_for_reachable_peers(
        &self,
        id: Id,
        state: &State<S>,
        reaches: &dyn Fn(Id) -> bool,
    ) -> SendLimits {
        let configurations = state.executor.configurations(&self.configurations);
        let is_peer = |node: &Id| *node != id && reaches(*node);
        let mut flow = SendLimits { requests_below: u64::MAX, ..SendLimits::default() };
        if let Role::Leading(leader) = &state.role {
            flow.proposals = leader.proposals.first_key_value().and_then(|(slot, oldest)| {
                let voter =
                    configurations.at(*slot).voters().find(|node| is_peer(node) && !oldest.votes.contains(node))?;
                Some(ProposalsToResend { voter, from: *slot, below: leader.next })
            });
        } else {
            let leader = state.following.map(|leader| leader.node);
            flow.route = leader.filter(is_peer).or_else(|| configurations.latest().1.voters().find(is_peer));
        }
        flow
    }

    /// Returns how many chunks may be sent to a member that is catching up. This is the window that
    /// the node has supplied, if any. Otherwise it is a single chunk, or `None` without flow
    /// control.
    pub fn window(&self) -> Option<Window> {
        self.measured.window.or_else(|| self.options.flow_control.then(|| self.single_chunk_window()))
    }

    fn single_chunk_window(&self) -> Window {
        Window { chunks: 1, chunk_bytes: self.options.bytes_max, ..Window::default() }
    }
}

impl<S: StateMachine> Handler<'_, '_, S> {
    pub(crate) fn send_limits(&self) -> Option<SendLimits> {
        self.replica.send_limits(self.id, self.state)
    }

    /// Returns the send window: how many chunks of the log or of a snapshot may now be sent to a
    /// member that is catching up.
    pub(crate) fn catch_up_send_window(&self) -> Window {
        self.replica.window().unwrap_or(self.replica.single_chunk_window())
    }
}
