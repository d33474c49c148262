//! Restores entries below feature level 2, where the state machine has no command for that.

use super::context::{Consistency, Context};
use super::error::Error;
use super::reads::record_of;
use super::restore::Restored;
use super::state::Service;
use paxos_model::kv::{Command, Entry, Put, Reply, Written};
use paxos_model::machine::StateMachine;
use paxos_model::mvcc::{self, Required};
use paxos_model::replica::message::{Act, Done};
use paxos_runtime::Machine;

impl Service {
    /// This takes two steps: find the missing entries in the applied state, then write them with
    /// one atomic command. If the command fails because a key's version changed in between, both
    /// steps are repeated instead of reporting a conflict. The change may be harmless: for example,
    /// the cluster may only have garbage-collected the tombstone of a key that is deleted in the
    /// backup, too.
    pub(super) async fn restore_released(
        &self,
        context: &Context<'_>,
        required: &[Required],
        puts: &[Put],
    ) -> Result<Restored, Error> {
        let mut session = context.operation();
        loop {
            // This node may be late: only a confirmed state proves a permission or a conflict.
            let confirmed = self.confirm(context.deadline, Consistency::Linearizable).await?;
            let executor = self.applied_state(context.deadline, confirmed).await?;
            let record = executor.machine.permissions();
            required.iter().try_for_each(|required| self.authorize_against(context, required, &record).map(drop))?;
            let lacking = match lacking(executor.machine.released().ok_or(Error::Outdated)?.clone(), puts) {
                Ok(lacking) => lacking,
                // The first attempt of the same operation was done, and others wrote a key since.
                Err(_) if session.is_some_and(|(id, _)| executor.answer(&id, false).is_some()) => Vec::new(),
                Err(present) => return Ok(Restored::Conflict(record_of(present))),
            };
            // Send the command even if no entry is missing. The request may be a retry in a
            // client's session, and the session then answers with the result of the first attempt.
            let act = Act::Apply(mvcc::Command::Write { puts: lacking, atomic: true });
            let written = match self.act(context.deadline, session, act).await? {
                Done::Applied(mvcc::Reply::Written(written)) => written,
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
