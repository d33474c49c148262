//! Remembers when a quorum last confirmed that this node's copy of the users is current.

use std::fmt::Debug;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};
use tokio::time::Instant;

/// How long a node uses its copy of the users after a quorum has confirmed that the copy is
/// current.
pub(super) const USERS_CONFIRMATION_LIFETIME: Duration = Duration::from_secs(1);
/// How long it takes after a change of the users until no node uses the previous users any more. It
/// exceeds [`USERS_CONFIRMATION_LIFETIME`], because clocks run at slightly different speeds.
pub(super) const USER_CHANGE_PROPAGATION_TIME: Duration = Duration::from_millis(1050);

/// A point in time on two clocks. Neither is enough alone: the monotonic clock stops while the
/// machine is suspended, and the wall clock can be set back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Timestamp {
    monotonic: Instant,
    wall: SystemTime,
}

impl Timestamp {
    #[allow(clippy::disallowed_methods, reason = "the wall clock can only make a confirmation expire sooner")]
    pub(super) fn now() -> Timestamp {
        Timestamp { monotonic: Instant::now(), wall: SystemTime::now() }
    }

    /// Returns whether less than [`USERS_CONFIRMATION_LIFETIME`] has passed between this timestamp
    /// and `now`, on both clocks.
    fn is_within_confirmation_lifetime(self, now: Timestamp) -> bool {
        now.monotonic.duration_since(self.monotonic) < USERS_CONFIRMATION_LIFETIME
            && now.wall.duration_since(self.wall).is_ok_and(|passed| passed < USERS_CONFIRMATION_LIFETIME)
    }
}

/// The time at which the last linearizable read of the users began.
#[derive(Default)]
pub(super) struct UsersCacheFreshness(Mutex<Option<Timestamp>>);

impl UsersCacheFreshness {
    /// Records that a linearizable read of the users has succeeded. `began` is the time at which
    /// that read started.
    pub(super) fn record_confirmation(&self, began: Timestamp) {
        let mut confirmed = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *confirmed = confirmed.max(Some(began));
    }

    /// Returns whether the users were confirmed within the last [`USERS_CONFIRMATION_LIFETIME`].
    pub(super) fn are_users_recently_confirmed(&self) -> bool {
        let confirmed = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        confirmed.is_some_and(|at| at.is_within_confirmation_lifetime(Timestamp::now()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_confirmation_expires_if_either_clock_says_so() {
        let then @ Timestamp { monotonic, wall } = Timestamp::now();
        assert!(then.is_within_confirmation_lifetime(Timestamp {
            monotonic: monotonic + USERS_CONFIRMATION_LIFETIME / 2,
            wall: wall + USERS_CONFIRMATION_LIFETIME / 2
        }));
        assert!(
            !then.is_within_confirmation_lifetime(Timestamp { monotonic, wall: wall + USERS_CONFIRMATION_LIFETIME }),
            "the machine was suspended"
        );
        assert!(
            !then.is_within_confirmation_lifetime(Timestamp {
                monotonic: monotonic + USERS_CONFIRMATION_LIFETIME,
                wall
            })
        );
        assert!(
            !then.is_within_confirmation_lifetime(Timestamp { monotonic, wall: wall - USERS_CONFIRMATION_LIFETIME }),
            "the wall clock was set back"
        );
    }
}
