//! Detects that a client's host has stopped responding while sent data is unacknowledged.
//!
//! TCP sends keepalive probes only when all data is acknowledged. Otherwise it retransmits for
//! about 15 minutes. `TCP_USER_TIMEOUT` would shorten that time, but would also close the
//! connection of a live client that reads slowly.

use paxos_runtime::platform::remote_host_silence_duration;
use std::io;
use std::pin::Pin;
use std::task::Context;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

/// A connection ends when its client's host has acknowledged nothing for this long.
const UNRESPONSIVE_HOST_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between two checks. Checks run only while written data is unacknowledged.
const HOST_RESPONSE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct UnresponsiveHostCheck {
    next: Option<Pin<Box<Sleep>>>,
}

impl UnresponsiveHostCheck {
    pub(super) fn schedule_check_after_write(&mut self) {
        self.next.get_or_insert_with(|| Box::pin(sleep(HOST_RESPONSE_CHECK_INTERVAL)));
    }

    /// Fails if the client's host has acknowledged nothing for [`UNRESPONSIVE_HOST_TIMEOUT`].
    /// Otherwise it arranges for the task to be woken when the next check is due.
    pub(super) fn fail_if_unresponsive(&mut self, cx: &mut Context<'_>, socket: &TcpStream) -> io::Result<()> {
        while let Some(next) = &mut self.next
            && next.as_mut().poll(cx).is_ready()
        {
            match remote_host_silence_duration(socket) {
                Some(time) if time >= UNRESPONSIVE_HOST_TIMEOUT => {
                    // Set linger to zero, or the kernel would keep retransmitting after the socket
                    // is closed.
                    let _ = rustix::net::sockopt::set_socket_linger(socket, Some(Duration::ZERO));
                    return Err(io::ErrorKind::TimedOut.into());
                }
                Some(_) => next.as_mut().reset(Instant::now() + HOST_RESPONSE_CHECK_INTERVAL),
                None => self.next = None,
            }
        }
        Ok(())
    }
}
