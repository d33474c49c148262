//! Decides when a node that is short of disk space looks for more. Other programs may free some at
//! any time.

use std::time::{Duration, Instant};

/// The shortest and the longest pause between two probes.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);

pub(super) struct ProbeSchedule {
    /// When the next probe is due, if space is short then.
    pub(super) next_at: Instant,
    pause: Duration,
}

impl ProbeSchedule {
    pub(super) fn new(now: Instant) -> ProbeSchedule {
        ProbeSchedule { next_at: now + PAUSE_MIN, pause: PAUSE_MIN }
    }

    /// Schedules the next probe after a probe or a failed commit. The pause doubles each time,
    /// unless space was sufficient for longer than the longest pause.
    pub(super) fn back_off(&mut self, now: Instant) {
        if now > self.next_at + PAUSE_MAX {
            self.pause = PAUSE_MIN;
        }
        self.next_at = now + self.pause;
        self.pause = (self.pause * 2).min(PAUSE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_while_space_is_short_and_then_begins_again() {
        let mut schedule = ProbeSchedule::new(crate::host::now());
        let mut pause_after = |late| {
            let now = schedule.next_at + late;
            schedule.back_off(now);
            (schedule.next_at - now).as_millis()
        };
        assert_eq!([(); 7].map(|()| pause_after(Duration::ZERO)), [100, 200, 400, 800, 1600, 2000, 2000]);
        assert_eq!(pause_after(2 * PAUSE_MAX), 100);
    }
}
