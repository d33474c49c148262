//! The replica's timers.

use paxos_consensus::replica::Timer;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

/// The timers that are set, and when each expires.
#[derive(Debug)]
pub(crate) struct Timers {
    expiry_of: BTreeMap<Timer, Instant>,
    by_expiry: BTreeMap<(Instant, Timer), ()>,
    random: StdRng,
}

impl Timers {
    /// Creates an empty set of timers. `seed` seeds the random delays.
    pub(crate) fn new(seed: u64) -> Self {
        Timers { expiry_of: BTreeMap::new(), by_expiry: BTreeMap::new(), random: StdRng::seed_from_u64(seed) }
    }

    /// Sets `timer` to expire after a random delay from `range`, and returns the delay. If the
    /// timer is already set, its expiry time is replaced. The exception is a timer that has already
    /// expired and gets a zero delay: it keeps its expiry time.
    pub(crate) fn set(&mut self, timer: Timer, range: Range<Duration>, now: Instant) -> Duration {
        let delay = if range.is_empty() { range.start } else { self.random.random_range(range) };
        let at = now + delay;
        // If the timer has already expired and the new delay is zero, leave it unchanged. This case
        // is frequent, because every client request sets the flush timer with a zero delay.
        if delay.is_zero() && self.expiry_of.get(&timer).is_some_and(|before| *before <= now) {
            return delay;
        }
        if let Some(before) = self.expiry_of.insert(timer.clone(), at) {
            self.by_expiry.remove(&(before, timer.clone()));
        }
        self.by_expiry.insert((at, timer), ());
        delay
    }

    /// Cancels `timer`. Returns false if it is not set.
    pub(crate) fn cancel(&mut self, timer: &Timer) -> bool {
        self.expiry_of.remove(timer).is_some_and(|at| self.by_expiry.remove(&(at, timer.clone())).is_some())
    }

    /// Returns when the next timer expires.
    pub(crate) fn next_expiry(&self) -> Option<Instant> {
        self.by_expiry.first_key_value().map(|((at, _), ())| *at)
    }

    /// Returns the timers that have expired by `now`, earliest first. They stay set.
    pub(crate) fn expired_timers(&self, now: Instant) -> smallvec::SmallVec<(Instant, Timer), 2> {
        self.by_expiry.keys().take_while(|(at, _)| *at <= now).cloned().collect()
    }

    /// Whether `timer` is set to expire at `at`.
    pub(crate) fn is_set_to_expire_at(&self, timer: &Timer, at: Instant) -> bool {
        self.expiry_of.get(timer) == Some(&at)
    }

    /// All timers that are set.
    pub(crate) fn pending_timers(&self) -> impl Iterator<Item = &Timer> {
        self.expiry_of.keys()
    }

    /// Cancels all timers.
    pub(crate) fn clear(&mut self) {
        self.expiry_of.clear();
        self.by_expiry.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[allow(clippy::disallowed_methods, reason = "tests need an arbitrary `Instant`")]
    fn timers_expire_in_order_and_once() {
        let now = Instant::now();
        let second = Duration::from_secs(1);
        let minute = Duration::from_secs(60);
        let mut timers = Timers::new(1);
        timers.set(Timer::Resend, minute..minute, now);
        timers.set(Timer::Flush, Duration::ZERO..Duration::ZERO, now);
        timers.set(Timer::Election, second..2 * second, now);
        assert_eq!(*timers.expired_timers(now), [(now, Timer::Flush)]);
        assert!(timers.is_set_to_expire_at(&Timer::Flush, now) && timers.cancel(&Timer::Flush));
        assert!(!timers.is_set_to_expire_at(&Timer::Flush, now) && !timers.cancel(&Timer::Flush));
        assert_eq!(*timers.expired_timers(now), []);
        let election = timers.next_expiry().expect("two timers are still set");
        assert!(election >= now + second && election < now + 2 * second);
        timers.set(Timer::Resend, second / 2..second / 2, now);
        timers.set(Timer::Deadline(1), second..second, now);
        assert!(timers.cancel(&Timer::Deadline(1)));
        assert_eq!(
            *timers.expired_timers(now + minute),
            [(now + second / 2, Timer::Resend), (election, Timer::Election)]
        );
        timers.clear();
        assert_eq!(*timers.expired_timers(now + minute), []);
        assert_eq!(timers.next_expiry(), None);
    }

    #[test]
    #[allow(clippy::disallowed_methods, reason = "tests need an arbitrary `Instant`")]
    fn the_same_seed_gives_the_same_delays() {
        let now = Instant::now();
        let second = Duration::from_secs(1);
        let delays = |seed| {
            let mut timers = Timers::new(seed);
            let mut draw = || {
                timers.set(Timer::Election, second..2 * second, now);
                timers.next_expiry()
            };
            [draw(), draw()]
        };
        assert_eq!(delays(1), delays(1));
        assert_ne!(delays(1), delays(2));
        assert_ne!(delays(1)[0], delays(1)[1]);
    }
}
