//! Paces a leader's batches of proposals, and its read rounds: the heartbeats that confirm its
//! leadership for waiting reads.
//!
//! Over a short link, each batch waits for the previous one and grows meanwhile, which saves work.
//! Over a long link, that wait would cost half a round trip. So on long links the batches overlap.
//! They are evenly spaced, so that the leader does not use up its window of undecided slots before
//! the first answer arrives.

use super::links::time_since;
use crate::options::WINDOW_MAX;
use std::time::{Duration, Instant};

/// A link counts as long if its round trip takes at least this time. A shorter round trip is mostly
/// processing time at the two nodes.
pub(super) const LONG_ROUND_TRIP: Duration = Duration::from_millis(1);
const SPACING_MIN: Duration = Duration::from_micros(250);

/// Returns the duration of a `sync` plus an eighth, during which the disk is idle. The disk needs
/// such pauses, because no message can be sent while a commit is running.
fn sync_time_with_pause(sync: Duration) -> Duration {
    sync * 9 / 8
}

/// Returns the time between two overlapping rounds, or `None` if they should not overlap. Each
/// round takes a `round_trip` and a `sync`, and at most `window` rounds may be in flight.
pub(super) fn spacing(round_trip: Duration, sync: Duration, window: u64) -> Option<Duration> {
    // Plan for only three quarters of the `window`. The rest is a reserve for late answers, and for
    // batches that are sent early because they are full.
    let even_spacing = (round_trip + sync).div_f64(window as f64 * 0.75);
    let spacing = even_spacing.max(sync_time_with_pause(sync)).max(SPACING_MIN);
    (round_trip >= spacing.max(LONG_ROUND_TRIP)).then_some(spacing)
}

/// Returns how many batches may be in flight. There is a limit only if the `sync` time determines
/// their `spacing`. Each new batch then waits for the decision of an earlier one, so that decisions
/// arrive while the disk is idle.
pub(super) fn batches_max(round_trip: Duration, sync: Duration, spacing: Option<Duration>) -> usize {
    let sync_bound_spacing = spacing.filter(|spacing| *spacing <= sync_time_with_pause(sync));
    sync_bound_spacing.map_or(usize::MAX, |spacing| ((round_trip + sync).div_duration_f64(spacing) as usize).max(2))
}

/// Estimates the factor by which overlapping batches increase the number of slots, on a link with
/// the given `round_trip`.
pub(super) fn slots_multiplier(round_trip: Duration) -> u64 {
    (round_trip.div_duration_f64(2 * LONG_ROUND_TRIP) as u64).clamp(1, WINDOW_MAX * 3 / 4)
}

/// Spaces out the rounds of one kind: batches, or read rounds.
#[derive(Default)]
pub(super) struct RoundPacer {
    pub(super) spacing: Option<Duration>,
    /// The number of the latest round.
    latest_round: u64,
    /// When that round began.
    began_at: Option<Instant>,
}

impl RoundPacer {
    /// Records that the current round has `number`. A new number means that a round began at `now`.
    pub(super) fn record_round(&mut self, number: u64, now: Instant) {
        if number != self.latest_round {
            self.latest_round = number;
            self.began_at = Some(now);
        }
    }

    /// Returns how long the next round must wait, or `None` if rounds do not overlap.
    pub(super) fn time_until_next_round(&self, now: Instant) -> Option<Duration> {
        self.spacing.map(|spacing| spacing.saturating_sub(time_since(self.began_at, now)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_overlap_as_far_as_the_link_is_slower_than_the_disk() {
        let pacing = |(round_trip, sync)| {
            let [round_trip, sync] = [round_trip, sync].map(Duration::from_micros);
            let spacing = spacing(round_trip, sync, 32);
            (
                spacing.map(|it| it.as_millis()),
                batches_max(round_trip, sync, spacing).min(32),
                slots_multiplier(round_trip),
            )
        };
        assert_eq!([(200, 100), (2000, 10_000)].map(pacing), [(None, 32, 1); 2]);
        assert_eq!([(100_000, 1000), (30_000, 8000)].map(pacing), [(Some(4), 32, 24), (Some(9), 4, 15)]);
    }
}
