//! The one rule for sending a value again: requests, proposals, promises and chunks all follow it.
//!
//! A value is repeated after a new connection, or when the peer has had it for a while and has not
//! answered. That backoff begins when the peer echoes a later probe, and is counted by the stamps
//! of the peer's probes. So no delay in either direction causes a repeat. The backoff doubles, but
//! repeats never end, because a peer may drop any message.

use super::conditions::Conditions;
use crate::node::health::timeouts::{ASSUMED_BANDWIDTH, transfer_time};
use stateright::actor::Id;
use std::time::{Duration, Instant};

/// Doubling adds at most this time, so that a peer which recovers is soon served.
const GROWTH_MAX: Duration = Duration::from_secs(2);
const HOPEFUL_REPEATS: u32 = 2;
/// A busy peer decodes and stores at least this many bytes per second.
const PROCESSED_BYTES: u64 = 10 << 20;

/// Messages to one peer that await an answer.
pub(super) struct Retry {
    peer: Id,
    connection: u64,
    stage: Stage,
    /// The longest time that an answer was expected to take since the messages arrived.
    timeout: Duration,
    repeats: u32,
}

#[derive(Clone, Copy)]
enum Stage {
    /// They may wait for the disk, until it has done this number of commits.
    Held(u64),
    /// They were in the queues before the probes of the tick after this time.
    Sent(Instant),
    /// The peer had them at this stamp of its clock.
    Arrived(u64),
}

impl Retry {
    /// For the messages to `peer` up to the present step.
    pub(super) fn new(peer: Id, conditions: &Conditions) -> Retry {
        // They wait for the commit that is in flight, and for the next one.
        let stage = Stage::Held(conditions.commits.done + 2);
        Retry { peer, connection: conditions.link(peer).connections, stage, timeout: Duration::ZERO, repeats: 0 }
    }

    /// Notes that the messages are repeated only now. The backoff keeps its length.
    pub(super) fn restart(&mut self, conditions: &Conditions) {
        *self = Retry { repeats: self.repeats, ..Retry::new(self.peer, conditions) };
    }

    /// Whether an answer can still be expected: the peer is in reach, and has ignored few repeats.
    pub(super) fn expects_answer(&self, conditions: &Conditions) -> bool {
        self.repeats <= HOPEFUL_REPEATS && conditions.reaches(self.peer)
    }

    /// Whether the messages were lost although the connection has lasted.
    pub(super) fn was_ignored(&self) -> bool {
        self.repeats > 0
    }

    /// Call this on each tick. Returns whether to repeat the messages now. They have `bytes` bytes,
    /// and the peer needs `answer_time` beside its own syncs.
    pub(super) fn is_due(&mut self, conditions: &Conditions, bytes: usize, answer_time: Duration) -> bool {
        let link = conditions.link(self.peer);
        let Conditions { commits, now, options, .. } = conditions;
        if link.is_connected && link.connections != self.connection {
            *self = Retry::new(self.peer, conditions);
            return true;
        }
        // Without probes, nothing shows when the messages have left the queues.
        let rate = if link.probe().is_some() { PROCESSED_BYTES } else { ASSUMED_BANDWIDTH };
        let expected = options.resend + 3 * conditions.sync(self.peer) + transfer_time(bytes, rate) + answer_time;
        self.timeout = if matches!(self.stage, Stage::Arrived(_)) { self.timeout.max(expected) } else { expected };
        let mut waited = Duration::ZERO;
        match (self.stage, link.probe()) {
            (Stage::Held(count), _) if commits.running_since.is_some() && commits.done < count => {}
            (Stage::Held(_), _) | (Stage::Arrived(_), None) => self.stage = Stage::Sent(*now),
            (Stage::Sent(at), Some(probe)) if link.confirmed > Some(at + options.resend / 2) => {
                self.stage = Stage::Arrived(probe.stamp)
            }
            (Stage::Sent(_), Some(_)) => {}
            (Stage::Sent(at), None) => waited = now.saturating_duration_since(at),
            (Stage::Arrived(stamp), Some(probe)) => waited = Duration::from_micros(probe.stamp.abs_diff(stamp)),
        }
        let backoff = self.timeout.saturating_mul(2u32.saturating_pow(self.repeats)).min(self.timeout + GROWTH_MAX);
        let is_due = link.is_connected && waited >= backoff;
        if is_due {
            *self = Retry { repeats: self.repeats.saturating_add(1), ..Retry::new(self.peer, conditions) };
        }
        is_due
    }
}
