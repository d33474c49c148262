//! Restores a backup as a sequence of atomic requests, each of which is safe to repeat. [`Restore`]
//! defines the rules.

use super::backups::BackupService;
use super::format::format2::BackupPreamble;
use super::revision_jump;
use crate::service::auth::AuditRecord;
use crate::service::request::{Context, Error, RejectionReason};
use paxos_consensus::kv::{Entry, FLOOR_MAX, VERSION_MAX};
use paxos_runtime::node::Consistency;
use paxos_runtime::{KEY_MAX, VALUE_MAX};
use paxos_store::limits::RESTORE_BATCH_MAX;
use paxos_store::{Account, KeyRange, LeaseId, Mvcc, Record, Request, Required, Response, Restore, Revision, Roles};
use std::sync::Arc;

/// The maximum total size, in bytes, of the entries in one batch of a restore. This is enough for
/// one entry with the longest key and the longest value.
const RESTORE_BATCH_BYTES_MAX: usize = VALUE_MAX + KEY_MAX + 512;
/// The overhead of an entry in a batch, in addition to its key and its value, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 24;
/// The action name under which restore requests appear in the audit log.
const AUDIT_ACTION: &str = "restore";

/// The result of restoring one batch of keys.
pub(crate) enum RestoreBatchResult {
    /// The batch was restored: `written` keys were written, and `present` keys existed already.
    Done { written: usize, present: usize },
    /// The cluster has this conflicting record for one of the keys. Nothing was written.
    Conflict(Record),
}

/// Records the `result` of restoring a batch in the audit log, and returns it. A conflict is logged
/// as a refused request.
fn audit_batch_result(
    audited: AuditRecord,
    result: Result<RestoreBatchResult, Error>,
) -> Result<RestoreBatchResult, Error> {
    if let Ok(RestoreBatchResult::Conflict(_)) = result {
        audited.discard_as_refused();
        return result;
    }
    audited.finish_with_result(result)
}

impl BackupService {
    /// Returns whether a restore into the empty cluster has begun and has not finished.
    pub(crate) async fn is_restoring(&self, context: &Context<'_>) -> Result<bool, Error> {
        let state = self
            .auth
            .read_state_if_authorized(context, &Required::Read(KeyRange::all()), Consistency::Linearizable)
            .await?;
        Ok(state.machine.is_restoring())
    }

    /// Begins a restore by raising the revision above any that the old cluster can have reached.
    /// `revision` is the old cluster's last known revision. Returns the new revision.
    pub(crate) async fn begin_restore(&self, context: &Context<'_>, revision: Revision) -> Result<Revision, Error> {
        let jump = self.node.deployment.store.revision_jump;
        let fields = jump.restore_begin_revision_and_clock(revision, revision_jump::unix_time_us());
        let begin = Restore::Begin { revision: fields.revision, clock: fields.clock };
        let raised = self.submit_restore_request(context, "begin", begin).await?;
        revision_jump::warn_about_raised_revision(jump, raised);
        Ok(raised)
    }

    /// Restores those `leases` that the cluster does not have yet. Each is a lease ID with its TTL
    /// in seconds.
    pub(crate) async fn restore_leases(&self, context: &Context<'_>, leases: Vec<(LeaseId, i64)>) -> Result<(), Error> {
        self.submit_restore_request(context, &format!("{} leases", leases.len()), Restore::Leases(leases))
            .await
            .map(drop)
    }

    /// Atomically writes the `records` that the cluster lacks, with their revisions. On a conflict,
    /// writes none of them.
    ///
    /// The state machine would let a record overwrite an existing key that has a lower version.
    /// Such a key cannot come from the restore, so a client must have written it. This function
    /// therefore reads the keys first, and reports a conflict instead of overwriting one. It does
    /// not detect a client's write that is decided after that read and before the batch.
    pub(crate) async fn restore_records(
        &self,
        context: &Context<'_>,
        records: Vec<Record>,
    ) -> Result<RestoreBatchResult, Error> {
        let state = self
            .auth
            .read_state_if_authorized(context, &Required::Write(KeyRange::all()), Consistency::Linearizable)
            .await?;
        // Also require read permission: a conflict reveals a value, and a role may be write-only.
        self.auth.authorize_with_permissions(
            context,
            &Required::Read(KeyRange::all()),
            &state.machine.permissions(),
        )?;
        let count = records.len();
        if let Some(present) = first_conflicting_record(&state.machine, &records) {
            let audited = self.audit.begin_record(context.caller, AUDIT_ACTION, format!("{count} keys"));
            return audit_batch_result(audited, Ok(RestoreBatchResult::Conflict(present)));
        }
        drop(state);
        self.submit_audited_key_batch(context, Restore::Records(records), count).await
    }

    /// Atomically writes the `entries` that the cluster lacks, with their versions. On a conflict,
    /// writes none of them.
    pub(crate) async fn restore_entries(
        &self,
        context: &Context<'_>,
        entries: &[Entry],
    ) -> Result<RestoreBatchResult, Error> {
        let required = permissions_required_for_restore(entries.iter().map(|entry| entry.key.clone()).collect());
        self.auth.check_permissions_early(context, Consistency::Linearizable, || required.clone()).await?;
        if entries.len() > RESTORE_BATCH_MAX {
            return Err(Error::too_many_entries(RESTORE_BATCH_MAX));
        }
        entries.iter().try_for_each(check_restore_entry_limits)?;
        if entries.iter().map(|entry| entry.key.len() + entry.val.len() + ENTRY_OVERHEAD_BYTES).sum::<usize>()
            > RESTORE_BATCH_BYTES_MAX
        {
            return Err(RejectionReason::TooLarge.into_error(format!(
                "the entries of this restore batch take more than {RESTORE_BATCH_BYTES_MAX} bytes"
            )));
        }
        self.submit_audited_key_batch(context, Restore::Entries(entries.to_vec()), entries.len()).await
    }

    /// Raises the version floor (the version reported for keys that do not exist) to at least
    /// `floor`, and returns the resulting floor. Call this after the keys are restored.
    pub(crate) async fn restore_version_floor(&self, context: &Context<'_>, floor: u64) -> Result<u64, Error> {
        self.auth.authorize_by_quorum(context, &Required::Write(KeyRange::all())).await?;
        if floor > FLOOR_MAX {
            return Err(Error::invalid_argument(format!(
                "the version floor (the version reported for missing keys) is {floor}, but the maximum is {FLOOR_MAX}"
            )));
        }
        let audited = self.audit.begin_record(context.caller, AUDIT_ACTION, format!("the version floor {floor}"));
        match &audited
            .finish_with_result(
                self.store.execute_request(context, Request::Restore(Restore::Floor(floor)), None).await,
            )?
            .result
        {
            Ok(Response::Floor(floor)) => Ok(*floor),
            other => Err(Error::unexpected_reply(other)),
        }
    }

    /// Finishes a restore by adding the users that the cluster lacks. Returns the names of the
    /// users that already exist with different data, which are left unchanged.
    pub(crate) async fn finish_restore(
        &self,
        context: &Context<'_>,
        accounts: Vec<Account>,
        roles: Roles,
        enforced: bool,
    ) -> Result<Vec<Arc<str>>, Error> {
        // Read the existing users first, because the caller may lose access once the backup's users
        // are restored.
        let users = self.auth.authorize_by_quorum(context, &Required::Write(KeyRange::all())).await?;
        let differs = |new: &&Account| users.all().iter().any(|old| old.name == new.name && old.account != **new);
        let kept = accounts.iter().filter(differs).map(|account| account.name.clone()).collect();
        let describe = |it: &Account| {
            let is_admin = Required::Admin.is_granted_by(&it.permissions) || roles.allow(&it.name, &Required::Admin);
            format!("{}{}", it.name, if is_admin { " (admin)" } else { "" })
        };
        let names: Vec<String> = accounts.iter().map(describe).collect();
        let what = format!("end, with the users [{}], enforced: {enforced}", names.join(", "));
        self.submit_restore_request(context, &what, BackupPreamble::final_restore_request(accounts, roles, enforced))
            .await?;
        Ok(kept)
    }

    /// Submits a restore request that returns no data. Returns the store's revision after it.
    async fn submit_restore_request(
        &self,
        context: &Context<'_>,
        what: &str,
        part: Restore,
    ) -> Result<Revision, Error> {
        let audited = self.audit.begin_record(context.caller, AUDIT_ACTION, what);
        let returned =
            audited.finish_with_result(self.store.execute_request(context, Request::Restore(part), None).await)?;
        match &returned.result {
            Ok(Response::Done) => Ok(returned.revision),
            other => Err(Error::unexpected_reply(other)),
        }
    }

    /// Submits `part`, a batch of `count` keys to restore, and records the request in the audit
    /// log.
    async fn submit_audited_key_batch(
        &self,
        context: &Context<'_>,
        part: Restore,
        count: usize,
    ) -> Result<RestoreBatchResult, Error> {
        let audited = self.audit.begin_record(context.caller, AUDIT_ACTION, format!("{count} keys"));
        audit_batch_result(audited, self.submit_key_batch(context, part, count).await)
    }

    async fn submit_key_batch(
        &self,
        context: &Context<'_>,
        part: Restore,
        count: usize,
    ) -> Result<RestoreBatchResult, Error> {
        let written = match &self.store.execute_request(context, Request::Restore(part), None).await?.result {
            Ok(Response::Restored { written, .. }) => *written as usize,
            Ok(Response::Conflict(present)) => return Ok(RestoreBatchResult::Conflict(present.clone())),
            // The client has reused the sequence number of an ordinary write, so its session has
            // returned the cached reply to that write.
            Ok(Response::Written(_)) => 1,
            other => return Err(Error::unexpected_reply(other)),
        };
        Ok(RestoreBatchResult::Done { written, present: count.saturating_sub(written) })
    }
}

/// Returns the first key or tombstone in `store` that one of `records` would overwrite.
fn first_conflicting_record(store: &Mvcc, records: &[Record]) -> Option<Record> {
    records.iter().map(|record| (store.get(&record.key), record.ver)).find_map(|(present, ver)| {
        (present.ver < ver && (present.exists() || present.ver > store.floor())).then_some(present)
    })
}

/// Returns the permissions that are required to restore `keys`. If `keys` is empty or longer than a
/// batch may be, write access to all keys is required.
pub(crate) fn permissions_required_for_restore(keys: Vec<Arc<str>>) -> Vec<Required> {
    if !(1..=RESTORE_BATCH_MAX).contains(&keys.len()) {
        return vec![Required::Write(KeyRange::all())];
    }
    keys.into_iter().map(|key| Required::Write(KeyRange::one(key.into()))).collect()
}

/// Fails if the key, the value or the version of `entry` is out of range.
fn check_restore_entry_limits(entry: &Entry) -> Result<(), Error> {
    let Entry { key, val, ver } = entry;
    if !(1..=KEY_MAX).contains(&key.len()) || val.len() > VALUE_MAX || !(1..=VERSION_MAX).contains(ver) {
        let message = format!(
            "cannot restore the key {key:?}: a key must have 1 to {KEY_MAX} bytes, a value at most {VALUE_MAX} bytes, and a version must be 1 to {VERSION_MAX}"
        );
        return Err(Error::invalid_argument(message));
    }
    Ok(())
}
