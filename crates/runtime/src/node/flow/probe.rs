//! The probe: a small frame by which two nodes measure their links.
//!
//! A probe travels in the same TCP stream as the messages. So its echo proves that all earlier
//! messages have left every queue on the way, also those of a proxy. It is no output of the
//! replica and waits for no sync. Only timing depends on it.

use paxos_model::replica::ballot::Ballot;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A duration on the wire. Its range keeps a peer's numbers from overflowing any sum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Micros(u32);

impl Micros {
    pub(crate) fn of(time: Duration) -> Micros {
        Micros(time.as_micros().try_into().unwrap_or(u32::MAX))
    }

    pub(crate) fn get(self) -> Duration {
        Duration::from_micros(self.0.into())
    }
}

/// The part that the sender plays.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PeerRole {
    /// It reaches no leader.
    #[default]
    Leaderless,
    Candidate(Ballot),
    Leader(Ballot),
    /// It reaches this leader directly, so it can relay requests.
    Follower(Ballot),
    /// Its disk hangs, so it plays none.
    Hanging,
}

/// A commit takes the latency, plus its bytes at the bandwidth, which is in bytes per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskSpeed {
    pub(crate) latency: Micros,
    pub(crate) bandwidth: u32,
}

/// What a node tells all its peers alike.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Load {
    pub(crate) role: PeerRole,
    /// How long its commits take.
    pub(crate) sync: Micros,
    /// The bytes of unanswered writes that each origin may have.
    pub(crate) budget: u32,
    /// The number of writes that each may have whatever their size.
    pub(crate) writes_min: u8,
    /// Whether the sender needs a share of the budget for its own writes.
    pub(crate) is_origin: bool,
    /// The bytes of its unanswered writes.
    pub(crate) admitted: u32,
    /// See [`Timeouts`](crate::node::Timeouts).
    pub(crate) round: Micros,
    pub(crate) backlog: Micros,
    pub(crate) disk: DiskSpeed,
    /// The most unanswered writes that each origin may have.
    pub(crate) writes_max: u32,
}

/// The layout is append-only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Probe {
    /// The sender's clock, in microseconds since an arbitrary moment.
    pub(crate) stamp: u64,
    /// The latest stamp that the sender has received, and how long ago it did.
    pub(crate) echo: u64,
    pub(crate) echo_age: Micros,
    /// How long the sender has received no byte from the receiver, and none of a large message.
    pub(crate) quiet: Micros,
    pub(crate) large_quiet: Micros,
    /// Of the link from the receiver to the sender, in bytes per second and in percent.
    pub(crate) bandwidth: u32,
    pub(crate) utilization: u8,
    pub(crate) is_saturated: bool,
    pub(crate) load: Load,
}
