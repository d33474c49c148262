//! The user table and the changes that can be made to it.
//!
//! Users can be set up before their permissions are enforced. Each user has a serial number that is
//! never reused. The user's idempotency keys and sessions are tied to that number.

use super::Bytes;
use super::error::Error;
use super::limits::{PERMISSIONS_MAX, USERS_BYTES_MAX, USERS_MAX};
use super::permission::{Caller, Permission, Required};
use super::roles::{Roles, UserRolesAndPassword};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum length of a user name, a token hash or the cluster's secret, in bytes.
const NAME_OR_SECRET_BYTES_MAX: usize = 64;
/// The maximum number of tokens per user. A user has two during a rotation.
const TOKENS_PER_USER_MAX: usize = 2;
/// The maximum number of nodes for which the store remembers the last administrator token created
/// there with `node token`: see [`FirstToken`].
const REMEMBERED_ADMIN_TOKENS_MAX: usize = 1024;

/// A user's name, permissions and tokens, as given by an administrator or a backup.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Account {
    /// The user's name. The user's certificates must carry the same name.
    pub name: Arc<str>,
    /// What the user may do.
    pub permissions: Vec<Permission>,
    /// The hashes of the user's tokens, the newest last. A user without tokens needs a certificate.
    pub tokens: Vec<Arc<str>>,
}

/// An entry of the user table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct User {
    /// The name, the permissions and the tokens.
    pub account: Account,
    /// A number that identifies this user, and is never reused.
    pub serial: u64,
    /// A tag that is included in the names of this user's sessions, to show who owns them. No other
    /// user ever gets the same tag.
    pub owner: Arc<str>,
}

impl std::ops::Deref for User {
    type Target = Account;

    fn deref(&self) -> &Account {
        &self.account
    }
}

/// All users of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Users {
    pub(super) version: u64,
    pub(super) enforced: bool,
    pub(super) secret: Arc<str>,
    pub(super) last_serial: u64,
    /// The users, ordered by name.
    pub(super) users: Vec<User>,
    /// The users that [`UserChange::RemoveAll`] removed, kept until a user is added so that their
    /// retried writes are recognised.
    pub(super) former: Vec<User>,
    /// The last administrator token created with `node token` at each node, as pairs of the node's
    /// number and the token's identifier ([`FirstToken::number`]). This list keeps a token from
    /// being applied twice.
    pub(super) first_tokens: Vec<(u64, Arc<str>)>,
    /// The roles and passwords of etcd's API. A snapshot stores them in a separate record, because
    /// adding a field would change the encoding of this struct, which older releases must be able
    /// to read.
    #[serde(skip)]
    pub(super) roles: Arc<Roles>,
}

/// A change that an administrator makes to the user table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum UserChange {
    /// Adds or changes a user.
    Set {
        /// The name of the user to add or change.
        name: Arc<str>,
        /// The new permissions. `None` keeps those of an existing user.
        permissions: Option<Vec<Permission>>,
        /// The change to the user's tokens.
        token: TokenChange,
    },
    /// Removes a user.
    Remove(Arc<str>),
    /// Removes all users. Then everybody may do everything.
    RemoveAll,
    /// Turns the enforcement of permissions on or off. The users are kept.
    Enforce(bool),
}

/// A change to a user's tokens. Each string is the hash of a new token.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TokenChange {
    /// If the user exists, keeps the user's tokens. Otherwise gives the new user this token.
    KeepOr(Arc<str>),
    /// Replaces all tokens with this one.
    Replace(Arc<str>),
    /// Begins a token rotation: adds this token, and keeps the user's oldest token valid, because
    /// clients still use it.
    Add(Arc<str>),
    /// Ends a rotation: keeps only the newest token.
    DropOld,
    /// Removes all tokens.
    None,
}

/// An administrator's token that was created locally at a node with `node token`, by somebody who
/// can write to its data directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FirstToken {
    /// The number of the node at which the token was created.
    pub node: u64,
    /// Distinguishes this token from the node's earlier ones, so that it is applied only once.
    pub number: Arc<str>,
    /// The name of the user who gets the token. That user becomes an administrator, and loses all
    /// other tokens.
    pub name: Arc<str>,
    /// The hash of the token.
    pub hash: Arc<str>,
    /// Random text, which becomes the cluster's secret ([`Users::secret`]) if the cluster has none
    /// yet.
    pub secret: Arc<str>,
    /// Whether to turn on the enforcement of permissions. If false, the setting is unchanged.
    pub enforce: bool,
}

impl Account {
    pub(super) fn encoded_size(&self) -> usize {
        let permissions = self.permissions.iter().map(|permission| permission.to_string().len() + 2);
        self.name.len() + 8 + permissions.chain(self.tokens.iter().map(|hash| hash.len() + 2)).sum::<usize>()
    }

    fn has_valid_name(&self) -> bool {
        (1..=NAME_OR_SECRET_BYTES_MAX).contains(&self.name.len())
            && !self.name.chars().any(|c| c.is_control() || c == '/')
    }

    fn is_within_limits(&self) -> bool {
        self.permissions.len() <= PERMISSIONS_MAX
            && self.tokens.len() <= TOKENS_PER_USER_MAX
            && self.tokens.iter().all(|hash| hash.len() <= NAME_OR_SECRET_BYTES_MAX)
    }
}

/// Finds the user with the token or certificate of `caller`.
fn find_user<'a>(users: &'a [User], caller: &Caller) -> Option<&'a User> {
    match caller {
        Caller::Token(hash) => users.iter().find(|user| user.tokens.contains(hash)),
        Caller::Certificate(name) => users.iter().find(|user| user.name == *name),
        Caller::Anonymous | Caller::Node | Caller::Login(..) | Caller::InitialMember => None,
    }
}

impl Users {
    /// Returns the version of the table, which rises with each change.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Whether permissions are enforced.
    pub fn are_enforced(&self) -> bool {
        self.enforced
    }

    /// Returns the cluster's random secret. Nodes use it to verify the tokens with which other
    /// nodes authenticate, and to check which user a session belongs to.
    pub fn secret(&self) -> &str {
        &self.secret
    }

    /// Returns all users, ordered by name.
    pub fn all(&self) -> &[User] {
        &self.users
    }

    /// Returns the user that the credentials of `caller` identify, if any.
    pub fn user_of(&self, caller: &Caller) -> Option<&User> {
        let Caller::Login(name, serial) = caller else { return find_user(&self.users, caller) };
        self.roles
            .holder(name)
            .filter(|holder| holder.serial == *serial && holder.password.is_some())
            .and(self.find_user_by_name(name))
    }

    /// Returns the roles, and the users who have roles or passwords.
    pub fn roles(&self) -> &Arc<Roles> {
        &self.roles
    }

    pub(super) fn with_roles(self, roles: Arc<Roles>) -> Users {
        Users { roles, ..self }
    }

    pub(super) fn roles_and_password_of_caller(&self, caller: &Caller) -> Option<&UserRolesAndPassword> {
        self.user_of(caller).and_then(|user| self.roles.holder(&user.name))
    }

    /// Whether the permissions or the roles of `user` meet the requirement.
    pub fn allow(&self, user: &Account, required: &Required) -> bool {
        required.is_granted_by(&user.permissions) || self.roles.allow(&user.name, required)
    }

    /// Returns the user who had the credentials of `caller` before [`UserChange::RemoveAll`]
    /// removed all users, if any.
    pub fn former_user_of(&self, caller: &Caller) -> Option<&User> {
        find_user(&self.former, caller)
    }

    pub(super) fn find_user_by_name(&self, name: &str) -> Option<&User> {
        self.users.binary_search_by(|user| (*user.name).cmp(name)).ok().map(|at| &self.users[at])
    }

    /// Returns an upper bound on the encoded size, in bytes.
    pub(super) fn encoded_size(&self) -> usize {
        let users = self.users.iter().chain(&self.former).map(|user| user.encoded_size() + user.owner.len() + 16);
        let first_tokens = self.first_tokens.iter().map(|(_, number)| number.len() + 16);
        self.secret.len() + 48 + users.chain(first_tokens).sum::<usize>()
    }

    /// Returns the next version of the table, with `change` applied. Fails if the result exceeds a
    /// limit.
    pub(super) fn next_version_with_change(
        &self,
        change: impl FnOnce(&mut Users) -> Result<(), Error>,
    ) -> Result<Users, Error> {
        let mut next = Users { version: self.version.saturating_add(1), ..self.clone() };
        change(&mut next)?;
        let bytes = next.users.iter().map(|user| user.encoded_size()).sum::<usize>() + next.roles.encoded_size();
        // Users of etcd's API do not count towards `USERS_MAX`. Only the size limit applies to
        // them.
        if next.users.len() > USERS_MAX + next.roles.holders.len()
            || bytes > USERS_BYTES_MAX
            || next.secret.len() > NAME_OR_SECRET_BYTES_MAX
        {
            return Err(Error::InvalidUser);
        }
        Ok(next)
    }

    fn insert_if_name_valid(&mut self, account: Account) -> Result<(), Error> {
        if account.has_valid_name() { self.insert(account) } else { Err(Error::InvalidUser) }
    }

    pub(super) fn allocate_serial_number(&mut self) -> u64 {
        self.last_serial = self.last_serial.saturating_add(1);
        self.last_serial
    }

    pub(super) fn remove(&mut self, name: &str) -> Result<(), Error> {
        self.find_user_by_name(name).ok_or(Error::NoSuchUser)?;
        self.users.retain(|user| *user.name != *name);
        Arc::make_mut(&mut self.roles).holders.retain(|holder| *holder.name != *name);
        Ok(())
    }

    /// Adds or changes a user. The caller must have validated the name.
    pub(super) fn insert(&mut self, account: Account) -> Result<(), Error> {
        if !account.is_within_limits() {
            return Err(Error::InvalidUser);
        }
        self.former.clear();
        match self.users.binary_search_by(|user| user.name.cmp(&account.name)) {
            Ok(index) => self.users[index].account = account,
            Err(index) => {
                let serial = self.allocate_serial_number();
                let owner = format!("{}/{serial}", account.name).into();
                self.users.insert(index, User { account, serial, owner });
            }
        }
        Ok(())
    }

    /// Fails unless at least one administrator can authenticate.
    pub(super) fn check_an_admin_can_log_in(&self, takes_certificates: bool) -> Result<(), Error> {
        let has_password = |user: &User| self.roles.holder(&user.name).is_some_and(|holder| holder.password.is_some());
        let can_authenticate = |user: &User| takes_certificates || !user.tokens.is_empty() || has_password(user);
        let has_administrator =
            self.users.iter().any(|user| self.allow(user, &Required::Admin) && can_authenticate(user));
        if has_administrator { Ok(()) } else { Err(Error::NoAdministrator) }
    }

    pub(super) fn apply_change(&mut self, change: &UserChange, takes_certificates: bool) -> Result<(), Error> {
        match change {
            UserChange::Set { name, permissions, token } => {
                let before = self.find_user_by_name(name);
                let kept = before.map(|user| user.permissions.clone());
                let permissions = permissions.clone().or(kept).ok_or(Error::NoSuchUser)?;
                let old = before.map_or(&[][..], |user| &user.tokens);
                let tokens = match token {
                    TokenChange::KeepOr(_) if before.is_some() => old.to_vec(),
                    TokenChange::KeepOr(new) | TokenChange::Replace(new) => vec![new.clone()],
                    TokenChange::Add(new) => old.first().into_iter().chain([new]).cloned().collect(),
                    TokenChange::DropOld => old.last().into_iter().cloned().collect(),
                    TokenChange::None => Vec::new(),
                };
                self.insert_if_name_valid(Account { name: name.clone(), permissions, tokens })?;
            }
            UserChange::Remove(name) => self.remove(name)?,
            UserChange::RemoveAll => {
                self.former = std::mem::take(&mut self.users);
                self.enforced = false;
                self.roles = Arc::default();
                return Ok(());
            }
            UserChange::Enforce(enforced) => self.enforced = *enforced,
        }
        self.check_an_admin_can_log_in(takes_certificates)
    }

    /// Whether `token`, an administrator token created with `node token`, has already been added to
    /// the user table.
    pub(super) fn has_applied_bootstrap_token(&self, token: &FirstToken) -> bool {
        self.first_tokens.iter().any(|(node, number)| *node == token.node && *number == token.number)
    }

    pub(super) fn add_bootstrap_token(&mut self, token: &FirstToken) -> Result<(), Error> {
        if token.number.len() > NAME_OR_SECRET_BYTES_MAX {
            return Err(Error::InvalidUser);
        }
        self.first_tokens.retain(|(node, _)| *node != token.node);
        self.first_tokens.drain(..(self.first_tokens.len() + 1).saturating_sub(REMEMBERED_ADMIN_TOKENS_MAX));
        self.first_tokens.push((token.node, token.number.clone()));
        let mut permissions =
            self.find_user_by_name(&token.name).map_or_else(Vec::new, |user| user.permissions.clone());
        if !permissions.contains(&Permission::Admin) {
            permissions.push(Permission::Admin);
        }
        self.set_secret_if_empty(&token.secret);
        self.enforced |= token.enforce;
        self.insert_if_name_valid(Account { name: token.name.clone(), permissions, tokens: vec![token.hash.clone()] })
    }

    /// Restores users from a backup: adds each of `accounts`, unless a user with that name exists.
    pub(super) fn restore(&mut self, accounts: &[Account], enforced: bool, secret: &Arc<str>) -> Result<(), Error> {
        for account in accounts {
            if self.find_user_by_name(&account.name).is_none() {
                self.insert_if_name_valid(account.clone())?;
            }
        }
        self.set_secret_if_empty(secret);
        self.enforced |= enforced;
        // etcd allows users to be set up before any of them is an administrator.
        let needs_no_administrator = !self.enforced && (self.users.is_empty() || *self.roles != Roles::default());
        if needs_no_administrator { Ok(()) } else { self.check_an_admin_can_log_in(true) }
    }

    pub(super) fn set_secret_if_empty(&mut self, secret: &Arc<str>) {
        if self.secret.is_empty() {
            self.secret = secret.clone();
        }
    }

    /// Serializes the table as one line of JSON, for [`Users::parse`]. If there are roles, a second
    /// line holds the roles and a list of the password hashes. The list is needed because a
    /// `PasswordHash` serializes only its checksum to JSON.
    pub(super) fn to_json(&self) -> Arc<str> {
        let users = serde_json::to_string(self).expect("serializing the users as JSON should not fail");
        if *self.roles == Roles::default() {
            return users.into();
        }
        let hashes = Vec::from_iter(self.roles.holders.iter().flat_map(|it| &it.password).map(|it| it.expose_secret()));
        format!(
            "{users}\n{}",
            serde_json::to_string(&(&self.roles, hashes)).expect("serializing the roles as JSON should not fail")
        )
        .into()
    }

    /// Parses a serialized user table that has two lines of JSON: the users, and then the roles
    /// with the password hashes.
    fn parse_with_roles(record: &str) -> Option<Users> {
        let (users, roles) = record.split_once('\n')?;
        let (mut roles, hashes): (Roles, Vec<Bytes>) = serde_json::from_str(roles).ok()?;
        roles
            .holders
            .iter_mut()
            .flat_map(|it| &mut it.password)
            .zip(hashes)
            .for_each(|(it, hash)| it.set_hash_bytes(hash));
        Some(Users { roles: roles.into(), ..serde_json::from_str(users).ok()? })
    }

    /// Parses the result of [`Mvcc::permissions`](super::Mvcc::permissions), at any feature level.
    /// Unreadable input yields a table that denies all access.
    pub fn parse(version: u64, record: &str) -> Users {
        if record.is_empty() {
            return Users { version, ..Users::default() };
        }
        let users = serde_json::from_str(record).ok().or_else(|| Users::parse_unmigrated(version, record));
        let users = users.or_else(|| Users::parse_with_roles(record));
        users.unwrap_or(Users { version, enforced: true, ..Users::default() })
    }
}
