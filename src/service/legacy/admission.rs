//! Checks the permissions of callers below feature level 2, where the state machine checks no
//! permissions.
//!
//! For a write of one key, the only permission check is the one that the node makes before it
//! submits the write. A quorum must therefore have confirmed this node's copy of the users within
//! the last [`USERS_CONFIRMATION_LIFETIME`](super::auth_cache::USERS_CONFIRMATION_LIFETIME). A
//! change of the users waits that long before it is acknowledged, so by then every node enforces
//! the change.
//!
//! Local reads and the status of a node must work without a quorum, so they need no confirmation.

use super::auth_cache::Timestamp;
use super::state::{Legacy, LegacyResult};
use crate::service::request::Context;
use paxos_runtime::machine::PermissionsRecord;
use paxos_runtime::machine::users::{USERS_KEY, permissions_record_from_entry};
use paxos_runtime::node::Consistency;

impl Legacy {
    /// Returns the permissions to check a caller against. Returns `record`, this node's own copy,
    /// if `consistency` is local or a quorum has recently confirmed that copy. Otherwise fetches
    /// the current permissions with a linearizable read.
    pub(crate) async fn confirmed_permissions(
        &self,
        context: &Context<'_>,
        record: &PermissionsRecord,
        consistency: Consistency,
    ) -> LegacyResult<PermissionsRecord> {
        if consistency == Consistency::Local || self.auth_cache.are_users_recently_confirmed() {
            return Ok(record.clone());
        }
        self.auth.refuse_anonymous_if_removed(context, record)?;
        let began = Timestamp::now();
        let (users, _) = self.read_entry(context.deadline, &USERS_KEY.into(), Consistency::Linearizable).await?;
        // Give the authorizer the users that were just read before marking them as confirmed.
        // Otherwise another request could treat outdated permissions as confirmed.
        self.auth.newest_user_table(&permissions_record_from_entry(users));
        self.auth_cache.record_confirmation(began);
        Ok(self.auth.published_permissions(context).await?)
    }
}
