//! Shorthands for building requests.

use paxos_consensus::kv;
use paxos_store::{
    Alarm, AlarmKind, Call, Caller, Command, Compare, Delete, FirstToken, KeyRange, LeaseId, Maintenance, Mvcc,
    Operation, PasswordHash, Put, Range, Relation, Request, Revision, Target, TokenChange, Txn, UserChange, Write,
};

/// The keys from `key` up to `end`, as etcd names them.
pub fn keys(key: &str, end: &str) -> KeyRange {
    KeyRange { key: key.into(), end: end.into() }
}

/// A put that returns the previous record.
pub fn put(key: &str, value: &str) -> Operation {
    put_leased(key, value, 0)
}

/// A put with a lease.
pub fn put_leased(key: &str, value: &str, lease: LeaseId) -> Operation {
    Operation::Put(Put { key: key.into(), value: value.into(), lease, previous: true, ..Put::default() })
}

/// A deletion that returns the previous records.
pub fn delete(key: &str, end: &str) -> Operation {
    Operation::Delete(Delete { keys: keys(key, end), previous: true })
}

/// A read at `revision`.
pub fn get(keys: KeyRange, revision: Revision) -> Operation {
    Operation::Range(Box::new(Range { revision, ..Range::of(keys) }))
}

/// A nested transaction without compares.
pub fn nest(operations: impl Into<Vec<Operation>>) -> Operation {
    Operation::Txn(Box::new(Txn::of(operations.into())))
}

/// A transaction that asks whether `key` exists.
pub fn if_exists(key: &str, success: Vec<Operation>, failure: Vec<Operation>) -> Txn {
    let compare = Compare { keys: keys(key, ""), relation: Relation::Greater, target: Target::Version(0) };
    Txn { compares: vec![compare], success, failure }
}

/// A write of `/kvstore/` without conditions.
pub fn write(key: &str, value: &str) -> Write {
    Write { key: key.into(), value: value.into(), ..Write::default() }
}

/// A request without credentials.
pub fn call(request: Request) -> Command {
    Call::new(Caller::Anonymous, request).into()
}

/// A request with the token whose hash is `token`.
pub fn call_by(token: &str, request: Request) -> Command {
    Call::new(Caller::Token(token.into()), request).into()
}

/// A transaction without compares or credentials.
pub fn txn(operations: impl Into<Vec<Operation>>) -> Command {
    call(Request::Txn(Txn::of(operations.into())))
}

/// A change of the users at a node that takes no certificates.
pub fn change(change: UserChange) -> Request {
    Request::Users { change, takes_certificates: false }
}

/// Sets a user. Without `permissions`, it keeps those that it has.
pub fn set_user(name: &str, permissions: &[&str], token: TokenChange) -> Request {
    let parsed = permissions.iter().map(|text| text.parse().expect("a permission")).collect();
    change(UserChange::Set { name: name.into(), permissions: (!permissions.is_empty()).then_some(parsed), token })
}

/// Makes `root` an administrator with the token `r`.
pub fn first_token(number: &str, enforce: bool) -> Command {
    let name = "root".into();
    let hash = "r".into();
    let secret = number.into();
    Maintenance::FirstToken(FirstToken { node: 1, number: number.into(), name, hash, secret, enforce }).into()
}

/// A legacy write, given as keys, values and versions.
pub fn legacy_write(puts: &[(&str, &str, Option<u64>)], atomic: bool) -> Command {
    let puts = puts.iter().map(|(key, val, ver)| kv::Put { key: (*key).into(), val: (*val).into(), ver: *ver });
    Command::Write { puts: puts.collect(), atomic }
}

/// The last part of a restore. A store that was empty when the restore began serves no client until
/// this part.
pub fn end_of_restore() -> Command {
    call(Request::Restore(paxos_store::Restore::Users { accounts: Vec::new(), enforced: false, secret: "".into() }))
}

/// Every password hash begins with this text, so that a check can tell whether a trace shows one.
pub(super) const HASH: &str = "$2a$";

pub fn password(text: &str) -> Option<PasswordHash> {
    PasswordHash::new(format!("{HASH}{text}").as_bytes())
}

/// The credentials of the user `name`: a token if it has one, or else a login, or else a
/// certificate.
pub(super) fn credentials(store: &Mvcc, name: &str) -> Caller {
    let users = store.users();
    let certificate = Caller::Certificate(name.into());
    let token = users.user_of(&certificate).and_then(|user| user.tokens.last().cloned());
    let holder = users.roles().holder(name).filter(|holder| holder.password.is_some());
    token
        .map(Caller::Token)
        .or(holder.map(|login| Caller::Login(login.name.clone(), login.serial)))
        .unwrap_or(certificate)
}

pub fn alarm(member: u64, kind: AlarmKind, is_raised: bool) -> Request {
    Request::Alarm { alarm: Alarm { member, kind }, is_raised }
}
