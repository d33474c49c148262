//! The queues between a node's voter for leases and its connections. The transport fills and
//! empties them: see `transport/peers/reverse.rs`.

use super::side_frame::{LEASE_MESSAGE_BYTES_MAX, LeaseMessage};
use bytes::Bytes;
use parking_lot::Mutex;
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// The most bytes that wait for one peer. Each frame counts with [`QUEUED_FRAME_OVERHEAD_BYTES`].
const QUEUED_BYTES_MAX: usize = 4 << 20;
const QUEUED_FRAME_OVERHEAD_BYTES: usize = 128;

/// The function that handles the messages of all peers.
type LeaseMessageHandler = Arc<dyn Fn(Id, LeaseMessage) + Send + Sync>;
/// An encoded frame, with its share of the queue's bytes.
type QueuedFrame = (Bytes, OwnedSemaphorePermit);

/// Carries the messages about leases to and from all peers.
#[derive(Default)]
pub struct LeaseChannels {
    queues: Mutex<BTreeMap<Id, PeerQueue>>,
    handler: Mutex<Option<LeaseMessageHandler>>,
}

struct PeerQueue {
    frames: mpsc::UnboundedSender<QueuedFrame>,
    /// Bounds the queue, with a permit for each byte.
    free_bytes: Arc<Semaphore>,
}

impl LeaseChannels {
    /// Sets the function that handles arriving messages. Without one, they are dropped.
    pub fn set_handler(&self, handler: Option<LeaseMessageHandler>) {
        *self.handler.lock() = handler;
    }

    pub(crate) fn deliver(&self, peer: Id, message: LeaseMessage) {
        let handler = self.handler.lock().clone();
        if let Some(handle) = handler {
            handle(peer, message);
        }
    }

    /// Queues an encoded message. Returns false if it is dropped, because `peer` is not connected
    /// or does not read.
    pub fn send(&self, peer: Id, frame: Bytes) -> bool {
        let queues = self.queues.lock();
        let Some(queue) = queues.get(&peer).filter(|_| frame.len() <= LEASE_MESSAGE_BYTES_MAX) else { return false };
        let bytes = (frame.len() + QUEUED_FRAME_OVERHEAD_BYTES) as u32;
        let permit = queue.free_bytes.clone().try_acquire_many_owned(bytes);
        permit.is_ok_and(|permit| queue.frames.send((frame, permit)).is_ok())
    }

    /// Returns the frames for `peer` from now on. That closes the queue of an earlier connection.
    pub(crate) fn open_queue(&self, peer: Id) -> mpsc::UnboundedReceiver<QueuedFrame> {
        let (frames, queued) = mpsc::unbounded_channel();
        let mut queues = self.queues.lock();
        queues.retain(|_, queue| !queue.frames.is_closed());
        queues.insert(peer, PeerQueue { frames, free_bytes: Semaphore::new(QUEUED_BYTES_MAX).into() });
        queued
    }
}
