//! Reads the users and roles of an etcd snapshot. If this store cannot accept some of them, the
//! import fails and lists them. The import never drops or renames a user or a role, since clients
//! may depend on it.
//!
//! Error messages are written to follow the file's name, as in "FILE has too many users".

#![allow(clippy::disallowed_types, reason = "this module reads files")]

use super::messages::{self, decode};
use crate::service::backup::bbolt::Reader;
use crate::service::backup::format::format2::{BackupPreamble, EtcdPermission, role_from_etcd};
use paxos_consensus::machine::StateMachine;
use paxos_store::limits::{KEY_BYTES_MAX, USERS_BYTES_MAX};
use paxos_store::{
    Account, Call, Caller, Error, KeyRange, Mvcc, PasswordHash, ROOT_NAME, Reply, Request, Restore, Roles,
    UserRolesAndPassword,
};
use std::fs::File;
use std::sync::Arc;

/// The maximum number of users and roles that one error message lists.
const LISTED_NAMES_MAX: usize = 20;

/// Formats a user or a role for an error message, as in `the user $'bob'`. The name is quoted for
/// the shell, so that it can be pasted into a command.
fn quote_name(kind: &str, name: &[u8]) -> String {
    format!("the {kind} $'{:.600}'", name.escape_ascii().to_string())
}

fn invalid_names_error(named: &[String]) -> String {
    let (shown, more) = named.split_at(named.len().min(LISTED_NAMES_MAX));
    let more = if more.is_empty() { String::new() } else { format!(" and {} more", more.len()) };
    format!(
        "has {}{more}, which this store cannot accept. A name is limited to 512 bytes of UTF-8 without control \
         characters, and the key of a permission to {KEY_BYTES_MAX} bytes. Remove the listed users and roles in \
         etcd with `etcdctl user delete` or `etcdctl role delete`, and repeat the migration",
        shown.join(", ")
    )
}

fn too_many_users_error() -> String {
    format!(
        "has more than {USERS_BYTES_MAX} bytes of users and roles. Remove some users or roles in etcd, and repeat \
         the migration"
    )
}

fn account_without_permissions(name: &Arc<str>) -> Account {
    Account { name: name.clone(), permissions: Vec::new(), tokens: Vec::new() }
}

pub(super) fn read_users_and_roles(file: &Reader<File>) -> Result<(Vec<Account>, Roles), String> {
    let mut roles = Roles::default();
    let mut not_text = Vec::new();
    let mut bytes = 0;
    let mut count = |value: &[u8]| {
        bytes += value.len();
        if bytes > USERS_BYTES_MAX { Err(too_many_users_error()) } else { Ok(()) }
    };
    let mut text =
        |kind, name| String::from_utf8(name).map_err(|it| not_text.push(quote_name(kind, it.as_bytes()))).ok();
    file.for_each_entry("authRoles", &mut |_, value, _| {
        let messages::Role { name, permissions } = count(value).and_then(|()| decode(value, "a role"))?;
        let grants = permissions
            .into_iter()
            .map(|it| EtcdPermission { keys: KeyRange { key: it.key.into(), end: it.end.into() }, kind: it.kind });
        roles.roles.extend(text("role", name).map(|name| role_from_etcd(&name, grants)));
        Ok(())
    })?;
    file.for_each_entry("authUsers", &mut |_, value, _| {
        let user: messages::User = count(value).and_then(|()| decode(value, "a user"))?;
        let Some(name) = text("user", user.name) else { return Ok(()) };
        let held = user.roles.iter().filter_map(|role| std::str::from_utf8(role).ok());
        let holder = UserRolesAndPassword {
            name: name.into(),
            roles: held.filter(|role| *role == ROOT_NAME || roles.role(role).is_some()).map(Arc::from).collect(),
            has_no_password: user.options.is_some_and(|options| options.no_password),
            password: PasswordHash::new(&user.password).filter(|_| !user.password.is_empty()),
            serial: 0,
        };
        roles.holders.push(holder);
        Ok(())
    })?;
    if !not_text.is_empty() {
        return Err(invalid_names_error(&[not_text, names_of_invalid_users_and_roles(&roles)].concat()));
    }
    Ok((roles.holders.iter().map(|holder| account_without_permissions(&holder.name)).collect(), roles))
}

/// Validates users by restoring them into an empty store, so that the store's rules are not
/// duplicated here.
fn restore_users_into_empty_store(accounts: Vec<Account>, roles: Roles, enforced: bool) -> Result<(), Error> {
    let mut store = Mvcc::default();
    store.raise_level(Mvcc::highest_level());
    for part in
        [Restore::Begin { revision: 0, clock: 0 }, BackupPreamble::final_restore_request(accounts, roles, enforced)]
    {
        if let Reply::Returned(returned) = store.apply(&Call::new(Caller::Anonymous, Request::Restore(part)).into()) {
            returned.result.clone()?;
        }
    }
    Ok(())
}

/// Returns the quoted names of the users and roles that the store refuses even when each is
/// restored on its own.
fn names_of_invalid_users_and_roles(all: &Roles) -> Vec<String> {
    let is_refused =
        |accounts, roles, holders| restore_users_into_empty_store(accounts, Roles { roles, holders }, false).is_err();
    let without_roles = |holder: &UserRolesAndPassword| UserRolesAndPassword { roles: Vec::new(), ..holder.clone() };
    let users = all
        .holders
        .iter()
        .filter(|it| is_refused(vec![account_without_permissions(&it.name)], Vec::new(), vec![without_roles(it)]));
    let roles = all.roles.iter().filter(|it| is_refused(Vec::new(), vec![(*it).clone()], Vec::new()));
    let users = users.map(|it| quote_name("user", it.name.as_bytes()));
    users.chain(roles.map(|it| quote_name("role", it.name.as_bytes()))).collect()
}

/// Fails unless an empty store accepts these users. Users are restored last, so without this early
/// check a refusal would leave the restore unfinished.
pub fn check_users_are_restorable(accounts: &[Account], roles: &Roles, enforced: bool) -> Result<(), String> {
    restore_users_into_empty_store(accounts.to_vec(), roles.clone(), enforced).map_err(|error| {
        match (&names_of_invalid_users_and_roles(roles)[..], error) {
            ([], Error::InvalidUser | Error::RequestTooLarge) => too_many_users_error(),
            ([], error) => format!("has users that this store refuses: {error}"),
            (named, _) => invalid_names_error(named),
        }
    })
}

#[cfg(test)]
mod tests {
    use crate::service::backup::bbolt::{FileLayout, Writer};
    use crate::service::backup::etcd_snapshot::EtcdSnapshot;
    use crate::service::backup::etcd_snapshot::messages::Role;
    use prost::Message;

    /// Returns the error, if any, from opening a snapshot that has a user and a role with each of
    /// the `names`.
    fn open_error(names: &[&[u8]]) -> Option<String> {
        let write = |output: &mut dyn std::io::Write, layout| {
            let mut file = Writer::new(output, layout)?;
            for bucket in ["authUsers", "authRoles"] {
                for name in names {
                    // Use `Role` for both buckets: a user that has only a name has the same
                    // protobuf encoding as a role that has only a name.
                    file.put(*name, Role { name: name.to_vec(), permissions: Vec::new() }.encode_to_vec())?;
                }
                file.finish_bucket(bucket)?;
            }
            ["key", "meta"].into_iter().try_for_each(|bucket| file.finish_bucket(bucket))?;
            file.finish()
        };
        let layout = write(&mut std::io::sink(), FileLayout::default()).unwrap();
        let mut file = tempfile::tempfile().unwrap();
        write(&mut file, layout).unwrap();
        EtcdSnapshot::open(file, layout.file_bytes()).err()
    }

    #[test]
    fn a_refusal_lists_all_invalid_users_and_roles() {
        assert_eq!(open_error(&[b"fine", b"spiffe://a/b c"]), None);
        let long = "n".repeat(513);
        for (name, shown) in [(long.as_bytes(), &*long), (b"j\xf6rg", r"j\xf6rg")] {
            let why = open_error(&[b"billing\r", b"fine", name]).unwrap();
            let names = |name| ["user", "role"].map(|kind| why.contains(&format!("the {kind} $'{name}'")));
            assert_eq!([shown, r"billing\r", "fine"].map(names), [[true; 2], [true; 2], [false; 2]], "{why}");
        }
    }
}
