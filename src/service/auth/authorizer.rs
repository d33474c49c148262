//! Authenticates and authorizes callers.
//!
//! The rules are those of [`paxos_model::mvcc`]. An operation is *admitted* when it begins, by the
//! newest users that this node knows. The node may apply more of the log while the operation waits.
//! So whatever shows state is authorized again against the very state that answers it. Changes of
//! members, settings and sessions are authorized by a linearizable read before they are proposed:
//! [`Authorizer::authorize_by_quorum`].
//!
//! The state machine authorizes each write when it applies it, and admission only keeps strangers
//! out of the log. This node may lag, so it passes a read barrier before it refuses anybody. Local
//! reads and the status of a node must work without a quorum, so they do not depend on that
//! barrier.

use super::logins::{Logins, is_of_login};
use super::users_cache::UsersCache;
use crate::service::node::{Node, State};
use crate::service::request::{self, Context, Error, Identity};
use paxos_model::mvcc::{Caller, Required, Returned, Users};
use paxos_runtime::machine::PermissionsRecord;
use paxos_runtime::node::Consistency;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout_at;

/// How long a request that needs no quorum waits for one before it is refused, since its user may
/// be newer than this node's state.
const CATCH_UP_TIME: Duration = Duration::from_millis(250);

/// Decides what a caller may do, by the users of an applied state.
pub(crate) struct Authorizer {
    node: Arc<Node>,
    /// `None` if this service authorizes nobody.
    cache: Option<UsersCache>,
    logins: Logins,
}

impl Authorizer {
    pub(crate) fn new(node: Arc<Node>) -> Authorizer {
        let logins = Logins::new(&node.deployment.serving);
        Authorizer { cache: node.deployment.authorizes.then(UsersCache::default), node, logins }
    }

    /// Keeps track of the ages of logins while any user may have a password.
    pub(crate) async fn time_logins(self: Arc<Self>) {
        let mut permissions = self.node.permissions().clone();
        loop {
            if self.local_users().is_some_and(|users| !users.roles().holders.is_empty()) {
                self.logins.time_barrier(&self.node).await;
            } else if permissions.changed().await.is_err() {
                return;
            }
        }
    }

    /// Who the caller is among `users`. `None` if permissions are not enforced.
    fn identify(&self, context: &Context<'_>, users: &Arc<Users>) -> Result<Option<Arc<Identity>>, Error> {
        self.logins.recognise(&self.node, context.caller, users);
        context.caller.identify(users)
    }

    /// The caller as `state` knows it, which may have a login that was unknown at admission.
    pub(crate) fn caller_in(&self, context: &Context<'_>, state: &State) -> Caller {
        self.logins.recognise(&self.node, context.caller, state.machine.users());
        context.caller.for_store()
    }

    /// Counts a request on a stream as a use of its caller's login.
    pub(crate) fn extend_login(&self, caller: &request::Caller) {
        if let Some(users) = caller.token().filter(|token| is_of_login(token)).and_then(|_| self.local_users()) {
            self.logins.note_use(&self.node, caller, &users);
        }
    }

    /// Whether callers are authorized at all.
    pub(crate) fn is_enabled(&self) -> bool {
        self.cache.is_some()
    }

    /// The users of `record`, or newer ones that this node has seen.
    pub(crate) fn newest_users(&self, record: &PermissionsRecord) -> Arc<Users> {
        self.cache.as_ref().map_or_else(Arc::default, |cache| cache.newest(record))
    }

    /// Identifies the caller among the newest users, and refuses it unless it passes `check`.
    pub(crate) fn check_caller<E: From<Error>>(
        &self,
        context: &Context<'_>,
        record: &PermissionsRecord,
        check: impl Fn(&Identity) -> Result<(), E>,
    ) -> Result<(), E> {
        self.identify(context, &self.newest_users(record))?.as_deref().map_or(Ok(()), check)
    }

    /// Like [`Authorizer::check_caller`], but this node catches up before it refuses the caller.
    pub(crate) async fn check_caller_or_catch_up<E: From<Error>>(
        &self,
        context: &Context<'_>,
        record: &PermissionsRecord,
        consistency: Consistency,
        check: impl Fn(&Identity) -> Result<(), E>,
    ) -> Result<(), E> {
        let is_local = consistency == Consistency::Local;
        match self.check_caller(context, record, &check) {
            Err(_) if !is_local || context.caller.has_credentials() => {}
            // This node may not know yet that there are users. The store would refuse the token.
            Ok(()) if context.caller.unrecognised_token().is_some_and(is_of_login) => {}
            checked => return checked,
        }
        self.refuse_stranger_if_removed(context, record)?;
        // Boxed, so that the futures of plain reads and writes stay small.
        if is_local {
            let deadline = context.deadline.min(self.node.deadline_after(CATCH_UP_TIME));
            let _ = Box::pin(self.node.barrier(deadline, Consistency::Linearizable)).await;
        } else {
            Box::pin(self.node.confirmed_state(context, consistency)).await?;
        }
        self.check_caller(context, &self.published_permissions(context).await?, check)
    }

    /// Call this before a read for a caller who is not admitted yet. A removed node answers a read
    /// with the addresses of the members, which a caller without credentials must not learn.
    pub(crate) fn refuse_stranger_if_removed(
        &self,
        context: &Context<'_>,
        record: &PermissionsRecord,
    ) -> Result<(), Error> {
        if self.node.is_removed() && !context.caller.has_credentials() {
            self.identify(context, &self.newest_users(record))?;
        }
        Ok(())
    }

    /// The permissions of the state that this node has applied. A node that starts first applies
    /// the log that it has stored.
    pub(crate) async fn published_permissions(&self, context: &Context<'_>) -> Result<PermissionsRecord, Error> {
        if let Some(record) = self.node.permissions().borrow().clone() {
            return Ok(record);
        }
        let mut permissions = self.node.permissions().clone();
        let published = timeout_at(context.deadline, permissions.wait_for(Option::is_some)).await;
        let record = published.ok().and_then(|record| record.ok()?.clone());
        record.ok_or_else(|| Error::read_failed("the node does not say which users there are"))
    }

    /// Refuses a caller who lacks the `required` permission, or uses the session of another user. A
    /// quorum confirms the users now, and they are returned. So a node that was suspended, with all
    /// of its clocks, lets in nobody who was removed meanwhile.
    pub(crate) async fn authorize_by_quorum(
        &self,
        context: &Context<'_>,
        required: &Required,
    ) -> Result<Arc<Users>, Error> {
        let Some(cache) = &self.cache else { return Ok(Arc::default()) };
        let state = self.node.confirmed_state(context, Consistency::Linearizable).await?;
        let users = cache.newest(&state.machine.permissions());
        if let Some(identity) = self.identify(context, &users)? {
            identity.check(required)?;
            context.check_session(&identity)?;
        }
        Ok(users)
    }

    /// The users that this node has applied. They may be stale.
    pub(crate) fn local_users(&self) -> Option<Arc<Users>> {
        let record = self.node.permissions().borrow().clone()?;
        Some(self.users_of(&record))
    }

    /// The users in the state that has this `record`.
    pub(crate) fn users_of(&self, record: &PermissionsRecord) -> Arc<Users> {
        self.cache.as_ref().map_or_else(Arc::default, |cache| cache.exactly(record))
    }

    /// Refuses a caller who lacks the `required` permission in the state that has this `record`.
    pub(crate) fn authorize_against(
        &self,
        context: &Context<'_>,
        required: &Required,
        record: &PermissionsRecord,
    ) -> Result<(), Error> {
        let Some(cache) = &self.cache else { return Ok(()) };
        self.identify(context, &cache.exactly(record))?.map_or(Ok(()), |identity| identity.check(required))
    }

    /// What `look` finds in what the node has published, if the caller has the `required`
    /// permission at that moment. It does not wait for the node loop, which may hang.
    pub(crate) async fn authorized_look<T>(
        &self,
        context: &Context<'_>,
        required: &Required,
        look: impl Fn() -> T,
    ) -> Result<T, Error> {
        if !self.is_enabled() {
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

    /// Authorizes the reply that a session has kept from an earlier attempt of the operation.
    pub(crate) async fn authorize_kept_reply(&self, context: &Context<'_>, reply: &Returned) -> Result<(), Error> {
        let state = self.node.confirmed_state(context, Consistency::Linearizable).await;
        Ok(state.map_err(Error::or_unknown)?.machine.may_show(&context.caller.for_store(), reply)?)
    }

    /// An applied state in which the caller has the `required` permission.
    pub(crate) async fn authorized_state(
        &self,
        context: &Context<'_>,
        required: &Required,
        consistency: Consistency,
    ) -> Result<State, Error> {
        let state = self.node.confirmed_state(context, consistency).await?;
        self.authorize_against(context, required, &state.machine.permissions())?;
        Ok(state)
    }
}
