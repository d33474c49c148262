//! The HTTP/2 receive windows of one connection.
//!
//! A client sends one stream window in a round trip, so a large request needs a wide one. But each
//! call that waits buffers its whole window, so a burst of calls needs narrow ones. `h2` has one
//! size for all streams, and a connection switches between two states:
//!
//! - **Narrow.** The connection window grows by the unread bytes, so that no stream waits for the
//!   window that others have used.
//! - **Wide**, after a large request got its memory, and while the calls keep up. The connection
//!   window is fixed, and bounds what arrives before the client learns of a narrow window. Only so
//!   many connections are wide that their windows fit in half of what all may hold.

use crate::api::shares::Share;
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

/// How long a connection stays wide after its last large request has begun, if no other could
/// become wide meanwhile.
const WIDE_TIME: Duration = Duration::from_secs(10);
/// The largest window that HTTP/2 allows.
const WINDOW_MAX: usize = i32::MAX as usize;

pub(super) struct Windows {
    /// The two sizes of a stream window. The wide one is also the least connection window.
    pub(super) narrow: u32,
    pub(super) wide: u32,
    is_wide: bool,
    of_connection: u32,
    /// The right to be wide, and its end.
    permit: Option<(SemaphorePermit<'static>, Pin<Box<Sleep>>)>,
}

impl Windows {
    pub(super) fn new(memory: Gauge) -> Windows {
        let narrow = memory.share(shares::NARROW_WINDOW, 256 << 10).max(64 << 10) as u32;
        let wide = memory.share(shares::WIDE_WINDOW, 8 << 20).max(1 << 20) as u32;
        Windows { narrow, wide, is_wide: false, of_connection: wide, permit: None }
    }

    /// Adapts the windows to the calls of `share`, and wakes the task if `h2` must tell the client.
    pub(super) fn adapt<S>(&mut self, cx: &mut Context<'_>, connection: &mut Connection<S, Bytes>, share: &Share)
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let permits = || share.pools.window_permits(self.wide);
        if share.take_largest_upload() >= self.narrow as usize {
            let kept = self.permit.take().map(|(permit, _)| permit);
            let permit = kept.or_else(|| share.pools.wide_windows.try_acquire_many(permits()).ok());
            self.permit = permit.map(|permit| (permit, Box::pin(sleep(WIDE_TIME))));
        }
        self.permit.take_if(|(_, end)| {
            if end.as_mut().poll(cx).is_ready() && share.pools.wide_windows.available_permits() >= permits() as usize {
                end.set(sleep(WIDE_TIME));
            }
            end.as_mut().poll(cx).is_ready()
        });
        let unread = share.unread();
        let wide = self.wide as usize;
        let is_wide = self.permit.is_some() && unread <= if self.is_wide { wide / 2 } else { wide / 8 };
        let of_streams = if is_wide { self.wide } else { self.narrow };
        // This fails until the client has acknowledged the previous size.
        if is_wide != self.is_wide && connection.set_initial_window_size(of_streams).is_ok() {
            self.is_wide = is_wide;
            cx.waker().wake_by_ref();
        }
        let of_connection = if self.is_wide { self.wide } else { (wide + unread).min(WINDOW_MAX) as u32 };
        if std::mem::replace(&mut self.of_connection, of_connection) != of_connection {
            connection.set_target_window_size(of_connection);
        }
    }
}
