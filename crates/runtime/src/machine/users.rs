//! The users of the key-value store, with their permissions and tokens.
//!
//! Below feature level 2, the users are replicated as the value of a key that clients cannot
//! access. This file defines the format of that value. [`paxos_model::mvcc`] defines what each
//! permission allows.

use super::PermissionsRecord;
use super::serials::UserSerials;
use paxos_model::kv::Entry;
use paxos_model::mvcc::Permission;
use ring::hmac;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// The key under which the users are stored. Clients cannot access it, because their keys must not
/// be empty.
pub const USERS_KEY: &str = "";
/// The maximum number of users in a cluster.
const USERS_MAX: usize = 1000;
/// The maximum number of permissions of one user.
const PERMISSIONS_MAX: usize = 64;
/// The reserved key in the map `first_tokens` under which the users' serial numbers are stored. All
/// other keys are node numbers, and no node has this number.
///
/// The serial numbers are kept in that map for compatibility with release 0.2.0, which would reject
/// a new field but preserves `first_tokens`.
const USER_SERIAL_NUMBERS_KEY: u64 = u64::MAX;
/// The longest name of a user, in bytes.
const USER_NAME_BYTES_MAX: usize = 64;
/// The size of the HMAC tag that proves who owns a session, in bytes. The tag is part of the
/// session's name. See [`Users::owner_tag`].
const OWNER_TAG_BYTES: usize = 16;
/// The pseudo user name from which the token for requests between nodes is derived. No real user
/// can have this name, because it contains a slash.
pub const PEER_TOKEN_OWNER_NAME: &str = "nodes/";
/// The prefix of every token, by which secret scanners can recognize it.
const TOKEN_PREFIX: &str = "pxs_";

/// A user, as stored in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct User {
    /// What the user may do: for example read or write under a key prefix, or administer the
    /// cluster.
    #[serde(rename = "rights")]
    pub permissions: Vec<Permission>,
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
    /// The random key with which session names are signed. See [`Users::owner_tag`].
    secret: String,
    /// Maps each node's number to an identifier of the last administrator token that was created on
    /// that node with `node token` and then submitted to the cluster. This record keeps such a
    /// token from taking effect twice.
    #[serde(default)]
    pub first_tokens: BTreeMap<u64, String>,
    #[serde(skip)]
    serials: UserSerials,
}

impl Users {
    /// Parses the value of [`USERS_KEY`], which is empty if there have never been any users.
    pub fn parse(value: &str) -> Result<Users, String> {
        if value.is_empty() {
            return Ok(Users::default());
        }
        let mut users: Users = serde_json::from_str(value).map_err(|error| error.to_string())?;
        if let Some(serials) = users.first_tokens.remove(&USER_SERIAL_NUMBERS_KEY) {
            users.serials = serde_json::from_str(&serials).map_err(|error| error.to_string())?;
        }
        Ok(users)
    }

    /// Serializes the users as the value of [`USERS_KEY`].
    pub fn value(&self) -> String {
        let mut stored = self.clone();
        if self.serials != UserSerials::default() {
            let serials = serde_json::to_string(&self.serials).expect("serial numbers should always serialize as JSON");
            stored.first_tokens.insert(USER_SERIAL_NUMBERS_KEY, serials);
        }
        serde_json::to_string(&stored).expect("users should always serialize as JSON")
    }

    /// Whether permissions are enforced. They are enforced as soon as at least one user exists.
    pub fn are_enforced(&self) -> bool {
        !self.users.is_empty()
    }

    /// Returns the string that identifies the user `name` as the owner of sessions and idempotency
    /// keys. It consists of the name and a serial number, so it differs from the string of any past
    /// or future user with the same name.
    pub fn owner(&self, name: &str) -> String {
        self.serials.session_owner_name(name)
    }

    /// Returns the tag in a session's name that proves that `owner` opened the session. The tag is
    /// an HMAC, so nobody can guess the tag of another owner.
    pub fn owner_tag(&self, owner: &str, session: &str) -> String {
        owner_tag(&self.secret, owner, session)
    }

    /// The token that authenticates HTTP requests between nodes. Each node derives it from its
    /// applied state. It only permits reading node status.
    pub fn peer_token(&self) -> Option<String> {
        self.are_enforced().then(|| peer_token(&self.secret))
    }

    /// Adds a user, or replaces the user with that name. Fails if the name is invalid or a limit is
    /// exceeded.
    pub fn add_or_replace_user(&mut self, name: &str, user: User) -> Result<(), String> {
        check_user_name(name)?;
        if self.secret.is_empty() {
            self.secret = random_hex();
        }
        if user.permissions.len() > PERMISSIONS_MAX {
            return Err(format!("a user can have at most {PERMISSIONS_MAX} permissions"));
        }
        if self.users.insert(name.to_owned(), user).is_none() {
            self.serials.record_user_added(name);
        }
        if self.users.len() > USERS_MAX {
            return Err(format!("a cluster can have at most {USERS_MAX} users"));
        }
        Ok(())
    }

    /// Removes a user. Returns whether there was one.
    pub fn remove(&mut self, name: &str) -> bool {
        let was_user = self.users.remove(name).is_some();
        if was_user {
            self.serials.record_user_removed(name, |name| self.users.contains_key(name));
        }
        was_user
    }

    /// Removes all users. `first_tokens` is kept, so that a token created with `node token` does
    /// not take effect a second time.
    pub fn remove_all(&mut self) {
        self.serials.former = self.users.iter().map(|(name, user)| (self.owner(name), user.token.clone())).collect();
        for name in std::mem::take(&mut self.users).keys() {
            self.serials.record_user_removed(name, |_| false);
        }
    }

    /// Fails unless some administrator can authenticate. An administrator without a token can do so
    /// only if the node accepts client certificates (`takes_certificates`).
    pub fn check_has_admin(&self, takes_certificates: bool) -> Result<(), String> {
        let mut admins = self.users.values().filter(|user| user.permissions.contains(&Permission::Admin)).peekable();
        let remedy = match admins.peek() {
            None => {
                "To turn off access control instead, run `kv user remove-all`, which lets everybody do everything again"
            }
            Some(_) => {
                "No administrator would have a token, and this node accepts no client certificates (`tls.client_ca`)"
            }
        };
        if admins.any(|user| takes_certificates || user.token.is_some()) {
            return Ok(());
        }
        Err(format!("after this change, nobody could administer the cluster. {remedy}"))
    }

    /// Whether any token or permission that was valid in `before` is missing from `self`.
    pub fn revokes_any_earlier_access(&self, before: &Users) -> bool {
        before.users.iter().any(|(name, old)| {
            self.users.get(name).is_none_or(|new| {
                old.token.is_some() && old.token != new.token
                    || old.permissions.iter().any(|permission| !new.permissions.contains(permission))
            })
        })
    }
}

/// Returns the version and the serialized users from the store's `entry` for [`USERS_KEY`].
pub fn permissions_record_from_entry(entry: Entry) -> PermissionsRecord {
    // If the key is absent, report version 0. The store's own version for an absent key rises
    // whenever it forgets deleted keys, which would look like a change of the permissions.
    (if entry.val.is_empty() { 0 } else { entry.ver }, entry.val)
}

/// Returns the HMAC tag that proves that `owner` opened `session`, signed with the cluster's
/// `secret`.
pub fn owner_tag(secret: &str, owner: &str, session: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    let tag = hmac::sign(&key, format!("{session} {owner}").as_bytes());
    encode_hex(&tag.as_ref()[..OWNER_TAG_BYTES])
}

/// Returns the token that authenticates HTTP requests between nodes, derived from the cluster's
/// `secret`.
pub fn peer_token(secret: &str) -> String {
    format!("{TOKEN_PREFIX}node_{}", owner_tag(secret, PEER_TOKEN_OWNER_NAME, ""))
}

/// Whether `text` has the format of a session tag. See [`Users::owner_tag`].
pub fn has_owner_tag_format(text: &str) -> bool {
    text.len() == 2 * OWNER_TAG_BYTES && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Whether `value` is a valid value of [`USERS_KEY`].
pub(crate) fn is_users_record(value: &str) -> bool {
    Users::parse(value).is_ok()
}

/// Validates a user name. User names also appear in certificates and in log messages.
pub fn check_user_name(name: &str) -> Result<(), String> {
    let is_plain = (1..=USER_NAME_BYTES_MAX).contains(&name.len()) && !name.chars().any(|c| c.is_control() || c == '/');
    if is_plain {
        Ok(())
    } else {
        Err(format!("a user name must have 1 to {USER_NAME_BYTES_MAX} bytes, and contain no / or control characters"))
    }
}

fn encode_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns 32 random bytes in hexadecimal.
pub fn random_hex() -> String {
    encode_hex(&rand::random::<[u8; 32]>())
}

/// Generates a new token.
pub fn new_token() -> String {
    TOKEN_PREFIX.to_owned() + &random_hex()
}

/// Returns the hash under which `token` is stored. Tokens are random, so a token cannot be found
/// from its hash.
pub fn hash(token: &str) -> String {
    encode_hex(&Sha256::digest(token))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KEY_MAX;

    fn parse_permissions(texts: &[&str]) -> Vec<Permission> {
        texts.iter().map(|permission| permission.parse().expect("a permission")).collect()
    }

    #[test]
    fn a_permission_round_trips_through_its_text() {
        for text in ["admin", "health", "read:", "write:a:b/"] {
            assert_eq!(String::from(text.parse::<Permission>().expect("a permission")), text);
        }
        for wrong in ["", "Admin", "read", "write a", "admin:x", &format!("read:{}", "k".repeat(KEY_MAX + 1))] {
            assert!(wrong.parse::<Permission>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn an_administrator_must_remain_and_the_users_round_trip_through_their_record() {
        let mut users = Users::default();
        let user = |permission: &str, token: &str| User {
            permissions: parse_permissions(&[permission]),
            token: Some(hash(token)),
        };
        users.add_or_replace_user("a", user("read:", "x")).expect("a user with read permission can be added");
        assert!(users.check_has_admin(true).is_err());
        users
            .add_or_replace_user("root", User { token: None, ..user("admin", "") })
            .expect("an administrator can be added");
        assert!(users.check_has_admin(true).is_ok() && users.check_has_admin(false).is_err());
        users.add_or_replace_user("root", user("admin", "y")).expect("an administrator can be added");
        assert_eq!(users.check_has_admin(false), Ok(()));
        let before = users.clone();
        assert!(
            users.remove("a")
                && users.revokes_any_earlier_access(&before)
                && !before.revokes_any_earlier_access(&users)
        );
        assert_ne!(users.owner("a"), before.owner("a"));
        let as_released: Users = serde_json::from_str(&users.value()).expect("the record has no new field");
        assert_eq!(Users::parse(&as_released.value()).as_ref(), Ok(&users));
        for name in ["", "a/b", "a\nb", &"n".repeat(USER_NAME_BYTES_MAX + 1)] {
            assert!(check_user_name(name).is_err(), "{name:?}");
        }
        assert_eq!(Users::parse(&users.value()).as_ref(), Ok(&users));
        assert_ne!(users.owner_tag("a", "1.0"), users.owner_tag("b", "1.0"));
        assert!(users.peer_token().is_some() && Users::default().peer_token().is_none());
        let mut others = Users::default();
        others.add_or_replace_user("root", user("admin", "y")).expect("an administrator can be added");
        assert_ne!(users.owner_tag("a", "1.0"), others.owner_tag("a", "1.0"));
        assert_eq!(Users::parse("").map(|users| users.are_enforced()), Ok(false));
        assert!(Users::parse("{}").is_err(), "an unreadable record must not grant access");
    }
}
