//! Authenticates and authorizes callers.
//!
//! [`paxos_store`] defines the rules. An operation is *admitted* when it begins: its caller
//! is checked against the newest user table that this node has. The node may apply more of the log
//! while the operation waits. An operation that returns data is therefore authorized again, against
//! the state that the data comes from. Changes of members, settings and sessions are authorized by
//! a linearizable read before they are proposed: see [`Authorizer::authorize_by_quorum`].
//!
//! The state machine authorizes each write when it applies it, so admission only keeps unauthorized
//! writes out of the log. This node may lag, so it runs a read barrier before it refuses a caller.
//! Local reads and the node's status must work without a quorum, so they do not require that
//! barrier to succeed.
//!
//! While permissions are not enforced, the state machine allows everything. A *closed* node then
//! admits only the callers that [`Users::access_at_closed_node`] lets in.

use super::logins::{LoginTokenVerifier, is_login_token};
use super::users_cache::UsersCache;
use crate::service::node::{AppliedState, Node};
use crate::service::request::{self, Context, Error, Identity, RejectionReason, UnavailableReason};
use paxos_runtime::machine::PermissionsRecord;
use paxos_runtime::node::Consistency;
use paxos_store::{Caller, ClosedAccess, ClosedFacts, Request, Required, Returned, Users};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::timeout_at;

/// How long a local (non-linearizable) request waits for this node to catch up with the log before
/// its caller is refused. The caller's user may have been created by an entry that this node has
/// not applied yet.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(250);

/// Checks a caller's permissions against the users in an applied state.
pub(crate) struct Authorizer {
    node: Arc<Node>,
    cache: UsersCache,
    logins: LoginTokenVerifier,
    /// Whether the node has started with a token of `node token`, which will enforce permissions,
    /// and has not committed it yet.
    has_pending_token: AtomicBool,
}

impl Authorizer {
    pub(crate) fn new(node: Arc<Node>) -> Authorizer {
        let logins = LoginTokenVerifier::new(&node.deployment.store);
        Authorizer { cache: UsersCache::default(), node, logins, has_pending_token: AtomicBool::new(false) }
    }

    pub(crate) fn set_has_pending_token(&self, is_pending: bool) {
        self.has_pending_token.store(is_pending, Relaxed);
    }

    /// Whether this node refuses strangers even while permissions are not enforced.
    pub(crate) fn is_closed(&self) -> bool {
        // A removed node never commits its token.
        self.node.deployment.is_closed || self.has_pending_token.load(Relaxed) && !self.node.is_removed()
    }

    /// Whether this node serves a caller without credentials, by its newest users.
    pub(crate) fn serves_strangers(&self) -> bool {
        let is_enforced = |record| self.newest_user_table(record).are_enforced();
        !self.is_closed() && !self.node.permissions().borrow().as_ref().is_some_and(is_enforced)
    }

    /// Whether this node is closed, and does not know `caller` by its newest users. A wrong token
    /// is left to the operation while permissions are enforced, because etcd's clients depend on
    /// where that error appears.
    pub(crate) fn refuses_as_stranger(&self, caller: &request::Caller) -> bool {
        if !self.is_closed() {
            return false;
        }
        let record = self.node.permissions().borrow().clone();
        let Some(users) = record.map(|record| self.newest_user_table(&record)) else { return true };
        !caller.has_credentials() || self.access_without_enforcement(caller, &users) != ClosedAccess::Full
    }

    /// Returns what `caller` may do, apart from the checks of enforced permissions.
    fn access_without_enforcement(&self, caller: &request::Caller, users: &Users) -> ClosedAccess {
        if users.are_enforced() || !self.is_closed() {
            return ClosedAccess::Full;
        }
        let is_store_empty = self.node.status().borrow().applied == 0;
        let facts = ClosedFacts { has_certificate: caller.has_valid_certificate(), is_store_empty };
        users.access_at_closed_node(&caller.to_store_caller(), facts)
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

    /// Determines which of `users` the caller's credentials belong to, and runs `check` on that
    /// identity. `check` is skipped while permissions are not enforced.
    fn check_against<E: From<Error>>(
        &self,
        context: &Context<'_>,
        users: &Arc<Users>,
        check: impl Fn(&Identity) -> Result<(), E>,
    ) -> Result<(), E> {
        let caller = context.caller;
        self.logins.identify_by_login_token(&self.node, caller, users);
        match self.access_without_enforcement(caller, users) {
            ClosedAccess::Full => caller.identify(users)?.as_deref().map_or(Ok(()), check),
            ClosedAccess::Status => check(&Identity::of_status_reader(users.clone())).map_err(|_| {
                UnavailableReason::NotReady.into_error("this node has no data yet, so it cannot verify a token").into()
            }),
            ClosedAccess::Refused if caller.has_token() => {
                Err(RejectionReason::UnknownCaller.into_error("no user has this token; `node token` makes one").into())
            }
            ClosedAccess::Refused => Err(Error::from(paxos_store::Error::NoCredentials).into()),
        }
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

    /// Returns the user table that is serialized in `record`, or a newer table if this node has
    /// already seen one.
    pub(crate) fn newest_user_table(&self, record: &PermissionsRecord) -> Arc<Users> {
        self.cache.newest_user_table(record)
    }

    /// Authenticates the caller against the newest user table that this node has, and runs `check`
    /// on the caller's identity.
    fn check_caller<E: From<Error>>(
        &self,
        context: &Context<'_>,
        record: &PermissionsRecord,
        check: impl Fn(&Identity) -> Result<(), E>,
    ) -> Result<(), E> {
        self.check_against(context, &self.newest_user_table(record), check)
    }

    /// Refuses the caller unless `check` accepts its identity. `check` may be called twice, and
    /// is skipped while permissions are not enforced.
    pub(crate) async fn authorize_with_check<E: From<Error>>(
        &self,
        context: &Context<'_>,
        consistency: Consistency,
        check: impl Fn(&Identity) -> Result<(), E>,
    ) -> Result<(), E> {
        let record = self.published_permissions(context).await?;
        self.check_caller_or_catch_up(context, &record, consistency, check).await
    }

    /// Refuses the caller if it lacks the `required` permission, or uses another user's session.
    pub(crate) async fn authorize(
        &self,
        context: &Context<'_>,
        required: &Required,
        consistency: Consistency,
    ) -> Result<(), Error> {
        let check = |identity: &Identity| {
            identity.check_permission(required).and_then(|()| context.check_session_owner(identity))
        };
        self.authorize_with_check(context, consistency, check).await
    }

    /// Checks the caller's permissions early, for a request that the state machine will authorize
    /// again when it executes the request. Permissions for leases are checked only partly here,
    /// because they depend on the keys that are attached to the lease.
    pub(crate) async fn check_permissions_early(
        &self,
        context: &Context<'_>,
        consistency: Consistency,
        required: impl Fn() -> Vec<Required>,
    ) -> Result<(), Error> {
        let check = |identity: &Identity| {
            required().iter().try_for_each(|required| match required {
                Required::Lease(_) => identity.check_permission(&Required::WriteAny),
                Required::ReadLease(_) => Ok(()),
                _ => identity.check_permission(required),
            })?;
            context.check_session_owner(identity)
        };
        self.authorize_with_check(context, consistency, check).await
    }

    /// Refuses a request that revokes a lease, or attaches a key to it, if the caller may not use
    /// that lease.
    ///
    /// The state machine would refuse it, too. But until then it would keep the voters from
    /// renewing the lease in memory, so any user could end another's session while the disks stall.
    pub(crate) async fn check_lease_permissions_early(
        &self,
        context: &Context<'_>,
        request: &Request,
    ) -> Result<(), Error> {
        if request.is_renewal() {
            return Ok(());
        }
        if !self.newest_user_table(&self.published_permissions(context).await?).are_enforced() {
            return Ok(());
        }
        let mut leases = request.required();
        leases.retain(|required| matches!(required, Required::Lease(_)));
        let caller = context.caller.to_store_caller();
        let check = |state: AppliedState| leases.iter().try_for_each(|lease| state.machine.authorize(&caller, lease));
        // The futures are boxed, so that they do not enlarge that of every write.
        if leases.is_empty() || check(Box::pin(self.node.applied_state(context.latest_deadline(), 0)).await?).is_ok() {
            return Ok(());
        }
        // This node may be behind.
        Ok(check(Box::pin(self.node.state_at_consistency(context, Consistency::Linearizable)).await?)?)
    }

    /// Like [`Authorizer::check_caller`], but catches up with the log and checks again before it
    /// refuses the caller.
    async fn check_caller_or_catch_up<E: From<Error>>(
        &self,
        context: &Context<'_>,
        record: &PermissionsRecord,
        consistency: Consistency,
        check: impl Fn(&Identity) -> Result<(), E>,
    ) -> Result<(), E> {
        let is_local = consistency == Consistency::Local;
        match self.check_caller(context, record, &check) {
            // No entry of the log lets a closed node serve a caller without credentials.
            Err(_) if context.caller.has_credentials() || !is_local && !self.is_closed() => {}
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
            self.check_against(context, &self.newest_user_table(record), |_| Ok::<_, Error>(()))?;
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
        let state = self.node.state_at_consistency(context, Consistency::Linearizable).await?;
        let users = self.cache.newest_user_table(&state.machine.permissions());
        self.check_against(context, &users, |identity| {
            identity.check_permission(required).and_then(|()| context.check_session_owner(identity))
        })?;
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
        self.cache.users_in_record(record)
    }

    /// Refuses the caller unless `record` grants it the `required` permission.
    pub(crate) fn authorize_with_permissions(
        &self,
        context: &Context<'_>,
        required: &Required,
        record: &PermissionsRecord,
    ) -> Result<(), Error> {
        self.check_against(context, &self.cache.users_in_record(record), |identity| identity.check_permission(required))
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

    /// Like [`Authorizer::read_state_if_authorized`], for a request about the node itself. With
    /// local consistency, it is also answered while the cluster is not yet formed or raised.
    pub(crate) async fn read_node_state_if_authorized(
        &self,
        context: &Context<'_>,
        required: &Required,
        consistency: Consistency,
    ) -> Result<AppliedState, Error> {
        let state = self.node.state_at_any_level(context, consistency).await?;
        self.authorize_with_permissions(context, required, &state.machine.permissions())?;
        Ok(state)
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
