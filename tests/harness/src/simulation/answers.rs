//! Interprets a simulated node's answer to a client's request, and records the outcome in the
//! history.

use super::clients::{Client, Task, TaskKind};
use super::scripts::PREFIX;
use super::{Outcome, Time, legacy_requests};
use crate::checker::history::{Act as KeyAct, Backup, Entry, Listing, NEVER, Outcome as KeyOutcome, val_of};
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
pub(crate) enum AttemptResult {
    /// The node answered the request.
    Answered(Outcome),
    /// The request had the legacy form, and arrived after the cluster was raised to feature level
    /// 2.
    Outdated,
    /// The request was not carried out and never will be.
    Refused,
    /// The request was carried out once or not at all.
    Unknown,
    /// As `Unknown`, and the cluster no longer knows the session of the client.
    SessionLost,
}

impl AttemptResult {
    pub(crate) fn from_answer(answered: ClientAnswer<Mvcc>, kind: &TaskKind) -> AttemptResult {
        match answered {
            ClientAnswer::Outcome(
                Outcome::Done(Done::Applied(Reply::Outdated)) | Outcome::Answer { answer: Answer::Outdated, .. },
            ) if matches!(
                kind,
                TaskKind::Write { .. } | TaskKind::Read(_) | TaskKind::Local(..) | TaskKind::List(_)
            ) =>
            {
                AttemptResult::Outdated
            }
            // The node has not applied the raise to level 2 yet, or has lost it in a restart.
            ClientAnswer::Outcome(Outcome::Answer { answer: Answer::Returned(returned), .. })
                if matches!(kind, TaskKind::Local(..)) && returned.result == Err(Error::LevelTooLow) =>
            {
                AttemptResult::Refused
            }
            ClientAnswer::Outcome(outcome @ (Outcome::Done(_) | Outcome::Answer { .. })) => {
                AttemptResult::Answered(outcome)
            }
            ClientAnswer::Outcome(Outcome::Refused(_)) | ClientAnswer::Full => AttemptResult::Refused,
            ClientAnswer::Outcome(Outcome::Unknown(Uncertainty::SessionExpired)) => AttemptResult::SessionLost,
            ClientAnswer::Outcome(Outcome::Unknown(_)) | ClientAnswer::Interrupted => AttemptResult::Unknown,
        }
    }
}

fn entry(entry: &kv::Entry) -> Result<Entry, String> {
    let val = val_of(&entry.val).ok_or_else(|| format!("nobody wrote {entry:?}"))?;
    Ok(Entry { val, ver: entry.ver })
}

impl Client {
    /// Records that `task` ended without an answer.
    pub(crate) fn record_no_answer(&mut self, task: &Task, now: Time) -> Result<(), String> {
        if let (TaskKind::Script, Some(script)) = (&task.kind, &mut self.script) {
            return script.record_result(task, now, None);
        }
        if let TaskKind::Write { keys, val, ver } = &task.kind {
            let (end, key_outcome) =
                if task.may_be_applied { (NEVER, KeyOutcome::Unknown) } else { (now, KeyOutcome::Refused) };
            for key in keys {
                self.record(key, task, end, KeyAct::Write { val: *val, ver: *ver }, key_outcome);
            }
        }
        Ok(())
    }

    /// Records the answer to `task`. `applied` is the applied state of the answering node, if it
    /// still runs. For a local read, returns the slot that it observed. Returns an error if the
    /// answer is invalid for the request.
    pub(crate) fn record_answer(
        &mut self,
        task: &Task,
        now: Time,
        outcome: &Outcome,
        applied: Option<&Executor<Mvcc>>,
    ) -> Result<Option<Slot>, String> {
        let mismatch = || format!("every answer matches its request: {:?} and {outcome:?}", task.kind);
        if let (TaskKind::Script, Some(script)) = (&task.kind, &mut self.script) {
            return script.record_result(task, now, Some(outcome)).map(|()| None);
        }
        let legacy = legacy_requests::outcome(&task.request, outcome);
        match (&task.kind, legacy.as_ref().unwrap_or(outcome)) {
            (TaskKind::Write { keys, val, ver }, Outcome::Done(Done::Applied(Reply::Written(written)))) => {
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
                        Written::Applied(_) if seen.val == *val => KeyOutcome::Applied(seen.ver),
                        Written::Applied(_) => return Err(mismatch()),
                        Written::Conflict(_) => KeyOutcome::Seen(seen),
                    };
                    self.record(key, task, now, KeyAct::Write { val: *val, ver: *ver }, key_outcome);
                }
            }
            (TaskKind::Read(key), Outcome::Answer { answer: Answer::Entry(shown), .. }) if *shown.key == **key => {
                self.record(key, task, now, KeyAct::Read, KeyOutcome::Seen(entry(shown)?));
            }
            (TaskKind::Local(key, before), Outcome::Answer { applied, answer: Answer::Entry(shown) })
                if *shown.key == **key =>
            {
                if applied < before {
                    return Err(format!(
                        "local reads never go back at a node: node {} showed slot {before}, and now {applied}",
                        task.node
                    ));
                }
                self.record(key, task, now, KeyAct::Local, KeyOutcome::Seen(entry(shown)?));
                return Ok(Some(*applied));
            }
            (TaskKind::List(prefix), Outcome::Answer { answer: Answer::Keys(keys), .. }) => {
                let keys = keys.iter().map(|key| key.to_string()).collect();
                let listing = Listing { node: task.node, begin: task.begin, end: now, prefix, keys };
                self.history.listings.push(listing);
            }
            (TaskKind::Backup, Outcome::Answer { .. }) => {
                if let Some(applied) = applied {
                    self.history.backups.push(backup_of(task.node, task.begin..now, applied)?);
                }
            }
            (TaskKind::OpenSession, Outcome::Done(Done::Opened(session))) => self.set_session(*session),
            (
                TaskKind::Maintenance,
                Outcome::Done(Done::Applied(Reply::Collected(_)) | Done::Expired | Done::Set { .. }),
            ) => {}
            _ => return Err(mismatch()),
        }
        Ok(None)
    }
}

/// A backup of the whole applied state.
pub(super) fn backup_of(node: usize, time: Range<Time>, applied: &Executor<Mvcc>) -> Result<Backup, String> {
    let floor = applied.machine.floor();
    let mut entries = BTreeMap::new();
    let all = KeyRange::all();
    for record in applied.machine.records_with_deleted(&all).filter(|record| !record.key.starts_with(PREFIX.as_bytes()))
    {
        let shown = legacy_requests::entry(&record).ok_or_else(|| format!("nobody wrote {record:?}"))?;
        entries.insert(shown.key.to_string(), entry(&shown)?);
    }
    let mut hasher = DefaultHasher::new();
    applied.machine.hash(&mut hasher);
    let checksum = format!("{:016x}", hasher.finish());
    Ok(Backup { node, begin: time.start, end: time.end, slot: applied.applied, floor, entries, checksum })
}
