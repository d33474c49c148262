//! The state of the legacy code, and how its operations end.

use super::auth_cache::AuthCache;
use super::deduplication::{TABLES, Tables};
use crate::service::auth::Authorizer;
use crate::service::node::Node;
use crate::service::request::{Context, Error};
use paxos_model::mvcc::{self, Reply, Response, Returned, Revision};
use paxos_model::replica::message::Done;
use paxos_runtime::node::Consistency;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

/// The revision in a reply of levels 0 and 1. The revisions of level 2 begin at 1.
pub(crate) const NO_REVISION: Revision = 0;

/// Why a legacy operation has no result.
pub(crate) enum Failure {
    /// The cluster is at level 2. Nothing was done, and the operation must be done in that form.
    Raised,
    Error(Error),
}

/// The result of a legacy operation.
pub(crate) type Attempt<T> = Result<T, Failure>;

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

/// Does the operations of levels 0 and 1.
pub(crate) struct Legacy {
    pub(super) node: Arc<Node>,
    pub(super) auth: Arc<Authorizer>,
    pub(super) auth_cache: AuthCache,
    /// What this node knows of writes that have an idempotency key.
    pub(super) tables: Tables,
    /// For each table: a version of the users, and the sorted hashes that the table had once no row
    /// from before that version could be applied. With them, few writes must lock a second table.
    pub(super) final_names: [Mutex<Option<FinalNames>>; TABLES],
    /// For each table: whether a state at level 2 lacks it, so that it never has a row again.
    pub(super) tables_gone: [AtomicBool; TABLES],
}

type FinalNames = (u64, Vec<u128>);

impl Legacy {
    pub(crate) fn new(node: Arc<Node>, auth: Arc<Authorizer>) -> Legacy {
        let (auth_cache, tables, final_names, tables_gone) = Default::default();
        Legacy { node, auth, auth_cache, tables, final_names, tables_gone }
    }

    /// Ends an operation that has no legacy form. A quorum tells whether the level was raised.
    pub(crate) async fn unsupported<T>(&self, context: &Context<'_>) -> Attempt<T> {
        let state = self.node.confirmed_state(context, Consistency::Linearizable).await?;
        Err(state.machine.released().map_or(Failure::Raised, |_| mvcc::Error::LevelTooLow.into()))
    }
}

/// The result of a legacy command, unless the command came after the raise.
pub(super) fn unless_raised(done: Done<Reply>) -> Attempt<Done<Reply>> {
    if matches!(done, Done::Applied(Reply::Outdated)) { Err(Failure::Raised) } else { Ok(done) }
}

/// The reply that stands for `response`.
pub(super) fn reply_with(response: Response) -> Returned {
    Returned { revision: NO_REVISION, result: Ok(response), repeated: false, attempt: 0, required: Vec::new() }
}
