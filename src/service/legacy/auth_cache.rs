//! Remembers when a quorum last confirmed the users that this node knows.

use std::fmt::Debug;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};
use tokio::time::Instant;

/// How long a node trusts users that a quorum has confirmed.
pub(super) const VALID: Duration = Duration::from_secs(1);
/// This long after a change was applied, no node trusts the users from before it. It is more than
/// [`VALID`], since clocks run at slightly different speeds.
pub(super) const ALL_EXPIRE: Duration = Duration::from_millis(1050);

/// A time by two clocks. The monotonic one stops while the machine is suspended, and the wall clock
/// can be set back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Moment(Instant, SystemTime);

impl Moment {
    #[allow(clippy::disallowed_methods, reason = "the wall clock can only make a confirmation expire sooner")]
    pub(super) fn now() -> Moment {
        Moment(Instant::now(), SystemTime::now())
    }

    /// Whether both clocks say that less than [`VALID`] has passed until `now`.
    fn is_recent(self, now: Moment) -> bool {
        now.0.duration_since(self.0) < VALID && now.1.duration_since(self.1).is_ok_and(|passed| passed < VALID)
    }
}

/// When the last linearizable read of the users began.
#[derive(Default)]
pub(super) struct AuthCache(Mutex<Option<Moment>>);

impl AuthCache {
    /// Records a linearizable read of the users, which `began` at that time.
    pub(super) fn confirm(&self, began: Moment) {
        let mut confirmed = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *confirmed = confirmed.max(Some(began));
    }

    /// Whether the users were confirmed within [`VALID`].
    pub(super) fn is_confirmed(&self) -> bool {
        let confirmed = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        confirmed.is_some_and(|at| at.is_recent(Moment::now()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_confirmation_expires_if_either_clock_says_so() {
        let then @ Moment(monotonic, wall) = Moment::now();
        assert!(then.is_recent(Moment(monotonic + VALID / 2, wall + VALID / 2)));
        assert!(!then.is_recent(Moment(monotonic, wall + VALID)), "the machine was suspended");
        assert!(!then.is_recent(Moment(monotonic + VALID, wall)));
        assert!(!then.is_recent(Moment(monotonic, wall - VALID)), "the wall clock was set back");
    }
}
