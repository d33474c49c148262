//! Sends and receives messages between peers over UDP. Each datagram holds a [`HandshakeHeader`],
//! which identifies the sender and the recipient, followed by one message.

use super::drop_reason::DropReason;
use super::peers::peer_queue::{PeerQueueReceiver, PeerQueues};
use crate::addresses::HostName;
use crate::host::{self, DatagramSocket};
use crate::identity::address_book::AddressBook;
use crate::identity::peer_disk_ids::PeerDiskIds;
use crate::identity::verification::HandshakeRefusal;
use crate::machine::RuntimeMachine;
use crate::memory::Gauge;
use crate::node::{Delivery, NodeHandle};
use crate::telemetry::group;
use crate::telemetry::log_throttle::count_and_log_dropped;
use crate::wire::codec::{self, HEADER, HandshakeHeader, Seal};
use crate::wire::versions::has_incomparable_digests;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::time::{Instant, sleep};

/// The largest datagram that is sent, in bytes. A larger one may be fragmented, and some networks
/// drop fragments. With its IP and UDP headers, a datagram of this size fits in 1280 bytes, the
/// minimum MTU of IPv6.
const SENT_DATAGRAM_BYTES_MAX: usize = 1200;
/// The largest datagram that is received, in bytes. It exceeds the limit for sending, because peers
/// that run this project's first release send datagrams up to this size.
const RECEIVED_DATAGRAM_BYTES_MAX: usize = 65_507;
/// The interval between DNS lookups of a peer's host name. The lookups stop once a TCP connection
/// shows which of the peer's addresses works.
const DNS_LOOKUP_INTERVAL: Duration = Duration::from_secs(1);
/// How long the messages to a peer wait, at most, for a DNS lookup of the peer's host name.
const DNS_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after receiving a datagram has failed.
const RECEIVE_RETRY_DELAY: Duration = Duration::from_millis(20);
/// The largest `HandshakeHeader` in a datagram, in bytes. The cluster's name takes up to 64 bytes,
/// and the numeric fields take up to 56.
const HANDSHAKE_BYTES_MAX: usize = 128;
/// The largest message that is sent in a datagram, in bytes.
pub const DATAGRAM_BODY_BYTES_MAX: usize = SENT_DATAGRAM_BYTES_MAX - HEADER - HANDSHAKE_BYTES_MAX;

/// The sockets from which datagrams are sent.
#[derive(Clone, Debug)]
pub struct UdpSockets(pub(crate) Vec<DatagramSocket>);

impl From<&Arc<UdpSocket>> for UdpSockets {
    fn from(socket: &Arc<UdpSocket>) -> Self {
        UdpSockets(vec![DatagramSocket::Real(socket.clone())])
    }
}

impl From<&Vec<Arc<UdpSocket>>> for UdpSockets {
    fn from(sockets: &Vec<Arc<UdpSocket>>) -> Self {
        UdpSockets(sockets.iter().cloned().map(DatagramSocket::Real).collect())
    }
}

impl UdpSockets {
    /// Sends a datagram from the first socket that has a route to `to`.
    async fn send_to(&self, datagram: &[u8], to: SocketAddr) -> io::Result<usize> {
        for socket in &self.0 {
            if let Ok(length) = socket.send_to(datagram, to).await {
                return Ok(length);
            }
        }
        if host::is_simulated() {
            return Err(io::ErrorKind::NetworkUnreachable.into());
        }
        // No socket could send the datagram, perhaps because all are IPv4 and the peer is IPv6, or
        // the reverse. Try a temporary socket of the peer's IP version.
        let any: IpAddr = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        UdpSocket::bind((any, 0)).await?.send_to(datagram, to).await
    }
}

/// Starts a queue and a sending task for each peer.
pub fn start_peer_queues(book: &Arc<AddressBook>, sockets: UdpSockets, memory: Gauge) -> PeerQueues {
    let me = book.me.clone();
    PeerQueues::new(book, memory, move |node, address, end| {
        host::spawn(run_peer_sender(address, end, HandshakeHeader { to: node, ..me.clone() }, sockets.clone()));
    })
}

/// Sends what is queued for one peer, until the queue is closed.
async fn run_peer_sender(address: String, mut queue: PeerQueueReceiver, hello: HandshakeHeader, sockets: UdpSockets) {
    let hello = postcard::to_vec(&hello).expect("serializing a `Hello` into a vector should never fail");
    let mut name = HostName::new(address.clone());
    let sent_bytes = metrics::counter!("paxos_peer_sent_bytes_total", group::labels_with_group(&[]));
    // Use the first resolved address until a TCP connection shows which one works.
    let mut first: Option<SocketAddr> = None;
    let mut looked_up: Option<Instant> = None;
    while let Some(message) = queue.receiver.recv().await {
        queue.mark_dequeued(&message);
        let connected_address = queue.connected_address.load();
        if connected_address.is_none() && looked_up.is_none_or(|at| at.elapsed() > DNS_LOOKUP_INTERVAL) {
            first = name.resolve_or_use_cached(DNS_LOOKUP_TIMEOUT).await.ok().and_then(|found| found.first().copied());
            looked_up = Some(Instant::now());
        }
        let mut framed = Vec::with_capacity(HEADER + hello.len() + message.len());
        codec::frame(&mut framed, Seal::NONE, &[hello.as_slice(), &message].concat());
        let sent = match connected_address.or(first) {
            Some(to) => sockets.send_to(&framed, to).await,
            None => Err(io::Error::other("the peer's host name does not resolve yet")),
        };
        match sent {
            Ok(length) => sent_bytes.increment(length as u64),
            Err(error) => count_and_log_dropped("unreachable", format_args!("{address}/udp: {error}")),
        }
    }
}

/// Receives datagrams until the task is aborted.
pub async fn listen<M: RuntimeMachine>(
    socket: Arc<UdpSocket>,
    book: Arc<AddressBook>,
    peer_disk_ids: Arc<PeerDiskIds>,
    node: NodeHandle<M>,
) {
    receive_datagrams(DatagramSocket::Real(socket), book, peer_disk_ids, node).await;
}

/// Like [`listen`], also on a simulated host.
pub(crate) async fn receive_datagrams<M: RuntimeMachine>(
    socket: DatagramSocket,
    book: Arc<AddressBook>,
    peer_disk_ids: Arc<PeerDiskIds>,
    node: NodeHandle<M>,
) {
    peer_disk_ids.roster.wait_until_log_applied().await;
    let mut buffer = vec![0; RECEIVED_DATAGRAM_BYTES_MAX];
    let received = metrics::counter!("paxos_peer_received_bytes_total", group::labels_with_group(&[]));
    loop {
        let (length, from) = match socket.recv_from(&mut buffer).await {
            Ok(received) => received,
            Err(error) => {
                count_and_log_dropped("receive", format_args!("cannot receive a datagram: {error}"));
                sleep(RECEIVE_RETRY_DELAY).await;
                continue;
            }
        };
        if let Err(DropReason { label, why }) =
            deliver_datagram(&buffer[..length], &book, &peer_disk_ids, &node, &received)
        {
            peer_disk_ids.report_dropped_peer_traffic(label, format_args!("dropped a datagram from {from}: {why}"));
        }
    }
}

fn lazy_drop_reason(label: &'static str, why: &str) -> impl FnOnce() -> DropReason {
    move || DropReason { label, why: why.to_owned() }
}

/// Checks a datagram, and passes its message to the node loop.
fn deliver_datagram<M: RuntimeMachine>(
    datagram: &[u8],
    book: &AddressBook,
    peer_disk_ids: &PeerDiskIds,
    node: &NodeHandle<M>,
    received: &metrics::Counter,
) -> Result<(), DropReason> {
    let (header, body) = datagram
        .split_first_chunk::<HEADER>()
        .ok_or_else(lazy_drop_reason("frame", "the datagram is shorter than a frame header"))?;
    let altered = lazy_drop_reason("frame", "the length field in the datagram's header fails its checksum");
    let (length, checksum) = codec::header(Seal::NONE, *header).ok_or_else(altered)?;
    if length != body.len() || Seal::NONE.checksum(body) != checksum {
        return Err(lazy_drop_reason(
            "frame",
            "the datagram's body does not match the length or checksum in its header",
        )());
    }
    let introduction = postcard::take_from_bytes::<HandshakeHeader>(body);
    let (hello, message) = introduction.map_err(|_| {
        lazy_drop_reason("introduction", "the datagram does not begin with a handshake that identifies its sender")()
    })?;
    let src = book
        .check(&hello, peer_disk_ids)
        .and_then(|src| peer_disk_ids.versions.check_datagram_sender(hello.from).map(|()| src));
    let src = src.map_err(|rejection| DropReason {
        label: rejection.name(),
        why: book.explain_refusal(&HandshakeRefusal::Outright(rejection), &hello, peer_disk_ids),
    })?;
    received.increment(message.len() as u64);
    let envelope = codec::decode_envelope::<M>(message)
        .ok_or_else(lazy_drop_reason("undecodable", "the message in the datagram cannot be decoded"))?;
    node.links.record_bytes_received(src, message.len(), message.len(), Duration::ZERO, Instant::now().into_std());
    let is_ignored =
        has_incomparable_digests::<M>(&envelope.0, || peer_disk_ids.versions.capabilities(hello.from).digests);
    if is_ignored || node.deliver_envelope(src, envelope, true) != Delivery::QueueFull {
        Ok(())
    } else {
        Err(lazy_drop_reason("inputs_full", "the node's queue of incoming messages is full")())
    }
}
