//! While the store has no revisions, its users are the value of the empty key.

use crate::{Mvcc, Users};
use std::sync::Arc;

impl Mvcc {
    /// Returns the users as JSON, or `None` if they have their own table.
    pub(crate) fn unmigrated_users(&self) -> Option<Arc<str>> {
        self.unmigrated().map(|base| base.get(&Arc::default()).val)
    }

    /// Moves the users out of the empty key, and changes no other key.
    pub(super) fn move_users_to_their_table(&mut self) {
        let (version, record) = self.permissions();
        self.set_users(Users::parse(version.saturating_add(1), &record));
        self.keyspace.base.remove("");
    }
}
