//! Serial numbers, which distinguish a user from earlier users with the same name.
//!
//! Sessions and idempotency keys belong to an *owner*: a user name with its serial number, such as
//! `alice/3`. The first user with a given name has no serial number, so that nodes of releases
//! without serial numbers derive the same owner. Removing a user reserves a fresh number for the
//! next user with that name.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The maximum number of removed user names to remember.
const REMOVED_USER_NAMES_MAX: usize = 1000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct UserSerials {
    /// The highest serial number that has been assigned to a user so far.
    last: u64,
    /// For each name, the serial number of its current or next user.
    by_name: BTreeMap<String, u64>,
    /// Whether the names of removed users have ever been dropped from `by_name` to limit its size.
    /// If so, any name may have had an earlier user, so every new user gets a serial number.
    forgotten: bool,
    /// The users that existed when all users were last removed at once. Each entry holds the user's
    /// name with its serial number (see [`UserSerials::session_owner_name`]), and the hash of the
    /// user's token. Creating a user clears this list.
    pub(super) former: Vec<(String, Option<String>)>,
}

impl UserSerials {
    /// Returns the string that identifies the user `name` as the owner of sessions: `NAME/SERIAL`,
    /// or just the name if the user has no serial number. The string is unambiguous because names
    /// contain no slash.
    pub(super) fn session_owner_name(&self, name: &str) -> String {
        self.by_name.get(name).map_or_else(|| name.to_owned(), |serial| format!("{name}/{serial}"))
    }

    /// Records that the user `name` was created.
    pub(super) fn record_user_added(&mut self, name: &str) {
        self.former.clear();
        if self.forgotten {
            self.assign_new_serial(name);
        }
    }

    /// Records that the user `name` was removed, and reserves a new serial number for the next user
    /// with that name. `is_user` returns whether a user with a given name currently exists.
    pub(super) fn record_user_removed(&mut self, name: &str, is_user: impl Fn(&str) -> bool) {
        self.assign_new_serial(name);
        if self.by_name.keys().filter(|name| !is_user(name)).count() > REMOVED_USER_NAMES_MAX {
            self.by_name.retain(|name, _| is_user(name));
            self.forgotten = true;
        }
    }

    fn assign_new_serial(&mut self, name: &str) {
        self.last = self.last.saturating_add(1);
        self.by_name.insert(name.to_owned(), self.last);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn owners_are_never_reused_although_removed_names_are_forgotten() {
        let mut serials = UserSerials::default();
        let mut owners = BTreeSet::new();
        serials.record_user_removed("stays", |_| false);
        let stays = serials.session_owner_name("stays");
        for name in (0..REMOVED_USER_NAMES_MAX + 5).chain(0..5).chain(0..5).map(|number| number.to_string()) {
            serials.record_user_added(&name);
            assert!(owners.insert(serials.session_owner_name(&name)), "{name}");
            serials.record_user_removed(&name, |name| name == "stays");
            assert!(serials.by_name.len() <= REMOVED_USER_NAMES_MAX + 1);
        }
        assert!(owners.contains("0"), "the first user of a name has no number");
        assert_eq!(serials.session_owner_name("stays"), stays);
    }
}
