//! The routing table, and the dispatch of each request to its handler.
//!
//! To add a route, write its handler in the file for its kind of resource (such as `leases.rs`),
//! and add a row to [`ROUTES`]. Everything else is derived from the table: unknown paths get 404.
//! Unsupported methods get 405 with an `Allow` header. Every `GET` route also answers `HEAD`. The
//! metrics take their labels from the table, too.

use super::access::{RequiredAccess, authorize};
use super::browsers::{refuse_cross_site_request, refuse_rebound_read};
use super::conditions::refuse_unsupported_headers;
use super::errors::{ErrorCode, HttpError};
use super::request::{self, HttpRequest};
use super::response::{HandlerResult, HttpResponse};
use super::{
    backup, cluster, console, keys, leases, members, operator, probes, ranges, sessions, transactions, usage, users,
    watches,
};
use crate::api::etcd;
use crate::service::Service;
use hyper::body::Body;
use paxos_runtime::options::EndpointTraffic;
use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use warp::http::Method;
use warp::{Filter, Rejection};

/// A row of [`ROUTES`]: a path, its methods, and their handler.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// The path. A placeholder in braces matches the whole rest of a request's path, including `/`.
    pub path: &'static str,
    /// The methods, in the order of the `Allow` header. `GET` implies `HEAD`.
    pub methods: &'static [&'static str],
    /// The kind of request, such as `put`, under which the metrics count this route (label `kind`).
    pub kind: &'static str,
    access: RequiredAccess,
    handler: Handler,
}

/// Answers a request. The last argument is the part of the path that matches the placeholder.
type Handler = for<'a> fn(&'a Service, &'a HttpRequest, &'a str) -> HandlerFuture<'a>;
type HandlerFuture<'a> = Pin<Box<dyn Future<Output = HandlerResult> + Send + 'a>>;

/// Converts an `async fn` to a [`Handler`].
macro_rules! boxed {
    ($handler:path) => {
        |service, request, rest| Box::pin($handler(service, request, rest))
    };
}

/// All routes. A request uses the first path that matches.
pub const ROUTES: &[Route] = &[
    route("/kvstore/", &["GET"], "keys", RequiredAccess::ReadPrefix, boxed!(keys::list)),
    route(KEY_PATH, &["GET"], "get", RequiredAccess::ReadKey, boxed!(keys::get)),
    route(KEY_PATH, &["PUT", "POST"], "put", RequiredAccess::WriteKey, boxed!(keys::put)),
    route(KEY_PATH, &["DELETE"], "delete", RequiredAccess::WriteKey, boxed!(keys::delete)),
    route("/range", &["GET"], "range", RequiredAccess::User, boxed!(ranges::range)),
    route("/txn", &["POST"], "txn", RequiredAccess::User, boxed!(transactions::transact)),
    route("/watch", &["GET"], "watch", RequiredAccess::User, boxed!(watches::watch)),
    route("/leases", &["GET"], "lease", RequiredAccess::User, boxed!(leases::list)),
    route("/leases", &["POST"], "lease", RequiredAccess::User, boxed!(leases::grant)),
    route(LEASE_PATH, &["GET"], "lease", RequiredAccess::User, boxed!(leases::get)),
    route(LEASE_PATH, &["PUT"], "lease", RequiredAccess::User, boxed!(leases::renew)),
    route(LEASE_PATH, &["DELETE"], "lease", RequiredAccess::User, boxed!(leases::revoke)),
    route("/compact", &["POST"], "operator", RequiredAccess::User, boxed!(ranges::compact)),
    route("/session", &["POST"], "session", RequiredAccess::OpenSession, boxed!(sessions::open_session)),
    route("/session/{id}", &["DELETE"], "session", RequiredAccess::EndSession, boxed!(sessions::end_session)),
    route("/healthz", &["GET"], "operator", RequiredAccess::Public, boxed!(probes::healthz)),
    route("/readyz", &["GET"], "operator", RequiredAccess::Public, boxed!(probes::readyz)),
    route("/livez", &["GET"], "operator", RequiredAccess::Public, boxed!(probes::livez)),
    route("/health", &["GET"], "operator", RequiredAccess::Public, boxed!(probes::health)),
    route("/version", &["GET"], "operator", RequiredAccess::Public, boxed!(operator::version)),
    route("/metrics", &["GET"], "operator", RequiredAccess::Metrics, boxed!(operator::metrics)),
    route("/status", &["GET"], "operator", RequiredAccess::Health, boxed!(operator::status)),
    route("/config", &["GET"], "operator", RequiredAccess::Health, boxed!(cluster::get_config)),
    route("/config", &["PUT"], "operator", RequiredAccess::Admin, boxed!(cluster::set_config)),
    route("/upgrade", &["POST"], "operator", RequiredAccess::Admin, boxed!(cluster::upgrade)),
    route("/members", &["GET"], "operator", RequiredAccess::Health, boxed!(members::list)),
    route("/members", &["POST"], "operator", RequiredAccess::Admin, boxed!(members::add)),
    route(MEMBER_PATH, &["PUT"], "operator", RequiredAccess::Admin, boxed!(members::update)),
    route(MEMBER_PATH, &["DELETE"], "operator", RequiredAccess::Admin, boxed!(members::remove)),
    route("/leader", &["POST"], "operator", RequiredAccess::Admin, boxed!(cluster::move_leader)),
    route("/backup", &["GET"], "backup", RequiredAccess::ReadAll, boxed!(backup::backup)),
    route("/users", &["GET"], "operator", RequiredAccess::Admin, boxed!(users::list)),
    route("/users", &["PUT"], "operator", RequiredAccess::Admin, boxed!(users::set_enforcement)),
    route("/users", &["DELETE"], "operator", RequiredAccess::Admin, boxed!(users::remove_all)),
    route(USER_PATH, &["PUT"], "operator", RequiredAccess::Admin, boxed!(users::add_or_update)),
    route(USER_PATH, &["DELETE"], "operator", RequiredAccess::Admin, boxed!(users::remove)),
    route("/restore", &["POST"], "restore", RequiredAccess::Restore, boxed!(backup::restore)),
    route("/diagnosis", &["GET"], "operator", RequiredAccess::Health, boxed!(operator::diagnosis)),
    route("/", &["GET"], "operator", RequiredAccess::Public, boxed!(console::serve_index_page)),
    route("/console/{name}", &["GET"], "operator", RequiredAccess::Public, boxed!(console::serve_static_file)),
    route("/restore/status", &["GET"], "restore", RequiredAccess::ReadAll, boxed!(backup::restore_status)),
    route("/readyz/{check}", &["GET"], "operator", RequiredAccess::Public, boxed!(probes::single_readiness_check)),
    route("/livez/{check}", &["GET"], "operator", RequiredAccess::Public, boxed!(probes::single_liveness_check)),
    route("/whoami", &["GET"], "operator", RequiredAccess::Identity, boxed!(users::whoami)),
    route("/usage", &["GET"], "range", RequiredAccess::ReadPrefix, boxed!(usage::space_usage)),
    route("/clients", &["GET"], "operator", RequiredAccess::Admin, boxed!(usage::list_busiest_clients)),
];

const fn route(
    path: &'static str,
    methods: &'static [&'static str],
    kind: &'static str,
    access: RequiredAccess,
    handler: Handler,
) -> Route {
    Route { path, methods, kind, access, handler }
}

/// Whether requests for `path` are served even on a connection that exceeds `connections_max`. This
/// is true for the administrative routes, because an operator needs them most when the node is
/// overloaded. It is also true for the session routes, because clients open a session to change the
/// cluster.
pub(super) fn is_exempt_from_connection_limit(path: &str) -> bool {
    ROUTES.iter().any(|route| matches!(route.kind, "operator" | "session") && route.match_path(path).is_some())
}

/// Whether a port serves a request with this `method` and `path`. `audience` is the kind of traffic
/// that the port is configured for.
///
/// A port that is configured only for gRPC still serves the read-only administrative routes and the
/// requests of `kv upgrade`. The reason is that peers and the `kv` tool know only a member's
/// advertised address, which may be such a port.
pub(super) fn is_served_on_port(audience: EndpointTraffic, method: &Method, path: &str) -> bool {
    audience.serves_keys_over_http()
        || match path.split('/').nth(1) {
            Some("health" | "healthz" | "livez" | "readyz") => true,
            Some("metrics") => !matches!(audience, EndpointTraffic::Clients { metrics: false, .. }),
            Some("version") => audience != EndpointTraffic::Probes,
            Some("users") => false,
            Some("session" | "upgrade") => audience.serves_grpc(),
            _ => audience.serves_grpc() && method.is_safe() && is_exempt_from_connection_limit(path),
        }
}

/// The path of the routes for a single key.
const KEY_PATH: &str = "/kvstore/{key}";
/// The path of the routes for a single lease.
const LEASE_PATH: &str = "/leases/{id}";
/// The path of the routes that change one member.
const MEMBER_PATH: &str = "/members/{node}";
/// The path of the routes that change one user.
const USER_PATH: &str = "/users/{name}";
/// The value of the metrics label `kind` for requests that match no route.
const UNMATCHED_ROUTE_METRIC_LABEL: &str = "other";

impl Route {
    /// If `path` matches this route, returns the part that matches the placeholder.
    fn match_path<'a>(&self, path: &'a str) -> Option<&'a str> {
        match self.path.split_once('{') {
            Some((before, _)) => path.strip_prefix(before),
            // `/kvstore` is the same as `/kvstore/`.
            None => (path == self.path || self.path.strip_suffix('/') == Some(path)).then_some(""),
        }
    }

    /// Returns the metrics label `kind` for a request that has this route's path but an unsupported
    /// method. That is normally the route's own label. For paths under `/kvstore/` the label is
    /// `other`, because each method has its own label there (`get`, `put` or `delete`).
    fn unsupported_method_metric_label(&self) -> &'static str {
        if self.path.starts_with("/kvstore/") { UNMATCHED_ROUTE_METRIC_LABEL } else { self.kind }
    }
}

struct MatchedRoute<'a> {
    route: &'static Route,
    /// The part of the path that matches the route's placeholder, such as `{key}`.
    rest: &'a str,
}

/// The result for a request that matches no route.
struct RoutingError {
    error: HttpError,
    /// The value of the label `kind` under which the metrics count the failed request.
    kind: &'static str,
}

/// Finds the route for `method` and `path`. `has_key_parameter` means that the key is in a query
/// parameter instead of the path.
fn find_route<'a>(method: &Method, path: &'a str, has_key_parameter: bool) -> Result<MatchedRoute<'a>, RoutingError> {
    let by_path = |route: &'static Route| Some((route, route.match_path(path)?));
    let by_key_parameter = |route: &'static Route| (route.path == KEY_PATH).then_some((route, ""));
    let found =
        ROUTES.iter().find_map(|route| if has_key_parameter { by_key_parameter(route) } else { by_path(route) });
    let Some((first, rest)) = found else {
        let error = HttpError::new(ErrorCode::NotFound, format!("there is nothing at {path}"));
        return Err(RoutingError { error, kind: UNMATCHED_ROUTE_METRIC_LABEL });
    };
    let same_path = || ROUTES.iter().filter(|route| route.path == first.path);
    let method = if *method == Method::HEAD { "GET" } else { method.as_str() };
    if let Some(route) = same_path().find(|route| route.methods.contains(&method)) {
        return Ok(MatchedRoute { route, rest });
    }
    let mut allow: Vec<&str> = same_path().flat_map(|route| route.methods).copied().collect();
    if allow.contains(&"GET") {
        allow.push("HEAD");
    }
    Err(RoutingError {
        error: HttpError::method_not_allowed(allow.join(", ")),
        kind: first.unsupported_method_metric_label(),
    })
}

/// Refuses a request from a web page of another site, and a write with an unsupported header that
/// would change its meaning.
fn check_headers(service: &Service, request: &HttpRequest, route: &Route) -> Result<(), HttpError> {
    if request.is_read() {
        let is_exempt =
            request.is_encrypted || matches!(route.access, RequiredAccess::Public | RequiredAccess::Metrics);
        return if is_exempt { Ok(()) } else { refuse_rebound_read(&request.headers, service) };
    }
    if !request.has_special_headers {
        return Ok(());
    }
    refuse_cross_site_request(&request.headers, service)?;
    refuse_unsupported_headers(request, route.path == KEY_PATH)
}

/// Checks the caller's permissions and the request's headers, and then calls the route's handler.
async fn handle_request(service: &Service, request: &HttpRequest, route: &Route, rest: &str) -> HandlerResult {
    authorize(service, request, route.access, rest).await?;
    check_headers(service, request, route)?;
    (route.handler)(service, request, rest).await
}

/// If `answer` is an error that denies access, returns the error's code, for the audit log. The
/// audit log does not get the error's message, because the message may contain a key.
fn access_denied_error_code(answer: &HandlerResult) -> Option<&'static str> {
    let error = answer.as_ref().err()?;
    let codes = [ErrorCode::Unauthorized, ErrorCode::Forbidden, ErrorCode::ForeignPage];
    codes.into_iter().find(|code| error.code == *code).map(ErrorCode::name)
}

/// Whether a request counts in the node's statistics of data requests. Administrative requests,
/// backups and reads that wait for a key to change do not count.
fn counts_in_data_request_stats(kind: &str, request: &HttpRequest) -> bool {
    !matches!(kind, "operator" | "backup" | UNMATCHED_ROUTE_METRIC_LABEL)
        && !matches!(request.parameter("wait_ver_gt"), Ok(Some(_)))
}

/// Returns the value of the metrics label `outcome` for an HTTP status.
///
/// Status 403 maps to `malformed`, because not every 403 is a denial of access. Callers detect real
/// denials with [`access_denied_error_code`], and label those `denied`.
pub(super) fn outcome_label(status: u16) -> &'static str {
    match status {
        200 | 304 => "done",
        401 => "denied",
        409 | 412 => "conflict",
        503 => "refused",
        504 => "unknown",
        500 => "error",
        _ => "malformed",
    }
}

/// The labels of one series of the counter `paxos_http_requests_total`.
pub(crate) struct RequestCounterLabels {
    pub(crate) kind: &'static str,
    pub(crate) outcome: &'static str,
}

/// Returns all pairs of the labels `kind` and `outcome`, to initialize the request counters to 0.
pub(crate) fn request_counter_labels() -> impl Iterator<Item = RequestCounterLabels> {
    let kinds: BTreeSet<&str> =
        ROUTES.iter().map(|route| route.kind).chain([UNMATCHED_ROUTE_METRIC_LABEL, etcd::METRICS_KIND_LABEL]).collect();
    kinds.into_iter().flat_map(|kind| {
        [200, 400, 401, 409, 500, 503, 504].map(|status| RequestCounterLabels { kind, outcome: outcome_label(status) })
    })
}

/// Returns a warp filter that answers every request, and updates the request metrics.
pub(super) fn routes(service: Service) -> impl Filter<Extract = (HttpResponse,), Error = Rejection> + Clone {
    let service = Arc::new(service);
    let read_request = request::read_request(service.clone());
    warp::any().and(read_request).then(move |request: HttpRequest| {
        let service = service.clone();
        async move {
            let (kind, answer) = match find_route(&request.method, &request.path, request.has_key_parameter) {
                Ok(MatchedRoute { route, rest }) => {
                    let answer = handle_request(&service, &request, route, rest).await;
                    if let Some(why) = access_denied_error_code(&answer) {
                        service.audit.record_denial(
                            request.context().caller,
                            &format!("{} {}", request.method, route.path),
                            why,
                        );
                    }
                    (route.kind, answer)
                }
                Err(RoutingError { error, kind }) => (kind, Err(error)),
            };
            request.record_user_in_load_stats();
            let is_denied = access_denied_error_code(&answer).is_some();
            let mut response = answer.unwrap_or_else(HttpError::into_response);
            super::response::add_content_length(&mut response, service.memory_gauge()).await;
            let outcome = if is_denied { "denied" } else { outcome_label(response.status().as_u16()) };
            let time = request.received.elapsed();
            if counts_in_data_request_stats(kind, &request) {
                service.monitor.count_request(outcome, time);
            }
            metrics::counter!("paxos_http_requests_total", "kind" => kind, "outcome" => outcome).increment(1);
            metrics::histogram!("paxos_http_request_seconds", "kind" => kind).record(time);
            // The length of a stream is not known yet. Streams count their own bytes as they send
            // them.
            let length = response.body().size_hint().exact().unwrap_or(0);
            metrics::counter!("paxos_http_sent_bytes_total").increment(length);
            response
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_outcome_has_a_counter_from_the_beginning() {
        let outcomes: BTreeSet<&str> = request_counter_labels().map(|labels| labels.outcome).collect();
        assert!((200..600).all(|status| outcomes.contains(outcome_label(status))));
    }

    #[test]
    fn a_request_is_answered_by_the_first_path_that_matches_and_counted_under_its_label() {
        for (method, path, expected) in [
            ("GET", "/kvstore", Ok(("keys", ""))),
            ("GET", "/kvstore/", Ok(("keys", ""))),
            ("GET", "/kvstore/a/b", Ok(("get", "a/b"))),
            ("GET", "/kvstore//", Ok(("get", "/"))),
            ("PUT", "/kvstore/k", Ok(("put", "k"))),
            ("POST", "/kvstore/k", Ok(("put", "k"))),
            ("DELETE", "/kvstore/k", Ok(("delete", "k"))),
            ("POST", "/session", Ok(("session", ""))),
            ("DELETE", "/session/", Ok(("session", ""))),
            ("DELETE", "/session/1.0", Ok(("session", "1.0"))),
            ("GET", "/status", Ok(("operator", ""))),
            ("GET", "/status/", Err((404, "other"))),
            ("GET", "/kvstores", Err((404, "other"))),
            ("GET", "*", Err((404, "other"))),
            ("PUT", "/kvstore/", Err((405, "other"))),
            ("HEAD", "/kvstore/k", Ok(("get", "k"))),
            ("HEAD", "/session", Err((405, "session"))),
            ("get", "/kvstore/k", Err((405, "other"))),
            ("GET", "/session", Err((405, "session"))),
            ("GET", "/session/1.0", Err((405, "session"))),
            ("POST", "/healthz", Err((405, "operator"))),
            ("POST", "/backup", Err((405, "backup"))),
            ("GET", "/restore", Err((405, "restore"))),
        ] {
            let method = Method::from_bytes(method.as_bytes()).expect("a method");
            let found = find_route(&method, path, false).map(|MatchedRoute { route, rest }| (route.kind, rest));
            assert_eq!(
                found.map_err(|RoutingError { error, kind }| (error.code.status(), kind)),
                expected,
                "{method} {path}"
            );
        }
    }
}
