//! The queues of messages to each peer.
//!
//! A queue has two ends. The node loop pushes messages at one end and never waits: if the queue is
//! full, the message is dropped. At the other end, the peer's queue task takes the messages out and
//! sends them. While the queue is empty, the node loop may write to the connection itself
//! (`direct_writer.rs`).

use super::direct_writer::{DirectWriteProgress, DirectWriter, StreamOwner};
use crate::identity::address_book::AddressBook;
use crate::memory::Gauge;
use crate::memory::shares;
use crate::node::Links;
use crate::node::SideChannels;
use crate::telemetry::group;
use crate::telemetry::log_throttle::{count_and_log_dropped, count_dropped};
use crate::tls::MaybeTlsWriteHalf;
use crate::wire::codec::{EncodedMessage, MESSAGE_MAX, Seal};
use crossbeam_utils::atomic::AtomicCell;
use parking_lot::Mutex;
use parking_lot::{RwLock, RwLockReadGuard};
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::sync::mpsc::{self, error::TrySendError};

/// The maximum total size of the messages that are queued for one peer, in bytes. It is enough for
/// the largest message and several small ones.
const QUEUED_BYTES_MAX: usize = MESSAGE_MAX + (8 << 20);

/// The total size of the messages in one queue, and the gauge that reports it.
struct QueuedBytes {
    bytes: AtomicUsize,
    gauge: metrics::Gauge,
}

impl QueuedBytes {
    /// Returns whether `message` fits into the queue, and if so adds its size to the total.
    ///
    /// The limit `bytes_max` applies to the total without the new message. So even a node with
    /// little memory, and thus a low limit, can queue one large message.
    fn try_add(&self, message: &EncodedMessage, bytes_max: usize) -> bool {
        let before = self.bytes.load(Relaxed);
        let fits = before + message.len() <= QUEUED_BYTES_MAX && before <= bytes_max;
        if fits {
            self.bytes.fetch_add(message.len(), Relaxed);
            self.gauge.increment(message.len() as f64);
        }
        fits || message.is_empty()
    }

    fn subtract(&self, message: &EncodedMessage) {
        self.bytes.fetch_sub(message.len(), Relaxed);
        self.gauge.decrement(message.len() as f64);
    }
}

/// Corrects the gauge when a queue is dropped with its messages, because its peer left or moved.
impl Drop for QueuedBytes {
    fn drop(&mut self) {
        self.gauge.decrement(*self.bytes.get_mut() as f64);
    }
}

/// The sending end of the queue to one peer.
struct PeerQueue {
    sent_bytes: metrics::Counter,
    memory: Gauge,
    sender: mpsc::Sender<EncodedMessage>,
    queued: Arc<QueuedBytes>,
    writer: Arc<DirectWriter>,
    connected_address: ConnectedAddress,
    urgent: UrgentQueue,
}

/// The queue for urgent frames, which are sent ahead of ordinary messages. They carry the
/// program's messages on `Lane::Forward`.
/// The queue is `Some` only while this node is connected to a peer that supports such frames.
type UrgentQueue = Arc<Mutex<Option<mpsc::Sender<EncodedMessage>>>>;

/// The address at which the peer is connected over TCP. UDP datagrams go to the same address,
/// because UDP itself does not reveal which of the peer's addresses works.
type ConnectedAddress = Arc<AtomicCell<Option<SocketAddr>>>;

/// A function that starts the task which connects to a peer and sends the queued messages. Its
/// arguments are the peer's number, the peer's address, and the receiving end of the queue.
type StartSenderTask = dyn Fn(u64, String, PeerQueueReceiver) + Send + Sync;

/// The queues to all peers, for one transport. Clones share the queues.
#[derive(Clone)]
pub struct PeerQueues {
    memory: Gauge,
    /// The number of this node.
    node: u64,
    /// The address and the queue of each peer.
    queues: Arc<RwLock<BTreeMap<Id, (String, PeerQueue)>>>,
    start_task: Arc<StartSenderTask>,
    pub(crate) links: Arc<Links>,
    pub(crate) side_channels: Arc<SideChannels>,
}

impl PeerQueues {
    /// Creates a queue for each peer in `book`. For each new queue, `start_task` is called with the
    /// peer's number, its address and the queue's receiving end.
    pub(crate) fn new(
        book: &AddressBook,
        memory: Gauge,
        start_task: impl Fn(u64, String, PeerQueueReceiver) + Send + Sync + 'static,
    ) -> PeerQueues {
        let node = book.me.from;
        let queues = PeerQueues {
            node,
            memory,
            queues: Arc::default(),
            start_task: Arc::new(start_task),
            links: Arc::default(),
            side_channels: Arc::default(),
        };
        queues.update_peers(&book.addresses);
        queues
    }

    fn read_lock_queues(&self) -> RwLockReadGuard<'_, BTreeMap<Id, (String, PeerQueue)>> {
        self.queues.read()
    }

    /// Updates the queues to match `addresses`: drops those of peers that left or moved, and
    /// creates the missing ones.
    pub(crate) fn update_peers(&self, addresses: &BTreeMap<u64, String>) {
        let number = |id: &Id| usize::from(*id) as u64;
        let mut queues = self.queues.write();
        // The task of a queue ends when the queue is dropped.
        queues.retain(|id, (address, _)| addresses.get(&number(id)) == Some(address));
        for (node, address) in addresses {
            queues.entry(Id::from(*node as usize)).or_insert_with(|| {
                let (queue, end) = PeerQueue::new(self, *node);
                (self.start_task)(*node, address.clone(), end);
                (address.clone(), queue)
            });
        }
    }

    pub(crate) fn push<'a>(&self, dst: Id, encoded: impl Iterator<Item = &'a EncodedMessage> + Clone) {
        match self.read_lock_queues().get(&dst) {
            Some((_, queue)) => queue.push(dst, encoded),
            None => {
                let node = usize::from(dst);
                count_and_log_dropped(
                    "unknown_peer",
                    format_args!("messages to node {node}, which is not a peer of this node"),
                );
            }
        }
    }

    /// Queues a frame that overtakes the queued messages. Returns false if it is dropped.
    pub(crate) fn push_urgent(&self, dst: Id, frame: EncodedMessage) -> bool {
        self.read_lock_queues().get(&dst).is_some_and(|(_, queue)| {
            let urgent = queue.urgent.lock();
            urgent.as_ref().is_some_and(|it| {
                // The more frames are already queued, the smaller a new frame must be. This bounds
                // the total size of the queue to a few MiB.
                frame.len().saturating_mul(URGENT_FRAMES_MAX - it.capacity()) <= URGENT_BYTES_BUDGET
                    && it.try_send(frame).is_ok()
            })
        })
    }

    /// Returns the address at which `dst` is connected.
    pub(crate) fn connected_address(&self, dst: Id) -> Option<SocketAddr> {
        self.read_lock_queues().get(&dst)?.1.connected_address.load()
    }

    /// Tells the UDP queue of `dst` at which address that peer is connected over TCP. UDP by itself
    /// does not reveal which of the peer's addresses works.
    pub(crate) fn set_connected_address(&self, dst: Id, address: Option<SocketAddr>) {
        if let Some((_, queue)) = self.read_lock_queues().get(&dst) {
            queue.connected_address.store(address);
        }
    }
}

/// The receiving end of the queue to one peer. It belongs to the task that sends the queued
/// messages.
pub(crate) struct PeerQueueReceiver {
    pub(crate) receiver: mpsc::Receiver<EncodedMessage>,
    writer: Arc<DirectWriter>,
    queued: Arc<QueuedBytes>,
    pub(crate) connected_address: ConnectedAddress,
    urgent: UrgentQueue,
    pub(crate) links: Arc<Links>,
    pub(crate) side_channels: Arc<SideChannels>,
}

/// At most this many messages wait for one peer.
const QUEUED_MESSAGES_MAX: usize = 16 * 1024;
/// The maximum number of urgent frames, which are sent ahead of ordinary messages, in the queue to
/// one peer.
const URGENT_FRAMES_MAX: usize = 8 * 1024;
/// Bounds the memory of one peer's queue of urgent frames, which are sent ahead of ordinary
/// messages. A new frame is dropped if its size in bytes, multiplied by the number of frames
/// already queued, exceeds this value.
const URGENT_BYTES_BUDGET: usize = 1 << 20;

impl PeerQueue {
    fn new(all: &PeerQueues, peer: u64) -> (PeerQueue, PeerQueueReceiver) {
        let PeerQueues { node, memory, links, side_channels, .. } = all.clone();
        let (sender, receiver) = mpsc::channel(QUEUED_MESSAGES_MAX);
        let gauge = crate::telemetry::metrics::peer_queue_bytes_gauge(node, peer);
        let queued = Arc::new(QueuedBytes { bytes: 0.into(), gauge });
        let writer = Arc::new(DirectWriter::default());
        let connected_address = ConnectedAddress::default();
        let urgent = UrgentQueue::default();
        let end = PeerQueueReceiver { receiver, writer, queued, connected_address, urgent, links, side_channels };
        let queued = end.queued.clone();
        let writer = end.writer.clone();
        let connected_address = end.connected_address.clone();
        let urgent = end.urgent.clone();
        let sent_bytes = metrics::counter!("paxos_peer_sent_bytes_total", group::labels_with_group(&[]));
        (PeerQueue { sent_bytes, memory, sender, queued, writer, connected_address, urgent }, end)
    }

    /// Writes encoded messages directly to the connection if possible, and queues them otherwise.
    /// Drops those that do not fit in the queue.
    fn push<'a>(&self, dst: Id, encoded: impl Iterator<Item = &'a EncodedMessage> + Clone) {
        // Locked until all messages are written or queued, so that messages of several threads keep
        // their order.
        let mut owner = self.writer.lock();
        match owner.try_write_directly(encoded.clone(), &self.sent_bytes) {
            DirectWriteProgress::All => {}
            // The connection took only part of the bytes. Queue an empty message to wake the
            // sending task, which then writes the remainder.
            DirectWriteProgress::Part => self.enqueue_or_drop(dst, EncodedMessage::new()),
            DirectWriteProgress::Nothing => encoded.for_each(|message| self.enqueue_or_drop(dst, message.clone())),
        }
    }

    fn enqueue_or_drop(&self, dst: Id, encoded: EncodedMessage) {
        let bytes_max = self.memory.share(shares::PEER_QUEUE, QUEUED_BYTES_MAX);
        if !self.queued.try_add(&encoded, bytes_max) {
            log_queue_full(dst, bytes_max);
        } else if let Err(TrySendError::Full(message) | TrySendError::Closed(message)) = self.sender.try_send(encoded) {
            self.queued.subtract(&message);
            log_queue_full(dst, bytes_max);
        }
    }
}

fn log_queue_full(dst: Id, bytes: usize) {
    let limit = format!("the queue's limit is {QUEUED_MESSAGES_MAX} messages or about {bytes} bytes");
    count_and_log_dropped("queue_full", format_args!("the queue to node {dst:?} is full: {limit}"));
}

impl PeerQueueReceiver {
    /// Opens, for a new connection, the queue of frames that overtake ordinary messages. The queue
    /// stays empty unless the peer supports such frames (`is_supported`).
    pub(crate) fn open_urgent_queue(&self) -> mpsc::Receiver<EncodedMessage> {
        let (sender, receiver) = mpsc::channel(URGENT_FRAMES_MAX);
        *self.urgent.lock() = Some(sender);
        receiver
    }

    /// If nothing is queued, lends `stream` to the threads that send messages, so that they can
    /// write to it directly.
    pub(crate) fn lend_connection(&self, stream: &mut Option<MaybeTlsWriteHalf>, seal: Seal) {
        // While this lock is held, no other thread can queue a message.
        let mut owner = self.writer.lock();
        if self.receiver.is_empty()
            && let Some(stream) = stream.take()
        {
            *owner = StreamOwner::Senders(stream, seal, Vec::new());
        }
    }

    /// Ends direct writes by other threads, and gives the connection back to the queue task.
    /// Returns the connection with any bytes that those threads left unwritten, which must be sent
    /// first. Returns `None` if the connection was not lent to them.
    pub(crate) fn take_back_connection(&self) -> Option<(MaybeTlsWriteHalf, Vec<u8>)> {
        self.writer.lock().take_back_connection()
    }

    /// Subtracts the size of `message`, which was taken from the queue, from the total of queued
    /// bytes.
    pub(crate) fn mark_dequeued(&self, message: &EncodedMessage) {
        self.queued.subtract(message);
    }

    /// Drops all queued messages, since the peer could not be reached. Dropping them is safe,
    /// because the replica resends any message that is still needed.
    pub(crate) fn discard_queued_messages(&mut self) {
        while let Ok(message) = self.receiver.try_recv() {
            self.mark_dequeued(&message);
            // An empty message was only there to wake the queue task.
            if !message.is_empty() {
                count_dropped("not_connected");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicU64;

    #[test]
    fn queued_bytes_are_bounded_and_leave_the_gauge_with_their_queue() {
        let gauge = Arc::new(AtomicU64::new(0));
        let queued = QueuedBytes { bytes: 0.into(), gauge: metrics::Gauge::from_arc(gauge.clone()) };
        let messages = [QUEUED_BYTES_MAX - 3, 3, 1, 0].map(|bytes| EncodedMessage::from(vec![0; bytes]));
        assert_eq!(
            messages.each_ref().map(|message| queued.try_add(message, QUEUED_BYTES_MAX)),
            [true, true, false, true]
        );
        queued.subtract(&messages[0]);
        assert_eq!(f64::from_bits(gauge.load(Relaxed)), 3.0);
        drop(queued);
        assert_eq!(f64::from_bits(gauge.load(Relaxed)), 0.0);
    }
}
