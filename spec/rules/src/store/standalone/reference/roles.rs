//! etcd's users, passwords and roles.

use super::super::Check;
use super::users::Table;
use super::{has, refuse_if};
use crate::collections::VecMap;
use paxos_store::{
    Account, Bytes, Error, Grant, KeyAccessKind, KeyRange, Role, RoleChange, RoleError, Roles, UserRolesAndPassword,
};
use std::sync::Arc;

fn unless(condition: bool, error: RoleError) -> Result<(), Error> {
    refuse_if(!condition, Error::Roles(error))
}

impl Table {
    pub(in super::super) fn holds(&self, user: &str, role: &str) -> bool {
        self.holders.get(user).is_some_and(|holder| holder.roles.iter().any(|own| **own == *role))
    }

    /// Whether the holder's roles allow `access` to all of `range`. If a key is not allowed, then
    /// the first such key starts the range or directly follows a grant, so only those keys are
    /// tested.
    pub(super) fn roles_allow(&self, holder: &UserRolesAndPassword, access: KeyAccessKind, range: &KeyRange) -> bool {
        let grants = || holder.roles.iter().filter_map(|role| self.roles.get(role)).flatten();
        let is_granted = |key: &Bytes| {
            grants().any(|(keys, own)| has(keys, key) && [access, KeyAccessKind::ReadWrite].contains(own))
        };
        let mut ends = grants().flat_map(|(keys, _)| [keys.end.clone(), [&keys.key[..], &[0]].concat().into()]);
        is_granted(&range.key) && (range.end.is_empty() || ends.all(|key| !has(range, &key) || is_granted(&key)))
    }

    fn holder(&mut self, name: &Arc<str>) -> Result<&mut UserRolesAndPassword, Error> {
        refuse_if(!self.accounts.contains_key(name), Error::NoSuchUser)?;
        Ok(self.holders.get_or_insert_with(name.clone(), || UserRolesAndPassword {
            name: name.clone(),
            ..UserRolesAndPassword::default()
        }))
    }

    fn role(&mut self, name: &str) -> Result<&mut VecMap<KeyRange, KeyAccessKind>, Error> {
        self.roles.get_mut(name).ok_or(Error::Roles(RoleError::NoSuchRole))
    }

    fn add_holder(&mut self, account: Account, has_no_password: bool) -> Result<(), Error> {
        let name = account.name.clone();
        unless(!name.is_empty(), RoleError::EmptyUser)?;
        unless(!self.accounts.contains_key(&name), RoleError::UserExists)?;
        self.insert(account)?;
        self.holder(&name).map(|holder| holder.has_no_password = has_no_password)
    }

    /// Applies `change`. A holder whose logins are invalidated gets the serial number 0, until the
    /// machine has chosen a new one.
    pub(super) fn change_roles(&mut self, change: &RoleChange) -> Result<(), Error> {
        let is_dispensable = |name: &str| !self.enforced || name != "root";
        match change {
            RoleChange::AddUser(name, hash) => {
                self.add_holder(Account { name: name.clone(), permissions: vec![], tokens: vec![] }, hash.is_none())?;
                self.holder(name)?.password = hash.clone();
            }
            RoleChange::RemoveUser(name) => {
                unless(is_dispensable(name), RoleError::Invalid)?;
                self.remove(name)?;
            }
            RoleChange::SetPassword(name, hash) => {
                let holder = self.holder(name)?;
                holder.password = hash.clone().filter(|_| !holder.has_no_password);
                holder.serial = 0;
            }
            RoleChange::GiveRole(user, role) => {
                let roles = &mut self.holder(user)?.roles;
                roles.extend((!roles.contains(role)).then(|| role.clone()));
                roles.sort();
                unless(&**role == "root" || self.roles.contains_key(role), RoleError::NoSuchRole)?;
            }
            RoleChange::TakeRole(user, role) => {
                unless(is_dispensable(user) || is_dispensable(role), RoleError::Invalid)?;
                unless(self.holder(user)?.roles.contains(role), RoleError::RoleNotGranted)?;
                self.holder(user)?.roles.retain(|own| own != role);
            }
            RoleChange::AddRole(name) => {
                unless(!name.is_empty(), RoleError::EmptyRole)?;
                unless(self.roles.insert(name.clone(), VecMap::new()).is_none(), RoleError::RoleExists)?;
            }
            RoleChange::RemoveRole(name) => {
                unless(is_dispensable(name), RoleError::Invalid)?;
                unless(self.roles.remove(name).is_some(), RoleError::NoSuchRole)?;
                self.holders.values_mut().for_each(|holder| holder.roles.retain(|own| own != name));
            }
            RoleChange::Grant(name, grant) => {
                unless(!grant.keys.key.is_empty() && has(&grant.keys, &grant.keys.key), RoleError::Invalid)?;
                self.role(name)?.insert(grant.keys.clone(), grant.access);
            }
            RoleChange::Revoke(name, keys) => {
                unless(self.role(name)?.remove(keys).is_some(), RoleError::PermissionNotGranted)?;
            }
            RoleChange::Enforce(true) => {
                unless(self.enforced || self.accounts.contains_key("root"), RoleError::NoRootUser)?;
                unless(self.enforced || self.holds("root", "root"), RoleError::NoRootRole)?;
                self.enforced = true;
            }
            RoleChange::Enforce(false) => {
                self.holders.values_mut().for_each(|holder| holder.serial = 0);
                self.enforced = false;
            }
        }
        Ok(())
    }

    /// Restores the backup's roles and users. One that already exists is left unchanged.
    pub(super) fn restore_roles(&mut self, accounts: &[Account], backup: &Roles) -> Result<(), Error> {
        for Role { name, grants } in &backup.roles {
            if !self.roles.contains_key(name) {
                self.change_roles(&RoleChange::AddRole(name.clone()))?;
                grants
                    .iter()
                    .try_for_each(|grant| self.change_roles(&RoleChange::Grant(name.clone(), grant.clone())))?;
            }
        }
        for account @ Account { name, .. } in accounts {
            let holder = backup.holders.iter().find(|holder| holder.name == *name && !self.accounts.contains_key(name));
            let Some(UserRolesAndPassword { roles, has_no_password, password, .. }) = holder else { continue };
            self.add_holder(account.clone(), *has_no_password)?;
            self.change_roles(&RoleChange::SetPassword(name.clone(), password.clone()))?;
            roles.iter().try_for_each(|role| self.change_roles(&RoleChange::GiveRole(name.clone(), role.clone())))?;
        }
        Ok(())
    }

    /// Compares with the machine's roles, and takes over the serial numbers of new passwords.
    pub(super) fn adopt_roles(&mut self, found: &Roles) -> Check {
        for (own, found) in self.holders.values_mut().zip(&found.holders).filter(|(own, _)| own.serial == 0) {
            own.serial = found.serial;
            let is_new = self.logins.insert((own.name.clone(), own.serial));
            ensure!(is_new || own.password.is_none(), "a password has the serial number of an earlier one");
        }
        same!(Vec::from_iter(&found.holders), Vec::from_iter(self.holders.values()), "the holders of roles");
        let roles = self.roles.iter().map(|(name, grants)| {
            let grants = grants.iter().map(|(keys, access)| Grant { keys: keys.clone(), access: *access });
            Role { name: name.clone(), grants: grants.collect() }
        });
        same!(found.roles, Vec::from_iter(roles), "the roles");
        Ok(())
    }
}
