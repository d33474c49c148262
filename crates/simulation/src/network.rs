//! The links between simulated machines, and their listening sockets.

use crate::Machine;
use crate::congestion::PACKET_BYTES;
use crate::connection::{Connection, Socket};
use crate::datagram::Datagram;
use parking_lot::Mutex;
use paxos_runtime::host::{SimulatedListener, SimulatedStream};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

/// The ports that the network gives to sockets that ask for none.
const EPHEMERAL_PORTS: Range<u16> = 32768..u16::MAX;
const PACKET_HEADER_BYTES: u64 = 52;
/// The pauses before Linux repeats an unanswered attempt to connect, and before it gives up.
const CONNECT_RETRY_SECONDS: [u64; 7] = [1, 2, 4, 8, 16, 32, 64];

/// The properties of one direction of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// The shortest time that a packet takes.
    pub latency: Duration,
    /// A packet takes a random part of this time in addition.
    pub jitter: Duration,
    /// The bandwidth, which all connections on the link share.
    pub bytes_per_second: u64,
    /// How many of a thousand packets are lost, and must be sent again.
    pub lost_per_mille: u64,
    /// How many of a thousand datagrams arrive with a wrong bit, and much later once more intact.
    pub garbled_datagrams_per_mille: u64,
}

impl Default for Link {
    /// A link within a data centre.
    fn default() -> Link {
        Link {
            latency: Duration::from_millis(1),
            jitter: Duration::ZERO,
            bytes_per_second: 125_000_000,
            lost_per_mille: 0,
            garbled_datagrams_per_mille: 0,
        }
    }
}

/// One direction between two machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Route {
    pub(crate) from: IpAddr,
    pub(crate) to: IpAddr,
}

impl Route {
    pub(crate) fn reversed(self) -> Route {
        Route { from: self.to, to: self.from }
    }
}

/// A simulated network. Clones refer to the same network.
#[derive(Clone)]
pub struct Network(pub(crate) Arc<Mutex<NetworkState>>);

pub(crate) struct NetworkState {
    pub(crate) random: SmallRng,
    default_link: Link,
    /// The links that differ from `default_link`.
    links: BTreeMap<Route, Link>,
    cut: BTreeSet<Route>,
    powered_off: BTreeSet<IpAddr>,
    /// When each link will have sent all that it was given.
    busy_until: BTreeMap<Route, Instant>,
    sent_bytes: BTreeMap<Route, u64>,
    listeners: BTreeMap<SocketAddr, Backlog>,
    pub(crate) udp_sockets: BTreeMap<SocketAddr, mpsc::Sender<Datagram>>,
    connections: Vec<Weak<Connection>>,
    ports_given: usize,
    started_at: Instant,
    digest: DefaultHasher,
}

/// The connections that a listening socket has not accepted yet.
struct Backlog {
    /// Distinguishes this socket from a later one at the same address.
    owner: Weak<()>,
    waiting: VecDeque<Socket>,
    acceptor: Option<Waker>,
}

impl NetworkState {
    pub(crate) fn link(&self, route: Route) -> Link {
        self.links.get(&route).copied().unwrap_or(self.default_link)
    }

    pub(crate) fn round_trip(&self, route: Route) -> Duration {
        self.link(route).latency + self.link(route.reversed()).latency
    }

    /// Whether packets on `route` arrive.
    pub(crate) fn is_open(&self, route: Route) -> bool {
        !self.cut.contains(&route) && !self.powered_off.contains(&route.to)
    }

    /// Draws whether an event with a probability of `per_mille` in 1000 happens.
    pub(crate) fn happens(&mut self, per_mille: u64) -> bool {
        self.random.random_range(0..1000) < per_mille
    }

    /// Returns how long a packet that is sent now waits behind others.
    pub(crate) fn queue_time(&self, route: Route, now: Instant) -> Duration {
        self.busy_until.get(&route).map_or(Duration::ZERO, |until| until.saturating_duration_since(now))
    }

    /// Occupies `route` with a payload of `bytes`, and returns when that arrives.
    pub(crate) fn put_on_link(&mut self, route: Route, bytes: u64, now: Instant) -> Instant {
        let link = self.link(route);
        let wire_bytes = bytes + bytes.div_ceil(PACKET_BYTES).max(1) * PACKET_HEADER_BYTES;
        let sending_time = Duration::from_nanos(wire_bytes * 1_000_000_000 / link.bytes_per_second);
        let sent_at = now + self.queue_time(route, now) + sending_time;
        self.busy_until.insert(route, sent_at);
        sent_at + link.latency + link.jitter.mul_f64(self.random.random())
    }

    pub(crate) fn record_write(&mut self, route: Route, bytes: &[u8]) {
        tracing::trace!("to {}: {}", route.to, bytes.escape_ascii());
        (self.started_at.elapsed(), route, bytes).hash(&mut self.digest);
        *self.sent_bytes.entry(route).or_default() += bytes.len() as u64;
    }

    fn ephemeral_address(&mut self, host: IpAddr) -> SocketAddr {
        self.ports_given += 1;
        SocketAddr::new(host, EPHEMERAL_PORTS.start + (self.ports_given % EPHEMERAL_PORTS.len()) as u16)
    }
}

impl Network {
    /// Creates a network without machines. `seed` determines its delays and losses.
    pub fn new(seed: u64) -> Network {
        Network(Arc::new(Mutex::new(NetworkState {
            random: SmallRng::seed_from_u64(seed),
            default_link: Link::default(),
            links: BTreeMap::new(),
            cut: BTreeSet::new(),
            powered_off: BTreeSet::new(),
            busy_until: BTreeMap::new(),
            sent_bytes: BTreeMap::new(),
            listeners: BTreeMap::new(),
            udp_sockets: BTreeMap::new(),
            connections: Vec::new(),
            ports_given: 0,
            started_at: Instant::now(),
            digest: DefaultHasher::new(),
        })))
    }

    /// Adds a machine whose disk is the real `directory`.
    pub fn add_machine(&self, address: IpAddr, directory: PathBuf) -> Arc<Machine> {
        Machine::new(self.clone(), address, directory)
    }

    /// Sets the properties of all links for which [`Network::set_link`] has set none.
    pub fn set_default_link(&self, link: Link) {
        self.0.lock().default_link = link;
    }

    /// Sets the properties of one direction of a link. `None` restores the default.
    pub fn set_link(&self, from: IpAddr, to: IpAddr, link: Option<Link>) {
        let links = &mut self.0.lock().links;
        match link {
            Some(link) => links.insert(Route { from, to }, link),
            None => links.remove(&Route { from, to }),
        };
    }

    /// Cuts or restores one direction of a link. TCP's acknowledgements still pass a cut, so that
    /// connections keep carrying data in the other direction.
    pub fn set_cut(&self, from: IpAddr, to: IpAddr, is_cut: bool) {
        let cut = &mut self.0.lock().cut;
        if is_cut {
            cut.insert(Route { from, to });
        } else {
            cut.remove(&Route { from, to });
        }
    }

    /// Restores all links that were cut.
    pub fn heal(&self) {
        self.0.lock().cut.clear();
    }

    /// Breaks all connections between two machines, as a firewall does that has lost its state.
    /// Both ends get an error, and the bytes on their way are lost.
    pub fn reset_connections(&self, first: IpAddr, second: IpAddr) {
        let connections = Vec::from_iter(self.0.lock().connections.iter().filter_map(Weak::upgrade));
        let route = Route { from: first, to: second };
        connections.iter().filter(|connection| connection.uses(route)).for_each(|connection| connection.reset());
    }

    /// Returns how many bytes `from` has written to its connections with `to`.
    pub fn sent_bytes(&self, from: IpAddr, to: IpAddr) -> u64 {
        self.0.lock().sent_bytes.get(&Route { from, to }).copied().unwrap_or(0)
    }

    /// Returns a digest of all bytes that were written to connections, and of their times.
    pub fn digest(&self) -> u64 {
        self.0.lock().digest.finish()
    }

    pub(crate) fn default_link(&self) -> Link {
        self.0.lock().default_link
    }

    pub(crate) fn random(&self) -> u64 {
        self.0.lock().random.random()
    }

    /// Returns the time since the network was created.
    pub(crate) fn elapsed(&self) -> Duration {
        self.0.lock().started_at.elapsed()
    }

    pub(crate) fn random_duration(&self, range: &Range<Duration>) -> Duration {
        if range.is_empty() { range.start } else { self.0.lock().random.random_range(range.clone()) }
    }

    pub(crate) fn power_on(&self, host: IpAddr) {
        self.0.lock().powered_off.remove(&host);
    }

    /// Closes all sockets of `host`. If it loses power, it sends nothing more, so its peers do not
    /// learn of that.
    pub(crate) fn close_sockets_of(&self, host: IpAddr, loses_power: bool) {
        let mut state = self.0.lock();
        state.powered_off.extend(loses_power.then_some(host));
        state.udp_sockets.retain(|address, _| address.ip() != host);
        let backlogs = Vec::from_iter(state.listeners.extract_if(.., |address, _| address.ip() == host));
        let connections = Vec::from_iter(state.connections.iter().filter_map(Weak::upgrade));
        // A connection locks itself before the network, so it must not be called with this lock.
        drop(state);
        connections.iter().for_each(|connection| connection.close_ends_at(host, loses_power));
        drop(backlogs);
    }

    pub(crate) fn listen(&self, host: IpAddr, port: u16) -> io::Result<Box<dyn SimulatedListener>> {
        let mut state = self.0.lock();
        let address = if port == 0 { state.ephemeral_address(host) } else { SocketAddr::new(host, port) };
        if state.listeners.contains_key(&address) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let identity = Arc::new(());
        let backlog = Backlog { owner: Arc::downgrade(&identity), waiting: VecDeque::new(), acceptor: None };
        state.listeners.insert(address, backlog);
        Ok(Box::new(Listener { network: self.clone(), address, identity }))
    }

    pub(crate) async fn connect(self, host: IpAddr, peer: SocketAddr) -> io::Result<Arc<dyn SimulatedStream>> {
        let route = Route { from: host, to: peer.ip() };
        for pause in CONNECT_RETRY_SECONDS {
            let round_trip = self.0.lock().round_trip(route);
            sleep(round_trip).await;
            if self.is_open_both_ways(route) {
                return self.open_connection(host, peer);
            }
            sleep(Duration::from_secs(pause).saturating_sub(round_trip)).await;
        }
        Err(io::ErrorKind::TimedOut.into())
    }

    fn is_open_both_ways(&self, route: Route) -> bool {
        let state = self.0.lock();
        state.is_open(route) && state.is_open(route.reversed())
    }

    fn open_connection(&self, host: IpAddr, peer: SocketAddr) -> io::Result<Arc<dyn SimulatedStream>> {
        let mut state = self.0.lock();
        let local = state.ephemeral_address(host);
        let backlog = state.listeners.get_mut(&peer).ok_or(io::ErrorKind::ConnectionRefused)?;
        let connection = Connection::open(self.clone(), [local, peer]);
        let [own, accepted] = connection.sockets();
        backlog.waiting.push_back(accepted);
        backlog.acceptor.take().into_iter().for_each(Waker::wake);
        state.connections.retain(|connection| connection.strong_count() > 0);
        state.connections.push(Arc::downgrade(&connection));
        Ok(Arc::new(own))
    }
}

struct Listener {
    network: Network,
    address: SocketAddr,
    identity: Arc<()>,
}

impl Listener {
    fn owns(&self, backlog: &Backlog) -> bool {
        backlog.owner.as_ptr() == Arc::as_ptr(&self.identity)
    }
}

impl SimulatedListener for Listener {
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<Arc<dyn SimulatedStream>> {
        let mut state = self.network.0.lock();
        let Some(backlog) = state.listeners.get_mut(&self.address).filter(|backlog| self.owns(backlog)) else {
            return Poll::Pending;
        };
        backlog.acceptor = Some(cx.waker().clone());
        backlog.waiting.pop_front().map_or(Poll::Pending, |socket| Poll::Ready(Arc::new(socket)))
    }

    fn local_addr(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let mut state = self.network.0.lock();
        let is_listed = state.listeners.get(&self.address).is_some_and(|backlog| self.owns(backlog));
        let backlog = is_listed.then(|| state.listeners.remove(&self.address));
        // Closing the waiting connections locks them, so release the network first.
        drop(state);
        drop(backlog);
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Listener({})", self.address)
    }
}
