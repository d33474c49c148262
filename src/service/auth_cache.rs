//! The newest users that this node has seen, parsed, and when a quorum last confirmed them.
//!
//! A confirmation counts only below feature level 2.

use paxos_model::mvcc::Users;
use paxos_runtime::machine::PermissionsRecord;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};
use tokio::time::Instant;

/// How long a node goes by users that a quorum has confirmed.
pub(super) const VALID: Duration = Duration::from_secs(1);
/// So long after a change was applied, no node goes by the users from before it. It is more than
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

#[derive(Default)]
pub(super) struct AuthCache(Mutex<Known>);

#[derive(Default)]
struct Known {
    version: u64,
    users: Arc<Users>,
    /// When the last linearizable read of the users began.
    confirmed: Option<Moment>,
}

impl AuthCache {
    /// What is known, once `record` is taken into account.
    fn with(&self, (version, text): &PermissionsRecord) -> MutexGuard<'_, Known> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if known.version < *version {
            (known.version, known.users) = (*version, Arc::new(Users::parse(*version, text)));
        }
        known
    }

    /// Notes the `record` that a linearizable read found, which `began` at that time.
    pub(super) fn confirm(&self, record: &PermissionsRecord, began: Moment) {
        let mut known = self.with(record);
        known.confirmed = known.confirmed.max(Some(began));
    }

    /// Whether the users were confirmed within [`VALID`].
    pub(super) fn is_confirmed(&self) -> bool {
        let confirmed = self.0.lock().unwrap_or_else(PoisonError::into_inner).confirmed;
        confirmed.is_some_and(|at| at.is_recent(Moment::now()))
    }

    /// The users of `record`, or newer ones.
    pub(super) fn newest(&self, record: &PermissionsRecord) -> Arc<Users> {
        self.with(record).users.clone()
    }

    /// The users of `record`, even if newer ones are known.
    pub(super) fn exactly(&self, record: &PermissionsRecord) -> Arc<Users> {
        let known = self.with(record);
        if known.version == record.0 {
            return known.users.clone();
        }
        drop(known);
        Arc::new(Users::parse(record.0, &record.1))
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
