//! How closely a leader's batches, and its rounds of reads, follow each other.
//!
//! Over a short link each waits for the one before, and grows meanwhile, which saves work. Over a
//! long link that wait would cost half a round trip. There they overlap, evenly spaced, so that the
//! window lasts until the first answer is back.

use super::links::since;
use crate::options::WINDOW_MAX;
use std::time::{Duration, Instant};

/// A shorter round trip is mostly the time that the two nodes work.
pub(super) const LONG_ROUND_TRIP: Duration = Duration::from_millis(1);
const SPACING_MIN: Duration = Duration::from_micros(250);

/// Every output waits for the commit that is in flight, so the disk needs pauses.
fn with_pause(sync: Duration) -> Duration {
    sync * 9 / 8
}

/// The time between two overlapping rounds, of which `window` may be in flight, and which each take
/// a `round_trip` and a `sync`. `None` if they should not overlap.
pub(super) fn spacing(round_trip: Duration, sync: Duration, window: u64) -> Option<Duration> {
    // A quarter of the window is left for late answers and full batches.
    let even = (round_trip + sync).div_f64(window as f64 * 0.75);
    let spacing = even.max(with_pause(sync)).max(SPACING_MIN);
    (round_trip >= spacing.max(LONG_ROUND_TRIP)).then_some(spacing)
}

/// How many batches may be in flight if syncs determine their `spacing`. Each is then released by
/// the decision of an earlier one, so that decisions arrive in the pauses of the disk.
pub(super) fn batches_max(round_trip: Duration, sync: Duration, spacing: Option<Duration>) -> usize {
    let of_syncs = spacing.filter(|spacing| *spacing <= with_pause(sync));
    of_syncs.map_or(usize::MAX, |spacing| ((round_trip + sync).div_duration_f64(spacing) as usize).max(2))
}

/// About how many times more slots the same writes take, because they overlap in `round_trip`.
pub(super) fn slots_factor(round_trip: Duration) -> u64 {
    (round_trip.div_duration_f64(2 * LONG_ROUND_TRIP) as u64).clamp(1, WINDOW_MAX * 3 / 4)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_overlap_as_far_as_the_link_is_slower_than_the_disk() {
        let of = |(round_trip, sync)| {
            let [round_trip, sync] = [round_trip, sync].map(Duration::from_micros);
            let spacing = spacing(round_trip, sync, 32);
            (spacing.map(|it| it.as_millis()), batches_max(round_trip, sync, spacing).min(32), slots_factor(round_trip))
        };
        assert_eq!([(200, 100), (2000, 10_000)].map(of), [(None, 32, 1); 2]);
        assert_eq!([(100_000, 1000), (30_000, 8000)].map(of), [(Some(4), 32, 24), (Some(9), 4, 15)]);
    }
}
