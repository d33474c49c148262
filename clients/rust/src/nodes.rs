//! Sends HTTP requests to the nodes of a cluster, and fails over from one node to the next.
//!
//! If a node does not answer within a short time, the client also sends the request to the next
//! node, and uses the first answer. Later requests go first to the node that answered. A write can
//! safely reach several nodes in this way: it carries a session and a sequence number, so the
//! cluster applies it at most once.

use crate::answer::{self, Failure, interpret};
use crate::no_answer::{self, InWords};
use crate::renewal::TokenRenewal;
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

/// The maximum size of a response body, in bytes. The largest responses are listings of a large
/// store.
pub(crate) const RESPONSE_MAX: u64 = 1 << 30;
/// The maximum time to wait for the next part of a streamed response.
const STREAM_PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long the client waits for the answer to a read before it also asks the next node.
const READ_FAILOVER_DELAY: Duration = Duration::from_millis(250);
/// How long the client waits for the answer to a write before it also asks the next node. It waits
/// longer than for a read, for two reasons. First, a write that is sent to two nodes may enter the
/// log twice, although it is applied only once. Second, the first node is likely to answer, because
/// the client found a responsive node when it opened the session.
const WRITE_FAILOVER_DELAY: Duration = Duration::from_secs(1);
/// The timeout for ending a session, in milliseconds. It can be short, because nodes expire unused
/// sessions anyway.
const END_SESSION_TIMEOUT_MS: u32 = 1000;
/// The maximum [`Allowance`] that the client accepts from a node, in milliseconds.
const ALLOWANCE_MS_MAX: u32 = 120_000;

/// The client's token and certificate, and the certificate authorities that it trusts.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    /// The bearer token that authenticates a user.
    pub token: Option<String>,
    /// The TLS configuration for `https` endpoints. [`crate::tls`] builds one.
    pub tls: TlsConfig,
}

/// A node's address, and the HTTP client that connects to it.
#[derive(Clone)]
pub struct Endpoint {
    /// The node's URL: `http://HOST:PORT` or `https://HOST:PORT`.
    pub address: String,
    agent: Agent,
    /// Whether requests are refused, because they would leave this host unencrypted.
    is_forbidden: bool,
    /// Whether the latest request got a response, which shows that TLS handshakes succeed.
    last_request_answered: Arc<AtomicBool>,
    allowance: Arc<Allowance>,
    renewal: Arc<OnceLock<TokenRenewal>>,
}

/// Extra time that a slow cluster asks its clients to add to their default timeout. Nodes send it
/// in the header `paxos-allowance-ms`. See [`Client::with_default_timeout`].
#[derive(Default)]
struct Allowance {
    /// The default timeout. Only requests with this timeout get the extra time. It is 0 if the
    /// caller has set the timeout explicitly.
    default_timeout_ms: AtomicU32,
    /// The extra time that the latest response asked for.
    extra_ms: AtomicU32,
}

/// A response whose body has been read completely.
struct FullResponse {
    status: u16,
    body: Value,
    /// The cluster's ID, if the node reports it.
    cluster: Option<String>,
}

/// A node's answer to a request: either a success, or an error that the caller handles itself.
pub(crate) struct Answer {
    pub(crate) body: Value,
    /// The cluster's ID, if the node reports it.
    pub(crate) cluster: Option<String>,
}

/// The body of a streamed response.
pub struct ResponseStream {
    body: InWords<ureq::BodyReader<'static>>,
    /// The ID of the cluster that answers, in hexadecimal, if the node reports it.
    pub cluster_id: Option<String>,
}

impl Read for ResponseStream {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        self.body.read(buffer)
    }
}

/// The result of opening a streamed response.
pub(crate) enum OpenedStream {
    /// The node has started to stream the body.
    Stream {
        body: InWords<ureq::BodyReader<'static>>,
        /// The cluster's ID, if the node reports it.
        cluster: Option<String>,
    },
    /// The body of an error response that the caller handles itself.
    Error(Value),
}

/// A request that any node can answer.
pub struct Request {
    /// The HTTP method.
    pub method: &'static str,
    /// The URL's path, including the query string.
    pub path: String,
    /// The HTTP headers, as pairs of a name and a value.
    pub headers: Vec<(&'static str, String)>,
    /// The request body.
    pub body: String,
    /// How long the request may take at one node, in milliseconds.
    pub timeout_ms: u32,
    /// Tests whether a response body has the form that a node sends for this request with status
    /// 200.
    pub expected: fn(&Value) -> bool,
}

impl Request {
    /// Adds a query parameter, given as `NAME=VALUE`, to the path.
    pub fn add_parameter(&mut self, parameter: &str) {
        self.path = with(&self.path, parameter);
    }
}

impl Endpoint {
    /// Returns the timeout that is sent to the node with `request`, including any [`Allowance`].
    fn timeout_ms(&self, request: &Request) -> u32 {
        let is_default = request.timeout_ms == self.allowance.default_timeout_ms.load(Ordering::Relaxed);
        request.timeout_ms + if is_default { self.allowance.extra_ms.load(Ordering::Relaxed) } else { 0 }
    }

    /// Returns how long the client waits for the response: the node's timeout, plus a margin for
    /// the round trip.
    fn response_timeout(&self, request: &Request) -> Duration {
        Duration::from_millis(u64::from(self.timeout_ms(request)) + 500)
    }

    /// Sends a request, and returns once the response headers have arrived. If the node rejects a
    /// login token, logs in again and repeats the request once.
    ///
    /// With `pause_max`, reading the body may take any time, as long as no single pause exceeds
    /// `pause_max`. Without it, the request's timeout also covers reading the body.
    fn send_with_login(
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

    /// Makes one attempt for [`Endpoint::send_with_login`]. `token` is the login token, if there is
    /// one.
    fn send(
        &self,
        request: &Request,
        path: &str,
        pause_max: Option<Duration>,
        token: Option<&str>,
    ) -> Result<Response<ureq::Body>, Failure> {
        if self.is_forbidden {
            let why = "not asked, because the credentials would leave this host unencrypted. To allow that, begin the \
                       endpoint with http://";
            return Err(Failure::Refused(why.into()));
        }
        let timeout_ms = self.timeout_ms(request);
        let uri = format!("{}{}", self.address, with(path, &format!("timeout_ms={timeout_ms}")));
        let mut builder = http::Request::builder().method(request.method).uri(uri);
        for (name, value) in &request.headers {
            builder = builder.header(*name, value);
        }
        if let Some(token) = token {
            builder = builder.header("authorization", format!("Bearer {token}"));
        }
        let http_request = builder.body(request.body.clone()).map_err(|error| Failure::Usage(error.to_string()))?;
        let timeout = Some(self.response_timeout(request));
        let config = self.agent.configure_request(http_request);
        let config = if pause_max.is_none() {
            config.timeout_global(timeout)
        } else {
            config.timeout_connect(timeout).timeout_recv_response(timeout).timeout_per_read(pause_max)
        };
        let response = self.agent.run(config.build());
        self.last_request_answered.store(response.is_ok(), Ordering::Relaxed);
        let response = response.map_err(|error| self.classify_unanswered(&error, request))?;
        let allowance = response.headers().get("paxos-allowance-ms").and_then(|ms| ms.to_str().ok()?.parse().ok());
        self.allowance.extra_ms.store(ALLOWANCE_MS_MAX.min(allowance.unwrap_or(0)), Ordering::Relaxed);
        Ok(response)
    }

    /// Classifies a request that got no answer. It counts as refused if it certainly reached no
    /// node; otherwise its outcome is unknown.
    fn classify_unanswered(&self, error: &ureq::Error, request: &Request) -> Failure {
        let timeout = self.response_timeout(request);
        let Some(cause) = not_sent::cause(error) else {
            return Failure::Unknown(no_answer::in_words(error, timeout));
        };
        let description = if not_sent::is_proxy_unreachable(error) {
            no_answer::describe_unreachable_proxy(cause, timeout)
        } else if self.agent.config().proxy().is_some_and(|proxy| !proxies::is_http(proxy)) {
            no_answer::describe_socks_failure(cause, timeout)
        } else {
            no_answer::in_words(cause, timeout)
        };
        let uri = self.address.parse::<Uri>().unwrap_or_default();
        let is_direct = proxies::is_direct(&uri);
        Failure::Refused(match proxies::ignored_variable() {
            Some(variable) if !is_direct => format!("{description}; {variable} was ignored: it is not a proxy's URL"),
            _ => description,
        })
    }

    /// Sends a request and reads the whole response.
    fn exchange(&self, request: &Request, path: &str) -> Result<FullResponse, Failure> {
        let mut response = self.send_with_login(request, path, None)?;
        let bytes = response.body_mut().with_config().limit(RESPONSE_MAX).read_to_vec();
        let bytes = bytes.map_err(|error| self.classify_unanswered(&error, request))?;
        let body = parse_body(&bytes);
        Ok(FullResponse { status: response.status().as_u16(), body, cluster: cluster_id_header(&response) })
    }

    /// Sends a request to a server that need not be a node. Returns the status, and the body unless
    /// it is longer than `bytes_max`.
    #[doc(hidden)]
    pub fn fetch(&self, request: &Request, bytes_max: u64) -> Result<(u16, Option<Vec<u8>>), Failure> {
        let mut response = self.send_with_login(request, &request.path, None)?;
        match response.body_mut().with_config().limit(bytes_max).read_to_vec() {
            Ok(body) => Ok((response.status().as_u16(), Some(body))),
            Err(ureq::Error::BodyExceedsLimit(_)) => Ok((response.status().as_u16(), None)),
            Err(error) => Err(self.classify_unanswered(&error, request)),
        }
    }

    /// Sends a request whose response is a stream. If the node answers with an error whose code is
    /// in `codes`, returns that error as [`OpenedStream::Error`].
    fn open(&self, request: &Request, pause_max: Duration, codes: &[&str]) -> Result<OpenedStream, Failure> {
        let mut response = self.send_with_login(request, &request.path, Some(pause_max))?;
        if response.status() == 200 {
            let cluster = cluster_id_header(&response);
            let body = InWords { body: response.into_body().into_reader(), pause_max };
            return Ok(OpenedStream::Stream { body, cluster });
        }
        let body = parse_body(&response.body_mut().read_to_vec().unwrap_or_default());
        if has_code(&body, codes) {
            return Ok(OpenedStream::Error(body));
        }
        interpret(response.status().as_u16(), body, request.expected).map(OpenedStream::Error)
    }

    /// Sends a request, and returns the body of the answer if the node carried out the request.
    pub fn ask(&self, request: &Request) -> Result<Value, Failure> {
        self.ask_with_cluster(request, &[]).map(|answer| answer.body)
    }

    /// Like [`Endpoint::ask`], but also returns the cluster's ID. An error response whose code is
    /// in `codes` is returned as an answer, not as a failure.
    fn ask_with_cluster(&self, request: &Request, codes: &[&str]) -> Result<Answer, Failure> {
        if request.method != "GET" {
            self.confirm_handshake(request)?;
        }
        let had_allowance = self.timeout_ms(request) > request.timeout_ms;
        let mut received = self.exchange(request, &request.path)?;
        // This response may be the first to report that the cluster needs more time. In that case,
        // repeat a harmless request with the longer timeout.
        let is_harmless = request.method == "GET" || request.path == "/session";
        let may_repeat = is_harmless && matches!(received.status, 503 | 504);
        if may_repeat && !had_allowance && self.timeout_ms(request) > request.timeout_ms {
            received = self.exchange(request, &request.path)?;
        }
        if has_code(&received.body, codes) {
            return Ok(Answer { body: received.body, cluster: received.cluster });
        }
        let body = interpret(received.status, received.body, request.expected)?;
        Ok(Answer { body, cluster: received.cluster })
    }

    /// Checks with a read that the TLS handshake succeeds, before a write is sent to an `https`
    /// endpoint. Does nothing if the endpoint answered its latest request.
    ///
    /// A server that refuses the client's certificate may reset the connection before the client
    /// has read the TLS alert. For a write, that would look like a lost answer, with an unknown
    /// outcome.
    fn confirm_handshake(&self, write: &Request) -> Result<(), Failure> {
        if !self.address.starts_with("https:") || self.last_request_answered.load(Ordering::Relaxed) {
            return Ok(());
        }
        let path = "/healthz".to_owned();
        let headers = Vec::new();
        let body = String::new();
        let read = Request { method: "GET", path, headers, body, ..*write };
        self.exchange(&read, &read.path).map(|_| ()).map_err(Failure::without_effect)
    }
}

/// Returns whether `body` is a node's error response whose code is in `codes`.
fn has_code(body: &Value, codes: &[&str]) -> bool {
    answer::own_error(body).is_some() && codes.iter().any(|code| body["code"] == *code)
}

fn cluster_id_header(response: &Response<ureq::Body>) -> Option<String> {
    response.headers().get("paxos-cluster-id").and_then(|id| id.to_str().ok()).map(str::to_owned)
}

/// Parses a response body as JSON. A body that is not JSON is returned as a JSON string.
fn parse_body(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes).unwrap_or_else(|_| Value::String(String::from_utf8_lossy(bytes).into_owned()))
}

/// Percent-encodes text for use in a URL's path or query string.
pub fn encode(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string()
}

/// Encodes a key or a value for a request with `encoding=base64`.
pub fn to_base64(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}

/// Decodes a field of the response to a request with `encoding=base64`. Returns `None` if the field
/// is not a base64 string.
pub fn from_base64(field: &Value) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(field.as_str()?).ok()
}

/// Returns `path` with the query parameter `parameter` appended.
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

/// The low-level client: sends any request to a cluster, and fails over between its nodes.
pub struct Client {
    /// The nodes to which requests are sent.
    pub endpoints: Vec<Endpoint>,
    /// The index of the endpoint that answered last. The next request goes there first.
    last_answered: AtomicUsize,
    /// How long a request may take, in milliseconds.
    pub timeout_ms: u32,
    /// The value of the header `authorization`, if there is a token.
    authorization: Option<String>,
    /// The HTTP client for direct connections.
    direct: Agent,
    /// The HTTP client that uses the proxy named in the environment variables.
    proxied: Agent,
    /// See [`Client::with_plain_text_only_on_loopback`].
    is_plain_text_local: bool,
    allowance: Arc<Allowance>,
    renewal: Arc<OnceLock<TokenRenewal>>,
}

impl Client {
    /// Creates a client for the nodes at `endpoints`. Each endpoint has the form `http://HOST:PORT`
    /// or `https://HOST:PORT`.
    pub fn new(endpoints: &[String], timeout_ms: u32, Credentials { token, tls }: Credentials) -> Client {
        // Do not follow redirects: their target would not be a node.
        let agent = || Agent::config_builder().http_status_as_error(false).max_redirects(0).tls_config(tls.clone());
        let direct = not_sent::agent(agent().proxy(None).build());
        let proxied = not_sent::agent(agent().proxy(proxies::tunnelling_proxy()).build());
        let authorization = token.map(|token| format!("Bearer {token}"));
        let last_answered = AtomicUsize::new(0);
        let mut client = Client {
            endpoints: Vec::new(),
            last_answered,
            timeout_ms,
            authorization,
            direct,
            proxied,
            is_plain_text_local: false,
            allowance: Arc::default(),
            renewal: Arc::default(),
        };
        client.endpoints = endpoints.iter().map(|address| client.endpoint(address)).collect();
        client
    }

    /// Marks the timeout as a default that the user did not choose. The client then extends it by
    /// the extra time that a slow cluster asks for.
    #[doc(hidden)]
    pub fn with_default_timeout(self) -> Client {
        self.allowance.default_timeout_ms.store(self.timeout_ms, Ordering::Relaxed);
        self
    }

    /// Makes every later [`Client::endpoint`] refuse to send to another host without TLS.
    #[must_use]
    pub fn with_plain_text_only_on_loopback(self) -> Client {
        Client { is_plain_text_local: true, ..self }
    }

    /// Authenticates requests with the login token `token`, and calls `log_in` for a new token when
    /// a node rejects the current one. The client's [`Credentials`] must not contain a token. `kv`
    /// uses this.
    #[doc(hidden)]
    pub fn with_login(
        self,
        token: Option<String>,
        log_in: impl Fn() -> Result<Option<String>, Failure> + Send + Sync + 'static,
    ) -> Client {
        self.renewal.get_or_init(|| TokenRenewal::new(token, Box::new(log_in)));
        self
    }

    /// Returns the URL of the member whose client address is `address` (`HOST:PORT`). The URL has
    /// the same scheme as the first endpoint.
    pub fn member(&self, address: &str) -> String {
        let first = self.endpoints.first().map_or("http", |first| &first.address);
        format!("{}://{address}", first.split(':').next().unwrap_or_default())
    }

    /// Returns an endpoint for the node at `address`, which has the form `http://HOST:PORT`.
    pub fn endpoint(&self, address: &str) -> Endpoint {
        let uri = address.parse::<Uri>().unwrap_or_default();
        let host = uri.host().unwrap_or_default();
        let agent = if proxies::is_direct(&uri) { &self.direct } else { &self.proxied };
        Endpoint {
            address: address.to_owned(),
            is_forbidden: self.is_plain_text_local && uri.scheme_str() == Some("http") && !proxies::is_loopback(host),
            agent: agent.clone(),
            last_request_answered: Arc::default(),
            allowance: self.allowance.clone(),
            renewal: self.renewal.clone(),
        }
    }

    /// Builds a request without a body, with this client's token and timeout.
    pub fn request(&self, method: &'static str, path: &str, expected: fn(&Value) -> bool) -> Request {
        Request {
            method,
            path: path.to_owned(),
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
        }
        request
    }

    /// Calls `attempt` for each endpoint, starting with the one that answered last. Tries the next
    /// endpoint when an attempt fails or has not finished after `failover_delay`. Stops at the
    /// first success, or at an error that every endpoint would return.
    ///
    /// If one endpoint rejects a write with such an error, this function still waits for the
    /// attempts at other endpoints, because one of them may carry out the write. The write is
    /// reported as not done only if every attempt was refused.
    fn try_each<T: Send + 'static>(
        &self,
        effect: Effect,
        failover_delay: Duration,
        attempt: impl Fn(&Endpoint) -> Result<T, Failure> + Send + Sync + 'static,
    ) -> Result<T, Failure> {
        let first = self.last_answered.load(Ordering::Relaxed);
        let mut order = (first..self.endpoints.len()).chain(0..first);
        let attempt = Arc::new(attempt);
        let (sender, answers) = mpsc::channel();
        let mut sender = Some(sender);
        let mut failure = None;
        let mut rejection = None;
        let no_thread = || Failure::Refused("the request was not sent: cannot start a thread".into());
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
                // No more attempts will start. Drop the sender, so that the channel closes when the
                // last running attempt ends.
                _ => sender = None,
            }
            let wait = if sender.is_some() { failover_delay } else { Duration::MAX };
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
            // Merge the failures. An unknown outcome outweighs refusals, because that attempt may
            // have been carried out.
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
        self.try_each(Effect::Harmless, READ_FAILOVER_DELAY, move |endpoint| endpoint.ask(&request))
            .map_err(Failure::without_effect)
    }

    /// Like [`Client::read`], but an error response whose code is in `codes` is returned as a body,
    /// not as a failure.
    pub fn read_or_error(&self, request: Request, codes: &'static [&str]) -> Result<Value, Failure> {
        self.try_each(Effect::Harmless, READ_FAILOVER_DELAY, move |endpoint| endpoint.ask_with_cluster(&request, codes))
            .map(|answer| answer.body)
            .map_err(Failure::without_effect)
    }

    /// Sends a long-polling read. The next node is asked only after the current one has failed.
    pub fn poll(&self, request: Request) -> Result<Value, Failure> {
        self.try_each(Effect::Harmless, Duration::MAX, move |endpoint| endpoint.ask(&request))
            .map_err(Failure::without_effect)
    }

    /// Like [`Client::read`], or like [`Client::poll`] if `is_long_poll` is set. Also returns the
    /// cluster's ID.
    pub(crate) fn read_with_cluster(&self, request: Request, is_long_poll: bool) -> Result<Answer, Failure> {
        let failover_delay = if is_long_poll { Duration::MAX } else { READ_FAILOVER_DELAY };
        self.try_each(Effect::Harmless, failover_delay, move |endpoint| endpoint.ask_with_cluster(&request, &[]))
            .map_err(Failure::without_effect)
    }

    /// Streams the response body from the first node that starts to respond.
    pub fn stream(&self, path: &str) -> Result<ResponseStream, Failure> {
        self.open(path, STREAM_PAUSE_MAX, &[], |opened| match opened {
            OpenedStream::Stream { body, cluster } => Ok(ResponseStream { body, cluster_id: cluster }),
            OpenedStream::Error(body) => Err(Failure::Refused(body.to_string())),
        })
    }

    /// Opens a stream at the first node whose response passes `accept`, and returns the result of
    /// `accept`.
    pub(crate) fn open<T: Send + 'static>(
        &self,
        path: &str,
        pause_max: Duration,
        codes: &'static [&str],
        accept: fn(OpenedStream) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let request = self.request("GET", path, |_| false);
        let attempt = move |endpoint: &Endpoint| accept(endpoint.open(&request, pause_max, codes)?);
        self.try_each(Effect::Harmless, WRITE_FAILOVER_DELAY, attempt).map_err(Failure::without_effect)
    }

    /// Makes the next request start at the node after the one that answered last.
    pub(crate) fn switch_to_next_node(&self) {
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

    /// Opens a session and returns its ID. A write in a session can be retried, and is applied at
    /// most once.
    pub fn open_session(&self) -> Result<String, Failure> {
        self.open_session_at_any_node(self.endpoints.len() > 1)
    }

    /// Like [`Client::open_session`], but does not look for a ready node first. Use it after a
    /// request that a quorum has confirmed, which shows that the current node can write. It also
    /// works during an unfinished restore, when no node reports that it is ready.
    #[doc(hidden)]
    pub fn open_session_after_read(&self) -> Result<String, Failure> {
        self.open_session_at_any_node(false)
    }

    /// Opens a session. If `find_ready_node` is set, first looks for a node that reports that it is
    /// ready.
    fn open_session_at_any_node(&self, find_ready_node: bool) -> Result<String, Failure> {
        let explain_failure = |failure: Failure| match failure.without_effect() {
            Failure::Refused(why) => {
                Failure::Refused(format!("nothing was written, since no session could be opened: {why}"))
            }
            other @ (Failure::Declined(_)
            | Failure::Usage(_)
            | Failure::Conflict(_)
            | Failure::Unknown(_)
            | Failure::SessionLost(_)) => other,
        };
        // An attempt at each node would open a separate session, so first find a node that can
        // write.
        if find_ready_node {
            self.read(self.request("GET", "/readyz", answer::is_ready)).map_err(explain_failure)?;
        }
        let request = self.request("POST", "/session", answer::is_session);
        let opened = self
            .try_each(Effect::Harmless, WRITE_FAILOVER_DELAY, move |endpoint| endpoint.ask(&request))
            .map_err(explain_failure)?;
        Ok(opened["session"].as_str().unwrap_or_default().to_owned())
    }

    /// Ends a session. A failure is ignored, because nodes expire unused sessions anyway.
    pub fn end_session(&self, session: &str) {
        let mut request = self.request("DELETE", &format!("/session/{session}"), answer::is_session);
        request.timeout_ms = self.timeout_ms.min(END_SESSION_TIMEOUT_MS);
        let _ = self.try_each(Effect::Harmless, Duration::MAX, move |endpoint| endpoint.ask(&request));
    }

    /// Sends a write as operation number `sequence` of `session`.
    pub fn write_in(&self, session: &str, sequence: u64, mut request: Request) -> Result<Value, Failure> {
        request.headers.retain(|(name, _)| !name.starts_with("paxos-"));
        request.headers.push(("paxos-session", session.to_owned()));
        request.headers.push(("paxos-sequence", sequence.to_string()));
        self.try_each(Effect::Writes, WRITE_FAILOVER_DELAY, move |endpoint| endpoint.ask(&request))
    }

    /// Opens a session, sends one write in it, and ends the session.
    pub fn write(&self, request: Request) -> Result<Value, Failure> {
        let session = self.open_session()?;
        let result = self.write_in(&session, 1, request);
        self.end_session(&session);
        result
    }
}
