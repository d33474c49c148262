//! Caches the newest user table that this node has seen, so that requests need not parse it again.

use parking_lot::{Mutex, MutexGuard};
use paxos_runtime::machine::PermissionsRecord;
use paxos_store::Users;
use std::sync::Arc;

#[derive(Default)]
pub(super) struct UsersCache(Mutex<CachedUsers>);

#[derive(Default)]
struct CachedUsers {
    version: u64,
    users: Arc<Users>,
}

impl UsersCache {
    /// Locks the cache, and updates it if `record` is newer than the cached users.
    fn lock_and_refresh_if_stale(&self, record: &PermissionsRecord) -> MutexGuard<'_, CachedUsers> {
        let (version, text) = record;
        let mut cached = self.0.lock();
        if cached.version < *version {
            let users = Arc::new(Users::parse(*version, text));
            *cached = CachedUsers { version: *version, users };
        }
        cached
    }

    /// Returns the users in `record`, or newer ones if the cache has any.
    pub(super) fn newest_user_table(&self, record: &PermissionsRecord) -> Arc<Users> {
        self.lock_and_refresh_if_stale(record).users.clone()
    }

    /// Returns the users in `record`, even if the cache has newer ones.
    pub(super) fn users_in_record(&self, record: &PermissionsRecord) -> Arc<Users> {
        let cached = self.lock_and_refresh_if_stale(record);
        if cached.version == record.0 {
            return cached.users.clone();
        }
        drop(cached);
        Arc::new(Users::parse(record.0, &record.1))
    }
}
