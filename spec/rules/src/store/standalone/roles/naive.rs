//! etcd's users and roles, naively: a range is allowed if each key of a small universe in it is.

use paxos_model::mvcc::{Access, Error, KeyRange, RoleChange, RoleError};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A key from each stretch between the ends of the ranges that the scopes have.
const UNIVERSE: [&str; 9] = ["\0", "a", "a\0", "b", "b\0", "c", "c\0", "d", "d\0"];

type Name = Arc<str>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct User {
    pub(super) roles: BTreeSet<Name>,
    takes_password: bool,
    pub(super) password: Option<Vec<u8>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Naive {
    pub(super) users: BTreeMap<Name, User>,
    pub(super) roles: BTreeMap<Name, BTreeMap<KeyRange, Access>>,
    pub(super) enforced: bool,
}

fn unless(condition: bool, error: RoleError) -> Result<(), Error> {
    if condition { Ok(()) } else { Err(Error::Roles(error)) }
}

fn has(range: &KeyRange, key: &[u8]) -> bool {
    match &range.end[..] {
        [] => key == &*range.key,
        [0] => key >= &*range.key,
        end => key >= &*range.key && key < end,
    }
}

impl Naive {
    pub(super) fn is_administrator(&self, name: &str) -> bool {
        self.users[name].roles.contains("root")
    }

    pub(super) fn may(&self, name: &str, access: Access, range: &KeyRange) -> bool {
        let grants = || self.users[name].roles.iter().filter_map(|role| self.roles.get(role)).flatten();
        let is_granted =
            |key: &[u8]| grants().any(|(keys, own)| has(keys, key) && [access, Access::ReadWrite].contains(own));
        let asked = UNIVERSE.iter().map(|key| key.as_bytes()).filter(|key| has(range, key) || **key == *range.key);
        self.is_administrator(name) || asked.into_iter().all(is_granted)
    }

    fn user(&mut self, name: &str) -> Result<&mut User, Error> {
        self.users.get_mut(name).ok_or(Error::NoSuchUser)
    }

    fn role(&mut self, name: &str) -> Result<&mut BTreeMap<KeyRange, Access>, Error> {
        self.roles.get_mut(name).ok_or(Error::Roles(RoleError::NoSuchRole))
    }

    /// After an error, the caller goes back to a copy.
    pub(super) fn change(&mut self, change: &RoleChange, takes_certificates: bool) -> Result<(), Error> {
        let is_dispensable = |name: &str| !self.enforced || name != "root";
        match change {
            RoleChange::AddUser(name, hash) => {
                unless(!name.is_empty(), RoleError::EmptyUser)?;
                let password = hash.as_ref().map(|hash| hash.reveal().to_vec());
                let user = User { roles: BTreeSet::new(), takes_password: hash.is_some(), password };
                unless(self.users.insert(name.clone(), user).is_none(), RoleError::UserExists)?;
            }
            RoleChange::RemoveUser(name) => {
                unless(is_dispensable(name), RoleError::Invalid)?;
                self.users.remove(name).ok_or(Error::NoSuchUser)?;
            }
            RoleChange::SetPassword(name, hash) => {
                let user = self.user(name)?;
                user.password = hash.as_ref().filter(|_| user.takes_password).map(|hash| hash.reveal().to_vec());
            }
            RoleChange::GiveRole(user, role) => {
                self.user(user)?.roles.insert(role.clone());
                unless(&**role == "root" || self.roles.contains_key(role), RoleError::NoSuchRole)?;
            }
            RoleChange::TakeRole(user, role) => {
                unless(is_dispensable(user) || is_dispensable(role), RoleError::Invalid)?;
                unless(self.user(user)?.roles.remove(role), RoleError::RoleNotGranted)?;
            }
            RoleChange::AddRole(name) => {
                unless(!name.is_empty(), RoleError::EmptyRole)?;
                unless(self.roles.insert(name.clone(), BTreeMap::new()).is_none(), RoleError::RoleExists)?;
            }
            RoleChange::RemoveRole(name) => {
                unless(is_dispensable(name), RoleError::Invalid)?;
                unless(self.roles.remove(name).is_some(), RoleError::NoSuchRole)?;
                self.users.values_mut().for_each(|user| _ = user.roles.remove(name));
            }
            RoleChange::Grant(name, grant) => {
                unless(!grant.keys.key.is_empty() && has(&grant.keys, &grant.keys.key), RoleError::Invalid)?;
                self.role(name)?.insert(grant.keys.clone(), grant.access);
            }
            RoleChange::Revoke(name, keys) => {
                unless(self.role(name)?.remove(keys).is_some(), RoleError::PermissionNotGranted)?;
            }
            RoleChange::Enforce(enforced) => {
                unless(!enforced || self.users.contains_key("root"), RoleError::NoRootUser)?;
                unless(!enforced || self.is_administrator("root"), RoleError::NoRootRole)?;
                self.enforced = *enforced;
            }
        }
        let can_enter = |user: &User| user.roles.contains("root") && (takes_certificates || user.password.is_some());
        if self.enforced && !self.users.values().any(can_enter) { Err(Error::NoAdministrator) } else { Ok(()) }
    }
}
