//! Grants, renews, revokes and shows leases. The runtime expires them.

use super::calls::Store;
use super::renewals::Delay;
use crate::service::request::{AtRevision, Context, Error, IdempotencyKey};
use paxos_model::mvcc::{Bytes, LeaseId, Read, Request, Response};
use paxos_runtime::node::Consistency;
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// How long a request waits for this node's timers to catch up with the others'.
const CATCH_UP: Duration = Duration::from_secs(3);
/// Each member sends batches of renewals, and all sync each one. So a batch lasts this long for
/// each member, up to [`BATCH_TIME_MAX`].
const BATCH_TIME: Duration = Duration::from_millis(100);
/// etcd's Go client repeats a renewal that is unanswered for so long.
const BATCH_TIME_MAX: Duration = Duration::from_millis(500);

/// The IDs that a node draws for grants. The state machine would count them from the start in a
/// rebuilt cluster, where a client of the old one would then renew the lease of another. They have
/// at most 14 digits, which JSON keeps even in Lua.
const RANDOM_IDS: Range<LeaseId> = 1 << 41..100_000_000_000_000;

/// A lease as one node sees it.
pub(crate) struct LeaseState {
    /// The time to live, in seconds.
    pub(crate) ttl: i64,
    /// The whole seconds that are left by this node's timer.
    pub(crate) remaining: u64,
    /// Its keys, if they were asked for.
    pub(crate) keys: Vec<Bytes>,
}

impl Store {
    /// Grants a lease; with the ID 0, one with a random ID. Returns its ID and its TTL.
    pub(crate) async fn grant_lease(
        &self,
        context: &Context<'_>,
        (id, ttl): (LeaseId, i64),
        idempotency_key: Option<IdempotencyKey<'_>>,
    ) -> Result<AtRevision<(LeaseId, i64)>, Error> {
        let request = Request::Grant { id, ttl };
        let returned = if id == 0 {
            self.gate.admit_to(context, Consistency::Linearizable, || request.required()).await?;
            self.gate.grant(context, ttl, idempotency_key.as_ref(), || rand::random_range(RANDOM_IDS)).await?
        } else {
            self.call(context, request, idempotency_key).await?
        };
        AtRevision::of(returned, |response| match response {
            Response::Granted { id, ttl } => Ok((id, ttl)),
            other => Err(other),
        })
    }

    /// What a renewal that arrives now waits for before [`Store::renew_leases`], to share a sync.
    pub(crate) fn delay_renewal(&self, id: LeaseId, deadline: Instant) -> Option<Delay<'_>> {
        let (ttl, remaining) = self.lease_timers.ttl_and_remaining(id)?;
        // A lease with its whole TTL was renewed within the last tick: its client renews in a loop.
        if remaining == ttl || remaining < self.node.timeouts().extend(ttl / 3) {
            return None;
        }
        let members = self.node.members.all().len();
        let now = Instant::now();
        let affordable = (ttl / 10).min(deadline.saturating_duration_since(now) / 4);
        self.renewals.join(id, affordable.min(BATCH_TIME * members as u32).min(BATCH_TIME_MAX), now)
    }

    /// Renews leases. Returns the TTL of each, or `None` if there is no such lease.
    pub(crate) async fn renew_leases(
        &self,
        context: &Context<'_>,
        ids: Vec<LeaseId>,
        idempotency_key: Option<IdempotencyKey<'_>>,
    ) -> Result<AtRevision<Vec<Option<i64>>>, Error> {
        let count = ids.len();
        let returned = self.call(context, Request::Renew(ids), idempotency_key).await?;
        AtRevision::of(returned, |response| match response {
            Response::Renewed(ttls) if ttls.len() == count => Ok(ttls),
            other => Err(other),
        })
    }

    /// Ends a lease, and deletes its keys.
    pub(crate) async fn revoke_lease(
        &self,
        context: &Context<'_>,
        id: LeaseId,
        idempotency_key: Option<IdempotencyKey<'_>>,
    ) -> Result<AtRevision<()>, Error> {
        AtRevision::done(self.call(context, Request::Revoke(id), idempotency_key).await?)
    }

    /// A lease, or `None` if there is no such lease. `keys` asks for its keys.
    pub(crate) async fn lease(
        &self,
        context: &Context<'_>,
        id: LeaseId,
        keys: bool,
        consistency: Consistency,
    ) -> Result<AtRevision<Option<LeaseState>>, Error> {
        let read = || self.ask(context, Read::Lease { id, keys }, consistency);
        let mut returned = read().await?.0;
        if consistency == Consistency::Linearizable && matches!(returned.result, Ok(Response::Lease(Some(_), _))) {
            // Half of the time is left for the second read.
            let half = context.deadline.saturating_duration_since(Instant::now()) / 2;
            let wait = self.node.timeouts().extend(CATCH_UP).min(half);
            if self.gate.catch_up(&self.lease_timers, Instant::now() + wait).await {
                returned = read().await?.0;
            }
        }
        AtRevision::of(returned, |response| match response {
            Response::Lease(lease, keys) => Ok(lease.map(|lease| {
                let remaining = self.lease_timers.remaining_ms(id, lease) / 1000;
                LeaseState { ttl: lease.ttl, remaining, keys }
            })),
            other => Err(other),
        })
    }

    /// Whether this node has learned the ages of leases since its start, by the `deadline`. A
    /// rolling restart must wait for that, or no node would know them in the end.
    pub(crate) async fn has_learned_lease_ages(&self, deadline: Instant) -> bool {
        let given_up = *self.ages_awaited_until.get_or_init(|| self.node.deadline_after(CATCH_UP));
        if Instant::now() >= given_up {
            return true;
        }
        let state = self.gate.state_with_revisions(deadline).await;
        let has_no_leases = state.is_ok_and(|state| state.is_none_or(|state| state.machine.leases().len() == 0));
        has_no_leases
            || !self.gate.catch_up(&self.lease_timers, given_up.min(deadline)).await
            || Instant::now() < deadline
    }

    /// The IDs of all leases, in the order in which they expire.
    pub(crate) async fn leases_by_expiry(
        &self,
        context: &Context<'_>,
        consistency: Consistency,
    ) -> Result<AtRevision<Vec<LeaseId>>, Error> {
        let mut found = self.leases(context, consistency).await?;
        let state = self.node.applied_state(context.limit(), 0).await?;
        self.lease_timers.sort_by_expiry(&mut found.value, &state.machine);
        Ok(found)
    }

    /// The IDs of all leases, in order.
    pub(crate) async fn leases(
        &self,
        context: &Context<'_>,
        consistency: Consistency,
    ) -> Result<AtRevision<Vec<LeaseId>>, Error> {
        AtRevision::of(self.ask(context, Read::Leases, consistency).await?.0, |response| match response {
            Response::Leases(ids) => Ok(ids),
            other => Err(other),
        })
    }
}
