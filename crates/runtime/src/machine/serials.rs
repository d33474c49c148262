//! Serial numbers, which tell a user from earlier users of the same name.
//!
//! Sessions and idempotency keys belong to an *owner*: a name with its serial number. The first
//! user of a name has no number, so nodes that know none derive the same owner. A removal reserves
//! a number that was never used for the next user of that name.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most names of removed users that are remembered.
const REMOVED_MAX: usize = 1000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Serials {
    /// The highest number that was given out.
    last: u64,
    /// The number of the present or the next user of a name.
    by_name: BTreeMap<String, u64>,
    /// Whether removed names were forgotten, so that any name may have had a user.
    forgotten: bool,
    /// While there are no users: the owners and token hashes of the last ones.
    pub(super) former: Vec<(String, Option<String>)>,
}

impl Serials {
    /// The owner that the user `name` is. No name has a slash.
    pub(super) fn owner(&self, name: &str) -> String {
        self.by_name.get(name).map_or_else(|| name.to_owned(), |serial| format!("{name}/{serial}"))
    }

    /// Notes that the user `name` is made.
    pub(super) fn add(&mut self, name: &str) {
        self.former.clear();
        if self.forgotten {
            self.renew(name);
        }
    }

    /// Notes that the user `name` was removed. `is_user` tells which users are left.
    pub(super) fn remove(&mut self, name: &str, is_user: impl Fn(&str) -> bool) {
        self.renew(name);
        if self.by_name.keys().filter(|name| !is_user(name)).count() > REMOVED_MAX {
            self.by_name.retain(|name, _| is_user(name));
            self.forgotten = true;
        }
    }

    fn renew(&mut self, name: &str) {
        self.last = self.last.saturating_add(1);
        self.by_name.insert(name.to_owned(), self.last);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn no_owner_comes_twice_although_few_names_are_remembered() {
        let mut serials = Serials::default();
        let mut owners = BTreeSet::new();
        serials.remove("stays", |_| false);
        let stays = serials.owner("stays");
        for name in (0..REMOVED_MAX + 5).chain(0..5).chain(0..5).map(|number| number.to_string()) {
            serials.add(&name);
            assert!(owners.insert(serials.owner(&name)), "{name}");
            serials.remove(&name, |name| name == "stays");
            assert!(serials.by_name.len() <= REMOVED_MAX + 1);
        }
        assert!(owners.contains("0"), "the first user of a name has no number");
        assert_eq!(serials.owner("stays"), stays);
    }
}
