//! Checks that below feature level 2 the store is byte for byte the legacy store. Old and new nodes
//! compare digests of their states, and a node whose state differs stops for good.

use super::requests::{call, legacy_write, put, txn};
use super::{Check, Commands, Found, snapshot};
use paxos_consensus::kv::{self, FLOOR_MAX, Kv, VERSION_MAX};
use paxos_consensus::machine::{StateMachine, Value};
use paxos_store::{Answer, Caller, Command, Error, KeyRange, Maintenance, Mvcc, Query, Read, Reply, Request};

/// The current store and the legacy store, which both get the same commands.
#[derive(Clone, Debug, Default, Hash)]
struct Stores {
    machine: Mvcc,
    kv: Kv,
}

/// Checks that both values have the same bytes and the same JSON, and that ours can be read back.
fn alike<T: Value>(ours: &T, of_kv: &impl Value) -> Check {
    same!(serde_json::to_string(ours).ok(), serde_json::to_string(of_kv).ok(), "the JSON");
    same!(postcard::to_vec(ours).ok(), postcard::to_vec(of_kv).ok(), "the bytes");
    snapshot::check_round_trip(ours, usize::MAX)
}

fn apply(Stores { machine, kv }: &mut Stores, command: &Command) -> Check {
    machine.raise_level(1);
    let reply = machine.apply(command);
    if let Some(of_kv) = command.to_kv() {
        let wanted = kv.apply(&of_kv);
        alike(&(Command::from(of_kv.clone()), reply.clone()), &(of_kv.clone(), wanted.clone()))?;
        same!((Mvcc::size(command), Mvcc::reply_size(&reply)), (Kv::size(&of_kv), Kv::reply_size(&wanted)), "sizes");
        ensure!(Mvcc::command_level(command) == 0 && Mvcc::is_final(&reply), "a command of `Kv` counts as a new one");
    } else {
        let is_refused = matches!(&reply, Reply::Returned(returned) if returned.result == Err(Error::LevelTooLow));
        ensure!(is_refused && Mvcc::command_level(command) == 2, "a command of level 2 is taken at a lower level");
    }
    ensure!(*machine == Mvcc::from(kv.clone()) && machine.level() == 0, "the machine differs from `Kv`");
    Ok(())
}

fn inspect(before: &Stores, Stores { machine, kv }: &Stores) -> Check {
    let items = Vec::from_iter(machine.items(None));
    let of_kv = Vec::from_iter(kv.items(None));
    alike(&items, &of_kv)?;
    for ((place, item), (key, value)) in items.iter().zip(&of_kv) {
        same!(Mvcc::item_size(place, item), Kv::item_size(key, value), "the size of an item");
    }
    alike(&Vec::from_iter(machine.changes(&before.machine)), &Vec::from_iter(kv.changes(&before.kv)))?;
    snapshot::check(&before.machine, machine)?;
    let keys = |start: &str, limit| kv::Query::Keys { prefix: "".into(), start: start.into(), limit };
    for query in [kv::Query::Get("".into()), kv::Query::Get("a".into()), keys("", 9), keys("a", 1)] {
        let ours = Query::from(query.clone());
        alike(&(ours.clone(), machine.query(&ours)), &(query.clone(), kv.query(&query)))?;
        let mut raised = machine.clone();
        raised.raise_level(2);
        same!(raised.query(&ours), Answer::Outdated, "the answer to a query without a caller after the raise");
    }
    // Without users, the version must not follow the floor.
    let users = kv.get(&"".into());
    same!(machine.permissions(), (if users.val.is_empty() { 0 } else { users.ver }, users.val), "the users");
    let read = machine.read(&Caller::Anonymous, &Read::Get("a".into())).result.err();
    let watch = machine.poll(&Caller::Anonymous, &machine.watch(KeyRange::all(), 1), 0).err();
    same!([read, watch], [Some(Error::LevelTooLow), Some(Error::LevelTooLow)], "the refusals of a read and a watch");
    let mut recovered = machine.clone();
    recovered.leave_revisions_behind(1, 1);
    ensure!(recovered == *machine, "a recovery gives the machine revisions");
    Ok(())
}

pub fn explore() -> Found {
    let mut steps = vec![Command::Collect { keep: 0 }, Command::Collect { keep: 1 }, Command::RaiseFloor { to: 2 }];
    for key in ["", "a", "é\"\0"] {
        steps.extend(["", "x"].map(|val| legacy_write(&[(key, val, None)], false)));
    }
    steps.extend([FLOOR_MAX + 1, VERSION_MAX].map(|ver| legacy_write(&[("a", "", Some(ver))], false)));
    steps.extend([false, true].map(|atomic| legacy_write(&[("b", "y", None), ("a", "y", Some(1))], atomic)));
    steps.extend([txn([put("a", "x")]), call(Request::SetHistory(0)), Maintenance::Trim(1).into()]);
    steps.push(legacy_write(&[("a", "x", Some(u64::MAX))], false));
    let start = (vec!["the machine is empty".into()], Ok(Default::default()));
    Commands { steps, depth: 3, last: Vec::new() }.search(vec![start], apply, inspect)
}
