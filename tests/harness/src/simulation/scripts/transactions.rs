//! The script that sends random transactions on a few keys.

use super::{PREFIX, ScriptState, ScriptStep};
use crate::checker::revisions::history::{
    Act, Compare, Field, KeyRecord, Keys, Op, Outcome, Relation, Request, Response, Txn,
};
use crate::random::Random;
use std::collections::BTreeMap;

pub(super) const KEYS: [&str; 6] = ["r/a/0", "r/a/1", "r/a/2", "r/b/0", "r/b/1", "r/b/2"];
const GROUPS: [&str; 2] = ["r/a/", "r/b/"];
const DEPTH_MAX: u32 = 3;

/// One key, a group of keys, or those of all scripts.
pub(super) fn some_keys(random: &mut Random) -> Keys {
    match random.below(6) {
        0..3 => Keys::One((*random.pick(&KEYS)).into()),
        3 | 4 => Keys::Prefix((*random.pick(&GROUPS)).into()),
        _ => Keys::Prefix(PREFIX.into()),
    }
}

#[derive(Default)]
pub(super) struct Transactor {
    /// The records that it has last read, so that its compares often hold.
    known: BTreeMap<String, KeyRecord>,
}

impl Transactor {
    pub(super) fn next(&mut self, state: &mut ScriptState, last: Option<Request>) -> ScriptStep {
        if let Some(Request { outcome: Outcome::Done { response: Some(response), .. }, .. }) = last {
            for response in response.responses {
                if let Response::Get { records, .. } = response {
                    self.known.extend(records.into_iter().map(|record| (record.key.clone(), record)));
                }
            }
        }
        ScriptStep::Ask(match state.random.below(10) {
            0 => Act::Local(self.txn(state, 1, &mut Vec::new())),
            1..3 => Act::Txn(self.txn(state, 1, &mut Vec::new())),
            _ => Act::Txn(self.txn(state, 1, &mut KEYS.to_vec())),
        })
    }

    /// A transaction that writes only keys of `free`, and takes them out: no key may be written
    /// twice.
    fn txn(&self, state: &mut ScriptState, depth: u32, free: &mut Vec<&str>) -> Txn {
        let compares: Vec<Compare> = (0..state.random.below(3)).map(|_| self.compare(&mut state.random)).collect();
        let mut other = free.clone();
        let success = self.branch(state, depth, free);
        let failure = if compares.is_empty() { Vec::new() } else { self.branch(state, depth, &mut other) };
        free.retain(|key| other.contains(key));
        Txn { compares, success, failure }
    }

    fn compare(&self, random: &mut Random) -> Compare {
        let key = *random.pick(&KEYS);
        let known = self.known.get(key).cloned().unwrap_or_default();
        let (field, operand) = *random.pick(&[
            (Field::Val, known.val as i64),
            (Field::Version, known.version),
            (Field::CreateRevision, known.create_revision),
            (Field::ModRevision, known.mod_revision),
            (Field::Lease, known.lease),
        ]);
        let relations = [Relation::Equal, Relation::NotEqual, Relation::Less, Relation::Greater];
        let relation = *random.pick(&relations[..if field == Field::Val { 2 } else { 4 }]);
        let keys = if random.percent(80) { Keys::One(key.into()) } else { some_keys(random) };
        Compare { keys, field, relation, operand }
    }

    fn branch(&self, state: &mut ScriptState, depth: u32, free: &mut Vec<&str>) -> Vec<Op> {
        (0..state.random.within(1..4)).map(|_| self.op(state, depth, free)).collect()
    }

    fn op(&self, state: &mut ScriptState, depth: u32, free: &mut Vec<&str>) -> Op {
        let keys = some_keys(&mut state.random);
        let is_free = KEYS.iter().all(|key| !keys.contains(key) || free.contains(key));
        match state.random.below(10) {
            0..4 if !free.is_empty() => {
                let key = free.swap_remove(state.random.below(free.len() as u64) as usize);
                Op::Put { key: key.into(), val: state.unique(), lease: 0 }
            }
            // The whole prefix has the lock and its counter, too.
            4 | 5 if is_free && keys != Keys::Prefix(PREFIX.into()) => {
                free.retain(|key| !keys.contains(key));
                Op::Delete(keys)
            }
            6 if depth < DEPTH_MAX => Op::Txn(self.txn(state, depth + 1, free)),
            _ => {
                let revision = if state.random.percent(30) { state.recent_revision() } else { 0 };
                Op::Get { keys, revision, limit: *state.random.pick(&[0, 0, 1, 2]) }
            }
        }
    }
}
