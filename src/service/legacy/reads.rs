//! Reads single keys in clusters whose feature level (protocol version) is below 2. At these levels
//! a query does not tell the state machine who the caller is, so the node checks the caller's
//! permission itself.

use super::state::{Legacy, LegacyResult, OldLevelError, reply_without_revision};
use crate::service::request::{Context, Error, WriteResult};
use paxos_model::kv::{Entry, Written};
use paxos_model::mvcc::{Answer, KeyRange, Query, Read, Record, Required, Response, Returned};
use paxos_model::replica::ballot::Slot;
use paxos_runtime::node::Consistency;
use std::sync::Arc;
use tokio::time::Instant;

/// Converts `entry` to a record without revisions. The missing fields do not matter, because the
/// HTTP API `/kvstore/` returns only the key, the value and the version.
pub(super) fn record_from_entry(Entry { key, val, ver }: Entry) -> Record {
    Record { key: key.into(), value: val.into(), ver, ..Record::default() }
}

/// Converts the state machine's result of a write to the service's answer.
pub(super) fn to_write_result(written: Written) -> WriteResult {
    let is_conflict = matches!(written, Written::Conflict(_));
    let (Written::Applied(entry) | Written::Conflict(entry)) = written;
    WriteResult { record: record_from_entry(entry), is_conflict, repeated: false, revision: None }
}

impl Legacy {
    /// Executes `read`. Also returns the first log slot that was not yet applied in the state that
    /// was read.
    pub(crate) async fn query(
        &self,
        context: &Context<'_>,
        read: &Read,
        consistency: Consistency,
    ) -> LegacyResult<(Arc<Returned>, Slot)> {
        if let Read::Get(key) = read
            && let Some(text) = key.as_text()
        {
            let required = Required::Read(KeyRange::one(key.clone()));
            let (record, applied) =
                self.read_record_with_permission(context, &required, &text.into(), consistency).await?;
            return Ok((Arc::new(reply_without_revision(Response::Record(record))), applied));
        }
        Box::pin(self.fail_as_unsupported(context)).await
    }

    /// Reads a key, and checks that the caller has the `required` permission in the same state of
    /// the store.
    pub(super) async fn read_record_with_permission(
        &self,
        context: &Context<'_>,
        required: &Required,
        key: &Arc<str>,
        consistency: Consistency,
    ) -> LegacyResult<(Record, Slot)> {
        let mut permissions = self.node.permissions().clone();
        permissions.mark_unchanged();
        let (entry, applied) = self.read_entry(context.deadline, key, consistency).await?;
        let unchanged = Some(permissions.borrow()).filter(|record| !record.has_changed()).and_then(|it| it.clone());
        let (found, permissions) = match unchanged {
            Some(permissions) => ((record_from_entry(entry), applied), permissions),
            // The users changed during the read, so it is unknown whether the old or the new
            // permissions apply to the answer. Read the record and the users again from a single
            // state.
            None => {
                let state = self.node.applied_state(context.deadline, applied).await?;
                let entry = state.machine.released().ok_or(OldLevelError::Raised)?.get(key);
                ((record_from_entry(entry), state.applied), state.machine.permissions())
            }
        };
        self.auth.authorize_with_permissions(context, required, &permissions)?;
        Ok(found)
    }

    /// Reads one entry, without authorization.
    pub(super) async fn read_entry(
        &self,
        deadline: Instant,
        key: &Arc<str>,
        consistency: Consistency,
    ) -> LegacyResult<(Entry, Slot)> {
        match self.node.query(deadline, Query::Get(key.clone()), consistency).await? {
            (Answer::Entry(entry), applied) => Ok((entry, applied)),
            (Answer::Outdated, _) => Err(OldLevelError::Raised),
            (other, _) => Err(Error::unexpected_reply(&other).into()),
        }
    }
}
