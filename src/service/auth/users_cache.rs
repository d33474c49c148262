//! The newest users that this node has seen, kept so that each request need not parse them.

use paxos_model::mvcc::Users;
use paxos_runtime::machine::PermissionsRecord;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

#[derive(Default)]
pub(super) struct UsersCache(Mutex<Parsed>);

#[derive(Default)]
struct Parsed {
    version: u64,
    users: Arc<Users>,
}

impl UsersCache {
    /// Parses `record` if it is newer than the cached users, and locks the cache.
    fn with(&self, (version, text): &PermissionsRecord) -> MutexGuard<'_, Parsed> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if known.version < *version {
            (known.version, known.users) = (*version, Arc::new(Users::parse(*version, text)));
        }
        known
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
