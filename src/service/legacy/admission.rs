//! Admits callers below feature level 2, where the state machine checks no permissions.
//!
//! Admission is the only permission check for a write of one key. A quorum must therefore have
//! confirmed the users within the last [`CONFIRMATION_LIFETIME`](super::auth_cache::CONFIRMATION_LIFETIME), and a change of the
//! users waits that long before it is acknowledged. By then, every node enforces the change.
//!
//! Local reads and the status of a node must work without a quorum, so they need no confirmation.

use super::auth_cache::Timestamp;
use super::state::{Legacy, LegacyResult};
use crate::service::request::Context;
use paxos_runtime::machine::PermissionsRecord;
use paxos_runtime::machine::users::{USERS_KEY, permissions_record};
use paxos_runtime::node::Consistency;

impl Legacy {
    /// Returns the permissions to check a caller against, after a quorum has confirmed them if
    /// necessary. `record` has the permissions that this node has applied.
    pub(crate) async fn confirm_users(
        &self,
        context: &Context<'_>,
        record: &PermissionsRecord,
        consistency: Consistency,
    ) -> LegacyResult<PermissionsRecord> {
        if consistency == Consistency::Local || self.auth_cache.is_confirmed() {
            return Ok(record.clone());
        }
        self.auth.refuse_anonymous_if_removed(context, record)?;
        let began = Timestamp::now();
        let (users, _) = self.read(context.deadline, &USERS_KEY.into(), Consistency::Linearizable).await?;
        // Update the authorizer's cache first, before another request relies on the confirmation.
        self.auth.newest_users(&permissions_record(users));
        self.auth_cache.confirm(began);
        Ok(self.auth.published_permissions(context).await?)
    }
}
