//! Socket options and addresses.

use super::c_status_to_io_result;
use std::ffi::{OsStr, c_int};
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::net::SocketAddr;
use std::time::Duration;

// TCP socket options from <netinet/tcp.h>. The values of the two timeouts are in seconds.
const PERSIST_TIMEOUT: c_int = 0x40;
const TCP_RXT_CONNDROPTIME: c_int = 0x80;
const TCP_NOTSENT_LOWAT: c_int = 0x201;

fn set_tcp_option(socket: &impl AsFd, option: c_int, value: u32) -> io::Result<()> {
    let socket = socket.as_fd().as_raw_fd();
    let bytes = size_of_val(&value) as libc::socklen_t;
    // SAFETY: `setsockopt` only reads `value`, and the length passed to it is the size of `value`.
    match c_status_to_io_result(unsafe {
        libc::setsockopt(socket, libc::IPPROTO_TCP, option, (&raw const value).cast(), bytes)
    }) {
        // macOS refuses to set options on a closed connection. Ignore the error, because the next
        // read or write reports that the connection is closed.
        Err(error) if matches!(error.raw_os_error(), Some(libc::EINVAL | libc::ECONNRESET)) => Ok(()),
        set => set,
    }
}

pub(crate) fn set_stall_timeout(socket: &impl AsFd, limit: Duration) -> io::Result<()> {
    let seconds = limit.as_millis().div_ceil(1000) as u32;
    set_tcp_option(socket, TCP_RXT_CONNDROPTIME, seconds)?;
    set_tcp_option(socket, PERSIST_TIMEOUT, seconds)
}

/// Makes a TCP socket writable only while the kernel holds fewer than `bytes` unsent bytes for it.
pub fn limit_unsent_bytes(socket: &impl AsFd, bytes: u32) -> io::Result<()> {
    set_tcp_option(socket, TCP_NOTSENT_LOWAT, bytes)
}

/// Returns the address of the Unix socket at a path. macOS has no abstract sockets.
pub fn parse_unix_socket_address(name: &OsStr) -> io::Result<SocketAddr> {
    SocketAddr::from_pathname(name)
}

/// Returns `None`, because macOS does not report how long a remote host has been silent. A dead
/// connection is detected only by TCP's own limit on retransmissions.
pub fn remote_host_silence_duration(_: &impl AsFd) -> Option<Duration> {
    None
}
