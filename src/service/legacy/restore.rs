//! Restores entries and the version floor (the version reported for keys that do not exist) below
//! feature level 2, where the state machine has no restore command.

use super::reads::record_from_entry;
use super::state::{Legacy, LegacyResult, OldLevelError, fail_if_feature_level_raised};
use crate::service::request::{Context, Error, RejectionReason};
use paxos_model::kv::{Command, Entry, Kv, Put, Reply, Written};
use paxos_model::machine::StateMachine;
use paxos_model::mvcc::{self, Required, Response};
use paxos_model::replica::message::{Act, Done};
use paxos_runtime::RESTORE_MAX;
use paxos_runtime::node::Consistency;

impl Legacy {
    /// Fails if the cluster is below feature level 2, and the number of entries, `count`, exceeds
    /// what one restore command can hold at that level.
    pub(crate) async fn check_restore_entry_count(&self, context: &Context<'_>, count: usize) -> LegacyResult<()> {
        if count <= RESTORE_MAX {
            return Ok(());
        }
        match self.fail_as_unsupported(context).await {
            Err(OldLevelError::Error(Error::Rejected(RejectionReason::LevelTooLow, _))) => {
                Err(Error::too_many_entries(RESTORE_MAX).into())
            }
            other => other,
        }
    }

    /// Raises the version floor (the version reported for keys that do not exist) to `floor`,
    /// unless it is already higher.
    pub(super) async fn restore_version_floor(&self, context: &Context<'_>, floor: u64) -> LegacyResult<Response> {
        match self.node.replicate_command(context, mvcc::Command::RaiseFloor { to: floor }).await? {
            mvcc::Reply::Collected(floor) => Ok(Response::Floor(floor)),
            mvcc::Reply::Outdated => Err(OldLevelError::Raised),
            other => Err(Error::unexpected_reply(&other).into()),
        }
    }

    /// Atomically writes the `entries` that the cluster lacks. On a conflict, writes none of them.
    ///
    /// This takes two steps: find the missing entries in the applied state, then write them with
    /// one atomic command. If the command fails because a key's version changed in between, both
    /// steps are repeated instead of reporting a conflict. The change may be harmless: for example,
    /// the cluster may only have garbage-collected the tombstone of a key that is deleted in the
    /// backup, too.
    pub(super) async fn restore_entries(
        &self,
        context: &Context<'_>,
        required: &[Required],
        entries: &[Entry],
    ) -> LegacyResult<Response> {
        self.check_restore_entry_count(context, entries.len()).await?;
        let put = |Entry { key, val, ver }: &Entry| Put { key: key.clone(), val: val.clone(), ver: Some(*ver) };
        let puts: Vec<Put> = entries.iter().map(put).collect();
        let mut session = context.operation_id_and_acked_sequence();
        loop {
            // This node may lag, so use a linearizable read. A stale state could show outdated
            // permissions, or a conflict that no longer exists.
            let executor = self.node.state_at_consistency(context, Consistency::Linearizable).await?;
            let record = executor.machine.permissions();
            required
                .iter()
                .try_for_each(|required| self.auth.authorize_with_permissions(context, required, &record))?;
            let missing =
                match puts_not_yet_applied(executor.machine.released().ok_or(OldLevelError::Raised)?.clone(), &puts) {
                    Ok(missing) => missing,
                    // An earlier attempt of this operation succeeded, and another client has
                    // written one of the keys since.
                    Err(_) if session.is_some_and(|(id, _)| executor.answer(&id, false).is_some()) => Vec::new(),
                    Err(present) => return Ok(Response::Conflict(record_from_entry(present))),
                };
            // Send the command even if no entry is missing. The request may be a retry in a
            // client's session, and the session then answers with the result of the first attempt.
            let act = Act::Apply(mvcc::Command::Write { puts: missing, atomic: true });
            let written =
                match fail_if_feature_level_raised(self.node.submit_action(context.deadline, session, act).await?)? {
                    Done::Applied(mvcc::Reply::Written(written)) => written,
                    other => return Err(Error::unexpected_reply(&other).into()),
                };
            if written.iter().all(|written| matches!(written, Written::Applied(_))) {
                // The subtraction saturates, because the result may be a cached one of an earlier
                // operation with more writes, if the client has reused that operation's sequence
                // number.
                return Ok(Response::Restored {
                    written: written.len() as u64,
                    present: puts.len().saturating_sub(written.len()) as u64,
                });
            }
            // The write had a conflict. A client's session caches that result and would return it
            // to a retry, so retry outside the session. That is safe because these writes name
            // their versions, and so are idempotent.
            session = None;
        }
    }
}

/// Returns the `puts` that `machine` does not have yet. If a put conflicts with an existing entry,
/// returns that entry as the error.
fn puts_not_yet_applied(mut machine: Kv, puts: &[Put]) -> Result<Vec<Put>, Entry> {
    let mut missing = Vec::new();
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
            Some(Written::Applied(_)) | None => missing.push(put.clone()),
        }
    }
    Ok(missing)
}
