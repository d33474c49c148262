//! The sizes that decide how an entry is applied. They are part of the feature level. A node that
//! counted differently would refuse other requests, remember other replies, or compact at other
//! times.

use super::{keys, unknown};
use paxos_store::{
    Account, Grant, KeyRange, Operation, OperationResponse, PasswordHash, Permission, Record, Request, Response,
    Restore, RoleChange, Roles, Target, TokenChange, Txn, TxnResponse, UserChange, Versions,
};

fn sum<T>(all: impl IntoIterator<Item = T>, size: impl Fn(T) -> usize) -> usize {
    all.into_iter().map(size).sum()
}

pub(super) fn record(record: &Record) -> usize {
    56 + record.key.len() + record.value.len()
}

pub(super) fn range(keys: &KeyRange) -> usize {
    8 + keys.key.len() + keys.end.len()
}

fn permission(permission: &Permission) -> usize {
    2 + match permission {
        Permission::Read(prefix) => "read:".len() + prefix.len(),
        Permission::Write(prefix) => "write:".len() + prefix.len(),
        Permission::Health => "health".len(),
        Permission::Admin => "admin".len(),
        other => unknown(other),
    }
}

fn account(account: &Account) -> usize {
    8 + account.name.len() + sum(&account.permissions, permission) + sum(&account.tokens, |hash| 2 + hash.len())
}

fn password(hash: &Option<PasswordHash>) -> usize {
    if hash.is_some() { 108 } else { 1 }
}

fn role_change(change: &RoleChange) -> usize {
    match change {
        RoleChange::AddUser(name, hash) | RoleChange::SetPassword(name, hash) => name.len() + password(hash),
        RoleChange::GiveRole(user, role) | RoleChange::TakeRole(user, role) => user.len() + role.len(),
        RoleChange::RemoveUser(name) | RoleChange::AddRole(name) | RoleChange::RemoveRole(name) => name.len(),
        RoleChange::Grant(name, Grant { keys, .. }) | RoleChange::Revoke(name, keys) => name.len() + range(keys),
        RoleChange::Enforce(_) => 0,
    }
}

fn roles(Roles { roles, holders }: &Roles) -> usize {
    sum(roles, |role| 6 + role.name.len() + sum(&role.grants, |grant| range(&grant.keys)))
        + sum(holders, |holder| {
            16 + holder.name.len() + password(&holder.password) + sum(&holder.roles, |name| 6 + name.len())
        })
}

pub(super) fn txn(txn: &Txn) -> usize {
    let compares = sum(keys::compares(txn), |compare| {
        80 + range(&compare.keys) + if let Target::Value(value) = &compare.target { value.len() } else { 0 }
    });
    let operations = sum(keys::operations(txn), |operation| match operation {
        Operation::Range(read) => 80 + range(&read.keys),
        Operation::Put(put) => 80 + put.key.len() + put.value.len(),
        Operation::Delete(delete) => 80 + range(&delete.keys),
        _ => 80,
    });
    compares + operations
}

pub(in super::super) fn request(request: &Request) -> usize {
    let listed = |versions: &Option<Versions>| if let Some(Versions::Listed(all)) = versions { all.len() } else { 0 };
    96 + match request {
        Request::Write(write) => {
            write.key.len() + write.value.len() + 16 * (listed(&write.one_of) + listed(&write.none_of))
        }
        Request::Txn(inner) => txn(inner),
        Request::Renew(ids) | Request::RenewAndMark(ids) => 16 * ids.len(),
        Request::Users { change: UserChange::Set { name, permissions, token }, .. } => {
            let token = match token {
                TokenChange::KeepOr(hash) | TokenChange::Replace(hash) | TokenChange::Add(hash) => 2 + hash.len(),
                _ => 0,
            };
            8 + name.len() + sum(permissions.iter().flatten(), permission) + token
        }
        Request::Users { change: UserChange::Remove(name), .. } => name.len(),
        Request::Restore(Restore::Leases(leases)) => 24 * leases.len(),
        Request::Restore(Restore::Records(records)) => sum(records, record),
        Request::Restore(Restore::Entries(entries)) => sum(entries, |entry| 24 + entry.key.len() + entry.val.len()),
        Request::Restore(Restore::Users { accounts, secret, .. }) => secret.len() + sum(accounts, account),
        Request::Restore(Restore::Roles { accounts, secret, roles: all, .. }) => {
            secret.len() + sum(accounts, account) + roles(all)
        }
        Request::Roles { change, secret, .. } => secret.len() + role_change(change),
        _ => 0,
    }
}

fn txn_response(txn: &TxnResponse) -> usize {
    sum(&txn.responses, |response| match response {
        OperationResponse::Range(range) => 80 + sum(&range.records, record),
        OperationResponse::Put { previous, .. } => 80 + sum(previous.as_deref(), record),
        OperationResponse::Delete { previous, .. } => 80 + sum(previous, record),
        OperationResponse::Txn(nested) => 80 + txn_response(nested),
        other => unknown(other),
    })
}

pub(in super::super) fn response(response: &Response) -> usize {
    24 + match response {
        Response::Written(entry)
        | Response::Conflict(entry)
        | Response::ConditionFailed(entry)
        | Response::Record(entry) => record(entry),
        Response::Txn(txn) => txn_response(txn),
        Response::Renewed(ttls) => 16 * ttls.len(),
        Response::User(user) => account(user),
        Response::Range(range) => sum(&range.records, record),
        Response::Lease(_, keys) => sum(keys, |key| 16 + key.len()),
        Response::Leases(ids) => 16 * ids.len(),
        _ => 0,
    }
}
