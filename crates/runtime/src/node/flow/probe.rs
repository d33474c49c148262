//! The probe: a small frame by which two nodes measure their links.
//!
//! A probe travels in the same TCP stream as the replica's messages. So when the peer echoes a
//! probe's timestamp, all earlier messages have left every queue on the path, including those of a
//! proxy. A probe is not an output of the replica, and does not wait for a disk sync. Its
//! measurements affect only timing, never correctness.

use paxos_consensus::identity::Position;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::preference::LogReport;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A duration in microseconds, as sent between nodes. It has only 32 bits, so that adding up the
/// durations that a peer has sent cannot overflow a `Duration`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Micros(u32);

impl Micros {
    pub(crate) fn from_duration_saturating(time: Duration) -> Micros {
        Micros(time.as_micros().try_into().unwrap_or(u32::MAX))
    }

    pub(crate) fn to_duration(self) -> Duration {
        Duration::from_micros(self.0.into())
    }
}

/// The role that the sender of a probe advertises.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PeerRole {
    /// The sender cannot reach a leader.
    #[default]
    Leaderless,
    Candidate(Ballot),
    Leader(Ballot),
    /// The sender reaches the leader of this ballot directly, so it can relay requests.
    Follower(Ballot),
    /// The sender's disk hangs, so it cannot act in any role.
    Hanging,
}

/// The speed of a disk. A commit takes `latency`, plus its size divided by `bandwidth`, which is in
/// bytes per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskSpeed {
    pub(crate) latency: Micros,
    pub(crate) bandwidth: u32,
}

/// The part of a probe that is the same for all peers: the sender's role, load and limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeLoad {
    pub(crate) role: PeerRole,
    /// How long one commit to the sender's disk takes.
    pub(crate) sync: Micros,
    /// The limit on the total size of each node's unanswered client writes, in bytes.
    pub(crate) budget: u32,
    /// A node may always have this many unanswered client writes, even if together they exceed the
    /// byte limit in `budget`.
    pub(crate) writes_min: u8,
    /// Whether the sender's own clients write so much that the leader must count the sender when it
    /// divides the cluster's write capacity among the nodes.
    pub(crate) is_origin: bool,
    /// The size of the sender's unanswered writes, in bytes.
    pub(crate) admitted: u32,
    /// The duration of one consensus round: a network round trip to a quorum, plus one disk sync.
    pub(crate) round: Micros,
    /// The estimated time that the network needs to transfer the values that are in flight.
    pub(crate) backlog: Micros,
    pub(crate) disk: DiskSpeed,
    /// The maximum number of unanswered client writes that each node may have.
    pub(crate) writes_max: u32,
}

/// A probe as it is sent to one peer. Later releases may only append fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Probe {
    /// The sender's clock, in microseconds since an arbitrary moment.
    pub(crate) stamp: u64,
    /// The latest probe timestamp (`stamp`) that the sender has received from the receiver, sent
    /// back so that the receiver can measure the round trip.
    pub(crate) echo: u64,
    /// How long ago the sender received the timestamp that it sends back in the field `echo`.
    pub(crate) echo_age: Micros,
    /// The time since the sender last received any byte from the receiver.
    pub(crate) quiet: Micros,
    /// The time since the sender last received a byte of a large message from the receiver.
    pub(crate) large_quiet: Micros,
    /// The bandwidth from the receiver to the sender, in bytes per second.
    pub(crate) bandwidth: u32,
    /// The utilization of the link from the receiver to the sender, in percent.
    pub(crate) utilization: u8,
    pub(crate) is_saturated: bool,
    pub(crate) load: NodeLoad,
    /// How far the sender's log reaches. The probes of older releases end before this field, so
    /// `side_frame.rs` encodes and decodes it separately.
    #[serde(skip)]
    pub(crate) log: Option<LogReport>,
    /// How far the sender's disk has got. It follows `log` in the same way. The receiver uses it to
    /// detect a disk that has gone back, and not for timing.
    #[serde(skip)]
    pub(crate) position: Option<Position>,
}
