//! Authenticates and authorizes callers.
//!
//! [`paxos_model::mvcc`] defines the rules. An operation is *admitted* when it begins: its caller
//! is checked against the newest user table that this node has. The node may apply more of the log
//! while the operation waits. An operation that returns data is therefore authorized again, against
//! the state that the data comes from. Changes of members, settings and sessions are authorized by
//! a linearizable read before they are proposed: see [`Authorizer::authorize_by_quorum`].
//!
//! The state machine authorizes each write when it applies it, so admission only keeps unauthorized
//! writes out of the log. This node may lag, so it runs a read barrier before it refuses a caller.
//! Local reads and the node's status must work without a quorum, so they do not require that
//! barrier to succeed.

use super::logins::{LoginTokenVerifier, is_login_token};
use super::users_cache::UsersCache;
use crate::service::node::{AppliedState, Node};
use crate::service::request::{self, Context, Error, Identity};
use paxos_model::mvcc::{Caller, Required, Returned, Users};
use paxos_runtime::machine::PermissionsRecord;
use paxos_runtime::node::Consistency;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout_at;

/// How long a local (non-linearizable) request waits for this node to catch up with the log before
/// its caller is refused. The caller's user may have been created by an entry that this node has
/// not applied yet.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(250);

/// Checks a caller's permissions against the users in an applied state.
pub(crate) struct Authorizer {
    node: Arc<Node>,
    /// The cache of the parsed user table. `None` if this service does not check permissions.
    cache: Option<UsersCache>,
    logins: LoginTokenVerifier,
}

impl Authorizer {
    pub(crate) fn new(node: Arc<Node>) -> Authorizer {
        let logins = LoginTokenVerifier::new(&node.deployment.serving);
        Authorizer { cache: node.deployment.authorizes.then(UsersCache::default), node, logins }
    }

    /// Periodically runs a linearizable read barrier and records its time, from which the ages of
    /// login tokens are determined. Does nothing while no user can have a password.
    pub(crate) async fn track_login_token_ages(self: Arc<Self>) {
        let mut permissions = self.node.permissions().clone();
        loop {
            if self.local_users().is_some_and(|users| !users.roles().holders.is_empty()) {
                self.logins.run_token_age_barrier(&self.node).await;
            } else if permissions.changed().await.is_err() {
                return;
            }
        }
    }

    /// Determines which of `users` the caller's credentials belong to. Returns `None` if
    /// permissions are not enforced.
    fn identify_caller(&self, context: &Context<'_>, users: &Arc<Users>) -> Result<Option<Arc<Identity>>, Error> {
        self.logins.identify_by_login_token(&self.node, context.caller, users);
        context.caller.identify(users)
    }

    /// Returns the caller in the form that the state machine authorizes. First verifies the
    /// caller's login token against the users in `state`, because the token's user may have been
    /// unknown to this node when the request arrived.
    pub(crate) fn caller_for_state_machine(&self, context: &Context<'_>, state: &AppliedState) -> Caller {
        self.logins.identify_by_login_token(&self.node, context.caller, state.machine.users());
        context.caller.to_store_caller()
    }

    /// Counts a request on a stream as a use of the caller's login token, which can extend the
    /// token's lifetime.
    pub(crate) fn postpone_token_expiry(&self, caller: &request::Caller) {
        if let Some(users) = caller.token().filter(|token| is_login_token(token)).and_then(|_| self.local_users()) {
            self.logins.verify_and_record_token_use(&self.node, caller, &users);
        }
    }

    /// Returns whether this service checks permissions at all.
    pub(crate) fn is_enabled(&self) -> bool {
        self.cache.is_some()
    }

    /// Returns the user table that is serialized in `record`, or a newer table if this node has
    /// already seen one.
    pub(crate) fn newest_user_table(&self, record: &PermissionsRecord) -> Arc<Users> {
        self.cache.as_ref().map_or_else(Arc::default, |cache| cache.newest_user_table(record))
    }

    /// Authenticates the caller against the newest user table that this node has, and runs `check`
    /// on the caller's identity. Always succeeds if permissions are not enforced.
    pub(crate) fn check_caller<E: From<Error>>(
        &self,
        context: &Context<'_>,
        record: &PermissionsRecord,
        check: impl Fn(&Identity) -> Result<(), E>,
    ) -> Result<(), E> {
        self.identify_caller(context, &self.newest_user_table(record))?.as_deref().map_or(Ok(()), check)
    }

    /// Like [`Authorizer::check_caller`], but catches up with the log and checks again before it
    /// refuses the caller.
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
            // The check has passed, but the caller's login token could not be verified. This node
            // may not have applied the entries that create the user and enable authentication.
            // Catch up first, or the store would refuse the token.
            Ok(()) if context.caller.unverified_token().is_some_and(is_login_token) => {}
            checked => return checked,
        }
        self.refuse_anonymous_if_removed(context, record)?;
        // Box the futures below. This path is rare, and they would otherwise enlarge the future of
        // every read and write.
        if is_local {
            let deadline = context.deadline.min(self.node.deadline_after(CATCH_UP_TIMEOUT));
            let _ = Box::pin(self.node.run_read_barrier(deadline, Consistency::Linearizable)).await;
        } else {
            Box::pin(self.node.state_at_consistency(context, consistency)).await?;
        }
        self.check_caller(context, &self.published_permissions(context).await?, check)
    }

    /// Refuses a caller without credentials if this node was removed and permissions are enforced.
    ///
    /// Call this before running a read for a caller whose permissions have not been checked yet. On
    /// a removed node the read fails with an error that lists the members' addresses, which an
    /// anonymous caller must not learn.
    pub(crate) fn refuse_anonymous_if_removed(
        &self,
        context: &Context<'_>,
        record: &PermissionsRecord,
    ) -> Result<(), Error> {
        if self.node.is_removed() && !context.caller.has_credentials() {
            self.identify_caller(context, &self.newest_user_table(record))?;
        }
        Ok(())
    }

    /// Returns the serialized user table from this node's applied state. If the node has just
    /// started, waits until it has applied its stored log.
    pub(crate) async fn published_permissions(&self, context: &Context<'_>) -> Result<PermissionsRecord, Error> {
        if let Some(record) = self.node.permissions().borrow().clone() {
            return Ok(record);
        }
        let mut permissions = self.node.permissions().clone();
        let published = timeout_at(context.deadline, permissions.wait_for(Option::is_some)).await;
        let record = published.ok().and_then(|record| record.ok()?.clone());
        record.ok_or_else(|| Error::read_failed("timed out waiting for this node to load its users after startup"))
    }

    /// Reads the users linearizably, and returns them. Refuses a caller who lacks the `required`
    /// permission, or who uses another user's session.
    ///
    /// The check relies on a quorum and not on clocks, so even a node that was suspended never
    /// admits a user who was removed meanwhile.
    pub(crate) async fn authorize_by_quorum(
        &self,
        context: &Context<'_>,
        required: &Required,
    ) -> Result<Arc<Users>, Error> {
        let Some(cache) = &self.cache else { return Ok(Arc::default()) };
        let state = self.node.state_at_consistency(context, Consistency::Linearizable).await?;
        let users = cache.newest_user_table(&state.machine.permissions());
        if let Some(identity) = self.identify_caller(context, &users)? {
            identity.check_permission(required)?;
            context.check_session_owner(&identity)?;
        }
        Ok(users)
    }

    /// Returns the users in this node's applied state, which may be stale.
    pub(crate) fn local_users(&self) -> Option<Arc<Users>> {
        let record = self.node.permissions().borrow().clone()?;
        Some(self.user_table_from_record(&record))
    }

    /// Returns the user table that is serialized in `record`, even if this node has seen a newer
    /// table.
    pub(crate) fn user_table_from_record(&self, record: &PermissionsRecord) -> Arc<Users> {
        self.cache.as_ref().map_or_else(Arc::default, |cache| cache.users_in_record(record))
    }

    /// Refuses the caller unless `record` grants it the `required` permission.
    pub(crate) fn authorize_with_permissions(
        &self,
        context: &Context<'_>,
        required: &Required,
        record: &PermissionsRecord,
    ) -> Result<(), Error> {
        let Some(cache) = &self.cache else { return Ok(()) };
        self.identify_caller(context, &cache.users_in_record(record))?
            .map_or(Ok(()), |identity| identity.check_permission(required))
    }

    /// Calls `read`, which inspects the node's published state, and returns the result if the
    /// caller has the `required` permission at that moment. Works even if the node's event loop
    /// hangs.
    pub(crate) async fn authorized_read<T>(
        &self,
        context: &Context<'_>,
        required: &Required,
        read: impl Fn() -> T,
    ) -> Result<T, Error> {
        if !self.is_enabled() {
            return Ok(read());
        }
        loop {
            let record = self.published_permissions(context).await?;
            let result = read();
            // Retry if the permissions changed during the read.
            if self.published_permissions(context).await?.0 == record.0 {
                self.authorize_with_permissions(context, required, &record)?;
                return Ok(result);
            }
        }
    }

    /// Checks that the caller is still permitted to see `reply`. This is needed when a retried
    /// request gets the reply that its session cached from an earlier attempt.
    pub(crate) async fn authorize_cached_reply(&self, context: &Context<'_>, reply: &Returned) -> Result<(), Error> {
        let state = self.node.state_at_consistency(context, Consistency::Linearizable).await;
        Ok(state.map_err(Error::into_unknown_outcome)?.machine.may_show(&context.caller.to_store_caller(), reply)?)
    }

    /// Runs a read barrier, and returns the applied state if the caller has the `required`
    /// permission in it.
    pub(crate) async fn read_state_if_authorized(
        &self,
        context: &Context<'_>,
        required: &Required,
        consistency: Consistency,
    ) -> Result<AppliedState, Error> {
        let state = self.node.state_at_consistency(context, consistency).await?;
        self.authorize_with_permissions(context, required, &state.machine.permissions())?;
        Ok(state)
    }
}
