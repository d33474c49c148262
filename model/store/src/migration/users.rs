//! While the store has no revisions, its users are the value of the empty key.

use crate::users::{Account, User};
use crate::{Mvcc, Permission, Users};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;

impl Mvcc {
    /// Returns the users as JSON, or `None` if they have their own table.
    pub(crate) fn unmigrated_users(&self) -> Option<Arc<str>> {
        self.unmigrated().map(|base| base.get(&Arc::default()).val)
    }

    /// Moves the users out of the empty key, and changes no other key.
    pub(super) fn move_users_to_their_table(&mut self) {
        let (version, record) = self.permissions();
        self.set_users(Users::parse(version.saturating_add(1), &record));
        self.keyspace.base.remove("");
    }
}

impl Users {
    /// Parses the value of the empty key.
    pub(crate) fn parse_unmigrated(version: u64, record: &str) -> Option<Users> {
        serde_json::from_str(record).ok().map(|users: LegacyUsers| users.into_users(version))
    }
}

/// The format of the user table while the cluster's feature level (protocol version) is below 2.
/// The table is then stored in the key-value store, as the value of the empty key.
#[derive(Deserialize)]
struct LegacyUsers {
    users: BTreeMap<Arc<str>, LegacyUser>,
    secret: Arc<str>,
    #[serde(default)]
    first_tokens: BTreeMap<u64, Arc<str>>,
}

#[derive(Deserialize)]
struct LegacyUser {
    #[serde(rename = "rights")]
    permissions: Vec<Permission>,
    #[serde(default)]
    token: Option<Arc<str>>,
}

/// The serial numbers of the users below feature level 2. They are stored as JSON in
/// [`LegacyUsers::first_tokens`], in an entry whose key is `u64::MAX` instead of a real node
/// number.
#[derive(Default, Deserialize)]
#[serde(default)]
struct LegacyUserSerialNumbers {
    last: u64,
    by_name: BTreeMap<Arc<str>, u64>,
    former: Vec<(Arc<str>, Option<Arc<str>>)>,
}

impl LegacyUsers {
    fn into_users(mut self, version: u64) -> Users {
        let serials = self.first_tokens.remove(&u64::MAX).and_then(|text| serde_json::from_str(&text).ok());
        let LegacyUserSerialNumbers { last: mut last_serial, by_name, former } = serials.unwrap_or_default();
        let mut user = |name: Arc<str>, permissions, token: Option<Arc<str>>, owner| {
            last_serial = last_serial.saturating_add(1);
            User { account: Account { name, permissions, tokens: Vec::from_iter(token) }, serial: last_serial, owner }
        };
        let users = self.users.into_iter().map(|(name, LegacyUser { permissions, token })| {
            let owner = by_name.get(&name).map_or_else(|| name.clone(), |serial| format!("{name}/{serial}").into());
            user(name, permissions, token, owner)
        });
        let users: Vec<User> = users.collect();
        let former = former.into_iter().map(|(owner, token)| {
            user(owner.split('/').next().unwrap_or_default().into(), Vec::new(), token, owner.clone())
        });
        let former = former.collect();
        let first_tokens = self.first_tokens.into_iter().collect();
        let enforced = !users.is_empty();
        let secret = self.secret;
        let roles = Arc::default();
        Users { version, enforced, secret, last_serial, users, former, first_tokens, roles }
    }
}
