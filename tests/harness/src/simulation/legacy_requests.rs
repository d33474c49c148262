//! Translates legacy requests into those of feature level 2, and their answers back, as the service
//! of a real node does. The same clients can therefore continue with one history after the level is
//! raised.

use super::clients::TaskKind;
use super::scripts::root;
use super::{Command, Outcome, Request};
use paxos_model::kv::{Entry, Put, Written};
use paxos_model::mvcc::{self, Answer, Call, KeyRange, Query, Range, Read, Record, Reply, Response, Restore, Write};
use paxos_model::replica::message::{Act, Done};
use std::sync::Arc;

/// Returns the level 2 form of `request`, or `None` if it needs no translation.
pub(super) fn request(kind: &TaskKind, request: &Request) -> Option<Request> {
    let query = |read| Query::Read(Arc::new((root(), read)));
    Some(match (kind, request) {
        (TaskKind::Read(key), _) => Request::Read(query(Read::Get(key.as_str().into()))),
        (TaskKind::Local(key, _), _) => Request::LocalRead(query(Read::Get(key.as_str().into()))),
        (TaskKind::List(prefix), _) => {
            Request::Read(query(Read::Range(Range::of(KeyRange::prefix(prefix.as_bytes())))))
        }
        (_, Request::Write { session, act: Act::Apply(Command::Write { puts, .. }) }) => {
            let request = if let [put] = &puts[..] {
                let key = put.key.clone().into();
                let value = put.val.clone().into();
                mvcc::Request::Write(Write { key, value, ver: put.ver, ..Write::default() })
            } else {
                // Only a restore writes several keys with chosen versions.
                mvcc::Request::Restore(Restore::Entries(entries(puts)?))
            };
            let call = Call { attempt: session.is_some().into(), ..Call::new(root(), request) };
            Request::Write { session: *session, act: Act::Apply(call.into()) }
        }
        _ => return None,
    })
}

fn entries(puts: &[Put]) -> Option<Vec<Entry>> {
    puts.iter().map(|put| Some(Entry { key: put.key.clone(), val: put.val.clone(), ver: put.ver? })).collect()
}

pub(super) fn entry(record: &Record) -> Option<Entry> {
    Some(Entry { key: record.key.as_text()?.into(), val: record.value.as_text()?.into(), ver: record.ver })
}

/// Returns the legacy form of a level 2 `outcome`, if it has one. `request` is the legacy request.
pub(super) fn outcome(request: &Request, outcome: &Outcome) -> Option<Outcome> {
    match (request, outcome) {
        (_, Outcome::Answer { applied, answer: Answer::Returned(returned) }) => {
            let answer = match returned.result.as_ref().ok()? {
                Response::Record(record) => Answer::Entry(entry(record)?),
                Response::Range(range) => {
                    Answer::Keys(range.records.iter().map(|record| Some(entry(record)?.key)).collect::<Option<_>>()?)
                }
                _ => return None,
            };
            Some(Outcome::Answer { applied: *applied, answer })
        }
        (
            Request::Write { act: Act::Apply(Command::Write { puts, .. }), .. },
            Outcome::Done(Done::Applied(Reply::Returned(returned))),
        ) => {
            let written = match returned.result.as_ref().ok()? {
                Response::Written(record) => vec![Written::Applied(entry(record)?)],
                // A restore shows one key that conflicts, and the keys of a pair are always equal.
                Response::Conflict(record) if puts.iter().any(|put| put.key.as_bytes() == &*record.key) => {
                    let shown = entry(record)?;
                    puts.iter().map(|put| Written::Conflict(Entry { key: put.key.clone(), ..shown.clone() })).collect()
                }
                Response::Restored { written, present: 0 } if *written == puts.len() as u64 => {
                    entries(puts)?.into_iter().map(Written::Applied).collect()
                }
                _ => return None,
            };
            Some(Outcome::Done(Done::Applied(Reply::Written(written))))
        }
        _ => None,
    }
}
