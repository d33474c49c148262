//! Remembers which writes have recently missed their deadlines, after a wait in the queue.
//!
//! A node refuses similar writes early if they seem to have too little time left. Its estimates are
//! cautious, so they must apply to as few writes as possible, and for a short time. Only a real
//! timeout begins or prolongs the shedding: if refusals did, it would keep itself going.

use std::time::{Duration, Instant};

/// Shedding lasts for this many timeouts of the write that has begun it.
const DURATION_IN_TIMEOUTS: u32 = 4;
/// If an overload outlasts the shedding, the links fill up again, and take seconds to drain.
const DURATION_MIN: Duration = Duration::from_secs(15);
/// A write with a long timeout must not cause refusals long after its overload has ended.
const DURATION_MAX: Duration = Duration::from_secs(60);
/// If timeouts return as soon as the shedding has ended, it lasts this many times as long.
const LASTING_OVERLOAD_FACTOR: u32 = 4;
/// A write is *quick* if it takes at most its timeout divided by this number, once it is admitted.
const QUICK_WRITE_TIMEOUT_DIVISOR: u32 = 6;

/// The size and the timeout of a write.
#[derive(Clone, Copy, Debug)]
pub(super) struct WriteClass {
    pub(super) bytes: usize,
    pub(super) timeout: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Shedding {
    /// The write that has timed out, and when the shedding ends.
    cause: Option<(WriteClass, Instant)>,
}

impl Shedding {
    /// Whether `write` is about as likely to miss its deadline as the one that did: it is not much
    /// smaller, and has not much more time.
    pub(super) fn applies_to(&self, write: WriteClass, now: Instant) -> bool {
        self.cause.is_some_and(|(missed, until)| {
            now < until && write.bytes >= missed.bytes / 2 && write.timeout <= missed.timeout * 5 / 4
        })
    }

    /// Records that `write` has timed out after a wait.
    pub(super) fn record_timeout(&mut self, write: WriteClass, now: Instant) {
        let duration = (DURATION_IN_TIMEOUTS * write.timeout).clamp(DURATION_MIN, DURATION_MAX);
        let until = match self.cause {
            // The larger writes are the ones that fill the links.
            Some((missed, until)) if now < until && write.bytes < missed.bytes / 2 => return,
            Some((_, until)) if now < until => until.max(now + duration),
            Some((_, until)) if now < until + duration => now + DURATION_MAX.min(LASTING_OVERLOAD_FACTOR * duration),
            _ => now + duration,
        };
        self.cause = Some((write, until));
    }

    /// Records that `write` was done, `took` after its admission. A quick write ends the shedding:
    /// the timeout then had another cause, such as an outage.
    pub(super) fn record_success(&mut self, write: WriteClass, took: Duration, now: Instant) {
        if self.applies_to(write, now) && took <= write.timeout / QUICK_WRITE_TIMEOUT_DIVISOR {
            self.cause = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shedding_ends_a_minute_after_the_last_timeout_however_long_the_timeouts_are() {
        let seconds = Duration::from_secs;
        let write = WriteClass { bytes: 100_000, timeout: seconds(300) };
        let mut shedding = Shedding::default();
        let start = crate::host::now();
        for timed_out_at in [start, start + seconds(61)] {
            shedding.record_timeout(write, timed_out_at);
            assert!(shedding.applies_to(write, timed_out_at + seconds(59)));
            assert!(!shedding.applies_to(write, timed_out_at + seconds(60)));
        }
    }
}
