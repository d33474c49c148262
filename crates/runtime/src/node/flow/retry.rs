//! Decides when to send a message again. The same rule applies to requests, proposals, promises and
//! the chunks of data that a lagging peer receives.
//!
//! A message is repeated on a new connection, or when the peer has had it for a backoff time
//! without answering. Peers regularly exchange probes, which are small frames with timestamps. The
//! backoff starts when the peer echoes a probe that was sent after the message, and is measured by
//! the timestamps in the peer's probes. So network delay in either direction never causes a repeat.
//! The backoff doubles, but repeats never stop, because a peer may drop any message.

use super::conditions::LinkAndDiskConditions;
use crate::node::health::timeouts::{ASSUMED_BANDWIDTH, transfer_time};
use stateright::actor::Id;
use std::time::{Duration, Instant};

/// The backoff doubles with each resend, but exceeds the base timeout by at most this much. A peer
/// that recovers therefore gets the messages again soon.
const RESEND_EXTRA_BACKOFF_MAX: Duration = Duration::from_secs(2);
/// A peer counts as unresponsive once messages have been resent to it more than this many times
/// without an answer.
const RESENDS_UNTIL_UNRESPONSIVE: u32 = 2;
/// The lowest rate at which a busy peer is assumed to decode and store messages. The timeout for an
/// answer grows with the messages' size at this rate.
const PEER_PROCESSING_BYTES_PER_SECOND: u64 = 10 << 20;

/// The retry state of unanswered messages to one peer.
pub(super) struct ResendTimer {
    peer: Id,
    connection: u64,
    stage: UnansweredMessagesStage,
    /// How long to wait for the peer's answer before the first resend. This timeout is recomputed
    /// on each tick, but never shrinks once the messages have arrived at the peer.
    timeout: Duration,
    repeats: u32,
}

/// How far the unanswered messages have got on their way to the peer.
#[derive(Clone, Copy)]
enum UnansweredMessagesStage {
    /// The messages may be waiting for this node's disk. They count as sent once the total number
    /// of completed commits reaches this value.
    AwaitingCommit(u64),
    /// The messages had entered the send queue by this time. The peer's echo of a later probe (a
    /// small frame with a timestamp) proves that they have arrived.
    Sent(Instant),
    /// The peer had received the messages by this timestamp of its own clock.
    Arrived(u64),
}

impl ResendTimer {
    /// Starts to track the messages that the replica has sent to `peer` so far.
    pub(super) fn new(peer: Id, conditions: &LinkAndDiskConditions) -> ResendTimer {
        // The messages are sent only after the state on which they depend is synced. That may take
        // the running commit and the next one.
        let stage = UnansweredMessagesStage::AwaitingCommit(conditions.commits.completed + 2);
        ResendTimer { peer, connection: conditions.link(peer).connections, stage, timeout: Duration::ZERO, repeats: 0 }
    }

    /// Records that the messages are sent again now. The backoff keeps its length.
    pub(super) fn restart(&mut self, conditions: &LinkAndDiskConditions) {
        *self = ResendTimer { repeats: self.repeats, ..ResendTimer::new(self.peer, conditions) };
    }

    /// Whether an answer can still be expected: the peer is reachable, and has left at most
    /// [`RESENDS_UNTIL_UNRESPONSIVE`] resends unanswered.
    pub(super) fn can_still_expect_answer(&self, conditions: &LinkAndDiskConditions) -> bool {
        self.repeats <= RESENDS_UNTIL_UNRESPONSIVE && conditions.is_peer_reachable(self.peer)
    }

    /// Whether the messages had to be repeated although the connection stayed open.
    pub(super) fn has_resent_on_open_connection(&self) -> bool {
        self.repeats > 0
    }

    /// Returns whether to repeat the messages now. Call this on each tick. `bytes` is their size,
    /// and `answer_time` is the time that the peer needs in addition to its own syncs.
    pub(super) fn poll_resend_due(
        &mut self,
        conditions: &LinkAndDiskConditions,
        bytes: usize,
        answer_time: Duration,
    ) -> bool {
        let link = conditions.link(self.peer);
        let LinkAndDiskConditions { commits, now, options, .. } = conditions;
        if link.is_connected && link.connections != self.connection {
            *self = ResendTimer::new(self.peer, conditions);
            return true;
        }
        // If the peer sends no probes (frames that confirm what it has received), this node cannot
        // tell when the messages have arrived. So the timeout must also cover their transfer over a
        // slow link.
        let rate =
            if link.last_received_probe().is_some() { PEER_PROCESSING_BYTES_PER_SECOND } else { ASSUMED_BANDWIDTH };
        let expected = options.resend + 3 * conditions.sync_time(self.peer) + transfer_time(bytes, rate) + answer_time;
        self.timeout = if matches!(self.stage, UnansweredMessagesStage::Arrived(_)) {
            self.timeout.max(expected)
        } else {
            expected
        };
        let mut waited = Duration::ZERO;
        match (self.stage, link.last_received_probe()) {
            (UnansweredMessagesStage::AwaitingCommit(count), _)
                if commits.running_since.is_some() && commits.completed < count => {}
            (UnansweredMessagesStage::AwaitingCommit(_), _) | (UnansweredMessagesStage::Arrived(_), None) => {
                self.stage = UnansweredMessagesStage::Sent(*now)
            }
            (UnansweredMessagesStage::Sent(at), Some(probe))
                if link.confirmed_sent_at > Some(at + options.resend / 2) =>
            {
                self.stage = UnansweredMessagesStage::Arrived(probe.stamp)
            }
            (UnansweredMessagesStage::Sent(_), Some(_)) => {}
            (UnansweredMessagesStage::Sent(at), None) => waited = now.saturating_duration_since(at),
            (UnansweredMessagesStage::Arrived(stamp), Some(probe)) => {
                waited = Duration::from_micros(probe.stamp.abs_diff(stamp))
            }
        }
        let backoff =
            self.timeout.saturating_mul(2u32.saturating_pow(self.repeats)).min(self.timeout + RESEND_EXTRA_BACKOFF_MAX);
        let is_due = link.is_connected && waited >= backoff;
        if is_due {
            *self = ResendTimer { repeats: self.repeats.saturating_add(1), ..ResendTimer::new(self.peer, conditions) };
        }
        is_due
    }
}
