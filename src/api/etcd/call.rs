//! The lifecycle of one call of etcd's API, over gRPC or the gateway: its caller, its deadline, its
//! admission, and the events that end it early.

use super::METRICS_KIND_LABEL;
use super::inbox::{RequestReceiver, RequestSource, UNARY_CALL_QUEUE_WAIT_MAX};
use super::messages::Header;
use super::methods::{AdmissionClass, ResponseShape, RpcMethod};
use super::metrics::RpcMetrics;
use super::outbox::ResponseSender;
use super::status::{
    CLIENT_GONE, Code, DEADLINE_EXCEEDED, INVALID_TOKEN, NO_CREDENTIALS, NO_LEADER, PERMISSION_DENIED, SERVER_STOPPED,
    STREAM_OVERLOADED, Status, TOO_MANY_REQUESTS,
};
use crate::api::listener::{ConnectionActivity, LongLivedMarker, wait_for_shutdown};
use crate::api::shares::ConnectionMemoryShare;
use crate::service::{Caller, Consistency, Context, Error, Service};
use futures_util::future::OptionFuture;
use hyper::http::HeaderMap;
use metrics::{Counter, Histogram};
use paxos_runtime::node::{SlidingDeadline, WaitMode};
use paxos_runtime::tls::ClientCertificate;
use paxos_store::Revision;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// The pause before an operation is retried, after it failed because the node was busy or had no
/// quorum.
const TRANSIENT_ERROR_RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The etcd member ID of node 0. It cannot be 0, which means "no member" in etcd. With this offset,
/// an ID in hexadecimal ends with the node's number.
const FIRST_MEMBER_ID: u64 = 0x1000;
const NODE_STARTING_ERROR: Status = Code::Unavailable.with_static_message("this node is starting: try another node");
const NODE_TOO_SLOW_ERROR: Status = Code::Unavailable
    .with_static_message("the request timed out and was not carried out: this node is lagging or overloaded");
const STALE_CERTIFICATE_ERROR: Status =
    Code::Unavailable.with_static_message("the client's certificate has expired or was revoked");

// These metrics are looked up once rather than for each call.
static SUCCESSFUL_REQUESTS_COUNTER: LazyLock<Counter> = LazyLock::new(|| request_counter("done"));
static REQUEST_SECONDS_HISTOGRAM: LazyLock<Histogram> =
    LazyLock::new(|| metrics::histogram!("paxos_http_request_seconds", "kind" => METRICS_KIND_LABEL));

fn request_counter(outcome: &'static str) -> Counter {
    metrics::counter!("paxos_http_requests_total", "kind" => METRICS_KIND_LABEL, "outcome" => outcome)
}

pub(super) fn member_id(node: u64) -> u64 {
    FIRST_MEMBER_ID.saturating_add(node)
}

/// The properties of a client's connection that apply to all its calls.
#[derive(Clone)]
pub(in crate::api) struct ClientConnectionInfo {
    pub(in crate::api) address: SocketAddr,
    pub(in crate::api) activity: Arc<ConnectionActivity>,
    pub(in crate::api) certificate: Option<ClientCertificate>,
    pub(in crate::api) is_encrypted: bool,
    /// Whether the node closes the connection when the certificate expires or is revoked.
    pub(in crate::api) closes_on_invalid_certificate: bool,
    pub(in crate::api) share: Arc<ConnectionMemoryShare>,
    /// Set if the connection exceeds `connections_max`. Only administrative calls are then served,
    /// and the others fail with this message.
    pub(in crate::api) over_limit: Option<Arc<str>>,
}

/// One call of etcd's API. Handlers use it to reach the service and to build response headers.
#[derive(Clone)]
pub(super) struct Call {
    service: Arc<Service>,
    activity: Arc<ConnectionActivity>,
    pub(super) share: Arc<ConnectionMemoryShare>,
    over_limit: Option<Arc<str>>,
    pub(super) is_encrypted: bool,
    caller: Caller,
    /// The deadline that the client has set with `grpc-timeout`.
    deadline: Option<Instant>,
    deadline_inputs: Arc<DefaultDeadlineInputs>,
    needs_leader: bool,
    /// Whether the call occupies a whole connection for an unbounded time, as a watch or a lock
    /// request does when it arrives through the JSON gateway.
    pub(super) occupies_connection: bool,
    /// The certificate that identifies a gRPC client.
    certificate: Option<ClientCertificate>,
}

/// Marks a call as long-lived (a watch, a lock or a lease stream) until this guard is dropped. See
/// [`Call::mark_long_lived`].
pub(super) struct LongLivedCallGuard {
    _marker: LongLivedMarker,
    /// A permit from the limited number of connections that long-lived calls may hold. Only calls
    /// through the JSON gateway take one, because there such a call occupies a whole connection.
    _connection_permit: Option<OwnedSemaphorePermit>,
}

/// The inputs from which the default deadline of a call is computed.
#[derive(Default)]
struct DefaultDeadlineInputs {
    is_admin: AtomicBool,
    request_bytes: AtomicUsize,
    waited_ms: AtomicU64,
}

/// Parses the value of the header `grpc-timeout`: up to eight digits and a unit.
pub(super) fn parse_timeout(text: &str) -> Option<Duration> {
    let (count, unit) = text.split_at_checked(text.len().checked_sub(1)?).filter(|(count, _)| count.len() <= 8)?;
    let unit = match unit {
        "H" => Duration::from_secs(3600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(count.parse().ok()?)
}

impl Call {
    pub(super) fn new(service: Arc<Service>, client: &ClientConnectionInfo, headers: &HeaderMap) -> Call {
        // A linear search is faster than `HeaderMap::get`, which would parse and hash each name,
        // because a call has few headers.
        let text = |name: &str| {
            let found = headers.iter().find(|(other, _)| other.as_str() == name);
            found.map(|(_, value)| String::from_utf8_lossy(value.as_bytes()))
        };
        let token = text("token").or_else(|| text("authorization")).or_else(|| text("grpc-metadata-token"));
        let token = token.as_deref().map(str::trim).filter(|token| !token.is_empty());
        // Also accept "Bearer TOKEN", the form that the native HTTP API uses.
        let token = token.map(|token| token.rsplit(' ').next().unwrap_or(token).into());
        client.activity.stalls.set_uses_etcd_api(true);
        Call {
            certificate: client.certificate.clone().filter(|_| client.closes_on_invalid_certificate),
            service,
            activity: client.activity.clone(),
            share: client.share.clone(),
            over_limit: client.over_limit.clone(),
            is_encrypted: client.is_encrypted,
            caller: Caller::of_client(token, client.certificate.clone(), Some(client.address)),
            deadline: text("grpc-timeout").and_then(|text| Instant::now().checked_add(parse_timeout(&text)?)),
            deadline_inputs: Arc::default(),
            occupies_connection: false,
            needs_leader: text("hasleader").or_else(|| text("grpc-metadata-hasleader")).is_some_and(|it| it == "true"),
        }
    }

    /// Whether the certificate has expired, or was revoked, since the client connected.
    pub(super) fn has_invalid_certificate(&self) -> bool {
        self.certificate.as_ref().is_some_and(|certificate| certificate.holder().is_none())
    }

    pub(super) fn service(&self) -> &Service {
        &self.service
    }

    /// Returns the caller and the deadline for one operation of the service. The deadline may be
    /// extended, but only while other requests on this node keep completing. A partitioned node
    /// therefore fails the call early enough for the client to try another node.
    pub(super) fn context(&self) -> Context<'_> {
        let context = self.context_without_deadline();
        let now = Instant::now();
        let cap_at_client_deadline = |end: Instant| self.deadline.map_or(end, |own| own.min(end));
        let waiter = match context.waiter {
            WaitMode::ExtendableDeadline => WaitMode::Sliding(SlidingDeadline {
                timeout: context.deadline - now,
                limit: cap_at_client_deadline(context.deadline.max(now + UNARY_CALL_QUEUE_WAIT_MAX)).into_std(),
                waited: Duration::from_millis(self.deadline_inputs.waited_ms.load(Relaxed)),
            }),
            // The operator has configured a fixed timeout.
            fixed => fixed,
        };
        Context { deadline: cap_at_client_deadline(context.deadline), waiter, ..context }
    }

    /// Returns a context that ignores the client's deadline, for cleanup after the client has given
    /// up.
    pub(super) fn context_without_deadline(&self) -> Context<'_> {
        let time = match self.deadline_inputs.is_admin.load(Relaxed) {
            true => self.service.default_admin_timeout(),
            false => self.service.default_request_timeout(self.deadline_inputs.request_bytes.load(Relaxed)),
        };
        Context {
            caller: &self.caller,
            deadline: Instant::now() + time,
            waiter: self.service.deadline_extension_policy(false),
            session: None,
        }
    }

    /// Records the request's size and the time it was queued, on which its default deadline
    /// depends.
    pub(super) fn record_request_size_and_wait(&self, bytes: usize, waited: Duration) {
        self.deadline_inputs.request_bytes.store(bytes, Relaxed);
        self.deadline_inputs.waited_ms.store(waited.as_millis() as u64, Relaxed);
    }

    /// Postpones the expiry of the caller's auth token. Call this when a request arrives on a
    /// stream.
    pub(super) fn postpone_token_expiry(&self) {
        self.service.postpone_token_expiry(&self.caller);
    }

    /// Marks the call as long-lived (a watch, a lock or a lease stream) until the returned guard is
    /// dropped. This protects its connection from being evicted as idle.
    pub(super) fn mark_long_lived(&self) -> Result<LongLivedCallGuard, Status> {
        let permit = self.occupies_connection.then(|| self.service.watches.acquire_connection_permit()).transpose()?;
        Ok(LongLivedCallGuard { _marker: self.activity.stalls.mark_long_lived(), _connection_permit: permit })
    }

    /// Resolves when the node, being short of memory, selects this idle streaming call for
    /// termination.
    pub(super) async fn wait_until_evicted(&self) {
        self.activity.stalls.wait_until_call_evicted(Instant::now()).await;
    }

    /// Marks the connection as authorized. Call this once the store has authorized any part of this
    /// call.
    pub(super) fn mark_authorized(&self) {
        self.activity.stalls.mark_authorized();
    }

    /// Retries `attempt` while the node lacks a quorum or is busy, as long as `should_retry`
    /// returns true.
    pub(super) async fn retry_on_transient_errors<T, E: Into<Status>, F: Future<Output = Result<T, E>>>(
        &self,
        mut should_retry: impl FnMut() -> bool,
        attempt: impl Fn() -> F,
    ) -> Result<T, Status> {
        loop {
            let error: Status = match attempt().await {
                Ok(done) => return Ok(done),
                Err(error) => error.into(),
            };
            let is_transient = error.code == Code::Unavailable || error == TOO_MANY_REQUESTS;
            if !is_transient
                || self.service.monitor.is_removed_or_fenced()
                || *self.service.shutdown_signal().borrow()
                || !should_retry()
            {
                return Err(error);
            }
            sleep(TRANSIENT_ERROR_RETRY_PAUSE).await;
        }
    }

    /// Records the calling user in the connection's load statistics.
    fn record_user_in_load_stats(&self) {
        self.activity.load.record_user_in_load_stats(self.caller.user_of_token(), || self.caller.user_of_certificate());
    }

    /// Builds the header of a response at `revision`.
    pub(super) fn response_header(&self, revision: Revision) -> Option<Header> {
        // Record the user now rather than at the end of the call, because a stream may last for
        // days.
        self.record_user_in_load_stats();
        // A response has a non-zero revision only if the store has authorized the caller.
        if revision > 0 {
            self.mark_authorized();
        }
        let service = self.service();
        let cluster_id = service.monitor.cluster_id().unwrap_or(0);
        let member_id = member_id(service.monitor.node_number());
        Some(Header { cluster_id, member_id, revision, raft_term: service.leader.term() })
    }

    pub(super) fn new_request_receiver(&self, method: &RpcMethod, source: RequestSource) -> RequestReceiver {
        let mut inbox = RequestReceiver::new(source, self.service.clone(), self.activity.clone());
        inbox.deadline = self.deadline.filter(|_| method.shape == ResponseShape::Unary);
        inbox
    }

    /// Fails if this call's connection exceeds the node's limit on client connections,
    /// `connections_max`.
    pub(super) fn check_connection_limit(&self) -> Result<(), Status> {
        self.over_limit.as_ref().map_or(Ok(()), |why| Err(Code::Unavailable.with_message(why)))
    }

    /// Replaces the error "invalid auth token" with "permission denied" if the caller sent no
    /// token. Clients react to "invalid auth token" by logging in and retrying, so a client that
    /// has only a certificate would retry for ever.
    pub(super) fn remap_auth_error_if_no_token(&self, error: Status) -> Status {
        if error == INVALID_TOKEN && !self.caller.has_token() { PERMISSION_DENIED } else { error }
    }

    pub(super) fn audit_if_denied(&self, path: &str, error: &Status) {
        if error.is_access_denied() {
            self.service().audit.record_denial(&self.caller, path, &error.message);
        }
    }

    /// Runs the call to its end, and updates the metrics. Returns whether the client must
    /// reconnect.
    pub(super) async fn run(&self, method: &RpcMethod, inbox: &mut RequestReceiver, outbox: ResponseSender) -> bool {
        let started_at = Instant::now();
        let calls = RpcMetrics::for_method(method);
        calls.started.increment(1);
        self.activity.load.count_request();
        let result = tokio::select! {
            biased;
            result = self.admit_and_run_handler(method, inbox, &outbox) => result.map_err(|error| self.remap_auth_error_if_no_token(error)),
            () = outbox.closed() => Err(CLIENT_GONE),
        };
        if let Err(error) = &result {
            self.record_user_in_load_stats();
            self.audit_if_denied(method.path, error);
        }
        // If the call failed because the client's certificate is no longer valid, make the client
        // reconnect. It can present a renewed certificate only on a new connection.
        let must_reconnect = result == Err(NO_CREDENTIALS) && self.has_invalid_certificate();
        let result = if must_reconnect { Err(STALE_CERTIFICATE_ERROR) } else { result };
        let time = started_at.elapsed();
        calls.record_result(&result, time);
        if result != Err(CLIENT_GONE) {
            match &result {
                Ok(()) => SUCCESSFUL_REQUESTS_COUNTER.increment(1),
                Err(error) => request_counter(error.outcome_label()).increment(1),
            }
            if method.shape == ResponseShape::Unary {
                REQUEST_SECONDS_HISTOGRAM.record(time);
                self.service()
                    .monitor
                    .count_request(result.as_ref().map_or_else(Status::outcome_label, |()| "done"), time);
            }
        }
        outbox.finish(result).await;
        must_reconnect
    }

    /// Applies admission control, and then runs the handler.
    async fn admit_and_run_handler(
        &self,
        method: &RpcMethod,
        inbox: &mut RequestReceiver,
        outbox: &ResponseSender,
    ) -> Result<(), Status> {
        if self.over_limit.is_some() && !method.is_exempt_from_connection_limit() {
            return self.check_connection_limit();
        }
        self.deadline_inputs.is_admin.store(method.admission == AdmissionClass::Admin, Relaxed);
        if self.service.refuses_as_stranger(&self.caller) && !method.is_public() {
            // The node may not have applied the entry that adds the caller's user.
            let context = self.context();
            Box::pin(self.service.authorize_caller(&context, Consistency::Linearizable, |_| Ok::<_, Error>(())))
                .await?;
        }
        let _permit = match method.admission {
            AdmissionClass::Admin | AdmissionClass::Unqueued | AdmissionClass::Renewal => None,
            AdmissionClass::Write => {
                inbox
                    .wait_for_permit_as_queued_write(
                        RequestReceiver::next_grpc_message_length,
                        self.share.acquire_call_permit(true, self.service.writes_in_flight_max()),
                    )
                    .await?
            }
            AdmissionClass::Read | AdmissionClass::ReadOrHealthCheck => {
                self.share.acquire_call_permit(false, self.service.writes_in_flight_max()).await
            }
        };
        if self.needs_leader && !self.service().leader.knows_leader() && !self.works_without_leader(method).await {
            if self.service().leader.has_ever_known_leader() {
                return Err(NO_LEADER);
            }
            // This node has not known any leader since it started, so wait for one instead of
            // failing. etcd serves no client before its first election, and clients' watches rely
            // on that to survive a restart of the server.
            Box::pin(timeout_at(self.context().deadline, self.service().leader.wait_until_leader_known()))
                .await
                .map_err(|_| NODE_STARTING_ERROR)?;
        }
        let answered = (method.handler)(self, inbox, outbox);
        if method.shape == ResponseShape::Unary {
            // Add no timeout here. The service enforces the deadline, since only the service knows
            // whether a timed-out write may have been executed.
            let has_leader = |error: &Status| *error == NO_LEADER && self.service.leader.knows_leader();
            return answered.await.map_err(|error| if has_leader(&error) { NODE_TOO_SLOW_ERROR } else { error });
        }
        // Boxed, so that the future of a unary call stays small.
        Box::pin(self.run_long_lived(method, answered)).await
    }

    /// Whether the node can serve `method` now, although it knows no leader. Stalled disks can
    /// leave a cluster without one, and Go's client always requires a leader for its renewals.
    async fn works_without_leader(&self, method: &RpcMethod) -> bool {
        method.admission == AdmissionClass::Renewal && Box::pin(self.service.store.can_renew_in_memory()).await
    }

    /// Resolves once the node has lost its leader, and cannot serve `method` without one.
    async fn wait_until_leader_is_missed(&self, method: &RpcMethod) {
        loop {
            self.service.leader.wait_until_leader_lost().await;
            if !self.works_without_leader(method).await {
                return;
            }
        }
    }

    /// Runs a long-lived call until it finishes, the node stops, a required leader is lost, or the
    /// client's deadline passes.
    async fn run_long_lived(
        &self,
        method: &RpcMethod,
        answered: impl Future<Output = Result<(), Status>>,
    ) -> Result<(), Status> {
        let mut stop = self.service().shutdown_signal().clone();
        let leaderless = self.needs_leader.then(|| self.wait_until_leader_is_missed(method));
        tokio::select! {
            result = answered => match result {
                // Go clients abandon a watch after etcd's "no leader" error, but resume it after a
                // different text with the same code. So reword the error, unless the client asked
                // to fail without a leader.
                Err(error) if error == NO_LEADER && !self.needs_leader => {
                    Err(error.code.with_static_message("this node has lost contact with the leader: try another node"))
                }
                Err(error) if error == TOO_MANY_REQUESTS => Err(STREAM_OVERLOADED),
                result => result,
            },
            () = wait_for_shutdown(&mut stop) => Err(SERVER_STOPPED),
            Some(()) = OptionFuture::from(leaderless) => Err(NO_LEADER),
            Some(()) = OptionFuture::from(self.deadline.map(sleep_until)) => Err(DEADLINE_EXCEEDED),
        }
    }
}
