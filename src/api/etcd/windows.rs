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

use crate::api::shares::ConnectionShare;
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
const WIDE_TIME: Duration = Duration::from_secs(10);
/// The largest window that HTTP/2 allows.
const WINDOW_MAX: usize = i32::MAX as usize;

pub(super) struct Windows {
    /// The default size of a stream's receive window, in bytes.
    pub(super) narrow: u32,
    /// The size of a stream's receive window while the client sends large requests, in bytes. It is
    /// also the minimum size of the connection's window.
    pub(super) wide: u32,
    is_wide: bool,
    connection_window: u32,
    /// The memory reserved for large receive windows. `None` if the connection must use small ones.
    permit: Option<WideWindowPermit>,
}

struct WideWindowPermit {
    memory: SemaphorePermit<'static>,
    expiry: Pin<Box<Sleep>>,
}

impl Windows {
    pub(super) fn new(memory: Gauge) -> Windows {
        let narrow = memory.share(shares::DEFAULT_HTTP2_WINDOW, 256 << 10).max(64 << 10) as u32;
        let wide = memory.share(shares::ENLARGED_HTTP2_WINDOW, 8 << 20).max(1 << 20) as u32;
        Windows { narrow, wide, is_wide: false, connection_window: wide, permit: None }
    }

    /// Resizes the receive windows, based on the connection's recent request sizes and on the bytes
    /// that its calls have not consumed yet, both of which `share` tracks. Wakes the task if `h2`
    /// must announce a new size to the client.
    pub(super) fn adapt<S>(
        &mut self,
        cx: &mut Context<'_>,
        connection: &mut Connection<S, Bytes>,
        share: &ConnectionShare,
    ) where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let permits = || share.pools.window_permits(self.wide);
        if share.take_largest_upload() >= self.narrow as usize {
            let existing = self.permit.take().map(|permit| permit.memory);
            let permit = existing.or_else(|| share.pools.wide_windows.try_acquire_many(permits()).ok());
            self.permit = permit.map(|memory| WideWindowPermit { memory, expiry: Box::pin(sleep(WIDE_TIME)) });
        }
        self.permit.take_if(|WideWindowPermit { expiry, .. }| {
            if expiry.as_mut().poll(cx).is_ready() && share.pools.wide_windows.available_permits() >= permits() as usize
            {
                expiry.set(sleep(WIDE_TIME));
            }
            expiry.as_mut().poll(cx).is_ready()
        });
        let unread = share.unread();
        let wide = self.wide as usize;
        // The threshold for leaving large windows is higher than that for entering them, so that
        // the connection does not switch back and forth.
        let unread_max = if self.is_wide { wide / 2 } else { wide / 8 };
        let is_wide = self.permit.is_some() && unread <= unread_max;
        let stream_window = if is_wide { self.wide } else { self.narrow };
        // `set_initial_window_size` fails until the client has acknowledged the previous size.
        if is_wide != self.is_wide && connection.set_initial_window_size(stream_window).is_ok() {
            self.is_wide = is_wide;
            cx.waker().wake_by_ref();
        }
        let connection_window = if self.is_wide { self.wide } else { (wide + unread).min(WINDOW_MAX) as u32 };
        if std::mem::replace(&mut self.connection_window, connection_window) != connection_window {
            connection.set_target_window_size(connection_window);
        }
    }
}
