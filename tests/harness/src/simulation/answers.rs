//! Interprets a simulated node's answer to a client's request, and records the outcome in the
//! history.

use super::clients::{Client, Doing, Task};
use super::scripts::PREFIX;
use super::{Outcome, Time, raised};
use crate::judge::history::{Act as Asked, Cut, Entry, Listing, NEVER, Outcome as Came, val_of};
use paxos::node::ClientAnswer;
use paxos_model::kv::{self, Written};
use paxos_model::mvcc::{Answer, Error, KeyRange, Mvcc, Reply};
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::executor::Executor;
use paxos_model::replica::message::{Done, Uncertainty};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

/// The outcome of one attempt to get a request answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Attempted {
    /// The node answered the request.
    Answered(Outcome),
    /// The request had the legacy form, and arrived after the cluster was raised to feature level
    /// 2.
    Outdated,
    /// The request was not carried out and never will be.
    Refused,
    /// The request was carried out once or not at all.
    Maybe,
    /// As `Maybe`, and the cluster no longer knows the session of the client.
    SessionLost,
}

impl Attempted {
    pub(crate) fn of(answered: ClientAnswer<Mvcc>, doing: &Doing) -> Attempted {
        match answered {
            ClientAnswer::Outcome(
                Outcome::Done(Done::Applied(Reply::Outdated)) | Outcome::Answer { answer: Answer::Outdated, .. },
            ) if matches!(doing, Doing::Write { .. } | Doing::Read(_) | Doing::Local(..) | Doing::List(_)) => {
                Attempted::Outdated
            }
            // The node has not applied the raise to level 2 yet, or has lost it in a restart.
            ClientAnswer::Outcome(Outcome::Answer { answer: Answer::Returned(returned), .. })
                if matches!(doing, Doing::Local(..)) && returned.result == Err(Error::LevelTooLow) =>
            {
                Attempted::Refused
            }
            ClientAnswer::Outcome(outcome @ (Outcome::Done(_) | Outcome::Answer { .. })) => {
                Attempted::Answered(outcome)
            }
            ClientAnswer::Outcome(Outcome::Refused(_)) | ClientAnswer::Full => Attempted::Refused,
            ClientAnswer::Outcome(Outcome::Unknown(Uncertainty::SessionExpired)) => Attempted::SessionLost,
            ClientAnswer::Outcome(Outcome::Unknown(_)) | ClientAnswer::Interrupted => Attempted::Maybe,
        }
    }
}

fn entry(entry: &kv::Entry) -> Result<Entry, String> {
    let val = val_of(&entry.val).ok_or_else(|| format!("nobody wrote {entry:?}"))?;
    Ok(Entry { val, ver: entry.ver })
}

impl Client {
    /// Records that `task` ended without an answer.
    pub(crate) fn ends_unanswered(&mut self, task: &Task, now: Time) -> Result<(), String> {
        if let (Doing::Script, Some(script)) = (&task.doing, &mut self.script) {
            return script.ends(task, now, None);
        }
        if let Doing::Write { keys, val, ver } = &task.doing {
            let (end, key_outcome) = if task.maybe { (NEVER, Came::Unknown) } else { (now, Came::Refused) };
            for key in keys {
                self.record(key, task, end, Asked::Write { val: *val, ver: *ver }, key_outcome);
            }
        }
        Ok(())
    }

    /// Records the answer to `task`. `applied` is the applied state of the answering node, if it
    /// still runs. For a local read, returns the slot that it observed. Returns an error if the
    /// answer is invalid for the request.
    pub(crate) fn ends_answered(
        &mut self,
        task: &Task,
        now: Time,
        outcome: &Outcome,
        applied: Option<&Executor<Mvcc>>,
    ) -> Result<Option<Slot>, String> {
        let mismatch = || format!("every answer matches its request: {:?} and {outcome:?}", task.doing);
        if let (Doing::Script, Some(script)) = (&task.doing, &mut self.script) {
            return script.ends(task, now, Some(outcome)).map(|()| None);
        }
        let legacy = raised::outcome(&task.request, outcome);
        match (&task.doing, legacy.as_ref().unwrap_or(outcome)) {
            (Doing::Write { keys, val, ver }, Outcome::Done(Done::Applied(Reply::Written(written)))) => {
                if written.len() != keys.len() {
                    return Err(mismatch());
                }
                for (key, written) in keys.iter().zip(written) {
                    let (Written::Applied(shown) | Written::Conflict(shown)) = written;
                    if *shown.key != **key {
                        return Err(mismatch());
                    }
                    let seen = entry(shown)?;
                    let key_outcome = match written {
                        Written::Applied(_) if seen.val == *val => Came::Applied(seen.ver),
                        Written::Applied(_) => return Err(mismatch()),
                        Written::Conflict(_) => Came::Seen(seen),
                    };
                    self.record(key, task, now, Asked::Write { val: *val, ver: *ver }, key_outcome);
                }
            }
            (Doing::Read(key), Outcome::Answer { answer: Answer::Entry(shown), .. }) if *shown.key == **key => {
                self.record(key, task, now, Asked::Read, Came::Seen(entry(shown)?));
            }
            (Doing::Local(key, before), Outcome::Answer { applied, answer: Answer::Entry(shown) })
                if *shown.key == **key =>
            {
                if applied < before {
                    return Err(format!(
                        "local reads never go back at a node: node {} showed slot {before}, and now {applied}",
                        task.node
                    ));
                }
                self.record(key, task, now, Asked::Local, Came::Seen(entry(shown)?));
                return Ok(Some(*applied));
            }
            (Doing::List(prefix), Outcome::Answer { answer: Answer::Keys(keys), .. }) => {
                let keys = keys.iter().map(|key| key.to_string()).collect();
                let listing = Listing { node: task.node, begin: task.begin, end: now, prefix, keys };
                self.history.listings.push(listing);
            }
            (Doing::Backup, Outcome::Answer { .. }) => {
                if let Some(applied) = applied {
                    self.history.cuts.push(cut(task.node, task.begin..now, applied)?);
                }
            }
            (Doing::OpenSession, Outcome::Done(Done::Opened(session))) => self.has_session(*session),
            (Doing::Upkeep, Outcome::Done(Done::Applied(Reply::Collected(_)) | Done::Expired | Done::Set { .. })) => {}
            _ => return Err(mismatch()),
        }
        Ok(None)
    }
}

/// A backup of the whole applied state.
pub(super) fn cut(node: usize, time: Range<Time>, applied: &Executor<Mvcc>) -> Result<Cut, String> {
    let floor = applied.machine.floor();
    let mut entries = BTreeMap::new();
    let all = KeyRange::all();
    for record in applied.machine.records_with_deleted(&all).filter(|record| !record.key.starts_with(PREFIX.as_bytes()))
    {
        let shown = raised::entry(&record).ok_or_else(|| format!("nobody wrote {record:?}"))?;
        entries.insert(shown.key.to_string(), entry(&shown)?);
    }
    let mut hasher = DefaultHasher::new();
    applied.machine.hash(&mut hasher);
    let checksum = format!("{:016x}", hasher.finish());
    Ok(Cut { node, begin: time.start, end: time.end, slot: applied.applied, floor, entries, checksum })
}
