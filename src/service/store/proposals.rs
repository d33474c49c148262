//! Takes the request of an authorized caller to the state machine, and brings back its reply.

use super::calls::Store;
use crate::service::migration;
use crate::service::request::{Context, Error, IdempotencyKey, SessionName, UnknownOutcomeReason};
use paxos_consensus::replica::ballot::Slot;
use paxos_runtime::node::Consistency;
use paxos_store::{Call, Command, LeaseId, Read, Reply, Request, RequestLimits, Returned};
use std::sync::Arc;
use std::time::Duration;

/// How long a request that exceeds this node's request limits waits for the node to catch up with
/// the log, in case the cluster has just raised those limits.
const REQUEST_LIMITS_CATCH_UP_TIMEOUT: Duration = Duration::from_millis(200);

/// The reply to a proposed request.
struct ProposalReply {
    returned: Arc<Returned>,
    /// Whether the session had cached the reply from an earlier attempt.
    is_from_other_attempt: bool,
}

impl Store {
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
        self.node.wait_at_gate(context.deadline).await?;
        if let (Request::Write(write), Some(key)) = (&request, key)
            && let Some(earlier) = Box::pin(self.old_idempotency_keys.find_reply(context, key, write)).await?
        {
            return Ok(earlier);
        }
        let idempotency_key = key.map(|key| key.to_stored_key(context, &request)).transpose()?;
        fail_if_reply_is_error(self.propose(context, request, idempotency_key).await?.returned)
    }

    /// Grants a lease, at most once per sequence number or idempotency key, like
    /// [`Store::submit`]. Calls `next_id` for the lease's ID, and calls it again while
    /// the ID is already in use.
    pub(crate) async fn grant_lease_with_unused_id(
        &self,
        context: &Context<'_>,
        ttl: i64,
        key: Option<&IdempotencyKey<'_>>,
        mut next_id: impl FnMut() -> LeaseId,
    ) -> Result<Arc<Returned>, Error> {
        self.check_session_issued_by_cluster(context).await?;
        self.node.wait_at_gate(context.deadline).await?;
        // The stored idempotency key includes a checksum of the request. Compute the checksum with
        // the lease ID set to 0, so that a retry has the same checksum even though it picks another
        // lease ID, or none.
        let key = key.map(|key| key.to_stored_key(context, &Request::Grant { id: 0, ttl })).transpose()?;
        let mut context = context.clone();
        loop {
            let ProposalReply { returned, is_from_other_attempt } =
                self.propose(&context, Request::Grant { id: next_id(), ttl }, key).await?;
            if is_from_other_attempt || returned.result != Err(paxos_store::Error::LeaseExists) {
                return fail_if_reply_is_error(returned);
            }
            // The lease ID is in use. Retry with another ID outside the session, because the
            // session would only return the cached `LeaseExists` error.
            context.session = None;
        }
    }

    /// Proposes `request` and waits for it to be applied.
    async fn propose(
        &self,
        context: &Context<'_>,
        request: Request,
        idempotency_key: Option<paxos_store::IdempotencyKey>,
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
        // The reply `Outdated` means that an earlier release's command with the same sequence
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
            cached => migration::convert_cached_reply(cached)?,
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
        validate: impl Fn(Option<RequestLimits>) -> Result<(), paxos_store::Error>,
    ) -> Result<(), Error> {
        match validate(Some(self.node.request_limits())) {
            // The cluster's limits may have been raised by a change that another node has already
            // acknowledged to the client, but that this node has not applied yet.
            Err(_) if validate(Some(RequestLimits::HARD_LIMITS)).is_ok() => {
                let end = context.deadline.min(self.node.deadline_after(REQUEST_LIMITS_CATCH_UP_TIMEOUT));
                let _ = Box::pin(self.node.run_read_barrier(end, Consistency::Linearizable)).await;
                Ok(validate(Some(self.node.request_limits()))?)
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
        let state = self.node.state_at_consistency(context, consistency).await?;
        let returned = state.machine.read(&self.auth.caller_for_state_machine(context, &state), &read);
        Ok((fail_if_reply_is_error(Arc::new(returned))?, state.applied))
    }

    /// Whether `session` was issued by this cluster, and not by an earlier cluster that it
    /// replaced.
    pub(crate) async fn has_issued_session(&self, context: &Context<'_>, session: &SessionName) -> Result<bool, Error> {
        let caller = context.caller.to_store_caller();
        if session.may_be_issued_by_cluster(
            self.node.cluster_id(),
            &self.auth.local_users().unwrap_or_default(),
            &caller,
        ) {
            return Ok(true);
        }
        // This node may lag behind the node that opened the session, so catch up with the log and
        // check again.
        let state = Box::pin(self.node.state_at_consistency(context, Consistency::Linearizable)).await?;
        Ok(session.may_be_issued_by_cluster(
            state.settings.as_ref().map(|settings| settings.cluster_id),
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
}

/// Returns `returned` if its result is `Ok`, and otherwise its error.
pub(in crate::service) fn fail_if_reply_is_error(returned: Arc<Returned>) -> Result<Arc<Returned>, Error> {
    match &returned.result {
        Ok(_) => Ok(returned),
        Err(error) => Err(error.clone().into()),
    }
}
