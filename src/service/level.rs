//! The one place where the service depends on the cluster's feature level.
//!
//! The service is written for the newest level. Every permission check, request and read passes
//! through the [`FeatureLevelRouter`]. While this node is below level 2,
//! [`FeatureLevelRouter::try_with_legacy_commands`] forwards the operation to [`Legacy`], which
//! executes it with the commands of levels 0 and 1, or refuses it. The other functions in this
//! module handle the features that old levels lack: levels 0 and 1 have no revisions, and level 0
//! has no replicated settings.
//!
//! # Requests that race with an upgrade
//!
//! The cluster may already be at a higher level than this node has applied. The state machine then
//! ignores the legacy command, and [`FeatureLevelRouter::try_with_legacy_commands`] lets the
//! request continue in the newest form. The request is therefore executed only once, in one of the
//! two forms.

use super::auth::Authorizer;
use super::legacy::{Legacy, LegacyResult, NO_REVISION, OldLevelError, convert_legacy_reply};
use super::node::{AppliedState, INTERNAL_OPERATION_TIMEOUT, Node};
use super::request::{
    Context, Error, IdempotencyKey, Identity, RejectionReason, SessionName, UnknownOutcomeReason, UserChangeResult,
};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, OptionFuture};
use paxos_model::mvcc::{
    self, Call, Command, FirstToken, LeaseId, Maintenance, Mvcc, Read, Reply, Request, RequestLimits, Required,
    Returned, Revision, UserChange,
};
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::executor::Executor;
use paxos_model::replica::message::{Act, Done};
use paxos_model::replica::settings::{LEVEL, Settings};
use paxos_runtime::cluster::leases::Timers;
use paxos_runtime::node::Consistency;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a request that exceeds this node's request limits waits for the node to catch up with
/// the log, in case the cluster has just raised those limits.
const REQUEST_LIMITS_CATCH_UP_TIMEOUT: Duration = Duration::from_millis(200);

/// Routes permission checks, requests and reads to the state machine, in the form that the current
/// feature level requires.
pub(crate) struct FeatureLevelRouter {
    node: Arc<Node>,
    auth: Arc<Authorizer>,
    legacy: Legacy,
}

/// The reply to a proposed request.
struct ProposalReply {
    returned: Arc<Returned>,
    /// Whether the session had cached the reply from an earlier attempt.
    is_from_other_attempt: bool,
}

impl FeatureLevelRouter {
    pub(crate) fn new(node: Arc<Node>, auth: Arc<Authorizer>) -> FeatureLevelRouter {
        FeatureLevelRouter { legacy: Legacy::new(node.clone(), auth.clone()), node, auth }
    }

    /// Waits until the remaining times in `timers` are reliable, or until `deadline`. Returns
    /// whether it had to wait. The wait depends on the feature level, because peers report the ages
    /// of leases only from level 3 on. See [`Timers::wait_until_caught_up`].
    pub(crate) async fn wait_for_lease_timers(&self, timers: &Timers, deadline: Instant) -> bool {
        let level = self.node.status().borrow().level;
        timers.wait_until_caught_up(level, deadline).await
    }

    /// Waits until this node has recorded its disk ID in the replicated log, or its first attempt
    /// has failed. Returns at once at feature level 0, where the log records no disk IDs.
    pub(crate) async fn wait_for_disk_id_registration(&self) {
        if self.node.cluster_settings().borrow().settings.is_some() {
            self.node.health_samples().wait_for_disk_id_registration().await;
        }
    }

    /// Whether this node has applied the upgrade to feature level 2, which introduced revisions.
    /// Other nodes may have applied the upgrade even if this returns false.
    fn has_applied_level_2(&self) -> bool {
        self.node.status().borrow().level >= mvcc::LEVEL
    }

    /// Whether this node has applied the upgrade to feature level 5, from which leases may be
    /// renewed in the memory of a quorum.
    pub(crate) fn renews_in_memory(&self) -> bool {
        self.node.status().borrow().level >= mvcc::FEATURE_LEVEL_5
    }

    /// Executes an operation with the commands of feature levels 0 and 1, by calling the closure
    /// `form`. Returns `None` if nothing was executed because the cluster has reached level 2. The
    /// caller then has to execute the operation with the commands of the newest level.
    async fn try_with_legacy_commands<'a, T>(
        &'a self,
        form: impl FnOnce(&'a Legacy) -> BoxFuture<'a, LegacyResult<T>>,
    ) -> Result<Option<T>, Error> {
        if self.has_applied_level_2() {
            return Ok(None);
        }
        match form(&self.legacy).await {
            Ok(result) => Ok(Some(result)),
            Err(OldLevelError::Raised) => Ok(None),
            Err(OldLevelError::Error(error)) => Err(error),
        }
    }

    /// Refuses the caller unless `check` accepts its identity. `check` may be called twice, and
    /// is skipped while permissions are not enforced.
    pub(crate) async fn authorize_with_check<E: From<Error>>(
        &self,
        context: &Context<'_>,
        consistency: Consistency,
        check: impl Fn(&Identity) -> Result<(), E>,
    ) -> Result<(), E> {
        if !self.auth.is_enabled() {
            return Ok(());
        }
        let record = self.auth.published_permissions(context).await?;
        let confirmed = self
            .try_with_legacy_commands(|legacy| legacy.confirmed_permissions(context, &record, consistency).boxed())
            .await?;
        match confirmed {
            Some(record) => self.auth.check_caller(context, &record, check),
            None => self.auth.check_caller_or_catch_up(context, &record, consistency, check).await,
        }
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
        if !self.auth.is_enabled() || !self.renews_in_memory() || request.is_renewal() {
            return Ok(());
        }
        if !self.auth.newest_user_table(&self.auth.published_permissions(context).await?).are_enforced() {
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

    /// Executes `request` through the log. The caller has to be authorized already.
    ///
    /// The request is executed at most once per session sequence number or idempotency key: a
    /// client that reuses a sequence number gets the cached reply to the first request with that
    /// number.
    ///
    /// A failure is returned as `Err`, so the `result` in the reply is always `Ok`.
    pub(crate) async fn submit(
        &self,
        context: &Context<'_>,
        request: Request,
        key: Option<&IdempotencyKey<'_>>,
    ) -> Result<Arc<Returned>, Error> {
        self.check_session_issued_by_cluster(context).await?;
        if let Some(returned) =
            self.try_with_legacy_commands(|legacy| legacy.submit(context, &request, key).boxed()).await?
        {
            return Ok(returned);
        }
        // The request may be the retry of a write that was executed before the upgrade to feature
        // level 2. If so, return the reply that was recorded then.
        if let (Request::Write(write), Some(key)) = (&request, key)
            && let Some(earlier) = Box::pin(self.legacy.find_reply_before_level_2(context, key, write)).await?
        {
            return Ok(earlier);
        }
        self.submit_at_newest_level(context, request, key).await
    }

    /// Grants a lease, at most once per sequence number or idempotency key, like
    /// [`FeatureLevelRouter::submit`]. Calls `next_id` for the lease's ID, and calls it again while
    /// the ID is already in use.
    pub(crate) async fn grant_lease(
        &self,
        context: &Context<'_>,
        ttl: i64,
        key: Option<&IdempotencyKey<'_>>,
        mut next_id: impl FnMut() -> LeaseId,
    ) -> Result<Arc<Returned>, Error> {
        self.check_session_issued_by_cluster(context).await?;
        self.require_feature_level_2(context).await?;
        // The stored idempotency key includes a checksum of the request. Compute the checksum with
        // the lease ID set to 0, so that a retry has the same checksum even though it picks another
        // lease ID, or none.
        let key = key.map(|key| key.to_stored_key(context, &Request::Grant { id: 0, ttl })).transpose()?;
        let mut context = context.clone();
        loop {
            let ProposalReply { returned, is_from_other_attempt } =
                self.propose(&context, Request::Grant { id: next_id(), ttl }, key).await?;
            if is_from_other_attempt || returned.result != Err(mvcc::Error::LeaseExists) {
                return fail_if_reply_is_error(returned);
            }
            // The lease ID is in use. Retry with another ID outside the session, because the
            // session would only return the cached `LeaseExists` error.
            context.session = None;
        }
    }

    /// Executes `request` with a command of the newest feature level. Unlike
    /// [`FeatureLevelRouter::submit`], does not try the legacy commands first.
    async fn submit_at_newest_level(
        &self,
        context: &Context<'_>,
        request: Request,
        key: Option<&IdempotencyKey<'_>>,
    ) -> Result<Arc<Returned>, Error> {
        let idempotency_key = key.map(|key| key.to_stored_key(context, &request)).transpose()?;
        fail_if_reply_is_error(self.propose(context, request, idempotency_key).await?.returned)
    }

    /// Proposes `request` and waits for it to be applied.
    async fn propose(
        &self,
        context: &Context<'_>,
        request: Request,
        idempotency_key: Option<mvcc::IdempotencyKey>,
    ) -> Result<ProposalReply, Error> {
        // Validate first, because peers refuse a message that contains an invalid request.
        self.check_request_limits(context, |limits| request.validate_with_limits(limits)).await?;
        // Refuse the request here if a restore is unfinished. The state machine would also refuse
        // it, but a session would cache that refusal permanently.
        if self.node.health_samples().request_constraints().awaits_restore {
            let state = Box::pin(self.node.state_at_consistency(context, Consistency::Linearizable)).await?;
            state.machine.check_allowed_during_restore(&request)?;
        }
        let attempt = if context.session.is_some() { rand::random::<u64>().max(1) } else { 0 };
        let command =
            Command::from(Call { caller: context.caller.to_store_caller(), attempt, idempotency_key, request });
        let mut reply = self.node.replicate_command(context, command.clone()).await?;
        // The reply `Outdated` means that a command of feature level 0 or 1 with the same sequence
        // number reached the log first. So submit `command` again. If this retry is refused, report
        // the outcome as unknown, because the first submission of `command` may still be applied.
        while reply == Reply::Outdated {
            reply = self.node.replicate_command(context, command.clone()).await.map_err(Error::into_unknown_outcome)?;
        }
        let cached = match reply {
            Reply::Returned(returned) if !returned.is_from_other_attempt(attempt) => {
                return Ok(ProposalReply { returned, is_from_other_attempt: false });
            }
            Reply::Returned(cached) => cached,
            cached => convert_legacy_reply(cached)?,
        };
        Box::pin(self.auth.authorize_cached_reply(context, &cached)).await?;
        Ok(ProposalReply { returned: cached, is_from_other_attempt: true })
    }

    /// Runs `validate` against this node's request limits. If the request exceeds them but would
    /// fit the highest possible limits, waits for this node to catch up with the cluster, and
    /// validates the request once more.
    pub(crate) async fn check_request_limits(
        &self,
        context: &Context<'_>,
        validate: impl Fn(Option<RequestLimits>) -> Result<(), mvcc::Error>,
    ) -> Result<(), Error> {
        match validate(self.node.request_limits()) {
            // The cluster's limits may have been raised by a change that another node has already
            // acknowledged to the client, but that this node has not applied yet.
            Err(_) if validate(Some(RequestLimits::HARD_LIMITS)).is_ok() => {
                let end = context.deadline.min(self.node.deadline_after(REQUEST_LIMITS_CATCH_UP_TIMEOUT));
                let _ = Box::pin(self.node.run_read_barrier(end, Consistency::Linearizable)).await;
                Ok(validate(self.node.request_limits())?)
            }
            valid => Ok(valid?),
        }
    }

    /// Executes a small read for an authorized caller. A failure is returned as `Err`, so the
    /// `result` in the reply is always `Ok`. Also returns the first slot that was not yet applied
    /// in the state that was read.
    pub(crate) async fn query(
        &self,
        context: &Context<'_>,
        read: Read,
        consistency: Consistency,
    ) -> Result<(Arc<Returned>, Slot), Error> {
        if let Some(answer) =
            self.try_with_legacy_commands(|legacy| legacy.query(context, &read, consistency).boxed()).await?
        {
            return Ok(answer);
        }
        let state = self.node.state_at_consistency(context, consistency).await?;
        let returned = state.machine.read(&self.auth.caller_for_state_machine(context, &state), &read);
        Ok((into_read_result(Arc::new(returned))?, state.applied))
    }

    /// Refuses an operation that needs revisions if the cluster is below feature level 2, which
    /// introduced them.
    pub(crate) async fn require_feature_level_2(&self, context: &Context<'_>) -> Result<(), Error> {
        self.try_with_legacy_commands(|legacy| legacy.fail_as_unsupported::<()>(context).boxed()).await.map(drop)
    }

    /// Refuses a restore request with `count` entries if the cluster is at feature level 0 or 1,
    /// and `count` exceeds the number of entries that those levels allow in one request.
    pub(crate) async fn check_restore_entry_count(&self, context: &Context<'_>, count: usize) -> Result<(), Error> {
        self.try_with_legacy_commands(|legacy| legacy.check_restore_entry_count(context, count).boxed()).await.map(drop)
    }

    /// Changes the user table for an authorized caller.
    pub(crate) async fn change_users(
        &self,
        context: &Context<'_>,
        change: UserChange,
    ) -> Result<UserChangeResult, Error> {
        if let Some(changed) =
            self.try_with_legacy_commands(|legacy| legacy.change_users(context, &change).boxed()).await?
        {
            return Ok(changed);
        }
        let request = Request::Users { change, takes_certificates: self.node.deployment.takes_certificates };
        UserChangeResult::from_reply(self.submit_at_newest_level(context, request, None).await)
    }

    /// Returns true if the cluster's feature level supports users. Otherwise tries to raise the
    /// feature level above 0 and returns false; the caller should then call this method again. An
    /// error tells the operator what to do.
    pub(crate) async fn ensure_level_supports_users(&self) -> Result<bool, Error> {
        Ok(self
            .try_with_legacy_commands(|legacy| legacy.try_raise_feature_level_from_0().boxed())
            .await?
            .unwrap_or(true))
    }

    /// Adds the user of `token` as an administrator. Does nothing if the cluster has already
    /// applied this token before.
    pub(crate) async fn add_first_token(&self, token: FirstToken) -> Result<(), Error> {
        let deadline = self.node.deadline_after(INTERNAL_OPERATION_TIMEOUT);
        if self.try_with_legacy_commands(|legacy| legacy.add_first_token(deadline, &token).boxed()).await?.is_some() {
            return Ok(());
        }
        match self.node.submit_action(deadline, None, Act::Apply(Maintenance::FirstToken(token).into())).await? {
            Done::Applied(Reply::Returned(returned)) => fail_if_reply_is_error(returned).map(drop),
            other => Err(Error::unexpected_reply(&other)),
        }
    }

    /// Returns the applied state, or `None` below feature level 2, where the store has no
    /// revisions.
    pub(crate) async fn state_with_revisions(&self, deadline: Instant) -> Result<Option<AppliedState>, Error> {
        OptionFuture::from(self.has_applied_level_2().then(|| self.node.applied_state(deadline, 0))).await.transpose()
    }

    /// Returns the settings in effect. `in_log` holds the replicated settings. It is `None` at
    /// feature level 0, where the settings come from the configuration file instead.
    pub(crate) fn effective_settings(&self, in_log: Option<Arc<Settings>>) -> Arc<Settings> {
        in_log.unwrap_or_else(|| self.legacy.settings_from_config_file())
    }

    /// Returns settings from which the cluster's members can be read. These are the replicated
    /// settings `in_log`, if present. Feature level 0 has no replicated settings, so the result
    /// then lists the voters that the node was started with.
    pub(crate) fn membership_settings(&self, in_log: Option<Arc<Settings>>) -> Arc<Settings> {
        in_log.unwrap_or_else(|| self.legacy.settings_with_initial_members())
    }

    /// Returns the cluster ID, which lets a watching client notice that the cluster was replaced by
    /// a rebuilt one. Returns `None` at feature level 0, which has no cluster ID.
    pub(crate) fn cluster_id(&self) -> Option<u64> {
        self.node.cluster_settings().borrow().settings.as_ref().map(|settings| settings.cluster_id)
    }

    /// Whether `session` was issued by this cluster, and not by an earlier cluster that it
    /// replaced.
    pub(crate) async fn has_issued_session(&self, context: &Context<'_>, session: &SessionName) -> Result<bool, Error> {
        let caller = context.caller.to_store_caller();
        if session.may_be_issued_by_cluster(self.cluster_id(), &self.auth.local_users().unwrap_or_default(), &caller) {
            return Ok(true);
        }
        // This node may lag behind the node that opened the session, so catch up with the log and
        // check again.
        let state = Box::pin(self.node.state_at_consistency(context, Consistency::Linearizable)).await?;
        Ok(session.may_be_issued_by_cluster(
            cluster_id_in_state(&state),
            &self.auth.user_table_from_record(&state.machine.permissions()),
            &caller,
        ))
    }

    /// Refuses a request whose session was issued by another cluster. In this cluster, the same
    /// session ID may belong to a different client.
    pub(crate) async fn check_session_issued_by_cluster(&self, context: &Context<'_>) -> Result<(), Error> {
        match &context.session {
            Some(session) if !self.has_issued_session(context, &session.name).await? => {
                Err(UnknownOutcomeReason::SessionLost.into_error("the session is not open in this cluster"))
            }
            _ => Ok(()),
        }
    }

    /// Whether `peer` has ever been started in this cluster, that is, whether the log has its disk
    /// ID. Always true at level 0, where the log records no disk IDs.
    pub(crate) fn was_peer_ever_started(&self, peer: u64) -> bool {
        self.node.cluster_settings().borrow().settings.as_ref().is_none_or(|settings| {
            settings.registration((peer as usize).into()).is_some_and(|registration| !registration.store.is_empty())
        })
    }
}

/// Returns `returned` if its result is `Ok`, and otherwise its error.
fn fail_if_reply_is_error(returned: Arc<Returned>) -> Result<Arc<Returned>, Error> {
    match &returned.result {
        Ok(_) => Ok(returned),
        Err(error) => Err(error.clone().into()),
    }
}

/// Converts the reply to a read into a `Result`, like [`fail_if_reply_is_error`], but reports the
/// error `LevelTooLow` as a restart of the replica. The caller has already seen feature level 2 or
/// higher, so a lower level can only mean that the replica has since restarted from an older state.
pub(crate) fn into_read_result(returned: Arc<Returned>) -> Result<Arc<Returned>, Error> {
    if returned.result == Err(mvcc::Error::LevelTooLow) {
        Err(Error::replica_restarted())
    } else {
        fail_if_reply_is_error(returned)
    }
}

/// Returns the store's revision as given in `returned`, or `None` if the reply comes from feature
/// level 0 or 1, which have no revisions.
pub(crate) fn revision_in_reply(returned: &Returned) -> Option<Revision> {
    (returned.revision != NO_REVISION).then_some(returned.revision)
}

/// Returns the highest released feature level, given `supported`, the highest level that a node
/// supports. If that level is still an unreleased draft, returns the level below it, so that
/// operators are never advised to upgrade to a draft.
pub(crate) fn highest_non_draft_level(supported: u32) -> u32 {
    supported - u32::from(supported == mvcc::NEWEST_LEVEL && mvcc::FEATURE_LEVEL_DRAFT_VERSION != 0)
}

/// Returns the cluster ID, if `state` has one.
pub(crate) fn cluster_id_in_state(state: &AppliedState) -> Option<u64> {
    state.settings.as_ref().map(|settings| settings.cluster_id)
}

/// Returns the current revision of `store`, or `None` below feature level 2, where a store has no
/// revisions.
pub(crate) fn store_revision_if_supported(store: &Mvcc) -> Option<Revision> {
    store.released().is_none().then(|| store.revision())
}

/// Refuses an operation that needs revisions if `store` is below feature level 2, which introduced
/// them.
pub(crate) fn require_store_with_revisions(store: &Mvcc) -> Result<(), Error> {
    store.released().map_or(Ok(()), |_| Err(mvcc::Error::LevelTooLow.into()))
}

/// Returns the request limits of `store`. Fails below feature level 3, where the limits cannot be
/// changed. The error mentions `names`, the settings that the caller wants to change.
pub(crate) fn require_request_limits(store: &Mvcc, names: &str) -> Result<RequestLimits, Error> {
    let why = || format!("{names} need feature level {}: run `kv upgrade finish`", mvcc::FEATURE_LEVEL_3);
    store.request_limits().ok_or_else(|| RejectionReason::LevelTooLow.into_error(why()))
}

/// Returns the ID of the cluster whose applied state is `state`. Feature level 0 has none.
pub(crate) fn cluster_id_in(state: &Executor<Mvcc>) -> Option<u64> {
    state.settings.as_ref().map(|settings| settings.cluster_id)
}

/// Whether a backup of format 1 can represent every key and value that `store` may contain. This is
/// true only below feature level 2.
pub(crate) fn fits_backup_format_1(store: &Mvcc) -> bool {
    store.released().is_some()
}

/// Unwraps the replicated settings `in_log`. Fails at feature level 0, which has no replicated
/// settings. `what` is the beginning of the error message: a phrase that says what becomes possible
/// after an upgrade to level 1.
pub(crate) fn require_replicated_settings(in_log: Option<Arc<Settings>>, what: &str) -> Result<Arc<Settings>, Error> {
    let why = || format!("{what} once the feature level is {LEVEL}: run `kv upgrade finish`");
    in_log.ok_or_else(|| RejectionReason::LevelTooLow.into_error(why()))
}
