//! Clients that send random transactions, ranges and compactions.

use super::client::Client;
use super::{PREFIX, SHUTDOWN_TIMEOUT, all_keys, leases};
use crate::checker::revisions::history::{
    Act, Compare, Field, KeyRecord, Keys, Op, Outcome, Relation, Response, Revision, Txn,
};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::sleep;

/// The keys are in these groups, each of which has a prefix.
const GROUPS: [&str; 2] = ["a", "b"];
const KEYS_IN_GROUP: u64 = 3;
/// The longest pause between two requests, in milliseconds.
const PAUSE_MS: u64 = 20;

struct Writer<'a> {
    client: Client<'a>,
    /// The records of its last read, against which it compares.
    known: Vec<KeyRecord>,
    compacts: bool,
}

pub(super) async fn run(client: Client<'_>, compacts: bool) {
    let workload = client.workload;
    let mut writer = Writer { client, known: Vec::new(), compacts };
    while !workload.is_stopped() {
        writer.client.choose_user(25);
        let act = writer.act();
        if let Outcome::Done { response: Some(response), .. } = writer.client.ask(act).await
            && let Some(Response::Get { records, .. }) = response.responses.into_iter().next()
        {
            writer.known = records;
        }
        workload.think(writer.client.random.below(PAUSE_MS)).await;
    }
}

/// Only reads, and gives up soon. So it keeps asking a node that is cut off while the other clients
/// wait for that node, and meets it when it is stale.
pub(super) async fn read(mut client: Client<'_>) {
    client.timeout = Some(Duration::from_millis(100));
    while !client.workload.is_stopped() {
        let get = Op::Get { keys: any_keys(&mut client), revision: 0, limit: 0 };
        client.ask(Act::Txn(Txn::unconditional(vec![get]))).await;
        client.workload.think(client.random.below(2 * PAUSE_MS)).await;
    }
}

/// Makes the last revision of a run, which watches must reach.
pub(super) async fn write_last(mut client: Client<'_>) -> Option<Revision> {
    let load = client.workload.load;
    let end = load.now() + SHUTDOWN_TIMEOUT;
    while load.now() < end {
        let put = Op::Put { key: format!("{PREFIX}last"), val: client.unique(), lease: 0 };
        if let Outcome::Done { revision, .. } = client.ask(Act::Txn(Txn::unconditional(vec![put]))).await {
            return Some(revision);
        }
        sleep(Duration::from_millis(20)).await;
    }
    load.report_invalid_answer("no transaction is done after the faults".into());
    None
}

fn key(client: &mut Client<'_>, group: &str) -> String {
    format!("{PREFIX}{group}/{}", client.random.below(KEYS_IN_GROUP))
}

fn keys_in(client: &mut Client<'_>, group: &str) -> Keys {
    if client.random.percent(30) { Keys::Prefix(format!("{PREFIX}{group}/")) } else { Keys::One(key(client, group)) }
}

/// One key, a group, the keys with leases, or all.
pub(super) fn any_keys(client: &mut Client<'_>) -> Keys {
    match client.random.below(5) {
        0 => all_keys(),
        1 => Keys::Prefix(leases::prefix()),
        _ => {
            let group = *client.random.pick(&GROUPS);
            keys_in(client, group)
        }
    }
}

/// Mostly a recent revision. Sometimes one that may be compacted, or may not exist yet.
pub(super) fn any_revision(client: &mut Client<'_>) -> Revision {
    let back = *client.random.pick(&[10, 30, 100, 2000]);
    (client.workload.highest_revision.load(Ordering::Relaxed) + 3 - client.random.below(back) as Revision).max(1)
}

impl Writer<'_> {
    fn percent(&mut self, chance: u64) -> bool {
        self.client.random.percent(chance)
    }

    fn act(&mut self) -> Act {
        match self.client.random.below(if self.compacts { 100 } else { 97 }) {
            0..50 => Act::Txn(self.writing()),
            // It changes nothing, and makes no revision, if the keys are absent.
            50..53 => Act::Txn(Txn::unconditional(vec![Op::Delete(keys_in(&mut self.client, GROUPS[0]))])),
            53..73 => Act::Txn(Txn::unconditional(vec![self.get()])),
            73..85 => Act::Txn(self.reading()),
            85..91 => Act::Local(Txn::unconditional(vec![self.get()])),
            91..97 => Act::Local(self.reading()),
            _ => {
                self.client.guest = None;
                let recorded = self.client.workload.recorded.load(Ordering::Relaxed);
                Act::Compact((recorded - 1 - self.client.random.below(400) as Revision).max(1))
            }
        }
    }

    fn get(&mut self) -> Op {
        let revision = if self.percent(25) { any_revision(&mut self.client) } else { 0 };
        let limit = if self.percent(20) { 2 } else { 0 };
        Op::Get { keys: any_keys(&mut self.client), revision, limit }
    }

    fn compare(&mut self) -> Compare {
        let random = &mut self.client.random;
        let known = if self.known.is_empty() { KeyRecord::default() } else { random.pick(&self.known).clone() };
        let (field, operand) = *random.pick(&[
            (Field::Val, known.val as i64),
            (Field::Version, known.version),
            (Field::CreateRevision, known.create_revision),
            (Field::ModRevision, known.mod_revision),
            (Field::Lease, known.lease),
        ]);
        let relations = [Relation::Equal, Relation::NotEqual, Relation::Less, Relation::Greater];
        let relation = *random.pick(&relations[..if field == Field::Val { 2 } else { 4 }]);
        let is_known = !known.key.is_empty() && random.percent(70);
        let keys = if is_known { Keys::One(known.key) } else { any_keys(&mut self.client) };
        Compare { keys, field, relation, operand }
    }

    fn txn(&mut self, mut branch: impl FnMut(&mut Self) -> Vec<Op>) -> Txn {
        let compares = (0..self.client.random.below(3)).map(|_| self.compare()).collect();
        Txn { compares, success: branch(self), failure: branch(self) }
    }

    fn reading(&mut self) -> Txn {
        self.txn(|writer| vec![writer.get(), writer.get()])
    }

    fn put(&mut self, key: String) -> Op {
        Op::Put { key, val: self.client.unique(), lease: 0 }
    }

    /// Each branch puts a key of one group, and may write the other group, also in a nested
    /// transaction. So it writes no key twice, and the value identifies the request that caused a
    /// revision.
    fn writing(&mut self) -> Txn {
        self.txn(|writer| {
            let first = writer.client.random.below(2) as usize;
            let own = GROUPS[first];
            let other = GROUPS[1 - first];
            let write_other = |writer: &mut Self| match writer.percent(35) {
                true => vec![Op::Delete(keys_in(&mut writer.client, other))],
                false => {
                    let key = key(&mut writer.client, other);
                    vec![writer.put(key)]
                }
            };
            // This takes a key off its lease.
            let key =
                if writer.percent(1) { leases::any_key(&mut writer.client) } else { key(&mut writer.client, own) };
            let mut ops = vec![writer.put(key)];
            match writer.client.random.below(4) {
                0 => {}
                1 => ops.push(Op::Txn(writer.txn(write_other))),
                _ => ops.extend(write_other(writer)),
            }
            if writer.percent(50) {
                let place = writer.client.random.below(ops.len() as u64 + 1) as usize;
                ops.insert(place, writer.get());
            }
            ops
        })
    }
}
