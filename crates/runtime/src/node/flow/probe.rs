//! The probe: a small frame by which two nodes measure their links.
//!
//! A probe travels in the same TCP stream as the messages. So its echo proves that all earlier
//! messages have left every queue on the way, also those of a proxy. It is no output of the
//! replica and waits for no sync. Only timing depends on it.

use paxos_model::replica::ballot::Ballot;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The first byte of a probe. That of a message is the number of its variant.
const TAG: u8 = 0x7f;

/// A duration on the wire. Its range keeps a peer's numbers from overflowing any sum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Micros(u32);

impl Micros {
    pub(super) fn of(time: Duration) -> Micros {
        Micros(time.as_micros().try_into().unwrap_or(u32::MAX))
    }

    pub(super) fn get(self) -> Duration {
        Duration::from_micros(self.0.into())
    }
}

/// The part that the sender plays.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum PeerRole {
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
pub(super) struct DiskSpeed {
    pub(super) latency: Micros,
    pub(super) bandwidth: u32,
}

/// What a node tells all its peers alike.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Load {
    pub(super) role: PeerRole,
    /// How long its commits take.
    pub(super) sync: Micros,
    /// The bytes of unanswered writes that each origin may have.
    pub(super) budget: u32,
    /// The number of writes that each may have whatever their size.
    pub(super) writes_min: u8,
    /// Whether the sender needs a share of the budget for its own writes.
    pub(super) is_origin: bool,
    /// The bytes of its unanswered writes.
    pub(super) admitted: u32,
    /// See [`Timeouts`](crate::node::Timeouts).
    pub(super) round: Micros,
    pub(super) backlog: Micros,
    pub(super) disk: DiskSpeed,
    /// The most unanswered writes that each origin may have.
    pub(super) writes_max: u32,
}

/// The layout is append-only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Probe {
    /// The sender's clock, in microseconds since an arbitrary moment.
    pub(super) stamp: u64,
    /// The latest stamp that the sender has received, and how long ago it did.
    pub(super) echo: u64,
    pub(super) echo_age: Micros,
    /// How long the sender has received no byte from the receiver, and none of a large message.
    pub(super) quiet: Micros,
    pub(super) large_quiet: Micros,
    /// Of the link from the receiver to the sender, in bytes per second and in percent.
    pub(super) bandwidth: u32,
    pub(super) utilization: u8,
    pub(super) is_saturated: bool,
    pub(super) load: Load,
}

impl Probe {
    pub(super) fn encode(&self) -> Vec<u8> {
        postcard::to_extend(self, vec![TAG]).expect("a probe has a form in bytes")
    }

    pub(super) fn decode(body: &[u8]) -> Option<Probe> {
        postcard::from_bytes(body.strip_prefix(&[TAG])?).ok()
    }
}
