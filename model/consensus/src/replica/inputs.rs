//! The inputs of a step other than the replica's state and the message or timer.
//!
//! - The [`Mode`] holds the protocol features that a release enables. Nodes and the model checker
//!   both use [`Mode::CURRENT`].
//! - The [`Measurements`] need clocks and gauges, which a replica does not have. So the node passes
//!   them in with each step. Safety does not depend on their values: the check varies them from
//!   step to step.

use super::ballot::Slot;
use super::{Handler, Replica, Role, State};
use crate::machine::StateMachine;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::time::Duration;

/// The protocol features that a release enables in every replica. Replicas of different modes work
/// together, so a cluster can be upgraded node by node.
///
/// The default is [`Mode::V0_3`]. The serialized form has only what a trace needs, so a mode may
/// not read back equal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Mode {
    /// Whether a follower answers in one round trip: see `paxos/shortcuts.rs`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[doc(hidden)]
    pub takes_shortcuts: bool,
    /// Whether a decision that changes permissions is saved before anybody is answered.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[doc(hidden)]
    pub saves_permissions: bool,
    /// Whether every step has a [`Flow`] and a [`Window`]. Without them, each resend tick repeats
    /// every unanswered message, to every member.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[doc(hidden)]
    pub controls_flow: bool,
    /// Whether a node soon saves the decided entries that it did not vote for: see
    /// [`super::unsaved`]. A trace omits this field, because it records the effect in
    /// [`Measurements::saves_decisions`].
    #[serde(skip)]
    #[doc(hidden)]
    pub saves_learned: bool,
}

impl Mode {
    /// The mode of the nodes of this release.
    pub const CURRENT: Mode =
        Mode { takes_shortcuts: true, saves_permissions: true, controls_flow: true, saves_learned: true };

    /// The mode of the releases up to 0.3.0, and of [`Replica::new`].
    pub const V0_3: Mode =
        Mode { takes_shortcuts: false, saves_permissions: false, controls_flow: false, saves_learned: false };

    /// The mode of a node whose transport is supplied by the application, and does not measure its
    /// links.
    #[doc(hidden)]
    pub const WITHOUT_LINKS: Mode = Mode { takes_shortcuts: false, controls_flow: false, ..Mode::CURRENT };
}

/// Limits on the next step, derived from the node's disks, memory and network links. The default
/// sets no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Measurements {
    /// The bytes of entries for which a quorum has disk space: see
    /// [`super::room::Reports::credit`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credit: Option<u64>,
    /// Whether a resend tick saves the decided slots. A disk that is short of space needs this,
    /// because it frees a deleted key only once the delete is saved as decided. So does a disk
    /// whose stored votes do not imply the decisions: see [`super::unsaved`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub saves_decisions: bool,
    /// Whether a commit has failed for lack of disk space. The replica then saves neither decisions
    /// nor snapshots on its own initiative: see [`super::catching_up`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_full: bool,
    /// Whether the replica takes a snapshot on a resend tick, to free memory. Its log and its last
    /// snapshot keep the values that were replaced or deleted since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_snapshot: bool,
    /// Whether the node is out of memory. As the leader it then proposes no writes that add data,
    /// although other nodes keep forwarding them. It also abandons a snapshot transfer to a silent
    /// member sooner, to free the old state: after [`crate::replica::Options::source_patience`],
    /// when the member would stop waiting for that snapshot anyway.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_memory: bool,
    /// Overrides [`crate::replica::Options::tail`]. The same writes take more slots while several
    /// batches are in flight.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tail: Option<u64>,
    /// Overrides [`crate::replica::Options::tail_bytes`]. A tail need not be larger than the
    /// snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tail_bytes: Option<usize>,
    /// Flow control for a flush or a resend tick.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flow: Option<Flow>,
    /// Flow control for the entries and snapshot chunks that a lagging member is sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<Window>,
}

/// Flow control: decides which large messages a flush or a resend tick sends. Small messages, such
/// as heartbeats and prepares, are repeated on every tick.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Flow {
    /// The one node to which requests are forwarded: the leader, or a peer that relays them. With
    /// `None` they wait. A leader ignores this field and the next.
    pub route: Option<Id>,
    /// A resend tick repeats the unanswered requests whose local numbers are below this number.
    pub requests_below: u64,
    /// The proposals that a leader sends again on a resend tick.
    pub proposals: Option<Proposals>,
    /// A batch is full at this many bytes. A node passes a message on only when all of it has
    /// arrived, so smaller batches keep more slow links busy at once.
    pub batch_bytes: Option<usize>,
    /// The delay after which a batch that is not full may be proposed while other proposals are in
    /// flight. With `None`, the batch waits as [`Options::pipeline`](super::Options::pipeline)
    /// says.
    pub next_batch: Option<Duration>,
    /// The delay after which a round of reads may begin while another is in flight. With `None`, it
    /// waits until the earlier rounds are confirmed.
    pub next_round: Option<Duration>,
    /// Whether a snapshot chunk is still in flight. The tick then does not count towards the
    /// timeouts of snapshot transfers.
    pub awaits_chunk: bool,
    /// The voter that a leader asks to take over on a resend tick.
    #[serde(default, skip_serializing_if = "Successor::is_unmeasured")]
    pub successor: Successor,
}

/// The voter to which a leader hands over. The runtime chooses it, because it knows which voter is
/// nearest, and how long each may take to answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Successor {
    /// The runtime has made no choice. A leader that is being removed or demoted chooses a voter
    /// itself.
    #[default]
    Unmeasured,
    /// No handover is wanted, or the voter that was asked last still has time to answer.
    Nobody,
    Voter(Id),
}

impl Successor {
    fn is_unmeasured(&self) -> bool {
        *self == Successor::Unmeasured
    }
}

/// The proposals in the slots `from..below` for which `voter` has not voted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Proposals {
    pub voter: Id,
    pub from: Slot,
    pub below: Slot,
}

/// The chunks of the log or of a snapshot that a step may send to a member that is behind. They
/// follow the chunks that are already in flight.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Window {
    /// The number of chunks to send.
    pub chunks: usize,
    /// The size limit of each chunk, in bytes. A single entry or item may exceed it.
    pub chunk_bytes: usize,
    /// The entries below this slot are in flight.
    pub next: Slot,
    /// The slot of the snapshot that is in flight.
    pub snapshot: Slot,
    /// How many items of that snapshot are in flight, beyond those that the member has
    /// acknowledged.
    pub items: usize,
}

impl<S: StateMachine> Replica<S> {
    /// Returns this replica with its mode set to `mode`.
    #[must_use]
    pub fn in_mode(self, mode: Mode) -> Self {
        Replica { mode, ..self }
    }

    #[doc(hidden)]
    pub fn mode(&self) -> Mode {
        self.mode
    }

    /// Sets the measurements of the following steps.
    #[doc(hidden)]
    pub fn measure(&mut self, measured: Measurements) {
        self.measured = measured;
    }

    #[doc(hidden)]
    pub fn measured(&self) -> Measurements {
        self.measured
    }

    /// The flow control for the next step. If the node has measured none, every link is assumed to
    /// work.
    #[doc(hidden)]
    pub fn flow(&self, id: Id, state: &State<S>) -> Option<Flow> {
        self.measured.flow.or_else(|| self.mode.controls_flow.then(|| self.flow_among(id, state, &|_| true)))
    }

    /// The flow control for node `id` in which every retry is due. `reaches` tells which peers the
    /// node can reach.
    #[doc(hidden)]
    pub fn flow_among(&self, id: Id, state: &State<S>, reaches: &dyn Fn(Id) -> bool) -> Flow {
        let configurations = state.executor.configurations(&self.configurations);
        let is_peer = |node: &Id| *node != id && reaches(*node);
        let mut flow = Flow { requests_below: u64::MAX, ..Flow::default() };
        if let Role::Leading(leader) = &state.role {
            flow.proposals = leader.proposals.first_key_value().and_then(|(slot, oldest)| {
                let voter =
                    configurations.at(*slot).voters().find(|node| is_peer(node) && !oldest.votes.contains(node))?;
                Some(Proposals { voter, from: *slot, below: leader.next })
            });
        } else {
            let leader = state.following.map(|leader| leader.node);
            flow.route = leader.filter(is_peer).or_else(|| configurations.latest().1.voters().find(is_peer));
        }
        flow
    }

    /// The catch-up window for the next step. If the node has measured none, the window is one
    /// chunk.
    #[doc(hidden)]
    pub fn window(&self) -> Option<Window> {
        self.measured.window.or_else(|| self.mode.controls_flow.then(|| self.one_chunk()))
    }

    fn one_chunk(&self) -> Window {
        Window { chunks: 1, chunk_bytes: self.options.bytes_max, ..Window::default() }
    }
}

impl<S: StateMachine> Handler<'_, '_, S> {
    pub(crate) fn flow(&self) -> Option<Flow> {
        self.replica.flow(self.id, self.state)
    }

    /// The chunks that this step may send to a member that is behind.
    pub(crate) fn window(&self) -> Window {
        self.replica.window().unwrap_or(self.replica.one_chunk())
    }
}
