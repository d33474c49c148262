//! Test cases for the limits of roles, for logins, and for initial members that restore a snapshot.

use super::requests::{call, delete, end_of_restore, keys, password, put, txn};
use super::{Case, Check, raised, snapshot};
use paxos_consensus::kv::{Kv, StoreKey, Versioned};
use paxos_consensus::machine::StateMachine;
use paxos_spec::rules::scopes::fields;
use paxos_spec::rules::store::standalone::roles::{by_root, grant};
use paxos_spec::rules::{ensure, same};
use paxos_store::limits::{KEY_BYTES_MAX, USERS_BYTES_MAX};
use paxos_store::{
    Account, Call, Caller, Command, Error, EtcdDirectory, EtcdWal, KeyAccessKind, LoginLifetime, Mvcc, PasswordHash,
    Record, Reply, Request, Restore, RoleChange, RoleError, Roles,
};
use std::sync::Arc;

pub(super) const CASES: [Case; 4] = [
    ("a directory has a snapshot and a WAL of etcd", wals),
    ("names, hashes and the table have limits", limits),
    ("a login expires", lifetimes),
    ("initial members restore their snapshot", concurrent_restores),
];

/// Applies `command`, and returns its result. Checks that the command survives serialization, and
/// changes nothing if it is refused.
fn result_of(machine: &mut Mvcc, command: &Command) -> Result<Result<(), Error>, String> {
    fields::note("Command", || command);
    snapshot::check_round_trip(command, Mvcc::size(command))?;
    let before = machine.clone();
    let Reply::Returned(returned) = machine.apply(command) else { return Err("a call has no result".into()) };
    ensure!(returned.result.is_ok() || *machine == before, "a request that was not done has changed the machine");
    Ok(returned.result.clone().map(drop))
}

fn all_done(machine: &mut Mvcc, commands: impl IntoIterator<Item = Command>) -> Check {
    for command in commands {
        let before = machine.clone();
        same!(result_of(machine, &command)?.err(), None::<Error>, "the refusal of {command:?}");
        snapshot::check(&before, machine)?;
    }
    Ok(())
}

fn limits() -> Check {
    let refusal = |change| result_of(&mut raised(), &by_root(change)).map(Result::err);
    for (name, wanted) in
        [("n".repeat(512), None), ("n".repeat(513), Some(Error::InvalidUser)), ("\n".into(), Some(Error::InvalidUser))]
    {
        let both = [
            refusal(RoleChange::AddUser(name.clone().into(), None))?,
            refusal(RoleChange::AddRole(name.clone().into()))?,
        ];
        same!(both, [wanted.clone(), wanted], "the refusals of a name of {} bytes", name.len());
    }
    let hashes = [96, 97].map(|length| PasswordHash::new(&vec![b'h'; length]));
    same!(hashes.each_ref().map(Option::is_some), [true, false], "whether hashes of 96 and 97 bytes are taken");
    let message = postcard::to_vec(&hashes[0]).unwrap_or_default();
    let back = |bytes: &[u8]| {
        postcard::from_bytes::<Option<PasswordHash>>(bytes).ok().flatten().map(|hash| hash.expose_secret().len())
    };
    let damaged = [&message[..message.len() - 1], b"g"].concat();
    same!([back(&message), back(&damaged)], [Some(96), None], "the length of a hash from a message, and a damaged one");
    ensure!(password("a") != password("b"), "two hashes are equal");
    ensure!(password("a") <= password("a"), "hashes have no order");
    // This checksum is persisted, so it must not change. The value is a published test vector of
    // FNV-1a.
    same!(format!("{:?}", PasswordHash::new(b"a")), "Some(PasswordHash(af63dc4c8601ec8c))", "a checksum");

    // Holders don't count among the thousand users, so only their size limits them.
    let names = Vec::from_iter((0..1001).map(|number| Arc::<str>::from(format!("{number:04}"))));
    let accounts =
        names.iter().map(|name| Account { name: name.clone(), permissions: vec![], tokens: vec![] }).collect();
    let holders =
        names.into_iter().map(|name| paxos_store::UserRolesAndPassword { name, ..Default::default() }).collect();
    let many =
        Restore::Roles { accounts, enforced: false, secret: "".into(), roles: Roles { roles: vec![], holders }.into() };
    let mut machine = raised();
    let parts = [Restore::Begin { revision: 1, clock: 0 }, many].map(|part| call(Request::Restore(part)));
    all_done(&mut machine, parts.into_iter().chain([by_root(RoleChange::AddRole("r".into()))]))?;
    for (beyond, wanted) in [(0, RoleError::NoSuchRole), (1, RoleError::Invalid)] {
        let found = refusal(grant("r", KeyAccessKind::Read, &"k".repeat(KEY_BYTES_MAX + beyond), ""))?;
        same!(found, Some(Error::Roles(wanted)), "the refusal of {beyond} bytes beyond a key");
    }
    let by_login = Call::new(Caller::Login("u".repeat(512).into(), u64::MAX), Request::Compact(1));
    same!(Mvcc::size(&by_login.into()), 96 + 512 + 10, "the size of a call after a login");
    let long = |key: u8| {
        by_root(grant("r", KeyAccessKind::Read, &char::from(key).to_string().repeat(USERS_BYTES_MAX / 8), ""))
    };
    let taken = Vec::from_iter((b'a'..=b'h').map(|key| result_of(&mut machine, &long(key)) == Ok(Ok(()))));
    same!(taken, [true, true, true, true, true, true, true, false], "which grants of an eighth of the limit fit");
    Ok(())
}

fn lifetimes() -> Check {
    let asked = [(9, None), (10, None), (50, Some(9)), (50, Some(10))];
    let found = [LoginLifetime::Unused(10), LoginLifetime::Fixed(10)]
        .map(|lifetime| asked.map(|(age, unused)| lifetime.is_token_valid(age, unused)));
    same!(found, [[true, false, true, false], [true, false, false, false]], "which tokens count");
    same!(
        [299_999, 300_000].map(|age| LoginLifetime::default().is_token_valid(age, None)),
        [true, false],
        "which by default"
    );
    Ok(())
}

fn wals() -> Check {
    let is_taken = |last, committed, snapshot| {
        EtcdWal { entries: vec![(1, 1, true), last], committed, snapshot }.is_freshly_restored()
    };
    ensure!(is_taken((1, 2, true), (1, 2), 2), "that of a restore is refused");
    let by_entry = [(2, 2, true), (1, 3, true), (1, 2, false)].map(|last| is_taken(last, (1, 2), 2));
    let by_state = [((2, 2), 2), ((1, 1), 2), ((1, 2), 0)].map(|(state, at)| is_taken((1, 2, true), state, at));
    same!([by_entry, by_state], [[false; 3]; 2], "which of those are taken that etcd has written itself");
    let moves_in = |members: &[u64], applied| {
        EtcdDirectory { own: 7, members: members.to_vec(), applied, last_write: 4, last: 5 }.db_has_all_acked_writes()
    };
    same!([3, 4, 5, 6].map(|applied| moves_in(&[7], applied)), [false, true, true, false], "which `db` moves in");
    same!([moves_in(&[], 5), moves_in(&[8], 5), moves_in(&[7, 8], 5)], [false; 3], "which other members move in");
    Ok(())
}

/// Two initial members restore the key `a` concurrently. One client writes whenever a member would
/// let it, and another deletes `a` as soon as it can.
fn concurrent_restores() -> Check {
    let record = Record {
        key: "a".into(),
        value: "v".into(),
        create_revision: 2,
        mod_revision: 2,
        version: 1,
        lease: 0,
        ver: 1,
    };
    let end = Restore::Users { accounts: Vec::new(), enforced: false, secret: "".into() };
    let parts =
        [Restore::Begin { revision: 2, clock: 0 }, Restore::Leases(vec![(7, 5)]), Restore::Records(vec![record]), end];
    let parts = parts.map(|part| Command::from(Call::new(Caller::InitialMember, Request::Restore(part))));
    same!(Mvcc::command_level(&parts[0]), 3, "the level of an initial member's call");
    // Each bit says which member sends the next part.
    for turns in (0..256_u32).filter(|turns| turns.count_ones() == 4) {
        let mut machine = raised();
        let mut next = [0, 0];
        for turn in (0..8).map(|bit| (turns >> bit & 1) as usize) {
            let has_ended = next.contains(&4);
            let is_open = machine.check_initial_load_finished(&Caller::Anonymous).is_ok();
            same!(is_open, has_ended, "whether clients reach the store after the parts {next:?}");
            ensure!(
                machine.check_initial_load_finished(&Caller::InitialMember).is_ok(),
                "an initial member is kept from the store"
            );
            if is_open {
                machine.apply(&txn([put("k", "v")]));
            }
            same!(
                machine.has_finished_initial_load(),
                has_ended,
                "whether the store is seeded after the parts {next:?}"
            );
            let refusal = result_of(&mut machine, &parts[next[turn]])?.err();
            same!(refusal, has_ended.then_some(Error::Seeded), "the refusal of a part after the parts {next:?}");
            next[turn] += 1;
            if !has_ended && next[turn] == 4 {
                same!(machine.records(&keys("a", "")).count(), 1, "the number of restored keys");
                all_done(&mut machine, [txn([delete("a", "")]), call(Request::Revoke(7))])?;
            }
        }
    }
    let mut upgraded = Kv::default();
    upgraded.put(StoreKey::Key("k".into()), Versioned { val: "v".into(), ver: 1 });
    let mut upgraded = Mvcc::from(upgraded);
    let mut used = raised();
    let mut restored = raised();
    upgraded.raise_level(3);
    used.apply(&txn([put("k", "v")]));
    all_done(&mut restored, [parts[0].clone(), end_of_restore()])?;
    for (mut machine, part) in [(upgraded, 0), (used, 0), (restored, 0), (raised(), 1)] {
        same!(result_of(&mut machine, &parts[part])?.err(), Some(Error::Seeded), "the refusal of part {part}");
    }
    Ok(())
}
