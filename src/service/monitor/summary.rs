//! What a client's library asks about a node and its cluster: any user may know it.

use super::database_size::{DatabaseSize, PAGE_BYTES};
use super::status::{Monitor, bytes_on_disk};
use crate::service::node::State;
use crate::service::request::{Context, Error};
use paxos_model::mvcc::{Required, Revision, Users};
use paxos_runtime::cluster::Member;
use paxos_runtime::node::{Consistency, Status};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) struct Summary {
    pub(crate) replica: Status,
    pub(crate) revision: Revision,
    pub(crate) size: DatabaseSize,
    pub(crate) users: Arc<Users>,
}

impl Monitor {
    /// This node's number.
    pub(crate) fn number(&self) -> u64 {
        self.node.about.node
    }

    /// The addresses of each member, as far as this node knows them.
    pub(crate) fn addresses(&self) -> BTreeMap<u64, Member> {
        self.node.members.all()
    }

    /// Whether this node refuses values, for want of space or of memory.
    pub(crate) fn is_full(&self) -> bool {
        let lacks_space = self.node.status().borrow().full;
        lacks_space || self.node.lacks_memory()
    }

    async fn state_for_users(&self, context: &Context<'_>, consistency: Consistency) -> Result<State, Error> {
        self.gate.authorize(context, &Required::User, consistency).await?;
        self.auth.authorized_state(context, &Required::User, consistency).await
    }

    /// The revision that this node has applied.
    pub(crate) async fn revision(&self, context: &Context<'_>) -> Result<Revision, Error> {
        Ok(self.state_for_users(context, Consistency::Local).await?.machine.revision())
    }

    pub(crate) async fn summary(&self, context: &Context<'_>) -> Result<Summary, Error> {
        self.gate.authorize(context, &Required::User, Consistency::Local).await?;
        let store_bytes = bytes_on_disk(&self.node.about.data).await.filter(|bytes| *bytes > 0);
        let store_bytes = store_bytes.unwrap_or_else(|| self.node.vitals().space().0.used.max(PAGE_BYTES));
        let store = &self.state_for_users(context, Consistency::Local).await?.machine;
        let (replica, users) = (self.node.status().borrow().clone(), self.auth.users_of(&store.permissions()));
        users.authorize_status(&context.caller.for_store())?;
        let size = DatabaseSize::of(&self.node, self.record_bytes.of(&self.node, store).await, store_bytes);
        Ok(Summary { replica, revision: store.revision(), size, users })
    }
}
