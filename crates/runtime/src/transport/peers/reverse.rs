//! Sends a program's messages against the direction of a connection.
//!
//! A node sends the replica's messages on the connections that it has made. There, a large value
//! can hold up everything behind it for seconds. The other direction of each connection carries
//! nothing else. So a node sends messages that cannot wait on the connection that the receiver has
//! made.

use crate::node::SideChannels;
use crate::node::side_frame::{Lane, SIDE_MESSAGE_BYTES_MAX, SideFrame};
use crate::telemetry::group;
use crate::tls::{MaybeTlsReadHalf, MaybeTlsWriteHalf};
use crate::wire::codec::{self, Seal};
use crate::wire::tcp_frames::{IDLE_TIMEOUT, read_frame};
use stateright::actor::Id;
use std::io;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::timeout;

/// The approximate number of bytes of queued frames that are combined into one write.
const WRITE_BATCH_BYTES: usize = 32 << 10;

impl SideChannels {
    /// Writes the frames for `peer` to `stream`, the connection that it has made. Returns when the
    /// connection breaks, or a newer one replaces it.
    pub(crate) async fn write_frames(&self, peer: Id, stream: &mut MaybeTlsWriteHalf, seal: Seal) -> io::Result<()> {
        let mut queued = self.open_queue(peer);
        let sent_bytes = metrics::counter!("paxos_peer_sent_bytes_total", group::labels_with_group(&[]));
        let mut buffer = Vec::new();
        while let Some((first, _)) = queued.recv().await {
            buffer.clear();
            codec::frame(&mut buffer, seal, &first);
            while buffer.len() < WRITE_BATCH_BYTES
                && let Ok((next, _)) = queued.try_recv()
            {
                codec::frame(&mut buffer, seal, &next);
            }
            sent_bytes.increment(buffer.len() as u64);
            timeout(IDLE_TIMEOUT, stream.write_all(&buffer)).await??;
        }
        Ok(())
    }

    /// Handles the frames that `peer` sends on `stream`, the connection that this node has made.
    /// Returns why the connection has ended. That shows at once when the peer closes it, before
    /// more messages are written and lost.
    pub(crate) async fn read_frames(&self, peer: Id, stream: MaybeTlsReadHalf, seal: Seal) -> io::Error {
        let received_bytes = metrics::counter!("paxos_peer_received_bytes_total", group::labels_with_group(&[]));
        let mut stream = BufReader::new(stream);
        loop {
            // This direction may be idle for any time. Only a frame that has begun has a timeout.
            if let Err(error) = stream.fill_buf().await {
                return error;
            }
            let body = match read_frame(&mut stream, seal, SIDE_MESSAGE_BYTES_MAX).await {
                Ok(body) => body,
                Err(error) => return error,
            };
            received_bytes.increment(body.len() as u64);
            let is_taken = matches!(SideFrame::decode(&body), Some(SideFrame::Program(Lane::Reverse, payload))
                if self.deliver(peer, Lane::Reverse, payload));
            if !is_taken {
                return io::Error::new(io::ErrorKind::InvalidData, "the peer has sent a malformed side message");
            }
        }
    }
}
