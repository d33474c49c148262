//! The shared state and the error type of the operations at feature levels 0 and 1, which are
//! called legacy operations.

use super::auth_cache::AuthCache;
use super::deduplication::{DeduplicationTables, TABLE_COUNT};
use crate::service::auth::Authorizer;
use crate::service::node::Node;
use crate::service::request::{Context, Error};
use paxos_model::mvcc::{self, Reply, Response, Returned, Revision};
use paxos_model::replica::message::Done;
use paxos_runtime::node::Consistency;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

/// The revision in replies at levels 0 and 1, which have no revisions. At level 2, revisions begin
/// at 1.
pub(crate) const NO_REVISION: Revision = 0;

/// The reason why a legacy operation has failed.
pub(crate) enum Failure {
    /// The cluster has reached feature level 2. Nothing was executed, and the caller must retry the
    /// operation with the code for level 2.
    Raised,
    Error(Error),
}

/// The result of a legacy operation.
pub(crate) type LegacyResult<T> = Result<T, Failure>;

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Error(error)
    }
}

impl From<mvcc::Error> for Failure {
    fn from(error: mvcc::Error) -> Failure {
        Failure::Error(error.into())
    }
}

/// Executes operations at feature levels 0 and 1.
pub(crate) struct Legacy {
    pub(super) node: Arc<Node>,
    pub(super) auth: Arc<Authorizer>,
    pub(super) auth_cache: AuthCache,
    /// This node's cached view of the deduplication tables, which record the writes that had an
    /// idempotency key.
    pub(super) tables: DeduplicationTables,
    /// For each deduplication table, the hashed idempotency keys that it held after the last change
    /// of the users. Such a change can alter a key's hash, so a write must also look up the old
    /// hash, usually in another table. With this cache, few writes need to lock that other table.
    pub(super) hashes_at_user_change: [Mutex<Option<HashesAtUserChange>>; TABLE_COUNT],
    /// For each deduplication table, whether it was found not to exist at feature level 2. No table
    /// is created at that level, so later requests skip the lookup.
    pub(super) is_table_gone: [AtomicBool; TABLE_COUNT],
}

/// The hashed idempotency keys of one deduplication table, sorted. They are copied after the users
/// have reached `users_version`, and after all writes that were prepared under earlier users have
/// been applied or can no longer be applied.
pub(super) struct HashesAtUserChange {
    pub(super) users_version: u64,
    pub(super) key_hashes: Vec<u128>,
}

impl Legacy {
    pub(crate) fn new(node: Arc<Node>, auth: Arc<Authorizer>) -> Legacy {
        let (auth_cache, tables, hashes_at_user_change, is_table_gone) = Default::default();
        Legacy { node, auth, auth_cache, tables, hashes_at_user_change, is_table_gone }
    }

    /// Returns the error for an operation that needs feature level 2. Reads the cluster's level
    /// with a linearizable read: the error is [`Failure::Raised`] if the cluster has reached level
    /// 2 by now, and "level too low" otherwise.
    pub(crate) async fn fail_as_unsupported<T>(&self, context: &Context<'_>) -> LegacyResult<T> {
        let state = self.node.confirmed_state(context, Consistency::Linearizable).await?;
        Err(state.machine.released().map_or(Failure::Raised, |_| mvcc::Error::LevelTooLow.into()))
    }
}

/// Returns the result of a legacy command, or [`Failure::Raised`] if the command was applied after
/// the raise to level 2.
pub(super) fn fail_if_level_raised(done: Done<Reply>) -> LegacyResult<Done<Reply>> {
    if matches!(done, Done::Applied(Reply::Outdated)) { Err(Failure::Raised) } else { Ok(done) }
}

/// Wraps `response` in a reply without a revision.
pub(super) fn reply_without_revision(response: Response) -> Returned {
    Returned { revision: NO_REVISION, result: Ok(response), repeated: false, attempt: 0, required: Vec::new() }
}
