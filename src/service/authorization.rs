//! Authenticates and authorizes callers.
//!
//! The rules are those of [`paxos_model::mvcc`] at every feature level. An operation is *admitted*
//! when it begins, by the newest users that this node knows. The node may apply more of the log
//! while the operation waits. So whatever shows state, or changes the users, is authorized again
//! against the very state that answers it. Changes of members, settings and sessions are authorized
//! by a linearizable read before they are proposed: [`Service::authorize_by_quorum`].
//!
//! **From level 2 on**, the state machine authorizes each write when it applies it, and admission
//! only keeps strangers out of the log. This node may lag, so it confirms its users by a
//! linearizable read before it refuses anybody.
//!
//! **Below level 2**, a write of one key is authorized by its admission alone. The users must have
//! been confirmed within [`VALID`](super::auth_cache::VALID), and a change of the users waits that
//! long before it is answered. So a change is in force at every node by the time it is acknowledged.
//!
//! Local reads and the state of a node must work without a quorum, so they need no confirmation.

use super::caller::Identity;
use super::context::{Consistency, Context};
use super::error::Error;
use super::state::Service;
use paxos_model::mvcc::{self, Mvcc, Required, Users};
use paxos_model::replica::executor::Executor;
use paxos_runtime::machine::PermissionsRecord;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long a request that needs no quorum waits for one before it is refused, since its user may
/// be newer than this node's state.
const CATCH_UP_TIME: Duration = Duration::from_millis(250);

impl Service {
    /// What the state machine is told of the caller.
    pub(crate) fn caller(&self, context: &Context<'_>) -> mvcc::Caller {
        context.caller.shown()
    }

    /// Admits a caller who passes `check`, which may be called twice. Returns who it is, or `None`
    /// if permissions are not enforced, so that everybody may do everything.
    ///
    /// An API needs this only to refuse a caller before it reports a mistake in the request.
    pub(crate) async fn admit<E: From<Error>>(
        &self,
        context: &Context<'_>,
        consistency: Consistency,
        check: impl Fn(&Identity) -> Result<(), E>,
    ) -> Result<Option<Arc<Identity>>, E> {
        let Some(cache) = &self.auth else { return Ok(None) };
        let judge = |record: &PermissionsRecord| -> Result<_, E> {
            let identity = context.caller.identify(&cache.newest(record))?;
            identity.as_deref().map_or(Ok(()), &check)?;
            Ok(identity)
        };
        let record = self.published_permissions(context).await?;
        let is_local = consistency == Consistency::Local;
        if self.has_revisions() {
            let judged = judge(&record);
            if judged.is_ok() || is_local && !context.caller.has_credentials() {
                return judged;
            }
        } else if is_local || cache.is_confirmed() {
            return judge(&record);
        }
        // A removed node answers with the addresses of the members, which are not for anybody.
        if self.is_removed() && !context.caller.has_credentials() {
            context.caller.identify(&cache.newest(&record))?;
        }
        let deadline = if is_local { context.deadline.min(Instant::now() + CATCH_UP_TIME) } else { context.deadline };
        // Boxed, so that the futures of plain reads and writes stay small.
        match Box::pin(self.confirm(deadline, Consistency::Linearizable)).await {
            Err(error) if !is_local => Err(error.into()),
            _ => judge(&self.published_permissions(context).await?),
        }
    }

    /// Admits a caller to a request that the state machine authorizes. Only that knows the keys of
    /// a lease.
    pub(super) async fn admit_to(
        &self,
        context: &Context<'_>,
        consistency: Consistency,
        required: impl Fn() -> Vec<Required>,
    ) -> Result<(), Error> {
        let check = |identity: &Identity| {
            required().iter().try_for_each(|required| match required {
                Required::Lease(_) => identity.check(&Required::WriteAny),
                Required::ReadLease(_) => Ok(()),
                _ => identity.check(required),
            })?;
            context.check_session(identity)
        };
        self.admit(context, consistency, check).await.map(drop)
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
        let check = |identity: &Identity| identity.check(required).and_then(|()| context.check_session(identity));
        self.admit(context, consistency, check).await
    }

    /// Like [`Service::authorize`], by users that a quorum confirms now, which are returned. So a
    /// node that was suspended, with all of its clocks, lets in nobody who was removed meanwhile.
    pub(super) async fn authorize_by_quorum(
        &self,
        context: &Context<'_>,
        required: &Required,
    ) -> Result<Arc<Users>, Error> {
        let Some(cache) = &self.auth else { return Ok(Arc::default()) };
        let state = self.confirmed_state(context, Consistency::Linearizable).await?;
        let users = cache.newest(&state.machine.permissions());
        if let Some(identity) = context.caller.identify(&users)? {
            identity.check(required)?;
            context.check_session(&identity)?;
        }
        Ok(users)
    }

    /// The users that this node has applied. They may be stale.
    pub(super) fn local_users(&self) -> Option<Arc<Users>> {
        let record = self.permissions.borrow().clone()?;
        Some(self.users_of(&record))
    }

    /// The users in the state that has this `record`.
    pub(super) fn users_of(&self, record: &PermissionsRecord) -> Arc<Users> {
        self.auth.as_ref().map_or_else(Arc::default, |cache| cache.exactly(record))
    }

    /// Refuses a caller who lacks the `required` permission in the state that has this `record`.
    pub(super) fn authorize_against(
        &self,
        context: &Context<'_>,
        required: &Required,
        record: &PermissionsRecord,
    ) -> Result<Option<Arc<Identity>>, Error> {
        let Some(cache) = &self.auth else { return Ok(None) };
        let identity = context.caller.identify(&cache.exactly(record))?;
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
    ) -> Result<Executor<Mvcc>, Error> {
        let state = self.confirmed_state(context, consistency).await?;
        self.authorize_against(context, required, &state.machine.permissions())?;
        Ok(state)
    }
}
