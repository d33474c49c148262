//! Grants, renews, revokes and reads leases. The expiry of leases is handled in the crate
//! `paxos-runtime`.

use super::calls::Store;
use super::renewals::RenewalDelay;
use crate::service::request::{Context, Error, IdempotencyKey, WithRevision};
use paxos_runtime::node::Consistency;
use paxos_store::limits::MARKED_TTL_MAX;
use paxos_store::{Bytes, Lease, LeaseId, Read, Request, Required, Response};
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// How long a request waits for this node's lease timers to catch up with those of its peers.
const LEASE_TIMER_CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
/// Lease renewals are batched for this time multiplied by the number of members, up to
/// [`RENEWAL_BATCH_TIME_MAX`]. A larger cluster waits longer, because each member proposes its own
/// batches, and each batch costs every member a disk sync.
const RENEWAL_BATCH_TIME_PER_MEMBER: Duration = Duration::from_millis(100);
/// The longest time for which lease renewals are collected into one batch. etcd's Go client resends
/// a renewal if it gets no response within this time.
const RENEWAL_BATCH_TIME_MAX: Duration = Duration::from_millis(500);

/// The range from which a node picks random lease IDs. Sequential IDs from the state machine would
/// start again in a rebuilt cluster, where a client of the old cluster could then renew another
/// client's lease. The IDs have at most 14 digits, so even Lua's JSON encoder preserves them.
const RANDOM_LEASE_ID_RANGE: Range<LeaseId> = 1 << 41..100_000_000_000_000;

/// A lease as one node sees it.
pub(crate) struct LeaseState {
    /// The time to live, in seconds.
    pub(crate) ttl: i64,
    /// The remaining time, in whole seconds.
    pub(crate) remaining: u64,
    /// The keys attached to the lease, if the caller requested them.
    pub(crate) keys: Vec<Bytes>,
}

/// A lease that has just been granted.
pub(crate) struct GrantedLease {
    pub(crate) id: LeaseId,
    /// The time to live, in seconds.
    pub(crate) ttl: i64,
}

impl Store {
    /// Grants a lease, and returns its ID and its TTL. If `id` is 0, picks a random ID.
    pub(crate) async fn grant_lease(
        &self,
        context: &Context<'_>,
        id: LeaseId,
        ttl: i64,
        idempotency_key: Option<IdempotencyKey<'_>>,
    ) -> Result<WithRevision<GrantedLease>, Error> {
        let request = Request::Grant { id, ttl };
        let returned = if id == 0 {
            self.auth.check_permissions_early(context, Consistency::Linearizable, || request.required()).await?;
            self.grant_lease_with_unused_id(context, ttl, idempotency_key.as_ref(), || {
                rand::random_range(RANDOM_LEASE_ID_RANGE)
            })
            .await?
        } else {
            self.execute_request(context, request, idempotency_key).await?
        };
        WithRevision::from_reply(returned, |response| match response {
            Response::Granted { id, ttl } => Ok(GrantedLease { id, ttl }),
            other => Err(other),
        })
    }

    /// Renews leases in the memory of a quorum, without the log. Returns the TTL of each, or `None`
    /// if it must be passed to [`Store::renew_leases`]. That also reports every error.
    ///
    /// The revision is the one that this node had applied before it asked. By the time of the
    /// answer, it may have applied the end of a renewed lease.
    pub(crate) async fn renew_leases_in_memory(
        &self,
        context: &Context<'_>,
        ids: &[LeaseId],
    ) -> WithRevision<Vec<Option<i64>>> {
        let may_ask = self.node.has_passed_gate()
            && !ids.iter().all(|id| self.is_short_lease(*id) == Some(false))
            && self.node.check_may_serve_clients().is_ok()
            && self
                .auth
                .check_permissions_early(context, Consistency::Linearizable, || vec![Required::WriteAny])
                .await
                .is_ok();
        let revision = self.node.applied_revision();
        let mut ttls = vec![None; ids.len()];
        if may_ask {
            let renewed = self.lease_timers.renew_in_memory(context.caller.to_store_caller(), ids).await;
            ttls = renewed.into_iter().map(|lease| Some(lease?.ttl)).collect();
            metrics::counter!("paxos_lease_renewals_in_memory_total").increment(ttls.iter().flatten().count() as u64);
        }
        WithRevision { revision, repeated: false, value: ttls }
    }

    /// Whether the lease `id` is short enough to be renewed in memory. Returns `None` if this node
    /// has no timer for it.
    pub(crate) fn is_short_lease(&self, id: LeaseId) -> Option<bool> {
        Some(self.lease_timers.ttl_and_remaining_time(id)?.ttl.as_secs() <= MARKED_TTL_MAX as u64)
    }

    /// Whether this node can renew leases even without a leader.
    pub(crate) async fn can_renew_in_memory(&self) -> bool {
        self.node.check_may_serve_clients().is_ok() && self.lease_timers.can_renew_in_memory().await
    }

    /// Renews one lease, in memory if it can. Returns its TTL, or `None` if there is no such lease.
    pub(crate) async fn renew_lease(
        &self,
        context: &Context<'_>,
        id: LeaseId,
        idempotency_key: Option<IdempotencyKey<'_>>,
    ) -> Result<WithRevision<Option<i64>>, Error> {
        let only_result =
            |WithRevision::<Vec<_>> { revision, repeated, value }| WithRevision { revision, repeated, value: value[0] };
        // A session or an idempotency key promises a stored reply.
        if context.session.is_none() && idempotency_key.is_none() {
            let renewed = only_result(self.renew_leases_in_memory(context, &[id]).await);
            if renewed.value.is_some() {
                return Ok(renewed);
            }
        }
        if let Some(mut delay) = self.add_renewal_to_batch(id, context.deadline) {
            delay.wait().await;
        }
        self.renew_leases(context, vec![id], idempotency_key).await.map(only_result)
    }

    /// Adds a renewal to the current batch, so that it shares a disk sync with other renewals. Wait
    /// for the returned delay before calling [`Store::renew_leases`]. Returns `None` if the renewal
    /// should not wait.
    pub(crate) fn add_renewal_to_batch(&self, id: LeaseId, deadline: Instant) -> Option<RenewalDelay<'_>> {
        let crate::service::upkeep::leases::LeaseTtlAndRemaining { ttl, remaining } =
            self.lease_timers.ttl_and_remaining_time(id)?;
        // Do not delay the renewal if the lease is close to expiry. Do not delay it either if the
        // lease still has its full TTL: it was then renewed within the last timer tick, so its
        // client is renewing in a tight loop.
        if remaining == ttl || remaining < self.node.timeouts().add_request_latency(ttl / 3) {
            return None;
        }
        let members = self.node.members.all().len();
        let now = Instant::now();
        let delay_max = (ttl / 10).min(deadline.saturating_duration_since(now) / 4);
        self.renewals.add_renewal(
            id,
            delay_max.min(RENEWAL_BATCH_TIME_PER_MEMBER * members as u32).min(RENEWAL_BATCH_TIME_MAX),
            now,
        )
    }

    /// Renews leases through the log. Returns the TTL of each, or `None` if there is no such lease.
    pub(crate) async fn renew_leases(
        &self,
        context: &Context<'_>,
        ids: Vec<LeaseId>,
        idempotency_key: Option<IdempotencyKey<'_>>,
    ) -> Result<WithRevision<Vec<Option<i64>>>, Error> {
        let count = ids.len();
        // A retry with an idempotency key must be the same request, also after an upgrade.
        let marks = idempotency_key.is_none();
        let request = if marks { Request::RenewAndMark(ids) } else { Request::Renew(ids) };
        let returned = self.execute_request(context, request, idempotency_key).await?;
        WithRevision::from_reply(returned, |response| match response {
            Response::Renewed(ttls) if ttls.len() == count => Ok(ttls),
            other => Err(other),
        })
    }

    /// Revokes a lease, and deletes its keys.
    pub(crate) async fn revoke_lease(
        &self,
        context: &Context<'_>,
        id: LeaseId,
        idempotency_key: Option<IdempotencyKey<'_>>,
    ) -> Result<WithRevision<()>, Error> {
        WithRevision::from_empty_reply(self.execute_request(context, Request::Revoke(id), idempotency_key).await?)
    }

    /// Returns a lease, or `None` if it does not exist. If `keys` is true, includes the attached
    /// keys.
    pub(crate) async fn get_lease(
        &self,
        context: &Context<'_>,
        id: LeaseId,
        keys: bool,
        consistency: Consistency,
    ) -> Result<WithRevision<Option<LeaseState>>, Error> {
        let read = || self.execute_read(context, Read::Lease { id, keys }, consistency);
        let mut returned = read().await?.0;
        let mut marked_ms = None;
        if let Ok(Response::Lease(Some(lease), _)) = returned.result {
            marked_ms = self.remaining_ms_if_marked(context, id, lease, consistency).await?;
            // Wait for this node's lease timers to catch up with those of its peers, and then read
            // the lease again. Use at most half of the time until the deadline, so that the second
            // read can finish.
            let half = context.deadline.saturating_duration_since(Instant::now()) / 2;
            let wait = self.node.timeouts().add_request_latency(LEASE_TIMER_CATCH_UP_TIMEOUT).min(half);
            if marked_ms.is_none()
                && consistency == Consistency::Linearizable
                && self.lease_timers.wait_until_caught_up(Instant::now() + wait).await
            {
                returned = read().await?.0;
            }
        }
        WithRevision::from_reply(returned, |response| match response {
            Response::Lease(lease, keys) => Ok(lease.map(|lease| {
                let remaining = marked_ms.unwrap_or_else(|| self.lease_timers.remaining_ms(id, lease)) / 1000;
                LeaseState { ttl: lease.ttl, remaining, keys }
            })),
            other => Err(other),
        })
    }

    /// Returns the remaining time of a lease that may be renewed in memory, and `None` for another
    /// lease. This node may have missed renewals, so it asks the voters.
    async fn remaining_ms_if_marked(
        &self,
        context: &Context<'_>,
        id: LeaseId,
        lease: Lease,
        consistency: Consistency,
    ) -> Result<Option<u64>, Error> {
        if self.node.applied_state(context.latest_deadline(), 0).await?.machine.marked_lease(id).is_none() {
            return Ok(None);
        }
        let remaining_ms = self.lease_timers.remaining_ms_of_marked(id, lease, consistency).await;
        remaining_ms.map(Some).ok_or_else(|| Error::read_failed("no voter has told the remaining time of the lease"))
    }

    /// Waits, up to `deadline`, for this restarted node to learn from its peers how old the leases
    /// are. Returns true if the node has learned the ages, does not need them, or has given up. A
    /// rolling restart must wait for this on each node, or it would end with no node that knows
    /// the ages.
    pub(crate) async fn has_learned_lease_ages(&self, deadline: Instant) -> bool {
        let give_up_at =
            *self.lease_ages_deadline.get_or_init(|| self.node.deadline_after(LEASE_TIMER_CATCH_UP_TIMEOUT));
        if Instant::now() >= give_up_at {
            return true;
        }
        let state = self.node.applied_state(deadline, 0).await;
        let has_no_leases = state.is_ok_and(|state| state.machine.leases().len() == 0);
        has_no_leases
            || !self.lease_timers.wait_until_caught_up(give_up_at.min(deadline)).await
            || Instant::now() < deadline
    }

    /// Returns the IDs of all leases, in the order in which they expire.
    pub(crate) async fn list_leases_by_expiry(
        &self,
        context: &Context<'_>,
        consistency: Consistency,
    ) -> Result<WithRevision<Vec<LeaseId>>, Error> {
        let mut found = self.list_lease_ids(context, consistency).await?;
        let state = self.node.applied_state(context.latest_deadline(), 0).await?;
        self.lease_timers.sort_by_expiry(&mut found.value, &state.machine);
        Ok(found)
    }

    /// Returns the IDs of all leases, sorted by ID.
    pub(crate) async fn list_lease_ids(
        &self,
        context: &Context<'_>,
        consistency: Consistency,
    ) -> Result<WithRevision<Vec<LeaseId>>, Error> {
        WithRevision::from_reply(self.execute_read(context, Read::Leases, consistency).await?.0, |response| {
            match response {
                Response::Leases(ids) => Ok(ids),
                other => Err(other),
            }
        })
    }
}
