//! HTTPS clients for requests to other nodes.
//!
//! The built-in TLS support of `ureq` ignores revocation lists. It would therefore send the secret
//! token, with which nodes authenticate to each other, to a node whose certificate is revoked. A
//! node that has a revocation list uses the connector in this module instead.

#![allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "a blocking socket with a time limit")]

use super::Credentials;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, StreamOwned};
use ureq::config::ConfigBuilder;
use ureq::typestate::AgentScope;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, Transport};
use ureq::{Agent, Error, Timeout};

const BUFFER_BYTES: usize = 128 << 10;

/// Returns an HTTPS client for one request to the node at `address`.
pub(super) fn new_https_client(
    credentials: &Credentials,
    uses_own_connector: bool,
    address: &str,
    config: ConfigBuilder<AgentScope>,
) -> Agent {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    if uses_own_connector
        && let Ok(name) = ServerName::try_from(host.to_owned())
        && let Some(tls) = credentials.config_for_dialing(std::slice::from_ref(&name))
    {
        return Agent::with_parts(
            config.build(),
            PeerConnector { tls: Arc::new(tls), name },
            DefaultResolver::default(),
        );
    }
    Agent::new_with_config(config.tls_config(credentials.https_config.clone()).build())
}

/// Opens TLS connections to a peer, and verifies its certificate against the revocation lists too.
#[derive(Debug)]
struct PeerConnector {
    tls: Arc<ClientConfig>,
    name: ServerName<'static>,
}

impl Connector for PeerConnector {
    type Out = PeerConnection;

    fn connect(&self, details: &ConnectionDetails, _: Option<()>) -> Result<Option<PeerConnection>, Error> {
        let started = Instant::now();
        let time_limit = *details.timeout.after;
        let timeout_per_address = time_limit / details.addrs.len().max(1) as u32;
        let mut stream = Err(Error::HostNotFound);
        for address in details.addrs.iter() {
            stream =
                stream.or_else(|_| TcpStream::connect_timeout(address, timeout_per_address).map_err(to_ureq_error));
        }
        let socket = SocketWithDeadline { stream: stream?, started, time_limit };
        socket.stream.set_nodelay(true)?;
        let stream = StreamOwned::new(ClientConnection::new(self.tls.clone(), self.name.clone())?, socket);
        Ok(Some(PeerConnection { stream, buffers: LazyBuffers::new(BUFFER_BYTES, BUFFER_BYTES) }))
    }
}

fn to_ureq_error(error: io::Error) -> Error {
    match error.kind() {
        ErrorKind::TimedOut | ErrorKind::WouldBlock => Error::Timeout(Timeout::Global),
        _ => error.into(),
    }
}

/// A socket whose reads and writes share one deadline, so that a peer cannot prolong a request by
/// sending one byte at a time.
#[derive(Debug)]
struct SocketWithDeadline {
    stream: TcpStream,
    started: Instant,
    time_limit: Duration,
}

impl SocketWithDeadline {
    fn time_left(&self) -> io::Result<Duration> {
        let left = self.time_limit.saturating_sub(self.started.elapsed());
        if left.is_zero() { Err(ErrorKind::TimedOut.into()) } else { Ok(left) }
    }
}

impl Read for SocketWithDeadline {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream.set_read_timeout(Some(self.time_left()?))?;
        self.stream.read(buffer)
    }
}

impl Write for SocketWithDeadline {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.set_write_timeout(Some(self.time_left()?))?;
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

/// A TLS connection to a peer. The first write performs the handshake, and sends no data unless the
/// peer's certificate is accepted.
#[derive(Debug)]
struct PeerConnection {
    stream: StreamOwned<ClientConnection, SocketWithDeadline>,
    buffers: LazyBuffers,
}

impl Transport for PeerConnection {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, count: usize, _: NextTimeout) -> Result<(), Error> {
        self.stream.write_all(&self.buffers.output()[..count]).and_then(|()| self.stream.flush()).map_err(to_ureq_error)
    }

    fn await_input(&mut self, _: NextTimeout) -> Result<bool, Error> {
        let count = self.stream.read(self.buffers.input_append_buf()).map_err(to_ureq_error)?;
        self.buffers.input_appended(count);
        Ok(count > 0)
    }

    /// Returns `false` so that `ureq` never reuses the connection, because the socket's deadline
    /// covers only one request.
    fn is_open(&mut self) -> bool {
        false
    }

    fn is_tls(&self) -> bool {
        true
    }
}
