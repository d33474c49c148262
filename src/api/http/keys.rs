//! `/kvstore/`: reads, writes and lists keys.

use super::conditions;
use super::encoding::KeyValueEncoding;
use super::errors::{ErrorCode, HttpError};
use super::records::{check_data_is_encodable, saturating_i64, write_field, write_keys_as_json_array};
use super::request::{DecodedPutBody, HttpRequest};
use super::response::{self, HandlerResult, HttpResponse};
use crate::api::body::ResponseBody;
use crate::service::{Error, IdempotencyKey, Key, KeyReadResult, Service, WriteRequest, WriteResult};
use crate::typed::{SECONDS, duration, parse_lease_id};
use paxos_store::{Bytes, Record, WithLease};
use warp::http::HeaderValue;

/// A key with its value and version, to be written as the JSON body of a `/kvstore/` response.
struct JsonEntry<'a> {
    record: &'a Record,
    encoding: KeyValueEncoding,
    shows_lease: bool,
}

impl JsonEntry<'_> {
    fn to_body(&self) -> ResponseBody {
        let JsonEntry { record, encoding, shows_lease } = self;
        let mut body = ResponseBody::from(Vec::with_capacity(128));
        body.push_str("{");
        write_field(*encoding, "key", &record.key, &mut body);
        body.push_str(",");
        write_field(*encoding, "val", &record.value, &mut body);
        body.push_str(&format!(r#","ver":{}"#, record.ver));
        body.push_str(&if *shows_lease { format!(r#","lease":{}}}"#, record.lease) } else { "}".into() });
        body
    }

    fn to_response(&self, status: u16) -> HttpResponse {
        let response = response::streamed_json_response(status, self.to_body());
        response::with_entity_tag(response, (!self.record.value.is_empty()).then_some(self.record.ver))
    }
}

/// `GET /kvstore/`: lists the keys in order.
pub(super) async fn list(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&["prefix", "start", "limit", "consistency", "encoding"])?;
    let prefix = request.bytes_parameter("prefix")?;
    let start = request.bytes_parameter("start")?;
    let encoding = KeyValueEncoding::from_request(request)?;
    let limit = request.number_parameter("limit")?.unwrap_or(u64::MAX);
    let (keys, revision) =
        service.store.list(&request.context(), &prefix, &start, limit, request.consistency()?).await?;
    let mut body = ResponseBody::default();
    write_keys_as_json_array(encoding, keys, &mut body).await?;
    Ok(response::with_revision(response::streamed_json_response(200, body), revision))
}

/// `GET /kvstore/{key}`: returns the entry of a key. With `wait_ver_gt=N`, it waits until the key's
/// version exceeds N or the deadline passes.
pub(super) async fn get(service: &Service, request: &HttpRequest, rest: &str) -> HandlerResult {
    let key = request.requested_key(rest)?;
    request.reject_unknown_parameters(&["consistency", "wait_ver_gt", "encoding"])?;
    let encoding = KeyValueEncoding::from_request(request)?;
    let condition = conditions::parse_condition(request)?.unwrap_or_default();
    let context = request.context();
    let above = request.number_parameter("wait_ver_gt")?;
    let consistency = request.consistency()?;
    let KeyReadResult { record, revision, .. } = match above {
        None => service.store.get(&context, &key, consistency).await?,
        // Boxed, so that the future of a plain read stays small.
        Some(above) => Box::pin(service.watches.wait_for_change(&context, &key, above, consistency)).await?,
    };
    if condition.one_of.is_some_and(|versions| !versions.include(&record)) {
        Err(Error::condition_failed(&record).into())
    } else if condition.none_of.is_some_and(|versions| versions.include(&record)) {
        Ok(response::with_revision(response::not_modified_response(record.ver), revision))
    } else {
        check_data_is_encodable(encoding, [&record.key, &record.value])?;
        let response = JsonEntry { record: &record, encoding, shows_lease: false }.to_response(200);
        Ok(response::with_revision(response::with_cluster_id(response, service.monitor.cluster_id()), revision))
    }
}

/// `PUT` or `POST /kvstore/{key}`: writes the value in the request body to the key.
pub(super) async fn put(service: &Service, request: &HttpRequest, rest: &str) -> HandlerResult {
    let key = request.requested_key(rest)?;
    request.reject_unknown_parameters(&["encoding", "ttl", "lease"])?;
    let DecodedPutBody { val, ver } = request.parse_put_body(key.bytes())?;
    execute_write(service, request, key, val, parse_lease_parameters(request)?, ver).await
}

/// Parses the parameters `ttl` and `lease`, which attach the key to a new or an existing lease.
fn parse_lease_parameters(request: &HttpRequest) -> Result<WithLease, HttpError> {
    let seconds = |text| {
        duration(SECONDS, 0..=u64::MAX)(text)
            .map_err(|why| HttpError::new(ErrorCode::BadParameter, format!("the parameter ttl is {text:?}: {why}")))
    };
    match (request.parameter("ttl")?.map(seconds).transpose()?, request.parameter("lease")?.map(parse_lease_id)) {
        (None, None) => Ok(WithLease::None),
        (Some(ttl @ 1..), None) => Ok(WithLease::New(saturating_i64(ttl))),
        (None, Some(Ok(id))) if id != 0 => Ok(WithLease::Existing(id)),
        _ => Err(HttpError::new(
            ErrorCode::BadParameter,
            "specify either ttl (1 or more seconds) or lease (an ID that is a whole number other than 0)",
        )),
    }
}

/// `DELETE /kvstore/{key}`: writes the empty value, which stands for a deleted key.
pub(super) async fn delete(service: &Service, request: &HttpRequest, rest: &str) -> HandlerResult {
    let key = request.requested_key(rest)?;
    request.reject_unknown_parameters(&["ver", "encoding"])?;
    if request.has_body()? {
        return Err(HttpError::new(
            ErrorCode::BadBody,
            "a DELETE must not have a body: pass the version as the parameter ?ver=",
        ));
    }
    execute_write(service, request, key, Bytes::default(), WithLease::None, request.version_parameter()?).await
}

/// Executes a write. Responds with 200 and the new entry, or with 409 and the current entry if the
/// version conflicts.
async fn execute_write(
    service: &Service,
    request: &HttpRequest,
    key: Key,
    val: Bytes,
    lease: WithLease,
    ver: Option<u64>,
) -> HandlerResult {
    let idempotency_key = idempotency_key(request)?;
    let condition = conditions::parse_condition(request)?;
    let encoding = KeyValueEncoding::from_request(request)?;
    let write = WriteRequest { key, val, ver, lease, idempotency_key, condition };
    let WriteResult { record, is_conflict, repeated, revision } =
        service.store.write(&request.context_in_session()?, write).await?;
    let entry = JsonEntry { record: &record, encoding, shows_lease: lease != WithLease::None && !is_conflict };
    let mut response = entry.to_response(if is_conflict { 409 } else { 200 });
    if repeated {
        response.headers_mut().insert("idempotent-replayed", HeaderValue::from_static("true"));
    }
    Ok(response::with_revision(response, revision))
}

/// Returns the idempotency key in the request's headers, if there is one.
pub(super) fn idempotency_key(request: &HttpRequest) -> Result<Option<IdempotencyKey<'_>>, HttpError> {
    if !request.has_special_headers {
        return Ok(None);
    }
    // Accept both header names. Some HTTP clients automatically retry a request that has either
    // header, so the node must deduplicate in both cases.
    let text = request.header("idempotency-key")?.or(request.header("x-idempotency-key")?);
    Ok(text.map(|text| IdempotencyKey { text, condition: conditions::raw_header_values(request) }))
}
