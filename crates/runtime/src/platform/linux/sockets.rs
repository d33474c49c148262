//! Socket options and addresses.

use socket2::SockRef;
use std::ffi::OsStr;
use std::io;
use std::os::fd::AsFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::time::Duration;

/// Ends a TCP connection if sent data stays unacknowledged, or the peer's receive window stays
/// full, for the time `limit`.
pub(crate) fn set_stall_timeout(socket: &impl AsFd, limit: Duration) -> io::Result<()> {
    SockRef::from(socket).set_tcp_user_timeout(Some(limit))
}

/// Makes a TCP socket writable only while the kernel holds fewer unsent `bytes` for it.
pub fn limit_unsent_bytes(socket: &impl AsFd, bytes: u32) -> io::Result<()> {
    SockRef::from(socket).set_tcp_notsent_lowat(bytes)
}

/// The address of a Unix socket: a path, or `@` and the name of an abstract socket.
pub fn unix_address(name: &OsStr) -> io::Result<SocketAddr> {
    match name.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(name),
    }
}
