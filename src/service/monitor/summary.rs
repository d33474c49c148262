//! Answers the status requests of client libraries about a node and its cluster. These requests
//! need no particular permission.

use super::database_size::{PAGE_BYTES, database_bytes};
use super::status::{Monitor, bytes_on_disk};
use crate::service::node::AppliedState;
use crate::service::request::{Context, Error};
use paxos_runtime::cluster::Member;
use paxos_runtime::node::{Consistency, Status};
use paxos_store::{Required, Revision};
use std::collections::BTreeMap;

/// The status of a node, as etcd's API reports it.
pub(crate) struct NodeStatusSummary {
    pub(crate) replica: Status,
    pub(crate) revision: Revision,
    pub(crate) database_bytes: u64,
    /// The database size at which new values are refused.
    pub(crate) quota_bytes: u64,
}

/// The answer to a client that asks whether authentication is enabled. The client needs no
/// credentials to ask.
pub(crate) struct AuthStatus {
    pub(crate) is_enabled: bool,
    pub(crate) users_version: u64,
    /// The store's revision. `None` for an unauthenticated caller.
    pub(crate) revision: Option<Revision>,
}

impl Monitor {
    /// Returns the node number that identifies this node in the cluster.
    pub(crate) fn node_number(&self) -> u64 {
        self.node.about.node
    }

    /// Returns the addresses of each member, as far as this node knows them.
    pub(crate) fn member_addresses(&self) -> BTreeMap<u64, Member> {
        self.node.members.all()
    }

    /// Returns whether this node refuses new values because it is out of disk space or memory.
    pub(crate) fn is_out_of_disk_or_memory(&self) -> bool {
        let lacks_space = self.node.status().borrow().full;
        lacks_space || self.node.is_out_of_memory()
    }

    async fn state_for_authenticated_caller(
        &self,
        context: &Context<'_>,
        consistency: Consistency,
    ) -> Result<AppliedState, Error> {
        self.auth.authorize(context, &Required::User, consistency).await?;
        self.auth.read_node_state_if_authorized(context, &Required::User, consistency).await
    }

    /// Returns the revision that this node has applied.
    pub(crate) async fn applied_revision(&self, context: &Context<'_>) -> Result<Revision, Error> {
        Ok(self.state_for_authenticated_caller(context, Consistency::Local).await?.machine.revision())
    }

    pub(crate) async fn status_summary(&self, context: &Context<'_>) -> Result<NodeStatusSummary, Error> {
        self.auth.authorize(context, &Required::User, Consistency::Local).await?;
        let store_bytes = bytes_on_disk(&self.node.about.data).await.filter(|bytes| *bytes > 0);
        let store_bytes = store_bytes.unwrap_or_else(|| self.node.health_samples().disk_space().0.used.max(PAGE_BYTES));
        let quota_bytes = self.quota_bytes(self.store_stats().await.ok().flatten());
        let store = &self.state_for_authenticated_caller(context, Consistency::Local).await?.machine;
        let replica = self.node.status().borrow().clone();
        let database_bytes =
            database_bytes(self.record_size_cache.measure_keys_and_history_bytes(store).await, store_bytes);
        Ok(NodeStatusSummary { replica, revision: store.revision(), database_bytes, quota_bytes })
    }

    /// Checks that the caller may request a hash of the store. A user who has only etcd-style roles
    /// needs the role `root`.
    pub(crate) async fn authorize_hash_request(&self, context: &Context<'_>) -> Result<(), Error> {
        let store = &self.state_for_authenticated_caller(context, Consistency::Local).await?.machine;
        Ok(self
            .auth
            .user_table_from_record(&store.permissions())
            .authorize_data_hash_request(&context.caller.to_store_caller())?)
    }

    /// Returns whether authentication is enabled. Needs no credentials, but refuses an invalid
    /// token, so that its client logs in again.
    pub(crate) async fn auth_status(&self, context: &Context<'_>) -> Result<AuthStatus, Error> {
        let (permissions, revision) = match self.state_for_authenticated_caller(context, Consistency::Local).await {
            Ok(state) => (state.machine.permissions(), Some(state.machine.revision())),
            Err(Error::Rejected(..)) if !context.caller.has_token() => {
                (self.auth.published_permissions(context).await?, None)
            }
            Err(error) => return Err(error),
        };
        let users = self.auth.user_table_from_record(&permissions);
        Ok(AuthStatus { is_enabled: users.are_enforced(), users_version: users.version(), revision })
    }
}
