//! Takes a backup of the whole store as it is at one moment, and restores one in atomic batches.

use super::backup_format::Parts;
use super::context::{Consistency, Context};
use super::error::{Error, Rejection, Unavailable};
use super::permission::{Keys, Required};
use super::state::{BACKUPS_MAX, Service};
use paxos_model::kv::{Command, Entry, FLOOR_MAX, Put, Reply, VERSION_MAX, Written};
use paxos_model::machine::StateMachine;
use paxos_model::replica::message::{Act, Done};
use paxos_runtime::machine::Hosted;
use paxos_runtime::{KEY_MAX, Machine, RESTORE_MAX, VALUE_MAX};
use tokio::sync::{OwnedSemaphorePermit, watch};

/// The most bytes of entries in one batch of a restore. This is enough for one entry with the
/// longest key and the longest value.
const RESTORE_BYTES_MAX: usize = VALUE_MAX + KEY_MAX + 512;

/// The parts of a backup file that are still to be read.
pub(crate) struct Backup {
    parts: Parts,
    stop: watch::Receiver<bool>,
    _permit: OwnedSemaphorePermit,
}

/// What became of a batch of a restore.
pub(crate) enum Restored {
    /// So many entries were written, and so many were there already.
    Done { written: usize, present: usize },
    /// The cluster has this other entry for one of the keys. Nothing was written.
    Conflict(Entry),
}

impl Iterator for Backup {
    type Item = Result<Vec<u8>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if *self.stop.borrow() {
            return Some(Err(Unavailable::Stopping.because("the node stops")));
        }
        self.parts.next().map(Ok)
    }
}

impl Service {
    /// A backup with every write that was decided before the call. The deadline applies only to
    /// this call; the caller may take any time to read the backup.
    pub(crate) async fn backup(&self, context: &Context<'_>) -> Result<Backup, Error> {
        let required = Required::Read(Keys::all());
        self.authorize(context, &required, Consistency::Linearizable).await?;
        let busy =
            |_| Unavailable::Busy.because(format!("{BACKUPS_MAX} backups are being read, as many as there may be"));
        let permit = self.backups.clone().try_acquire_owned().map_err(busy)?;
        let state = self.authorized_state(context, &required, Consistency::Linearizable).await?;
        let parts = Parts::new(&self.about.cluster, state.applied, state.machine);
        Ok(Backup { parts, stop: self.stop.clone(), _permit: permit })
    }

    /// Raises the floor, the version that absent keys show, and returns it. A restore does it last.
    pub(crate) async fn restore_floor(&self, context: &Context<'_>, floor: u64) -> Result<u64, Error> {
        self.authorize_by_quorum(context, &Required::Write(Keys::all())).await?;
        if floor > FLOOR_MAX {
            return Err(Error::invalid(format!("floor is {floor}, and may be at most {FLOOR_MAX}")));
        }
        match self.apply(context, Command::RaiseFloor { to: floor }).await? {
            Reply::Collected(floor) => Ok(floor),
            other @ Reply::Written(_) => Err(Error::unexpected(&other)),
        }
    }

    /// Writes those `entries` that the cluster lacks, with their versions. Writes nothing if any
    /// entry conflicts with an existing one. So a restore may be repeated.
    ///
    /// This takes two steps: find the missing entries in the applied state, then write them with
    /// one atomic command. If the command fails because a key's version changed in between, both
    /// steps are repeated instead of reporting a conflict. The change may be harmless: for example,
    /// the cluster may only have garbage-collected the tombstone of a key that is deleted in the
    /// backup, too.
    pub(crate) async fn restore_entries(&self, context: &Context<'_>, entries: &[Entry]) -> Result<Restored, Error> {
        let required = Required::to_restore(entries.iter().map(|entry| entry.key.clone()).collect());
        for required in &required {
            self.authorize(context, required, Consistency::Linearizable).await?;
        }
        if entries.len() > RESTORE_MAX {
            return Err(Rejection::TooLarge.because(format!("at most {RESTORE_MAX} entries are restored at a time")));
        }
        let puts = entries.iter().map(put).collect::<Result<Vec<Put>, Error>>()?;
        if Machine::size(&Command::Write { puts: puts.clone(), atomic: true }) > RESTORE_BYTES_MAX {
            return Err(Rejection::TooLarge.because(format!("the entries are more than {RESTORE_BYTES_MAX} bytes")));
        }
        let mut session = context.operation();
        loop {
            // This node may be late: only a confirmed state proves a permission or a conflict.
            let confirmed = self.confirm(context.deadline, Consistency::Linearizable).await?;
            let executor = self.applied_state(context.deadline, confirmed).await?;
            let record = executor.machine.permissions();
            required.iter().try_for_each(|required| self.authorize_against(context, required, &record).map(drop))?;
            let lacking = match lacking(executor.machine.clone(), &puts) {
                Ok(lacking) => lacking,
                // The first attempt of the same operation was done, and others wrote a key since.
                Err(_) if session.is_some_and(|(id, _)| executor.answer(&id, false).is_some()) => Vec::new(),
                Err(present) => return Ok(Restored::Conflict(present)),
            };
            // Send the command even if no entry is missing. The request may be a retry in a
            // client's session, and the session then answers with the result of the first attempt.
            let act = Act::Apply(Command::Write { puts: lacking, atomic: true });
            let written = match self.act(context.deadline, session, act).await? {
                Done::Applied(Reply::Written(written)) => written,
                other => return Err(Error::unexpected(&other)),
            };
            if written.iter().all(|written| matches!(written, Written::Applied(_))) {
                // A client may have used the number of an operation with more writes.
                return Ok(Restored::Done {
                    written: written.len(),
                    present: puts.len().saturating_sub(written.len()),
                });
            }
            // The write had a conflict. A client's session caches that result and would return it
            // to a retry, so retry outside the session. That is safe because these writes name
            // their versions, and so are idempotent.
            session = None;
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
fn put(entry: &Entry) -> Result<Put, Error> {
    let Entry { key, val, ver } = entry;
    if !(1..=KEY_MAX).contains(&key.len()) || val.len() > VALUE_MAX || !(1..=VERSION_MAX).contains(ver) {
        let message = format!("the entry of the key {key:?} is none that a store can have");
        return Err(Error::invalid(message));
    }
    Ok(Put { key: key.clone(), val: val.clone(), ver: Some(*ver) })
}
