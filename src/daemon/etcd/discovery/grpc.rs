//! A small gRPC client for the four calls that discovery makes. It does not use etcd's JSON
//! gateway, because the gateway may be disabled, and because etcd's gateway refuses most client
//! certificates.

#![allow(clippy::disallowed_methods, reason = "discovery is not simulated")]

use super::messages::{
    AuthenticateRequest, AuthenticateResponse, PutRequest, RangeRequest, RangeResponse, WatchCreateRequest,
    WatchRequest,
};
use super::tls::DiscoveryTlsConnector;
use crate::daemon::etcd::flags::Flags;
use crate::join_command::is_loopback;
use crate::typed::parse_go_duration;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use hyper::http::{HeaderMap, Request};
use paxos_runtime::host;
use paxos_runtime::options::check_address;
use percent_encoding::percent_decode;
use prost::Message;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The size of a gRPC message's prefix: one byte for the compression flag, and four for the length.
const MESSAGE_PREFIX_BYTES: usize = 5;
const MESSAGE_BYTES_MAX: usize = 4 << 20;
/// The gRPC status codes after which a retry is pointless: INVALID_ARGUMENT, which etcd returns for
/// a wrong password, PERMISSION_DENIED and UNIMPLEMENTED.
const PERMANENT_STATUS_CODES: [&str; 3] = ["3", "7", "12"];
/// How long a watch may be silent before discovery reads the keys again. That read detects a dead
/// connection.
const WATCH_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) enum DiscoveryError {
    /// Another attempt, or another endpoint, may succeed.
    Transient(String),
    Permanent(String),
}

fn transient_error(error: impl ToString) -> DiscoveryError {
    DiscoveryError::Transient(error.to_string())
}

/// How to reach the discovery cluster.
pub(super) struct DiscoverySettings {
    pub(super) endpoints: Vec<Endpoint>,
    login: Option<AuthenticateRequest>,
    dial_timeout: Duration,
    request_timeout: Duration,
}

pub(super) struct Endpoint {
    /// `host:port`.
    pub(super) address: String,
    tls: Option<DiscoveryTlsConnector>,
}

impl DiscoverySettings {
    pub(super) fn from_flags(flags: &Flags) -> Result<DiscoverySettings, String> {
        let time = |name| {
            let time = parse_go_duration(flags.value_or_default(name))
                .ok_or_else(|| flags.invalid_value_message(name, "a time such as 5s"))?;
            // etcd treats a timeout of 0 as no time limit.
            Ok::<_, String>(if time.is_zero() { Duration::MAX } else { time })
        };
        let endpoints =
            flags.comma_separated_values("discovery-endpoints").into_iter().map(|text| Endpoint::parse(&text, flags));
        let endpoints = endpoints.collect::<Result<Vec<_>, _>>()?;
        if endpoints.is_empty() {
            return Err(flags.invalid_value_message("discovery-endpoints", "a list of URLs"));
        }
        Ok(DiscoverySettings {
            endpoints,
            login: login_request_from_flags(flags)?,
            dial_timeout: time("discovery-dial-timeout")?,
            request_timeout: time("discovery-request-timeout")?,
        })
    }
}

fn login_request_from_flags(flags: &Flags) -> Result<Option<AuthenticateRequest>, String> {
    let Some(user) = flags.explicit_value("discovery-user") else { return Ok(None) };
    let separate = flags.explicit_value("discovery-password").map(|password| (user, password));
    let (name, password) = separate.or(user.split_once(':')).ok_or("--discovery-user needs --discovery-password")?;
    Ok(Some(AuthenticateRequest { name: name.into(), password: password.into() }))
}

impl Endpoint {
    fn parse(text: &str, flags: &Flags) -> Result<Endpoint, String> {
        let invalid_value = || {
            flags.invalid_value_message(
                "discovery-endpoints",
                "a list of host:port, or of URLs with http:// or https://",
            )
        };
        let (uses_tls, address) = match text.trim_end_matches('/').split_once("://") {
            Some(("http", address)) => (false, address),
            Some(("https", address)) => (true, address),
            Some(_) => return Err(invalid_value()),
            None => {
                let has_password = flags.explicit_value("discovery-user").is_some();
                let allows_plain_text = flags.explicit_value("discovery-insecure-transport").is_some();
                let protects_password = has_password && !allows_plain_text && !is_loopback(text);
                (protects_password || DiscoveryTlsConnector::has_any_tls_flag(flags), text)
            }
        };
        check_address(address).map_err(|_| invalid_value())?;
        if !uses_tls && DiscoveryTlsConnector::has_any_tls_flag(flags) {
            tracing::warn!("the TLS flags of discovery have no effect on {text}, since that URL begins with http://");
        }
        let tls = uses_tls.then(|| DiscoveryTlsConnector::new(flags, address)).transpose()?;
        Ok(Endpoint { address: address.into(), tls })
    }
}

/// A connection to one endpoint of the discovery cluster. It is authenticated if `--discovery-user`
/// is given.
pub(super) struct Connection<'a> {
    endpoint: &'a Endpoint,
    request_timeout: Duration,
    requests: SendRequest<Bytes>,
    token: Option<String>,
    /// The task that reads and writes the socket. Dropping the connection aborts it.
    _driver: JoinSet<()>,
}

impl<'a> Connection<'a> {
    pub(super) async fn open(
        endpoint: &'a Endpoint,
        settings: &DiscoverySettings,
    ) -> Result<Connection<'a>, DiscoveryError> {
        trait AsyncByteStream: AsyncRead + AsyncWrite + Send + Unpin {}
        impl<T: AsyncRead + AsyncWrite + Send + Unpin> AsyncByteStream for T {}
        let dial = async {
            let stream = TcpStream::connect(&endpoint.address).await.map_err(transient_error)?;
            let socket: Box<dyn AsyncByteStream> = match &endpoint.tls {
                Some(tls) => Box::new(tls.connect(stream).await.map_err(DiscoveryError::Transient)?),
                None => Box::new(stream),
            };
            h2::client::handshake(socket).await.map_err(transient_error)
        };
        let dialed = timeout(settings.dial_timeout, dial).await;
        let (requests, io) = dialed.map_err(|_| {
            transient_error("cannot connect to the discovery endpoint within --discovery-dial-timeout")
        })??;
        let mut driver = JoinSet::new();
        // Ignore the result: if the connection fails, the pending call reports the error.
        host::spawn_in(&mut driver, async { _ = io.await });
        let request_timeout = settings.request_timeout;
        let mut connection = Connection { endpoint, request_timeout, requests, token: None, _driver: driver };
        if let Some(login) = &settings.login {
            connection.token = match connection.call_unary::<AuthenticateResponse>("Auth/Authenticate", login).await {
                Ok(response) => Some(response.token),
                Err(DiscoveryError::Transient(why)) if why.ends_with("authentication is not enabled") => None,
                Err(failure) => return Err(failure),
            };
        }
        Ok(connection)
    }

    pub(super) async fn get(&mut self, key: &str) -> Result<RangeResponse, DiscoveryError> {
        self.call_unary("KV/Range", &RangeRequest { key: key.into(), ..RangeRequest::default() }).await
    }

    pub(super) async fn get_prefix(&mut self, prefix: &str) -> Result<RangeResponse, DiscoveryError> {
        self.call_unary("KV/Range", &RangeRequest::for_prefix(prefix)).await
    }

    pub(super) async fn put(&mut self, key: &str, value: &str) -> Result<(), DiscoveryError> {
        self.call_unary("KV/Put", &PutRequest { key: key.into(), value: value.into() }).await
    }

    /// Waits until a key below `prefix` has changed after `revision`, but at most
    /// [`WATCH_TIMEOUT`].
    pub(super) async fn wait_for_change_under_prefix(
        &mut self,
        prefix: &str,
        revision: i64,
    ) -> Result<(), DiscoveryError> {
        let range = RangeRequest::for_prefix(prefix);
        let create = WatchCreateRequest {
            key: range.key,
            range_end: range.range_end,
            start_revision: revision.saturating_add(1),
        };
        let watch = async {
            let mut call =
                self.begin_call("Watch/Watch", &WatchRequest { create_request: Some(create) }, false).await?;
            // The first response only confirms the watch.
            call.receive::<()>().await?;
            call.receive::<()>().await
        };
        timeout(WATCH_TIMEOUT, watch).await.unwrap_or(Ok(()))
    }

    async fn call_unary<R: Message + Default>(
        &mut self,
        method: &str,
        request: &impl Message,
    ) -> Result<R, DiscoveryError> {
        let time_limit = self.request_timeout;
        let response =
            timeout(time_limit, async { self.begin_call(method, request, true).await?.receive().await }).await;
        response
            .map_err(|_| transient_error("the discovery endpoint sent no answer within --discovery-request-timeout"))?
    }

    /// Sends the first `message` of a call, and waits for the headers of the response.
    async fn begin_call(
        &mut self,
        method: &str,
        message: &impl Message,
        is_last: bool,
    ) -> Result<PendingGrpcCall, DiscoveryError> {
        let scheme = if self.endpoint.tls.is_some() { "https" } else { "http" };
        let mut request = Request::post(format!("{scheme}://{}/etcdserverpb.{method}", self.endpoint.address))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        if let Some(token) = &self.token {
            request = request.header("token", token);
        }
        let mut body = BytesMut::new();
        body.put_u8(0);
        body.put_u32(message.encoded_len() as u32);
        body.extend(message.encode_to_vec());

        let mut requests = self.requests.clone().ready().await.map_err(transient_error)?;
        let (response, mut sender) =
            requests.send_request(request.body(()).map_err(transient_error)?, false).map_err(transient_error)?;
        sender.send_data(body.freeze(), is_last).map_err(transient_error)?;
        let (head, receiver) = response.await.map_err(transient_error)?.into_parts();
        if !head.status.is_success() {
            return Err(transient_error(format!(
                "the discovery endpoint answers with the HTTP status {}",
                head.status
            )));
        }
        check_grpc_status(&head.headers)?;
        Ok(PendingGrpcCall { receiver, received: BytesMut::new(), _sender: sender })
    }
}

/// A gRPC call whose response is being received.
struct PendingGrpcCall {
    receiver: RecvStream,
    /// The received bytes that have not been decoded into a message yet.
    received: BytesMut,
    /// Held only so that the request stream of a streaming call stays open.
    _sender: SendStream<Bytes>,
}

impl PendingGrpcCall {
    async fn receive<R: Message + Default>(&mut self) -> Result<R, DiscoveryError> {
        loop {
            if let Some(mut length) = self.received.get(1..MESSAGE_PREFIX_BYTES) {
                let length = length.get_u32() as usize;
                if length > MESSAGE_BYTES_MAX {
                    return Err(DiscoveryError::Permanent(format!(
                        "a response of the discovery endpoint exceeds the limit of {MESSAGE_BYTES_MAX} bytes"
                    )));
                }
                if self.received.len() >= MESSAGE_PREFIX_BYTES + length {
                    self.received.advance(MESSAGE_PREFIX_BYTES);
                    return R::decode(self.received.split_to(length).freeze()).map_err(transient_error);
                }
            }
            let Some(chunk) = self.receiver.data().await.transpose().map_err(transient_error)? else {
                check_grpc_status(&self.receiver.trailers().await.map_err(transient_error)?.unwrap_or_default())?;
                return Err(transient_error("the discovery endpoint ended the gRPC call without sending a response"));
            };
            self.receiver.flow_control().release_capacity(chunk.len()).map_err(transient_error)?;
            self.received.extend(chunk);
        }
    }
}

/// Fails if these headers or trailers end a call with an error.
fn check_grpc_status(headers: &HeaderMap) -> Result<(), DiscoveryError> {
    let Some(code) = headers.get("grpc-status").filter(|code| *code != "0") else { return Ok(()) };
    let message = headers.get("grpc-message").map_or(&[][..], |message| message.as_bytes());
    let why = format!("the discovery cluster answers: {}", percent_decode(message).decode_utf8_lossy().escape_debug());
    let is_permanent = PERMANENT_STATUS_CODES.iter().any(|permanent| code == permanent);
    Err(if is_permanent { DiscoveryError::Permanent(why) } else { DiscoveryError::Transient(why) })
}
