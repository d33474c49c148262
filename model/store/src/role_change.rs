//! Applies changes of users, passwords and roles from etcd's API, and authorizes reads of them.

use super::error::Error;
use super::limits::KEY_BYTES_MAX;
use super::password::PasswordHash;
use super::permission::{Caller, Required};
use super::record::KeyRange;
use super::roles::{Grant, ROOT_NAME, Role, Roles, UserRolesAndPassword};
use super::users::{Account, Users};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// The maximum length of a role name or a user name in etcd's API, in bytes.
const ROLE_NAME_BYTES_MAX: usize = 512;

/// A change requested through etcd's `Auth` service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RoleChange {
    /// Adds a user. A user who is added without a password can never get one.
    AddUser(Arc<str>, Option<PasswordHash>),
    /// Removes a user.
    RemoveUser(Arc<str>),
    /// Replaces the password of a user, which invalidates the user's login tokens.
    SetPassword(Arc<str>, Option<PasswordHash>),
    /// Grants a role (the second field) to a user (the first).
    GiveRole(Arc<str>, Arc<str>),
    /// Revokes a role (the second field) from a user (the first).
    TakeRole(Arc<str>, Arc<str>),
    /// Adds a role.
    AddRole(Arc<str>),
    /// Removes a role, and revokes it from all users.
    RemoveRole(Arc<str>),
    /// Grants a permission to a role, replacing any permission for exactly the same key range.
    Grant(Arc<str>, Grant),
    /// Revokes a role's permission for exactly this key range.
    Revoke(Arc<str>, KeyRange),
    /// Turns the enforcement of permissions on or off. Turning it off invalidates all login tokens.
    Enforce(bool),
}

/// Why a [`RoleChange`] is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[allow(missing_docs, reason = "their texts say it")]
pub enum RoleError {
    EmptyUser,
    EmptyRole,
    UserExists,
    RoleExists,
    NoSuchRole,
    RoleNotGranted,
    PermissionNotGranted,
    NoRootUser,
    NoRootRole,
    /// The key range is empty, or the change would remove the user or role `root` while permissions
    /// are enforced.
    Invalid,
}

/// These are etcd's error texts, which its clients match on.
impl fmt::Display for RoleError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RoleError::EmptyUser => "user name is empty",
            RoleError::EmptyRole => "role name is empty",
            RoleError::UserExists => "user name already exists",
            RoleError::RoleExists => "role name already exists",
            RoleError::NoSuchRole => "role name not found",
            RoleError::RoleNotGranted => "role is not granted to the user",
            RoleError::PermissionNotGranted => "permission is not granted to the role",
            RoleError::NoRootUser => "root user does not exist",
            RoleError::NoRootRole => "root user does not have root role",
            RoleError::Invalid => "invalid auth management",
        })
    }
}

fn fail_with_role_error_if(condition: bool, error: RoleError) -> Result<(), Error> {
    if condition { Err(Error::Roles(error)) } else { Ok(()) }
}

fn check_user_or_role_name(name: &str, empty: RoleError) -> Result<(), Error> {
    fail_with_role_error_if(name.is_empty(), empty)?;
    if name.len() > ROLE_NAME_BYTES_MAX || name.contains(char::is_control) { Err(Error::InvalidUser) } else { Ok(()) }
}

impl RoleChange {
    /// Returns an upper bound on the encoded size, in bytes.
    pub(super) fn encoded_size(&self) -> usize {
        match self {
            RoleChange::AddUser(name, hash) | RoleChange::SetPassword(name, hash) => {
                name.len() + PasswordHash::encoded_size(hash.as_ref())
            }
            RoleChange::GiveRole(user, role) | RoleChange::TakeRole(user, role) => user.len() + role.len(),
            RoleChange::RemoveUser(name) | RoleChange::AddRole(name) | RoleChange::RemoveRole(name) => name.len(),
            RoleChange::Grant(name, Grant { keys, .. }) | RoleChange::Revoke(name, keys) => {
                name.len() + keys.encoded_size()
            }
            RoleChange::Enforce(_) => 0,
        }
    }
}

impl Users {
    fn role_mut(&mut self, name: &str) -> Result<&mut Role, Error> {
        let at = self.roles.roles.binary_search_by(|role| (*role.name).cmp(name));
        Ok(&mut Arc::make_mut(&mut self.roles).roles[at.map_err(|_| Error::Roles(RoleError::NoSuchRole))?])
    }

    /// Returns the entry that holds the roles and the password of the user `name`, and creates the
    /// entry if the user has none. Fails if there is no such user.
    fn get_or_create_user_role_entry(&mut self, name: &Arc<str>) -> Result<&mut UserRolesAndPassword, Error> {
        self.find_user_by_name(name).ok_or(Error::NoSuchUser)?;
        let holders = &mut Arc::make_mut(&mut self.roles).holders;
        let at = holders.binary_search_by(|holder| holder.name.cmp(name)).unwrap_or_else(|at| {
            holders.insert(at, UserRolesAndPassword { name: name.clone(), ..UserRolesAndPassword::default() });
            at
        });
        Ok(&mut holders[at])
    }

    fn set_password(&mut self, name: &Arc<str>, password: Option<&PasswordHash>) -> Result<(), Error> {
        let serial = self.allocate_serial_number();
        let holder = self.get_or_create_user_role_entry(name)?;
        holder.password = password.filter(|_| !holder.has_no_password).cloned();
        holder.serial = serial;
        Ok(())
    }

    fn add_user_with_role_entry(&mut self, account: Account, has_no_password: bool) -> Result<(), Error> {
        let name = account.name.clone();
        check_user_or_role_name(&name, RoleError::EmptyUser)?;
        fail_with_role_error_if(self.find_user_by_name(&name).is_some(), RoleError::UserExists)?;
        self.insert(account)?;
        self.get_or_create_user_role_entry(&name).map(|holder| holder.has_no_password = has_no_password)
    }

    pub(super) fn apply_role_change(&mut self, change: &RoleChange) -> Result<(), Error> {
        let is_protected_root = |name: &str| self.are_enforced() && name == ROOT_NAME;
        match change {
            RoleChange::AddUser(name, password) => {
                let account = Account { name: name.clone(), permissions: Vec::new(), tokens: Vec::new() };
                self.add_user_with_role_entry(account, password.is_none())?;
                self.set_password(name, password.as_ref())?;
            }
            RoleChange::RemoveUser(name) => {
                fail_with_role_error_if(is_protected_root(name), RoleError::Invalid)?;
                self.remove(name)?;
            }
            RoleChange::SetPassword(name, password) => self.set_password(name, password.as_ref())?,
            RoleChange::GiveRole(user, role) => {
                let exists = **role == *ROOT_NAME || self.roles.role(role).is_some();
                let roles = &mut self.get_or_create_user_role_entry(user)?.roles;
                fail_with_role_error_if(!exists, RoleError::NoSuchRole)?;
                if let Err(at) = roles.binary_search(role) {
                    roles.insert(at, role.clone());
                }
            }
            RoleChange::TakeRole(user, role) => {
                fail_with_role_error_if(is_protected_root(user) && user == role, RoleError::Invalid)?;
                let holder = self.get_or_create_user_role_entry(user)?;
                fail_with_role_error_if(!holder.has_role(role), RoleError::RoleNotGranted)?;
                holder.roles.retain(|own| own != role);
            }
            RoleChange::AddRole(name) => {
                check_user_or_role_name(name, RoleError::EmptyRole)?;
                let roles = &mut Arc::make_mut(&mut self.roles).roles;
                let at = roles.binary_search_by(|role| role.name.cmp(name)).err();
                let at = at.ok_or(Error::Roles(RoleError::RoleExists))?;
                roles.insert(at, Role { name: name.clone(), grants: Vec::new() });
            }
            RoleChange::RemoveRole(name) => {
                fail_with_role_error_if(is_protected_root(name), RoleError::Invalid)?;
                self.role_mut(name)?;
                let Roles { roles, holders } = Arc::make_mut(&mut self.roles);
                roles.retain(|role| role.name != *name);
                holders.iter_mut().for_each(|holder| holder.roles.retain(|own| own != name));
            }
            RoleChange::Grant(name, grant) => {
                let key = &grant.keys.key;
                fail_with_role_error_if(
                    key.is_empty() || key.len() > KEY_BYTES_MAX || !grant.keys.contains(key),
                    RoleError::Invalid,
                )?;
                let grants = &mut self.role_mut(name)?.grants;
                match grants.binary_search_by(|own| own.keys.cmp(&grant.keys)) {
                    Ok(at) => grants[at].access = grant.access,
                    Err(at) => grants.insert(at, grant.clone()),
                }
            }
            RoleChange::Revoke(name, keys) => {
                let grants = &mut self.role_mut(name)?.grants;
                fail_with_role_error_if(grants.iter().all(|own| own.keys != *keys), RoleError::PermissionNotGranted)?;
                grants.retain(|own| own.keys != *keys);
            }
            RoleChange::Enforce(enforced) => {
                if *enforced && !self.are_enforced() {
                    fail_with_role_error_if(self.find_user_by_name(ROOT_NAME).is_none(), RoleError::NoRootUser)?;
                    fail_with_role_error_if(
                        !self.roles.holder(ROOT_NAME).is_some_and(|root| root.has_role(ROOT_NAME)),
                        RoleError::NoRootRole,
                    )?;
                }
                // Turning enforcement off gives each password a new serial number, which
                // invalidates all login tokens.
                for at in (0..self.roles.holders.len()).filter(|_| !enforced) {
                    Arc::make_mut(&mut self.roles).holders[at].serial = self.allocate_serial_number();
                }
                self.enforced = *enforced;
            }
        }
        Ok(())
    }

    /// Restores roles and users, without changing those whose names already exist. Adds the roles
    /// in `restored`. Then adds those `accounts` that have a [`UserRolesAndPassword`] entry in
    /// `restored`, with the roles and the password of that entry.
    pub(super) fn restore_roles(&mut self, accounts: &[Account], restored: &Roles) -> Result<(), Error> {
        for Role { name, grants } in &restored.roles {
            if self.roles.role(name).is_none() {
                self.apply_role_change(&RoleChange::AddRole(name.clone()))?;
                grants
                    .iter()
                    .try_for_each(|grant| self.apply_role_change(&RoleChange::Grant(name.clone(), grant.clone())))?;
            }
        }
        for account in accounts {
            let Some(holder) =
                restored.holder(&account.name).filter(|holder| self.find_user_by_name(&holder.name).is_none())
            else {
                continue;
            };
            self.add_user_with_role_entry(account.clone(), holder.has_no_password)?;
            self.set_password(&holder.name, holder.password.as_ref())?;
            for role in &holder.roles {
                self.apply_role_change(&RoleChange::GiveRole(holder.name.clone(), role.clone()))?;
            }
        }
        Ok(())
    }

    /// Returns the roles of the user `name`. The caller must be that user or an administrator.
    pub fn roles_of(&self, caller: &Caller, name: &str) -> Result<&[Arc<str>], Error> {
        if self.user_of(caller).is_none_or(|user| *user.name != *name) {
            self.authorize(caller, &Required::Admin)?;
        }
        self.find_user_by_name(name).ok_or(Error::NoSuchUser)?;
        Ok(self.roles.holder(name).map_or(&[], |holder| &holder.roles))
    }

    /// Returns the permissions of the role `name`. The caller must have that role or be an
    /// administrator.
    pub fn grants_of(&self, caller: &Caller, name: &str) -> Result<&[Grant], Error> {
        if !self.roles_and_password_of_caller(caller).is_some_and(|holder| holder.has_role(name)) {
            self.authorize(caller, &Required::Admin)?;
        }
        self.roles.role(name).map(|role| &role.grants[..]).ok_or(Error::Roles(RoleError::NoSuchRole))
    }
}
