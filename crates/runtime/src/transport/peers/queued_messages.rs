//! Tracks the messages in the send queue for one peer, to limit their total size and drop
//! duplicates.
//!
//! A message that is already in the queue is not added again. The replica resends unanswered
//! messages, and a slow peer would otherwise have to read many copies before anything new.
//! A large message is also not added soon after it has left: its copies would fill the socket, and
//! a peer that decodes them more slowly than they come would never answer.

use crate::memory;
use crate::transport::wire::codec::{Encoded, MESSAGE_MAX};
use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// At most this many bytes wait for one peer: the largest message and several small ones.
pub(crate) const QUEUED_BYTES: usize = MESSAGE_MAX + (8 << 20);
/// From this size on, a message is large.
const LARGE_BYTES: usize = 512 << 10;
/// The least time between two copies of a large message. A receiver of a snapshot waits longer.
const COPY_PAUSE: Duration = Duration::from_secs(1);

/// Tells large messages apart by their beginning and their rough size. A sender's report at the end
/// may differ between copies.
fn mark_of(message: &[u8]) -> Option<(u32, usize)> {
    (message.len() >= LARGE_BYTES).then(|| (crc32fast::hash(&message[..64 << 10]), message.len() >> 10))
}

/// The messages that are queued for one peer. Clones share the same set of messages. A gauge
/// reports the total size of these messages in bytes.
#[derive(Clone)]
pub(crate) struct QueuedMessages {
    account: Arc<Mutex<Account>>,
}

struct Account {
    gauge: metrics::Gauge,
    bytes: usize,
    /// The full bytes of each queued message, to detect duplicates. Comparing them is cheap: two
    /// different messages mostly differ within their first bytes, in the ballot or the slot.
    messages: BTreeSet<Encoded>,
    /// The marks of the large messages that have left lately, and when. The oldest is first.
    left: VecDeque<((u32, usize), Instant)>,
}

/// The queue to a peer that was removed or has moved is dropped with its messages.
impl Drop for Account {
    fn drop(&mut self) {
        self.gauge.decrement(self.bytes as f64);
    }
}

/// Whether a message may be queued.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Added {
    /// The message may be queued, and is counted now.
    Queued,
    /// The message must not be queued, since the same message waits already, or has just left.
    Duplicate,
    /// The message must not be queued, since more than [`QUEUED_BYTES`] would wait.
    TooMuch,
}

impl QueuedMessages {
    pub(crate) fn new(gauge: metrics::Gauge) -> Self {
        QueuedMessages {
            account: Arc::new(Mutex::new(Account {
                gauge,
                bytes: 0,
                messages: BTreeSet::new(),
                left: VecDeque::new(),
            })),
        }
    }

    fn account(&self) -> MutexGuard<'_, Account> {
        self.account.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts `message`, if it may be queued. An empty message always may.
    pub(crate) fn add(&self, message: &Encoded) -> Added {
        if message.is_empty() {
            return Added::Queued;
        }
        let mut account = self.account();
        let is_recent = |mark| account.left.iter().any(|(other, at)| *other == mark && at.elapsed() < COPY_PAUSE);
        if mark_of(message).is_some_and(is_recent) || account.messages.contains(message) {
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
    pub(crate) fn take(&self, message: &Encoded) {
        if !message.is_empty() {
            let mut account = self.account();
            account.messages.remove(message);
            if let Some(mark) = mark_of(message) {
                account.left.retain(|(_, at)| at.elapsed() < COPY_PAUSE);
                account.left.push_back((mark, Instant::now()));
            }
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
    fn a_large_message_is_queued_again_only_after_a_pause() {
        let queued = QueuedMessages::new(metrics::Gauge::noop());
        let pass = |byte: u8, bytes: usize| {
            let message = vec![byte; bytes].into();
            (queued.add(&message) == Added::Queued).then(|| queued.take(&message)).is_some()
        };
        assert_eq!([1, 1].map(|byte| pass(byte, LARGE_BYTES - 1)), [true, true]);
        assert_eq!([1, 2, 1].map(|byte| pass(byte, LARGE_BYTES)), [true, true, false]);
        queued.account().left.iter_mut().for_each(|(_, at)| *at -= COPY_PAUSE);
        assert!(pass(1, LARGE_BYTES));
    }

    #[test]
    fn a_dropped_queue_leaves_nothing_in_the_gauge() {
        let gauge = Arc::new(AtomicU64::new(0));
        let bytes = || f64::from_bits(gauge.load(Ordering::Relaxed));
        let queued = QueuedMessages::new(metrics::Gauge::from_arc(gauge.clone()));
        queued.add(&b"abc".to_vec().into());
        assert_eq!(bytes(), 3.0);
        drop(queued);
        assert_eq!(bytes(), 0.0);
    }

    #[test]
    fn a_waiting_message_is_not_queued_twice_and_bytes_are_bounded() {
        let queued = QueuedMessages::new(metrics::Gauge::noop());
        let add = |message: &[u8]| queued.add(&message.to_vec().into());
        let take = |message: &[u8]| queued.take(&message.to_vec().into());
        let large = vec![1; QUEUED_BYTES - 3];
        assert_eq!(add(&large), Added::Queued);
        assert_eq!(add(b"abc"), Added::Queued);
        assert_eq!((add(b"d"), add(b"abc"), add(b"")), (Added::TooMuch, Added::Duplicate, Added::Queued));
        take(&large);
        assert_eq!((add(b"abc"), add(b"abd")), (Added::Duplicate, Added::Queued));
        take(b"abc");
        assert_eq!((add(b"abc"), add(b"abd")), (Added::Queued, Added::Duplicate));
        take(b"abc");
        take(b"abd");
        let left = queued.account.lock().unwrap();
        assert_eq!((left.bytes, left.messages.len()), (0, 0));
    }
}
