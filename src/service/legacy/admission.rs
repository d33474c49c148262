//! Admits callers below level 2, where the state machine authorizes nothing.
//!
//! A write of one key is authorized by its admission alone. So a quorum must have confirmed the
//! users within [`VALID`](super::auth_cache::VALID), and a change of the users waits that long
//! before it is answered. A change is then in force at every node by the time it is acknowledged.
//!
//! Local reads and the status of a node must work without a quorum, so they need no confirmation.

use super::auth_cache::Moment;
use super::state::{Attempt, Legacy};
use crate::service::request::Context;
use paxos_runtime::machine::PermissionsRecord;
use paxos_runtime::machine::users::{USERS_KEY, record_of};
use paxos_runtime::node::Consistency;

impl Legacy {
    /// The permissions by which to admit a caller. `record` has those that this node has applied.
    pub(crate) async fn confirm_users(
        &self,
        context: &Context<'_>,
        record: &PermissionsRecord,
        consistency: Consistency,
    ) -> Attempt<PermissionsRecord> {
        if consistency == Consistency::Local || self.auth_cache.is_confirmed() {
            return Ok(record.clone());
        }
        self.auth.refuse_stranger_if_removed(context, record)?;
        let began = Moment::now();
        let (users, _) = self.read(context.deadline, &USERS_KEY.into(), Consistency::Linearizable).await?;
        // The authorizer must know these users before another request relies on the confirmation.
        self.auth.newest_users(&record_of(users));
        self.auth_cache.confirm(began);
        Ok(self.auth.published_permissions(context).await?)
    }
}
