//! Translates between the history's types and the messages of etcd's API. The numbers are the tags
//! of etcd's fields, as in `src/api/etcd/messages.rs`.

use crate::checker::history::val_of;
use crate::checker::revisions::history::{
    Act, Compare, Event, Field, KeyRecord, Keys, Op, Outcome, Relation, Response, Revision, Txn, TxnResponse, Watch,
};
use crate::workload::grpc::{DELETE_RANGE, Failure, LEASE_GRANT, PUT, RANGE, TXN, code, prefix_end};
use crate::workload::protobuf::{Message, message};

/// Adds the key and the end of the range to `to`, with the given tags.
fn with_keys(to: Message, keys: &Keys, key_tag: u64, end_tag: u64) -> Message {
    match keys {
        Keys::One(key) => to.with(key_tag, key),
        Keys::Prefix(prefix) => to.with(key_tag, prefix).with(end_tag, prefix_end(prefix)),
    }
}

fn compare(Compare { keys, field, relation, operand }: &Compare) -> Message {
    let result = match relation {
        Relation::Equal => 0,
        Relation::Greater => 1,
        Relation::Less => 2,
        Relation::NotEqual => 3,
    };
    let compare = with_keys(message().with_number(1, result), keys, 3, 64);
    match field {
        Field::Version => compare.with_number(2, 0).with_number(4, *operand),
        Field::CreateRevision => compare.with_number(2, 1).with_number(5, *operand),
        Field::ModRevision => compare.with_number(2, 2).with_number(6, *operand),
        Field::Val => compare.with_number(2, 3).with(7, operand.to_string()),
        Field::Lease => compare.with_number(2, 4).with_number(8, *operand),
    }
}

/// Returns the tag of `op` in `RequestOp` and in `ResponseOp`.
fn tag_of(op: &Op) -> u64 {
    match op {
        Op::Get { .. } => 1,
        Op::Put { .. } => 2,
        Op::Delete(_) => 3,
        Op::Txn(_) => 4,
    }
}

fn operation(op: &Op, is_local: bool) -> Message {
    match op {
        Op::Get { keys, revision, limit } => with_keys(message(), keys, 1, 2)
            .with_number(3, *limit as i64)
            .with_number(4, *revision)
            .with_number(7, is_local.into()),
        Op::Put { key, val, lease } => message().with(1, key).with(2, val.to_string()).with_number(3, *lease),
        Op::Delete(keys) => with_keys(message(), keys, 1, 2),
        Op::Txn(nested) => transaction(nested, is_local),
    }
}

fn transaction(txn: &Txn, is_local: bool) -> Message {
    let compares = txn.compares.iter().map(|it| (1, compare(it)));
    let in_branch = |tag, op| (tag, message().with(tag_of(op), operation(op, is_local)));
    let branches = txn.success.iter().map(|op| in_branch(2, op)).chain(txn.failure.iter().map(|op| in_branch(3, op)));
    compares.chain(branches).fold(message(), |txn, (tag, field)| txn.with(tag, field))
}

/// Returns the operation of `txn` if it has only one, for which etcd has a call of its own.
fn only_operation(txn: &Txn) -> Option<&Op> {
    if let ([], [op], []) = (&txn.compares[..], &txn.success[..], &txn.failure[..]) { Some(op) } else { None }
}

/// Returns the path and the request of the call that performs `act`.
pub(super) fn request(act: &Act) -> (&'static str, Message) {
    let is_local = matches!(act, Act::Local(_));
    match act {
        Act::Txn(txn) | Act::Local(txn) => match only_operation(txn) {
            Some(op @ Op::Get { .. }) => (RANGE, operation(op, is_local)),
            Some(op @ Op::Put { .. }) => (PUT, operation(op, is_local)),
            Some(op @ Op::Delete(_)) => (DELETE_RANGE, operation(op, is_local)),
            Some(Op::Txn(_)) | None => (TXN, transaction(txn, is_local)),
        },
        Act::Compact(revision) => ("/etcdserverpb.KV/Compact", message().with_number(1, *revision)),
        Act::Grant { lease, ttl } => {
            (LEASE_GRANT, message().with_number(1, (ttl / 1_000_000) as i64).with_number(2, *lease))
        }
        Act::Renew(lease) => ("/etcdserverpb.Lease/LeaseKeepAlive", message().with_number(1, *lease)),
        Act::Revoke(lease) => ("/etcdserverpb.Lease/LeaseRevoke", message().with_number(1, *lease)),
        Act::Lease(lease) => ("/etcdserverpb.Lease/LeaseTimeToLive", message().with_number(1, *lease)),
    }
}

fn record(key_value: &Message) -> Option<KeyRecord> {
    Some(KeyRecord {
        key: key_value.text(1),
        create_revision: key_value.number(2),
        mod_revision: key_value.number(3),
        version: key_value.number(4),
        val: val_of(&key_value.text(5))?,
        lease: key_value.number(6),
    })
}

fn response(op: &Op, answer: &Message) -> Option<Response> {
    match op {
        Op::Get { .. } => {
            let records: Vec<KeyRecord> = answer.all(2).iter().map(record).collect::<Option<_>>()?;
            let count = answer.number(4) as usize;
            let has_more = answer.number(3) == 1;
            (has_more == (records.len() < count)).then_some(Response::Get { records, count })
        }
        Op::Put { .. } => Some(Response::Put),
        Op::Delete(_) => Some(Response::Deleted(answer.number(2) as usize)),
        Op::Txn(nested) => txn_response(nested, answer).map(Response::Txn),
    }
}

fn txn_response(txn: &Txn, answer: &Message) -> Option<TxnResponse> {
    let succeeded = answer.number(2) == 1;
    let branch = if succeeded { &txn.success } else { &txn.failure };
    let answers = Some(answer.all(3)).filter(|answers| answers.len() == branch.len())?;
    let responses = branch.iter().zip(answers).map(|(op, answer)| response(op, &answer.all(tag_of(op)).pop()?));
    Some(TxnResponse { succeeded, responses: responses.collect::<Option<_>>()? })
}

/// Converts the result of a call to an outcome. Returns `None` if the result is invalid.
pub(super) fn outcome(act: &Act, result: &Result<Message, Failure>) -> Option<Outcome> {
    let answer = match result {
        Ok(answer) => answer,
        Err(failure) => return refusal(act, failure),
    };
    let ttl = || answer.number(3);
    let response = match act {
        Act::Txn(txn) | Act::Local(txn) => Some(match only_operation(txn) {
            Some(Op::Txn(_)) | None => txn_response(txn, answer)?,
            Some(op) => TxnResponse { succeeded: true, responses: vec![response(op, answer)?] },
        }),
        Act::Renew(_) if ttl() == 0 => return Some(Outcome::NoLease),
        Act::Lease(_) if ttl() == -1 => return Some(Outcome::NoLease),
        _ => None,
    };
    Some(Outcome::Done { revision: answer.revision(), response })
}

fn refusal(act: &Act, failure: &Failure) -> Option<Outcome> {
    let has_any = |codes: [u32; 2]| codes.into_iter().any(|code| failure.has_code(code));
    match failure {
        _ if failure.has_code(code::INTERNAL) => None,
        _ if failure.is_outcome_unknown() => Some(Outcome::Unknown),
        Failure::NotSent => Some(Outcome::Refused),
        // etcd does not report the oldest revision, so this is the least that the error claims.
        _ if failure.says("has been compacted") => Some(Outcome::Compacted { oldest: oldest_named(act)? + 1 }),
        _ if failure.says("is a future revision") => Some(Outcome::FutureRevision),
        _ if failure.says("requested lease not found") => Some(Outcome::NoLease),
        _ if has_any([code::PERMISSION_DENIED, code::UNAUTHENTICATED]) => Some(Outcome::Denied),
        _ if has_any([code::UNAVAILABLE, code::RESOURCE_EXHAUSTED]) => Some(Outcome::Refused),
        _ => None,
    }
}

/// Returns the oldest revision that `act` names.
fn oldest_named(act: &Act) -> Option<Revision> {
    fn in_txn(txn: &Txn) -> Option<Revision> {
        let in_op = |op: &Op| match op {
            Op::Get { revision: revision @ 1.., .. } => Some(*revision),
            Op::Txn(nested) => in_txn(nested),
            _ => None,
        };
        txn.success.iter().chain(&txn.failure).filter_map(in_op).min()
    }
    match act {
        Act::Txn(txn) | Act::Local(txn) => in_txn(txn),
        Act::Compact(revision) => Some(*revision),
        _ => None,
    }
}

pub(super) fn watch_request(watch: &Watch) -> Message {
    let create = with_keys(message(), &watch.keys, 1, 2).with_number(3, watch.start);
    message().with(1, create.with_number(4, 1).with_number(6, watch.previous.into()))
}

/// What a response tells a watcher.
pub(super) enum WatchResponse {
    Nothing,
    /// All changes below `next` have now been delivered.
    Events {
        events: Vec<Event>,
        next: Revision,
    },
    Compacted {
        oldest: Revision,
    },
    Denied,
}

/// Interprets a response as etcd's own client does. Returns `None` if it is invalid.
pub(super) fn watch_response(watch: &Watch, response: &Message) -> Option<WatchResponse> {
    let is_created = response.number(3) == 1;
    let is_cancelled = response.number(4) == 1;
    if let oldest @ 1.. = response.number(5) {
        return Some(WatchResponse::Compacted { oldest });
    }
    if is_cancelled {
        let reason = response.text(6);
        return (reason.contains("permission denied") || reason.contains("auth token"))
            .then_some(WatchResponse::Denied);
    }
    let event = |event: &Message| {
        let previous = event.all(3).first().map_or(Some(None), |previous| record(previous).map(Some))?;
        let record = record(&event.at(2))?;
        let is_deletion = event.number(1) == 1;
        (is_deletion == (record.version == 0)).then_some(Event { record, previous })
    };
    let events: Vec<Event> = response.all(11).iter().map(event).collect::<Option<_>>()?;
    // The header of events may name a later revision than the watch has been sent.
    let next = 1 + events.last().map_or(response.revision(), |event| event.record.mod_revision);
    let says_nothing = if is_created { watch.start > 0 } else { events.is_empty() && next < watch.start };
    Some(if says_nothing { WatchResponse::Nothing } else { WatchResponse::Events { events, next } })
}
