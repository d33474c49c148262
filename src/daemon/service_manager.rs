//! Tells systemd, or another service manager with the protocol of `sd_notify`, when the node
//! serves, when it stops, and which node leads.
//!
//! The protocol is implemented here because the existing crates do not support abstract Unix
//! sockets, which containers use.

use std::env;
use std::ffi::OsStr;
use std::io;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

/// How long a service manager may take to accept a message.
const SEND_TIME: Duration = Duration::from_secs(1);

/// The node serves clients.
pub(crate) const READY: &str = "READY=1";
/// The node was asked to stop.
pub(crate) const STOPPING: &str = "STOPPING=1";

/// Whether a service manager wants to be told.
pub(crate) fn listens() -> bool {
    env::var_os("NOTIFY_SOCKET").is_some()
}

/// Sends `state` to the service manager, if there is one.
pub(crate) fn tell(state: &str) {
    let Some(socket) = env::var_os("NOTIFY_SOCKET") else { return };
    if let Err(error) = send(&socket, state) {
        tracing::warn!(?socket, %error, "cannot tell the service manager {state:?}");
    }
}

fn send(socket: &OsStr, state: &str) -> io::Result<()> {
    let sender = UnixDatagram::unbound()?;
    sender.set_write_timeout(Some(SEND_TIME))?;
    sender.send_to_addr(state.as_bytes(), &paxos_runtime::platform::unix_address(socket)?)?;
    Ok(())
}
