//! One call, whichever way it came: its caller and its deadline, and what ends it early.

use super::KIND;
use super::inbox::{CALL_TIME_MAX, Inbox, Source};
use super::messages::Header;
use super::methods::{Admission, Method, Shape};
use super::metrics::Calls;
use super::outbox::Outbox;
use super::status::{
    CLIENT_GONE, Code, DEADLINE_EXCEEDED, DENIED, INVALID_TOKEN, NO_CREDENTIALS, NO_LEADER, OVERLOADED, STOPPED,
    Status, TOO_MANY_REQUESTS,
};
use crate::api::listener::{ConnectionActivity, Lasting, stopped};
use crate::api::shares::Share;
use crate::service::{Caller, Context, Credentials, Service};
use futures_util::future::OptionFuture;
use hyper::http::HeaderMap;
use metrics::{Counter, Histogram};
use paxos_model::mvcc::Revision;
use paxos_runtime::node::{SlidingDeadline, Waiter};
use paxos_runtime::tls::ClientCertificate;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// The pause between two attempts of a call that waits for the cluster.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Node 0 has this ID, since 0 means no member. In hexadecimal, an ID ends with the node's number.
const FIRST_MEMBER_ID: u64 = 0x1000;
const STARTING: Status = Code::Unavailable.of("this node is starting: ask another one");
const NOT_IN_TIME: Status =
    Code::Unavailable.of("this node is behind or busy, and has not carried out the request in time");
const LOST_CERTIFICATE: Status = Code::Unavailable.of("the client's certificate has expired or was revoked");

// These are looked up once, and not for each call.
static DONE: LazyLock<Counter> = LazyLock::new(|| calls_with("done"));
static SECONDS: LazyLock<Histogram> =
    LazyLock::new(|| metrics::histogram!("paxos_http_request_seconds", "kind" => KIND));

fn calls_with(outcome: &'static str) -> Counter {
    metrics::counter!("paxos_http_requests_total", "kind" => KIND, "outcome" => outcome)
}

pub(super) fn member_id(node: u64) -> u64 {
    FIRST_MEMBER_ID.saturating_add(node)
}

/// What the connection says about each of its calls.
#[derive(Clone)]
pub(in crate::api) struct Client {
    pub(in crate::api) address: SocketAddr,
    pub(in crate::api) activity: Arc<ConnectionActivity>,
    pub(in crate::api) certificate: Option<ClientCertificate>,
    pub(in crate::api) is_encrypted: bool,
    /// Whether the node closes the connection when the certificate expires or is revoked.
    pub(in crate::api) reconnects: bool,
    pub(in crate::api) share: Arc<Share>,
    /// Why only the operator's calls are carried out, if the connection is beyond the limit.
    pub(in crate::api) beyond: Option<Arc<str>>,
}

#[derive(Clone)]
pub(super) struct Call {
    service: Arc<Service>,
    activity: Arc<ConnectionActivity>,
    pub(super) share: Arc<Share>,
    beyond: Option<Arc<str>>,
    pub(super) is_encrypted: bool,
    caller: Caller,
    /// The client's own.
    deadline: Option<Instant>,
    work: Arc<Work>,
    needs_leader: bool,
    /// Whether it takes a whole connection for any time, as at the gateway.
    pub(super) keeps_connection: bool,
    /// The certificate by which a client of gRPC is known.
    certificate: Option<ClientCertificate>,
}

/// See [`Call::lasting`].
pub(super) type Kept = (Lasting, Option<OwnedSemaphorePermit>);

/// What the default deadline of a call depends on.
#[derive(Default)]
struct Work {
    is_admin: AtomicBool,
    request_bytes: AtomicUsize,
    waited_ms: AtomicU64,
}

/// The value of `grpc-timeout`: up to eight digits and a unit.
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
    pub(super) fn new(service: Arc<Service>, client: &Client, headers: &HeaderMap) -> Call {
        // A call has few headers, and `get` would parse and hash each name.
        let text = |name: &str| {
            let found = headers.iter().find(|(other, _)| other.as_str() == name);
            found.map(|(_, value)| String::from_utf8_lossy(value.as_bytes()))
        };
        let token = text("token").or_else(|| text("authorization")).or_else(|| text("grpc-metadata-token"));
        let credentials = match token.as_deref().map(str::trim).filter(|token| !token.is_empty()) {
            // Our other routes take it after "Bearer".
            Some(token) => Credentials::Token(token.rsplit(' ').next().unwrap_or(token).into()),
            None => client.certificate.clone().map_or(Credentials::None, Credentials::Certificate),
        };
        client.activity.stalls.set_of_etcd(true);
        Call {
            certificate: client.certificate.clone().filter(|_| client.reconnects),
            service,
            activity: client.activity.clone(),
            share: client.share.clone(),
            beyond: client.beyond.clone(),
            is_encrypted: client.is_encrypted,
            caller: Caller::new(credentials).at(Some(client.address)),
            deadline: text("grpc-timeout").and_then(|text| Instant::now().checked_add(parse_timeout(&text)?)),
            work: Arc::default(),
            keeps_connection: false,
            needs_leader: text("hasleader").or_else(|| text("grpc-metadata-hasleader")).is_some_and(|it| it == "true"),
        }
    }

    /// Whether the certificate has expired, or was revoked, since the client connected.
    pub(super) fn has_lost_certificate(&self) -> bool {
        self.certificate.as_ref().is_some_and(|certificate| certificate.holder().is_none())
    }

    pub(super) fn service(&self) -> &Service {
        &self.service
    }

    /// For one operation of the service. It waits for as long as the node's requests advance. So
    /// a node that is cut off answers soon enough for the client to ask another.
    pub(super) fn context(&self) -> Context<'_> {
        let context = self.context_without_deadline();
        let now = Instant::now();
        let within_own = |end: Instant| self.deadline.map_or(end, |own| own.min(end));
        let waiter = match context.waiter {
            Waiter::ExtendableDeadline => Waiter::Sliding(SlidingDeadline {
                timeout: context.deadline - now,
                limit: within_own(context.deadline.max(now + CALL_TIME_MAX)).into_std(),
                waited: Duration::from_millis(self.work.waited_ms.load(Relaxed)),
            }),
            // The operator has chosen the timeout.
            fixed => fixed,
        };
        Context { deadline: within_own(context.deadline), waiter, ..context }
    }

    /// For tidying up after the client has given up.
    pub(super) fn context_without_deadline(&self) -> Context<'_> {
        let time = match self.work.is_admin.load(Relaxed) {
            true => self.service.admin_time(),
            false => self.service.request_time(self.work.request_bytes.load(Relaxed)),
        };
        Context {
            caller: &self.caller,
            deadline: Instant::now() + time,
            waiter: self.service.waiter(false),
            session: None,
        }
    }

    pub(super) fn note_request(&self, bytes: usize, waited: Duration) {
        self.work.request_bytes.store(bytes, Relaxed);
        self.work.waited_ms.store(waited.as_millis() as u64, Relaxed);
    }

    /// Call this when a request arrives on a stream.
    pub(super) fn extend_login(&self) {
        self.service.extend_login(&self.caller);
    }

    /// Marks the call as a watch, a lock or a lease stream, until the result is dropped.
    pub(super) fn lasting(&self) -> Result<Kept, Status> {
        let permit = self.keeps_connection.then(|| self.service.watches.keep_connection()).transpose()?;
        Ok((self.activity.stalls.lasting(), permit))
    }

    /// Resolves when a stream that does nothing must end.
    pub(super) async fn until_yields(&self) {
        self.activity.stalls.until_yields(Instant::now()).await;
    }

    /// Call this once the store has allowed something of this call.
    pub(super) fn note_authorized(&self) {
        self.activity.stalls.note_authorized();
    }

    /// Repeats `attempt` while the node lacks a quorum or is busy, and while `goes_on` is true.
    pub(super) async fn despite_faults<T, E: Into<Status>, F: Future<Output = Result<T, E>>>(
        &self,
        mut goes_on: impl FnMut() -> bool,
        attempt: impl Fn() -> F,
    ) -> Result<T, Status> {
        loop {
            let error: Status = match attempt().await {
                Ok(done) => return Ok(done),
                Err(error) => error.into(),
            };
            let is_passing = error.code == Code::Unavailable || error == TOO_MANY_REQUESTS;
            if !is_passing || self.service.monitor.is_excluded() || *self.service.stop().borrow() || !goes_on() {
                return Err(error);
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Tells the connection whose call this is.
    fn note_user(&self) {
        self.activity.load.note_user(self.caller.user_of_token(), || self.caller.user_of_certificate());
    }

    pub(super) fn header(&self, revision: Revision) -> Option<Header> {
        // Not at the end of the call: a stream may last for days.
        self.note_user();
        // A stranger is shown no revision.
        if revision > 0 {
            self.note_authorized();
        }
        let service = self.service();
        let cluster_id = service.monitor.cluster_id().unwrap_or(0);
        let member_id = member_id(service.monitor.number());
        Some(Header { cluster_id, member_id, revision, raft_term: service.leader.term() })
    }

    pub(super) fn inbox(&self, method: &Method, source: Source) -> Inbox {
        let mut inbox = Inbox::new(source, self.service.clone(), self.activity.clone());
        inbox.deadline = self.deadline.filter(|_| method.shape == Shape::Unary);
        inbox
    }

    /// Refuses a call on a connection beyond `connections_max`.
    pub(super) fn check_connection(&self) -> Result<(), Status> {
        self.beyond.as_ref().map_or(Ok(()), |why| Err(Code::Unavailable.because(why)))
    }

    /// After an invalid token, clients log in and try again. One that has only a certificate would
    /// do so for ever.
    pub(super) fn for_this_caller(&self, error: Status) -> Status {
        if error == INVALID_TOKEN && !self.caller.has_token() { DENIED } else { error }
    }

    pub(super) fn note_if_denied(&self, path: &str, error: &Status) {
        if error.is_denial() {
            self.service().audit.note_denied(&self.caller, path, &error.message);
        }
    }

    /// Answers the call, and counts it. Returns whether the client must connect again.
    pub(super) async fn run(&self, method: &Method, inbox: &mut Inbox, outbox: Outbox) -> bool {
        let begun = Instant::now();
        let calls = Calls::of(method);
        calls.started.increment(1);
        self.activity.load.count_request();
        let result = tokio::select! {
            biased;
            result = self.answer(method, inbox, &outbox) => result.map_err(|error| self.for_this_caller(error)),
            () = outbox.closed() => Err(CLIENT_GONE),
        };
        if let Err(error) = &result {
            self.note_user();
            self.note_if_denied(method.path, error);
        }
        // A client reads its renewed certificate only for a new connection.
        let must_reconnect = result == Err(NO_CREDENTIALS) && self.has_lost_certificate();
        let result = if must_reconnect { Err(LOST_CERTIFICATE) } else { result };
        let time = begun.elapsed();
        calls.ended(&result, time);
        if result != Err(CLIENT_GONE) {
            match &result {
                Ok(()) => DONE.increment(1),
                Err(error) => calls_with(error.outcome()).increment(1),
            }
            if method.shape == Shape::Unary {
                SECONDS.record(time);
                self.service().monitor.count_request(result.as_ref().map_or_else(Status::outcome, |()| "done"), time);
            }
        }
        outbox.finish(result).await;
        must_reconnect
    }

    async fn answer(&self, method: &Method, inbox: &mut Inbox, outbox: &Outbox) -> Result<(), Status> {
        if self.beyond.is_some() && !method.runs_over_connection_limit() {
            return self.check_connection();
        }
        self.work.is_admin.store(method.admission == Admission::Admin, Relaxed);
        let _turn = match method.admission {
            Admission::Admin | Admission::Unqueued => None,
            Admission::Write => {
                inbox.queue(Inbox::announced_bytes, self.share.turn(true, self.service.writes_under_way())).await?
            }
            Admission::Read | Admission::ReadOrHealthCheck => {
                self.share.turn(false, self.service.writes_under_way()).await
            }
        };
        if self.needs_leader && !self.service().leader.knows_leader() {
            if self.service().leader.has_known_leader() {
                return Err(NO_LEADER);
            }
            // etcd serves nobody before its first election, so watches outlast a restart there.
            Box::pin(timeout_at(self.context().deadline, self.service().leader.led())).await.map_err(|_| STARTING)?;
        }
        let answered = (method.handler)(self, inbox, outbox);
        if method.shape == Shape::Unary {
            // The service keeps the deadline, and says whether a write may have been done.
            let has_leader = |error: &Status| *error == NO_LEADER && self.service.leader.knows_leader();
            return answered.await.map_err(|error| if has_leader(&error) { NOT_IN_TIME } else { error });
        }
        // The box keeps the future of a unary call small.
        Box::pin(self.until_ended(answered)).await
    }

    /// The result of a call that may take any time, unless something ends it early.
    async fn until_ended(&self, answered: impl Future<Output = Result<(), Status>>) -> Result<(), Status> {
        let mut stop = self.service().stop().clone();
        let leaderless = self.needs_leader.then(|| self.service().leader.leaderless());
        tokio::select! {
            result = answered => match result {
                // Go clients give up a watch after this text, and resume it after any other.
                Err(error) if error == NO_LEADER && !self.needs_leader => {
                    Err(error.code.of("this node has lost contact with the leader: ask another one"))
                }
                Err(error) if error == TOO_MANY_REQUESTS => Err(OVERLOADED),
                result => result,
            },
            () = stopped(&mut stop) => Err(STOPPED),
            Some(()) = OptionFuture::from(leaderless) => Err(NO_LEADER),
            Some(()) = OptionFuture::from(self.deadline.map(sleep_until)) => Err(DEADLINE_EXCEEDED),
        }
    }
}
