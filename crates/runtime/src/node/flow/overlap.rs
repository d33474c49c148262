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
pub(super) const LONG_LINK_ROUND_TRIP_MIN: Duration = Duration::from_millis(1);
const ROUND_SPACING_MIN: Duration = Duration::from_micros(250);

/// Returns the duration of a disk sync (`sync`) plus a pause of one eighth of that duration. The
/// node needs such pauses between syncs, because it can send no message while a commit is running.
fn disk_sync_time_plus_pause(sync: Duration) -> Duration {
    sync * 9 / 8
}

/// Returns the interval at which the leader starts rounds (batches of proposals, or heartbeats for
/// reads) without waiting for the previous round. Returns `None` if each round should wait for the
/// previous one.
///
/// A round lasts one network round trip (`round_trip`) plus one disk sync (`sync`). `window` is the
/// maximum number of rounds in flight.
pub(super) fn pipelined_round_interval(round_trip: Duration, sync: Duration, window: u64) -> Option<Duration> {
    // Use only three quarters of the rounds that may be in flight. The rest is a reserve for late
    // answers, and for batches that are sent early because they are full.
    let even_spacing = (round_trip + sync).div_f64(window as f64 * 0.75);
    let spacing = even_spacing.max(disk_sync_time_plus_pause(sync)).max(ROUND_SPACING_MIN);
    (round_trip >= spacing.max(LONG_LINK_ROUND_TRIP_MIN)).then_some(spacing)
}

/// Returns how many batches of proposals may be in flight. `spacing` is the interval between two
/// batches, and `sync` is the duration of a disk sync.
///
/// The number is limited only if the disk is what bounds the interval. With the limit, each new
/// batch waits for the decision of an earlier one, so that decisions arrive while the disk is idle.
pub(super) fn batches_in_flight_max(round_trip: Duration, sync: Duration, spacing: Option<Duration>) -> usize {
    let sync_bound_spacing = spacing.filter(|spacing| *spacing <= disk_sync_time_plus_pause(sync));
    sync_bound_spacing.map_or(usize::MAX, |spacing| ((round_trip + sync).div_duration_f64(spacing) as usize).max(2))
}

/// Estimates how many times more log slots the leader uses if it proposes batches without waiting
/// for the previous one to be decided. The batches are then smaller, and each takes a slot.
/// `round_trip` is the round-trip time of the link.
pub(super) fn pipelining_slot_usage_factor(round_trip: Duration) -> u64 {
    (round_trip.div_duration_f64(2 * LONG_LINK_ROUND_TRIP_MIN) as u64).clamp(1, WINDOW_MAX * 3 / 4)
}

/// Keeps a minimum interval between the leader's rounds. One pacer does this for batches of
/// proposals, and another for the rounds of heartbeats that confirm reads.
#[derive(Default)]
pub(super) struct RoundPacer {
    pub(super) spacing: Option<Duration>,
    /// The sequence number of the latest batch of proposals, or of the latest round of heartbeats
    /// for reads.
    latest_round: u64,
    /// When the round `latest_round` began.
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

    /// Returns the time until the leader may start its next round. Returns `None` if no interval is
    /// set, in which case each round waits for the previous one to finish.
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
            let spacing = pipelined_round_interval(round_trip, sync, 32);
            (
                spacing.map(|it| it.as_millis()),
                batches_in_flight_max(round_trip, sync, spacing).min(32),
                pipelining_slot_usage_factor(round_trip),
            )
        };
        assert_eq!([(200, 100), (2000, 10_000)].map(pacing), [(None, 32, 1); 2]);
        assert_eq!([(100_000, 1000), (30_000, 8000)].map(pacing), [(Some(4), 32, 24), (Some(9), 4, 15)]);
    }
}
