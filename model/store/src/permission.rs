//! Authorization: the callers, the permissions of users, and the permissions that requests require.

use super::error::Error;
use super::record::{KeyRange, LeaseId, prefix_end};
use super::request::{Read, Request};
use super::restore::Restore;
use super::roles::{KeyAccessKind, KeyInterval, ROOT_NAME};
use super::users::Users;
use super::{Bytes, Mvcc};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// The maximum length of a permission's prefix, in bytes.
const PERMISSION_PREFIX_BYTES_MAX: usize = 511;

/// The credentials that the sender of a request has presented. The store looks up the user when it
/// applies the request.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Caller {
    /// No credentials.
    #[default]
    Anonymous,
    /// A bearer token, identified by its hash. Tokens are random, so the hash of a revoked token
    /// never identifies another user later.
    Token(Arc<str>),
    /// A valid certificate of the user with this name.
    Certificate(Arc<str>),
    /// The token or the certificate of a node, which has only the permission `health`.
    Node,
    /// A token that a node has signed after a password login. The fields are the user's name and
    /// the serial number of the password at that time. Needs feature level 3.
    Login(Arc<str>, u64),
    /// An initial member of a new cluster, while it restores the etcd snapshot in its data
    /// directory: see [`Mvcc::has_finished_initial_load`]. Needs feature level 3.
    #[serde(rename = "Founder")]
    InitialMember,
}

/// What a user may do. It is written as `read:PREFIX`, `write:PREFIX`, `health` or `admin`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
#[non_exhaustive]
pub enum Permission {
    /// Read the keys with this prefix.
    Read(Arc<str>),
    /// Read and write the keys with this prefix. Writing implies reading, because a write with a
    /// conflicting version is answered with the current value.
    Write(Arc<str>),
    /// See the status and the metrics of nodes.
    Health,
    /// Perform any operation, including the administration of the cluster and its users.
    Admin,
}

/// A permission that the caller of a request must have while permissions are enforced.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Required {
    /// The caller must be a user; any user will do.
    User,
    /// The caller must be allowed to see the status of nodes.
    Health,
    /// The caller must be allowed to read these keys. A single permission must cover them all.
    Read(KeyRange),
    /// The caller must be allowed to write these keys. A single permission must cover them all.
    Write(KeyRange),
    /// The caller must be allowed to write at least one key prefix. This guards sessions and
    /// leases, which only writers need.
    WriteAny,
    /// The caller must have some write permission, and be allowed to write every key of this lease,
    /// because renewing or revoking a lease decides when its keys are deleted.
    Lease(LeaseId),
    /// The caller must be allowed to read every key of this lease.
    ReadLease(LeaseId),
    /// The caller must be an administrator.
    Admin,
}

/// What a *closed* node lets a caller do while permissions are not enforced. Any other node lets
/// everybody do everything then. A node is closed if other hosts can reach it and its operator has
/// not opened it, or if it is about to enforce permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClosedAccess {
    /// The caller may do everything.
    Full,
    /// The caller has only the permission `health`.
    Status,
    /// The caller is refused.
    Refused,
}

/// The facts that decide a [`ClosedAccess`], apart from the caller and the users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClosedFacts {
    /// Whether the caller's connection has a verified certificate. The request may have a token
    /// too.
    pub has_certificate: bool,
    /// Whether the node has applied nothing, because its store is new or damaged.
    pub is_store_empty: bool,
}

impl Permission {
    /// Fails if the prefix is too long, because no node could decode a message or a log entry that
    /// contains it.
    pub(super) fn validate(&self) -> Result<(), Error> {
        match self {
            Permission::Read(prefix) | Permission::Write(prefix) if prefix.len() > PERMISSION_PREFIX_BYTES_MAX => {
                Err(Error::InvalidUser)
            }
            _ => Ok(()),
        }
    }

    fn grants(&self, required: &Required) -> bool {
        match (self, required) {
            (Permission::Admin, _)
            | (Permission::Health, Required::Health)
            | (Permission::Write(_), Required::WriteAny) => true,
            (Permission::Read(prefix), Required::Read(keys))
            | (Permission::Write(prefix), Required::Read(keys) | Required::Write(keys)) => {
                keys.is_within(prefix.as_bytes())
            }
            _ => false,
        }
    }
}

impl Required {
    /// Whether one of `permissions` meets this requirement. This method does not know the keys of a
    /// lease, so it accepts only `admin` for [`Required::Lease`] and [`Required::ReadLease`]. Use
    /// [`Mvcc::authorize`] to check these two requirements for other users.
    pub fn is_granted_by(&self, permissions: &[Permission]) -> bool {
        *self == Required::User || permissions.iter().any(|permission| permission.grants(self))
    }

    pub(super) fn encoded_size(&self) -> usize {
        match self {
            Required::Read(keys) | Required::Write(keys) => keys.encoded_size() + 16,
            _ => 16,
        }
    }
}

impl Users {
    /// Returns the name and the permissions of `caller`, whether or not permissions are enforced.
    pub fn identify(&self, caller: &Caller) -> Result<(&str, &[Permission]), Error> {
        match (caller, self.user_of(caller)) {
            (_, Some(user)) => Ok((&user.name, &user.permissions)),
            (Caller::Node, None) => Ok(("a node", &[Permission::Health])),
            (Caller::Anonymous, None) => Err(Error::NoCredentials),
            (Caller::Token(_) | Caller::Certificate(_) | Caller::Login(..) | Caller::InitialMember, None) => {
                Err(Error::UnknownCaller)
            }
        }
    }

    /// Fails if `caller` lacks the `required` permission, even while permissions are not enforced.
    pub fn require_permission(&self, caller: &Caller, required: &Required) -> Result<(), Error> {
        let (name, permissions) = self.identify(caller)?;
        let by_roles = || self.user_of(caller).is_some_and(|user| self.roles.allow(&user.name, required));
        if required.is_granted_by(permissions) || by_roles() {
            Ok(())
        } else {
            Err(Error::Denied(name.into(), required.clone()))
        }
    }

    /// Fails unless `caller` may see password hashes. Normally only administrators may, since they
    /// can also set passwords. Anybody may see the hashes if the cluster has no users. With
    /// `is_open` set, anybody may also see them while permissions are not enforced.
    pub fn authorize_reading_password_hashes(&self, caller: &Caller, is_open: bool) -> Result<(), Error> {
        let is_public = self.all().is_empty() || is_open && !self.are_enforced();
        if is_public { Ok(()) } else { self.require_permission(caller, &Required::Admin) }
    }

    /// Whether `caller` is a user of etcd's API who has no permissions apart from its roles.
    fn has_only_role_permissions(&self, caller: &Caller) -> bool {
        self.roles_and_password_of_caller(caller)
            .and(self.user_of(caller))
            .is_some_and(|user| user.permissions.is_empty())
    }

    /// Fails unless `caller` may ask `paxos-etcd` for a hash of the data. Any user may ask, with
    /// one exception: a user who has etcd's roles and no other permissions needs the role `root`,
    /// even if its roles allow it to read all keys.
    pub fn authorize_data_hash_request(&self, caller: &Caller) -> Result<(), Error> {
        self.authorize(caller, if self.has_only_role_permissions(caller) { &Required::Admin } else { &Required::User })
    }

    /// Decides what a closed node lets `caller` do while permissions are not enforced.
    ///
    /// A node with an empty store cannot verify a token. It has no data either, and its operator
    /// needs to see why, so it shows its status to whoever presents one.
    pub fn access_at_closed_node(&self, caller: &Caller, facts: ClosedFacts) -> ClosedAccess {
        if facts.has_certificate || *caller == Caller::InitialMember || self.user_of(caller).is_some() {
            ClosedAccess::Full
        } else if facts.is_store_empty && matches!(caller, Caller::Token(_)) {
            ClosedAccess::Status
        } else {
            ClosedAccess::Refused
        }
    }

    /// Fails if permissions are enforced and `caller` lacks the `required` one.
    pub fn authorize(&self, caller: &Caller, required: &Required) -> Result<(), Error> {
        if self.are_enforced() { self.require_permission(caller, required) } else { Ok(()) }
    }
}

impl Mvcc {
    /// Fails if permissions are enforced and `caller` lacks the `required` one in this state. The
    /// store must be at feature level 2 or higher.
    pub fn authorize(&self, caller: &Caller, required: &Required) -> Result<(), Error> {
        let (id, access, required_for_key): (_, _, fn(KeyRange) -> Required) = match required {
            Required::Lease(id) if self.users.are_enforced() => (*id, KeyAccessKind::Write, Required::Write),
            Required::ReadLease(id) if self.users.are_enforced() => (*id, KeyAccessKind::Read, Required::Read),
            _ => return self.users.authorize(caller, required),
        };
        if matches!(required, Required::Lease(_)) {
            self.users.require_permission(caller, &Required::WriteAny)?;
        }
        let (name, permissions) = self.users.identify(caller)?;
        let keys = self.keyspace.keys_attached_to_lease(id);
        let spans = match self.users.roles_and_password_of_caller(caller) {
            Some(holder) if holder.has_role(ROOT_NAME) => return Ok(()),
            Some(holder) => self.users.roles.permitted_intervals(holder, access, &KeyRange::all()),
            None => Vec::new(),
        };
        // A permission covers all keys with its prefix, so skip to the end of that prefix instead
        // of checking each key.
        let mut next = keys.get_min();
        while let Some(key) = next {
            let for_key = required_for_key(KeyRange::one(key.clone()));
            next = match permissions.iter().find(|permission| permission.grants(&for_key)) {
                Some(Permission::Read(prefix) | Permission::Write(prefix)) => {
                    prefix_end(prefix.as_bytes()).and_then(|end| keys.get_next(&Bytes::from(end)))
                }
                Some(Permission::Health | Permission::Admin) => None,
                None => match KeyInterval::find_containing(&spans, key) {
                    Some(span) => span.end.as_ref().and_then(|end| keys.get_next(end)),
                    // The error must not name a key that the caller may not see.
                    None => return Err(Error::Denied(name.into(), required.clone())),
                },
            };
        }
        Ok(())
    }

    /// Returns the permissions that `caller` needs for `read`.
    pub(super) fn permissions_needed_for_read(&self, caller: &Caller, read: &Read) -> Vec<Required> {
        let mut required = read.required();
        if *read == Read::Leases && self.users.has_only_role_permissions(caller) {
            required.extend(self.leases().map(|(id, _)| Required::ReadLease(id)));
        }
        required
    }

    /// Returns the permissions that `caller` needs for `request`. [`Request::required`] assumes
    /// that whoever may write a key may also read it, and that whoever may write all keys may also
    /// compact and restore. That holds for `write:` permissions, but not for etcd's roles. For a
    /// user with roles, this method therefore adds the missing requirements.
    pub(super) fn permissions_needed_for_request(&self, caller: &Caller, request: &Request) -> Vec<Required> {
        let mut required = request.required();
        let Some(user) = self
            .users
            .roles_and_password_of_caller(caller)
            .and_then(|holder| self.users.find_user_by_name(&holder.name))
        else {
            return required;
        };
        let read = |key: Bytes| Required::Read(KeyRange::one(key));
        match request {
            // The reply to a conflicting write reveals the current value.
            Request::Write(write) => required.push(read(write.key.clone())),
            Request::Restore(Restore::Entries(entries)) if !entries.is_empty() => {
                required.extend(entries.iter().map(|entry| read(entry.key.clone().into())));
            }
            Request::Txn(txn) => required.extend(txn.permissions_for_previous_records()),
            Request::Compact(_) | Request::Restore(_) => {
                required.extend(
                    (!Required::Write(KeyRange::all()).is_granted_by(&user.permissions)).then_some(Required::Admin),
                );
            }
            _ => {}
        }
        required
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Permission::Read(prefix) => write!(f, "read:{prefix}"),
            Permission::Write(prefix) => write!(f, "write:{prefix}"),
            Permission::Health => f.write_str("health"),
            Permission::Admin => f.write_str("admin"),
        }
    }
}

impl FromStr for Permission {
    type Err = String;

    fn from_str(text: &str) -> Result<Permission, String> {
        match text.split_once(':') {
            Some(("read" | "write", prefix)) if prefix.len() > PERMISSION_PREFIX_BYTES_MAX => {
                Err(format!("the prefix in {text:?} is longer than the limit of {PERMISSION_PREFIX_BYTES_MAX} bytes"))
            }
            Some(("read", prefix)) => Ok(Permission::Read(prefix.into())),
            Some(("write", prefix)) => Ok(Permission::Write(prefix.into())),
            None if text == "health" => Ok(Permission::Health),
            None if text == "admin" => Ok(Permission::Admin),
            _ => Err(format!("{text:?} is not a permission: expected admin, health, read:PREFIX or write:PREFIX")),
        }
    }
}

impl From<Permission> for String {
    fn from(permission: Permission) -> String {
        permission.to_string()
    }
}

impl TryFrom<String> for Permission {
    type Error = String;

    fn try_from(text: String) -> Result<Permission, String> {
        text.parse()
    }
}

impl fmt::Display for KeyRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let KeyRange { key, end } = self;
        if self.is_one() {
            write!(f, "{key:?}")
        } else if *self == KeyRange::all() {
            f.write_str("all keys")
        } else if *self == KeyRange::prefix(key) {
            write!(f, "all keys that begin with {key:?}")
        } else if **end == [0] {
            write!(f, "all keys from {key:?} on")
        } else {
            write!(f, "the keys from {key:?} up to {end:?}")
        }
    }
}

/// Formats the end of the message "NAME has no right to ...": the refused action, and the
/// permission that it requires.
impl fmt::Display for Required {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Required::User => f.write_str("send this request"),
            Required::Health => f.write_str("see the status of nodes: this requires the permission `health`"),
            Required::Read(keys) => write!(f, "read {keys}: this requires a matching permission `read:PREFIX`"),
            Required::Write(keys) => write!(f, "write {keys}: this requires a matching permission `write:PREFIX`"),
            Required::WriteAny => {
                f.write_str("use sessions or leases: this requires at least one permission `write:PREFIX`")
            }
            Required::Lease(id) => {
                write!(f, "use lease {id}: this requires a permission `write:PREFIX` for each of its keys")
            }
            Required::ReadLease(id) => {
                write!(f, "list lease {id}: this requires a permission `read:PREFIX` for each of its keys")
            }
            Required::Admin => f.write_str("administer the cluster: this requires the permission `admin`"),
        }
    }
}
