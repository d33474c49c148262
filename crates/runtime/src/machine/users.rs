//! The users of the key-value store, with their permissions and tokens.
//!
//! Below feature level 2 they are replicated as the value of a key that clients cannot name. This
//! file has the format of that value. [`paxos_model::mvcc`] says what a permission allows.

use super::PermissionsRecord;
use super::serials::Serials;
use paxos_model::kv::Entry;
use paxos_model::mvcc::Permission;
use ring::hmac;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// The key of the users in the store. Clients cannot name it, since theirs are not empty.
pub const USERS_KEY: &str = "";
/// The most users of a cluster, and the most permissions of one.
const USERS_MAX: usize = 1000;
const PERMISSIONS_MAX: usize = 64;
/// The key of `first_tokens` that holds the serial numbers; no node has this number. Version 0.2.0
/// refuses a record with another field, and keeps this map when it changes the users.
const SERIALS: u64 = u64::MAX;
/// The longest name of a user, in bytes.
const NAME_MAX: usize = 64;
/// The size of the mark in the name of a session.
const MARK_BYTES: usize = 16;
/// The name of all nodes together, which no user can have.
pub const NODES: &str = "nodes/";
/// The first characters of each token, by which programs that look for secrets recognise it.
const TOKEN: &str = "pxs_";

/// A user as the log has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct User {
    /// The user's permissions, under the name that the stored format has.
    pub rights: Vec<Permission>,
    /// The hash of the user's token. Without one, the user needs a certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

/// All users of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Users {
    /// Each user by name.
    pub users: BTreeMap<String, User>,
    /// Random bytes, by which nodes recognise whose session is whose.
    secret: String,
    /// For each node, the last first token that it has brought: it counts once.
    #[serde(default)]
    pub first_tokens: BTreeMap<u64, String>,
    #[serde(skip)]
    serials: Serials,
}

impl Users {
    /// The users in the value that the log has, which is empty if there never were any.
    pub fn parse(value: &str) -> Result<Users, String> {
        if value.is_empty() {
            return Ok(Users::default());
        }
        let mut users: Users = serde_json::from_str(value).map_err(|error| error.to_string())?;
        if let Some(serials) = users.first_tokens.remove(&SERIALS) {
            users.serials = serde_json::from_str(&serials).map_err(|error| error.to_string())?;
        }
        Ok(users)
    }

    /// The text that the log holds.
    pub fn value(&self) -> String {
        let mut stored = self.clone();
        if self.serials != Serials::default() {
            let serials = serde_json::to_string(&self.serials).expect("serial numbers have a form in JSON");
            stored.first_tokens.insert(SERIALS, serials);
        }
        serde_json::to_string(&stored).expect("users have a form in JSON")
    }

    /// Whether permissions are enforced, which they are once there is a user.
    pub fn are_enforced(&self) -> bool {
        !self.users.is_empty()
    }

    /// The owner of the sessions and idempotency keys of the user `name`: the name with its serial
    /// number. No other user has had it, or will.
    pub fn owner(&self, name: &str) -> String {
        self.serials.owner(name)
    }

    /// The mark in the names of sessions that `owner` has opened. Nobody can guess that of another.
    pub fn mark(&self, owner: &str, session: &str) -> String {
        mark(&self.secret, owner, session)
    }

    /// The token that authenticates HTTP requests between nodes. Each node derives it from its
    /// applied state. It only permits reading node status.
    pub fn peer_token(&self) -> Option<String> {
        self.are_enforced().then(|| peer_token(&self.secret))
    }

    /// Adds or changes a user. An error says what is wrong.
    pub fn set(&mut self, name: &str, user: User) -> Result<(), String> {
        check_name(name)?;
        if self.secret.is_empty() {
            self.secret = random_text();
        }
        if user.rights.len() > PERMISSIONS_MAX {
            return Err(format!("a user has up to {PERMISSIONS_MAX} permissions"));
        }
        if self.users.insert(name.to_owned(), user).is_none() {
            self.serials.add(name);
        }
        if self.users.len() > USERS_MAX {
            return Err(format!("a cluster has up to {USERS_MAX} users"));
        }
        Ok(())
    }

    /// Removes a user. Returns whether there was one.
    pub fn remove(&mut self, name: &str) -> bool {
        let was_user = self.users.remove(name).is_some();
        if was_user {
            self.serials.remove(name, |name| self.users.contains_key(name));
        }
        was_user
    }

    /// Removes all users. First tokens stay known, so that none of them counts again.
    pub fn remove_all(&mut self) {
        self.serials.former = self.users.iter().map(|(name, user)| (self.owner(name), user.token.clone())).collect();
        for name in std::mem::take(&mut self.users).keys() {
            self.serials.remove(name, |_| false);
        }
    }

    /// Refuses users of whom no administrator can authenticate. One without a token can do so only
    /// if the node `takes_certificates`.
    pub fn check_has_admin(&self, takes_certificates: bool) -> Result<(), String> {
        let mut admins = self.users.values().filter(|user| user.rights.contains(&Permission::Admin)).peekable();
        let remedy = match admins.peek() {
            None => "`kv user remove-all` lets everybody do everything again",
            Some(_) => "No administrator would have a token, and this node takes no certificates (`tls.client_ca`)",
        };
        if admins.any(|user| takes_certificates || user.token.is_some()) {
            return Ok(());
        }
        Err(format!("then nobody could administer the cluster. {remedy}"))
    }

    /// Whether a token or a permission that counts `before` is missing here.
    pub fn revokes_access_of(&self, before: &Users) -> bool {
        before.users.iter().any(|(name, old)| {
            self.users.get(name).is_none_or(|new| {
                old.token.is_some() && old.token != new.token
                    || old.rights.iter().any(|right| !new.rights.contains(right))
            })
        })
    }
}

/// The record of permissions in the entry of [`USERS_KEY`].
pub fn record_of(entry: Entry) -> PermissionsRecord {
    // The version of an absent key follows the floor, which has no bearing on permissions.
    (if entry.val.is_empty() { 0 } else { entry.ver }, entry.val)
}

/// [`Users::mark`] in a cluster with this secret.
pub fn mark(secret: &str, owner: &str, session: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    let tag = hmac::sign(&key, format!("{session} {owner}").as_bytes());
    hex(&tag.as_ref()[..MARK_BYTES])
}

/// [`Users::peer_token`] in a cluster with this secret.
pub fn peer_token(secret: &str) -> String {
    format!("{TOKEN}node_{}", mark(secret, NODES, ""))
}

/// Whether `text` has the form of a mark.
pub fn is_mark(text: &str) -> bool {
    text.len() == 2 * MARK_BYTES && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Whether the log may have this value under the key of the users.
pub(crate) fn is_users_record(value: &str) -> bool {
    Users::parse(value).is_ok()
}

/// Checks the name of a user, which also stands in certificates and in logs.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_plain = (1..=NAME_MAX).contains(&name.len()) && !name.chars().any(|c| c.is_control() || c == '/');
    if is_plain { Ok(()) } else { Err(format!("a name has 1 to {NAME_MAX} bytes, without / and control characters")) }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// 32 random bytes, as text.
pub fn random_text() -> String {
    hex(&rand::random::<[u8; 32]>())
}

/// A new token.
pub fn new_token() -> String {
    TOKEN.to_owned() + &random_text()
}

/// What the log has of a token. Tokens are random, so nobody finds one that has a given hash.
pub fn hash(token: &str) -> String {
    hex(&Sha256::digest(token))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KEY_MAX;

    fn rights(of: &[&str]) -> Vec<Permission> {
        of.iter().map(|right| right.parse().expect("a permission")).collect()
    }

    #[test]
    fn a_permission_is_written_as_it_is_read() {
        for text in ["admin", "health", "read:", "write:a:b/"] {
            assert_eq!(String::from(text.parse::<Permission>().expect("a permission")), text);
        }
        for wrong in ["", "Admin", "read", "write a", "admin:x", &format!("read:{}", "k".repeat(KEY_MAX + 1))] {
            assert!(wrong.parse::<Permission>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn one_user_can_always_administer() {
        let mut users = Users::default();
        let user = |right: &str, token: &str| User { rights: rights(&[right]), token: Some(hash(token)) };
        users.set("a", user("read:", "x")).expect("a reader");
        assert!(users.check_has_admin(true).is_err());
        users.set("root", User { token: None, ..user("admin", "") }).expect("an administrator");
        assert!(users.check_has_admin(true).is_ok() && users.check_has_admin(false).is_err());
        users.set("root", user("admin", "y")).expect("an administrator");
        assert_eq!(users.check_has_admin(false), Ok(()));
        let before = users.clone();
        assert!(users.remove("a") && users.revokes_access_of(&before) && !before.revokes_access_of(&users));
        assert_ne!(users.owner("a"), before.owner("a"));
        let as_released: Users = serde_json::from_str(&users.value()).expect("the record has no new field");
        assert_eq!(Users::parse(&as_released.value()).as_ref(), Ok(&users));
        for name in ["", "a/b", "a\nb", &"n".repeat(NAME_MAX + 1)] {
            assert!(check_name(name).is_err(), "{name:?}");
        }
        assert_eq!(Users::parse(&users.value()).as_ref(), Ok(&users));
        assert_ne!(users.mark("a", "1.0"), users.mark("b", "1.0"));
        assert!(users.peer_token().is_some() && Users::default().peer_token().is_none());
        let mut others = Users::default();
        others.set("root", user("admin", "y")).expect("an administrator");
        assert_ne!(users.mark("a", "1.0"), others.mark("a", "1.0"));
        assert_eq!(Users::parse("").map(|users| users.are_enforced()), Ok(false));
        assert!(Users::parse("{}").is_err(), "what cannot be read lets nobody in");
    }
}
