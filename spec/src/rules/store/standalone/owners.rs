//! Checks leases that several users share.

use super::requests::{call, call_by, change, delete, first_token, if_exists, nest, put_leased, set_user, write};
use super::search::{Distances, Search};
use super::{Commands, Found, Questions, Step, raised};
use paxos_consensus::machine::StateMachine;
use paxos_rules::ensure;
use paxos_store::{
    Caller, Command, LeaseAge, LeaseId, Maintenance, Mvcc, Record, Reply, Request, Restore, TokenChange, Txn,
    UserChange, WithLease, Write,
};

/// A lease ID that would be 1 if it were truncated to 32 bits.
const LEASE: LeaseId = (1 << 32) + 1;

/// `alice` and `bob` may write a key of their own and the shared key `s`. `carol` may write all.
fn users() -> Vec<Command> {
    let user = |name: &str, may: &[&str]| call_by("r", set_user(name, may, TokenChange::Replace(name.into())));
    let alice = user("alice", &["write:a", "write:s"]);
    let bob = user("bob", &["write:b", "write:s"]);
    vec![first_token("one", true), alice, bob, user("carol", &["write:"])]
}

pub fn written(key: &str, lease: WithLease) -> Request {
    Request::Write(Write { lease, ..write(key, "x") })
}

fn attach(key: &str) -> Request {
    written(key, WithLease::Existing(LEASE))
}

pub fn restore(key: &str, lease: LeaseId) -> Request {
    let first = Record { create_revision: 1, mod_revision: 1, version: 1, ver: 9, ..Record::default() };
    Request::Restore(Restore::Records(vec![Record { key: key.into(), lease, ..first }]))
}

/// What the users do with the lease of `alice`.
fn uses() -> Vec<Command> {
    let of = |operations| Request::Txn(Txn::of(operations));
    vec![
        call_by("alice", Request::Grant { id: LEASE, ttl: 5 }),
        call_by("alice", attach("a")),
        call_by("alice", attach("s")),
        call_by("alice", of(vec![delete("a", "")])),
        call_by("bob", attach("b")),
        call_by("bob", attach("s")),
        call_by("bob", of(vec![put_leased("s", "y", LEASE), nest([put_leased("b", "y", LEASE)])])),
        call_by("bob", Request::Txn(if_exists("b", vec![put_leased("s", "y", LEASE)], vec![delete("s", "")]))),
        call_by("bob", Request::Revoke(LEASE)),
        call_by("carol", attach("c")),
        call_by("carol", restore("c", LEASE)),
        call_by("carol", restore("s", LEASE)),
        call_by("carol", Request::Revoke(LEASE)),
    ]
}

pub fn is_done(store: &mut Mvcc, command: &Command) -> bool {
    matches!(store.apply(command), Reply::Returned(returned) if returned.result.is_ok())
}

/// Checks that no other user can take a lease from its owner, using only the store's replies. The
/// search state also lists the keys that the owner has attached since the grant.
pub(super) fn stays_with_owner() -> Found {
    let mut store = raised();
    // Records are restored only below the compacted revision.
    store.leave_revisions_behind(0, 0);
    users().iter().for_each(|command| drop(store.apply(command)));
    let apply = |(store, attached): &mut (Mvcc, Vec<u8>), command: &Command| {
        let (Command::Call(call), true) = (command, is_done(store, command)) else { return Ok(()) };
        let is_by = |name: &str| call.caller == Caller::Token(name.into());
        match &call.request {
            Request::Write(write) if is_by("alice") && !attached.contains(&write.key[0]) => attached.push(write.key[0]),
            Request::Revoke(_) => {
                let may_delete = std::mem::take(attached).into_iter().any(|key| key == b's' || is_by("carol"));
                ensure!(may_delete, "another user ends the lease, and may write no key that its owner has attached");
            }
            _ => {}
        }
        Ok(())
    };
    let inspect = |_: &_, (store, _): &(Mvcc, _)| {
        for request in [Request::Renew(vec![LEASE]), attach("a"), Request::Revoke(LEASE)] {
            let command = call_by("alice", request);
            let is_free = store.lease(LEASE).is_none() || is_done(&mut store.clone(), &command);
            ensure!(is_free, "the owner is locked out of its lease: {} and refuses it", command.describe());
        }
        Ok(())
    };
    let start = (users().iter().map(Step::describe).collect(), Ok((store, Vec::new())));
    Commands { steps: uses(), depth: 6, last: Vec::new() }.search(vec![start], apply, inspect)
}

/// Compares owners with the reference store, at the feature `level`.
pub(super) fn as_specified(level: u32) -> Found {
    const SERIAL: i64 = 1 << 32;
    let mut steps = uses();
    steps.extend([
        call_by("r", change(UserChange::Remove("alice".into()))),
        call_by("r", change(UserChange::Enforce(false))),
        call_by("r", attach("b")),
    ]);
    let ages = |count: u64| Vec::from_iter((0..count).map(|it| LeaseAge { serial: (3 - it) << 32, ms: it << 32 }));
    steps.extend([1, 3].map(|count| Command::from(Maintenance::Ages(ages(count)))));
    // The first lease that the store chooses after a jump to this serial number.
    let jump = Restore::Begin { revision: 0, clock: SERIAL };
    let chosen = (1 << 40) + SERIAL + 2;
    let implicit = [
        call_by("alice", written("s", WithLease::New(5))),
        call_by("alice", written("s", WithLease::None)),
        call_by("bob", written("s", WithLease::Existing(chosen))),
    ];
    // The serial numbers of the users pass 2^32.
    let record = r#"{"users":{},"secret":"","first_tokens":{"18446744073709551615":"{\"last\":4294967294}"}}"#;
    let before = [
        super::requests::legacy_write(&[("", record, None)], false),
        call(Request::Restore(jump)),
        super::requests::end_of_restore(),
    ];
    let then = |more: &[Command]| [&before[..], &users(), more].concat();
    let starts = vec![then(&uses()[..1]), then(&implicit[..1]), then(&implicit[..2]), then(&implicit[..3])];
    let questions = Questions { ranges: vec![], ..Questions::default() };
    let distances = if level < 3 { Distances { single: 1, pair: 0 } } else { Distances { single: 2, pair: 1 } };
    let wide = Search::of(&["Grant", "Renew", "Revoke", "Write", "Txn", "Restore"], &["bob", "alice"], distances);
    let last = [LEASE, chosen].map(|id| call_by("bob", Request::Revoke(id))).into();
    Search { level: Some(level), starts, steps, depth: 3, reach: 1, last, questions, ..wide }.run()
}
