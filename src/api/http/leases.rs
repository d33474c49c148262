//! `/leases`: grants, renews, revokes and lists leases. When a lease expires, its keys are deleted.

use super::encoding::KeyValueEncoding;
use super::errors::{ErrorCode, HttpError};
use super::keys::idempotency_key;
use super::records::{
    json_response_with_revision, saturating_i64, streamed_response_with_revision, write_keys_as_json_array,
};
use super::request::HttpRequest;
use super::response::HandlerResult;
use crate::api::body::ResponseBody;
use crate::service::{Error, InMemoryPages, Service};
use crate::typed::{SECONDS, deserialize_duration, parse_lease_id};
use paxos_runtime::util::strict_json::Object;
use paxos_store::LeaseId;
use serde::Deserialize;
use serde_json::json;

fn lease_id_from_path(text: &str) -> Result<LeaseId, HttpError> {
    parse_lease_id(text)
        .map_err(|why| HttpError::new(ErrorCode::BadParameter, format!("the lease ID {text:?} is invalid: {why}")))
}

fn lease_not_found_error() -> Error {
    paxos_store::Error::LeaseNotFound.into()
}

/// `POST /leases`: grants a lease.
pub(super) async fn grant(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct GrantLeaseBody {
        #[serde(deserialize_with = "deserialize_seconds")]
        ttl: u64,
        #[serde(default)]
        id: LeaseId,
    }
    fn deserialize_seconds<'de, D: serde::Deserializer<'de>>(json: D) -> Result<u64, D::Error> {
        deserialize_duration(SECONDS, json)
    }

    request.reject_unknown_parameters(&[])?;
    let Object(GrantLeaseBody { ttl, id }) = request.parse_json(r#"{"ttl": seconds, "id": optional whole number}"#)?;
    let context = request.context_in_session()?;
    let granted = service.store.grant_lease(&context, id, saturating_i64(ttl), idempotency_key(request)?).await?;
    Ok(json_response_with_revision(&granted, &json!({"lease": granted.value.id, "ttl": granted.value.ttl})))
}

/// Parses the lease ID in the path, and refuses a request with parameters or a body.
fn parse_lease_id_request(request: &HttpRequest, rest: &str) -> Result<LeaseId, HttpError> {
    request.reject_unknown_parameters(&[])?;
    if request.has_body()? {
        return Err(HttpError::new(
            ErrorCode::BadBody,
            "this request must not have a body: the TTL of a lease cannot be changed",
        ));
    }
    lease_id_from_path(rest)
}

/// `PUT /leases/{id}`: renews a lease, which restarts its time to live.
pub(super) async fn renew(service: &Service, request: &HttpRequest, rest: &str) -> HandlerResult {
    let id = parse_lease_id_request(request, rest)?;
    let renewed = service.store.renew_lease(&request.context_in_session()?, id, idempotency_key(request)?).await?;
    Ok(json_response_with_revision(
        &renewed,
        &json!({"lease": id, "ttl": renewed.value.ok_or_else(lease_not_found_error)?}),
    ))
}

/// `DELETE /leases/{id}`: ends a lease, and deletes its keys.
pub(super) async fn revoke(service: &Service, request: &HttpRequest, rest: &str) -> HandlerResult {
    let id = parse_lease_id_request(request, rest)?;
    let done = service.store.revoke_lease(&request.context_in_session()?, id, idempotency_key(request)?).await?;
    Ok(json_response_with_revision(&done, &json!({"lease": id, "revision": done.revision})))
}

/// `GET /leases/{id}`: returns the remaining time of a lease, and with `keys=true` also its keys.
pub(super) async fn get(service: &Service, request: &HttpRequest, rest: &str) -> HandlerResult {
    request.reject_unknown_parameters(&["keys", "consistency", "encoding"])?;
    let id = lease_id_from_path(rest)?;
    let wants_keys = request.bool_parameter("keys")?;
    let encoding = KeyValueEncoding::from_request(request)?;
    let mut found = service.store.get_lease(&request.context(), id, wants_keys, request.consistency()?).await?;
    let lease = found.value.take().ok_or_else(lease_not_found_error)?;
    let mut body = ResponseBody::from(
        format!(r#"{{"lease":{id},"remaining":{},"ttl":{}"#, lease.remaining, lease.ttl).into_bytes(),
    );
    if wants_keys {
        body.push_str(r#","keys":"#);
        write_keys_as_json_array(encoding, InMemoryPages::from(lease.keys), &mut body).await?;
    }
    body.push_str("}");
    Ok(streamed_response_with_revision(&found, body))
}

/// `GET /leases`: returns the IDs of all leases.
pub(super) async fn list(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&["consistency"])?;
    let found = service.store.list_lease_ids(&request.context(), request.consistency()?).await?;
    Ok(json_response_with_revision(&found, &json!({"leases": found.value})))
}
