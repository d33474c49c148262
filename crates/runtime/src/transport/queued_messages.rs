//! Tracks the messages in the send queue for one peer, to limit their total size and drop
//! duplicates.
//!
//! A message that is already in the queue is not added again. The replica resends unanswered
//! messages, and a slow peer would otherwise have to read many copies before anything new.

use super::codec::MESSAGE_MAX;
use crate::memory;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// At most this many bytes wait for one peer: the largest message and several small ones.
pub(super) const QUEUED_BYTES: usize = MESSAGE_MAX + (8 << 20);

/// The messages that are queued for one peer. Clones share the same set of messages. A gauge
/// reports the total size of these messages in bytes.
#[derive(Clone)]
pub(super) struct QueuedMessages {
    account: Arc<Mutex<Account>>,
}

struct Account {
    gauge: metrics::Gauge,
    bytes: usize,
    /// The full bytes of each queued message, to detect duplicates. Comparing them is cheap: two
    /// different messages mostly differ within their first bytes, in the ballot or the slot.
    messages: BTreeSet<Arc<[u8]>>,
}

/// The queue to a peer that was removed or has moved is dropped with its messages.
impl Drop for Account {
    fn drop(&mut self) {
        self.gauge.decrement(self.bytes as f64);
    }
}

/// Whether a message may be queued.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Added {
    /// The message may be queued, and is counted now.
    Queued,
    /// The message must not be queued, since the same message waits already.
    Duplicate,
    /// The message must not be queued, since more than [`QUEUED_BYTES`] would wait.
    TooMuch,
}

impl QueuedMessages {
    pub(super) fn new(gauge: metrics::Gauge) -> Self {
        QueuedMessages { account: Arc::new(Mutex::new(Account { gauge, bytes: 0, messages: BTreeSet::new() })) }
    }

    fn account(&self) -> MutexGuard<'_, Account> {
        self.account.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts `message`, if it may be queued. An empty message always may.
    pub(super) fn add(&self, message: &Arc<[u8]>) -> Added {
        if message.is_empty() {
            return Added::Queued;
        }
        let mut account = self.account();
        if account.messages.contains(message) {
            return Added::Duplicate;
        }
        // A node with little memory queues less, but any one message.
        if account.bytes + message.len() > QUEUED_BYTES || account.bytes > memory::part(16, QUEUED_BYTES) {
            return Added::TooMuch;
        }
        account.messages.insert(message.clone());
        account.bytes += message.len();
        account.gauge.increment(message.len() as f64);
        Added::Queued
    }

    /// Records that `message` has left the queue.
    pub(super) fn take(&self, message: &[u8]) {
        if !message.is_empty() {
            let mut account = self.account();
            account.messages.remove(message);
            account.bytes -= message.len();
            account.gauge.decrement(message.len() as f64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering};

    #[test]
    fn a_dropped_queue_leaves_nothing_in_the_gauge() {
        let gauge = Arc::new(AtomicU64::new(0));
        let bytes = || f64::from_bits(gauge.load(Ordering::Relaxed));
        let queued = QueuedMessages::new(metrics::Gauge::from_arc(gauge.clone()));
        queued.add(&b"abc"[..].into());
        assert_eq!(bytes(), 3.0);
        drop(queued);
        assert_eq!(bytes(), 0.0);
    }

    #[test]
    fn a_waiting_message_is_not_queued_twice_and_bytes_are_bounded() {
        let queued = QueuedMessages::new(metrics::Gauge::noop());
        let add = |message: &[u8]| queued.add(&message.into());
        let large = vec![1; QUEUED_BYTES - 3];
        assert_eq!(add(&large), Added::Queued);
        assert_eq!(add(b"abc"), Added::Queued);
        assert_eq!((add(b"d"), add(b"abc"), add(b"")), (Added::TooMuch, Added::Duplicate, Added::Queued));
        queued.take(&large);
        assert_eq!((add(b"abc"), add(b"abd")), (Added::Duplicate, Added::Queued));
        queued.take(b"abc");
        assert_eq!((add(b"abc"), add(b"abd")), (Added::Queued, Added::Duplicate));
        queued.take(b"abc");
        queued.take(b"abd");
        let left = queued.account.lock().unwrap();
        assert_eq!((left.bytes, left.messages.len()), (0, 0));
    }
}
