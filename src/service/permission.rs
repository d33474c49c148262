//! The permission that an operation requires, and which of a user's permissions grant it.

use paxos_runtime::RESTORE_MAX;
use paxos_runtime::machine::users::Permission;
use std::fmt::{self, Display};
use std::sync::Arc;

/// Keys that an operation reads or writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Keys {
    One(Arc<str>),
    /// All that begin with this.
    Prefix(Arc<str>),
}

/// What an operation requires of its caller, once the cluster has users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Required {
    /// To be any user.
    User,
    /// To see the state of nodes.
    Health,
    Read(Keys),
    Write(Keys),
    /// To write anything: only writes need a session.
    Session,
    Admin,
}

impl Keys {
    pub(crate) fn all() -> Keys {
        Keys::Prefix(Arc::default())
    }

    /// Whether all of them begin with `prefix`.
    fn begin_with(&self, prefix: &str) -> bool {
        let (Keys::One(text) | Keys::Prefix(text)) = self;
        text.starts_with(prefix)
    }
}

impl Required {
    /// What it takes to restore the entries of these keys. A batch that names none, or more than
    /// it may, counts as one of all keys: so does the floor.
    pub(crate) fn to_restore(keys: Vec<Arc<str>>) -> Vec<Required> {
        if !(1..=RESTORE_MAX).contains(&keys.len()) {
            return vec![Required::Write(Keys::all())];
        }
        keys.into_iter().map(|key| Required::Write(Keys::One(key))).collect()
    }

    pub(super) fn is_granted_by(&self, permissions: &[Permission]) -> bool {
        let grants = |permission: &Permission| match (permission, self) {
            (Permission::Admin, _)
            | (Permission::Health, Required::Health)
            | (Permission::Write(_), Required::Session) => true,
            (Permission::Read(prefix), Required::Read(keys))
            | (Permission::Write(prefix), Required::Read(keys) | Required::Write(keys)) => keys.begin_with(prefix),
            _ => false,
        };
        *self == Required::User || permissions.iter().any(grants)
    }
}

impl Display for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Keys::One(key) => write!(f, "{key:?}"),
            Keys::Prefix(text) if text.is_empty() => f.write_str("all keys"),
            Keys::Prefix(text) => write!(f, "all keys that begin with {text:?}"),
        }
    }
}

/// Completes "has no right to", and names the permission that is missing.
impl Display for Required {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Required::User => f.write_str("ask"),
            Required::Health => f.write_str("see the state of nodes without the permission `health`"),
            Required::Read(keys) => write!(f, "read {keys} without a permission `read:PREFIX` for that"),
            Required::Write(keys) => write!(f, "write {keys} without a permission `write:PREFIX` for that"),
            Required::Session => f.write_str("open or end a session without any permission `write:PREFIX`"),
            Required::Admin => f.write_str("administer the cluster without the permission `admin`"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permission_covers_what_begins_with_its_prefix_and_nothing_else() {
        let one = |key: &str| Keys::One(key.into());
        let prefix = |text: &str| Keys::Prefix(text.into());
        for (of, required, may) in [
            (&["read:a/"][..], Required::Read(one("a/1")), true),
            (&["read:a/"], Required::Read(one("a")), false),
            (&["read:a/"], Required::Read(prefix("a/b")), true),
            (&["read:a/"], Required::Read(prefix("a")), false),
            (&["read:a/"], Required::Read(prefix("")), false),
            (&["read:a/"], Required::Write(one("a/1")), false),
            (&["read:a/"], Required::Session, false),
            (&["read:a/"], Required::Health, false),
            (&["read:a/"], Required::User, true),
            (&["write:a/"], Required::Read(one("a/1")), true),
            (&["write:a/"], Required::Write(one("a/1")), true),
            (&["write:a/"], Required::Write(one("b")), false),
            (&["write:a/", "write:b"], Required::Write(one("b")), true),
            (&["write:a/", "read:b"], Required::Write(one("b")), false),
            (&["write:"], Required::Read(prefix("")), true),
            (&["write:"], Required::Session, true),
            (&["write:"], Required::Admin, false),
            (&["health"], Required::Health, true),
            (&["health"], Required::Read(one("a")), false),
            (&["health"], Required::Admin, false),
            (&["admin"], Required::Admin, true),
            (&["admin"], Required::Write(prefix("")), true),
            (&[], Required::User, true),
            (&[], Required::Read(one("a")), false),
        ] {
            let permissions: Vec<Permission> = of.iter().map(|text| text.parse().expect("a permission")).collect();
            assert_eq!(required.is_granted_by(&permissions), may, "{of:?} {required:?}");
        }
    }
}
