//! The inputs by which a node decides what its replica sends again, to whom, and how much at once.
//!
//! Those decisions need clocks and measurements, which a replica does not have. So the node passes
//! them in with each step, in its [`Allowance`](super::room::Allowance). Safety does not depend on
//! their values. Without them, a replica repeats every unanswered message on each resend tick, to
//! every member. That is the behaviour of the releases up to 0.3.0, whose traces must replay.

use super::ballot::Slot;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::time::Duration;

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
