//! Notifies systemd, or another service manager that speaks the `sd_notify` protocol, when the node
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
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// The notification that the node is ready to serve clients.
pub(crate) const READY_NOTIFICATION: &str = "READY=1";
/// The notification that the node is shutting down.
pub(crate) const STOPPING_NOTIFICATION: &str = "STOPPING=1";

/// Returns whether a service manager expects notifications.
pub(crate) fn expects_notifications() -> bool {
    env::var_os("NOTIFY_SOCKET").is_some()
}

/// Sends `state` to the service manager, if there is one.
pub(crate) fn notify(state: &str) {
    let Some(socket) = env::var_os("NOTIFY_SOCKET") else { return };
    if let Err(error) = send_notification(&socket, state) {
        tracing::warn!(?socket, %error, "cannot send {state:?} to the service manager");
    }
}

fn send_notification(socket: &OsStr, state: &str) -> io::Result<()> {
    let sender = UnixDatagram::unbound()?;
    sender.set_write_timeout(Some(SEND_TIMEOUT))?;
    sender.send_to_addr(state.as_bytes(), &paxos_runtime::platform::parse_unix_socket_address(socket)?)?;
    Ok(())
}
