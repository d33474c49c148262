//! Sizes the HTTP/2 receive windows of one connection.
//!
//! A client can send one stream window per round trip, so a large request needs a large window. But
//! each queued call buffers a whole window, so a burst of calls needs small windows. `h2` has one
//! window size for all streams, so a connection switches between two states:
//!
//! - **Small windows.** The connection window grows by the number of unread bytes, so that no
//!   stream is blocked because other streams have used up the window.
//! - **Large windows.** This state begins when a large request is granted its memory, and lasts
//!   while the calls consume the data as fast as it arrives. The connection window is fixed, which
//!   bounds the data that arrives before the client learns of a switch to small windows. All large
//!   windows together may take half of the memory pool for connections.

use crate::api::shares::ConnectionMemoryShare;
use bytes::Bytes;
use h2::server::Connection;
use paxos_runtime::memory::Gauge;
use paxos_runtime::memory::shares;
use std::pin::Pin;
use std::task::Context;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::SemaphorePermit;
use tokio::time::{Sleep, sleep};

/// How long a connection may keep large receive windows after its last large request began. The
/// time is extended as long as enough memory remains for another connection to get large windows
/// too.
const LARGE_WINDOW_DURATION: Duration = Duration::from_secs(10);
/// The largest window that HTTP/2 allows.
const WINDOW_BYTES_MAX: usize = i32::MAX as usize;

pub(super) struct ReceiveWindows {
    /// The default size of a stream's receive window, in bytes.
    pub(super) small_window_bytes: u32,
    /// The size of a stream's receive window while the client sends large requests, in bytes. It is
    /// also the minimum size of the connection's window.
    pub(super) large_window_bytes: u32,
    uses_large_windows: bool,
    connection_window: u32,
    /// The memory reserved for large receive windows. `None` if the connection must use small ones.
    permit: Option<LargeWindowPermit>,
}

struct LargeWindowPermit {
    memory: SemaphorePermit<'static>,
    expiry: Pin<Box<Sleep>>,
}

impl ReceiveWindows {
    pub(super) fn new(memory: Gauge) -> ReceiveWindows {
        let small_window_bytes = memory.share(shares::DEFAULT_HTTP2_WINDOW, 256 << 10).max(64 << 10) as u32;
        let large_window_bytes = memory.share(shares::ENLARGED_HTTP2_WINDOW, 8 << 20).max(1 << 20) as u32;
        ReceiveWindows {
            small_window_bytes,
            large_window_bytes,
            uses_large_windows: false,
            connection_window: large_window_bytes,
            permit: None,
        }
    }

    /// Resizes the receive windows, based on two values that `share` tracks: the connection's
    /// recent request sizes, and the received bytes that its calls have not read yet. Wakes the
    /// task if `h2` must announce a new size to the client.
    pub(super) fn adjust_sizes<S>(
        &mut self,
        cx: &mut Context<'_>,
        connection: &mut Connection<S, Bytes>,
        share: &ConnectionMemoryShare,
    ) where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let permits = || share.pools.permits_for_receive_window(self.large_window_bytes);
        if share.take_largest_upload_bytes() >= self.small_window_bytes as usize {
            let existing = self.permit.take().map(|permit| permit.memory);
            let permit = existing.or_else(|| share.pools.large_window_memory.try_acquire_many(permits()).ok());
            self.permit =
                permit.map(|memory| LargeWindowPermit { memory, expiry: Box::pin(sleep(LARGE_WINDOW_DURATION)) });
        }
        self.permit.take_if(|LargeWindowPermit { expiry, .. }| {
            if expiry.as_mut().poll(cx).is_ready()
                && share.pools.large_window_memory.available_permits() >= permits() as usize
            {
                expiry.set(sleep(LARGE_WINDOW_DURATION));
            }
            expiry.as_mut().poll(cx).is_ready()
        });
        let unread_bytes = share.unread_bytes();
        let large_window_bytes = self.large_window_bytes as usize;
        // The threshold for leaving large windows is higher than that for entering them, so that
        // the connection does not switch back and forth.
        let unread_max = if self.uses_large_windows { large_window_bytes / 2 } else { large_window_bytes / 8 };
        let uses_large_windows = self.permit.is_some() && unread_bytes <= unread_max;
        let stream_window = if uses_large_windows { self.large_window_bytes } else { self.small_window_bytes };
        // `set_initial_window_size` fails until the client has acknowledged the previous size.
        if uses_large_windows != self.uses_large_windows && connection.set_initial_window_size(stream_window).is_ok() {
            self.uses_large_windows = uses_large_windows;
            cx.waker().wake_by_ref();
        }
        let connection_window = if self.uses_large_windows {
            self.large_window_bytes
        } else {
            (large_window_bytes + unread_bytes).min(WINDOW_BYTES_MAX) as u32
        };
        if std::mem::replace(&mut self.connection_window, connection_window) != connection_window {
            connection.set_target_window_size(connection_window);
        }
    }
}
