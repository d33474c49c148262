//! Restores a backup in atomic parts, each of which may be repeated. The rules are those of
//! [`Restore`].

use super::backups::Backups;
use super::format::format2::Beginning;
use super::revision_jump;
use crate::service::auth::Audited;
use crate::service::level::{require_request_limits, require_revisions_in};
use crate::service::request::{Context, Error, Rejection};
use paxos_model::kv::{Entry, FLOOR_MAX, VERSION_MAX};
use paxos_model::mvcc::limits::RESTORE_BATCH_MAX;
use paxos_model::mvcc::{
    Account, KeyRange, LeaseId, Mvcc, Record, Request, Required, Response, Restore, Revision, Roles,
};
use paxos_runtime::node::Consistency;
use paxos_runtime::{KEY_MAX, VALUE_MAX};
use std::sync::Arc;

/// The most bytes of entries in one batch of a restore. This is enough for one entry with the
/// longest key and the longest value.
const RESTORE_BYTES_MAX: usize = VALUE_MAX + KEY_MAX + 512;
/// What an entry counts for in a batch, beside its key and its value.
const ENTRY_BYTES: usize = 24;
/// What the audit trail calls each part.
const ACTION: &str = "restore";

/// What became of a batch of keys.
pub(crate) enum Restored {
    /// So many keys were written, and so many were there already.
    Done { written: usize, present: usize },
    /// The cluster has this other record for one of the keys. Nothing was written.
    Conflict(Record),
}

fn end_batch(audited: Audited, result: Result<Restored, Error>) -> Result<Restored, Error> {
    if let Ok(Restored::Conflict(_)) = result {
        audited.refused();
        return result;
    }
    audited.end(result)
}

impl Backups {
    /// Whether a restore into the empty cluster has begun, and has not ended.
    pub(crate) async fn is_restoring(&self, context: &Context<'_>) -> Result<bool, Error> {
        let state =
            self.auth.authorized_state(context, &Required::Read(KeyRange::all()), Consistency::Linearizable).await?;
        require_revisions_in(&state.machine)?;
        Ok(state.machine.is_restoring())
    }

    /// Raises the revision beyond all that the old cluster can have had, of which `revision` is the
    /// last one known. Returns the new revision.
    pub(crate) async fn begin_restore(&self, context: &Context<'_>, revision: Revision) -> Result<Revision, Error> {
        let jump = self.node.deployment.serving.revision_jump;
        let (revision, clock) = jump.operands(revision, revision_jump::clock_us());
        let raised = self.restore_part(context, "begin", Restore::Begin { revision, clock }).await?;
        revision_jump::log(jump, raised);
        Ok(raised)
    }

    /// Grants those of `leases` that the cluster lacks.
    pub(crate) async fn restore_leases(&self, context: &Context<'_>, leases: Vec<(LeaseId, i64)>) -> Result<(), Error> {
        self.restore_part(context, &format!("{} leases", leases.len()), Restore::Leases(leases)).await.map(drop)
    }

    /// Writes those `records` that the cluster lacks, with their revisions, or none of them.
    ///
    /// The store would let a record replace a key with a lower version. No part of a restore leaves
    /// such a key, so a client has written it, and it is a conflict. A write that is decided
    /// between this read and the batch is not seen.
    pub(crate) async fn restore_records(&self, context: &Context<'_>, records: Vec<Record>) -> Result<Restored, Error> {
        let state =
            self.auth.authorized_state(context, &Required::Write(KeyRange::all()), Consistency::Linearizable).await?;
        // A conflict shows a value, and a role may write without reading.
        self.auth.authorize_against(context, &Required::Read(KeyRange::all()), &state.machine.permissions())?;
        require_revisions_in(&state.machine)?;
        let count = records.len();
        if let Some(present) = first_overwritten(&state.machine, &records) {
            let audited = self.audit.begin(context.caller, ACTION, format!("{count} keys"));
            return end_batch(audited, Ok(Restored::Conflict(present)));
        }
        drop(state);
        self.restore_keys(context, Restore::Records(records), count).await
    }

    /// Writes those `entries` that the cluster lacks, with their versions, or none of them.
    pub(crate) async fn restore_entries(&self, context: &Context<'_>, entries: &[Entry]) -> Result<Restored, Error> {
        let required = required_to_restore(entries.iter().map(|entry| entry.key.clone()).collect());
        self.gate.admit_to(context, Consistency::Linearizable, || required.clone()).await?;
        self.gate.check_restore_count(context, entries.len()).await?;
        if entries.len() > RESTORE_BATCH_MAX {
            return Err(Error::too_many_entries(RESTORE_BATCH_MAX));
        }
        entries.iter().try_for_each(check_entry)?;
        if entries.iter().map(|entry| entry.key.len() + entry.val.len() + ENTRY_BYTES).sum::<usize>()
            > RESTORE_BYTES_MAX
        {
            return Err(Rejection::TooLarge.because(format!("the entries are more than {RESTORE_BYTES_MAX} bytes")));
        }
        self.restore_keys(context, Restore::Entries(entries.to_vec()), entries.len()).await
    }

    /// Raises the floor, the version that absent keys show, and returns it. It follows the keys.
    pub(crate) async fn restore_floor(&self, context: &Context<'_>, floor: u64) -> Result<u64, Error> {
        self.auth.authorize_by_quorum(context, &Required::Write(KeyRange::all())).await?;
        if floor > FLOOR_MAX {
            return Err(Error::invalid(format!("floor is {floor}, and may be at most {FLOOR_MAX}")));
        }
        let audited = self.audit.begin(context.caller, ACTION, format!("the version floor {floor}"));
        match &audited.end(self.store.call(context, Request::Restore(Restore::Floor(floor)), None).await)?.result {
            Ok(Response::Floor(floor)) => Ok(*floor),
            other => Err(Error::unexpected(other)),
        }
    }

    /// Adds the users that the cluster lacks. Returns the names of those that it has in another
    /// form, and keeps so.
    pub(crate) async fn end_restore(
        &self,
        context: &Context<'_>,
        (accounts, roles): (Vec<Account>, Roles),
        enforced: bool,
    ) -> Result<Vec<Arc<str>>, Error> {
        // They are read first, since the caller may have no permission afterwards.
        let users = self.auth.authorize_by_quorum(context, &Required::Write(KeyRange::all())).await?;
        if roles != Roles::default() {
            let state = self.node.confirmed_state(context, Consistency::Linearizable).await?;
            require_request_limits(&state.machine, "roles and passwords")?;
        }
        let differs = |new: &&Account| users.all().iter().any(|old| old.name == new.name && old.account != **new);
        let kept = accounts.iter().filter(differs).map(|account| account.name.clone()).collect();
        let named = |it: &Account| {
            let is_admin = Required::Admin.is_granted_by(&it.permissions) || roles.allow(&it.name, &Required::Admin);
            format!("{}{}", it.name, if is_admin { " (admin)" } else { "" })
        };
        let names: Vec<String> = accounts.iter().map(named).collect();
        let what = format!("end, with the users [{}], enforced: {enforced}", names.join(", "));
        self.restore_part(context, &what, Beginning::end(accounts, roles, enforced)).await?;
        Ok(kept)
    }

    /// Restores a part that has no result, and returns the revision after it.
    async fn restore_part(&self, context: &Context<'_>, what: &str, part: Restore) -> Result<Revision, Error> {
        let audited = self.audit.begin(context.caller, ACTION, what);
        let returned = audited.end(self.store.call(context, Request::Restore(part), None).await)?;
        match &returned.result {
            Ok(Response::Done) => Ok(returned.revision),
            other => Err(Error::unexpected(other)),
        }
    }

    /// Restores a part that has `count` keys.
    async fn restore_keys(&self, context: &Context<'_>, part: Restore, count: usize) -> Result<Restored, Error> {
        let audited = self.audit.begin(context.caller, ACTION, format!("{count} keys"));
        end_batch(audited, self.write_batch(context, part, count).await)
    }

    async fn write_batch(&self, context: &Context<'_>, part: Restore, count: usize) -> Result<Restored, Error> {
        let written = match &self.store.call(context, Request::Restore(part), None).await?.result {
            Ok(Response::Restored { written, .. }) => *written as usize,
            Ok(Response::Conflict(present)) => return Ok(Restored::Conflict(present.clone())),
            // A session answers with what became of the first request that had this number.
            Ok(Response::Written(_)) => 1,
            other => return Err(Error::unexpected(other)),
        };
        Ok(Restored::Done { written, present: count.saturating_sub(written) })
    }
}

/// The first key or tombstone of `store` that one of `records` would replace.
fn first_overwritten(store: &Mvcc, records: &[Record]) -> Option<Record> {
    records.iter().map(|record| (store.get(&record.key), record.ver)).find_map(|(present, ver)| {
        (present.ver < ver && (present.exists() || present.ver > store.floor())).then_some(present)
    })
}

/// What it takes to restore the entries of these keys. A batch that names none, or more than it
/// may, counts as one of all keys: so does the floor.
pub(crate) fn required_to_restore(keys: Vec<Arc<str>>) -> Vec<Required> {
    if !(1..=RESTORE_BATCH_MAX).contains(&keys.len()) {
        return vec![Required::Write(KeyRange::all())];
    }
    keys.into_iter().map(|key| Required::Write(KeyRange::one(key.into()))).collect()
}

/// Refuses an entry that no store can hold.
fn check_entry(entry: &Entry) -> Result<(), Error> {
    let Entry { key, val, ver } = entry;
    if !(1..=KEY_MAX).contains(&key.len()) || val.len() > VALUE_MAX || !(1..=VERSION_MAX).contains(ver) {
        let message = format!("the entry of the key {key:?} is none that a store can have");
        return Err(Error::invalid(message));
    }
    Ok(())
}
