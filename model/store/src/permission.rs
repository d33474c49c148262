//! Who calls, what a request requires, and which permissions grant it.

use super::error::Error;
use super::record::{KeyRange, LeaseId, end_of};
use super::request::{Read, Request};
use super::restore::Restore;
use super::roles::{Access, ROOT, Span};
use super::users::Users;
use super::{Bytes, Mvcc};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// The longest prefix of a permission, in bytes.
const PREFIX_BYTES_MAX: usize = 511;

/// What the sender of a request has shown. The store finds the user when it applies the request.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Caller {
    /// Nothing.
    #[default]
    Anonymous,
    /// The token with this hash. Tokens are random, so a hash names one credential for ever.
    Token(Arc<str>),
    /// A valid certificate of the user with this name.
    Certificate(Arc<str>),
    /// The token or the certificate of a node, which has only the permission `health`.
    Node,
    /// A token that a node has signed after a login: the user, and the serial number of its
    /// password then. It needs feature level 3.
    #[doc(hidden)]
    Login(Arc<str>, u64),
    /// A founder that restores the snapshot which it has found in its directory: see
    /// [`Mvcc::is_seeded`]. It needs feature level 3.
    #[doc(hidden)]
    Founder,
}

/// What a user may do. It is written as `read:PREFIX`, `write:PREFIX`, `health` or `admin`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
#[non_exhaustive]
pub enum Permission {
    /// Read the keys that begin with this.
    Read(Arc<str>),
    /// Read and write them. A write that its version forbids is answered with the present value.
    Write(Arc<str>),
    /// Look at the state and the metrics of nodes.
    Health,
    /// Everything.
    Admin,
}

/// What a request requires of its caller while permissions are enforced.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Required {
    /// To be any user.
    User,
    /// To see the state of nodes.
    Health,
    /// To read these keys, all by one permission.
    Read(KeyRange),
    /// To write these keys, all by one permission.
    Write(KeyRange),
    /// To write anything: only writers need sessions and leases.
    WriteAny,
    /// To write anything, and every key of this lease. Whoever holds a lease decides when they go.
    Lease(LeaseId),
    /// To read every key of this lease.
    ReadLease(LeaseId),
    /// To administer the cluster.
    Admin,
}

impl Permission {
    /// Refuses a prefix that is too long. No node could decode a message or an entry that has one.
    pub(super) fn validate(&self) -> Result<(), Error> {
        match self {
            Permission::Read(prefix) | Permission::Write(prefix) if prefix.len() > PREFIX_BYTES_MAX => {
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
    /// Whether one of `permissions` grants this. What a lease requires depends on its keys, so only
    /// [`Mvcc::authorize`] grants that to others than administrators.
    pub fn is_granted_by(&self, permissions: &[Permission]) -> bool {
        *self == Required::User || permissions.iter().any(|permission| permission.grants(self))
    }

    pub(super) fn size(&self) -> usize {
        match self {
            Required::Read(keys) | Required::Write(keys) => keys.size() + 16,
            _ => 16,
        }
    }
}

impl Users {
    /// The name and the permissions of `caller`, whether or not they are enforced.
    pub fn identify(&self, caller: &Caller) -> Result<(&str, &[Permission]), Error> {
        match (caller, self.user_of(caller)) {
            (_, Some(user)) => Ok((&user.name, &user.permissions)),
            (Caller::Node, None) => Ok(("a node", &[Permission::Health])),
            (Caller::Anonymous, None) => Err(Error::NoCredentials),
            (Caller::Token(_) | Caller::Certificate(_) | Caller::Login(..) | Caller::Founder, None) => {
                Err(Error::UnknownCaller)
            }
        }
    }

    /// Refuses a caller who lacks a permission, even if permissions are not enforced.
    #[doc(hidden)]
    pub fn demand(&self, caller: &Caller, required: &Required) -> Result<(), Error> {
        let (name, permissions) = self.identify(caller)?;
        let by_roles = || self.user_of(caller).is_some_and(|user| self.roles.allow(&user.name, required));
        if required.is_granted_by(permissions) || by_roles() {
            Ok(())
        } else {
            Err(Error::Denied(name.into(), required.clone()))
        }
    }

    /// Refuses to show `caller` the hashes of passwords, unless it may set them. With `is_open`
    /// anybody may do that until the users are enforced.
    #[doc(hidden)]
    pub fn may_show_hashes(&self, caller: &Caller, is_open: bool) -> Result<(), Error> {
        let is_public = self.all().is_empty() || is_open && !self.are_enforced();
        if is_public { Ok(()) } else { self.demand(caller, &Required::Admin) }
    }

    /// Whether `caller` has only roles, and no permission of its own.
    fn lacks_permissions(&self, caller: &Caller) -> bool {
        self.holder_of(caller).and(self.user_of(caller)).is_some_and(|user| user.permissions.is_empty())
    }

    /// Refuses a caller who may not ask `paxos-etcd` for a hash, whichever keys it may read.
    #[doc(hidden)]
    pub fn authorize_hash(&self, caller: &Caller) -> Result<(), Error> {
        self.authorize(caller, if self.lacks_permissions(caller) { &Required::Admin } else { &Required::User })
    }

    /// Refuses a caller who lacks a permission while permissions are enforced.
    pub fn authorize(&self, caller: &Caller, required: &Required) -> Result<(), Error> {
        if self.are_enforced() { self.demand(caller, required) } else { Ok(()) }
    }
}

impl Mvcc {
    /// Refuses a caller who lacks a permission in this state, which must be at feature level 2.
    pub fn authorize(&self, caller: &Caller, required: &Required) -> Result<(), Error> {
        let (id, access, of_key): (_, _, fn(KeyRange) -> Required) = match required {
            Required::Lease(id) if self.users.are_enforced() => (*id, Access::Write, Required::Write),
            Required::ReadLease(id) if self.users.are_enforced() => (*id, Access::Read, Required::Read),
            _ => return self.users.authorize(caller, required),
        };
        if matches!(required, Required::Lease(_)) {
            self.users.demand(caller, &Required::WriteAny)?;
        }
        let (name, permissions) = self.users.identify(caller)?;
        let keys = self.keyspace.leased(id);
        let spans = match self.users.holder_of(caller) {
            Some(holder) if holder.has(ROOT) => return Ok(()),
            Some(holder) => self.users.roles.spans(holder, access, &KeyRange::all()),
            None => Vec::new(),
        };
        // One permission covers all keys up to the end of its prefix, so few keys are looked at.
        let mut next = keys.get_min();
        while let Some(key) = next {
            let one = of_key(KeyRange::one(key.clone()));
            next = match permissions.iter().find(|permission| permission.grants(&one)) {
                Some(Permission::Read(prefix) | Permission::Write(prefix)) => {
                    end_of(prefix.as_bytes()).and_then(|end| keys.get_next(&Bytes::from(end)))
                }
                Some(Permission::Health | Permission::Admin) => None,
                None => match Span::find(&spans, key) {
                    Some(span) => span.end.as_ref().and_then(|end| keys.get_next(end)),
                    // The error must not name a key that the caller may not see.
                    None => return Err(Error::Denied(name.into(), required.clone())),
                },
            };
        }
        Ok(())
    }

    /// What `read` requires of `caller`.
    pub(super) fn required_to_read(&self, caller: &Caller, read: &Read) -> Vec<Required> {
        let mut required = read.required();
        if *read == Read::Leases && self.users.lacks_permissions(caller) {
            required.extend(self.leases.keys().copied().map(Required::ReadLease));
        }
        required
    }

    /// What `request` requires of `caller`. A permission to write implies more than a role does,
    /// so a holder of roles must also be allowed what that would imply.
    pub(super) fn required_of(&self, caller: &Caller, request: &Request) -> Vec<Required> {
        let mut required = request.required();
        let Some(user) = self.users.holder_of(caller).and_then(|holder| self.users.named(&holder.name)) else {
            return required;
        };
        let read = |key: Bytes| Required::Read(KeyRange::one(key));
        match request {
            // A conflict shows the present value.
            Request::Write(write) => required.push(read(write.key.clone())),
            Request::Restore(Restore::Entries(entries)) if !entries.is_empty() => {
                required.extend(entries.iter().map(|entry| read(entry.key.clone().into())));
            }
            Request::Txn(txn) => required.extend(txn.required_for_previous()),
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
            Some(("read" | "write", prefix)) if prefix.len() > PREFIX_BYTES_MAX => {
                Err(format!("{text:?} names more than a key can have, which is {PREFIX_BYTES_MAX} bytes"))
            }
            Some(("read", prefix)) => Ok(Permission::Read(prefix.into())),
            Some(("write", prefix)) => Ok(Permission::Write(prefix.into())),
            None if text == "health" => Ok(Permission::Health),
            None if text == "admin" => Ok(Permission::Admin),
            _ => Err(format!("{text:?} is no permission: write admin, health, read:PREFIX or write:PREFIX")),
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

/// Completes "has no right to", and names the permission that is missing.
impl fmt::Display for Required {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Required::User => f.write_str("ask"),
            Required::Health => f.write_str("see the state of nodes without the permission `health`"),
            Required::Read(keys) => write!(f, "read {keys} without a permission `read:PREFIX` for that"),
            Required::Write(keys) => write!(f, "write {keys} without a permission `write:PREFIX` for that"),
            Required::WriteAny => f.write_str("have a session or a lease without any permission `write:PREFIX`"),
            Required::Lease(id) => write!(f, "use lease {id} without a permission `write:PREFIX` for each of its keys"),
            Required::ReadLease(id) => write!(f, "list lease {id} without a permission `read:PREFIX` for each key"),
            Required::Admin => f.write_str("administer the cluster without the permission `admin`"),
        }
    }
}
