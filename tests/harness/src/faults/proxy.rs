//! A proxy that carries all messages between the nodes, so that a test can inject network faults.
//! It has one *link* for each pair of nodes and each direction, and each link listens on its own
//! address. `shim.c` redirects what node A sends to B's address to the link from A to B.
//!
//! A link carries both datagrams and connections. Bytes from A to B always use the link from A to
//! B, whichever node opened the connection. So while that link is down, B hears nothing from A.
//!
//! A *stalled* link buffers data and delivers it later, like a network that recovers before
//! connections time out. A *cut* link breaks connections and drops datagrams.

use crate::random::Random;
use parking_lot::Mutex;
use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// How many datagrams a link can delay at a time. It loses further ones.
const DELAYED_MAX: usize = 4096;
/// How many connections a link can have at a time.
const CONNECTIONS_MAX: usize = 64;
/// How many bytes of a connection are carried in one piece.
const CHUNK: usize = 64 << 10;
/// How long the proxy waits for a node to accept a connection.
const CONNECT_TIME: Duration = Duration::from_secs(2);
/// How late a lost piece of a connection arrives, as if TCP had sent it again.
const RESENT: Duration = Duration::from_millis(200);
/// A slow link queues what it can send in this time. Then it drops datagrams, and blocks
/// connections.
const QUEUE_TIME: Duration = Duration::from_millis(200);

/// The latency and bandwidth that every link has for a whole run, with or without faults.
#[derive(Clone, Copy, Debug)]
pub struct SlowLinks {
    pub round_trip_ms: u64,
    pub mbit: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LinkState {
    #[default]
    Up,
    Stalled,
    Cut,
}

/// What a link does to its messages. `loss`, `duplication` and `corruption` are probabilities in
/// percent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkFaults {
    pub state: LinkState,
    /// The longest delay. Each datagram has its own, so datagrams overtake each other.
    pub delay_ms: u64,
    pub loss: u64,
    pub duplication: u64,
    pub corruption: u64,
}

/// Counts what happened to the messages of all links, for the report.
#[derive(Debug, Default)]
pub struct Tally {
    pub carried: AtomicU64,
    pub lost: AtomicU64,
    pub delayed: AtomicU64,
    pub duplicated: AtomicU64,
    pub corrupted: AtomicU64,
    pub broken: AtomicU64,
}

fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

/// One direction between two nodes.
struct Link {
    link_faults: watch::Receiver<LinkFaults>,
    slow: Option<SlowLinks>,
    /// When the link has sent all that it has queued.
    idle_at: Mutex<Instant>,
    random: Mutex<Random>,
    delayed: AtomicUsize,
    connections: AtomicUsize,
    tally: Arc<Tally>,
}

impl Link {
    fn random<T>(&self, draw: impl FnOnce(&mut Random) -> T) -> T {
        draw(&mut self.random.lock())
    }

    fn now(&self) -> LinkFaults {
        *self.link_faults.borrow()
    }

    fn happens(&self, chance: u64) -> bool {
        chance > 0 && self.random(|random| random.percent(chance))
    }

    fn delay(&self, link_faults: LinkFaults) -> Option<Duration> {
        let ms = (link_faults.delay_ms > 0).then(|| self.random(|random| random.below(link_faults.delay_ms + 1)))?;
        count(&self.tally.delayed);
        Some(Duration::from_millis(ms))
    }

    /// Returns the time until the queue has free capacity again, if it is full.
    fn congestion(&self) -> Option<Duration> {
        let idle_at = *self.idle_at.lock();
        idle_at.checked_duration_since(Instant::now() + QUEUE_TIME)
    }

    /// Queues `bytes` on a slow link, and returns the time until they arrive.
    fn transit(&self, bytes: usize) -> Option<Duration> {
        let SlowLinks { round_trip_ms, mbit } = self.slow?;
        let now = Instant::now();
        let mut idle_at = self.idle_at.lock();
        *idle_at = now.max(*idle_at) + Duration::from_micros(8 * bytes as u64 / mbit);
        Some(*idle_at - now + Duration::from_millis(round_trip_ms) / 2)
    }

    /// Flips a bit, cuts off the end, or repeats the end. In half of all cases this happens within
    /// the first 8 bytes, where a frame has its length and checksum.
    fn corrupt(&self, bytes: &mut Vec<u8>) {
        if bytes.is_empty() {
            return;
        }
        count(&self.tally.corrupted);
        let length = bytes.len() as u64;
        let (how, at, bit) = self.random(|random| {
            let bound = if random.percent(50) { length.min(8) } else { length };
            (random.below(4), random.below(bound) as usize, random.below(8))
        });
        match how {
            0 => bytes.truncate(at),
            1 => bytes.extend_from_within(at..),
            _ => bytes[at] ^= 1 << bit,
        }
    }
}

/// All links of a run. They end when this is dropped.
pub struct Proxy {
    /// `None` once this is being dropped.
    runtime: Option<Runtime>,
    link_faults: Vec<Vec<watch::Sender<LinkFaults>>>,
    /// `addresses[from][to]` is the address at which node `from` finds node `to`.
    addresses: Vec<Vec<SocketAddr>>,
    pub tally: Arc<Tally>,
}

impl Proxy {
    /// Sets up links between nodes that listen at `nodes`. The proxy itself listens at the address
    /// `at`.
    pub fn start(nodes: &[SocketAddr], at: SocketAddrV4, seed: u64, slow: Option<SlowLinks>) -> io::Result<Proxy> {
        let runtime = Builder::new_multi_thread().worker_threads(1).thread_name("proxy").enable_all().build()?;
        let count = nodes.len();
        let tally = Arc::<Tally>::default();
        let mut link_faults = Vec::new();
        let mut links = Vec::new();
        for from in 0..count {
            let (senders, row): (Vec<_>, Vec<_>) = (0..count)
                .map(|to| {
                    let (sender, link_faults) = watch::channel(LinkFaults::default());
                    let random = Mutex::new(Random::new(seed, (from * count + to) as u64 + 1000));
                    let tally = tally.clone();
                    let (delayed, connections) = Default::default();
                    let idle_at = Mutex::new(Instant::now());
                    (sender, Arc::new(Link { link_faults, slow, idle_at, random, delayed, connections, tally }))
                })
                .unzip();
            link_faults.push(senders);
            links.push(row);
        }
        let mut addresses = vec![nodes.to_vec(); count];
        for (from, row) in addresses.iter_mut().enumerate() {
            for (to, address) in row.iter_mut().enumerate().filter(|(to, _)| *to != from) {
                let link = links[from][to].clone();
                let back = links[to][from].clone();
                *address = runtime.block_on(open(at, nodes[to], link, back))?;
            }
        }
        Ok(Proxy { runtime: Some(runtime), link_faults, addresses, tally })
    }

    pub fn address(&self, from: usize, to: usize) -> SocketAddr {
        self.addresses[from][to]
    }

    pub fn set(&self, from: usize, to: usize, link_faults: LinkFaults) {
        self.link_faults[from][to].send_replace(link_faults);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_timeout(Duration::from_secs(1));
        }
    }
}

/// Listens for UDP datagrams and TCP connections on the same port at `at`, and forwards both to
/// `to`. Returns the address that was bound.
async fn open(at: SocketAddrV4, to: SocketAddr, link: Arc<Link>, back: Arc<Link>) -> io::Result<SocketAddr> {
    loop {
        let listener = TcpListener::bind(at).await?;
        let address = listener.local_addr()?;
        // The port that was free for TCP may be taken for UDP by another process. In that case the
        // loop tries again with a new port.
        match UdpSocket::bind(address).await {
            Ok(socket) => {
                tokio::spawn(datagrams(socket, to, link.clone()));
                tokio::spawn(connections(listener, to, link, back));
                return Ok(address);
            }
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && at.port() == 0 => {}
            Err(error) => return Err(error),
        }
    }
}

async fn datagrams(socket: UdpSocket, to: SocketAddr, link: Arc<Link>) {
    let socket = Arc::new(socket);
    let mut buffer = vec![0; 1 << 16];
    loop {
        let Ok((length, _)) = socket.recv_from(&mut buffer).await else {
            // Ignore the error. If a datagram that was sent earlier reached nobody, the system
            // reports that as an error of a later call on this socket.
            continue;
        };
        let link_faults = link.now();
        if link_faults.state != LinkState::Up || link.happens(link_faults.loss) || link.congestion().is_some() {
            count(&link.tally.lost);
            continue;
        }
        let times = if link.happens(link_faults.duplication) { 2 } else { 1 };
        if times > 1 {
            count(&link.tally.duplicated);
        }
        for _ in 0..times {
            let mut bytes = buffer[..length].to_vec();
            if link.happens(link_faults.corruption) {
                link.corrupt(&mut bytes);
            }
            count(&link.tally.carried);
            match link.delay(link_faults).into_iter().chain(link.transit(bytes.len())).reduce(Duration::saturating_add)
            {
                None => drop(socket.send_to(&bytes, to).await),
                Some(_) if link.delayed.load(Ordering::Relaxed) >= DELAYED_MAX => count(&link.tally.lost),
                Some(delay) => {
                    link.delayed.fetch_add(1, Ordering::Relaxed);
                    let socket = socket.clone();
                    let link = link.clone();
                    tokio::spawn(async move {
                        sleep(delay).await;
                        link.delayed.fetch_sub(1, Ordering::Relaxed);
                        if link.now().state == LinkState::Up {
                            drop(socket.send_to(&bytes, to).await);
                        }
                    });
                }
            }
        }
    }
}

async fn connections(listener: TcpListener, to: SocketAddr, link: Arc<Link>, back: Arc<Link>) {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(Duration::from_millis(20)).await;
            continue;
        };
        if link.connections.load(Ordering::Relaxed) >= CONNECTIONS_MAX {
            continue;
        }
        link.connections.fetch_add(1, Ordering::Relaxed);
        let link = link.clone();
        let back = back.clone();
        tokio::spawn(async move {
            if let Some(other) = reach(to, &link).await {
                let _ = stream.set_nodelay(true);
                let (from_node, to_node) = stream.into_split();
                let (from_peer, to_peer) = other.into_split();
                // A connection ends as soon as one of its directions does.
                tokio::select! {
                    () = carry(from_node, to_peer, &link) => {}
                    () = carry(from_peer, to_node, &back) => {}
                }
                count(&link.tally.broken);
            }
            link.connections.fetch_sub(1, Ordering::Relaxed);
        });
    }
}

/// Waits while the link is stalled, and then connects to the node at `to`. Returns `None` if the
/// link is cut or the connection fails.
async fn reach(to: SocketAddr, link: &Link) -> Option<TcpStream> {
    let mut link_faults = link.link_faults.clone();
    let state = link_faults.wait_for(|link_faults| link_faults.state != LinkState::Stalled).await.ok()?.state;
    if state == LinkState::Cut {
        return None;
    }
    let stream = timeout(CONNECT_TIME, TcpStream::connect(to)).await.ok()?.ok()?;
    stream.set_nodelay(true).ok()?;
    Some(stream)
}

/// A piece of a connection, and when it arrives if the link is slow.
type Piece = (Vec<u8>, Option<Instant>);

/// Carries one direction of a connection until it ends or the link is cut.
async fn carry(from: impl AsyncReadExt + Unpin, mut to: impl AsyncWriteExt + Unpin, link: &Link) {
    let (sender, mut under_way) = mpsc::channel::<Piece>(if link.slow.is_some() { DELAYED_MAX } else { 1 });
    let deliver = async move {
        while let Some((bytes, arrival)) = under_way.recv().await {
            if let Some(arrival) = arrival {
                sleep_until(arrival).await;
            }
            to.write_all(&bytes).await?;
        }
        io::Result::Ok(())
    };
    let take = async {
        disturb(from, sender, link).await;
        // What is under way still arrives.
        std::future::pending::<()>().await;
    };
    let mut changes = link.link_faults.clone();
    tokio::select! {
        biased;
        _ = changes.wait_for(|link_faults| link_faults.state == LinkState::Cut) => {}
        () = take => {}
        _ = deliver => {}
    }
}

/// Reads a connection to its end, applies the link's faults to each piece, and passes the piece on.
async fn disturb(mut from: impl AsyncReadExt + Unpin, to: mpsc::Sender<Piece>, link: &Link) {
    let mut changes = link.link_faults.clone();
    let mut buffer = vec![0; CHUNK];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        if changes.wait_for(|link_faults| link_faults.state == LinkState::Up).await.is_err() {
            return;
        }
        let link_faults = link.now();
        if let Some(delay) = link.delay(link_faults).max(link.congestion()) {
            sleep(delay).await;
        }
        if link.happens(link_faults.loss) {
            count(&link.tally.lost);
            sleep(RESENT).await;
        }
        let mut bytes = buffer[..length].to_vec();
        if link.happens(link_faults.corruption) {
            link.corrupt(&mut bytes);
        }
        count(&link.tally.carried);
        let arrival = link.transit(bytes.len()).map(|time| Instant::now() + time);
        if to.send((bytes, arrival)).await.is_err() {
            return;
        }
    }
}
