//! The shared state and the error type of the operations at feature levels 0 and 1, which are
//! called legacy operations.

use super::auth_cache::UsersCacheFreshness;
use super::deduplication::{DEDUPLICATION_TABLE_COUNT, DeduplicationTables};
use crate::service::auth::Authorizer;
use crate::service::node::Node;
use crate::service::request::{Context, Error};
use paxos_model::mvcc::{self, Reply, Response, Returned, Revision};
use paxos_model::replica::message::Done;
use paxos_runtime::node::Consistency;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

/// The placeholder revision in replies at feature levels 0 and 1, where the store has no revisions.
/// Real revisions, from feature level 2 on, begin at 1.
pub(crate) const NO_REVISION: Revision = 0;

/// Why an operation that was executed at feature level 0 or 1 has failed.
pub(crate) enum OldLevelError {
    /// The cluster has reached feature level 2. Nothing was executed, and the caller must retry the
    /// operation with the code for level 2.
    Raised,
    Error(Error),
}

/// The result of an operation that is executed at feature level 0 or 1.
pub(crate) type LegacyResult<T> = Result<T, OldLevelError>;

impl From<Error> for OldLevelError {
    fn from(error: Error) -> OldLevelError {
        OldLevelError::Error(error)
    }
}

impl From<mvcc::Error> for OldLevelError {
    fn from(error: mvcc::Error) -> OldLevelError {
        OldLevelError::Error(error.into())
    }
}

/// Executes operations at feature levels 0 and 1.
pub(crate) struct Legacy {
    pub(super) node: Arc<Node>,
    pub(super) auth: Arc<Authorizer>,
    pub(super) auth_cache: UsersCacheFreshness,
    /// This node's cached view of the deduplication tables, which record the writes that had an
    /// idempotency key.
    pub(super) tables: DeduplicationTables,
    /// For each deduplication table, a cache of the idempotency key hashes that it held when the
    /// user accounts last changed. Such a change can alter a key's hash, so a write also has to
    /// look for its old hash, usually in another table. The cache lets most writes skip locking
    /// that table.
    pub(super) hashes_at_user_change: [Mutex<Option<IdempotencyHashesAtUserChange>>; DEDUPLICATION_TABLE_COUNT],
    /// For each deduplication table, whether a lookup at feature level 2 found the table missing.
    /// Tables are no longer created at that level, so later requests skip the lookup.
    pub(super) is_table_gone: [AtomicBool; DEDUPLICATION_TABLE_COUNT],
}

/// The sorted hashes of the idempotency keys that one deduplication table held after a change of
/// the user accounts. `users_version` identifies the change. The hashes are copied only once no
/// write that was prepared before the change can still be applied.
pub(super) struct IdempotencyHashesAtUserChange {
    pub(super) users_version: u64,
    pub(super) key_hashes: Vec<u128>,
}

impl Legacy {
    pub(crate) fn new(node: Arc<Node>, auth: Arc<Authorizer>) -> Legacy {
        Legacy {
            node,
            auth,
            auth_cache: Default::default(),
            tables: Default::default(),
            hashes_at_user_change: Default::default(),
            is_table_gone: Default::default(),
        }
    }

    /// Fails an operation that needs feature level 2. Checks the cluster's feature level with a
    /// linearizable read. If the cluster has reached level 2 by now, the error is
    /// [`OldLevelError::Raised`], so that the caller retries. Otherwise the error is "level too
    /// low".
    pub(crate) async fn fail_as_unsupported<T>(&self, context: &Context<'_>) -> LegacyResult<T> {
        let state = self.node.state_at_consistency(context, Consistency::Linearizable).await?;
        Err(state.machine.released().map_or(OldLevelError::Raised, |_| mvcc::Error::LevelTooLow.into()))
    }
}

/// Returns the result of a command for feature level 0 or 1. Fails with [`OldLevelError::Raised`]
/// if the cluster had already moved to feature level 2 when the command was applied.
pub(super) fn fail_if_feature_level_raised(done: Done<Reply>) -> LegacyResult<Done<Reply>> {
    if matches!(done, Done::Applied(Reply::Outdated)) { Err(OldLevelError::Raised) } else { Ok(done) }
}

/// Wraps `response` in a reply without a revision.
pub(super) fn reply_without_revision(response: Response) -> Returned {
    Returned { revision: NO_REVISION, result: Ok(response), repeated: false, attempt: 0, required: Vec::new() }
}
