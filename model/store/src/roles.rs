//! etcd's roles, from feature level 3 on, and what they allow.
//!
//! There is a single user table. A user who was created or changed through etcd's API also has a
//! [`UserRolesAndPassword`] entry, and may do whatever either its permissions or its roles allow.
//! The two differ as follows:
//!
//! | | with permissions | with roles |
//! |---|---|---|
//! | write access | includes read access | does not include read access |
//! | access to a range | one permission must cover it all | several grants may add up to it |
//! | compacting, restoring a backup | needs `write:` for all keys | needs the role `root` |
//! | creating leases | needs any `write:` permission | is always allowed |
//! | listing the leases | is always allowed | needs read access to all their keys |
//! | a node's status in etcd's API | is always allowed | needs the role `root` |

use super::Bytes;
use super::password::PasswordHash;
use super::permission::Required;
use super::record::KeyRange;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The name of the role that allows everything, even if no such role was ever added. It is also the
/// name of the user who must have this role before permissions can be enforced through etcd's API.
pub const ROOT_NAME: &str = "root";

/// The kind of access that a role has to a key range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum KeyAccessKind {
    /// The keys may be read.
    Read,
    /// The keys may be written, but not read.
    Write,
    /// The keys may be read and written.
    ReadWrite,
}

impl KeyAccessKind {
    /// All variants, in the order of their numbers in etcd's API.
    pub const ALL: [KeyAccessKind; 3] = [KeyAccessKind::Read, KeyAccessKind::Write, KeyAccessKind::ReadWrite];
}

/// A permission of a role.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Grant {
    /// The range of keys to which the permission applies.
    pub keys: KeyRange,
    /// The access that the role has to these keys.
    pub access: KeyAccessKind,
}

/// A named set of permissions that can be granted to users.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Role {
    /// The name of the role.
    pub name: Arc<str>,
    /// The role's permissions, ordered by key range.
    pub grants: Vec<Grant>,
}

/// The part of a user that etcd's API manages: the roles and the password.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct UserRolesAndPassword {
    /// The name of the user.
    pub name: Arc<str>,
    /// The names of the user's roles, in sorted order.
    pub roles: Vec<Arc<str>>,
    /// Whether the user was created without a password. Such a user can never get one.
    pub has_no_password: bool,
    /// The hash of the user's password.
    pub password: Option<PasswordHash>,
    /// The serial number of the current password. Login tokens carry this number, so they become
    /// invalid when it changes. No other password of any user ever has the same number.
    pub serial: u64,
}

/// All roles, and the roles and password of each user. Both lists are ordered by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Roles {
    /// All roles that were added, ordered by name.
    pub roles: Vec<Role>,
    /// The users who were created or changed through etcd's API.
    pub holders: Vec<UserRolesAndPassword>,
}

/// A half-open interval of keys. It is unbounded if `end` is `None`.
#[derive(Clone)]
pub(super) struct KeyInterval {
    start: Bytes,
    pub(super) end: Option<Bytes>,
}

impl KeyInterval {
    /// Converts a [`KeyRange`] to an interval. A range that is a single key, or whose end is not
    /// after its first key, becomes an interval of only that key.
    fn from_key_range(keys: &KeyRange) -> KeyInterval {
        let end = if keys.end > keys.key { keys.end.clone() } else { [&keys.key[..], &[0]].concat().into() };
        KeyInterval { start: keys.key.clone(), end: (*keys.end != [0]).then_some(end) }
    }

    fn ends_before_bound(&self, end: Option<&Bytes>) -> bool {
        self.end.as_ref().is_some_and(|own| end.is_none_or(|end| own < end))
    }

    /// Returns the interval in `spans` that contains `key`, if any. `spans` must be sorted.
    pub(super) fn find_containing<'a>(spans: &'a [KeyInterval], key: &Bytes) -> Option<&'a KeyInterval> {
        let last = spans[..spans.partition_point(|span| span.start <= *key)].last();
        last.filter(|span| span.end.as_ref().is_none_or(|end| key < end))
    }
}

impl UserRolesAndPassword {
    /// Whether the user has this role.
    pub fn has_role(&self, role: &str) -> bool {
        self.roles.binary_search_by(|own| (**own).cmp(role)).is_ok()
    }
}

impl Roles {
    /// Returns the role with this name.
    pub fn role(&self, name: &str) -> Option<&Role> {
        self.roles.binary_search_by(|role| (*role.name).cmp(name)).ok().map(|at| &self.roles[at])
    }

    /// Returns the roles and the password of the user with this name.
    pub fn holder(&self, name: &str) -> Option<&UserRolesAndPassword> {
        self.holders.binary_search_by(|holder| (*holder.name).cmp(name)).ok().map(|at| &self.holders[at])
    }

    /// Returns an upper bound on the encoded size, in bytes.
    pub(super) fn encoded_size(&self) -> usize {
        let grants = self.roles.iter().flat_map(|role| &role.grants).map(|grant| grant.keys.encoded_size());
        let held = self.holders.iter().flat_map(|holder| &holder.roles);
        let names = held.chain(self.roles.iter().map(|role| &role.name)).map(|name| name.len() + 6);
        let holders =
            self.holders.iter().map(|it| it.name.len() + 16 + PasswordHash::encoded_size(it.password.as_ref()));
        grants.chain(names).chain(holders).sum()
    }

    /// Returns the key intervals for which the roles of `holder` grant this `access`, sorted and
    /// merged. Only permissions whose range overlaps `keys` are considered.
    pub(super) fn permitted_intervals(
        &self,
        holder: &UserRolesAndPassword,
        access: KeyAccessKind,
        keys: &KeyRange,
    ) -> Vec<KeyInterval> {
        let grants = holder.roles.iter().filter_map(|name| self.role(name)).flat_map(|role| &role.grants);
        let overlaps = |own: &KeyRange| own.contains(&keys.key) || keys.contains(&own.key);
        let grants =
            grants.filter(|it| (it.access == access || it.access == KeyAccessKind::ReadWrite) && overlaps(&it.keys));
        let mut spans = Vec::from_iter(grants.map(|grant| KeyInterval::from_key_range(&grant.keys)));
        spans.sort_by(|one, other| one.start.cmp(&other.start));
        spans.dedup_by(|next, last| {
            let is_joined = !last.ends_before_bound(Some(&next.start));
            if is_joined && last.ends_before_bound(next.end.as_ref()) {
                last.end = next.end.clone();
            }
            is_joined
        });
        spans
    }

    /// Returns whether the roles of the user `name` grant the permission `required`. This method
    /// cannot look up the keys of a lease, so it grants [`Required::Lease`] and
    /// [`Required::ReadLease`] only to the role `root`.
    pub fn allow(&self, name: &str, required: &Required) -> bool {
        let Some(holder) = self.holder(name) else { return false };
        let covers = |access, keys: &KeyRange| {
            let spans = self.permitted_intervals(holder, access, keys);
            KeyInterval::find_containing(&spans, &keys.key)
                .is_some_and(|span| !span.ends_before_bound(KeyInterval::from_key_range(keys).end.as_ref()))
        };
        holder.has_role(ROOT_NAME)
            || match required {
                Required::User | Required::WriteAny => true,
                Required::Read(keys) => covers(KeyAccessKind::Read, keys),
                Required::Write(keys) => covers(KeyAccessKind::Write, keys),
                Required::Lease(_) | Required::ReadLease(_) | Required::Health | Required::Admin => false,
            }
    }
}
