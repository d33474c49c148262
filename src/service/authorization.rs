//! Authenticates and authorizes callers.
//!
//! An operation is authorized when it begins, by the newest users that this node knows. They must
//! have been confirmed by a linearizable read within [`VALID`](super::auth_cache::VALID), and a
//! change of the users waits that long before it is answered. So a change is in force at every node
//! by the time it is acknowledged. Local reads and the state of a node must work without a quorum,
//! so for them no confirmation is needed.
//!
//! The node may apply more of the log while the operation waits. So whatever shows state, or
//! changes the users, is authorized again against the very state that answers it.
//!
//! Only writes of one key depend on a clock. Every other change is authorized by a linearizable
//! read before it is proposed: [`Service::authorize_by_quorum`].

use super::caller::Identity;
use super::context::{Consistency, Context};
use super::error::Error;
use super::permission::Required;
use super::state::Service;
use paxos_model::replica::executor::Executor;
use paxos_runtime::Machine;
use paxos_runtime::machine::users::Users;
use paxos_runtime::machine::{Hosted, PermissionsRecord};
use std::sync::Arc;
use tokio::time::timeout_at;

impl Service {
    /// Who the caller is. `None` if there are no users, so that everybody may do everything.
    ///
    /// An API needs this only to refuse a caller before it reports a mistake in the request.
    pub(crate) async fn authenticate(
        &self,
        context: &Context<'_>,
        consistency: Consistency,
    ) -> Result<Option<Arc<Identity>>, Error> {
        let Some(cache) = &self.auth else { return Ok(None) };
        let record = self.published_permissions(context).await?;
        let (mut users, is_confirmed) = cache.newest(&record);
        if consistency == Consistency::Linearizable && !is_confirmed {
            // A removed node answers with the addresses of the members, which are not for anybody.
            if self.is_removed() && !context.caller.has_credentials() {
                context.caller.identify(&users?)?;
            }
            self.confirm(context.deadline, consistency).await?;
            (users, _) = cache.newest(&record);
        }
        context.caller.identify(&users?)
    }

    /// The permissions of the state that this node has applied. A node that starts first applies
    /// the log that it has stored.
    pub(super) async fn published_permissions(&self, context: &Context<'_>) -> Result<PermissionsRecord, Error> {
        if let Some(record) = self.permissions.borrow().clone() {
            return Ok(record);
        }
        let mut permissions = self.permissions.clone();
        let published = timeout_at(context.deadline, permissions.wait_for(Option::is_some)).await;
        let record = published.ok().and_then(|record| record.ok()?.clone());
        record.ok_or_else(|| Error::read_failed("the node does not say which users there are"))
    }

    /// Refuses a caller who lacks the `required` permission, or uses the session of another user.
    pub(super) async fn authorize(
        &self,
        context: &Context<'_>,
        required: &Required,
        consistency: Consistency,
    ) -> Result<Option<Arc<Identity>>, Error> {
        let identity = self.authenticate(context, consistency).await?;
        if let Some(identity) = &identity {
            identity.check(required)?;
            context.session.as_ref().map_or(Ok(()), |session| identity.check_session(Some(&session.name)))?;
        }
        Ok(identity)
    }

    /// Like [`Service::authorize`], by users that a quorum confirms now. So a node that was
    /// suspended, with all of its clocks, lets in nobody who was removed meanwhile.
    pub(super) async fn authorize_by_quorum(
        &self,
        context: &Context<'_>,
        required: &Required,
    ) -> Result<Option<Arc<Identity>>, Error> {
        if self.auth.is_some() {
            self.confirm(context.deadline, Consistency::Linearizable).await?;
        }
        self.authorize(context, required, Consistency::Local).await
    }

    /// The users in the state that has this `record`.
    pub(super) fn users_of(&self, record: &PermissionsRecord) -> Result<Arc<Users>, Error> {
        self.auth.as_ref().map_or_else(|| Ok(Arc::default()), |cache| cache.exactly(record))
    }

    /// Refuses a caller who lacks the `required` permission in the state that has this `record`.
    pub(super) fn authorize_against(
        &self,
        context: &Context<'_>,
        required: &Required,
        record: &PermissionsRecord,
    ) -> Result<Option<Arc<Identity>>, Error> {
        let Some(cache) = &self.auth else { return Ok(None) };
        let identity = context.caller.identify(&cache.exactly(record)?)?;
        identity.as_ref().map_or(Ok(()), |identity| identity.check(required))?;
        Ok(identity)
    }

    /// What `look` finds in what the node has published, if the caller has the `required`
    /// permission at that moment. It does not wait for the node loop, which may hang.
    pub(super) async fn authorized_look<T>(
        &self,
        context: &Context<'_>,
        required: &Required,
        look: impl Fn() -> T,
    ) -> Result<T, Error> {
        if self.auth.is_none() {
            return Ok(look());
        }
        loop {
            let record = self.published_permissions(context).await?;
            let found = look();
            if self.published_permissions(context).await?.0 == record.0 {
                self.authorize_against(context, required, &record)?;
                return Ok(found);
            }
        }
    }

    /// A copy of the applied state, in which the caller has the `required` permission.
    pub(super) async fn authorized_state(
        &self,
        context: &Context<'_>,
        required: &Required,
        consistency: Consistency,
    ) -> Result<Executor<Machine>, Error> {
        let confirmed = self.confirm(context.deadline, consistency).await?;
        let state = self.applied_state(context.deadline, confirmed).await?;
        self.authorize_against(context, required, &state.machine.permissions())?;
        Ok(state)
    }
}
