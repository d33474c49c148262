//! `GET /backup` streams the whole store as it was at one moment. `POST /restore` writes one batch
//! of a backup's entries into a cluster, atomically.

use super::errors::{ErrorCode, HttpError};
use super::request::HttpRequest;
use super::response::{self, HttpResponse, entry_of, json_of, unexpected};
use super::rights::{Keys, Touched};
use super::service::{BACKUPS_MAX, Service};
use crate::backup::Parts;
use crate::{KEY_MAX, Machine, RESTORE_MAX, VALUE_MAX};
use futures_util::stream;
use paxos_model::kv::{Command, Entry, FLOOR_MAX, Put, Reply, VERSION_MAX, Written};
use paxos_model::machine::StateMachine;
use paxos_model::replica::message::{Act, Done};
use paxos_runtime::machine::Hosted;
use paxos_runtime::util::strict_json::Object;
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, watch};

/// The most bytes of entries that one `POST /restore` writes. This is enough for one entry with the
/// longest key and the longest value.
const RESTORE_BYTES_MAX: usize = VALUE_MAX + KEY_MAX + 512;

/// The body of a `POST /restore`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum RestoreBody {
    /// Entries to write with their versions.
    Entries(Vec<Object<RestoredEntry>>),
    /// The version that absent keys show. It is restored last.
    Floor(u64),
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RestoredEntry {
    key: Arc<str>,
    val: Arc<str>,
    ver: u64,
}

/// The chunks of a backup that is being sent.
struct BackupStream {
    parts: Parts,
    stop: watch::Receiver<bool>,
    _permit: OwnedSemaphorePermit,
}

impl Iterator for BackupStream {
    type Item = Result<Vec<u8>, &'static str>;

    /// The next chunk, or an error if the node is stopping. The error aborts the connection, so the
    /// client sees that the backup is incomplete.
    fn next(&mut self) -> Option<Self::Item> {
        if *self.stop.borrow() {
            return Some(Err("the node stops"));
        }
        let part = self.parts.next()?;
        metrics::counter!("paxos_http_sent_bytes_total").increment(part.len() as u64);
        Some(Ok(part))
    }
}

impl Service {
    /// `GET /backup`: streams a state that includes every write decided before the request arrived.
    /// The deadline applies only to the start of the response; the client may take any time to read
    /// the rest.
    pub(super) async fn backup(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        request.allow_parameters(&[])?;
        let busy = |_| {
            HttpError::new(ErrorCode::Busy, format!("{BACKUPS_MAX} backups are being read, as many as there may be"))
        };
        let permit = self.backups.clone().try_acquire_owned().map_err(busy)?;
        let confirmed = self.confirm(request, false).await?;
        let executor = self.applied_state(request, confirmed).await?;
        self.admit_by(request, &executor.machine.permissions().1, Touched::Read(Keys::Beginning(String::new())))?;
        let parts = Parts::new(&self.about.cluster, executor.applied, executor.machine);
        let stream = BackupStream { parts, stop: self.stop.clone(), _permit: permit };
        Ok(response::stream(stream::iter(stream)))
    }

    /// `POST /restore`: writes entries of a backup with their original versions, or raises the
    /// floor, the version reported for absent keys. An entry that the cluster already has is
    /// skipped without a conflict, so a restore may be repeated.
    pub(super) async fn restore(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        request.allow_parameters(&[])?;
        match request.json::<RestoreBody>(r#"{"entries": [{"key", "val", "ver"}, …]} or {"floor"}"#)? {
            RestoreBody::Entries(entries) => {
                let entries =
                    entries.into_iter().map(|Object(RestoredEntry { key, val, ver })| Entry { key, val, ver });
                self.restore_entries(request, entries.collect()).await
            }
            RestoreBody::Floor(floor) => self.restore_floor(request, floor).await,
        }
    }

    async fn restore_floor(&self, request: &HttpRequest, floor: u64) -> Result<HttpResponse, HttpError> {
        if floor > FLOOR_MAX {
            return Err(HttpError::new(
                ErrorCode::BadBody,
                format!("floor is {floor}, and may be at most {FLOOR_MAX}"),
            ));
        }
        match self.apply(request, Command::RaiseFloor { to: floor }).await? {
            Reply::Collected(floor) => Ok(json_of(200, &json!({"floor": floor}))),
            other @ Reply::Written(_) => Err(unexpected(&other)),
        }
    }

    /// Writes all entries that the cluster lacks. Writes nothing if any entry conflicts with an
    /// existing one.
    ///
    /// This takes two steps: find the missing entries in the applied state, then write them with
    /// one atomic command. If the command fails because a key's version changed in between, both
    /// steps are repeated instead of reporting a conflict. The change may be harmless: for example,
    /// the cluster may only have garbage-collected the tombstone of a key that is deleted in the
    /// backup, too.
    async fn restore_entries(&self, request: &HttpRequest, entries: Vec<Entry>) -> Result<HttpResponse, HttpError> {
        if entries.len() > RESTORE_MAX {
            let message = format!("at most {RESTORE_MAX} entries are restored at a time");
            return Err(HttpError::new(ErrorCode::TooLarge, message));
        }
        let puts = entries.iter().map(put).collect::<Result<Vec<Put>, HttpError>>()?;
        if Machine::size(&Command::Write { puts: puts.clone(), atomic: true }) > RESTORE_BYTES_MAX {
            let message = format!("the entries are more than {RESTORE_BYTES_MAX} bytes");
            return Err(HttpError::new(ErrorCode::TooLarge, message));
        }
        let mut session = request.session()?;
        let mut confirmed = 0;
        loop {
            let executor = self.applied_state(request, confirmed).await?;
            let lacking = match lacking(executor.machine.clone(), &puts) {
                Ok(lacking) => lacking,
                // The first attempt of the same operation was done, and others wrote a key since.
                Err(_) if session.is_some_and(|(id, _)| executor.answer(&id, false).is_some()) => Vec::new(),
                // This node may be late: only a confirmed state proves the conflict.
                Err(_) if confirmed == 0 => {
                    confirmed = self.confirm(request, false).await?;
                    continue;
                }
                Err(present) => return Ok(entry_of(409, &present)),
            };
            // Send the command even if no entry is missing. The request may be a retry in a
            // client's session, and the session then answers with the result of the first attempt.
            let act = Act::Apply(Command::Write { puts: lacking, atomic: true });
            let written = match self.act(request, session, act).await? {
                Done::Applied(Reply::Written(written)) => written,
                other => return Err(unexpected(&other)),
            };
            if written.iter().all(|written| matches!(written, Written::Applied(_))) {
                let restored = written.len();
                // A client may have used the number of an operation with more writes.
                let present = puts.len().saturating_sub(restored);
                return Ok(json_of(200, &json!({"restored": restored, "present": present})));
            }
            // The write had a conflict. A client's session caches that result and would return it
            // to a retry, so retry outside the session. That is safe because these writes name
            // their versions, and so are idempotent.
            (session, confirmed) = (None, 0);
        }
    }
}

/// Returns those of `puts` that `machine` does not have yet. If a put conflicts with an existing
/// entry, returns that entry as the error.
fn lacking(mut machine: Machine, puts: &[Put]) -> Result<Vec<Put>, Entry> {
    let mut lacking = Vec::new();
    for put in puts {
        let Reply::Written(written) = machine.apply(&Command::Write { puts: vec![put.clone()], atomic: false }) else {
            continue;
        };
        match written.into_iter().next() {
            Some(Written::Conflict(found)) => {
                // If the key is deleted both in the backup and in the cluster, different versions
                // do not count as a conflict. The cluster may have collected the key's tombstone,
                // and then it reports the version floor instead of the key's own version.
                let both_deleted = found.val.is_empty() && put.val.is_empty();
                if !both_deleted && (&found.val, Some(found.ver)) != (&put.val, put.ver) {
                    return Err(found);
                }
            }
            Some(Written::Applied(_)) | None => lacking.push(put.clone()),
        }
    }
    Ok(lacking)
}

/// The write that restores `entry`. An entry that no store can hold is an error.
fn put(entry: &Entry) -> Result<Put, HttpError> {
    let Entry { key, val, ver } = entry;
    if !(1..=KEY_MAX).contains(&key.len()) || val.len() > VALUE_MAX || !(1..=VERSION_MAX).contains(ver) {
        let message = format!("the entry of the key {key:?} is none that a store can have");
        return Err(HttpError::new(ErrorCode::BadBody, message));
    }
    Ok(Put { key: key.clone(), val: val.clone(), ver: Some(*ver) })
}
