//! Reads a request within size and time limits, and parses its parameters, headers and body.
//!
//! An invalid parameter or body is stored as an error in [`HttpRequest`], and returned only when
//! the handler asks for that part. An unknown path therefore still gets 404 first.

use super::encoding::KeyValueEncoding;
use super::errors::{ErrorCode, HttpError};
use crate::api::etcd::gateway::ClientConnectionInfo;
use crate::api::listener::ConnectionActivity;
use crate::api::shares::{ConnectionMemoryShare, MemoryPools, SMALL_REQUEST_BYTES_MAX, UploadReservation};
use crate::service::{Caller, Consistency, Context, Error, Key, Service, SessionOperationId, queue_deadline};
use crate::typed::{MILLISECONDS, duration};
use bytes::Buf;
use futures_util::future::OptionFuture;
use futures_util::{Stream, StreamExt};
use paxos_consensus::kv::VERSION_MAX;
use paxos_runtime::node::WaitMode;
use paxos_runtime::util::strict_json::{Object, present};
use paxos_runtime::util::text_file;
use paxos_runtime::{TIMEOUT_MS_MAX, VALUE_MAX};
use paxos_store::Bytes;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use warp::http::header::{AUTHORIZATION, CONTENT_LENGTH, EXPECT};
use warp::http::{HeaderMap, HeaderName, Method};
use warp::path::FullPath;
use warp::{Filter, Rejection};

/// Maximum size of a body, in bytes: the longest value with every byte escaped, plus the
/// surrounding JSON. A larger `max_request_bytes` raises the limit.
const BODY_BYTES_MAX: usize = 6 * VALUE_MAX + 4096;
/// The paths of administrative changes. Such a change takes several steps, so it gets the timeout
/// for administrative requests instead of the ordinary one.
const ADMIN_PATHS: [&str; 5] = ["/config", "/leader", "/members", "/upgrade", "/users"];

/// The header that names the client's session.
pub(super) const SESSION_HEADER: &str = "paxos-session";
/// The header with the number of the operation in its session, counted from 1. By sending a number,
/// the client also acknowledges the answers to all operations with lower numbers.
const SEQUENCE_HEADER: &str = "paxos-sequence";
/// The query parameter that specifies a key, as an alternative to the path.
const KEY_PARAMETER: &str = "key";

/// Unsupported headers that would change the meaning of a write. A write with one of them is
/// refused, and so is a write with an `If-*` header that its route does not support.
/// `Content-Encoding: identity` is accepted.
pub(super) const UNSUPPORTED_HEADERS: &[&str] = &[
    "if",
    "range",
    "content-range",
    "content-encoding",
    "x-http-method",
    "x-http-method-override",
    "x-method-override",
];

/// A request whose body has been read completely.
#[derive(Debug)]
pub(super) struct HttpRequest {
    pub(super) method: Method,
    /// The path as it was sent: percent-encoded.
    pub(super) path: String,
    /// When the request's headers arrived.
    pub(super) received: Instant,
    /// The time by which the request must be answered.
    deadline: Instant,
    /// Whether the deadline is fixed or may be extended, which depends on whether the client has
    /// set its own timeout.
    waiter: WaitMode,
    /// Whether the key is in the parameter `key` rather than in the path: `/kvstore/?key=…`.
    pub(super) has_key_parameter: bool,
    /// Whether the request has an idempotency key, a header that makes it conditional, or a header
    /// that shows that a browser sent it. Most requests have none, and skip the checks in
    /// [`super::conditions`] and [`super::browsers`].
    pub(super) has_special_headers: bool,
    pub(super) is_encrypted: bool,
    caller: Caller,
    pub(super) connection: Option<Arc<ConnectionActivity>>,
    /// The error in the header `authorization`, if any. It is reported only if the cluster has
    /// users.
    pub(super) credentials_error: Option<HttpError>,
    query: Result<BTreeMap<String, String>, HttpError>,
    raw_query: String,
    pub(super) headers: HeaderMap,
    body: Result<BufferedBody, HttpError>,
}

/// A request body and its memory reservation, which is kept until the request is answered.
#[derive(Debug, Default)]
struct BufferedBody {
    bytes: Vec<u8>,
    upload: Option<UploadReservation>,
}

/// The body of a `PUT`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PutBody {
    val: Arc<str>,
    /// The version to write. Without it the write is unconditional, and takes the next version.
    #[serde(default, deserialize_with = "present")]
    ver: Option<u64>,
    #[serde(default, deserialize_with = "present")]
    key: Option<String>,
}

/// Returns a warp filter that reads any request. The request's timeout is its parameter
/// `timeout_ms`, or else the default of `service`.
pub(super) fn read_request(service: Arc<Service>) -> impl Filter<Extract = (HttpRequest,), Error = Rejection> + Clone {
    let query = warp::query::raw().or(warp::any().map(String::new)).unify();
    warp::method()
        .and(warp::path::full())
        .and(query)
        .and(warp::header::headers_cloned())
        .and(warp::body::stream())
        .and(warp::ext::optional().map(move |client| (client, service.clone())))
        .then(move |method, path: FullPath, query: String, headers: HeaderMap, body, client_and_service| async move {
            let (client, service): (Option<ClientConnectionInfo>, Arc<Service>) = client_and_service;
            let body_max = (4 * service.request_limits().bytes + 4096).max(BODY_BYTES_MAX);
            let is_encrypted = client.as_ref().is_some_and(|client| client.is_encrypted);
            let (certificate, from, share, connection) = client
                .map(|it| (it.certificate, Some(it.address), Some(it.share), Some(it.activity)))
                .unwrap_or_default();
            let share = share.unwrap_or_else(|| {
                ConnectionMemoryShare::new(MemoryPools::shared_for_memory_gauge(service.memory_gauge())).into()
            });
            let received = Instant::now();
            let path = path.as_str().to_owned();
            let has_key = || query.split('&').any(|pair| pair.split('=').next() == Some(KEY_PARAMETER));
            let has_key_parameter = matches!(path.as_str(), "/kvstore" | "/kvstore/") && has_key();
            let raw_query = query.clone();
            let query = parse_query(&query);
            let timeout = query.as_ref().map_err(Clone::clone).and_then(parse_timeout);
            let client_timeout = timeout.as_ref().ok().copied().flatten();
            let is_admin = method != Method::GET && ADMIN_PATHS.iter().any(|start| path.starts_with(start));
            let default_timeout =
                |bytes| if is_admin { service.default_admin_timeout() } else { service.default_request_timeout(bytes) };
            // The default timeout grows with the body's size. While the body is being read, use the
            // timeout for an empty body. The deadline is recomputed below from the bytes that
            // actually arrived.
            let deadline = received + client_timeout.unwrap_or_else(|| default_timeout(0));
            let length = headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
            let body = if length.is_some_and(|length| length > body_max) && expects_continue(&headers) {
                Err(body_too_long_error(body_max))
            } else {
                timeout_at(deadline, read_body(body, length, body_max, &share, deadline))
                    .await
                    .unwrap_or_else(|_| Err(body_timeout_error()))
            };
            let bytes = body.as_ref().map_or(0, |body| body.bytes.len());
            let deadline = received + client_timeout.unwrap_or_else(|| default_timeout(bytes));
            let query = timeout.and(query);
            metrics::counter!("paxos_http_received_bytes_total").increment(bytes as u64);
            let has_special_headers = headers.keys().any(is_semantic_or_browser_header);
            let (caller, credentials_error) = match bearer_token(&headers) {
                Ok(token) => (Caller::of_client(token, certificate, from), None),
                Err(error) => (Caller::of_client(None, None, from), Some(error)),
            };
            HttpRequest {
                method,
                path,
                received,
                deadline,
                waiter: service.deadline_extension_policy(client_timeout.is_some()),
                has_key_parameter,
                has_special_headers,
                is_encrypted,
                caller,
                connection,
                credentials_error,
                query,
                raw_query,
                headers,
                body,
            }
        })
}

/// Returns the value of the header `name`. Fails if the header is repeated or is not text.
pub(super) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, HttpError> {
    let mut all = headers.get_all(name).iter();
    let text = all.next().map(warp::http::HeaderValue::to_str).transpose();
    if all.next().is_some() {
        return Err(HttpError::new(ErrorCode::BadHeader, format!("the header {name} is given twice")));
    }
    text.map_err(|_| HttpError::new(ErrorCode::BadHeader, format!("the header {name} is not text")))
}

/// Returns the bearer token in `headers`, if there is one.
fn bearer_token(headers: &HeaderMap) -> Result<Option<String>, HttpError> {
    let Some(text) = header(headers, AUTHORIZATION.as_str())? else { return Ok(None) };
    match text.split_once(' ') {
        Some((kind, token)) if kind.eq_ignore_ascii_case("bearer") => Ok(Some(token.trim().into())),
        _ => Err(HttpError::unauthorized("the header authorization must be: Bearer TOKEN")),
    }
}

/// Whether a header changes the meaning of a request, or shows that a browser sent it.
fn is_semantic_or_browser_header(name: &HeaderName) -> bool {
    let name = name.as_str();
    name.starts_with("if-")
        || matches!(name, "idempotency-key" | "x-idempotency-key" | "origin" | "sec-fetch-site")
        || UNSUPPORTED_HEADERS.contains(&name)
}

/// Parses the parameter `timeout_ms`.
fn parse_timeout(query: &BTreeMap<String, String>) -> Result<Option<Duration>, HttpError> {
    let Some(text) = query.get("timeout_ms") else { return Ok(None) };
    duration(MILLISECONDS, 1..=TIMEOUT_MS_MAX.into())(text).map(|ms| Some(Duration::from_millis(ms))).map_err(|_| {
        HttpError::new(
            ErrorCode::BadParameter,
            format!(
                "timeout_ms is {text:?}, and must be a whole number between 1 and {TIMEOUT_MS_MAX}, \
                 or a duration such as 2s"
            ),
        )
    })
}

/// Whether the client waits for `100 Continue` before it sends its body. If such a client announces
/// an overlong body, the request can be refused at once, since the body will not be sent.
fn expects_continue(headers: &HeaderMap) -> bool {
    headers.get(EXPECT).is_some_and(|expected| expected.as_bytes().eq_ignore_ascii_case(b"100-continue"))
}

fn body_too_long_error(max: usize) -> HttpError {
    HttpError::new(
        ErrorCode::TooLarge,
        format!("the body is longer than {max} bytes; raise max_request_bytes to allow more"),
    )
}

fn body_timeout_error() -> HttpError {
    HttpError::new(ErrorCode::RequestTimeout, "the body did not arrive in time; the request was not carried out")
}

/// Reads a body of at most `max` bytes. A large body first waits for upload memory.
///
/// An overlong body is still read and discarded, up to four times `max`. Closing a connection with
/// unread data could reset it before the client has read the error.
async fn read_body<B: Buf, E: Display>(
    arriving: impl Stream<Item = Result<B, E>>,
    announced: Option<usize>,
    max: usize,
    share: &ConnectionMemoryShare,
    deadline: Instant,
) -> Result<BufferedBody, HttpError> {
    let mut arriving = std::pin::pin!(arriving);
    let mut body = BufferedBody::default();
    let mut length = 0;
    loop {
        let too_slow = body.upload.as_ref().map(|upload| Box::pin(upload.wait_until_upload_too_slow(length)));
        let chunk = tokio::select! {
            biased;
            chunk = arriving.next() => chunk,
            Some(()) = OptionFuture::from(too_slow) => return Err(body_timeout_error()),
        };
        let Some(chunk) = chunk else { break };
        let mut chunk = chunk.map_err(|error| {
            HttpError::new(
                ErrorCode::Malformed,
                format!("the request body broke off before the client had sent all of it: {error}"),
            )
        })?;
        length += chunk.remaining();
        if length > 4 * max {
            break;
        }
        if length.max(announced.unwrap_or(0)) > max {
            body = BufferedBody::default();
            continue;
        }
        if length > SMALL_REQUEST_BYTES_MAX && body.upload.is_none() {
            let upload = Box::pin(timeout_at(queue_deadline(deadline), share.reserve_upload(announced.unwrap_or(max))));
            let Ok(upload) = upload.await else {
                // Drain the body, since most clients read the response only after they have sent
                // everything.
                while let Some(Ok(_)) = arriving.next().await {}
                return Err(Error::overloaded().into());
            };
            body.upload = Some(upload);
        }
        bytes::BufMut::put(&mut body.bytes, &mut chunk);
    }
    if length > max { Err(body_too_long_error(max)) } else { Ok(body) }
}

/// Decodes percent-encoded text. Each `%` must begin an escape, and the result must be UTF-8. On
/// failure, `code` is the error code, and `description` names the text in the error message.
pub(super) fn percent_decode_strict(encoded: &str, code: ErrorCode, description: &str) -> Result<String, HttpError> {
    let bytes = encoded.as_bytes();
    let is_escape = |at: usize| bytes.get(at + 1..at + 3).is_some_and(|hex| hex.iter().all(u8::is_ascii_hexdigit));
    if (0..bytes.len()).any(|at| bytes[at] == b'%' && !is_escape(at)) {
        return Err(HttpError::new(
            code,
            format!("{description} has a % that is not followed by two hexadecimal digits"),
        ));
    }
    let decoded = percent_decode_str(encoded).decode_utf8();
    decoded.map(|text| text.into_owned()).map_err(|_| HttpError::new(code, format!("{description} is not UTF-8")))
}

fn parse_query(query: &str) -> Result<BTreeMap<String, String>, HttpError> {
    let mut parameters = BTreeMap::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name = percent_decode_strict(name, ErrorCode::BadParameter, "a parameter's name")?;
        if name == KEY_PARAMETER && value.contains('+') {
            // A `+` is ambiguous: it means a space in forms, but a plus in paths.
            let message = "the parameter key has a +, which is ambiguous: write %20 for a space, and %2B for a plus";
            return Err(HttpError::new(ErrorCode::BadParameter, message));
        }
        let value = percent_decode_strict(&value.replace('+', " "), ErrorCode::BadParameter, "a parameter")?;
        if parameters.insert(name.clone(), value).is_some() {
            return Err(HttpError::new(ErrorCode::BadParameter, format!("the parameter {name} is given twice")));
        }
    }
    Ok(parameters)
}

/// Decodes the percent-encoded key in a path.
///
/// Many clients and proxies remove the segments `.` and `..` from a path. A key like `a/../b` is
/// therefore refused: such a client or proxy would turn the same URL into a write of the key `b`.
/// The keys `.` and `..` on their own are accepted, because the first release accepted them. They
/// are harmless: if a proxy removes the segment, the request goes to the key listing or to an
/// unknown path, and nothing is written.
fn parse_key(encoded: &str) -> Result<Key, HttpError> {
    if encoded.contains('/') && encoded.split('/').any(is_dot_segment) {
        let message = "the path has a segment . or .., which many clients and proxies remove, so the wrong key could \
                       be written. Pass the key as a parameter instead, as in /kvstore/?key=a%2F..%2Fb";
        return Err(HttpError::new(ErrorCode::DotSegment, message));
    }
    Ok(Key::new(percent_decode_strict(encoded, ErrorCode::BadKey, "the key")?.as_str())?)
}

/// Whether a path segment is `.` or `..`, possibly percent-encoded, as defined by the URL standard.
fn is_dot_segment(segment: &str) -> bool {
    segment.starts_with(['.', '%'])
        && segment.len() <= 6
        && matches!(segment.to_ascii_lowercase().replace("%2e", ".").as_str(), "." | "..")
}

/// The decoded body of a `PUT` to a key.
pub(super) struct DecodedPutBody {
    pub(super) val: Bytes,
    /// The version to write, if the client gave one.
    pub(super) ver: Option<u64>,
}

impl HttpRequest {
    /// Returns each value of a repeatable parameter, without percent-decoding.
    pub(super) fn raw_parameter_values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let pairs = self.raw_query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        pairs.filter(move |(other, _)| *other == name).map(|(_, value)| value)
    }

    /// Records the name of the request's user in the connection's load statistics, which `GET
    /// /clients` reports.
    pub(super) fn record_user_in_load_stats(&self) {
        if let Some(connection) = &self.connection {
            connection
                .load
                .record_user_in_load_stats(self.caller.user_of_token(), || self.caller.user_of_certificate());
        }
    }

    /// Whether the method is `GET` or `HEAD`.
    pub(super) fn is_read(&self) -> bool {
        matches!(self.method, Method::GET | Method::HEAD)
    }

    /// Returns the requested key, from the parameter `key` or from `rest`, which is the path after
    /// `/kvstore/`.
    pub(super) fn requested_key(&self, rest: &str) -> Result<Key, HttpError> {
        if self.has_key_parameter { Ok(Key::new(self.bytes_parameter(KEY_PARAMETER)?)?) } else { parse_key(rest) }
    }

    /// Refuses a request with any parameter other than `names` and `timeout_ms`, so that a mistyped
    /// parameter is not silently ignored.
    pub(super) fn reject_unknown_parameters(&self, names: &[&str]) -> Result<(), HttpError> {
        let query = self.query.as_ref().map_err(Clone::clone)?;
        let known = |name: &str| {
            name == "timeout_ms" || names.contains(&name) || self.has_key_parameter && name == KEY_PARAMETER
        };
        match query.keys().find(|name| !known(name)) {
            None => Ok(()),
            Some(other) => {
                let known = [names, &["timeout_ms"]].concat().join(", ");
                Err(HttpError::new(
                    ErrorCode::BadParameter,
                    format!("there is no parameter {other:?} here; the valid parameters are: {known}"),
                ))
            }
        }
    }

    pub(super) fn parameter(&self, name: &str) -> Result<Option<&str>, HttpError> {
        let query = self.query.as_ref().map_err(Clone::clone)?;
        Ok(query.get(name).map(String::as_str))
    }

    /// Decodes a parameter that contains a key, using the request's [`KeyValueEncoding`]. A missing
    /// parameter yields empty bytes.
    pub(super) fn bytes_parameter(&self, name: &str) -> Result<Bytes, HttpError> {
        let decoded = KeyValueEncoding::from_request(self)?.decode(name, self.parameter(name)?.unwrap_or(""));
        decoded.map_err(|why| HttpError::new(ErrorCode::BadParameter, why))
    }

    pub(super) fn number_parameter(&self, name: &str) -> Result<Option<u64>, HttpError> {
        let parse = |text: &str| {
            text.parse().map_err(|_| {
                let message = format!("{name} is {text:?}, and must be a whole number of at most {}", u64::MAX);
                HttpError::new(ErrorCode::BadParameter, message)
            })
        };
        self.parameter(name)?.map(parse).transpose()
    }

    /// Parses a boolean parameter. It is false if it is missing, and true if it has no value.
    pub(super) fn bool_parameter(&self, name: &str) -> Result<bool, HttpError> {
        match self.parameter(name)? {
            None | Some("false") => Ok(false),
            Some("true" | "") => Ok(true),
            Some(other) => {
                Err(HttpError::new(ErrorCode::BadParameter, format!("{name} is {other:?}, and must be true or false")))
            }
        }
    }

    /// Parses the query parameter `ver`, which is a version of a key.
    pub(super) fn version_parameter(&self) -> Result<Option<u64>, HttpError> {
        let ver = self.number_parameter("ver")?;
        if ver.is_some_and(|ver| ver > VERSION_MAX) {
            return Err(HttpError::new(
                ErrorCode::BadParameter,
                format!("the parameter ver may be at most {VERSION_MAX}"),
            ));
        }
        Ok(ver)
    }

    /// Parses the parameter `consistency`.
    pub(super) fn consistency(&self) -> Result<Consistency, HttpError> {
        match self.parameter("consistency")? {
            None | Some("linearizable") => Ok(Consistency::Linearizable),
            Some("local") => Ok(Consistency::Local),
            Some(other) => {
                let message = format!("consistency is {other:?}, and must be linearizable or local");
                Err(HttpError::new(ErrorCode::BadParameter, message))
            }
        }
    }

    /// Returns the value of the header `name`. Fails if the header is repeated or is not text.
    pub(super) fn header(&self, name: &str) -> Result<Option<&str>, HttpError> {
        header(&self.headers, name)
    }

    /// Returns the [`Context`] (caller and deadline) to pass to the service. It has no session, so
    /// use it for routes that do not support sessions.
    pub(super) fn context(&self) -> Context<'_> {
        Context { caller: &self.caller, deadline: self.deadline, waiter: self.waiter, session: None }
    }

    /// Like [`Self::context`], but includes the client's session if the request's headers name one.
    pub(super) fn context_in_session(&self) -> Result<Context<'_>, HttpError> {
        let bad = |message: String| HttpError::new(ErrorCode::BadHeader, message);
        let session = match (self.header(SESSION_HEADER)?, self.header(SEQUENCE_HEADER)?) {
            (None, None) => None,
            (Some(name), Some(number)) => {
                let sequence = number.parse().ok().filter(|number| *number > 0);
                let sequence = sequence.ok_or_else(|| {
                    bad(format!("{SEQUENCE_HEADER} is {number:?}, and must be a whole number of at least 1"))
                })?;
                Some(SessionOperationId { name: name.parse().map_err(bad)?, sequence })
            }
            _ => return Err(bad(format!("the headers {SESSION_HEADER} and {SEQUENCE_HEADER} must be sent together"))),
        };
        Ok(Context { session, ..self.context() })
    }

    /// Refuses a request that timed out before its body arrived.
    pub(super) fn refuse_if_body_timed_out(&self) -> Result<(), HttpError> {
        match &self.body {
            Err(error) if error.code == ErrorCode::RequestTimeout => Err(error.clone()),
            _ => Ok(()),
        }
    }

    pub(super) fn body(&self) -> Result<&[u8], HttpError> {
        self.body.as_ref().map(|body| &*body.bytes).map_err(Clone::clone)
    }

    /// Whether the request has a body. `null` and `{}` do not count, since some client libraries
    /// cannot send a request without a body.
    pub(super) fn has_body(&self) -> Result<bool, HttpError> {
        Ok(![&b""[..], b"null", b"{}"].contains(&self.body()?.trim_ascii()))
    }

    /// Returns the body, which must be UTF-8. A byte order mark is skipped, as RFC 8259 allows.
    pub(super) fn body_text(&self) -> Result<&str, HttpError> {
        let text = text_file::as_utf8(self.body()?)
            .map_err(|why| HttpError::new(ErrorCode::BadBody, format!("the body must be JSON in UTF-8: {why}")))?;
        Ok(text.strip_prefix('\u{feff}').unwrap_or(text))
    }

    /// Parses the body as JSON. `expected_shape` describes a valid body, for the error message.
    pub(super) fn parse_json<T: DeserializeOwned>(&self, expected_shape: impl Display) -> Result<T, HttpError> {
        serde_json::from_str(self.body_text()?)
            .map_err(|why| HttpError::new(ErrorCode::BadBody, format!("the body must be {expected_shape}: {why}")))
    }

    /// Returns the value and the version from the body of a `PUT` to `key`.
    pub(super) fn parse_put_body(&self, key: &[u8]) -> Result<DecodedPutBody, HttpError> {
        let Object::<PutBody>(body) = self
            .parse_json(format_args!("{{\"val\": text, \"ver\": optional whole number of at most {VERSION_MAX}}}"))?;
        let encoding = KeyValueEncoding::from_request(self)?;
        let decode = |name, text| encoding.decode(name, text).map_err(|why| HttpError::new(ErrorCode::BadBody, why));
        if body.key.as_deref().map(|other| decode("key", other)).transpose()?.is_some_and(|other| *other != *key) {
            return Err(HttpError::new(ErrorCode::BadBody, "the key in the body differs from the key in the path"));
        }
        let val = if encoding == KeyValueEncoding::Text { body.val.into() } else { decode("val", &body.val)? };
        Ok(DecodedPutBody { val, ver: body.ver })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::stream;

    fn body_in_chunks(sizes: &[usize]) -> impl Stream<Item = Result<&'static [u8], &'static str>> {
        stream::iter(sizes.iter().map(|size| Ok(&[7; 1000][..*size])).collect::<Vec<_>>())
    }

    #[tokio::test]
    async fn only_a_large_body_reserves_upload_memory_and_an_overlong_one_is_refused() {
        let share = ConnectionMemoryShare::new(MemoryPools::shared_for_memory_gauge(Default::default()));
        let max = 20_000;
        let end = Instant::now() + Duration::from_secs(60);
        let small = read_body(body_in_chunks(&[300, 300]), None, max, &share, end).await.expect("it fits");
        assert!(small.bytes.len() == 600 && small.upload.is_none());
        let large = read_body(body_in_chunks(&[1000; 20]), None, max, &share, end).await.expect("it fits");
        assert_eq!((large.bytes.len(), large.upload.map(|upload| upload.bytes)), (max, Some(max)));
        let longer = read_body(body_in_chunks(&[1000; 21]), None, max, &share, end).await;
        assert_eq!(longer.expect_err("it is too long").code, ErrorCode::TooLarge);
        let broken = stream::iter([Ok(&[7; 10][..]), Err("gone")]);
        assert_eq!(
            read_body(broken, None, max, &share, end).await.expect_err("it broke off").code,
            ErrorCode::Malformed
        );
    }
}
