//! The one place where the service depends on the cluster's feature level.
//!
//! The service is written for the newest level. Every admission, request and read passes the
//! [`Gate`]. While this node is below that level, [`Gate::enter`] hands it to [`Legacy`], which
//! does it with the commands of levels 0 and 1, or refuses it. The other functions here stand in
//! for what a state of those levels lacks: revisions, and at level 0 the settings.
//!
//! # A request that races with the raise
//!
//! The cluster may be ahead of this node. The state machine then ignores the legacy command, and
//! [`Gate::enter`] lets the request go on in the newest form. So it is done once, in one form.

use super::auth::Authorizer;
use super::legacy::{Attempt, Failure, Legacy, NO_REVISION, kept_before_raise};
use super::node::{Node, OWN_TIMEOUT, State};
use super::request::{Context, Error, IdempotencyKey, Identity, Rejection, SessionName, Unknown, UsersChanged};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, OptionFuture};
use paxos_model::mvcc::{
    self, Call, Command, FirstToken, LeaseId, Maintenance, Mvcc, Read, Reply, Request, RequestLimits, Required,
    Returned, Revision, UserChange,
};
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::message::{Act, Done};
use paxos_model::replica::settings::{LEVEL, Settings};
use paxos_runtime::cluster::leases::Timers;
use paxos_runtime::node::Consistency;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a request that is too large waits for this node to learn the present limits.
const CATCH_UP: Duration = Duration::from_millis(200);

/// Leads admissions, requests and reads to the state machine, in the form of the feature level.
pub(crate) struct Gate {
    node: Arc<Node>,
    auth: Arc<Authorizer>,
    legacy: Legacy,
}

impl Gate {
    pub(crate) fn new(node: Arc<Node>, auth: Arc<Authorizer>) -> Gate {
        Gate { legacy: Legacy::new(node.clone(), auth.clone()), node, auth }
    }

    /// See [`Timers::catch_up`]. Below level 3, no other node tells this one the ages of leases.
    pub(crate) async fn catch_up(&self, timers: &Timers, deadline: Instant) -> bool {
        let level = self.node.status().borrow().level;
        timers.catch_up(level, deadline).await
    }

    /// Waits for this node's registration. At level 0 there is none.
    pub(crate) async fn until_registered(&self) {
        if self.node.common().borrow().settings.is_some() {
            self.node.vitals().until_registered().await;
        }
    }

    /// Whether this node has applied the raise to level 2. The cluster may be ahead of it.
    fn has_revisions(&self) -> bool {
        self.node.status().borrow().level >= mvcc::LEVEL
    }

    /// Does an operation in its legacy `form`, if the cluster is below level 2. `None` means that
    /// nothing was done, and that the operation must be done in the newest form.
    async fn enter<'a, T>(
        &'a self,
        form: impl FnOnce(&'a Legacy) -> BoxFuture<'a, Attempt<T>>,
    ) -> Result<Option<T>, Error> {
        if self.has_revisions() {
            return Ok(None);
        }
        match form(&self.legacy).await {
            Ok(result) => Ok(Some(result)),
            Err(Failure::Raised) => Ok(None),
            Err(Failure::Error(error)) => Err(error),
        }
    }

    /// Admits a caller who passes `check`, which may be called twice. Everybody is admitted while
    /// permissions are not enforced.
    pub(crate) async fn admit<E: From<Error>>(
        &self,
        context: &Context<'_>,
        consistency: Consistency,
        check: impl Fn(&Identity) -> Result<(), E>,
    ) -> Result<(), E> {
        if !self.auth.is_enabled() {
            return Ok(());
        }
        let record = self.auth.published_permissions(context).await?;
        let confirmed = self.enter(|legacy| legacy.confirm_users(context, &record, consistency).boxed()).await?;
        match confirmed {
            Some(record) => self.auth.check_caller(context, &record, check),
            None => self.auth.check_caller_or_catch_up(context, &record, consistency, check).await,
        }
    }

    /// Admits a caller who has the `required` permission, and uses no session of another user.
    pub(crate) async fn authorize(
        &self,
        context: &Context<'_>,
        required: &Required,
        consistency: Consistency,
    ) -> Result<(), Error> {
        let check = |identity: &Identity| identity.check(required).and_then(|()| context.check_session(identity));
        self.admit(context, consistency, check).await
    }

    /// Admits a caller to a request that the state machine authorizes. The permission for a lease
    /// depends on its keys, so it is left to the state machine.
    pub(crate) async fn admit_to(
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
        self.admit(context, consistency, check).await
    }

    /// Does `request` through the log for an admitted caller, once for its session or idempotency
    /// key. The result of the reply is no error. In a session, it may be that of another request
    /// with the same number.
    pub(crate) async fn submit(
        &self,
        context: &Context<'_>,
        request: Request,
        key: Option<&IdempotencyKey<'_>>,
    ) -> Result<Arc<Returned>, Error> {
        self.check_session_origin(context).await?;
        if let Some(returned) = self.enter(|legacy| legacy.submit(context, &request, key).boxed()).await? {
            return Ok(returned);
        }
        // The first attempt may have been done before the raise.
        if let (Request::Write(write), Some(key)) = (&request, key)
            && let Some(earlier) = Box::pin(self.legacy.reply_before_raise(context, key, write)).await?
        {
            return Ok(earlier);
        }
        self.submit_call(context, request, key).await
    }

    /// Like [`Gate::submit`], grants a lease with the first ID from `draw` that is not in use.
    pub(crate) async fn grant(
        &self,
        context: &Context<'_>,
        ttl: i64,
        key: Option<&IdempotencyKey<'_>>,
        mut draw: impl FnMut() -> LeaseId,
    ) -> Result<Arc<Returned>, Error> {
        self.check_session_origin(context).await?;
        self.require_revisions(context).await?;
        // A retry draws another ID, or reaches a node that draws none, so the checksum omits it.
        let key = key.map(|key| key.of_request(context, &Request::Grant { id: 0, ttl })).transpose()?;
        let mut context = context.clone();
        loop {
            let (returned, is_from_other_attempt) =
                self.propose(&context, Request::Grant { id: draw(), ttl }, key).await?;
            if is_from_other_attempt || returned.result != Err(mvcc::Error::LeaseExists) {
                return succeeded(returned);
            }
            // A session would repeat the refusal.
            context.session = None;
        }
    }

    /// [`Gate::submit`] in the newest form.
    async fn submit_call(
        &self,
        context: &Context<'_>,
        request: Request,
        key: Option<&IdempotencyKey<'_>>,
    ) -> Result<Arc<Returned>, Error> {
        let idempotency_key = key.map(|key| key.of_request(context, &request)).transpose()?;
        succeeded(self.propose(context, request, idempotency_key).await?.0)
    }

    /// The reply to `request`, and whether the session has kept it from an earlier attempt.
    async fn propose(
        &self,
        context: &Context<'_>,
        request: Request,
        idempotency_key: Option<mvcc::IdempotencyKey>,
    ) -> Result<(Arc<Returned>, bool), Error> {
        // Peers refuse a message with an invalid request.
        self.check_limits(context, |limits| request.validate_within(limits)).await?;
        // The state machine would refuse, too. But a session would keep that answer for good.
        if self.node.vitals().request_constraints().awaits_restore {
            let state = Box::pin(self.node.confirmed_state(context, Consistency::Linearizable)).await?;
            state.machine.check_restored_for(&request)?;
        }
        let attempt = if context.session.is_some() { rand::random::<u64>().max(1) } else { 0 };
        let command = Command::from(Call { caller: context.caller.for_store(), attempt, idempotency_key, request });
        let mut reply = self.node.apply(context, command.clone()).await?;
        // This is the reply to a legacy command that has the same number in the session, and was in
        // the log before ours. Ours may still follow, so a later refusal says nothing about it.
        while reply == Reply::Outdated {
            reply = self.node.apply(context, command.clone()).await.map_err(Error::or_unknown)?;
        }
        let kept = match reply {
            Reply::Returned(returned) if !returned.is_from_other_attempt(attempt) => return Ok((returned, false)),
            Reply::Returned(kept) => kept,
            kept => kept_before_raise(kept)?,
        };
        Box::pin(self.auth.authorize_kept_reply(context, &kept)).await?;
        Ok((kept, true))
    }

    /// Refuses what `validate` refuses within the limits of this node.
    pub(crate) async fn check_limits(
        &self,
        context: &Context<'_>,
        validate: impl Fn(Option<RequestLimits>) -> Result<(), mvcc::Error>,
    ) -> Result<(), Error> {
        match validate(self.node.request_limits()) {
            // Another node may have answered already that the limits are raised.
            Err(_) if validate(Some(RequestLimits::CEILING)).is_ok() => {
                let end = context.deadline.min(self.node.deadline_after(CATCH_UP));
                let _ = Box::pin(self.node.barrier(end, Consistency::Linearizable)).await;
                Ok(validate(self.node.request_limits())?)
            }
            valid => Ok(valid?),
        }
    }

    /// Answers a read of few keys for an admitted caller. The result of the answer
    /// is no error. Also returns the first slot that was not applied then.
    pub(crate) async fn query(
        &self,
        context: &Context<'_>,
        read: Read,
        consistency: Consistency,
    ) -> Result<(Arc<Returned>, Slot), Error> {
        if let Some(answer) = self.enter(|legacy| legacy.query(context, &read, consistency).boxed()).await? {
            return Ok(answer);
        }
        let state = self.node.confirmed_state(context, consistency).await?;
        let returned = state.machine.read(&self.auth.caller_in(context, &state), &read);
        Ok((result_of_read(Arc::new(returned))?, state.applied))
    }

    /// Refuses an operation unless the cluster has revisions.
    pub(crate) async fn require_revisions(&self, context: &Context<'_>) -> Result<(), Error> {
        self.enter(|legacy| legacy.unsupported::<()>(context).boxed()).await.map(drop)
    }

    /// Refuses a restore of `count` entries at once, if only the newest level takes so many.
    pub(crate) async fn check_restore_count(&self, context: &Context<'_>, count: usize) -> Result<(), Error> {
        self.enter(|legacy| legacy.check_restore_count(context, count).boxed()).await.map(drop)
    }

    /// Changes the users for an admitted caller.
    pub(crate) async fn change_users(&self, context: &Context<'_>, change: UserChange) -> Result<UsersChanged, Error> {
        if let Some(changed) = self.enter(|legacy| legacy.change_users(context, &change).boxed()).await? {
            return Ok(changed);
        }
        let request = Request::Users { change, takes_certificates: self.node.deployment.takes_certificates };
        UsersChanged::of(self.submit_call(context, request, None).await)
    }

    /// Whether the cluster can have users. If not, this call works towards it, and must be
    /// repeated. An error says what the operator must do.
    pub(crate) async fn prepare_for_users(&self) -> Result<bool, Error> {
        Ok(self.enter(|legacy| legacy.leave_level_0().boxed()).await?.unwrap_or(true))
    }

    /// Makes the user of `token` an administrator, unless the log has had this token before.
    pub(crate) async fn add_first_token(&self, token: FirstToken) -> Result<(), Error> {
        let deadline = self.node.deadline_after(OWN_TIMEOUT);
        if self.enter(|legacy| legacy.add_first_token(deadline, &token).boxed()).await?.is_some() {
            return Ok(());
        }
        match self.node.act(deadline, None, Act::Apply(Maintenance::FirstToken(token).into())).await? {
            Done::Applied(Reply::Returned(returned)) => succeeded(returned).map(drop),
            other => Err(Error::unexpected(&other)),
        }
    }

    /// The applied state, or `None` if it has no revisions.
    pub(crate) async fn state_with_revisions(&self, deadline: Instant) -> Result<Option<State>, Error> {
        OptionFuture::from(self.has_revisions().then(|| self.node.applied_state(deadline, 0))).await.transpose()
    }

    /// The settings in force: those `in_log`, or at level 0 those of the configuration file.
    pub(crate) fn settings(&self, in_log: Option<Arc<Settings>>) -> Arc<Settings> {
        in_log.unwrap_or_else(|| self.legacy.settings_of_file())
    }

    /// The settings that name the members. At level 0, these are the voters that the node was
    /// started with.
    pub(crate) fn membership(&self, in_log: Option<Arc<Settings>>) -> Arc<Settings> {
        in_log.unwrap_or_else(|| self.legacy.members_of_file())
    }

    /// The ID by which a watcher tells this cluster from one that was rebuilt in its place. `None`
    /// at level 0.
    pub(crate) fn cluster_id(&self) -> Option<u64> {
        self.node.common().borrow().settings.as_ref().map(|settings| settings.cluster_id)
    }

    /// Whether this cluster gave out the name of `session`, rather than one that it has replaced.
    pub(crate) async fn has_issued(&self, context: &Context<'_>, session: &SessionName) -> Result<bool, Error> {
        let caller = context.caller.for_store();
        if session.is_of_cluster(self.cluster_id(), &self.auth.local_users().unwrap_or_default(), &caller) {
            return Ok(true);
        }
        // This node may lag behind the one that opened the session.
        let state = Box::pin(self.node.confirmed_state(context, Consistency::Linearizable)).await?;
        Ok(session.is_of_cluster(cluster_id_in(&state), &self.auth.users_of(&state.machine.permissions()), &caller))
    }

    /// Refuses a request in a session of another cluster, whose ID another client may have here.
    pub(crate) async fn check_session_origin(&self, context: &Context<'_>) -> Result<(), Error> {
        match &context.session {
            Some(session) if !self.has_issued(context, &session.name).await? => {
                Err(Unknown::SessionLost.because("the session is not open in this cluster"))
            }
            _ => Ok(()),
        }
    }

    /// Whether `peer` was ever started in this cluster: the log then has the ID of its data
    /// directory. At level 0 the log records none, and every peer counts.
    pub(crate) fn was_started(&self, peer: u64) -> bool {
        self.node.common().borrow().settings.as_ref().is_none_or(|settings| {
            settings.registration((peer as usize).into()).is_some_and(|registration| !registration.store.is_empty())
        })
    }
}

/// `returned`, if its result is no error.
fn succeeded(returned: Arc<Returned>) -> Result<Arc<Returned>, Error> {
    match &returned.result {
        Ok(_) => Ok(returned),
        Err(error) => Err(error.clone().into()),
    }
}

/// The answer to a read that has passed the gate, if its result is no error. The cluster was at
/// level 2 then, so a state below that level has gone back.
pub(crate) fn result_of_read(returned: Arc<Returned>) -> Result<Arc<Returned>, Error> {
    if returned.result == Err(mvcc::Error::LevelTooLow) { Err(Error::restarted()) } else { succeeded(returned) }
}

/// The revision of a reply of the gate, if the store has revisions.
pub(crate) fn revision_in(returned: &Returned) -> Option<Revision> {
    (returned.revision != NO_REVISION).then_some(returned.revision)
}

/// The highest level up to `supported` that is no draft. Nobody is urged to raise to a draft.
pub(crate) fn without_draft(supported: u32) -> u32 {
    supported - u32::from(supported == mvcc::NEWEST_LEVEL && mvcc::DRAFT != 0)
}

/// The ID of the cluster, if it has one in `state`.
pub(crate) fn cluster_id_in(state: &State) -> Option<u64> {
    state.settings.as_ref().map(|settings| settings.cluster_id)
}

/// The revision of `store`, if it has revisions.
pub(crate) fn revision_of(store: &Mvcc) -> Option<Revision> {
    store.released().is_none().then(|| store.revision())
}

/// Refuses an operation unless `store` has revisions.
pub(crate) fn require_revisions_in(store: &Mvcc) -> Result<(), Error> {
    store.released().map_or(Ok(()), |_| Err(mvcc::Error::LevelTooLow.into()))
}

/// The limits of requests in `store`. Where they are fixed, it refuses to set those with `names`.
pub(crate) fn require_request_limits(store: &Mvcc, names: &str) -> Result<RequestLimits, Error> {
    let why = || format!("{names} need feature level {}: run `kv upgrade finish`", mvcc::LEVEL_3);
    store.request_limits().ok_or_else(|| Rejection::LevelTooLow.because(why()))
}

/// Whether `store` can only have keys and values that a backup of format 1 can hold.
pub(crate) fn fits_format_1(store: &Mvcc) -> bool {
    store.released().is_some()
}

/// Refuses an operation unless the settings are `in_log`. `what` says what is possible then.
pub(crate) fn require_settings(in_log: Option<Arc<Settings>>, what: &str) -> Result<Arc<Settings>, Error> {
    let why = || format!("{what} once the feature level is {LEVEL}: run `kv upgrade finish`");
    in_log.ok_or_else(|| Rejection::LevelTooLow.because(why()))
}
