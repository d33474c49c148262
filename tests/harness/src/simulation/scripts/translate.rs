//! Translates the requests of a history into those of the store, and its replies back.

use super::{PREFIX, SECOND};
use crate::checker::history::{text_of, val_of};
use crate::checker::revisions::history::{
    self, Act, Compare, Event, Field, KeyRecord, Keys, Op, Outcome, Relation, Response, Txn, TxnResponse, User, Val,
};
use crate::simulation::clients::SessionPosition;
use crate::simulation::{Command, Outcome as NodeOutcome, Request, Time};
use paxos_model::mvcc::{self, Answer, Bytes, Call, Caller, Error, KeyRange, Mvcc, Query, Read, Reply, Returned};
use paxos_model::replica::message::{self, Done};
use std::sync::Arc;

/// The name and the token of the administrator.
pub(super) const ROOT: &str = "root";

/// The caller who may do everything.
pub(crate) fn root() -> Caller {
    caller(None)
}

/// The name and the token of a user.
pub(super) fn name(user: Option<User>) -> Arc<str> {
    user.map_or(ROOT.into(), |user| format!("guest-{user}").into())
}

pub(super) fn caller(user: Option<User>) -> Caller {
    Caller::Token(name(user))
}

pub(super) fn range(keys: &Keys) -> KeyRange {
    match keys {
        Keys::One(key) => KeyRange::one(key.as_str().into()),
        Keys::Prefix(prefix) => KeyRange::prefix(prefix.as_bytes()),
    }
}

fn value(val: Val) -> Bytes {
    text_of(val, 0).as_str().into()
}

fn compare(Compare { keys, field, relation, operand }: &Compare) -> mvcc::Compare {
    let relation = match relation {
        Relation::Equal => mvcc::Relation::Equal,
        Relation::NotEqual => mvcc::Relation::NotEqual,
        Relation::Less => mvcc::Relation::Less,
        Relation::Greater => mvcc::Relation::Greater,
    };
    let target = match field {
        Field::Val => mvcc::Target::Value(value(*operand as Val)),
        Field::Version => mvcc::Target::Version(*operand),
        Field::CreateRevision => mvcc::Target::Create(*operand),
        Field::ModRevision => mvcc::Target::Mod(*operand),
        Field::Lease => mvcc::Target::Lease(*operand),
    };
    mvcc::Compare { keys: range(keys), relation, target }
}

fn operation(op: &Op) -> mvcc::Operation {
    match op {
        Op::Get { keys, revision, limit } => mvcc::Operation::Range(Box::new(mvcc::Range {
            revision: *revision,
            limit: *limit as i64,
            ..mvcc::Range::of(range(keys))
        })),
        Op::Put { key, val, lease } => mvcc::Operation::Put(mvcc::Put {
            key: key.as_str().into(),
            value: value(*val),
            lease: *lease,
            ..mvcc::Put::default()
        }),
        Op::Delete(keys) => mvcc::Operation::Delete(mvcc::Delete { keys: range(keys), previous: false }),
        Op::Txn(nested) => mvcc::Operation::Txn(Box::new(txn(nested))),
    }
}

fn txn(Txn { compares, success, failure }: &Txn) -> mvcc::Txn {
    let [success, failure] = [success, failure].map(|ops| ops.iter().map(operation).collect());
    mvcc::Txn { compares: compares.iter().map(compare).collect(), success, failure }
}

pub(super) fn write(session: SessionPosition, command: Command) -> Request {
    Request::Write { session, act: message::Act::Apply(command) }
}

/// Builds the request for `act`. For a write, calls `session` to get its operation ID.
pub(super) fn request(act: &Act, user: Option<User>, session: impl FnOnce() -> SessionPosition) -> Request {
    let query = |read| Query::Read(Arc::new((caller(user), read)));
    let request = match act {
        Act::Local(asked) => return Request::LocalRead(query(Read::Txn(txn(asked)))),
        Act::Lease(id) => return Request::Read(query(Read::Lease { id: *id, keys: false })),
        Act::Txn(asked) => match txn(asked) {
            txn if txn.is_read_only() => return Request::Read(query(Read::Txn(txn))),
            txn => mvcc::Request::Txn(txn),
        },
        Act::Compact(revision) => mvcc::Request::Compact(*revision),
        Act::Grant { lease, ttl } => mvcc::Request::Grant { id: *lease, ttl: (ttl / SECOND) as i64 },
        Act::Renew(lease) => mvcc::Request::Renew(vec![*lease]),
        Act::Revoke(lease) => mvcc::Request::Revoke(*lease),
    };
    let session = session();
    write(session, Call { attempt: session.is_some().into(), ..Call::new(caller(user), request) }.into())
}

fn record(record: &mvcc::Record) -> Option<KeyRecord> {
    let mvcc::Record { create_revision, mod_revision, version, lease, .. } = *record;
    let key = record.key.as_text()?.to_owned();
    let val = val_of(record.value.as_text()?)?;
    Some(KeyRecord { key, val, create_revision, mod_revision, version, lease })
}

pub(super) fn events(batch: &mvcc::Batch) -> Vec<Event> {
    let shown = |shown| record(shown).expect("a watch shows what clients have written");
    let events = batch.events.iter();
    events.map(|event| Event { record: shown(&event.record), previous: event.previous.as_ref().map(shown) }).collect()
}

fn response(txn: &mvcc::TxnResponse) -> Option<TxnResponse> {
    let one = |one: &mvcc::OperationResponse| match one {
        mvcc::OperationResponse::Range(range) => {
            let records = range.records.iter().map(record).collect::<Option<_>>()?;
            Some(Response::Get { records, count: range.count.try_into().ok()? })
        }
        mvcc::OperationResponse::Put { .. } => Some(Response::Put),
        mvcc::OperationResponse::Delete { deleted, .. } => Some(Response::Deleted((*deleted).try_into().ok()?)),
        mvcc::OperationResponse::Txn(nested) => response(nested).map(Response::Txn),
        _ => None,
    };
    Some(TxnResponse { succeeded: txn.succeeded, responses: txn.responses.iter().map(one).collect::<Option<_>>()? })
}

pub(super) fn returned(answer: &NodeOutcome) -> Option<&Returned> {
    match answer {
        NodeOutcome::Done(Done::Applied(Reply::Returned(returned)))
        | NodeOutcome::Answer { answer: Answer::Returned(returned), .. } => Some(returned),
        _ => None,
    }
}

/// Converts `answer` to the outcome of `act`. Returns `None` if it is invalid for `act`.
pub(super) fn outcome(act: &Act, answer: &NodeOutcome) -> Option<Outcome> {
    use mvcc::Response as Result;
    let Returned { revision, result, .. } = returned(answer)?;
    let done = |response| Outcome::Done { revision: *revision, response };
    Some(match (act, result) {
        (Act::Txn(_) | Act::Local(_), Ok(Result::Txn(txn))) => done(Some(response(txn)?)),
        (Act::Grant { lease, .. }, Ok(Result::Granted { id, .. })) if id == lease => done(None),
        (Act::Renew(_), Ok(Result::Renewed(ttls))) if *ttls == [None] => Outcome::NoLease,
        (Act::Compact(_) | Act::Revoke(_), Ok(Result::Done))
        | (Act::Renew(_), Ok(Result::Renewed(_)))
        | (Act::Lease(_), Ok(Result::Lease(Some(_), _))) => done(None),
        (Act::Lease(_), Ok(Result::Lease(None, _))) | (_, Err(Error::LeaseNotFound)) => Outcome::NoLease,
        (_, Err(Error::Compacted(oldest))) => Outcome::Compacted { oldest: *oldest },
        (_, Err(Error::FutureRevision)) => Outcome::FutureRevision,
        (_, Err(Error::Denied(..) | Error::UnknownCaller)) => Outcome::Denied,
        (Act::Local(_), Err(Error::LevelTooLow)) => Outcome::Refused,
        _ => return None,
    })
}

/// A read of all keys that `store` answers at once. `act` says what the read promises.
pub(super) fn read_all(store: &Mvcc, node: usize, now: Time, act: fn(Txn) -> Act) -> history::Request {
    let all = Txn::unconditional(vec![Op::Get { keys: Keys::Prefix(PREFIX.into()), revision: 0, limit: 0 }]);
    let answer = Answer::Returned(store.read(&root(), &Read::Txn(txn(&all))).into());
    let act = act(all);
    let outcome = outcome(&act, &NodeOutcome::Answer { applied: 0, answer }).expect("the keys can be read");
    history::Request { node, user: None, begin: now, end: now, act, outcome }
}
