//! A thread with a tokio runtime of its own, for tasks that must not depend on other threads.
//!
//! One talks to peers: encoding a large answer can occupy a client thread for longer than an
//! election timeout, and heartbeats would stay unread meanwhile. An embedded node has a second one
//! for its background tasks, because its host may drop its runtime, or not drive it.

use crate::host::{self, DatagramSocket, Process};
use crate::node::thread_spawn_error;
use crate::telemetry::group;
use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use tokio::net::UdpSocket;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// The handle of a thread that runs tasks. Dropping the handle ends the thread and all its tasks.
pub struct TaskThread(Kind);

enum Kind {
    Real {
        /// The handle of the thread's tokio runtime.
        runtime: Handle,
        /// The thread ends when this is dropped.
        keep_alive: Option<oneshot::Sender<()>>,
        closed: oneshot::Receiver<()>,
    },
    /// The tasks that the thread would run.
    Simulated(Process),
}

impl TaskThread {
    /// Starts a thread with this name.
    pub fn start(name: &str) -> Result<TaskThread, String> {
        if let Some(process) = Process::current() {
            return Ok(TaskThread(Kind::Simulated(process.new_task_group())));
        }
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
        group::spawn_thread_in_group(name, work).map_err(|error| thread_spawn_error(&error))?;
        let runtime = handle_receiver.recv().map_err(|_| format!("the thread `{name}` has panicked"))??;
        Ok(TaskThread(Kind::Real { runtime, keep_alive: Some(keep_alive), closed }))
    }

    /// Runs `work` on the calling thread. The tasks and sockets that it creates belong to this
    /// thread.
    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        match &self.0 {
            Kind::Real { runtime, .. } => {
                let _entered = runtime.enter();
                work()
            }
            Kind::Simulated(tasks) => tasks.enter(work),
        }
    }

    /// Runs `task` on this thread.
    pub fn spawn<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.enter(|| host::spawn(task))
    }

    /// Ends the thread, and waits until the sockets of its tasks are closed.
    pub(crate) async fn shut_down(mut self) {
        self.begin_shutdown();
        match &mut self.0 {
            Kind::Real { closed, .. } => drop(closed.await),
            Kind::Simulated(tasks) => tasks.ended().await,
        }
    }

    fn begin_shutdown(&mut self) {
        match &mut self.0 {
            Kind::Real { keep_alive, .. } => *keep_alive = None,
            Kind::Simulated(tasks) => tasks.kill(),
        }
    }

    /// Returns a duplicate of `socket` that is registered with this thread's runtime.
    pub(crate) fn register_socket(&self, socket: &UdpSocket) -> io::Result<DatagramSocket> {
        self.enter(|| {
            UdpSocket::from_std(socket.as_fd().try_clone_to_owned()?.into()).map(Arc::new).map(DatagramSocket::Real)
        })
    }
}

impl Drop for TaskThread {
    fn drop(&mut self) {
        self.begin_shutdown();
    }
}
