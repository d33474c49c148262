//! A Unix socket on which a node listens for clients, and its file.

#![allow(clippy::disallowed_types, reason = "this module manages the file of a Unix socket")]

use socket2::{Domain, SockAddr, Socket, Type};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use tokio::net::UnixListener;

/// A listening Unix socket. Dropping it removes its file.
#[derive(Debug)]
pub(super) struct UnixSocket {
    pub(super) listener: UnixListener,
    path: PathBuf,
}

impl UnixSocket {
    /// Listens at `path`. Replaces a socket file that a killed process left behind, but never
    /// another kind of file or a socket in use.
    pub(super) fn bind(path: &Path) -> io::Result<UnixSocket> {
        if is_stale_socket_file(path) {
            fs::remove_file(path)?;
        }
        Ok(UnixSocket { listener: UnixListener::bind(path)?, path: path.to_owned() })
    }
}

impl Drop for UnixSocket {
    fn drop(&mut self) {
        // Ignore an error: if the socket file remains, the next start replaces it.
        let _ = fs::remove_file(&self.path);
    }
}

/// Whether `path` is a socket file on which no process listens.
fn is_stale_socket_file(path: &Path) -> bool {
    let connect = || {
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        // Do not block: `connect` would wait if a listener exists and its backlog is full.
        socket.set_nonblocking(true)?;
        socket.connect(&SockAddr::unix(path)?)
    };
    fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket())
        && connect().is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}
