//! How closely a leader's batches, and its rounds of reads, follow each other.
//!
//! Over a short link each waits for the one before, and grows meanwhile, which saves work. Over a
//! long link that wait would cost half a round trip. There they overlap, evenly spaced, so that the
//! window lasts until the first answer is back.

use super::links::since;
use std::time::{Duration, Instant};

/// A shorter round trip is mostly the time that the two nodes work.
pub(super) const LONG_ROUND_TRIP: Duration = Duration::from_millis(1);
const SPACING_MIN: Duration = Duration::from_micros(250);

/// The time between two overlapping rounds, of which `window` may be under way, and which each take
/// a `round_trip` and a `sync`. `None` if they should not overlap.
pub(super) fn spacing(round_trip: Duration, sync: Duration, window: u64) -> Option<Duration> {
    // A quarter of the window is left for late answers and full batches.
    let even = (round_trip + sync).div_f64(window as f64 * 0.75);
    // Every output waits for the commit that is under way, so the disk needs pauses.
    let spacing = even.max(sync * 5 / 4).max(SPACING_MIN);
    (round_trip >= spacing.max(LONG_ROUND_TRIP)).then_some(spacing)
}

/// The rounds of one kind.
#[derive(Default)]
pub(super) struct Cadence {
    pub(super) spacing: Option<Duration>,
    /// The number of the latest round, and when it began.
    latest: (u64, Option<Instant>),
}

impl Cadence {
    pub(super) fn note(&mut self, number: u64, now: Instant) {
        if number != self.latest.0 {
            self.latest = (number, Some(now));
        }
    }

    /// How long the next round must wait.
    pub(super) fn wait(&self, now: Instant) -> Option<Duration> {
        self.spacing.map(|spacing| spacing.saturating_sub(since(self.latest.1, now)))
    }
}
