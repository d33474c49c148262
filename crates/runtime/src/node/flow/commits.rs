//! What a node measures about its disk, from the duration and the size of its commits.

use super::links::since;
use super::probe::{DiskSpeed, Micros};
use crate::node::health::timeouts::transfer_time;
use std::time::{Duration, Instant};

/// A disk hangs if a commit takes this time, plus so many usual ones. A commit may wait for a
/// checkpoint, and may take several syncs itself.
pub(super) const COMMIT_TIME_MAX: Duration = Duration::from_millis(2500);
const HANG_COMMITS: u32 = 15;
/// No disk writes fewer bytes per second. What a commit takes beyond that is latency.
pub(super) const DISK_BANDWIDTH_MIN: u64 = 2 << 20;
/// The bandwidth is an average with this time constant, which spans a checkpoint.
const AVERAGED_SECONDS: f64 = 10.0;
/// The bytes and the seconds that the average starts from, so that small commits say little.
const ASSUMED: (f64, f64) = (8e6, 0.1);

/// The commits of this node.
#[derive(Default)]
pub(super) struct Commits {
    pub(super) done: u64,
    pub(super) running_since: Option<Instant>,
    /// The bytes of the votes that wait for the next commit, and of those in the running one.
    pub(super) waiting_bytes: usize,
    running_bytes: usize,
    latest: [Duration; 2],
    /// The longest recent commit, and until when it counts. One stall says little about the next
    /// commit, but its peers may be in the same stall.
    pub(super) peak: Option<(Duration, Instant)>,
    /// What an empty commit would take, and the lower bounds on that from the latest commits.
    latency: Duration,
    latency_bounds: Option<[Duration; 2]>,
    /// The bytes that were written lately, and the seconds that they took beyond the latency.
    written: (f64, f64),
    ended: Option<Instant>,
}

impl Commits {
    pub(super) fn usual(&self) -> Duration {
        self.latest[0].min(self.latest[1])
    }

    pub(super) fn hang_time(&self) -> Duration {
        COMMIT_TIME_MAX + HANG_COMMITS * self.usual()
    }

    pub(super) fn speed(&self) -> DiskSpeed {
        let bandwidth = (self.written.0 + ASSUMED.0) / (self.written.1 + ASSUMED.1);
        DiskSpeed { latency: Micros::of(self.latency), bandwidth: bandwidth as u32 }
    }

    pub(super) fn begin(&mut self, now: Instant) {
        (self.running_since, self.running_bytes) = (Some(now), std::mem::take(&mut self.waiting_bytes));
    }

    pub(super) fn end(&mut self, at: Instant) {
        let time = since(self.running_since.take(), at).min(COMMIT_TIME_MAX);
        self.latest = [time, self.latest[0]];
        self.peak = self.peak.filter(|(_, until)| at < *until).max(Some((time, at + 3 * time)));
        self.done += 1;
        if self.running_bytes > 0 {
            self.measure_speed(time, at);
        }
    }

    /// A disk with a high latency needs more bytes in flight, and one with a low bandwidth fewer.
    /// In doubt it is the bandwidth: then commits get smaller, until they show the latency.
    fn measure_speed(&mut self, time: Duration, at: Instant) {
        let writing_max = transfer_time(self.running_bytes, DISK_BANDWIDTH_MIN);
        let bound = time.saturating_sub(writing_max);
        // The first commit counts alone. Under load, no three small ones may follow.
        let [last, before] = self.latency_bounds.unwrap_or([bound; 2]);
        self.latency_bounds = Some([bound, last]);
        self.latency = self.latency.max(bound.min(last).min(before)).min(time);
        let decay = 1.0 + since(self.ended.replace(at), at).as_secs_f64() / AVERAGED_SECONDS;
        // A small commit may wait for the checkpoint of the large ones before it. That is a cost of
        // their bytes, so only the sum is bounded.
        let bytes = self.written.0 / decay + self.running_bytes as f64;
        let seconds = self.written.1 / decay + (time - self.latency).as_secs_f64();
        self.written = (bytes, seconds.min(bytes / DISK_BANDWIDTH_MIN as f64));
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "any moment will do, and there is no other way to have one")]
mod tests {
    use super::*;

    /// The estimate in MiB/s after many rounds of commits, each with its KiB and milliseconds.
    fn bandwidth_after(round: &[(usize, u64)]) -> u32 {
        let mut commits = Commits::default();
        let mut now = Instant::now();
        for (kib, ms) in round.repeat(20) {
            commits.waiting_bytes = kib << 10;
            commits.begin(now);
            now += Duration::from_millis(ms);
            commits.end(now);
        }
        commits.speed().bandwidth >> 20
    }

    #[test]
    fn a_wait_for_a_checkpoint_counts_whichever_commit_has_it() {
        assert_eq!(bandwidth_after(&[(64, 8), (8192, 2500)]), 3);
        assert_eq!(bandwidth_after(&[(8192, 1000), (64, 1508)]), 3);
    }

    #[test]
    fn stalls_between_small_commits_say_little_about_the_bandwidth() {
        assert!(bandwidth_after(&[(1, 1), (1, 2000)]) > 60);
    }
}
