//! The service Lease.

use super::answers::WithKeys;
use super::call::Call;
use super::encoding::Form;
use super::inbox::{Inbox, within};
use super::messages::{
    Empty, HeaderResponse, LeaseGrantRequest, LeaseId, LeaseLeasesResponse, LeaseResponse, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use super::outbox::Outbox;
use super::status::Status;
use crate::api::body::Body;
use crate::service::{Consistency, Error, Rejection};
use futures_util::FutureExt;
use futures_util::future::join_all;
use paxos_model::mvcc::limits::LEASE_BATCH_MAX;
use std::collections::BTreeMap;

/// A denied batch of renewals is repeated in so many parts. Halves would take many round trips.
const PARTS: usize = 32;

pub(super) async fn grant(call: &Call, request: LeaseGrantRequest) -> Result<LeaseResponse, Status> {
    let granted = call.service().store.grant_lease(&call.context(), (request.id, request.ttl), None).await?;
    let (id, ttl) = granted.value;
    Ok(LeaseResponse { header: call.header(granted.revision), id, ttl })
}

pub(super) async fn revoke(call: &Call, request: LeaseId) -> Result<HeaderResponse, Status> {
    let done = call.service().store.revoke_lease(&call.context(), request.id, None).await?;
    Ok(HeaderResponse { header: call.header(done.revision) })
}

pub(super) async fn keep_alive(call: &Call, inbox: &mut Inbox, outbox: &Outbox) -> Result<(), Status> {
    outbox.open()?;
    let mut ended = None;
    let mut refusal = None;
    let mut lasting = None;
    while ended.is_none() {
        // A refusal ends the stream, but only after the renewals that have arrived with it.
        let next = if refusal.is_some() { inbox.receive().now_or_never() } else { Some(inbox.receive().await) };
        let Some(LeaseId { id }) = next.transpose()?.flatten() else { break };
        call.extend_login();
        // A client sends the renewals of all its leases together, and they share a slot of the log.
        let mut ids = vec![id];
        let delay_of = |id| call.service().store.delay_renewal(id, call.context().deadline);
        let mut delay = delay_of(id);
        while ids.len() < LEASE_BATCH_MAX && ended.is_none() {
            let next = match &mut delay {
                Some(delay) => within(|| delay.wait(), inbox.receive()).await,
                None => inbox.receive().now_or_never(),
            };
            match next {
                Some(Ok(Some(LeaseId { id }))) => {
                    ids.push(id);
                    // Answers keep their order, so an urgent renewal takes the others along.
                    delay = delay.filter(|_| delay_of(id).is_some());
                }
                Some(last) => ended = Some(last.map(drop)),
                None => break,
            }
        }
        if let Some(mut delay) = delay.filter(|_| ended.is_some()) {
            delay.wait().await;
        }
        // A client that has sent its last renewal waits as in a unary call. At a node that is cut
        // off, it must get an error in time to ask another.
        let inbox = &*inbox;
        let goes_on = || ended.is_none() && !inbox.has_ended();
        // The box keeps an idle stream small.
        let (answers, denial) = Box::pin(call.despite_faults(goes_on, || renew(call, &ids, outbox.form()))).await?;
        refusal = denial.or(refusal);
        if lasting.is_none() {
            lasting = Some(call.lasting()?);
        }
        outbox.send_each(answers).await?;
    }
    refusal.map(Err).or(ended).unwrap_or(Ok(()))
}

/// The answers to those renewals that are allowed, and the refusal of the others.
async fn renew(call: &Call, ids: &[i64], form: Form) -> Result<(Vec<Body>, Option<Status>), Status> {
    let context = &call.context();
    let renew = |ids: Vec<i64>| async move {
        let renewed = call.service().store.renew_leases(context, ids.clone(), None).await?;
        let header = call.header(renewed.revision);
        let answer = |(id, ttl): (i64, Option<i64>)| {
            form.encode(&LeaseResponse { header: header.clone(), id, ttl: ttl.unwrap_or(0) })
        };
        Ok(Vec::from_iter(ids.into_iter().zip(renewed.value).map(answer)))
    };
    let is_denied = |result: &Result<_, Error>| matches!(result, Err(Error::Rejected(Rejection::Denied, _)));
    let together = renew(ids.into()).await;
    if !is_denied(&together) {
        return Ok((together?, None));
    }
    // A read could tell which are allowed, but it would wait for this node's backlog.
    let mut denied = vec![(0, ids)];
    let mut allowed = BTreeMap::new();
    while !denied.is_empty() {
        let parts = denied.drain(..).filter(|(_, ids)| ids.len() > 1).flat_map(|(first, ids)| {
            let length = ids.len().div_ceil(PARTS);
            (first..).step_by(length).zip(ids.chunks(length))
        });
        let parts = Vec::from_iter(parts);
        for (part, renewed) in parts.iter().zip(join_all(parts.iter().map(|part| renew(part.1.into()))).await) {
            if is_denied(&renewed) { denied.push(*part) } else { _ = allowed.insert(part.0, renewed?) }
        }
    }
    Ok((allowed.into_values().flatten().collect(), together.err().map(Status::from)))
}

pub(super) async fn time_to_live(
    call: &Call,
    LeaseTimeToLiveRequest { id, keys }: LeaseTimeToLiveRequest,
) -> Result<WithKeys, Status> {
    let found = call.service().store.lease(&call.context(), id, keys, Consistency::Linearizable).await?;
    let mut response =
        LeaseTimeToLiveResponse { header: call.header(found.revision), id, ttl: -1, ..Default::default() };
    if let Some(lease) = found.value {
        // A timer that has just begun has counted nothing yet, and some of the TTL has passed.
        response.ttl = (lease.remaining as i64).min(lease.ttl - 1);
        response.granted_ttl = lease.ttl;
        return Ok(WithKeys(response, lease.keys));
    }
    Ok(WithKeys(response, Vec::new()))
}

pub(super) async fn list(call: &Call, _: Empty) -> Result<LeaseLeasesResponse, Status> {
    let consistency = call.service().consistency_of_local_call(&call.context()).await;
    let found = call.service().store.leases_by_expiry(&call.context(), consistency).await?;
    let leases = found.value.into_iter().map(|id| LeaseId { id }).collect();
    Ok(LeaseLeasesResponse { header: call.header(found.revision), leases })
}
