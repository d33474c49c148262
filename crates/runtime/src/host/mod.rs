//! The one way in which a node uses its machine: tasks, threads, connections, clocks, random
//! numbers and free disk space.
//!
//! Normally each function here calls tokio or the operating system. Inside a simulated [`Process`]
//! it calls that process's [`Host`] instead, so that whole clusters can run on one thread with
//! tokio's paused clock. Clippy forbids the other ways to start a task, to connect or to read the
//! clock.
//!
//! Files are not part of this interface: a simulated node has real files.

mod datagram;
mod home;
mod per_process;
mod process;
mod stream;
mod wake_order;

pub(crate) use datagram::DatagramSocket;
pub use datagram::SimulatedUdpSocket;
pub use home::Home;
pub use per_process::PerProcess;
pub use process::Process;
pub use stream::{SimulatedListener, SimulatedStream, Stream};

use rand::distr::{Distribution, StandardUniform};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::any::Any;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant, UNIX_EPOCH};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::{JoinHandle, JoinSet};

/// The number of CPUs that a simulated machine reports.
const SIMULATED_CPUS: usize = 2;

/// A simulated attempt to connect.
pub type Connecting = Pin<Box<dyn Future<Output = io::Result<Arc<dyn SimulatedStream>>> + Send>>;

/// A simulated machine.
pub trait Host: Send + Sync {
    /// Returns the machine's IP address.
    fn address(&self) -> IpAddr;

    /// Is called before each poll of a task, and is pending while the machine is paused.
    fn poll_running(&self, cx: &mut Context<'_>) -> Poll<()>;

    /// Listens for connections at `port`, or at any free port if that is 0.
    fn listen(&self, port: u16) -> io::Result<Box<dyn SimulatedListener>>;

    /// Connects to `peer`.
    fn connect(&self, peer: SocketAddr) -> Connecting;

    /// Opens a UDP socket at `port`.
    fn bind_udp(&self, port: u16) -> io::Result<Arc<dyn SimulatedUdpSocket>>;

    /// Returns the machine's `Box<dyn Observer<M>>`, if it has one.
    fn observer(&self) -> Option<&(dyn Any + Send + Sync)>;

    /// Returns how long `work` takes if it begins now.
    fn duration_of(&self, work: Work) -> Duration;

    /// Returns a number that the simulation's seed determines.
    fn random(&self) -> u64;

    /// Returns the wall clock's time since 1970.
    fn unix_time(&self) -> Duration;

    /// Returns the free space of the disk that holds `path`, in bytes.
    fn free_disk_bytes(&self, path: &Path) -> u64;
}

/// Work that blocks a thread of a real node. A simulated node waits, and then does it at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// A commit with its sync.
    Commit,
    /// A checkpoint, which writes the journal's changes to LMDB.
    Checkpoint,
    /// A call of [`spawn_blocking`].
    Blocking,
}

/// Returns the simulated machine on which the caller runs, if any.
pub fn simulated() -> Option<Arc<dyn Host>> {
    Process::current().map(|process| process.host())
}

/// Whether the caller runs on a simulated machine.
pub fn is_simulated() -> bool {
    Process::current().is_some()
}

/// Returns the time of tokio's clock, which is the system's monotonic clock unless a test has
/// paused it.
pub fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Returns the wall clock's time since 1970, or zero if the clock is before that.
pub fn unix_time() -> Duration {
    simulated().map_or_else(|| UNIX_EPOCH.elapsed().unwrap_or_default(), |host| host.unix_time())
}

/// Returns a random value. In a simulation it follows from the seed, so it must be no secret.
pub fn random<T>() -> T
where
    StandardUniform: Distribution<T>,
{
    simulated().map_or_else(rand::random, |host| StdRng::seed_from_u64(host.random()).random())
}

/// Returns the number of CPUs that this process may use.
pub fn cpus() -> usize {
    if is_simulated() { SIMULATED_CPUS } else { std::thread::available_parallelism().map_or(1, usize::from) }
}

/// Starts a task. In a simulation, it belongs to the caller's process, and ends with it.
pub fn spawn<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    let (future, registration) = Process::adopt(Process::current(), future);
    #[allow(clippy::disallowed_methods, reason = "this is the one place that starts tasks")]
    let task = tokio::spawn(future);
    registration.complete(|| task.abort_handle());
    task
}

/// Like [`spawn`], and adds the task to `tasks`.
pub fn spawn_in<F>(tasks: &mut JoinSet<F::Output>, future: F)
where
    F: Future<Output: Send> + Send + 'static,
{
    let (future, registration) = Process::adopt(Process::current(), future);
    #[allow(clippy::disallowed_methods, reason = "this is the one place that starts tasks")]
    let task = tasks.spawn(future);
    registration.complete(|| task);
}

/// Runs `work` on a thread that may block. A simulation has no such threads, so there `work` must
/// not wait for another task: see [`blocking_channel`].
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    // Boxed, so that the code below is compiled once for each `T`, and not for each caller.
    spawn_boxed_blocking(Box::new(work))
}

fn spawn_boxed_blocking<T: Send + 'static>(work: Box<dyn FnOnce() -> T + Send>) -> JoinHandle<T> {
    if is_simulated() {
        return spawn(async move {
            simulate(Work::Blocking).await;
            work()
        });
    }
    #[allow(clippy::disallowed_methods, reason = "this is the one place that starts blocking tasks")]
    tokio::task::spawn_blocking(work)
}

/// In a simulation, waits for as long as `work` takes. Returns at once on a real machine.
pub(crate) async fn simulate(work: Work) {
    if let Some(duration) = simulated().map(|host| host.duration_of(work)).filter(|it| !it.is_zero()) {
        tokio::time::sleep(duration).await;
    }
}

/// The end of a channel through which a call of [`spawn_blocking`] sends its results.
pub struct BlockingSender<T>(mpsc::Sender<T>);

impl<T> BlockingSender<T> {
    /// Sends `value`, and blocks while the channel is full. Fails if the receiver was dropped.
    pub fn send(&self, value: T) -> Result<(), mpsc::error::SendError<()>> {
        let is_sent = if is_simulated() { self.0.try_send(value).is_ok() } else { self.0.blocking_send(value).is_ok() };
        if is_sent { Ok(()) } else { Err(mpsc::error::SendError(())) }
    }
}

/// Creates a channel for `capacity` values. In a simulation it has no bound, because the receiver
/// cannot run until the sender has ended.
pub fn blocking_channel<T>(capacity: usize) -> (BlockingSender<T>, mpsc::Receiver<T>) {
    let (sender, receiver) = mpsc::channel(if is_simulated() { Semaphore::MAX_PERMITS } else { capacity });
    (BlockingSender(sender), receiver)
}
