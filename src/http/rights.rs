//! Authorization: the cluster's users, their rights, and the rights that each request needs.
//!
//! The users are replicated as the value of a key that clients cannot access. Rights are checked
//! before a request is proposed, and never affect how a log entry is applied.

use super::errors::HttpError;
use super::request::HttpRequest;
use crate::{KEY_MAX, RESTORE_MAX};
use ring::hmac;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::str::FromStr;
use std::sync::Arc;

/// The key of the users in the store. Clients cannot name it, since theirs are not empty.
pub(super) const USERS_KEY: &str = "";
/// The most users of a cluster, and the most rights of one.
const USERS_MAX: usize = 1000;
const RIGHTS_MAX: usize = 64;
/// The longest name of a user, in bytes.
const NAME_MAX: usize = 64;
/// The size of the mark in the name of a session.
const MARK_BYTES: usize = 16;
/// The name of all nodes together, which no user can have.
pub(super) const NODES: &str = "nodes/";
/// The first characters of each token, by which programs that look for secrets recognise it.
const TOKEN: &str = "pxs_";

/// What a user may do.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) enum Right {
    /// Read the keys that begin with this.
    Read(String),
    /// Read and write them. A write that its version forbids is answered with the present value.
    Write(String),
    /// Look at the state and the metrics of nodes.
    Health,
    /// Everything.
    Admin,
}

impl From<Right> for String {
    fn from(right: Right) -> String {
        match right {
            Right::Read(prefix) => format!("read:{prefix}"),
            Right::Write(prefix) => format!("write:{prefix}"),
            Right::Health => "health".into(),
            Right::Admin => "admin".into(),
        }
    }
}

impl TryFrom<String> for Right {
    type Error = String;

    fn try_from(text: String) -> Result<Right, String> {
        text.parse()
    }
}

impl FromStr for Right {
    type Err = String;

    fn from_str(text: &str) -> Result<Right, String> {
        let right = match text.split_once(':') {
            Some(("read", prefix)) => Right::Read(prefix.into()),
            Some(("write", prefix)) => Right::Write(prefix.into()),
            None if text == "health" => Right::Health,
            None if text == "admin" => Right::Admin,
            _ => return Err(format!("{text:?} is no right: write admin, health, read:PREFIX or write:PREFIX")),
        };
        match &right {
            Right::Read(prefix) | Right::Write(prefix) if prefix.len() > KEY_MAX => {
                Err(format!("{text:?} names more than a key can have, which is {KEY_MAX} bytes"))
            }
            _ => Ok(right),
        }
    }
}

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
pub(super) fn judge(rights: &[Right], touched: &Touched) -> Result<(), String> {
    let writes = |right: &Right| matches!(right, Right::Write(_) | Right::Admin);
    let reads = |right: &Right, keys: &Keys| match right {
        Right::Read(prefix) | Right::Write(prefix) => keys.begin_with(prefix),
        Right::Admin => true,
        Right::Health => false,
    };
    let lacks = |what: String| Err(format!("has no right to {what}"));
    let is_admin = rights.contains(&Right::Admin);
    match touched {
        _ if is_admin => Ok(()),
        Touched::Readiness => Ok(()),
        Touched::Health if rights.contains(&Right::Health) => Ok(()),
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

/// A user as the log has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct User {
    pub(super) rights: Vec<Right>,
    /// The hash of the user's token. Without one, the user needs a certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) token: Option<String>,
}

/// All users of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Users {
    pub(super) users: BTreeMap<String, User>,
    /// Random bytes, by which nodes recognise whose session is whose.
    secret: String,
    /// For each node, the last first token that it has brought: it counts once.
    #[serde(default)]
    pub(super) first_tokens: BTreeMap<u64, String>,
}

impl Users {
    /// The users in the value that the log has, which is empty if there never were any.
    pub(super) fn parse(value: &str) -> Result<Users, String> {
        if value.is_empty() { Ok(Users::default()) } else { serde_json::from_str(value).map_err(|e| e.to_string()) }
    }

    pub(super) fn value(&self) -> String {
        serde_json::to_string(self).expect("users have a form in JSON")
    }

    /// Whether anybody needs rights. Nobody does if there are no users.
    pub(super) fn need_rights(&self) -> bool {
        !self.users.is_empty()
    }

    /// The user with this token.
    pub(super) fn by_token(&self, token: &str) -> Option<(&String, &User)> {
        let hash = hash(token);
        self.users.iter().find(|(_, user)| user.token.as_ref() == Some(&hash))
    }

    /// The mark in the names of sessions that `user` has opened. Nobody can guess that of another.
    pub(super) fn mark(&self, user: &str, session: &str) -> String {
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.secret.as_bytes());
        let tag = hmac::sign(&key, format!("{session} {user}").as_bytes());
        hex(&tag.as_ref()[..MARK_BYTES])
    }

    /// The token that authenticates HTTP requests between nodes. Each node derives it from its
    /// applied state. It only permits reading node status.
    pub(super) fn token_of_nodes(&self) -> Option<String> {
        self.need_rights().then(|| format!("{TOKEN}node_{}", self.mark(NODES, "")))
    }

    /// Adds or changes a user. An error says what is wrong.
    pub(super) fn set(&mut self, name: &str, user: User) -> Result<(), String> {
        check_name(name)?;
        if self.secret.is_empty() {
            self.secret = random_text();
        }
        if user.rights.len() > RIGHTS_MAX {
            return Err(format!("a user has up to {RIGHTS_MAX} rights"));
        }
        self.users.insert(name.to_owned(), user);
        if self.users.len() > USERS_MAX {
            return Err(format!("a cluster has up to {USERS_MAX} users"));
        }
        self.must_have_admin()
    }

    pub(super) fn must_have_admin(&self) -> Result<(), String> {
        let is_admin = |user: &User| user.rights.contains(&Right::Admin);
        if self.users.values().any(is_admin) {
            return Ok(());
        }
        Err("then nobody could administer the cluster. `DELETE /users` lets everybody do everything again".into())
    }
}

/// Whether `text` has the form of a mark.
pub(super) fn is_mark(text: &str) -> bool {
    text.len() == 2 * MARK_BYTES && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Whether the log may have this value under the key of the users.
pub(crate) fn are_users(value: &str) -> bool {
    Users::parse(value).is_ok()
}

/// Checks the name of a user, which also stands in certificates and in logs.
pub(crate) fn check_name(name: &str) -> Result<(), String> {
    let is_plain = (1..=NAME_MAX).contains(&name.len()) && !name.chars().any(|c| c.is_control() || c == '/');
    if is_plain { Ok(()) } else { Err(format!("a name has 1 to {NAME_MAX} bytes, without / and control characters")) }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// 32 random bytes, as text.
fn random_text() -> String {
    hex(&rand::random::<[u8; 32]>())
}

/// A new token.
pub(crate) fn new_token() -> String {
    TOKEN.to_owned() + &random_text()
}

/// What the log has of a token. Tokens are random, so nobody finds one that has a given hash.
pub(crate) fn hash(token: &str) -> String {
    hex(&Sha256::digest(token))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rights(of: &[&str]) -> Vec<Right> {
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

    #[test]
    fn a_right_is_written_as_it_is_read() {
        for text in ["admin", "health", "read:", "write:a:b/"] {
            assert_eq!(String::from(text.parse::<Right>().expect("a right")), text);
        }
        for wrong in ["", "Admin", "read", "write a", "admin:x", &format!("read:{}", "k".repeat(KEY_MAX + 1))] {
            assert!(wrong.parse::<Right>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn users_are_known_by_their_tokens_and_one_can_always_administer() {
        let mut users = Users::default();
        let user = |right: &str, token: &str| User { rights: rights(&[right]), token: Some(hash(token)) };
        assert!(users.set("a", user("read:", "x")).is_err(), "there would be no administrator");
        users.set("root", user("admin", "y")).expect("an administrator");
        users.set("a", user("read:", "x")).expect("a reader");
        assert_eq!(users.by_token("x").map(|(name, _)| &**name), Some("a"));
        assert!(users.by_token(&hash("x")).is_none() && users.by_token("").is_none());
        assert!(users.set("root", user("read:", "y")).is_err());
        for name in ["", "a/b", "a\nb", &"n".repeat(NAME_MAX + 1)] {
            assert!(check_name(name).is_err(), "{name:?}");
        }
        assert_eq!(Users::parse(&users.value()).as_ref(), Ok(&users));
        assert_ne!(users.mark("a", "1.0"), users.mark("b", "1.0"));
        assert!(users.token_of_nodes().is_some() && Users::default().token_of_nodes().is_none());
        let mut others = Users::default();
        others.set("root", user("admin", "y")).expect("an administrator");
        assert_ne!(users.mark("a", "1.0"), others.mark("a", "1.0"));
        assert_eq!(Users::parse("").map(|users| users.need_rights()), Ok(false));
        assert!(Users::parse("{}").is_err(), "what cannot be read lets nobody in");
    }
}
