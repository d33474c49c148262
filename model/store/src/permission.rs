//! Who calls, what a request requires, and which permissions grant it.

use super::error::Error;
use super::record::{KeyRange, LeaseId, end_of};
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
            (Caller::Token(_) | Caller::Certificate(_), None) => Err(Error::UnknownCaller),
        }
    }

    /// Refuses a caller who lacks a permission, even if permissions are not enforced.
    pub(super) fn demand(&self, caller: &Caller, required: &Required) -> Result<(), Error> {
        let (name, permissions) = self.identify(caller)?;
        if required.is_granted_by(permissions) { Ok(()) } else { Err(Error::Denied(name.into(), required.clone())) }
    }

    /// Refuses a caller who lacks a permission while permissions are enforced.
    pub fn authorize(&self, caller: &Caller, required: &Required) -> Result<(), Error> {
        if self.are_enforced() { self.demand(caller, required) } else { Ok(()) }
    }
}

impl Mvcc {
    /// Refuses a caller who lacks a permission in this state, which must be at feature level 2.
    pub fn authorize(&self, caller: &Caller, required: &Required) -> Result<(), Error> {
        let (id, of_key): (_, fn(KeyRange) -> Required) = match required {
            Required::Lease(id) if self.users.are_enforced() => (*id, Required::Write),
            Required::ReadLease(id) if self.users.are_enforced() => (*id, Required::Read),
            _ => return self.users.authorize(caller, required),
        };
        if matches!(required, Required::Lease(_)) {
            self.users.demand(caller, &Required::WriteAny)?;
        }
        let ((name, permissions), keys) = (self.users.identify(caller)?, self.keyspace.leased(id));
        // One permission covers all keys up to the end of its prefix, so few keys are looked at.
        let mut next = keys.get_min();
        while let Some(key) = next {
            let one = of_key(KeyRange::one(key.clone()));
            next = match permissions.iter().find(|permission| permission.grants(&one)) {
                Some(Permission::Read(prefix) | Permission::Write(prefix)) => {
                    end_of(prefix.as_bytes()).and_then(|end| keys.get_next(&Bytes::from(end)))
                }
                Some(Permission::Health | Permission::Admin) => None,
                // The error must not name a key that the caller may not see.
                None => return Err(Error::Denied(name.into(), required.clone())),
            };
        }
        Ok(())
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
