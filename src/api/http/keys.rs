//! `/kvstore/`: keys and their entries.

use super::conditions;
use super::errors::{ErrorCode, HttpError};
use super::request::HttpRequest;
use super::response::{self, Handled};
use crate::service::{Answered, Error, IdempotencyKey, Key, Service, Write};
use paxos_model::kv::Written;
use std::sync::Arc;
use warp::http::HeaderValue;

/// `GET /kvstore/`: lists the keys in order.
pub(super) async fn list(service: &Service, request: &HttpRequest, _: &str) -> Handled {
    request.allow_parameters(&["prefix", "start", "limit", "consistency"])?;
    let range = (request.parameter("prefix")?.unwrap_or(""), request.parameter("start")?.unwrap_or(""));
    let limit = request.number("limit")?.unwrap_or(u64::MAX);
    let mut body = vec![b'['];
    let append = |keys: &[Arc<str>]| {
        for key in keys {
            if body.len() > 1 {
                body.push(b',');
            }
            serde_json::to_writer(&mut body, key).expect("every key can be written as JSON");
        }
    };
    service.list(&request.context(), range, limit, request.consistency()?, append).await?;
    body.push(b']');
    Ok(response::json_body(body))
}

/// `GET /kvstore/{key}`: the entry of a key. With `wait_ver_gt=N`, the answer waits until the key's
/// version exceeds N or the deadline passes.
pub(super) async fn get(service: &Service, request: &HttpRequest, rest: &str) -> Handled {
    let key = request.key(rest)?;
    request.allow_parameters(&["consistency", "wait_ver_gt"])?;
    let condition = conditions::of(request)?.unwrap_or_default();
    let (context, above, consistency) = (request.context(), request.number("wait_ver_gt")?, request.consistency()?);
    let entry = match above {
        None => service.get(&context, &key, consistency).await?,
        // Boxed, so that the future of a plain read stays small.
        Some(above) => Box::pin(service.wait_for_change(&context, &key, above, consistency)).await?,
    };
    if condition.one_of.is_some_and(|versions| !versions.include(&entry)) {
        Err(Error::ConditionFailed(entry).into())
    } else if condition.none_of.is_some_and(|versions| versions.include(&entry)) {
        Ok(response::not_modified(&entry))
    } else {
        let mut response = response::entry_of(200, &entry);
        if let Some(id) = service.cluster_id().and_then(|id| HeaderValue::try_from(format!("{id:x}")).ok()) {
            response.headers_mut().insert("paxos-cluster-id", id);
        }
        Ok(response)
    }
}

/// `PUT` or `POST /kvstore/{key}`: writes an entry.
pub(super) async fn put(service: &Service, request: &HttpRequest, rest: &str) -> Handled {
    let key = request.key(rest)?;
    request.allow_parameters(&[])?;
    let body = request.put_body(key.text())?;
    write(service, request, key, body.val, body.ver).await
}

/// `DELETE /kvstore/{key}`: writes the empty value, which stands for a deleted key.
pub(super) async fn delete(service: &Service, request: &HttpRequest, rest: &str) -> Handled {
    let key = request.key(rest)?;
    request.allow_parameters(&["ver"])?;
    // Some client libraries cannot send a request without a body.
    if ![&b""[..], b"null", b"{}"].contains(&request.body()?.trim_ascii()) {
        return Err(HttpError::new(
            ErrorCode::BadBody,
            "the body of a DELETE has no meaning: the version goes after the path, as ?ver=",
        ));
    }
    write(service, request, key, Arc::default(), request.version()?).await
}

/// Answers a write: 200 with the new entry, or 409 with the present one if its version forbids it.
async fn write(service: &Service, request: &HttpRequest, key: Key, val: Arc<str>, ver: Option<u64>) -> Handled {
    let write =
        Write { key, val, ver, idempotency_key: idempotency_key(request)?, condition: conditions::of(request)? };
    let Answered { written, repeated } = service.write(&request.context_in_session()?, write).await?;
    let mut response = match &written {
        Written::Applied(entry) => response::entry_of(200, entry),
        Written::Conflict(entry) => response::entry_of(409, entry),
    };
    if repeated {
        response.headers_mut().insert("idempotent-replayed", HeaderValue::from_static("true"));
    }
    Ok(response)
}

fn idempotency_key(request: &HttpRequest) -> Result<Option<IdempotencyKey<'_>>, HttpError> {
    if !request.has_special_headers {
        return Ok(None);
    }
    // Some clients repeat any request that has either name of the header.
    let text = request.header("idempotency-key")?.or(request.header("x-idempotency-key")?);
    Ok(text.map(|text| IdempotencyKey { text, condition: conditions::as_sent(request) }))
}
