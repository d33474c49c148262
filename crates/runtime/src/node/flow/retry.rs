//! Decides when to send a message again. Requests, proposals, promises and chunks all use this
//! rule.
//!
//! A message is repeated on a new connection, or when the peer has had it for a backoff time
//! without answering. The backoff starts when the peer echoes a later probe, and is measured by the
//! timestamps in the peer's probes. So network delay in either direction never causes a repeat. The
//! backoff doubles, but repeats never stop, because a peer may drop any message.

use super::conditions::LinkAndDiskConditions;
use crate::node::health::timeouts::{ASSUMED_BANDWIDTH, transfer_time};
use stateright::actor::Id;
use std::time::{Duration, Instant};

/// The most that doubling adds to the backoff, so that a peer that recovers is served soon.
const BACKOFF_GROWTH_MAX: Duration = Duration::from_secs(2);
/// After more unanswered repeats than this, an answer is no longer expected.
const REPEATS_UNTIL_UNRESPONSIVE: u32 = 2;
/// A busy peer decodes and stores at least this many bytes per second.
const PROCESSED_BYTES_PER_SECOND: u64 = 10 << 20;

/// The retry state of unanswered messages to one peer.
pub(super) struct Retry {
    peer: Id,
    connection: u64,
    stage: DeliveryStage,
    /// How long the answer may take. Once the messages have arrived at the peer, this only grows.
    timeout: Duration,
    repeats: u32,
}

/// How far the unanswered messages have got on their way to the peer.
#[derive(Clone, Copy)]
enum DeliveryStage {
    /// The messages may be held back until the disk has completed this many commits in total.
    AwaitingCommit(u64),
    /// The messages were in the send queue at this time, ahead of the probes of the next tick.
    Sent(Instant),
    /// The peer had received the messages by this timestamp of its own clock.
    Arrived(u64),
}

impl Retry {
    /// Starts to track the messages that the replica has sent to `peer` so far.
    pub(super) fn new(peer: Id, conditions: &LinkAndDiskConditions) -> Retry {
        // The messages may wait for the running commit, and for the next one.
        let stage = DeliveryStage::AwaitingCommit(conditions.commits.completed + 2);
        Retry { peer, connection: conditions.link(peer).connections, stage, timeout: Duration::ZERO, repeats: 0 }
    }

    /// Records that the messages are sent again now. The backoff keeps its length.
    pub(super) fn restart(&mut self, conditions: &LinkAndDiskConditions) {
        *self = Retry { repeats: self.repeats, ..Retry::new(self.peer, conditions) };
    }

    /// Whether an answer can still be expected: the peer is reachable, and has ignored few repeats.
    pub(super) fn expects_answer(&self, conditions: &LinkAndDiskConditions) -> bool {
        self.repeats <= REPEATS_UNTIL_UNRESPONSIVE && conditions.reaches(self.peer)
    }

    /// Whether the messages had to be repeated although the connection stayed open.
    pub(super) fn was_ignored(&self) -> bool {
        self.repeats > 0
    }

    /// Returns whether to repeat the messages now. Call this on each tick. `bytes` is their size,
    /// and `answer_time` is the time that the peer needs in addition to its own syncs.
    pub(super) fn is_due(&mut self, conditions: &LinkAndDiskConditions, bytes: usize, answer_time: Duration) -> bool {
        let link = conditions.link(self.peer);
        let LinkAndDiskConditions { commits, now, options, .. } = conditions;
        if link.is_connected && link.connections != self.connection {
            *self = Retry::new(self.peer, conditions);
            return true;
        }
        // Without probes, this node cannot tell when the messages have arrived. So the timeout must
        // also cover their transfer over a slow link.
        let rate = if link.probe().is_some() { PROCESSED_BYTES_PER_SECOND } else { ASSUMED_BANDWIDTH };
        let expected = options.resend + 3 * conditions.sync_time(self.peer) + transfer_time(bytes, rate) + answer_time;
        self.timeout =
            if matches!(self.stage, DeliveryStage::Arrived(_)) { self.timeout.max(expected) } else { expected };
        let mut waited = Duration::ZERO;
        match (self.stage, link.probe()) {
            (DeliveryStage::AwaitingCommit(count), _)
                if commits.running_since.is_some() && commits.completed < count => {}
            (DeliveryStage::AwaitingCommit(_), _) | (DeliveryStage::Arrived(_), None) => {
                self.stage = DeliveryStage::Sent(*now)
            }
            (DeliveryStage::Sent(at), Some(probe)) if link.confirmed_sent_at > Some(at + options.resend / 2) => {
                self.stage = DeliveryStage::Arrived(probe.stamp)
            }
            (DeliveryStage::Sent(_), Some(_)) => {}
            (DeliveryStage::Sent(at), None) => waited = now.saturating_duration_since(at),
            (DeliveryStage::Arrived(stamp), Some(probe)) => waited = Duration::from_micros(probe.stamp.abs_diff(stamp)),
        }
        let backoff =
            self.timeout.saturating_mul(2u32.saturating_pow(self.repeats)).min(self.timeout + BACKOFF_GROWTH_MAX);
        let is_due = link.is_connected && waited >= backoff;
        if is_due {
            *self = Retry { repeats: self.repeats.saturating_add(1), ..Retry::new(self.peer, conditions) };
        }
        is_due
    }
}
