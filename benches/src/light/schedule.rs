//! The times at which the requests of an open loop are due.
//!
//! Latencies count from these times, so a late timer would add to them. Tokio's timers are late by
//! a millisecond or more, which is longer than a read takes. So this module uses a `timerfd`.

use anyhow::Result;
use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, timerfd_create, timerfd_settime};
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};
use tokio::io::unix::AsyncFd;

/// A sequence of evenly spaced send times.
pub(super) struct Schedule {
    /// When the next request is due.
    pub(super) due: Instant,
    period: Duration,
    timer: AsyncFd<OwnedFd>,
}

impl Schedule {
    #[allow(deprecated, reason = "the replacement is unsafe, and an `OwnedFd` stays open while it is registered")]
    pub(super) fn new(first: Instant, period: Duration) -> Result<Schedule> {
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC)?;
        Ok(Schedule { due: first, period, timer: AsyncFd::new(timer)? })
    }

    /// Returns when the next request was due, and moves on to the one after it.
    pub(super) fn advance(&mut self) -> Instant {
        let next = self.due + self.period;
        std::mem::replace(&mut self.due, next)
    }

    /// Waits until the next request is due. It may return early after a wait that was canceled.
    pub(super) async fn wait(&self) -> Result<()> {
        let left = self.due.saturating_duration_since(Instant::now());
        // Setting a `timerfd` to zero would disarm it.
        if !left.is_zero() {
            let once = Itimerspec { it_interval: Duration::ZERO.try_into()?, it_value: left.try_into()? };
            timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &once)?;
            self.timer.readable().await?.clear_ready();
        }
        Ok(())
    }
}
