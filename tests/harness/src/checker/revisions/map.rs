//! The reference model of transactions: evaluates them on a plain map.

use super::history::{Compare, Field, KeyRecord, Keys, Op, Relation, Response, Revision, Txn, TxnResponse};
use std::collections::BTreeMap;

/// The keys that exist.
pub(super) type KeyMap = BTreeMap<String, KeyRecord>;

/// Evaluates a transaction on the state at one revision.
pub(super) struct Evaluation<'a> {
    before: &'a KeyMap,
    revision: Revision,
    /// The state at an old revision, if it is known.
    old: &'a dyn Fn(Revision) -> Option<KeyMap>,
    after: KeyMap,
    /// The events, in their order.
    pub(super) writes: Vec<KeyRecord>,
    /// Whether a read named an old revision whose state is unknown. The response is then
    /// incomplete.
    pub(super) is_partial: bool,
}

fn select<'m>(map: &'m KeyMap, keys: &'m Keys) -> impl Iterator<Item = &'m KeyRecord> {
    map.values().filter(|record| keys.contains(&record.key))
}

fn holds(compare: &Compare, map: &KeyMap) -> bool {
    let holds = |record: &KeyRecord| {
        let field = match compare.field {
            Field::Val => record.val as i64,
            Field::Version => record.version,
            Field::CreateRevision => record.create_revision,
            Field::ModRevision => record.mod_revision,
            Field::Lease => record.lease,
        };
        match compare.relation {
            Relation::Equal => field == compare.operand,
            Relation::NotEqual => field != compare.operand,
            Relation::Less => field < compare.operand,
            Relation::Greater => field > compare.operand,
        }
    };
    match select(map, &compare.keys).next() {
        Some(_) => select(map, &compare.keys).all(holds),
        None => compare.field != Field::Val && holds(&KeyRecord::default()),
    }
}

/// The event that deletes `key`.
pub(super) fn deletion(key: &str, revision: Revision) -> KeyRecord {
    KeyRecord { key: key.to_owned(), mod_revision: revision, ..KeyRecord::default() }
}

impl<'a> Evaluation<'a> {
    /// `before` is the state at `revision`.
    pub(super) fn new(before: &'a KeyMap, revision: Revision, old: &'a dyn Fn(Revision) -> Option<KeyMap>) -> Self {
        Evaluation { before, revision, old, after: before.clone(), writes: Vec::new(), is_partial: false }
    }

    pub(super) fn txn(&mut self, txn: &Txn) -> TxnResponse {
        let succeeded = txn.compares.iter().all(|compare| holds(compare, self.before));
        let branch = if succeeded { &txn.success } else { &txn.failure };
        TxnResponse { succeeded, responses: branch.iter().map(|op| self.op(op)).collect() }
    }

    fn op(&mut self, op: &Op) -> Response {
        let next = self.revision + 1;
        match op {
            Op::Get { keys, revision, limit } => {
                let old = (*revision > 0).then(|| (self.old)(*revision));
                self.is_partial |= old == Some(None);
                let old = old.flatten();
                let mut records: Vec<KeyRecord> = select(old.as_ref().unwrap_or(&self.after), keys).cloned().collect();
                let count = records.len();
                records.truncate(if *limit == 0 { count } else { *limit });
                Response::Get { records, count }
            }
            Op::Put { key, val, lease } => {
                let (create_revision, version) =
                    self.after.get(key).map_or((next, 1), |record| (record.create_revision, record.version + 1));
                let record = KeyRecord {
                    key: key.clone(),
                    val: *val,
                    create_revision,
                    mod_revision: next,
                    version,
                    lease: *lease,
                };
                self.after.insert(key.clone(), record.clone());
                self.writes.push(record);
                Response::Put
            }
            Op::Delete(keys) => {
                let deletions: Vec<KeyRecord> = select(&self.after, keys).map(|it| deletion(&it.key, next)).collect();
                self.after.retain(|key, _| !keys.contains(key));
                let count = deletions.len();
                self.writes.extend(deletions);
                Response::Deleted(count)
            }
            Op::Txn(nested) => Response::Txn(self.txn(nested)),
        }
    }
}

/// The gets, puts and deletes of all branches.
pub(super) fn all_ops(txn: &Txn) -> Vec<&Op> {
    let ops = txn.success.iter().chain(&txn.failure);
    ops.flat_map(|op| if let Op::Txn(nested) = op { all_ops(nested) } else { vec![op] }).collect()
}

/// The gets, puts and deletes that `response` says were done, each with its own response.
pub(super) fn done_ops<'t>(txn: &'t Txn, response: &'t TxnResponse) -> Vec<(&'t Op, &'t Response)> {
    let branch = if response.succeeded { &txn.success } else { &txn.failure };
    let flatten = |pair: (&'t Op, &'t Response)| match pair {
        (Op::Txn(nested), Response::Txn(response)) => done_ops(nested, response),
        _ => vec![pair],
    };
    branch.iter().zip(&response.responses).flat_map(flatten).collect()
}

/// Whether `response` says that keys have changed.
pub(super) fn has_written(txn: &Txn, response: &TxnResponse) -> bool {
    done_ops(txn, response).iter().any(|(_, response)| matches!(response, Response::Put | Response::Deleted(1..)))
}

fn old_revision(op: &Op) -> Option<Revision> {
    if let Op::Get { revision: revision @ 1.., .. } = op { Some(*revision) } else { None }
}

/// The revisions that the gets of all branches name.
pub(super) fn old_revisions(txn: &Txn) -> Vec<Revision> {
    all_ops(txn).into_iter().filter_map(old_revision).collect()
}

/// Returns the old revisions that the executed gets have read.
pub(super) fn revisions_read(txn: &Txn, response: &TxnResponse) -> Vec<Revision> {
    done_ops(txn, response).into_iter().filter_map(|(op, _)| old_revision(op)).collect()
}
