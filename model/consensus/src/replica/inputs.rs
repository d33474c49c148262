//! What a step depends on beside its state and its message or timer.
//!
//! - The [`Mode`] is what a release switches on for good. Nodes and the check both take it from
//!   [`Mode::CURRENT`].
//! - The [`Measurements`] need clocks and gauges, which a replica does not have. So the node passes
//!   them in with each step. Safety does not depend on their values: the check varies them from
//!   step to step.

use super::ballot::Slot;
use super::{Handler, Replica, Role, State};
use crate::machine::StateMachine;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::time::Duration;

/// The rules that a release switches on in every replica. Replicas of different modes work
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
    /// Whether what a node has learned without a vote is saved soon: see [`super::unsaved`].
    /// A trace needs no such field, since it has the resulting [`Measurements::saves_decisions`].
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

    /// The mode of a node on a program's own transport, which does not measure its links.
    #[doc(hidden)]
    pub const WITHOUT_LINKS: Mode = Mode { takes_shortcuts: false, controls_flow: false, ..Mode::CURRENT };
}

/// What the disks, the memory and the links allow in the next step. The default sets no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Measurements {
    /// The result of [`super::room::Reports::credit`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credit: Option<u64>,
    /// Whether a resend tick saves the decisions. A store that is short of space needs that: it
    /// frees a deleted key only once it knows that the delete is decided. So does a store whose
    /// votes do not imply them: see [`super::unsaved`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub saves_decisions: bool,
    /// Whether a commit has found no space. The replica then saves no decision and no snapshot by
    /// itself: see [`super::catching_up`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_full: bool,
    /// Whether the replica takes a snapshot on a resend tick, to free memory. Its log and its last
    /// snapshot keep the values that were replaced or deleted since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_snapshot: bool,
    /// Whether the node is out of memory. As the leader it then proposes no values, which other
    /// nodes go on forwarding. It keeps a whole old state for a silent member only as long as that
    /// member would wait for it: [`crate::replica::Options::source_patience`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_memory: bool,
    /// Replaces [`crate::replica::Options::tail`]. The same writes take more slots while batches
    /// overlap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tail: Option<u64>,
    /// Replaces [`crate::replica::Options::tail_bytes`]. A tail need not be larger than the
    /// snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tail_bytes: Option<usize>,
    /// What a flush or a resend tick sends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flow: Option<Flow>,
    /// What a member that is behind is sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<Window>,
}

/// What a flush or a resend tick sends. Small messages, such as heartbeats and prepares, are
/// repeated on every tick.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Flow {
    /// The one node to which requests are forwarded: the leader, or a peer that relays them. With
    /// `None` they wait. A leader ignores this field and the next.
    pub route: Option<Id>,
    /// A tick forwards the unanswered requests again whose local numbers are below this one.
    pub requests_below: u64,
    /// A leader's tick sends these proposals again.
    pub proposals: Option<Proposals>,
    /// A batch is full at this many bytes. A message is passed on only when all of it has arrived,
    /// so on slow links smaller ones keep more links busy at once.
    pub batch_bytes: Option<usize>,
    /// In how long a batch that is not full may follow the proposals under way. With `None` it
    /// waits as [`Options::pipeline`](super::Options::pipeline) says.
    pub next_batch: Option<Duration>,
    /// The same for a round of reads. With `None` it waits for the round before.
    pub next_round: Option<Duration>,
    /// Whether a chunk is still under way. The tick then does not count against the patience for
    /// snapshot transfers.
    pub awaits_chunk: bool,
    /// Whom a leader's tick asks to take over.
    #[serde(default, skip_serializing_if = "Successor::is_unmeasured")]
    pub successor: Successor,
}

/// The node knows which voter is nearest, and how long each may take to answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Successor {
    /// A leader that will not vote any more picks one itself.
    #[default]
    Unmeasured,
    /// No hand-over is wanted, or the voter that was asked last still has time.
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
/// follow the chunks that are already under way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Window {
    /// The number of chunks to send.
    pub chunks: usize,
    /// The size of each. A single entry or item may exceed it.
    pub chunk_bytes: usize,
    /// The entries below this slot are under way.
    pub next: Slot,
    /// The slot of the snapshot that is under way.
    pub snapshot: Slot,
    /// How many of its items are under way, after those that the member reports.
    pub items: usize,
}

impl<S: StateMachine> Replica<S> {
    /// This replica in `mode`.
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

    /// The flow of the next step. Where none is measured, every link is taken to work.
    #[doc(hidden)]
    pub fn flow(&self, id: Id, state: &State<S>) -> Option<Flow> {
        self.measured.flow.or_else(|| self.mode.controls_flow.then(|| self.flow_among(id, state, &|_| true)))
    }

    /// The flow of node `id` if all repeats are due, and it knows which peers it `reaches`.
    #[doc(hidden)]
    pub fn flow_among(&self, id: Id, state: &State<S>, reaches: &dyn Fn(Id) -> bool) -> Flow {
        let configurations = state.executor.configurations(&self.configurations);
        let is_peer = |node: &Id| *node != id && reaches(*node);
        let mut flow = Flow { requests_below: u64::MAX, ..Flow::default() };
        if let Role::Leading(leader) = &state.role {
            flow.proposals = leader.proposals.first_key_value().and_then(|(slot, oldest)| {
                let voter = configurations.at(*slot).voters().find(|it| is_peer(it) && !oldest.votes.contains(it))?;
                Some(Proposals { voter, from: *slot, below: leader.next })
            });
        } else {
            let leader = state.following.map(|leader| leader.node);
            flow.route = leader.filter(is_peer).or_else(|| configurations.latest().1.voters().find(is_peer));
        }
        flow
    }

    /// The window of the next step. Where none is measured, it has one chunk.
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
