//! The scopes of etcd's users, passwords and roles.

use super::requests::{call, keys, password, put_leased, txn};
use super::search::{Distances, Search};
use super::{Found, Questions};
use KeyAccessKind::{Read, ReadWrite, Write};
use RoleChange::{AddRole, AddUser, Enforce, RemoveRole, RemoveUser, Revoke, SetPassword, TakeRole};
use paxos_store::{Call, Caller, Command, Grant, KeyAccessKind, Request, Restore, RoleChange};

pub fn grant(role: &str, access: KeyAccessKind, key: &str, end: &str) -> RoleChange {
    RoleChange::Grant(role.into(), Grant { keys: keys(key, end), access })
}

fn add_user(name: &str) -> RoleChange {
    AddUser(name.into(), password(name))
}

fn give(user: &str, role: &str) -> RoleChange {
    RoleChange::GiveRole(user.into(), role.into())
}

/// A change by `root`, at a node that enforces no permissions and takes no certificates.
pub fn by_root(change: RoleChange) -> Command {
    let request = Request::Roles { change, takes_certificates: false, is_open: true, secret: "open".into() };
    Call::new(Caller::Certificate("root".into()), request).into()
}

/// Gives `u` and `v` passwords and three roles. The grants share keys, first keys and ends.
pub(super) fn populate() -> impl Iterator<Item = Command> {
    let users = [add_user("v"), SetPassword("u".into(), password("u")), give("root", "root")];
    let roles = ["r", "s", "t"].into_iter().flat_map(|role| [AddRole(role.into()), give("u", role), give("v", role)]);
    let of_r = [grant("r", ReadWrite, "a", ""), grant("r", Read, "a", "b"), grant("r", Read, "b", "")];
    let others = [grant("t", Read, "\0", ""), grant("s", Write, "a", ""), grant("s", Write, "c", "d")];
    users.into_iter().chain(roles).chain(of_r).chain(others).map(by_root)
}

/// Lease 1 has the keys `a` and `c`, and lease 2 has none.
fn leased() -> Vec<Command> {
    let grants = [1, 2].map(|id| call(Request::Grant { id, ttl: 5 }));
    grants.into_iter().chain([txn([put_leased("a", "x", 1), put_leased("c", "x", 1)])]).collect()
}

/// Like [`leased`], with the user `root`, and the user `u` who has the roles `r` and `s`.
/// Permissions are enforced.
fn enforced() -> Vec<Command> {
    let roles = ["r", "s"].into_iter().flat_map(|role| [AddRole(role.into()), give("u", role)]);
    let users = [add_user("root"), give("root", "root"), add_user("u"), Enforce(true)];
    leased().into_iter().chain(users.into_iter().chain(roles).map(by_root)).collect()
}

fn questions() -> Questions {
    let reads = vec![paxos_store::Read::Leases, paxos_store::Read::Lease { id: 1, keys: true }];
    Questions { callers: vec![Caller::Certificate("u".into())], ranges: vec![], reads }
}

pub fn changes() -> Found {
    let mut steps = vec![AddUser("u".into(), None), give("u", "root"), Enforce(true), Enforce(false)];
    for (user, role, hash) in [("root", "root", None), ("u", "r", password("new"))] {
        steps.extend([add_user(user), RemoveUser(user.into()), SetPassword(user.into(), hash)]);
        steps.extend([give(user, role), TakeRole(user.into(), role.into())]);
    }
    steps.extend([AddRole("r".into()), RemoveRole("r".into())]);
    steps.extend([grant("r", ReadWrite, "a", "d"), Revoke("r".into(), keys("a", "d"))]);
    let starts = vec![leased(), enforced()];
    let steps = steps.into_iter().map(by_root).collect();
    let wide = Search::of(&["Roles"], &["root"], Distances { single: 3, pair: 2 });
    Search { starts, steps, depth: 3, reach: 2, questions: questions(), ..wide }.run()
}

/// Searches sequences of grants that overlap, touch and leave gaps.
pub fn grants() -> Found {
    let of_r = [(ReadWrite, "a", ""), (Read, "a", "b"), (Write, "a", "b"), (ReadWrite, "a", "d"), (Read, "c", "")];
    let of_s = [(ReadWrite, "a\0", "c"), (Read, "b", "c"), (Write, "b", ""), (Write, "c", "\0"), (Read, "\0", "b")];
    let grants = [("r", of_r), ("s", of_s)].map(|(role, all)| all.map(|(may, key, end)| grant(role, may, key, end)));
    let wider = [grant("r", ReadWrite, "b\0", "d"), grant("s", Write, "\0", "\0")];
    let steps = grants.into_iter().flatten().chain(wider).map(by_root).collect();
    let wide =
        Search::of(&["Write", "Txn", "Renew", "Revoke", "Roles"], &["u", "root"], Distances { single: 2, pair: 0 });
    Search { starts: vec![enforced()], steps, depth: 3, reach: 1, questions: questions(), ..wide }.run()
}

pub fn beside_tokens() -> Found {
    let starts = vec![vec![], vec![call(Request::Restore(Restore::Begin { revision: 9, clock: 0 }))]];
    let wide = Search::of(&["Roles", "Restore"], &["root"], Distances { single: 2, pair: 1 });
    Search { starts, reach: 1, ..wide }.run()
}
