//! Estimates the latency and bandwidth of a node's disk from the duration and size of its commits.

use super::links::time_since;
use super::probe::{DiskSpeed, Micros};
use crate::node::health::timeouts::transfer_time;
use std::time::{Duration, Instant};

/// The longest time that a commit may plausibly take on a healthy disk, including a wait for a
/// checkpoint and several syncs. A disk counts as hung if a commit exceeds this time by more than
/// [`DISK_HANG_TIMEOUT_FACTOR`] times the usual commit duration.
pub(super) const COMMIT_TIME_MAX: Duration = Duration::from_millis(2500);
const DISK_HANG_TIMEOUT_FACTOR: u32 = 15;
/// The lowest plausible disk bandwidth, in bytes per second. Any further time that a commit takes
/// is attributed to latency.
pub(super) const DISK_BANDWIDTH_MIN: u64 = 2 << 20;
/// The time constant of the moving average of the disk's bandwidth. It is long enough to include
/// one of the store's checkpoints.
const BANDWIDTH_AVERAGING_SECONDS: f64 = 10.0;
/// The prior of the bandwidth estimate: 8 MB of imaginary writes at 80 MB/s. They are added to the
/// measured writes, so that a few small commits barely change the estimate.
const BANDWIDTH_ESTIMATE_PRIOR: WrittenBytesAndTime = WrittenBytesAndTime { bytes: 8e6, seconds: 0.1 };

/// An amount of written data, and the time that it took beyond the disk's latency.
#[derive(Default)]
struct WrittenBytesAndTime {
    bytes: f64,
    seconds: f64,
}

/// Measures how long this node's disk commits take, and estimates the disk's latency and bandwidth
/// from them.
#[derive(Default)]
pub(super) struct DiskCommitStats {
    /// The number of completed commits.
    pub(super) completed: u64,
    pub(super) running_since: Option<Instant>,
    /// The size of the votes that wait for the next commit, in bytes.
    pub(super) waiting_bytes: usize,
    /// The size of the votes in the running commit, in bytes.
    running_bytes: usize,
    /// The durations of the last two commits.
    latest_durations: [Duration; 2],
    /// The duration of the longest recent commit, and the time until which it counts. One slow
    /// commit says little about this node's next commit, but the disks of its peers may be stalled
    /// by the same cause.
    pub(super) peak: Option<(Duration, Instant)>,
    /// The estimated duration of an empty commit.
    latency: Duration,
    /// For each of the last two commits, a lower bound on the disk's latency: the commit's duration
    /// minus the longest plausible time to write its bytes.
    latency_bounds: Option<[Duration; 2]>,
    /// The total bytes and seconds of recent commits. Older commits lose weight with the time
    /// constant [`BANDWIDTH_AVERAGING_SECONDS`].
    written: WrittenBytesAndTime,
    last_ended_at: Option<Instant>,
}

impl DiskCommitStats {
    /// Returns the usual duration of a commit: the shorter of the last two.
    pub(super) fn usual_commit_duration(&self) -> Duration {
        self.latest_durations[0].min(self.latest_durations[1])
    }

    pub(super) fn disk_hang_timeout(&self) -> Duration {
        COMMIT_TIME_MAX + DISK_HANG_TIMEOUT_FACTOR * self.usual_commit_duration()
    }

    pub(super) fn speed(&self) -> DiskSpeed {
        let bandwidth = (self.written.bytes + BANDWIDTH_ESTIMATE_PRIOR.bytes)
            / (self.written.seconds + BANDWIDTH_ESTIMATE_PRIOR.seconds);
        DiskSpeed { latency: Micros::from_duration_saturating(self.latency), bandwidth: bandwidth as u32 }
    }

    pub(super) fn record_commit_start(&mut self, now: Instant) {
        self.running_since = Some(now);
        self.running_bytes = std::mem::take(&mut self.waiting_bytes);
    }

    pub(super) fn record_commit_end(&mut self, at: Instant) {
        let time = time_since(self.running_since.take(), at).min(COMMIT_TIME_MAX);
        self.latest_durations = [time, self.latest_durations[0]];
        self.peak = self.peak.filter(|(_, until)| at < *until).max(Some((time, at + 3 * time)));
        self.completed += 1;
        if self.running_bytes > 0 {
            self.update_speed_estimate(time, at);
        }
    }

    /// Updates the estimates of the disk's latency and bandwidth from a commit that took `time` and
    /// ended at `at`. The two are estimated separately because a high latency calls for larger
    /// commits, and a low bandwidth for smaller ones. When in doubt, a slow commit is blamed on the
    /// bandwidth: commits then get smaller until their duration reveals the latency.
    fn update_speed_estimate(&mut self, time: Duration, at: Instant) {
        let writing_time_max = transfer_time(self.running_bytes, DISK_BANDWIDTH_MIN);
        let bound = time.saturating_sub(writing_time_max);
        // The latency estimate rises only if three commits in a row support the higher value. The
        // very first commit counts as all three, because under load there may never be three small
        // commits in a row.
        let [last, before] = self.latency_bounds.unwrap_or([bound; 2]);
        self.latency_bounds = Some([bound, last]);
        self.latency = self.latency.max(bound.min(last).min(before)).min(time);
        let decay = 1.0 + time_since(self.last_ended_at.replace(at), at).as_secs_f64() / BANDWIDTH_AVERAGING_SECONDS;
        // A small commit may wait for the checkpoint of the large commits before it, and that time
        // is a cost of their bytes. So apply `DISK_BANDWIDTH_MIN` to the totals, not to each
        // commit.
        let bytes = self.written.bytes / decay + self.running_bytes as f64;
        let seconds = self.written.seconds / decay + (time - self.latency).as_secs_f64();
        self.written = WrittenBytesAndTime { bytes, seconds: seconds.min(bytes / DISK_BANDWIDTH_MIN as f64) };
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests need an arbitrary `Instant`")]
mod tests {
    use super::*;

    /// Returns the estimated bandwidth in MiB/s after 20 repetitions of `round`, which gives each
    /// commit's size in KiB and its duration in milliseconds.
    fn bandwidth_after_commits(round: &[(usize, u64)]) -> u32 {
        let mut commits = DiskCommitStats::default();
        let mut now = Instant::now();
        for (kib, ms) in round.repeat(20) {
            commits.waiting_bytes = kib << 10;
            commits.record_commit_start(now);
            now += Duration::from_millis(ms);
            commits.record_commit_end(now);
        }
        commits.speed().bandwidth >> 20
    }

    #[test]
    fn a_checkpoint_lowers_the_bandwidth_whichever_commit_waits_for_it() {
        assert_eq!(bandwidth_after_commits(&[(64, 8), (8192, 2500)]), 3);
        assert_eq!(bandwidth_after_commits(&[(8192, 1000), (64, 1508)]), 3);
    }

    #[test]
    fn stalls_between_small_commits_say_little_about_the_bandwidth() {
        assert!(bandwidth_after_commits(&[(1, 1), (1, 2000)]) > 60);
    }
}
