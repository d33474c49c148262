//! Remembers how far a leader had proposed at recent times. From this, flow control tells a learner
//! that is far away from one that is far behind.

use paxos_consensus::replica::ballot::Slot;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// How long a sample is kept. This limits the delay that is excused when a learner is promoted, and
/// thus how long writes may have to wait for the new voter.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(1);

/// The leader's next slot to propose in, at each recent tick of the resend timer, oldest first.
#[derive(Default)]
pub(super) struct ProposalHistory {
    samples: VecDeque<(Instant, Slot)>,
}

impl ProposalHistory {
    pub(super) fn record(&mut self, next: Slot, now: Instant) {
        self.samples.retain(|(at, _)| now <= *at + SAMPLE_AGE_MAX);
        self.samples.push_back((now, next));
    }

    /// Returns the slot of the newest sample that is at least `age` old, or else of the oldest one.
    pub(super) fn next_slot_before(&self, age: Duration, now: Instant) -> Option<Slot> {
        let old_enough = self.samples.iter().rfind(|(at, _)| *at + age <= now);
        old_enough.or(self.samples.front()).map(|(_, next)| *next)
    }
}
