//! Carries a program's own messages, which the replica never sees. The runtime does not read them.
//! The transport fills and empties the queues: see `transport/peers/reverse.rs`.

use super::side_frame::Lane;
use bytes::Bytes;
use parking_lot::Mutex;
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// The most bytes that wait for one peer. Each frame counts with [`QUEUED_FRAME_OVERHEAD_BYTES`].
const QUEUED_BYTES_MAX: usize = 4 << 20;
const QUEUED_FRAME_OVERHEAD_BYTES: usize = 128;

/// Handles the messages of all peers on one lane. Returns false for one that cannot be decoded.
type MessageHandler = Arc<dyn Fn(Id, &[u8]) -> bool + Send + Sync>;
/// An encoded frame, with its share of the queue's bytes.
type QueuedFrame = (Bytes, OwnedSemaphorePermit);

/// Carries a program's messages to and from all peers.
#[derive(Default)]
pub struct SideChannels {
    queues: Mutex<BTreeMap<Id, PeerQueue>>,
    handlers: [Mutex<Option<MessageHandler>>; 2],
}

/// Removes the handler of a lane when it is dropped.
#[must_use]
pub struct Listening<'a>(&'a Mutex<Option<MessageHandler>>);

impl Drop for Listening<'_> {
    fn drop(&mut self) {
        *self.0.lock() = None;
    }
}

struct PeerQueue {
    frames: mpsc::UnboundedSender<QueuedFrame>,
    /// Bounds the queue, with a permit for each byte.
    free_bytes: Arc<Semaphore>,
}

impl SideChannels {
    /// Passes the messages that arrive on `lane` to `handler`, until the result is dropped. Without
    /// a handler, they are lost.
    pub fn listen(&self, lane: Lane, handler: impl Fn(Id, &[u8]) -> bool + Send + Sync + 'static) -> Listening<'_> {
        let place = &self.handlers[lane as usize];
        *place.lock() = Some(Arc::new(handler));
        Listening(place)
    }

    /// Returns false if the message is malformed.
    pub(crate) fn deliver(&self, peer: Id, lane: Lane, payload: &[u8]) -> bool {
        let handler = self.handlers[lane as usize].lock().clone();
        handler.is_none_or(|handle| handle(peer, payload))
    }

    pub(super) fn send_in_reverse(&self, peer: Id, frame: Bytes) -> bool {
        let queues = self.queues.lock();
        let Some(queue) = queues.get(&peer) else { return false };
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
