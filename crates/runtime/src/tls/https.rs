//! HTTP clients for questions to other nodes. The TLS of `ureq` knows no revocation lists, and
//! would send the nodes' token to a revoked node. So a node that has such a list connects itself.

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

/// A client for one request over HTTPS to the node at `address`.
pub(super) fn agent(
    material: &Credentials,
    connects_itself: bool,
    address: &str,
    config: ConfigBuilder<AgentScope>,
) -> Agent {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    if connects_itself
        && let Ok(name) = ServerName::try_from(host.to_owned())
        && let Some(tls) = material.to_peer(std::slice::from_ref(&name))
    {
        return Agent::with_parts(config.build(), ToPeer { tls: Arc::new(tls), name }, DefaultResolver::default());
    }
    Agent::new_with_config(config.tls_config(material.questions.clone()).build())
}

#[derive(Debug)]
struct ToPeer {
    tls: Arc<ClientConfig>,
    name: ServerName<'static>,
}

impl Connector for ToPeer {
    type Out = Connection;

    fn connect(&self, details: &ConnectionDetails, _: Option<()>) -> Result<Option<Connection>, Error> {
        let began = Instant::now();
        let time = *details.timeout.after;
        let share = time / details.addrs.len().max(1) as u32;
        let mut stream = Err(Error::HostNotFound);
        for address in details.addrs.iter() {
            stream = stream.or_else(|_| TcpStream::connect_timeout(address, share).map_err(of_io));
        }
        let socket = TimedSocket { stream: stream?, began, time };
        socket.stream.set_nodelay(true)?;
        let stream = StreamOwned::new(ClientConnection::new(self.tls.clone(), self.name.clone())?, socket);
        Ok(Some(Connection { stream, buffers: LazyBuffers::new(BUFFER_BYTES, BUFFER_BYTES) }))
    }
}

fn of_io(error: io::Error) -> Error {
    match error.kind() {
        ErrorKind::TimedOut | ErrorKind::WouldBlock => Error::Timeout(Timeout::Global),
        _ => error.into(),
    }
}

/// All its calls share one time limit, so that a peer that sends byte by byte cannot prolong it.
#[derive(Debug)]
struct TimedSocket {
    stream: TcpStream,
    began: Instant,
    time: Duration,
}

impl TimedSocket {
    fn left(&self) -> io::Result<Duration> {
        let left = self.time.saturating_sub(self.began.elapsed());
        if left.is_zero() { Err(ErrorKind::TimedOut.into()) } else { Ok(left) }
    }
}

impl Read for TimedSocket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream.set_read_timeout(Some(self.left()?))?;
        self.stream.read(buffer)
    }
}

impl Write for TimedSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.set_write_timeout(Some(self.left()?))?;
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

/// The first write makes the handshake, and sends no data unless the certificate is good.
#[derive(Debug)]
struct Connection {
    stream: StreamOwned<ClientConnection, TimedSocket>,
    buffers: LazyBuffers,
}

impl Transport for Connection {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, count: usize, _: NextTimeout) -> Result<(), Error> {
        self.stream.write_all(&self.buffers.output()[..count]).and_then(|()| self.stream.flush()).map_err(of_io)
    }

    fn await_input(&mut self, _: NextTimeout) -> Result<bool, Error> {
        let count = self.stream.read(self.buffers.input_append_buf()).map_err(of_io)?;
        self.buffers.input_appended(count);
        Ok(count > 0)
    }

    /// Its time limit is that of one request, so it is never used again.
    fn is_open(&mut self) -> bool {
        false
    }

    fn is_tls(&self) -> bool {
        true
    }
}
