//! The thread that talks to peers.
//!
//! It is separate from the threads that serve clients. Encoding a large answer can occupy a client
//! thread for longer than an election timeout, and heartbeats would stay unread meanwhile.

use crate::node::thread_spawn_error;
use crate::telemetry::group;
use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use tokio::net::UdpSocket;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// The handle of the thread that does the network I/O with other nodes. Dropping the handle ends
/// the thread and all its tasks.
pub(crate) struct PeerThread {
    /// The handle of the peer thread's Tokio runtime, for spawning tasks on that thread.
    pub(crate) runtime: Handle,
    keep_alive: oneshot::Sender<()>,
    closed: oneshot::Receiver<()>,
}

impl PeerThread {
    pub(crate) fn start() -> Result<PeerThread, String> {
        let (keep_alive, ended) = oneshot::channel();
        let (open, closed) = oneshot::channel();
        let (handle_sender, handle_receiver) = std::sync::mpsc::sync_channel(1);
        let work = move || match Builder::new_current_thread().enable_io().enable_time().build() {
            Ok(runtime) => {
                let _ = handle_sender.send(Ok(runtime.handle().clone()));
                let _ = runtime.block_on(ended);
                // Do not wait for blocking tasks: the lookup of a peer's name cannot be cancelled.
                runtime.shutdown_background();
                drop(open);
            }
            Err(error) => drop(handle_sender.send(Err(format!("cannot start: {error}")))),
        };
        group::spawn_thread_in_group("peers", work).map_err(|error| thread_spawn_error(&error))?;
        let runtime =
            handle_receiver.recv().map_err(|_| "the thread that handles the connections to peers has panicked")??;
        Ok(PeerThread { runtime, keep_alive, closed })
    }

    /// Ends the thread, and waits until the sockets of its tasks are closed.
    pub(crate) async fn shut_down(self) {
        drop(self.keep_alive);
        let _ = self.closed.await;
    }

    /// Returns a duplicate of `socket` that is registered with this thread's runtime.
    pub(crate) fn register_socket(&self, socket: &UdpSocket) -> io::Result<Arc<UdpSocket>> {
        let _entered = self.runtime.enter();
        UdpSocket::from_std(socket.as_fd().try_clone_to_owned()?.into()).map(Arc::new)
    }
}
