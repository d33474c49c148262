//! The options of a replica: timeouts and limits, their defaults, and their validation.

use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::time::Duration;

/// Timeouts and limits of a replica. No choice of them makes the protocol unsafe.
///
/// A *resend tick* is one firing of the resend timer, every [`Options::resend`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    /// The range from which each election timeout is drawn. A replica that hears no leader for that
    /// long tries to lead, and a leader that hears no quorum for that long steps down. The shortest
    /// timeout must be at least twice `resend`; several times `resend` is better.
    pub election: Range<Duration>,
    /// The time between two resend ticks. On each tick a leader sends heartbeats, and every replica
    /// sends unanswered messages again.
    pub resend: Duration,
    /// How many slots a leader may have proposed and undecided at a time; at least 1.
    pub window: u64,
    /// A leader proposes a partly filled batch of operations only while fewer than this many of its
    /// proposals are undecided. Must be at least 1. If this option has its default value, a node
    /// keeps more proposals in flight when the network is slower than the disk.
    pub pipeline: u64,
    /// An acceptor votes only in the first `horizon` slots from its first undecided slot on. A
    /// replica that is further behind must catch up before it votes, so a promise never reports
    /// more than `horizon` votes.
    ///
    /// `horizon` must be at least `window`, and the same at every node. If it is twice `window`, a
    /// replica can vote on a full window of new slots before it hears that the `window` slots
    /// before them were decided.
    pub horizon: u64,
    /// The most operations in one entry of the log; at least 1. The first entry of a new cluster is
    /// an exception: it has two or three operations regardless of this limit.
    pub batch_max: usize,
    /// A size limit in bytes; at least 1. It applies separately to:
    ///
    /// - the operations in one entry of the log,
    /// - the contents of one `Forward`, `Decided` or `Part` message,
    /// - the data that is sent again on one resend tick.
    ///
    /// A single operation, entry or snapshot item that exceeds the limit is sent on its own.
    pub bytes_max: usize,
    /// A leader proposes no new operations while its undecided proposals take more than this many
    /// bytes; at least 1.
    pub window_bytes_max: usize,
    /// The most client requests that may wait at one node; at least 1. A further request is refused
    /// as busy. This also limits each of a leader's two queues: the operations that wait to be
    /// proposed, and the reads that wait for a round of heartbeats to confirm its leadership.
    pub requests_max: usize,
    /// The most entries in one `Decided` message; at least 1.
    pub fetch_max: u64,
    /// Whether a replica asks a quorum for pre-votes before it begins a new ballot. Then a node
    /// that returns from a partition does not depose a leader that the others still hear.
    pub pre_vote: bool,
    /// A replica takes a snapshot whenever the number of applied slots is a multiple of this, and
    /// then truncates the log; 0 means never.
    ///
    /// It must be the same at every node. Different values are safe, but the nodes then take their
    /// snapshots at different slots, so a node cannot continue a snapshot transfer that another
    /// node began.
    pub snapshot_every: u64,
    /// Truncation keeps up to this many of the last entries before the snapshot. A replica that is
    /// only a little behind can then fetch those entries instead of a whole snapshot.
    pub tail: u64,
    /// The maximum total size, in bytes, of the log entries that truncation keeps before the
    /// snapshot (see [`Options::tail`]).
    pub tail_bytes: usize,
    /// Limits the bytes of log that a replica keeps for a member to which it is sending a snapshot.
    /// The member will need the entries after the snapshot, so the sender does not truncate them.
    /// If those entries exceed the limit, the sender abandons the transfer.
    ///
    /// The limit starts at this value and grows by each snapshot byte that the member has received.
    /// This lets a large transfer finish while writes continue.
    pub kept_bytes: usize,
    /// The timeout of an outgoing transfer, in resend ticks; at least 1. A replica abandons sending
    /// a snapshot, or the log after it, when the receiver makes no progress for longer than this.
    /// The sender then no longer keeps the snapshot or log entries for that receiver.
    pub patience: u32,
    /// How many resend ticks a replica waits for the next chunk of an incoming snapshot before it
    /// accepts a different snapshot from any node instead; at least 1. A replica that needs a
    /// snapshot may be too far behind to vote, so a cluster that needs its vote may stall for this
    /// long.
    ///
    /// A later snapshot is accepted without this wait if it comes from the same sender, or if the
    /// replica does not know the sender of the partial snapshot, as after a restart.
    pub source_patience: u32,
    /// Whether a follower may answer its clients after a single round trip to the leader, if the
    /// two nodes form a quorum. See `paxos/shortcuts.rs`.
    pub shortcuts: bool,
    /// Whether [`SendLimits`](super::inputs::SendLimits) and a [`Window`](super::inputs::Window)
    /// limit what the replica sends. Without flow control, the replica repeats every unanswered
    /// message, to every member, on each resend tick.
    pub flow_control: bool,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            election: Duration::from_millis(300)..Duration::from_millis(600),
            resend: Duration::from_millis(50),
            window: 32,
            pipeline: 1,
            horizon: 64,
            batch_max: 256,
            bytes_max: 1 << 20,
            window_bytes_max: 16 << 20,
            requests_max: 4096,
            fetch_max: 256,
            pre_vote: true,
            snapshot_every: 256,
            tail: 1024,
            tail_bytes: 64 << 20,
            kept_bytes: 512 << 20,
            patience: 40,
            source_patience: 20,
            shortcuts: true,
            flow_control: true,
        }
    }
}

impl Options {
    /// Returns these options for plain Paxos: without shortcuts and without flow control.
    #[must_use]
    pub fn plain(self) -> Options {
        Options { shortcuts: false, flow_control: false, ..self }
    }

    /// Checks that a replica can work with these options. The error names the field and the values
    /// that it may have.
    pub fn validate(&self) -> Result<(), String> {
        let at_least_one = [
            ("window", self.window),
            ("pipeline", self.pipeline),
            ("batch_max", self.batch_max as u64),
            ("bytes_max", self.bytes_max as u64),
            ("window_bytes_max", self.window_bytes_max as u64),
            ("requests_max", self.requests_max as u64),
            ("fetch_max", self.fetch_max),
            ("patience", self.patience.into()),
            ("source_patience", self.source_patience.into()),
        ];
        if let Some((name, _)) = at_least_one.iter().find(|(_, value)| *value == 0) {
            return Err(format!("{name} must be at least 1"));
        }
        if self.horizon < self.window {
            return Err("the option `horizon` must be greater than or equal to the option `window`".into());
        }
        if self.election.is_empty() || self.election.start < 2 * self.resend {
            return Err(
                "the election timeout must be a non-empty range whose minimum is at least twice the resend interval"
                    .into(),
            );
        }
        Ok(())
    }
}
