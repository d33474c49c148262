//! etcd's `Lease` service: grants, revokes and lists leases. Renewals are in `keep_alive.rs`.

use super::answers::LeaseWithKeys;
use super::call::Call;
use super::messages::{
    Empty, HeaderResponse, LeaseGrantRequest, LeaseId, LeaseLeasesResponse, LeaseResponse, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use super::status::Status;
use crate::service::Consistency;

pub(super) async fn grant(call: &Call, request: LeaseGrantRequest) -> Result<LeaseResponse, Status> {
    let granted = call.service().store.grant_lease(&call.context(), request.id, request.ttl, None).await?;
    Ok(LeaseResponse { header: call.response_header(granted.revision), id: granted.value.id, ttl: granted.value.ttl })
}

pub(super) async fn revoke(call: &Call, request: LeaseId) -> Result<HeaderResponse, Status> {
    let done = call.service().store.revoke_lease(&call.context(), request.id, None).await?;
    Ok(HeaderResponse { header: call.response_header(done.revision) })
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
