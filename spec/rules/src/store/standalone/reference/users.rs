//! Users, and what they may do.

use super::super::Check;
use super::{Reference, keys, refuse_if, unknown};
use crate::collections::{VecMap, VecSet};
use paxos_store::limits::PERMISSIONS_MAX;
use paxos_store::{
    Account, Caller, Error, FirstToken, KeyAccessKind, KeyRange, Operation, Permission, Read, Request, Required,
    Response, Restore, TokenChange, Txn, UserChange, UserRolesAndPassword, Users, WithLease,
};
use serde_json::Value;
use std::sync::Arc;

/// Users by name, each with its index in [`Table::owners`].
type Accounts = VecMap<Arc<str>, (Account, usize)>;

/// All users.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in super::super) struct Table {
    pub(super) accounts: Accounts,
    former: Accounts,
    /// The owner ID of every user that has ever existed. `None` until the machine has chosen it.
    owners: Vec<Option<Arc<str>>>,
    /// The index of the user that has had each serial number.
    pub(super) serials: VecMap<u64, usize>,
    pub(super) enforced: bool,
    secret: Arc<str>,
    first_tokens: VecMap<u64, Arc<str>>,
    pub(super) roles: VecMap<Arc<str>, VecMap<KeyRange, KeyAccessKind>>,
    pub(super) holders: VecMap<Arc<str>, UserRolesAndPassword>,
    /// Each serial number that a password has ever had, with its user.
    pub(super) logins: VecSet<(Arc<str>, u64)>,
}

fn find<'a>(accounts: &'a Accounts, caller: &Caller) -> Option<&'a (Account, usize)> {
    accounts.values().find(|(account, _)| match caller {
        Caller::Token(hash) => account.tokens.contains(hash),
        Caller::Certificate(name) => account.name == *name,
        _ => false,
    })
}

/// Refuses a prefix that no message can carry.
pub(super) fn validate_permissions(permissions: &[Permission]) -> Result<(), Error> {
    let is_long = |permission: &Permission| matches!(permission, Permission::Read(prefix) | Permission::Write(prefix) if prefix.len() > 511);
    refuse_if(permissions.iter().any(is_long), Error::InvalidUser)
}

pub(super) fn validate(change: &UserChange) -> Result<(), Error> {
    if let UserChange::Set { permissions: Some(all), .. } = change { validate_permissions(all) } else { Ok(()) }
}

impl Table {
    /// Parses the legacy record of users, which is stored under the empty key. An unreadable record
    /// denies all access.
    pub(super) fn from_legacy_record(record: &str) -> Table {
        let Ok(record) = serde_json::from_str::<Value>(record) else {
            return Table { enforced: !record.is_empty(), ..Table::default() };
        };
        let text = |value: &Value| value.as_str().map(Arc::<str>::from);
        let mut table = Table { secret: text(&record["secret"]).unwrap_or_default(), ..Table::default() };
        for (node, number) in record["first_tokens"].as_object().into_iter().flatten() {
            table.first_tokens.extend(node.parse::<u64>().ok().zip(text(number)));
        }
        let serials = table.first_tokens.remove(&u64::MAX).and_then(|text| serde_json::from_str(&text).ok());
        let serials: Value = serials.unwrap_or_default();
        let mut user = |name: &str, permissions, token: &Value, owner: String| {
            table.owners.push(Some(owner.into()));
            let account = Account { name: name.into(), permissions, tokens: Vec::from_iter(text(token)) };
            (account.name.clone(), (account, table.owners.len() - 1))
        };
        for (name, fields) in record["users"].as_object().into_iter().flatten() {
            let owner = serials["by_name"][name].as_u64().map_or(name.clone(), |serial| format!("{name}/{serial}"));
            let permissions = serde_json::from_value(fields["rights"].clone()).unwrap_or_default();
            table.accounts.extend([user(name, permissions, &fields["token"], owner)]);
        }
        for former in serials["former"].as_array().into_iter().flatten() {
            let owner = former[0].as_str().unwrap_or_default();
            let name = owner.split_once('/').map_or(owner, |(name, _)| name);
            table.former.extend([user(name, Vec::new(), &former[1], owner.into())]);
        }
        Table { enforced: !table.accounts.is_empty(), ..table }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.accounts.is_empty()
    }

    pub(super) fn has_roles(&self) -> bool {
        !self.roles.is_empty() || !self.holders.is_empty()
    }

    pub(super) fn find(&self, caller: &Caller) -> Option<&(Account, usize)> {
        let Caller::Login(name, serial) = caller else { return find(&self.accounts, caller) };
        self.holders
            .get(name)
            .filter(|holder| holder.password.is_some() && holder.serial == *serial)
            .and(self.accounts.get(name))
    }

    /// The account of `caller`, if etcd's API has made or changed it.
    fn with_roles(&self, caller: &Caller) -> Option<&Account> {
        self.find(caller).map(|(account, _)| account).filter(|account| self.holders.contains_key(&account.name))
    }

    pub(super) fn has_only_roles(&self, caller: &Caller) -> bool {
        self.with_roles(caller).is_some_and(|account| account.permissions.is_empty())
    }

    /// The number of the user that `caller` is, or was when all users were removed.
    pub(super) fn number_of(&self, caller: &Caller) -> Option<usize> {
        self.find(caller).or(find(&self.former, caller)).map(|(_, number)| *number)
    }

    /// The name of the user with this number, unless that user was removed.
    pub(super) fn name_of(&self, number: usize) -> Option<Arc<str>> {
        self.accounts.iter().find(|(_, (_, own))| *own == number).map(|(name, _)| name.clone())
    }

    fn set(&mut self, account: Account) -> Result<(), Error> {
        let name = &account.name;
        let is_name = (1..=64).contains(&name.len()) && !name.contains('/') && !name.contains(char::is_control);
        refuse_if(!is_name, Error::InvalidUser).and_then(|()| self.insert(account))
    }

    pub(super) fn remove(&mut self, name: &str) -> Result<(), Error> {
        self.holders.remove(name);
        refuse_if(self.accounts.remove(name).is_none(), Error::NoSuchUser)
    }

    pub(super) fn insert(&mut self, account: Account) -> Result<(), Error> {
        let Account { name, permissions, tokens } = &account;
        let are_tokens = tokens.len() <= 2 && tokens.iter().all(|hash| hash.len() <= 64);
        refuse_if(!are_tokens || permissions.len() > PERMISSIONS_MAX, Error::InvalidUser)?;
        let number = self.accounts.get(name).map_or(self.owners.len(), |(_, number)| *number);
        if number == self.owners.len() {
            self.owners.push(None);
        }
        self.accounts.insert(name.clone(), (account, number));
        self.former.clear();
        Ok(())
    }

    pub(super) fn has_administrator(&self, takes_certificates: bool) -> bool {
        self.accounts.iter().any(|(name, (account, _))| {
            let has_password = self.holders.get(name).is_some_and(|holder| holder.password.is_some());
            let can_enter = takes_certificates || has_password || !account.tokens.is_empty();
            can_enter && (account.permissions.contains(&Permission::Admin) || self.holds(name, "root"))
        })
    }

    pub(super) fn offer_secret(&mut self, secret: &Arc<str>) -> Result<(), Error> {
        if self.secret.is_empty() {
            self.secret = secret.clone();
        }
        refuse_if(self.secret.len() > 64, Error::InvalidUser)
    }

    pub(super) fn change(&mut self, change: &UserChange, takes_certificates: bool) -> Result<Response, Error> {
        let mut response = Response::Done;
        match change {
            UserChange::Set { name, permissions, token } => {
                let old = self.accounts.get(name).map(|(account, _)| account.clone());
                refuse_if(old.is_none() && permissions.is_none(), Error::NoSuchUser)?;
                let is_new = old.is_none();
                let mut account = old.unwrap_or(Account { name: name.clone(), permissions: vec![], tokens: vec![] });
                account.permissions = permissions.clone().unwrap_or(account.permissions);
                match token {
                    TokenChange::KeepOr(hash) => account.tokens.extend(is_new.then(|| hash.clone())),
                    TokenChange::Replace(hash) => account.tokens = vec![hash.clone()],
                    TokenChange::Add(hash) => {
                        account.tokens.truncate(1);
                        account.tokens.push(hash.clone());
                    }
                    TokenChange::DropOld => account.tokens = Vec::from_iter(account.tokens.pop()),
                    TokenChange::None => account.tokens.clear(),
                    other => unknown(other),
                }
                self.set(account.clone())?;
                response = Response::User(account);
            }
            UserChange::Remove(name) => self.remove(name)?,
            UserChange::RemoveAll => {
                self.former = std::mem::take(&mut self.accounts);
                (self.enforced, self.roles, self.holders) = Default::default();
                return Ok(response);
            }
            UserChange::Enforce(enforced) => self.enforced = *enforced,
            other => unknown(other),
        }
        refuse_if(!self.has_administrator(takes_certificates), Error::NoAdministrator).map(|()| response)
    }

    pub(super) fn first_token(&mut self, token: &FirstToken) -> Result<(), Error> {
        if self.first_tokens.insert(token.node, token.number.clone()).as_ref() == Some(&token.number) {
            return Ok(());
        }
        refuse_if(token.number.len() > 64, Error::InvalidUser)?;
        let mut permissions = self.accounts.get(&token.name).map_or(vec![], |(old, _)| old.permissions.clone());
        permissions.extend((!permissions.contains(&Permission::Admin)).then_some(Permission::Admin));
        self.enforced |= token.enforce;
        self.set(Account { name: token.name.clone(), permissions, tokens: vec![token.hash.clone()] })?;
        self.offer_secret(&token.secret)
    }

    pub(super) fn restore(&mut self, accounts: &[Account], enforced: bool, secret: &Arc<str>) -> Result<(), Error> {
        for account in accounts {
            if !self.accounts.contains_key(&account.name) {
                self.set(account.clone())?;
            }
        }
        self.enforced |= enforced;
        let is_prepared = !self.enforced && (self.is_empty() || self.has_roles());
        refuse_if(!is_prepared && !self.has_administrator(true), Error::NoAdministrator)?;
        self.offer_secret(secret)
    }

    /// Compares with the machine's users, and takes over the owners of new ones.
    pub(super) fn adopt(&mut self, users: &Users) -> Check {
        let accounts: Vec<_> = self.accounts.values().map(|(account, _)| account).collect();
        let found = (users.all().iter().map(|user| &user.account).collect(), users.are_enforced(), users.secret());
        same!(found, (accounts, self.enforced, &*self.secret), "the users, their enforcement and their secret");
        for (user, (_, number)) in users.all().iter().zip(self.accounts.values()) {
            let owner = Some(user.owner.clone());
            if self.owners[*number].is_none() {
                ensure!(!self.owners.contains(&owner), "a new user has {}, the owner of an earlier one", user.owner);
                self.owners[*number] = owner.clone();
            }
            same!(owner, self.owners[*number], "the owner of {}", user.name);
        }
        for (name, (_, number)) in &self.former {
            let owner = users.former_user_of(&Caller::Certificate(name.clone())).map(|user| user.owner.clone());
            same!(owner, self.owners[*number], "the owner of the former user {name}");
        }
        for (name, (_, number)) in self.accounts.iter().chain(self.former.iter()) {
            let caller = Caller::Certificate(name.clone());
            let serial = users.user_of(&caller).or(users.former_user_of(&caller)).map_or(0, |user| user.serial);
            self.serials.get_or_insert_with(serial, || *number);
            let is_own = self.serials.iter().all(|(other, owner_index)| (*other == serial) == (owner_index == number));
            ensure!(serial > 0 && is_own, "{name} has the serial number {serial}, which is not its own");
        }
        self.adopt_roles(users.roles())
    }
}

/// Whether every key that `range` can contain begins with `prefix`.
fn is_covered(range: &KeyRange, prefix: &str) -> bool {
    // No byte of UTF-8 text is 255, so the last byte can be incremented.
    let mut beyond = prefix.as_bytes().to_vec();
    let Some(last) = beyond.last_mut() else { return true };
    *last += 1;
    range.key.starts_with(prefix.as_bytes()) && !keys::has(range, &beyond.into())
}

impl Reference {
    fn allows(&self, permissions: &[Permission], holder: Option<&UserRolesAndPassword>, required: &Required) -> bool {
        let all_keys = |id, required_for: fn(KeyRange) -> Required| {
            self.keys_of(id).into_iter().all(|key| self.allows(permissions, holder, &required_for(KeyRange::one(key))))
        };
        let by_roles = |access, keys| holder.is_some_and(|holder| self.users.roles_allow(holder, access, keys));
        match required {
            _ if holder.is_some_and(|holder| self.users.holds(&holder.name, "root")) => true,
            Required::Read(keys) if by_roles(KeyAccessKind::Read, keys) => true,
            Required::Write(keys) if by_roles(KeyAccessKind::Write, keys) => true,
            Required::WriteAny if holder.is_some() => true,
            Required::User => true,
            Required::Lease(id) => {
                self.allows(permissions, holder, &Required::WriteAny) && all_keys(*id, Required::Write)
            }
            Required::ReadLease(id) => all_keys(*id, Required::Read),
            _ => permissions.iter().any(|permission| match (permission, required) {
                (Permission::Read(prefix) | Permission::Write(prefix), Required::Read(range))
                | (Permission::Write(prefix), Required::Write(range)) => is_covered(range, prefix),
                (Permission::Write(_), Required::WriteAny) | (Permission::Health, Required::Health) => true,
                _ => *permission == Permission::Admin,
            }),
        }
    }

    fn demand(&self, caller: &Caller, required: &[Required]) -> Result<(), Error> {
        let (name, permissions, holder) = match (self.users.find(caller), caller) {
            (Some((account, _)), _) => (&*account.name, &*account.permissions, self.users.holders.get(&account.name)),
            (None, Caller::Node) => ("a node", &[Permission::Health][..], None),
            (None, Caller::Anonymous) => return Err(Error::NoCredentials),
            (None, _) => return Err(Error::UnknownCaller),
        };
        let lacking = required.iter().find(|required| !self.allows(permissions, holder, required));
        lacking.map_or(Ok(()), |required| Err(Error::Denied(name.into(), required.clone())))
    }

    pub(in super::super) fn authorize(&self, caller: &Caller, required: &[Required]) -> Result<(), Error> {
        if self.users.enforced { self.demand(caller, required) } else { Ok(()) }
    }

    pub(super) fn demand_administrator(&self, caller: &Caller) -> Result<(), Error> {
        refuse_if(self.users.is_empty(), Error::NoUsers)?;
        self.demand(caller, &[Required::Admin])
    }

    /// The permissions that `request` requires of `caller`. With roles, write access does not imply
    /// read access, and only `root` may compact.
    pub(super) fn required(&self, caller: &Caller, request: &Request) -> Vec<Required> {
        let mut all = required(request);
        let Some(account) = self.users.with_roles(caller) else { return all };
        let read = |key| Required::Read(KeyRange::one(key));
        match request {
            Request::Write(write) => all.push(read(write.key.clone())),
            Request::Txn(txn) => all.extend(required_by_previous(txn)),
            Request::Restore(Restore::Entries(entries)) if !entries.is_empty() => {
                all.extend(entries.iter().map(|entry| read((*entry.key).into())));
            }
            Request::Compact(_) | Request::Restore(_) => {
                let writes_all = self.allows(&account.permissions, None, &Required::Write(KeyRange::all()));
                all.extend((!writes_all).then_some(Required::Admin));
            }
            _ => {}
        }
        all
    }

    pub(super) fn required_to_read(&self, caller: &Caller, read: &Read) -> Vec<Required> {
        match read {
            Read::Get(key) => vec![Required::Read(KeyRange::one(key.clone()))],
            Read::Range(range) => vec![Required::Read(range.keys.clone())],
            Read::Txn(txn) => required_by_txn(txn),
            Read::Lease { id, keys: true } => vec![Required::ReadLease(*id)],
            Read::Leases if self.users.has_only_roles(caller) => {
                self.leases.keys().copied().map(Required::ReadLease).collect()
            }
            _ => vec![Required::User],
        }
    }

    /// Whether `caller` may have the records of a reply to `txn` from the history.
    pub(in super::super) fn may_expand(&self, caller: &Caller, txn: &Txn) -> bool {
        let mut all = required_by_txn(txn).into_iter().chain(required_by_previous(txn));
        all.all(|required| matches!(required, Required::Lease(_)) || self.authorize(caller, &[required]).is_ok())
    }
}

fn required_by_txn(txn: &Txn) -> Vec<Required> {
    let compares = keys::compares(txn).into_iter().map(|compare| Required::Read(compare.keys.clone()));
    let operations = keys::operations(txn).into_iter().flat_map(|operation| match operation {
        Operation::Range(range) => vec![Required::Read(range.keys.clone())],
        Operation::Delete(delete) => vec![Required::Write(delete.keys.clone())],
        Operation::Put(put) if put.lease == 0 => vec![Required::Write(KeyRange::one(put.key.clone()))],
        Operation::Put(put) => vec![Required::Write(KeyRange::one(put.key.clone())), Required::Lease(put.lease)],
        _ => Vec::new(),
    });
    compares.chain(operations).collect()
}

fn required_by_previous(txn: &Txn) -> impl Iterator<Item = Required> {
    keys::operations(txn).into_iter().filter_map(|operation| match operation {
        Operation::Put(put) => put.previous.then(|| Required::Read(KeyRange::one(put.key.clone()))),
        Operation::Delete(delete) => delete.previous.then(|| Required::Read(delete.keys.clone())),
        _ => None,
    })
}

fn required(request: &Request) -> Vec<Required> {
    let required = match request {
        Request::Write(write) => {
            let lease = if let WithLease::Existing(id) = write.lease { Some(Required::Lease(id)) } else { None };
            [Required::Write(KeyRange::one(write.key.clone()))].into_iter().chain(lease).collect()
        }
        Request::Txn(txn) => required_by_txn(txn),
        Request::Grant { .. } => vec![Required::WriteAny],
        Request::Renew(ids) | Request::RenewAndMark(ids) => ids.iter().map(|id| Required::Lease(*id)).collect(),
        Request::Revoke(id) => vec![Required::Lease(*id)],
        Request::Restore(Restore::Entries(entries)) if !entries.is_empty() => {
            entries.iter().map(|entry| Required::Write(KeyRange::one((*entry.key).into()))).collect()
        }
        Request::Restore(Restore::Users { accounts, .. }) if !accounts.is_empty() => vec![Required::Admin],
        Request::Users { .. } | Request::SetHistory(_) | Request::LimitRequests(_) | Request::Alarm { .. } => {
            vec![Required::Admin]
        }
        Request::Roles { .. } | Request::Restore(Restore::Roles { .. }) => vec![Required::Admin],
        Request::Compact(_) | Request::Restore(_) => vec![Required::Write(KeyRange::all())],
        other => unknown(other),
    };
    if required.is_empty() { vec![Required::User] } else { required }
}
