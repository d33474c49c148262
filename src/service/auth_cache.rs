//! The newest users that this node has seen, parsed, and when a quorum last confirmed them.

use super::error::Error;
use paxos_runtime::machine::PermissionsRecord;
use paxos_runtime::machine::users::Users;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a node goes by users that a quorum has confirmed.
pub(super) const VALID: Duration = Duration::from_secs(1);
/// Clocks run at slightly different speeds.
const CLOCKS_DIFFER: Duration = Duration::from_millis(50);

pub(super) struct AuthCache(Mutex<Known>);

struct Known {
    version: u64,
    users: Result<Arc<Users>, Error>,
    /// When the last linearizable read of the users began.
    confirmed: Option<Instant>,
}

/// Waits until no node goes by the users from before a change that was just applied.
pub(super) async fn until_all_expire() {
    sleep(VALID + CLOCKS_DIFFER).await;
}

pub(super) fn parse(text: &str) -> Result<Users, Error> {
    Users::parse(text).map_err(|why| Error::Internal(format!("this node cannot read the users: {why}")))
}

impl Default for AuthCache {
    fn default() -> AuthCache {
        AuthCache(Mutex::new(Known { version: 0, users: Ok(Arc::default()), confirmed: None }))
    }
}

impl AuthCache {
    /// What is known, once `record` is taken into account.
    fn with(&self, (version, text): &PermissionsRecord) -> MutexGuard<'_, Known> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if known.version < *version {
            (known.version, known.users) = (*version, parse(text).map(Arc::new));
        }
        known
    }

    /// Notes the `record` that a linearizable read found, which `began` at that time.
    pub(super) fn confirm(&self, record: &PermissionsRecord, began: Instant) {
        let mut known = self.with(record);
        known.confirmed = known.confirmed.max(Some(began));
    }

    /// The users of `record` or newer ones, and whether they were confirmed within [`VALID`].
    pub(super) fn newest(&self, record: &PermissionsRecord) -> (Result<Arc<Users>, Error>, bool) {
        let known = self.with(record);
        (known.users.clone(), known.confirmed.is_some_and(|at| at.elapsed() < VALID))
    }

    /// The users of `record`, even if newer ones are known.
    pub(super) fn exactly(&self, record: &PermissionsRecord) -> Result<Arc<Users>, Error> {
        let known = self.with(record);
        if known.version == record.0 {
            return known.users.clone();
        }
        drop(known);
        parse(&record.1).map(Arc::new)
    }
}
