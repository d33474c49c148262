//! etcd's `Lease` service: grants, renews, revokes and lists leases.

use super::answers::LeaseWithKeys;
use super::call::Call;
use super::encoding::WireFormat;
use super::inbox::{RequestReceiver, run_unless_interrupted};
use super::messages::{
    Empty, HeaderResponse, LeaseGrantRequest, LeaseId, LeaseLeasesResponse, LeaseResponse, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use super::outbox::ResponseSender;
use super::status::Status;
use crate::api::body::ResponseBody;
use crate::service::{Consistency, Error, RejectionReason};
use futures_util::FutureExt;
use futures_util::future::join_all;
use paxos_model::mvcc::limits::LEASE_BATCH_MAX;
use std::collections::BTreeMap;

/// If a batch of lease renewals is denied for lack of permission, it is split into this many parts,
/// which are retried separately to find the permitted renewals. Splitting in halves would take many
/// more round trips.
const DENIED_RENEWAL_BATCH_SPLIT_COUNT: usize = 32;

pub(super) async fn grant(call: &Call, request: LeaseGrantRequest) -> Result<LeaseResponse, Status> {
    let granted = call.service().store.grant_lease(&call.context(), request.id, request.ttl, None).await?;
    Ok(LeaseResponse { header: call.response_header(granted.revision), id: granted.value.id, ttl: granted.value.ttl })
}

pub(super) async fn revoke(call: &Call, request: LeaseId) -> Result<HeaderResponse, Status> {
    let done = call.service().store.revoke_lease(&call.context(), request.id, None).await?;
    Ok(HeaderResponse { header: call.response_header(done.revision) })
}

pub(super) async fn keep_alive(
    call: &Call,
    inbox: &mut RequestReceiver,
    outbox: &ResponseSender,
) -> Result<(), Status> {
    outbox.send_headers()?;
    let mut ended = None;
    let mut refusal = None;
    let mut long_lived = None;
    while ended.is_none() {
        // Once a renewal has been denied for lack of permission, process only the renewals that
        // have already arrived, and then end the stream.
        let next = if refusal.is_some() { inbox.receive().now_or_never() } else { Some(inbox.receive().await) };
        let Some(LeaseId { id }) = next.transpose()?.flatten() else { break };
        call.postpone_token_expiry();
        // A client sends the renewals of all its leases together. Batch them, so that they share
        // one log slot.
        let mut ids = vec![id];
        let delay_of = |id| call.service().store.add_renewal_to_batch(id, call.context().deadline);
        let mut delay = delay_of(id);
        while ids.len() < LEASE_BATCH_MAX && ended.is_none() {
            let next = match &mut delay {
                Some(delay) => run_unless_interrupted(|| delay.wait(), inbox.receive()).await,
                None => inbox.receive().now_or_never(),
            };
            match next {
                Some(Ok(Some(LeaseId { id }))) => {
                    ids.push(id);
                    // The store may delay a renewal (see `add_renewal_to_batch`). If it does not
                    // delay this one, stop delaying the whole batch, because the responses must
                    // stay in order.
                    delay = delay.filter(|_| delay_of(id).is_some());
                }
                Some(last) => ended = Some(last.map(drop)),
                None => break,
            }
        }
        if let Some(mut delay) = delay.filter(|_| ended.is_some()) {
            delay.wait().await;
        }
        // Stop retrying once the client has closed its side of the stream. Such a client waits for
        // one answer, as in a unary call, so a partitioned node must fail early enough for the
        // client to try another node.
        let inbox = &*inbox;
        let should_retry = || ended.is_none() && !inbox.has_ended();
        // Boxed, so that the future of an idle stream stays small.
        let (answers, denial) =
            Box::pin(call.retry_on_transient_errors(should_retry, || renew_batch(call, &ids, outbox.format()))).await?;
        refusal = denial.or(refusal);
        if long_lived.is_none() {
            long_lived = Some(call.mark_long_lived()?);
        }
        outbox.send_encoded_messages(answers).await?;
    }
    refusal.map(Err).or(ended).unwrap_or(Ok(()))
}

/// Renews the leases `ids`. Returns the responses for the permitted renewals, and an error if any
/// renewal was denied.
async fn renew_batch(
    call: &Call,
    ids: &[i64],
    format: WireFormat,
) -> Result<(Vec<ResponseBody>, Option<Status>), Status> {
    let context = &call.context();
    let renew = |ids: Vec<i64>| async move {
        let renewed = call.service().store.renew_leases(context, ids.clone(), None).await?;
        let header = call.response_header(renewed.revision);
        let answer = |(id, ttl): (i64, Option<i64>)| {
            format.encode(&LeaseResponse { header: header.clone(), id, ttl: ttl.unwrap_or(0) })
        };
        Ok(Vec::from_iter(ids.into_iter().zip(renewed.value).map(answer)))
    };
    let is_denied = |result: &Result<_, Error>| matches!(result, Err(Error::Rejected(RejectionReason::Denied, _)));
    let whole_batch = renew(ids.into()).await;
    if !is_denied(&whole_batch) {
        return Ok((whole_batch?, None));
    }
    // Find the permitted renewals by splitting the batch and retrying the parts. Reading the
    // leases' permissions would work too, but a read must wait until this node has applied all
    // decided log entries.
    let mut denied = vec![(0, ids)];
    let mut allowed = BTreeMap::new();
    while !denied.is_empty() {
        let parts = denied.drain(..).filter(|(_, ids)| ids.len() > 1).flat_map(|(first, ids)| {
            let length = ids.len().div_ceil(DENIED_RENEWAL_BATCH_SPLIT_COUNT);
            (first..).step_by(length).zip(ids.chunks(length))
        });
        let parts = Vec::from_iter(parts);
        let results = join_all(parts.iter().map(|&(_, ids)| renew(ids.into()))).await;
        for (&(first, ids), renewed) in parts.iter().zip(results) {
            if is_denied(&renewed) {
                denied.push((first, ids));
            } else {
                allowed.insert(first, renewed?);
            }
        }
    }
    Ok((allowed.into_values().flatten().collect(), whole_batch.err().map(Status::from)))
}

pub(super) async fn time_to_live(
    call: &Call,
    LeaseTimeToLiveRequest { id, keys }: LeaseTimeToLiveRequest,
) -> Result<LeaseWithKeys, Status> {
    let found = call.service().store.get_lease(&call.context(), id, keys, Consistency::Linearizable).await?;
    let mut response =
        LeaseTimeToLiveResponse { header: call.response_header(found.revision), id, ttl: -1, ..Default::default() };
    if let Some(lease) = found.value {
        // Report at most TTL - 1: some time has passed since the grant, even if the timer has not
        // counted it yet.
        response.ttl = (lease.remaining as i64).min(lease.ttl - 1);
        response.granted_ttl = lease.ttl;
        return Ok(LeaseWithKeys { response, keys: lease.keys });
    }
    Ok(LeaseWithKeys { response, keys: Vec::new() })
}

pub(super) async fn list(call: &Call, _: Empty) -> Result<LeaseLeasesResponse, Status> {
    let consistency = call.service().consistency_for_etcd_local_rpc(&call.context()).await;
    let found = call.service().store.list_leases_by_expiry(&call.context(), consistency).await?;
    let leases = found.value.into_iter().map(|id| LeaseId { id }).collect();
    Ok(LeaseLeasesResponse { header: call.response_header(found.revision), leases })
}
