//! The thread that talks to peers.
//!
//! It is not one of those that serve clients. Encoding a large answer keeps such a thread for
//! longer than an election timeout, and heartbeats would wait unread.

use crate::node::no_thread;
use crate::telemetry::group;
use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use tokio::net::UdpSocket;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// The thread ends, with all its tasks, when this is dropped.
pub(crate) struct PeerThread {
    /// Spawns tasks on it.
    pub(crate) runtime: Handle,
    alive: oneshot::Sender<()>,
    closed: oneshot::Receiver<()>,
}

impl PeerThread {
    pub(crate) fn start() -> Result<PeerThread, String> {
        let (alive, ended) = oneshot::channel();
        let (open, closed) = oneshot::channel();
        let (tell, told) = std::sync::mpsc::sync_channel(1);
        let work = move || match Builder::new_current_thread().enable_io().enable_time().build() {
            Ok(runtime) => {
                let _ = tell.send(Ok(runtime.handle().clone()));
                let _ = runtime.block_on(ended);
                // The look-up of a peer's name cannot be cancelled.
                runtime.shutdown_background();
                drop(open);
            }
            Err(error) => drop(tell.send(Err(format!("cannot start: {error}")))),
        };
        group::spawn("peers", work).map_err(|error| no_thread(&error))?;
        let runtime = told.recv().map_err(|_| "the thread for peers has panicked")??;
        Ok(PeerThread { runtime, alive, closed })
    }

    /// Ends the thread, and waits until the sockets of its tasks are closed.
    pub(crate) async fn close(self) {
        drop(self.alive);
        let _ = self.closed.await;
    }

    /// The same socket, for which this thread waits.
    pub(crate) fn adopt(&self, socket: &UdpSocket) -> io::Result<Arc<UdpSocket>> {
        let _entered = self.runtime.enter();
        UdpSocket::from_std(socket.as_fd().try_clone_to_owned()?.into()).map(Arc::new)
    }
}
