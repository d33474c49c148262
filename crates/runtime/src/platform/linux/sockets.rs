//! Socket options and addresses.

use socket2::SockRef;
use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::time::Duration;

/// Ends a TCP connection if sent data stays unacknowledged, or the peer's receive window stays
/// full, for the time `limit`.
pub(crate) fn set_stall_timeout(socket: &impl AsFd, limit: Duration) -> io::Result<()> {
    SockRef::from(socket).set_tcp_user_timeout(Some(limit))
}

/// Makes a TCP socket writable only while the kernel holds fewer than `bytes` unsent bytes for it.
pub fn limit_unsent_bytes(socket: &impl AsFd, bytes: u32) -> io::Result<()> {
    SockRef::from(socket).set_tcp_notsent_lowat(bytes)
}

/// Parses the address of a Unix socket: a path, or `@` and the name of an abstract socket.
pub fn parse_unix_socket_address(name: &OsStr) -> io::Result<SocketAddr> {
    match name.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(name),
    }
}

/// Returns how long the remote host has been silent although TCP has repeatedly retransmitted to it
/// or probed it. Returns zero if TCP has not retried repeatedly yet, or if the host answers but its
/// receive window is full. Returns `None` if no data is waiting to be sent or acknowledged.
pub fn remote_host_silence_duration(socket: &impl AsFd) -> Option<Duration> {
    // SAFETY: the struct consists of integers.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut bytes = size_of_val(&info) as libc::socklen_t;
    let socket = socket.as_fd().as_raw_fd();
    // SAFETY: the call writes at most `bytes` bytes to `info`.
    let status =
        unsafe { libc::getsockopt(socket, libc::IPPROTO_TCP, libc::TCP_INFO, (&raw mut info).cast(), &mut bytes) };
    if status != 0 || info.tcpi_unacked == 0 && info.tcpi_backoff == 0 && info.tcpi_probes == 0 {
        return None;
    }
    // While the remote host's receive window is full, TCP probes it at intervals of up to two
    // minutes. So a single unanswered probe does not prove that the host is down.
    let is_repeated = info.tcpi_retransmits >= 2 || info.tcpi_probes >= 2;
    Some(Duration::from_millis(if is_repeated { info.tcpi_last_ack_recv.into() } else { 0 }))
}
