//! Lets the thread that sends a message write it to the connection itself.
//!
//! On this node, a *queue task* for each peer writes the messages that are queued for the peer.
//! Waking it for each message would cost time. So while nothing is queued, the queue task lends the
//! connection to the *senders*, the threads that send messages. A sender that cannot write
//! everything at once gives the connection back, and messages are queued again.

use crate::tls::MaybeTlsWriteHalf;
use crate::wire::codec::{self, EncodedMessage, Seal};
use parking_lot::Mutex;

/// The maximum number of bytes that a sending thread writes to the connection itself. Longer
/// messages are queued, so that they do not hold up that thread.
const DIRECT_WRITE_BYTES_MAX: usize = 64 << 10;

/// The present owner of the connection, which alone may write to it.
#[derive(Debug, Default)]
pub(crate) enum StreamOwner {
    /// The task that drains the peer's queue owns the connection, or there is no connection.
    #[default]
    Task,
    /// The connection is lent to the threads that send messages. Any of them may write while it
    /// holds the lock. The `Vec` is a reusable buffer.
    Senders(MaybeTlsWriteHalf, Seal, Vec<u8>),
    /// A sending thread has given the connection back, and the task that drains the queue has yet
    /// to pick it up. That task must first write the leftover bytes in the `Vec`.
    Returned(MaybeTlsWriteHalf, Vec<u8>),
}

/// A connection to a peer, which is written to either by the task that drains the peer's queue, or
/// directly by the threads that send messages.
pub(crate) type DirectWriter = Mutex<StreamOwner>;

/// How much of its messages a sending thread has written directly to the connection.
pub(crate) enum DirectWriteProgress {
    /// All messages are written.
    All,
    /// Some bytes are written, and the queue task must write the rest.
    Part,
    /// Nothing is written, so the messages must be queued.
    Nothing,
}

impl StreamOwner {
    /// Takes the connection back for the queue task. Returns it with any bytes that a sending
    /// thread left unwritten, which must be sent first. Returns `None` if the task already has the
    /// connection.
    pub(crate) fn take_back_connection(&mut self) -> Option<(MaybeTlsWriteHalf, Vec<u8>)> {
        match std::mem::take(self) {
            StreamOwner::Task => None,
            StreamOwner::Senders(stream, ..) => Some((stream, Vec::new())),
            StreamOwner::Returned(stream, rest) => Some((stream, rest)),
        }
    }

    /// Writes `messages` to the connection from the calling thread, unless the task that drains the
    /// peer's queue owns the connection. If they cannot all be written without blocking, hands the
    /// connection back to that task.
    pub(crate) fn try_write_directly<'a>(
        &mut self,
        messages: impl Iterator<Item = &'a EncodedMessage> + Clone,
        sent_bytes: &metrics::Counter,
    ) -> DirectWriteProgress {
        let (mut stream, seal, mut bytes) = match std::mem::take(self) {
            StreamOwner::Senders(stream, seal, buffer) => (stream, seal, buffer),
            other => {
                *self = other;
                return DirectWriteProgress::Nothing;
            }
        };
        let length: usize = messages.clone().map(|message| message.len()).sum();
        if length > DIRECT_WRITE_BYTES_MAX {
            *self = StreamOwner::Returned(stream, Vec::new());
            return DirectWriteProgress::Nothing;
        }
        bytes.clear();
        messages.for_each(|message| codec::frame(&mut bytes, seal, message));
        // If this fails, the queue task will see the same error, and connect again.
        let written = stream.try_write(&bytes);
        let count = written.accepted_bytes;
        sent_bytes.increment(count as u64);
        if written.is_flushed && count == bytes.len() {
            *self = StreamOwner::Senders(stream, seal, bytes);
            return DirectWriteProgress::All;
        }
        *self = StreamOwner::Returned(stream, bytes.split_off(count));
        DirectWriteProgress::Part
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "these tests use real sockets")]
mod tests {
    use super::*;
    use metrics::Counter;
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpStream};

    #[tokio::test]
    async fn bytes_that_a_sender_could_not_write_go_before_queued_messages() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut peer, _) = listener.accept().await.unwrap();
        let (_from_peer, to_peer) = stream.into_split();
        to_peer.writable().await.unwrap();
        let writer = DirectWriter::default();
        let message: EncodedMessage = vec![7; 10_000].into();
        assert!(
            matches!(
                writer.lock().try_write_directly([&message].into_iter(), &Counter::noop()),
                DirectWriteProgress::Nothing
            ),
            "there is no connection"
        );
        *writer.lock() = StreamOwner::Senders(to_peer.into(), Seal::NONE, Vec::new());
        let mut count = 1;
        while let DirectWriteProgress::All = writer.lock().try_write_directly([&message].into_iter(), &Counter::noop())
        {
            count += 1;
        }
        assert!(
            matches!(
                writer.lock().try_write_directly([&message].into_iter(), &Counter::noop()),
                DirectWriteProgress::Nothing
            ),
            "it is the task's turn"
        );
        let (mut to_peer, rest) = writer.lock().take_back_connection().expect("it was lent");
        assert!(writer.lock().take_back_connection().is_none());
        let writing = async move { to_peer.write_all(&rest).await };
        let mut arrived = Vec::new();
        let (written, read) = tokio::join!(writing, peer.read_to_end(&mut arrived));
        written.and(read).unwrap();
        let mut frame = Vec::new();
        codec::frame(&mut frame, Seal::NONE, &message);
        assert!(arrived == frame.repeat(count));
    }
}
