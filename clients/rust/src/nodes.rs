//! Sends requests to the nodes.
//!
//! If a node does not answer within a short time, the client also sends the request to the next
//! node, and uses the first answer. Later requests go first to the node that answered. A write can
//! safely reach several nodes in this way: it carries a session and a sequence number, so the
//! cluster applies it at most once.

use crate::answer::{self, Failure, judge};
use crate::no_answer::{self, InWords};
use crate::renewal::Renewal;
use crate::{not_sent, proxies};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value;
use std::io::Read;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::thread;
use std::time::Duration;
use ureq::Agent;
use ureq::http::{self, Response, Uri};
use ureq::tls::TlsConfig;

/// The longest response that is read, in bytes. The listing of a large store needs the most.
pub(crate) const RESPONSE_MAX: u64 = 1 << 30;
/// The longest pause between two parts of a stream.
const STREAM_PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long one endpoint has for a read before the next one is asked, too.
const READ_PATIENCE: Duration = Duration::from_millis(250);
/// How long the client waits for the answer to a write before it also asks the next node. It waits
/// longer than for a read, for two reasons. First, a write that is sent to two nodes may enter the
/// log twice, although it is applied only once. Second, the first node is likely to answer, because
/// the client found a responsive node when it opened the session.
const WRITE_PATIENCE: Duration = Duration::from_secs(1);
/// The time for ending a session, in milliseconds. Nodes end unused sessions by themselves.
const END_SESSION_MS: u32 = 1000;
/// The most that a node can add to a default timeout, in milliseconds.
const ALLOWANCE_MS_MAX: u32 = 120_000;

/// The client's means of authentication, and the certificate authorities that it trusts.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    /// The token of a user.
    pub token: Option<String>,
    /// For addresses with `https`: see [`crate::tls`].
    pub tls: TlsConfig,
}

/// A node's address, and the agent that reaches it.
#[derive(Clone)]
pub struct Endpoint {
    /// `http://HOST:PORT`, or the same with `https`.
    pub address: String,
    agent: Agent,
    /// Whether the latest request got a response, which shows that TLS handshakes succeed.
    responds: Arc<AtomicBool>,
    allowance: Arc<Allowance>,
    renewal: Arc<OnceLock<Renewal>>,
}

/// The time that a slow cluster asks its clients to add: see [`Client::with_default_timeout`].
#[derive(Default)]
struct Allowance {
    /// The timeout to which it is added; 0 if the caller has chosen the timeout.
    default_ms: AtomicU32,
    ms: AtomicU32,
}

/// A whole response.
struct Received {
    status: u16,
    body: Value,
    /// The ID of the cluster, if the node tells it.
    cluster: Option<String>,
}

/// The beginning of an answer that may be a stream.
pub(crate) enum Opened {
    /// The body, and the ID of the cluster if the node tells it.
    Stream(InWords<ureq::BodyReader<'static>>, Option<String>),
    /// An error that the caller handles.
    Error(Value),
}

/// A request that any node can answer.
pub struct Request {
    /// The method.
    pub method: &'static str,
    /// The path with its parameters.
    pub path: String,
    /// The path of the same request at a node of the first release, if it has another.
    pub released_path: Option<String>,
    /// Each header with its value.
    pub headers: Vec<(&'static str, String)>,
    /// The body.
    pub body: String,
    /// How long the request may take at one node, in milliseconds.
    pub timeout_ms: u32,
    /// Whether a body is one that a node sends with status 200.
    pub expected: fn(&Value) -> bool,
}

impl Request {
    /// Adds a parameter, `NAME=VALUE`, to the path.
    pub fn add_parameter(&mut self, parameter: &str) {
        self.path = with(&self.path, parameter);
        self.released_path = self.released_path.as_ref().map(|path| with(path, parameter));
    }
}

impl Endpoint {
    /// The node's time limit for `request`.
    fn timeout_ms(&self, request: &Request) -> u32 {
        let is_default = request.timeout_ms == self.allowance.default_ms.load(Ordering::Relaxed);
        request.timeout_ms + if is_default { self.allowance.ms.load(Ordering::Relaxed) } else { 0 }
    }

    /// How long the client waits for the response: that limit, plus a margin for the round trip.
    fn time(&self, request: &Request) -> Duration {
        Duration::from_millis(u64::from(self.timeout_ms(request)) + 500)
    }

    /// Sends a request, and returns once the head of the response has arrived. With `pause_max`,
    /// the body may take any time, as long as no pause in it is longer. Otherwise the request's
    /// timeout also covers reading the body.
    fn begin(
        &self,
        request: &Request,
        path: &str,
        pause_max: Option<Duration>,
    ) -> Result<Response<ureq::Body>, Failure> {
        let Some(renewal) = self.renewal.get() else { return self.send(request, path, pause_max, None) };
        let token = renewal.token();
        let response = self.send(request, path, pause_max, token.as_deref())?;
        if response.status() != 401 {
            return Ok(response);
        }
        // The node has not carried out the request, so even a write can be sent again.
        let token = renewal.replace(token.as_deref())?;
        self.send(request, path, pause_max, token.as_deref())
    }

    /// One attempt of [`Endpoint::begin`], with the `token` of a login if there is one.
    fn send(
        &self,
        request: &Request,
        path: &str,
        pause_max: Option<Duration>,
        token: Option<&str>,
    ) -> Result<Response<ureq::Body>, Failure> {
        let timeout_ms = self.timeout_ms(request);
        let uri = format!("{}{}", self.address, with(path, &format!("timeout_ms={timeout_ms}")));
        let mut built = http::Request::builder().method(request.method).uri(uri);
        for (name, value) in &request.headers {
            built = built.header(*name, value);
        }
        if let Some(token) = token {
            built = built.header("authorization", format!("Bearer {token}"));
        }
        let built = built.body(request.body.clone()).map_err(|error| Failure::Usage(error.to_string()))?;
        let time = Some(self.time(request));
        let built = self.agent.configure_request(built);
        let built = if pause_max.is_none() {
            built.timeout_global(time)
        } else {
            built.timeout_connect(time).timeout_recv_response(time).timeout_per_read(pause_max)
        };
        let response = self.agent.run(built.build());
        self.responds.store(response.is_ok(), Ordering::Relaxed);
        let response = response.map_err(|error| no_answer(&error, self.time(request)))?;
        let allowance = response.headers().get("paxos-allowance-ms").and_then(|ms| ms.to_str().ok()?.parse().ok());
        self.allowance.ms.store(ALLOWANCE_MS_MAX.min(allowance.unwrap_or(0)), Ordering::Relaxed);
        Ok(response)
    }

    /// Sends a request and reads the whole response.
    fn exchange(&self, request: &Request, path: &str) -> Result<Received, Failure> {
        let mut response = self.begin(request, path, None)?;
        let bytes = response.body_mut().with_config().limit(RESPONSE_MAX).read_to_vec();
        let body = parse(&bytes.map_err(|error| no_answer(&error, self.time(request)))?);
        Ok(Received { status: response.status().as_u16(), body, cluster: cluster_of(&response) })
    }

    /// Sends a request to a server that need not be a node. Returns the status, and the body unless
    /// it is longer than `bytes_max`.
    #[doc(hidden)]
    pub fn fetch(&self, request: &Request, bytes_max: u64) -> Result<(u16, Option<Vec<u8>>), Failure> {
        let mut response = self.begin(request, &request.path, None)?;
        match response.body_mut().with_config().limit(bytes_max).read_to_vec() {
            Ok(body) => Ok((response.status().as_u16(), Some(body))),
            Err(ureq::Error::BodyExceedsLimit(_)) => Ok((response.status().as_u16(), None)),
            Err(error) => Err(no_answer(&error, self.time(request))),
        }
    }

    /// Sends a request whose answer is a stream. A node's error with one of `codes` is returned as
    /// [`Opened::Error`].
    fn open(&self, request: &Request, pause_max: Duration, codes: &[&str]) -> Result<Opened, Failure> {
        let mut response = self.begin(request, &request.path, Some(pause_max))?;
        if response.status() == 200 {
            let cluster = cluster_of(&response);
            return Ok(Opened::Stream(InWords { body: response.into_body().into_reader(), pause_max }, cluster));
        }
        let body = parse(&response.body_mut().read_to_vec().unwrap_or_default());
        if has_code(&body, codes) {
            return Ok(Opened::Error(body));
        }
        judge(response.status().as_u16(), body, request.expected).map(Opened::Error)
    }

    /// Sends a request, and returns the body of the answer if the node carried out the request.
    pub fn ask(&self, request: &Request) -> Result<Value, Failure> {
        self.ask_with_cluster(request, &[]).map(|(body, _)| body)
    }

    /// Like [`Endpoint::ask`], and also returns the ID of the cluster if the node tells it. A
    /// node's error with one of `codes` counts as an answer.
    fn ask_with_cluster(&self, request: &Request, codes: &[&str]) -> Result<(Value, Option<String>), Failure> {
        if request.method != "GET" {
            self.confirm_handshake(request)?;
        }
        let had_allowance = self.timeout_ms(request) > request.timeout_ms;
        let mut received = self.exchange(request, &request.path)?;
        // The client may learn only from this answer that the cluster needs more time.
        let is_harmless = request.method == "GET" || request.path == "/session";
        let may_repeat = is_harmless && matches!(received.status, 503 | 504);
        if may_repeat && !had_allowance && self.timeout_ms(request) > request.timeout_ms {
            received = self.exchange(request, &request.path)?;
        }
        if let Some(path) = &request.released_path
            && is_released(received.status, &received.body)
        {
            received = self.exchange(request, path)?;
        }
        if has_code(&received.body, codes) {
            return Ok((received.body, received.cluster));
        }
        Ok((judge(received.status, received.body, request.expected)?, received.cluster))
    }

    /// Sends a read ahead of the first write to an address with TLS. A server that refuses the
    /// client's certificate may reset the connection before its alert is read. The write would
    /// then look as if its answer was lost.
    fn confirm_handshake(&self, write: &Request) -> Result<(), Failure> {
        if !self.address.starts_with("https:") || self.responds.load(Ordering::Relaxed) {
            return Ok(());
        }
        let path = "/healthz".to_owned();
        let headers = Vec::new();
        let body = String::new();
        let read = Request { method: "GET", path, released_path: None, headers, body, ..*write };
        self.exchange(&read, &read.path).map(|_| ()).map_err(Failure::without_effect)
    }
}

/// Whether this response comes from a node of the first release, which accepts keys only in the
/// path.
fn is_released(status: u16, body: &Value) -> bool {
    let why = answer::own_error(body);
    status == 405 && why.is_some() || status == 400 && why.is_some_and(|why| why.contains("no parameter \"key\""))
}

/// Whether `body` is a node's error with one of `codes`.
fn has_code(body: &Value, codes: &[&str]) -> bool {
    answer::own_error(body).is_some() && codes.iter().any(|code| body["code"] == *code)
}

fn cluster_of(response: &Response<ureq::Body>) -> Option<String> {
    response.headers().get("paxos-cluster-id").and_then(|id| id.to_str().ok()).map(str::to_owned)
}

/// The body of a response. One that is not JSON becomes text.
fn parse(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes).unwrap_or_else(|_| Value::String(String::from_utf8_lossy(bytes).into_owned()))
}

/// The failure of a request that got no answer. One that reached no node was not done.
fn no_answer(error: &ureq::Error, time: Duration) -> Failure {
    match not_sent::cause(error) {
        Some(cause) => Failure::Refused(no_answer::in_words(cause, time)),
        None => Failure::Unknown(no_answer::in_words(error, time)),
    }
}

/// Percent-encodes text for a path or a parameter.
pub fn encode(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string()
}

/// A key or a value as a request with `encoding=base64` has it.
pub fn to_base64(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}

/// The bytes in a field of the answer to a request with `encoding=base64`.
pub fn from_base64(field: &Value) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(field.as_str()?).ok()
}

/// Adds a parameter to a path.
pub fn with(path: &str, parameter: &str) -> String {
    format!("{path}{}{parameter}", if path.contains('?') { '&' } else { '?' })
}

/// Whether the caller must learn that an unanswered attempt may have been carried out.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    /// The request reads, or it opens or ends a session.
    Harmless,
    /// The request changes keys or the cluster.
    Writes,
}

/// Sends requests to the nodes at `endpoints`.
pub struct Client {
    /// The nodes that are asked.
    pub endpoints: Vec<Endpoint>,
    /// The index of the endpoint that answered last. The next request goes there first.
    last_answered: AtomicUsize,
    /// How long a request may take, in milliseconds.
    pub timeout_ms: u32,
    /// The value of the header `authorization`, if there is a token.
    authorization: Option<String>,
    direct: Agent,
    /// Uses the proxy of the environment.
    proxied: Agent,
    allowance: Arc<Allowance>,
    renewal: Arc<OnceLock<Renewal>>,
}

impl Client {
    /// Creates a client for the nodes at `endpoints`. Each endpoint has the form `http://HOST:PORT`
    /// or `https://HOST:PORT`.
    pub fn new(endpoints: &[String], timeout_ms: u32, Credentials { token, tls }: Credentials) -> Client {
        // A redirect leads to something that is no node.
        let agent = || Agent::config_builder().http_status_as_error(false).max_redirects(0).tls_config(tls.clone());
        let direct = not_sent::agent(agent().proxy(None).build());
        let proxied = not_sent::agent(agent().build());
        let authorization = token.map(|token| format!("Bearer {token}"));
        let last_answered = AtomicUsize::new(0);
        let mut client = Client {
            endpoints: Vec::new(),
            last_answered,
            timeout_ms,
            authorization,
            direct,
            proxied,
            allowance: Arc::default(),
            renewal: Arc::default(),
        };
        client.endpoints = endpoints.iter().map(|address| client.endpoint(address)).collect();
        client
    }

    /// Says that nobody has chosen the timeout. It then grows by what a slow cluster asks for.
    #[doc(hidden)]
    pub fn with_default_timeout(self) -> Client {
        self.allowance.default_ms.store(self.timeout_ms, Ordering::Relaxed);
        self
    }

    /// For `kv`: sends the `token` of a login, and calls `log_in` for another one when a node
    /// rejects it. The client must have no token of its own.
    #[doc(hidden)]
    pub fn with_login(
        self,
        token: Option<String>,
        log_in: impl Fn() -> Result<Option<String>, Failure> + Send + Sync + 'static,
    ) -> Client {
        self.renewal.get_or_init(|| Renewal::new(token, Box::new(log_in)));
        self
    }

    /// The node that clients reach at `HOST:PORT`, by the scheme of the first endpoint.
    pub fn member(&self, address: &str) -> String {
        let first = self.endpoints.first().map_or("http", |first| &first.address);
        format!("{}://{address}", first.split(':').next().unwrap_or_default())
    }

    /// The node at `address`, which is `http://HOST:PORT`.
    pub fn endpoint(&self, address: &str) -> Endpoint {
        let uri = address.parse::<Uri>().unwrap_or_default();
        let agent = if proxies::is_direct(uri.host().unwrap_or_default()) { &self.direct } else { &self.proxied };
        Endpoint {
            address: address.to_owned(),
            agent: agent.clone(),
            responds: Arc::default(),
            allowance: self.allowance.clone(),
            renewal: self.renewal.clone(),
        }
    }

    /// A request without a body.
    pub fn request(&self, method: &'static str, path: &str, expected: fn(&Value) -> bool) -> Request {
        Request {
            method,
            path: path.to_owned(),
            released_path: None,
            headers: self.authorization.iter().map(|value| ("authorization", value.clone())).collect(),
            body: String::new(),
            timeout_ms: self.timeout_ms,
            expected,
        }
    }

    /// Builds a request for one key. The key normally goes into the URL's path. If it has a segment
    /// that is `.`, `..` or empty, it goes into a query parameter instead, because proxies
    /// normalise such paths: `a/../b` would become `b`.
    pub fn key_request(&self, method: &'static str, key: &str) -> Request {
        let path = format!("/kvstore/{}", encode(key));
        let mut request = self.request(method, &path, answer::is_entry);
        if key.split('/').any(|segment| matches!(segment, "" | "." | "..")) {
            request.path = format!("/kvstore/?key={}", encode(key));
            request.released_path = Some(path);
        }
        request
    }

    /// Calls `attempt` for each endpoint, starting with the one that answered last. Moves on when
    /// an endpoint fails or is silent for `patience`. Stops at the first success, or at an error
    /// that every endpoint would return.
    ///
    /// If one endpoint rejects a write with such an error, this function still waits for the
    /// attempts at other endpoints, because one of them may carry out the write. The write is
    /// reported as not done only if every attempt was refused.
    fn try_each<T: Send + 'static>(
        &self,
        effect: Effect,
        patience: Duration,
        attempt: impl Fn(&Endpoint) -> Result<T, Failure> + Send + Sync + 'static,
    ) -> Result<T, Failure> {
        let first = self.last_answered.load(Ordering::Relaxed);
        let mut order = (first..self.endpoints.len()).chain(0..first);
        let attempt = Arc::new(attempt);
        let (sender, answers) = mpsc::channel();
        let mut sender = Some(sender);
        let mut failure = None;
        let mut rejection = None;
        let no_thread = || Failure::Refused("no node was asked, since the system has no thread left".into());
        loop {
            match (order.next(), &sender) {
                (Some(index), Some(sender)) => {
                    let endpoint = self.endpoints[index].clone();
                    let attempt = attempt.clone();
                    let sender = sender.clone();
                    // The thread is detached; it ends at the latest when the request times out. If
                    // the thread cannot be spawned, the endpoint is skipped.
                    let _ = thread::Builder::new().spawn(move || sender.send((index, attempt(&endpoint))));
                }
                // When the last attempt ends, so does the channel.
                _ => sender = None,
            }
            let wait = if sender.is_some() { patience } else { Duration::MAX };
            let (index, why) = match answers.recv_timeout(wait) {
                Ok((index, Err(why @ (Failure::Refused(_) | Failure::Unknown(_))))) => (index, why),
                Ok((index, Err(why @ (Failure::Declined(_) | Failure::Usage(_))))) if effect == Effect::Writes => {
                    self.last_answered.store(index, Ordering::Relaxed);
                    rejection = Some(why);
                    sender = None;
                    continue;
                }
                Ok((index, answered)) => {
                    self.last_answered.store(index, Ordering::Relaxed);
                    return answered;
                }
                Err(mpsc::RecvTimeoutError::Timeout) => continue,
                Err(mpsc::RecvTimeoutError::Disconnected) => break,
            };
            let address = &self.endpoints[index].address;
            failure = Some(match (failure.take(), why) {
                (_, Failure::Unknown(why)) => Failure::Unknown(format!("{address}: {why}")),
                (None, Failure::Refused(why)) => Failure::Refused(format!("{address}: {why}")),
                (Some(Failure::Refused(before)), Failure::Refused(why)) => {
                    Failure::Refused(format!("{before}; {address}: {why}"))
                }
                (Some(before), _) => before,
                (None, why) => why,
            });
        }
        Err(match (rejection, failure) {
            (Some(rejection), Some(Failure::Unknown(why))) => rejection.after_unknown(Some(&why)),
            (rejection, failure) => rejection.or(failure).unwrap_or_else(no_thread),
        })
    }

    /// Sends a read to the nodes until one of them answers.
    pub fn read(&self, request: Request) -> Result<Value, Failure> {
        self.try_each(Effect::Harmless, READ_PATIENCE, move |endpoint| endpoint.ask(&request))
            .map_err(Failure::without_effect)
    }

    /// Like [`Client::read`], but returns the body of a node's error whose code is one of `codes`.
    pub fn read_or_error(&self, request: Request, codes: &'static [&str]) -> Result<Value, Failure> {
        self.try_each(Effect::Harmless, READ_PATIENCE, move |endpoint| endpoint.ask_with_cluster(&request, codes))
            .map(|(body, _)| body)
            .map_err(Failure::without_effect)
    }

    /// Sends a long-polling read. The next node is asked only after the current one has failed.
    pub fn poll(&self, request: Request) -> Result<Value, Failure> {
        self.try_each(Effect::Harmless, Duration::MAX, move |endpoint| endpoint.ask(&request))
            .map_err(Failure::without_effect)
    }

    /// Like [`Client::read`], or like [`Client::poll`] if the request `waits`. Also returns the ID
    /// of the cluster if the node tells it.
    pub(crate) fn read_with_cluster(&self, request: Request, waits: bool) -> Result<(Value, Option<String>), Failure> {
        let patience = if waits { Duration::MAX } else { READ_PATIENCE };
        self.try_each(Effect::Harmless, patience, move |endpoint| endpoint.ask_with_cluster(&request, &[]))
            .map_err(Failure::without_effect)
    }

    /// Streams the response body from the first node that starts to respond.
    pub fn stream(&self, path: &str) -> Result<impl Read + use<>, Failure> {
        self.open(path, STREAM_PAUSE_MAX, &[], |opened| match opened {
            Opened::Stream(body, _) => Ok(body),
            Opened::Error(body) => Err(Failure::Refused(body.to_string())),
        })
    }

    /// Opens a stream at the first node whose answer `accept` takes.
    pub(crate) fn open<T: Send + 'static>(
        &self,
        path: &str,
        pause_max: Duration,
        codes: &'static [&str],
        accept: fn(Opened) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let request = self.request("GET", path, |_| false);
        let attempt = move |endpoint: &Endpoint| accept(endpoint.open(&request, pause_max, codes)?);
        self.try_each(Effect::Harmless, WRITE_PATIENCE, attempt).map_err(Failure::without_effect)
    }

    /// Lets the next request begin at another node than the one that answered last.
    pub(crate) fn move_on(&self) {
        let next = self.last_answered.load(Ordering::Relaxed) + 1;
        self.last_answered.store(if next < self.endpoints.len() { next } else { 0 }, Ordering::Relaxed);
    }

    /// Sends an idempotent request to the nodes in turn, each at most once, until one carries it
    /// out. The next node is asked only after the current one has failed. Otherwise two attempts
    /// could overlap: the faster one succeeds, another client changes the same data, and then the
    /// slower one takes effect and undoes that change.
    pub fn repeat(&self, request: Request) -> Result<Value, Failure> {
        self.try_each(Effect::Writes, Duration::MAX, move |endpoint| endpoint.ask(&request))
    }

    /// Sends a request to a single node, after checking that the node responds. Use this for a
    /// request that must not take effect late. If it were sent to each node in turn, a hung node
    /// could carry it out on resuming, long after another node had answered.
    pub fn once(&self, request: Request) -> Result<Value, Failure> {
        self.read(self.request("GET", "/status", answer::is_status))?;
        self.endpoints[self.last_answered.load(Ordering::Relaxed)].ask(&request)
    }

    /// Opens a session. A write in a session may be sent again, and is done once.
    pub fn open_session(&self) -> Result<String, Failure> {
        self.open_session_if_ready(self.endpoints.len() > 1)
    }

    /// The same for a caller whose last request was confirmed by a quorum, so that its node can do
    /// writes. That node need not be ready: none is while a restore is unfinished.
    #[doc(hidden)]
    pub fn open_session_after_read(&self) -> Result<String, Failure> {
        self.open_session_if_ready(false)
    }

    fn open_session_if_ready(&self, asks: bool) -> Result<String, Failure> {
        let nothing = |failure: Failure| match failure.without_effect() {
            Failure::Refused(why) => {
                Failure::Refused(format!("nothing was written, since no session could be opened: {why}"))
            }
            other @ (Failure::Declined(_)
            | Failure::Usage(_)
            | Failure::Conflict(_)
            | Failure::Unknown(_)
            | Failure::SessionLost(_)) => other,
        };
        // Each attempt opens a session of its own. So a node that can do writes is found first.
        if asks {
            self.read(self.request("GET", "/readyz", answer::is_ready)).map_err(nothing)?;
        }
        let request = self.request("POST", "/session", answer::is_session);
        let opened =
            self.try_each(Effect::Harmless, WRITE_PATIENCE, move |endpoint| endpoint.ask(&request)).map_err(nothing)?;
        Ok(opened["session"].as_str().unwrap_or_default().to_owned())
    }

    /// Ends a session. A failure is ignored, since the nodes end unused sessions by themselves.
    pub fn end_session(&self, session: &str) {
        let mut request = self.request("DELETE", &format!("/session/{session}"), answer::is_session);
        request.timeout_ms = self.timeout_ms.min(END_SESSION_MS);
        let _ = self.try_each(Effect::Harmless, Duration::MAX, move |endpoint| endpoint.ask(&request));
    }

    /// Does a write as operation number `sequence` of a session.
    pub fn write_in(&self, session: &str, sequence: u64, mut request: Request) -> Result<Value, Failure> {
        request.headers.retain(|(name, _)| !name.starts_with("paxos-"));
        request.headers.push(("paxos-session", session.to_owned()));
        request.headers.push(("paxos-sequence", sequence.to_string()));
        self.try_each(Effect::Writes, WRITE_PATIENCE, move |endpoint| endpoint.ask(&request))
    }

    /// Does one write in a session of its own.
    pub fn write(&self, request: Request) -> Result<Value, Failure> {
        let session = self.open_session()?;
        let done = self.write_in(&session, 1, request);
        self.end_session(&session);
        done
    }
}
