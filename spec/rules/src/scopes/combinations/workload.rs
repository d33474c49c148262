//! The commands and queries that clients and the operator send to each state machine in a random
//! run.

use super::Draw;
use crate::engine::Random;
use crate::properties::specified::Specified;
use crate::scopes::blocks;
use crate::store::messages::{Question, RaisedStore};
use crate::store::standalone::requests::{
    call, call_by, delete, first_token, if_exists, put, put_leased, set_user, txn,
};
use paxos_consensus::kv::{self, Kv};
use paxos_store::{Caller, KeyRange, Range, Read, Request, TokenChange};

pub(super) trait Workload: Specified {
    /// A random client write. `value` is unique to this write.
    fn write(random: &mut Random, value: &str) -> Self::Command;

    fn read(random: &mut Random) -> Self::Query;

    /// A write that no client can observe, and that takes up as much space in the log as `value`.
    fn filler_write(key: &str, value: &str) -> Self::Command;
}

impl Workload for Kv {
    fn write(_: &mut Random, value: &str) -> kv::Command {
        Kv::filler_write("k", value)
    }

    fn read(_: &mut Random) -> kv::Query {
        kv::Query::Get("k".into())
    }

    fn filler_write(key: &str, value: &str) -> kv::Command {
        blocks::put(0, key, value, None).command
    }
}

impl Workload for RaisedStore {
    fn write(random: &mut Random, value: &str) -> paxos_store::Command {
        let key = random.pick(&["a", "b", "c"]);
        match random.next_below(10) {
            0 | 1 => call(Request::Txn(if_exists(key, vec![delete(key, "")], vec![put(key, value)]))),
            2 => call(Request::Grant { id: 1, ttl: random.pick(&[5, 9]) }),
            3 => txn([put_leased(key, value, 1)]),
            4 => call(if random.one_in(2) { Request::Renew(vec![1]) } else { Request::Revoke(1) }),
            5 => call(Request::Compact(random.pick(&[2, 3]))),
            6 => first_token("one", false),
            7 => call_by("r", set_user(key, &[random.pick(&["read:a", "write:"])], TokenChange::KeepOr(key.into()))),
            _ => txn([put(key, value)]),
        }
    }

    fn read(random: &mut Random) -> Question {
        match random.next_below(4) {
            0 => Question::Watch(random.pick(&[1, 3])),
            1 => Question::Read(Caller::Anonymous, Read::Lease { id: 1, keys: true }),
            _ => Question::Read(Caller::Anonymous, Read::Range(Range::of(KeyRange::all()))),
        }
    }

    /// Every answer shows the revision, so this write has a condition that fails and changes
    /// nothing.
    fn filler_write(key: &str, value: &str) -> paxos_store::Command {
        call(Request::Txn(if_exists(key, vec![put(key, value)], Vec::new())))
    }
}
