//! Binds all sockets of a node, and retries while its addresses are not available yet.

use super::listeners::{Listener, Listeners};
use super::names::{host_looks_like_ip_address, resolve_to_socket_addresses};
use super::own_host::{self, PeerLocation};
use super::sockets::Sockets;
use super::unix::UnixSocket;
use crate::host;
use crate::options::{EndpointTraffic, ListenEndpoint, Options, split_host_port};
use futures_util::future::BoxFuture;
use rustix::io::Errno;
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, UdpSocket};
use tokio::time::{Instant, sleep};

/// The first pause between two attempts to listen. It doubles up to [`LISTEN_RETRY_DELAY_MAX`].
const LISTEN_RETRY_DELAY_MIN: Duration = Duration::from_millis(100);
const LISTEN_RETRY_DELAY_MAX: Duration = Duration::from_secs(2);
/// How long the node waits for its configured address to appear on this host while the network
/// starts. The wait is bounded so that a wrong address is reported.
const MISSING_ADDRESS_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the node waits for a port that is in use. A child process holds the sockets of its
/// parent between `fork` and `exec`, even those of a node that has stopped meanwhile.
const PORT_IN_USE_TIMEOUT: Duration = Duration::from_millis(500);
/// While the node cannot listen, it logs an unchanged reason again only after this time.
const LISTEN_FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(30);
/// How many connections may wait to be accepted.
const LISTEN_BACKLOG: i32 = 1024;
/// If the configured port is 0, how many times the node asks the system for a port until it gets
/// one that is free at all of its addresses.
const FREE_PORT_ATTEMPTS_MAX: usize = 16;

/// The bound sockets of a node. A configured host name gets one socket for each IP address that it
/// resolves to.
#[derive(Debug)]
pub struct NodeSockets {
    /// For the connections of other nodes.
    pub peers: Listeners,
    /// For the datagrams of other nodes, at the same addresses and port.
    pub datagrams: Vec<Arc<UdpSocket>>,
    /// For the connections of clients.
    pub clients: Listeners,
}

impl From<Sockets> for NodeSockets {
    fn from(Sockets { tcp, udp, http }: Sockets) -> Self {
        NodeSockets { peers: tcp.into(), datagrams: vec![Arc::new(udp)], clients: http.into() }
    }
}

/// Why an attempt to listen has failed.
enum ListenError {
    /// Retrying cannot help: the configuration is wrong.
    Fatal(String),
    /// Another socket has the port.
    PortInUse(String),
    /// The host does not have the address.
    AddressMissing(String),
    /// A host name does not resolve.
    Unresolved(String),
}

impl NodeSockets {
    /// Whether the node can be reached only from this host.
    pub fn are_on_loopback(&self) -> bool {
        self.peers.are_on_loopback() && self.clients.are_on_loopback()
    }

    /// Binds the sockets of node `index`. Retries while a host name does not resolve, as can happen
    /// when all machines boot at once. An error message names the configuration option that is at
    /// fault.
    pub fn of_node(config: &Options, index: usize) -> BoxFuture<'_, Result<NodeSockets, String>> {
        let store = config.nodes.get(index).and_then(|node| split_host_port(&node.store));
        if config.nodes.len() > 1 && store.is_some_and(|(_, port)| port == 0) {
            tracing::warn!(
                "{}: port 0 stands for any free port, so other nodes do not know this node's client port, and `kv \
                 status --table` and `node replace` cannot find this node from there. Set a fixed port, or read the \
                 chosen one in this node's first line of output",
                config.field(index, "store")
            );
        }
        NodeSockets::bind_without_port_zero_warning(config, index)
    }

    /// Like [`NodeSockets::of_node`], but without the warning about port 0, for a node that clients
    /// need not find.
    pub fn bind_without_port_zero_warning(
        config: &Options,
        index: usize,
    ) -> BoxFuture<'_, Result<NodeSockets, String>> {
        Box::pin(async move {
            let begun = Instant::now();
            let mut pause = LISTEN_RETRY_DELAY_MIN;
            let mut logged: Option<(String, Instant)> = None;
            loop {
                let why = match try_bind_node_sockets(config, index).await {
                    Ok(sockets) => return Ok(sockets),
                    Err(ListenError::Fatal(why)) => return Err(why),
                    Err(ListenError::PortInUse(why)) if begun.elapsed() > PORT_IN_USE_TIMEOUT => return Err(why),
                    Err(ListenError::PortInUse(_)) => {
                        sleep(LISTEN_RETRY_DELAY_MIN).await;
                        continue;
                    }
                    Err(ListenError::AddressMissing(why)) if begun.elapsed() > MISSING_ADDRESS_TIMEOUT => {
                        return Err(why);
                    }
                    Err(ListenError::AddressMissing(why) | ListenError::Unresolved(why)) => why,
                };
                if logged.as_ref().is_none_or(|(last, at)| *last != why || at.elapsed() > LISTEN_FAILURE_LOG_INTERVAL) {
                    tracing::warn!(%why, "this node cannot listen yet on a configured address; trying again");
                    logged = Some((why, Instant::now()));
                }
                sleep(pause).await;
                pause = (pause * 2).min(LISTEN_RETRY_DELAY_MAX);
            }
        })
    }
}

/// One of the two addresses at which a node listens: that for peers, or that for clients.
struct ListenAddress {
    /// The name of the option that says where to listen, for error messages.
    field: String,
    /// The value of that option, as `host:port`.
    text: String,
    /// Whether this is also the node's advertised address.
    is_advertised: bool,
    addresses: Vec<SocketAddr>,
    /// Whether other sockets may bind the same port (`SO_REUSEPORT`): see
    /// [`ListenEndpoint::is_shared`].
    is_shared: bool,
}

impl ListenAddress {
    async fn resolve_from_config(config: &Options, index: usize, name: &str) -> Result<ListenAddress, ListenError> {
        let node = config.node(index).map_err(|error| ListenError::Fatal(error.to_string()))?;
        let advertised = if name == "rpc" { &node.rpc } else { &node.store };
        let (is_advertised, (field, text)) = match config.listen_option(index, name) {
            Some(listen) => (false, (listen.path, listen.address)),
            None => (true, (config.field(index, name), advertised.clone())),
        };
        ListenAddress::resolve_host_port(field, text, is_advertised).await
    }

    async fn resolve_host_port(field: String, text: String, is_advertised: bool) -> Result<ListenAddress, ListenError> {
        match resolve_to_socket_addresses(text.clone()).await {
            Ok(addresses) => Ok(ListenAddress { field, text, is_advertised, addresses, is_shared: false }),
            Err(error) if host_looks_like_ip_address(&text) => {
                Err(ListenError::Fatal(format!("{field}: cannot listen on {text}: {error}")))
            }
            Err(error) => Err(ListenError::Unresolved(format!(
                "{field}: {text} has no address, because its host name does not resolve: {error}"
            ))),
        }
    }

    /// Whether the node advertises an address that only this host can reach.
    fn advertises_loopback(&self) -> bool {
        self.is_advertised && own_host::are_all_loopback(&self.addresses)
    }

    /// Whether the node advertises an ordinary host name that resolves to a loopback address on
    /// this host. Other hosts may resolve the same name to a real interface.
    fn name_resolves_to_loopback(&self) -> bool {
        self.advertises_loopback() && own_host::has_host_name(&self.text)
    }

    /// Replaces the loopback address with the wildcard addresses of IPv4 and IPv6, and logs a
    /// warning.
    fn listen_on_all_interfaces(&mut self) {
        let ListenAddress { field, text, addresses, .. } = self;
        let Some(loopback) = addresses.first() else { return };
        tracing::warn!(
            "{field}: on this host {text} is the loopback address {loopback}, which no other host can reach (see \
             /etc/hosts). The node listens on all addresses of the host instead; to listen on a single address, set \
             the node's option `listen`"
        );
        let port = loopback.port();
        self.addresses = vec![(Ipv4Addr::UNSPECIFIED, port).into(), (Ipv6Addr::UNSPECIFIED, port).into()];
    }
}

async fn try_bind_ports(ports: &[ListenEndpoint]) -> Result<NodeSockets, ListenError> {
    let mut sockets = NodeSockets { peers: Vec::new().into(), datagrams: Vec::new(), clients: Vec::new().into() };
    let mut bound = Vec::new();
    // A node whose peer URL is a Unix socket has no peers, so nobody would connect to it.
    for port in ports.iter().filter(|port| port.is_unix && port.audience != EndpointTraffic::Peers) {
        let path = &port.address;
        let cannot_listen =
            |error| ListenError::Fatal(format!("cannot listen for clients on the Unix socket {path}: {error}"));
        sockets.clients.add_unix_socket(UnixSocket::bind(path.as_ref()).map_err(cannot_listen)?, port);
    }
    for port in ports.iter().filter(|port| !port.is_unix) {
        let mut listen = ListenAddress::resolve_host_port(port.address.clone(), port.address.clone(), false).await?;
        listen.is_shared = port.is_shared;
        // Skip addresses that are already bound: the configuration may list both `localhost` and
        // `127.0.0.1`.
        listen.addresses.retain(|address| !bound.contains(&(*address, port.audience, port.is_plain)));
        bound.extend(listen.addresses.iter().map(|address| (*address, port.audience, port.is_plain)));
        let is_for_peers = port.audience == EndpointTraffic::Peers;
        if !listen.addresses.is_empty() {
            let (listeners, datagrams) =
                bind_all_resolved_addresses(&listen, if is_for_peers { "peers" } else { "clients" }, is_for_peers)?;
            if is_for_peers { &mut sockets.peers } else { &mut sockets.clients }.add_tcp_listeners(listeners, port);
            sockets.datagrams.extend(datagrams);
        }
    }
    Ok(sockets)
}

async fn try_bind_node_sockets(config: &Options, index: usize) -> Result<NodeSockets, ListenError> {
    let ports = config.serving.ports.clone();
    if !ports.is_empty() {
        return try_bind_ports(&ports).await;
    }
    let mut rpc = ListenAddress::resolve_from_config(config, index, "rpc").await?;
    let mut http = ListenAddress::resolve_from_config(config, index, "store").await?;
    let name_resolves_to_loopback = rpc.name_resolves_to_loopback() || http.name_resolves_to_loopback();
    if name_resolves_to_loopback || rpc.advertises_loopback() {
        match own_host::locate_peers(config, index).await {
            PeerLocation::Elsewhere => {
                if !rpc.name_resolves_to_loopback() && rpc.advertises_loopback() {
                    tracing::warn!(
                        "{}: no other host reaches {}, but a peer on another host must connect to this node. Replace this loopback address with one that the peer can reach",
                        rpc.field,
                        rpc.text
                    );
                }
                [&mut rpc, &mut http]
                    .into_iter()
                    .filter(|listen| listen.name_resolves_to_loopback())
                    .for_each(ListenAddress::listen_on_all_interfaces);
            }
            PeerLocation::Unknown if name_resolves_to_loopback => {
                let listen = if rpc.name_resolves_to_loopback() { rpc } else { http };
                return Err(ListenError::Unresolved(format!(
                    "{}: {} is a loopback address of this host, and no peer's host name resolves yet, so the node cannot tell whether other hosts need to reach it",
                    listen.field, listen.text
                )));
            }
            PeerLocation::Here | PeerLocation::Unknown => {}
        }
    }
    let (peers, datagrams) = bind_all_resolved_addresses(&rpc, "peers", true)?;
    let (clients, _) = bind_all_resolved_addresses(&http, "clients", false)?;
    Ok(NodeSockets { peers, datagrams, clients })
}

/// The sockets that are bound for one [`ListenAddress`].
type BoundSockets = (Listeners, Vec<Arc<UdpSocket>>);

/// Listens at each address of `listen` that this host has. If the port is 0, it picks one port that
/// is free at all of these addresses.
fn bind_all_resolved_addresses(
    listen: &ListenAddress,
    whom: &str,
    datagrams: bool,
) -> Result<BoundSockets, ListenError> {
    let mut listening = try_listen_on_addresses(listen, whom, datagrams);
    if listen.addresses.iter().all(|address| address.port() == 0) {
        // Retry with another port if binding failed. The system picks a port that is free at the
        // first address, but that port may be in use at the other addresses.
        for _ in 1..FREE_PORT_ATTEMPTS_MAX {
            if listening.is_ok() {
                break;
            }
            listening = try_listen_on_addresses(listen, whom, datagrams);
        }
    }
    listening
}

fn try_listen_on_addresses(listen: &ListenAddress, whom: &str, datagrams: bool) -> Result<BoundSockets, ListenError> {
    let mut addresses = listen.addresses.clone();
    // A configured `[::]` means all addresses of both IPv6 and IPv4, so bind `0.0.0.0` too.
    if let [SocketAddr::V6(only)] = *addresses
        && only.ip().is_unspecified()
    {
        addresses.push((Ipv4Addr::UNSPECIFIED, only.port()).into());
    }
    let why = |at, error| format!("{}: cannot listen for {whom} on {at}: {error}", listen.field);
    let mut listeners = Vec::new();
    let mut sockets = Vec::new();
    let mut missing = Vec::new();
    let mut port = addresses.first().map_or(0, SocketAddr::port);
    for mut at in addresses {
        at.set_port(port);
        match bind_tcp_and_optional_udp(at, datagrams, listen.is_shared) {
            Ok((listener, datagrams)) => {
                port = listener.local_addr().map_err(|error| ListenError::Fatal(why(at, error)))?.port();
                listeners.push(listener);
                sockets.extend(datagrams.map(Arc::new));
            }
            Err(error) if is_address_unavailable(&error) => missing.push(why(at, error)),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                return Err(ListenError::PortInUse(why(at, error)));
            }
            Err(error) => return Err(ListenError::Fatal(why(at, error))),
        }
    }
    if listeners.is_empty() {
        return Err(ListenError::AddressMissing(missing.join("; ")));
    }
    missing.iter().for_each(|why| tracing::info!("{why}; the node listens on the other addresses of that host name"));
    Ok((Listeners::new(listeners), sockets))
}

/// Whether `error` means that the host does not have the address, or does not support IPv6.
fn is_address_unavailable(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrNotAvailable || error.raw_os_error() == Some(Errno::AFNOSUPPORT.raw_os_error())
}

/// Binds a TCP listener at `at`. If `datagrams` is set, also binds a UDP socket at the same address
/// and port.
fn bind_tcp_and_optional_udp(
    at: SocketAddr,
    datagrams: bool,
    is_shared: bool,
) -> io::Result<(Listener, Option<UdpSocket>)> {
    if let Some(host) = host::simulated() {
        return Ok((Listener::Simulated(host.listen(at.port())?), None));
    }
    let socket = |at: SocketAddr, kind| {
        let socket = Socket::new(Domain::for_address(at), kind, None)?;
        if at.is_ipv6() {
            // Restrict the socket to IPv6. Otherwise binding `[::]` would also occupy the port on
            // `0.0.0.0`.
            socket.set_only_v6(true)?;
        }
        // A restarted node must get its port even while old connections linger in TIME_WAIT.
        socket.set_reuse_address(kind == Type::STREAM)?;
        if is_shared {
            socket.set_reuse_port(true)?;
        }
        socket.set_nonblocking(true)?;
        socket.bind(&at.into())?;
        Ok::<_, io::Error>(socket)
    };
    let listener = socket(at, Type::STREAM)?;
    listener.listen(LISTEN_BACKLOG)?;
    let listener = Listener::Real(TcpListener::from_std(listener.into())?);
    if !datagrams {
        return Ok((listener, None));
    }
    let for_udp = |error: io::Error| io::Error::new(error.kind(), format!("{error}, for UDP"));
    let datagrams = socket(listener.local_addr()?, Type::DGRAM).map_err(for_udp)?;
    Ok((listener, Some(UdpSocket::from_std(datagrams.into())?)))
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "these tests use real sockets")]
mod tests {
    use super::*;
    use tokio::net::TcpStream;

    fn config(node: &str) -> Options {
        Options::parse(&format!(r#"[{{"data": "d", {node}}}]"#)).unwrap()
    }

    #[tokio::test]
    async fn a_node_listens_at_each_address_of_its_names() {
        let advertised = r#""rpc": "localhost:1", "http": "localhost:2""#;
        let config = config(&format!(r#"{advertised}, "listen": {{"rpc": "localhost:0", "http": "localhost:0"}}"#));
        let sockets = NodeSockets::of_node(&config, 0).await.unwrap();
        let port = sockets.clients.local_addr().unwrap().port();
        let addresses = resolve_to_socket_addresses(format!("localhost:{port}")).await.unwrap();
        let mut reached = 0;
        for address in addresses {
            match TcpStream::connect(address).await {
                Ok(stream) => {
                    let (_, from) = sockets.clients.accept().await.unwrap();
                    assert_eq!(from, stream.local_addr().unwrap());
                    reached += 1;
                }
                // The name may have addresses that this host lacks.
                Err(error) => assert_eq!(error.kind(), io::ErrorKind::AddrNotAvailable, "{address}"),
            }
        }
        assert!(reached > 0);
        let port = sockets.peers.local_addr().unwrap().port();
        assert!(sockets.datagrams.iter().all(|socket| socket.local_addr().unwrap().port() == port));
    }

    #[tokio::test]
    async fn an_error_names_the_option_as_the_file_spells_it() {
        let bind = async |node: &str| NodeSockets::of_node(&config(node), 0).await.unwrap_err();
        let why = bind(r#""rpc": "127.0.0.1:0", "http": "256.0.0.1:1""#).await;
        assert!(why.starts_with("nodes[0].http: cannot listen on 256.0.0.1:1"), "{why}");
        let held = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let taken = held.local_addr().unwrap().port();
        let why = bind(&format!(r#""rpc": "127.0.0.1:0", "store": "127.0.0.1:{taken}""#)).await;
        assert!(why.starts_with("nodes[0].store: cannot listen for clients") && why.contains("in use"), "{why}");
        let why = bind(&format!(r#""rpc": "h:{taken}", "http": "i:{taken}", "listen": "127.0.0.1""#)).await;
        assert!(why.starts_with("nodes[0].listen.rpc: cannot listen for peers"), "{why}");
    }
}
