//! Authorization: the cluster's users, their rights, and the rights that each request needs.
//!
//! The users are replicated as the value of a key that clients cannot access. Rights are checked
//! before a request is proposed, and never affect how a log entry is applied.

use super::errors::HttpError;
use super::request::HttpRequest;
use crate::RESTORE_MAX;
use paxos_runtime::machine::users::Permission;
use serde::Deserialize;
use std::fmt::{self, Display};
use std::sync::Arc;

/// Keys that a request reads or writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Keys {
    One(Arc<str>),
    /// All that begin with this.
    Beginning(String),
}

impl Keys {
    /// Whether all of them begin with `prefix`.
    fn begin_with(&self, prefix: &str) -> bool {
        match self {
            Keys::One(key) => key.starts_with(prefix),
            Keys::Beginning(text) => text.starts_with(prefix),
        }
    }
}

impl Display for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Keys::One(key) => write!(f, "{key:?}"),
            Keys::Beginning(text) if text.is_empty() => f.write_str("all keys"),
            Keys::Beginning(text) => write!(f, "all keys that begin with {text:?}"),
        }
    }
}

/// What a request touches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Touched {
    /// Whether it is ready, which clients must know to find a node.
    Readiness,
    /// Its state.
    Health,
    Read(Keys),
    Write(Vec<Keys>),
    /// A session, which only writes need.
    Session,
    /// What all nodes have in common.
    Cluster,
}

/// The rights that a route requires, once the cluster has users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// No credentials.
    Public,
    /// Any authenticated user.
    Readiness,
    /// The right `health`.
    Health,
    /// Read access to the requested key.
    ReadKey,
    /// Read access to all keys under the parameter `prefix`.
    ReadPrefix,
    /// Read access to all keys.
    ReadAll,
    /// Write access to the requested key.
    WriteKey,
    /// Write access to the keys in the body.
    Restore,
    /// Any write access.
    OpenSession,
    /// Any write access, and ownership of the session in the path.
    EndSession,
    /// The right `admin`.
    Admin,
}

impl Access {
    /// Whether the route only reports the state of this node.
    pub(super) fn is_of_node(self) -> bool {
        matches!(self, Access::Readiness | Access::Health)
    }
}

impl Touched {
    /// What a request touches. `rest` is the part of the path that matches the route's braces.
    pub(super) fn by(request: &HttpRequest, access: Access, rest: &str) -> Result<Touched, HttpError> {
        Ok(match access {
            Access::Public | Access::Readiness => Touched::Readiness,
            Access::Health => Touched::Health,
            Access::ReadKey => Touched::Read(Keys::One(request.key(rest)?)),
            Access::ReadPrefix => Touched::Read(Keys::Beginning(request.parameter("prefix")?.unwrap_or("").into())),
            Access::ReadAll => Touched::Read(Keys::Beginning(String::new())),
            Access::WriteKey => Touched::Write(vec![Keys::One(request.key(rest)?)]),
            Access::Restore => Touched::Write(restored(request)?),
            Access::OpenSession | Access::EndSession => Touched::Session,
            Access::Admin => Touched::Cluster,
        })
    }
}

/// The keys that a part of a backup writes. The floor concerns all keys.
fn restored(request: &HttpRequest) -> Result<Vec<Keys>, HttpError> {
    #[derive(Deserialize)]
    struct Body {
        #[serde(default)]
        entries: Vec<Entry>,
    }

    #[derive(Deserialize)]
    struct Entry {
        key: Arc<str>,
    }

    let Body { entries } = request.json("a part of a backup")?;
    if entries.is_empty() || entries.len() > RESTORE_MAX {
        return Ok(vec![Keys::Beginning(String::new())]);
    }
    Ok(entries.into_iter().map(|entry| Keys::One(entry.key)).collect())
}

/// Whether somebody with these rights may do what touches this. An error names what is missing.
pub(super) fn judge(rights: &[Permission], touched: &Touched) -> Result<(), String> {
    let writes = |right: &Permission| matches!(right, Permission::Write(_) | Permission::Admin);
    let reads = |right: &Permission, keys: &Keys| match right {
        Permission::Read(prefix) | Permission::Write(prefix) => keys.begin_with(prefix),
        Permission::Admin => true,
        Permission::Health => false,
    };
    let lacks = |what: String| Err(format!("has no right to {what}"));
    let is_admin = rights.contains(&Permission::Admin);
    match touched {
        _ if is_admin => Ok(()),
        Touched::Readiness => Ok(()),
        Touched::Health if rights.contains(&Permission::Health) => Ok(()),
        Touched::Health => lacks("see the state of nodes".into()),
        Touched::Session if rights.iter().any(writes) => Ok(()),
        Touched::Session => lacks("open or end a session, which only writes need".into()),
        Touched::Read(keys) if rights.iter().any(|right| reads(right, keys)) => Ok(()),
        Touched::Read(keys) => lacks(format!("read {keys}")),
        Touched::Write(all) => {
            let may = |keys: &Keys| rights.iter().any(|right| writes(right) && reads(right, keys));
            all.iter().find(|keys| !may(keys)).map_or(Ok(()), |keys| lacks(format!("write {keys}")))
        }
        Touched::Cluster => lacks("administer the cluster".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rights(of: &[&str]) -> Vec<Permission> {
        of.iter().map(|right| right.parse().expect("a right")).collect()
    }

    #[test]
    fn a_right_covers_what_begins_with_its_prefix_and_nothing_else() {
        let one = |key: &str| Keys::One(key.into());
        let beginning = |text: &str| Keys::Beginning(text.into());
        for (of, touched, may) in [
            (&["read:a/"][..], Touched::Read(one("a/1")), true),
            (&["read:a/"], Touched::Read(one("a")), false),
            (&["read:a/"], Touched::Read(beginning("a/b")), true),
            (&["read:a/"], Touched::Read(beginning("a")), false),
            (&["read:a/"], Touched::Read(beginning("")), false),
            (&["read:a/"], Touched::Write(vec![one("a/1")]), false),
            (&["read:a/"], Touched::Session, false),
            (&["read:a/"], Touched::Health, false),
            (&["read:a/"], Touched::Readiness, true),
            (&["write:a/"], Touched::Read(one("a/1")), true),
            (&["write:a/"], Touched::Write(vec![one("a/1"), one("b")]), false),
            (&["write:a/", "write:b"], Touched::Write(vec![one("a/1"), one("b")]), true),
            (&["write:a/", "read:b"], Touched::Write(vec![one("a/1"), one("b")]), false),
            (&["write:"], Touched::Read(beginning("")), true),
            (&["write:"], Touched::Session, true),
            (&["write:"], Touched::Cluster, false),
            (&["health"], Touched::Health, true),
            (&["health"], Touched::Read(one("a")), false),
            (&["health"], Touched::Cluster, false),
            (&["admin"], Touched::Cluster, true),
            (&["admin"], Touched::Write(vec![beginning("")]), true),
            (&[], Touched::Readiness, true),
            (&[], Touched::Read(one("a")), false),
        ] {
            assert_eq!(judge(&rights(of), &touched).is_ok(), may, "{of:?} {touched:?}");
        }
    }
}
