//! Messages over TCP.
//!
//! Each node connects to each of its peers, and sends on the connections that it made. It receives
//! on those that its peers made. Only messages about leases go the other way (`peers/reverse.rs`).
//!
//! A connection begins with a handshake ([`HandshakeHeader`]). The peer answers with its own, or
//! with the reason why it rejects the node. After that come frames, each with one message.

use super::drop_reason::DropReason;
use super::joining;
use super::peers::dial::{DialFailure, DialTarget, PeerConnection, adjust_stall_timeout, dial};
use super::peers::peer_queue::{PeerQueueReceiver, PeerQueues};
use crate::addresses::{HostName, Listeners};
use crate::host::{self, Stream};
use crate::identity::address_book::AddressBook;
use crate::identity::handshake::{BadHandshake, Handshake};
use crate::identity::peer_disk_ids::{PeerDiskIds, node_id_from_number};
use crate::identity::verification::HandshakeRefusal;
use crate::machine::RuntimeMachine;
use crate::memory::Gauge;
use crate::node::side_frame::{Lane, SideFrame};
use crate::node::{Delivery, NodeHandle};
use crate::options::split_host_port;
use crate::telemetry::group;
use crate::telemetry::log_throttle::{self, DisconnectReasons, count_and_log_dropped};
use crate::tls::{self, Credentials, MaybeTlsReadHalf, MaybeTlsStream, MaybeTlsWriteHalf, PresentedChain};
use crate::transport::probe::is_duplicate_peer_running;
use crate::wire::codec::{self, EncodedMessage, HandshakeHeader, MESSAGE_MAX, Seal};
use crate::wire::rejection::Rejection;
use crate::wire::tcp_frames::{HANDSHAKE_BYTES_MAX, IDLE_TIMEOUT, read_frame, read_frame_with_progress, write_frame};
use crate::wire::versions::has_incomparable_digests;
use parking_lot::Mutex;
use paxos_consensus::identity::lineage::{
    are_mismatched_restore_names, have_common_ancestor_cluster, is_derived_cluster_name,
};
use paxos_consensus::identity::{Contact, Refusal};
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::io::{AsyncReadExt, BufReader};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

/// The maximum time for connecting and completing the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The initial timeout for connecting and for the reply to the handshake. It is short, so that a
/// lost reply leads to a quick retry. It doubles after each attempt that times out, up to
/// [`HANDSHAKE_TIMEOUT`], so that a slow peer is still reached. Any other outcome resets it.
const INITIAL_HANDSHAKE_REPLY_TIMEOUT: Duration = Duration::from_millis(500);
/// The timeout for the reply to a handshake is [`INITIAL_HANDSHAKE_REPLY_TIMEOUT`] plus this many
/// round-trip times, as measured on the last connection to the peer.
const HANDSHAKE_TIMEOUT_ROUND_TRIPS: u32 = 3;
/// The first pause between two attempts to connect. It doubles up to [`RECONNECT_BACKOFF_MAX`].
const RECONNECT_BACKOFF_MIN: Duration = Duration::from_millis(20);
const RECONNECT_BACKOFF_MAX: Duration = Duration::from_secs(1);
/// If nothing was sent for this long, the node sends an empty frame to show the peer that the
/// connection is alive.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The most incoming connections that may be open before their handshake is complete. When another
/// one arrives, the oldest of them is closed.
pub const STRANGERS_MAX: usize = 32;
/// The approximate number of bytes of queued messages that are combined into one write.
const WRITE_BATCH_BYTES: usize = 256 << 10;
/// The first bytes of a gRPC request and of a request to etcd's JSON gateway. They identify a
/// client that has connected to the peer port by mistake.
const CLIENT_REQUEST_PREFIXES: [&[u8; 8]; 2] = [b"PRI * HT", b"POST /v3"];

/// Starts a queue and a sending task for each peer.
pub fn start_peer_queues(book: &Arc<AddressBook>, peer_disk_ids: &Arc<PeerDiskIds>, memory: Gauge) -> PeerQueues {
    let task_book = book.clone();
    let peer_disk_ids = peer_disk_ids.clone();
    PeerQueues::new(book, memory, move |node, address, end| {
        host::spawn(run_peer_sender(node, address, end, task_book.clone(), peer_disk_ids.clone()));
    })
}

/// Connects to one peer, and sends what is queued for it. Connects again whenever the connection
/// breaks. Ends when the queue is closed.
async fn run_peer_sender(
    node: u64,
    mut address: String,
    mut queue: PeerQueueReceiver,
    book: Arc<AddressBook>,
    peer_disk_ids: Arc<PeerDiskIds>,
) {
    let mut name = HostName::new(address.clone());
    let mut pause = RECONNECT_BACKOFF_MIN;
    let mut answer_timeout = INITIAL_HANDSHAKE_REPLY_TIMEOUT;
    let mut reasons = DisconnectReasons::default();
    let arrived = peer_disk_ids.arrivals.signal_for(node);
    peer_disk_ids.roster.wait_until_log_applied().await;
    let mut reached_at = None;
    let links = queue.links.clone();
    let [own, peer] = [book.me.from, node].map(|number| number.to_string());
    let failures = metrics::counter!(
        "paxos_peer_connect_failures_total",
        group::labels_with_group(&[("node", &own), ("peer", &peer)])
    );
    failures.increment(0);
    peer_disk_ids.first_dials.send_modify(|dials| _ = dials.insert(node, false));
    loop {
        let call = DialTarget { node, address: &address, is_probe: false };
        let time = answer_timeout + HANDSHAKE_TIMEOUT_ROUND_TRIPS * links.round_trip(node_id_from_number(node));
        let dialed_at = Instant::now();
        let dialed = dial(call, &mut name, reached_at, time, &book, &peer_disk_ids).await;
        peer_disk_ids.first_dials.send_if_modified(|dials| dials.insert(node, true) != Some(true));
        let (why, moved_to) = match dialed {
            Ok(PeerConnection { stream, peer, at, failed }) => {
                answer_timeout = INITIAL_HANDSHAKE_REPLY_TIMEOUT;
                reasons.mark_connected();
                reached_at = Some(at);
                queue.connected_address.store(reached_at);
                if !failed.is_empty() {
                    tracing::info!(node, %address, why = %failed.join("; "), "connected to this peer, but some addresses of this peer do not work");
                }
                tracing::info!(node, %address, %at, "connected");
                let begun = Instant::now();
                let seal = Seal::of(&HandshakeHeader { to: node, ..book.me.clone() });
                let presented = PresentedChain::from_stream(peer_disk_ids.tls.as_ref(), &stream);
                let host = peer_disk_ids.roster.expected_certificate_host(node, &book);
                let names = peer_disk_ids
                    .tls
                    .as_ref()
                    .map_or_else(Vec::new, |tls| tls.accepted_peer_certificate_names(node, host.as_deref()));
                let distrusted = async {
                    match &presented {
                        Some(presented) => {
                            presented
                                .wait_until_chain_rejected(|now, chain| now.verify_dialed_peer_chain(chain, &names))
                                .await
                        }
                        None => std::future::pending().await,
                    }
                };
                links.record_connection(node_id_from_number(node));
                let stalls = adjust_stall_timeout(stream.socket(), node_id_from_number(node), links.clone());
                let (from_peer, to_peer) = stream.into_halves();
                let reverse = queue.side_channels.clone();
                // Watch here for the peer's certificate or identity becoming invalid.
                // `write_queued_messages` cannot check that for each message, because other threads
                // write to the connection while it sleeps.
                let ended = tokio::select! {
                    biased;
                    why = distrusted => Err(io::Error::other(format!("the peer's certificate is no longer accepted: {why}"))),
                    refused = book.wait_until_peer_refused(&peer, &peer_disk_ids) => match refused.is_for_earlier_run() {
                        true => Err(io::Error::other("the peer has restarted")),
                        false => Err(io::Error::other(book.explain_refusal(&refused, &peer.hello, &peer_disk_ids))),
                    },
                    error = reverse.read_frames(node_id_from_number(node), from_peer, seal) => Err(error),
                    ended = write_queued_messages(to_peer, seal, &mut queue) => ended,
                    never = stalls => match never {},
                };
                links.record_disconnection(node_id_from_number(node));
                queue.connected_address.store(None);
                drop(queue.take_back_connection());
                match ended {
                    Ok(()) => return,
                    Err(error) => {
                        // Reset the backoff only after a lasting connection. Otherwise a peer that
                        // accepts and immediately closes would cause a busy loop.
                        if begun.elapsed() > RECONNECT_BACKOFF_MAX {
                            reasons.mark_connection_stable();
                            pause = RECONNECT_BACKOFF_MIN;
                        }
                        (tls::describe_io_error(&error), None)
                    }
                }
            }
            Err(DialFailure { why, timed_out }) => {
                failures.increment(1);
                // Give the next attempt twice the time that this one took, so that handshakes reach
                // even a distant peer. That matters if the peer has suspended its own work because
                // of this node's handshakes: it resumes when they stop arriving.
                answer_timeout = (2 * if timed_out { answer_timeout } else { dialed_at.elapsed() })
                    .clamp(INITIAL_HANDSHAKE_REPLY_TIMEOUT, HANDSHAKE_TIMEOUT);
                (why, peer_disk_ids.roster.next_address_to_try(node, &address, &book))
            }
        };
        if reasons.should_log(&why) {
            tracing::warn!(node, %address, %why, "not connected");
        }
        if let Some(next) = moved_to.filter(|next| *next != address) {
            name = HostName::new(next.clone());
            address = next;
        }
        if queue.receiver.is_closed() {
            return;
        }
        // An incoming connection from the peer ends the backoff early. Still wait for the minimum
        // backoff, so that a peer that keeps reconnecting cannot cause a busy loop.
        sleep(RECONNECT_BACKOFF_MIN).await;
        let _ = timeout(pause - RECONNECT_BACKOFF_MIN, arrived.notified()).await;
        queue.discard_queued_messages();
        pause = (pause * 2).min(RECONNECT_BACKOFF_MAX);
    }
}

/// Sends the messages in `queue` over `stream`. While the queue is empty, the threads that produce
/// messages may write to the connection directly (see `direct_writer.rs`). Returns `Ok` when the
/// queue is closed. Fails when the connection breaks.
async fn write_queued_messages(stream: MaybeTlsWriteHalf, seal: Seal, queue: &mut PeerQueueReceiver) -> io::Result<()> {
    let mut urgent = queue.open_urgent_queue();
    let mut writing_half = Some(stream);
    let mut buffer = Vec::new();
    let sent_bytes = metrics::counter!("paxos_peer_sent_bytes_total", group::labels_with_group(&[]));
    loop {
        queue.lend_connection(&mut writing_half, seal);
        let mut first_urgent = None;
        let received = tokio::select! {
            biased;
            Some(frame) = urgent.recv() => {
                first_urgent = Some(frame);
                Ok(Some(EncodedMessage::default()))
            }
            received = timeout(KEEP_ALIVE_INTERVAL, queue.receiver.recv()) => received,
        };
        buffer.clear();
        if let Some((lent, mut rest)) = queue.take_back_connection() {
            writing_half = Some(lent);
            buffer.append(&mut rest);
        }
        for frame in first_urgent.into_iter().chain((0..urgent.len()).map_while(|_| urgent.try_recv().ok())) {
            codec::frame(&mut buffer, seal, &frame);
        }
        // Do not copy a large message into the buffer, which would keep that capacity for good.
        let mut large = EncodedMessage::default();
        match received {
            Ok(None) => return Ok(()),
            Ok(Some(message)) => {
                let mut next = Some(message);
                while let Some(message) = next {
                    queue.mark_dequeued(&message);
                    if message.len() > WRITE_BATCH_BYTES {
                        codec::append_frame_header(&mut buffer, seal, &message);
                        large = message;
                        break;
                    }
                    codec::frame(&mut buffer, seal, &message);
                    next = if buffer.len() < WRITE_BATCH_BYTES { queue.receiver.try_recv().ok() } else { None };
                }
            }
            Err(_) => codec::frame(&mut buffer, seal, &[]),
        }
        sent_bytes.increment((buffer.len() + large.len()) as u64);
        let to_peer = writing_half
            .as_mut()
            .expect("the connection's write half should be here, because `take_back` has just reclaimed it");
        for bytes in buffer.chunks(2 * WRITE_BATCH_BYTES).chain(large.chunks(2 * WRITE_BATCH_BYTES)) {
            timeout(IDLE_TIMEOUT, to_peer.write_all(bytes))
                .await
                .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        }
    }
}

/// The incoming connections: one for each peer, and at most [`STRANGERS_MAX`] that have not
/// completed their handshake.
#[derive(Default)]
struct IncomingConnections {
    next: u64,
    /// The connections that are still in their handshake, by number, so that the oldest comes
    /// first.
    in_handshake: BTreeMap<u64, JoinHandle<()>>,
    /// The number and the task of each peer's connection.
    peers: BTreeMap<Id, (u64, JoinHandle<()>)>,
}

impl IncomingConnections {
    /// Adds a new incoming connection. If too many connections are still in their handshake, aborts
    /// the task of the oldest of them and returns that task.
    fn add(&mut self, number: u64, task: JoinHandle<()>) -> Option<JoinHandle<()>> {
        let oldest = if self.in_handshake.len() >= STRANGERS_MAX { self.in_handshake.pop_first() } else { None };
        self.in_handshake.insert(number, task);
        let (_, oldest) = oldest?;
        oldest.abort();
        Some(oldest)
    }

    /// Records that connection `number` belongs to `peer`. If the peer now has two connections,
    /// closes the older one, which may be this one. Returns whether one was closed.
    fn assign_to_peer(&mut self, number: u64, peer: Id) -> bool {
        let Some(task) = self.in_handshake.remove(&number) else { return false };
        let closed = match self.peers.entry(peer) {
            Entry::Vacant(none) => {
                none.insert((number, task));
                return false;
            }
            Entry::Occupied(later) if later.get().0 > number => task,
            Entry::Occupied(mut earlier) => earlier.insert((number, task)).1,
        };
        closed.abort();
        true
    }

    fn remove(&mut self, number: u64) {
        self.in_handshake.remove(&number);
        self.peers.retain(|_, (of, _)| *of != number);
    }
}

/// When the listener ends, all its connections are closed.
impl Drop for IncomingConnections {
    fn drop(&mut self) {
        let tasks = self.in_handshake.values().chain(self.peers.values().map(|(_, task)| task));
        tasks.for_each(JoinHandle::abort);
    }
}

/// The state that the tasks of all incoming connections share.
struct ListenerState<M: RuntimeMachine> {
    book: Arc<AddressBook>,
    peer_disk_ids: Arc<PeerDiskIds>,
    node: NodeHandle<M>,
    connections: Mutex<IncomingConnections>,
}

/// Accepts connections from peers until the task is aborted.
pub async fn listen<M: RuntimeMachine>(
    listeners: impl Into<Listeners>,
    book: Arc<AddressBook>,
    peer_disk_ids: Arc<PeerDiskIds>,
    node: NodeHandle<M>,
) {
    let listeners = listeners.into();
    peer_disk_ids.roster.wait_until_log_applied().await;
    let listening = Arc::new(ListenerState { book, peer_disk_ids, node, connections: Mutex::default() });
    loop {
        let (stream, from) = match listeners.accept_stream().await {
            Ok(accepted) => accepted,
            Err(error) => {
                count_and_log_dropped("receive", format_args!("cannot accept a connection on the peer port: {error}"));
                sleep(RECONNECT_BACKOFF_MIN).await;
                continue;
            }
        };
        // The tasks hold weak references, so that all connections are closed when this function
        // ends.
        let weak = Arc::downgrade(&listening);
        let evicted = {
            let mut connections = listening.connections.lock();
            connections.next += 1;
            let number = connections.next;
            let task = host::spawn(async move {
                let fault = serve_incoming_connection(stream, from, number, &weak).await;
                if let Some(listening) = weak.upgrade() {
                    if let Some(DropReason { label, why }) = fault {
                        listening
                            .peer_disk_ids
                            .report_dropped_peer_traffic(label, format_args!("a connection from {from}: {why}"));
                    }
                    listening.connections.lock().remove(number);
                }
            });
            connections.add(number, task)
        };
        if let Some(evicted) = evicted {
            // An aborted task keeps its socket open until the runtime drops the task. Wait for the
            // task to end, so that the number of open sockets stays bounded even if many
            // connections arrive at once.
            let _ = evicted.await;
            count_and_log_dropped(
                "strangers",
                format_args!(
                    "{STRANGERS_MAX} connections have not completed their handshake, so the oldest was \
                    closed for a new one"
                ),
            );
        }
    }
}

/// Receives the messages of one connection until it ends. Returns the reason if the handshake
/// fails, or if this node rejects the peer or one of its frames. Returns `None` if the connection
/// ends otherwise, for example because the peer closes it or has restarted.
async fn serve_incoming_connection<M: RuntimeMachine>(
    stream: Stream,
    from: SocketAddr,
    number: u64,
    to: &Weak<ListenerState<M>>,
) -> Option<DropReason> {
    let (peer, stream) = {
        let listening = to.upgrade()?;
        match timeout(HANDSHAKE_TIMEOUT, accept_handshake(stream, &listening.book, &listening.peer_disk_ids)).await {
            Ok(Ok(None)) => return None,
            Ok(Ok(Some((peer, stream)))) => {
                let node = peer.hello.from;
                if listening.connections.lock().assign_to_peer(number, node_id_from_number(node)) {
                    count_and_log_dropped(
                        "replaced",
                        format_args!("node {node} connected again, from {from}, so its older connection was closed"),
                    );
                }
                (peer, stream)
            }
            Ok(Err(fault)) => return Some(fault),
            Err(_) => {
                return Some(DropReason {
                    label: "introduction",
                    why: format!("the remote host sent no handshake within {HANDSHAKE_TIMEOUT:?}"),
                });
            }
        }
    };
    let (book, peer_disk_ids) =
        to.upgrade().map(|listening| (listening.book.clone(), listening.peer_disk_ids.clone()))?;
    let _connected = peer_disk_ids.versions.track_connection(peer.hello.from);
    peer_disk_ids.arrivals.signal_for(peer.hello.from).notify_one();
    tracing::debug!(peer = peer.hello.from, %from, "a peer connected");
    let presented = PresentedChain::from_stream(peer_disk_ids.tls.as_ref(), &stream);
    let (from_peer, mut to_peer) = stream.into_halves();
    let reverse = to.upgrade()?.node.side_channels.clone();
    let reads_reverse = peer.versions.level >= M::lowest_level();
    let seal = Seal::of(&peer.hello);
    // Receive messages until the connection ends or this node stops accepting the peer. In the
    // latter case, the peer learns the reason in its next handshake.
    let refused = tokio::select! {
        biased;
        refused = book.wait_until_peer_refused(&peer, &peer_disk_ids) => refused,
        _ = reverse.write_frames(node_id_from_number(peer.hello.from), &mut to_peer, seal), if reads_reverse => return None,
        ended = receive_frames(from_peer, presented, &peer, to) => match ended? {
            Err(refused) => refused,
            Ok(fault) => return Some(fault),
        },
    };
    if refused.is_for_earlier_run() {
        return None;
    }
    Some(DropReason {
        label: refused.to_rejection(&peer.hello).name(),
        why: book.explain_refusal(&refused, &peer.hello, &peer_disk_ids),
    })
}

/// Passes the messages of an accepted peer to the node's event loop, until the connection ends.
/// Returns:
///
/// - `Some(Ok(reason))` if a frame or the peer's certificate is invalid;
/// - `Some(Err(refusal))` if this node no longer accepts the peer;
/// - `None` if the connection has closed.
async fn receive_frames<M: RuntimeMachine>(
    stream: MaybeTlsReadHalf,
    presented: Option<PresentedChain>,
    handshake: &Handshake,
    to: &Weak<ListenerState<M>>,
) -> Option<Result<DropReason, HandshakeRefusal>> {
    let peer = handshake.hello.from;
    let seal = Seal::of(&handshake.hello);
    let (book, peer_disk_ids, mut log) =
        to.upgrade().map(|to| (to.book.clone(), to.peer_disk_ids.clone(), to.node.common()))?;
    let links = to.upgrade()?.node.links.clone();
    let greeting = handshake.to_identity_greeting();
    let mut body = Vec::new();
    let received_bytes = metrics::counter!("paxos_peer_received_bytes_total", group::labels_with_group(&[]));
    let mut stream = BufReader::with_capacity(WRITE_BATCH_BYTES, stream);
    loop {
        let observe = |bytes, length, waited, now| {
            links.record_bytes_received(node_id_from_number(peer), bytes, length, waited, now)
        };
        body = match read_frame_with_progress(&mut stream, seal, MESSAGE_MAX, body, observe).await {
            Ok(body) => body,
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                return Some(Ok(DropReason { label: "frame", why: error.to_string() }));
            }
            Err(_) => return None,
        };
        // If the cluster settings have changed, check that the peer is still admitted before
        // delivering its message. The message may be a reply to something that this node sent when
        // it applied the new settings, so it must be checked against them.
        if log.has_changed().unwrap_or(false) {
            log.mark_unchanged();
            if let Err(refused) = book.check_peer_without_recording(&greeting, &peer_disk_ids) {
                return Some(Err(refused));
            }
        }
        if let Some(Err(why)) =
            presented.as_ref().map(|presented| presented.verify_cached(Credentials::verify_incoming_peer_chain))
        {
            return Some(Ok(DropReason {
                label: "certificate",
                why: format!("the certificate of node {peer} is no longer accepted: {why}"),
            }));
        }
        if body.is_empty() {
            continue;
        }
        received_bytes.increment(body.len() as u64);
        if let Some(frame) = SideFrame::decode(&body) {
            match frame {
                SideFrame::Probe(probe) => {
                    if let Some(position) = probe.position {
                        peer_disk_ids.record_position(&greeting, position);
                    }
                    links.record_probe(node_id_from_number(peer), probe, Instant::now().into_std())
                }
                SideFrame::Program(Lane::Forward, payload)
                    if to.upgrade()?.node.side_channels.deliver(node_id_from_number(peer), Lane::Forward, payload) => {}
                SideFrame::Program(..) => {
                    let why = "a side message is malformed, or was sent in the wrong direction".into();
                    return Some(Ok(DropReason { label: "undecodable", why }));
                }
            }
            continue;
        }
        // Any other frame must be a protocol message. A damaged or unknown side frame (such as a
        // link probe) also gets here, and fails to decode.
        let Some(envelope) = codec::decode_envelope::<M>(&body) else {
            return Some(Ok(DropReason {
                label: "undecodable",
                why: format!("a frame of {} bytes is not a valid message of the peer protocol", body.len()),
            }));
        };
        if has_incomparable_digests::<M>(&envelope.0, || handshake.digests) {
            continue;
        }
        if to.upgrade()?.node.deliver_envelope(node_id_from_number(peer), envelope, true) == Delivery::QueueFull {
            count_and_log_dropped("inputs_full", "the node's queue of incoming messages is full");
        }
    }
}

/// Performs the handshake on an incoming connection. Returns the peer's handshake and the
/// connection, or `None` if no messages follow, as after a probe or a join request.
async fn accept_handshake(
    stream: Stream,
    book: &AddressBook,
    peer_disk_ids: &PeerDiskIds,
) -> Result<Option<(Handshake, MaybeTlsStream<Stream>)>, DropReason> {
    let fault = |error: io::Error| DropReason { label: "introduction", why: tls::describe_io_error(&error) };
    stream.disable_nagle().map_err(fault)?;
    let caller = stream.peer_addr().map_err(fault)?.ip();
    let mut stream = match &peer_disk_ids.tls {
        Some(tls) => tls.accept_peer(stream).await.map_err(|why| DropReason { label: "certificate", why })?,
        None => MaybeTlsStream::plain(stream),
    };
    let mut start = [0; 8];
    stream.read_exact(&mut start).await.map_err(fault)?;
    if CLIENT_REQUEST_PREFIXES.contains(&&start) {
        peer_disk_ids.refused.has_refused_client_on_peer_port.store(true, Ordering::Relaxed);
        let why = "the request has had no effect: point the client at one of the client URLs instead";
        log_throttle::warn("a client has called the peer port", "client", why);
        return Err(DropReason {
            label: "introduction",
            why: "the connection comes from a client, not from a peer".into(),
        });
    }
    let hello =
        read_frame(&mut start.as_slice().chain(&mut stream), Seal::NONE, HANDSHAKE_BYTES_MAX).await.map_err(fault)?;
    let certifies_host =
        |stream: &MaybeTlsStream<_>, address: &str| match (&peer_disk_ids.tls, stream.peer_certificates()) {
            (Some(tls), Some(chain)) => {
                split_host_port(address).is_some_and(|(host, _)| tls.is_chain_valid_for_host(&chain, host))
            }
            _ => true,
        };
    let chain = stream.peer_certificates();
    // Checks the certificate against the caller's IP address. This may need a DNS lookup, so it is
    // called only after the other certificate checks have failed.
    let certifies_source_address = async |host: Option<&str>| match (&peer_disk_ids.tls, &chain) {
        (Some(tls), Some(chain)) => tls.certifies_source_address(chain, caller, host).await,
        _ => false,
    };
    if let Some(question) = joining::decode_join_request(&hello) {
        let address = &question.address;
        // A join request names the sender's address, which its certificate must cover.
        let host = split_host_port(address).map(|(host, _)| host);
        if !certifies_host(&stream, address) && !certifies_source_address(host).await {
            return Err(DropReason {
                label: "certificate",
                why: format!("the remote node asks to join at {address:?}, which its certificate does not name"),
            });
        }
        return write_frame(&mut stream, &joining::encode_join_response(&question, book, peer_disk_ids))
            .await
            .map(|()| None)
            .map_err(fault);
    }
    let peer = match Handshake::decode(&hello) {
        Ok(peer) => peer,
        Err(BadHandshake::Malformed) => {
            return Err(DropReason {
                label: "introduction",
                why: "the first frame received is not a handshake".into(),
            });
        }
        Err(BadHandshake::Refused(rejection)) => {
            let reason = DropReason { label: rejection.name(), why: rejection.to_string() };
            // The peer may be gone, and the reason for refusing it matters more than that.
            let _ = write_frame(&mut stream, &Handshake::encode_verdict_and_handshake(&Err(rejection), None)).await;
            return Err(reason);
        }
    };
    let hello = &peer.hello;
    // Check the certificate before anything is recorded about the peer.
    let is_certified = match (&peer_disk_ids.tls, &chain) {
        (Some(tls), Some(chain)) => {
            let host = peer_disk_ids.roster.expected_certificate_host(hello.from, book);
            tls.is_chain_valid_for_node(chain, hello.from, host.as_deref())
                || certifies_source_address(host.as_deref()).await
        }
        _ => true,
    };
    let mut name_check = book.check_hello_except_disk_id(hello, peer.advertised.cluster_id != 0, peer_disk_ids);
    // The log no longer has the host of a removed node, so that node's certificate fails the check
    // above. It must still be told that it was removed.
    let is_removed = !is_certified
        && name_check.is_ok()
        && certifies_host(&stream, &peer.advertised.address)
        && matches!(
            book.check_peer_without_recording(&peer.to_identity_greeting(), peer_disk_ids),
            Err(HandshakeRefusal::Store(Refusal::Removed))
        );
    if !is_certified {
        if name_check.is_ok() && !peer.is_probe() {
            peer_disk_ids.apply_identity_rule_with_node_count(book.me.nodes, |identity, view| {
                identity.overhear(&peer.to_identity_greeting(), view)
            });
        }
        name_check = Err(Rejection::Certificate(hello.from));
    }
    let has_same_cluster_name = (hello.protocol, &hello.cluster) == (book.me.protocol, &book.me.cluster);
    let peer_digest = peer.initial_members_digest;
    let own_digest = peer_disk_ids.roster.initial_members_digest();
    let has_other_initial_members = peer_digest != 0 && own_digest != 0 && peer_digest != own_digest;
    let is_other_restore = are_mismatched_restore_names(&hello.cluster, &book.me.cluster);
    if is_other_restore || (has_same_cluster_name && has_other_initial_members) {
        let why = format_args!(
            "the node at {:?} was first started with another --initial-cluster, or from another snapshot",
            peer.advertised.address
        );
        log_throttle::warn("a node of another cluster tries to connect", "founders", why);
        name_check = Err(Rejection::SameClusterName(hello.cluster.clone()));
    }
    // Detect whether the peer's cluster is this node's cluster under a new name. A restore or a
    // recovery renames a cluster, but an initial member that `paxos-etcd` started still derives the
    // old name from the cluster token in its flags. Only such members have a nonzero digest of the
    // initial members.
    let is_renamed =
        own_digest != 0 && is_derived_cluster_name(&hello.cluster, !peer.predecessors.is_empty(), &book.me.cluster);
    if (has_same_cluster_name || is_renamed) && name_check.is_err() && !peer.is_probe() {
        let is_proven = certifies_host(&stream, &peer.advertised.address);
        peer_disk_ids.apply_identity_rule_with_node_count(book.me.nodes, |identity, view| {
            identity.handle_misdirected_dial(&peer.to_identity_greeting(), is_proven, view)
        });
    }
    let mut contact =
        Contact::new(peer_disk_ids.roster.is_known_address_of_node(hello.from, &peer.advertised.address, book), false);
    let checked = match name_check {
        Err(_) if is_removed => Err(HandshakeRefusal::Store(Refusal::Removed)),
        Err(rejection) => Err(HandshakeRefusal::Outright(rejection)),
        Ok(()) if peer.is_probe() => book.check_peer_without_recording(&peer.to_identity_greeting(), peer_disk_ids),
        Ok(()) => {
            contact.rival_answers = is_duplicate_peer_running(&peer, book, peer_disk_ids).await;
            let checked = book.check_handshake(&peer, None, contact, peer_disk_ids);
            peer_disk_ids.wait_until_identity_saved().await;
            checked
        }
    };
    let verdict = checked.as_ref().map(drop).map_err(|refused| refused.to_rejection(hello));
    let is_relative = have_common_ancestor_cluster(&hello.cluster, &book.me.cluster)
        && (is_certified || certifies_host(&stream, &peer.advertised.address));
    let is_bootstrapping = matches!(checked, Err(HandshakeRefusal::Store(Refusal::Bootstrapping)));
    if is_relative && checked.is_err() && !is_bootstrapping {
        peer_disk_ids.record_peer_of_other_cluster(&peer);
    }
    let own = match &checked {
        Ok(()) => Some(book.build_handshake(hello.from, contact, peer_disk_ids)),
        Err(HandshakeRefusal::Store(refusal)) => {
            let mut own = book.build_handshake(hello.from, contact, peer_disk_ids);
            own.identity.refusal = Some(*refusal);
            Some(own)
        }
        Err(HandshakeRefusal::Outright(_)) if is_relative || !peer_disk_ids.predecessors_to_advertise().is_empty() => {
            Some(book.build_handshake(hello.from, contact, peer_disk_ids))
        }
        Err(_) => None,
    };
    let answered = write_frame(&mut stream, &Handshake::encode_verdict_and_handshake(&verdict, own.as_ref())).await;
    if is_bootstrapping {
        // This is a step of every first start, and no fault of the peer.
        return answered.map(|()| None).map_err(fault);
    }
    checked.map_err(|refused| DropReason {
        label: refused.to_rejection(hello).name(),
        why: book.explain_refusal(&refused, hello, peer_disk_ids),
    })?;
    answered.map_err(fault)?;
    Ok((!peer.is_probe()).then_some((peer, stream)))
}

#[cfg(test)]
pub(crate) mod tests;
