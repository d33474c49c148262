//! A simulated machine. It has an address and a disk, and runs one process at a time.

use crate::Network;
use crate::datagram::UdpSocket;
use parking_lot::Mutex;
use paxos_runtime::host::{self, Connecting, Host, Process, SimulatedListener, SimulatedUdpSocket, Work};
use paxos_runtime::machine::RuntimeMachine;
use paxos_runtime::node::observer::Observer;
use std::any::Any;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use std::{fs, io};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// The free space of a disk whose size is not limited.
const AMPLE_FREE_BYTES: u64 = 1 << 40;
/// The wall clock when a network is created: 1 January 2030.
const UNIX_TIME_AT_START: Duration = Duration::from_secs(1_893_456_000);
/// A checkpoint takes as long as this many commits.
const COMMITS_PER_CHECKPOINT: u32 = 20;
/// How long work on a blocking thread takes.
const BLOCKING_WORK_TIME: Range<Duration> = Duration::ZERO..Duration::from_millis(3);

/// The properties of a machine's disk.
#[derive(Clone, Debug)]
pub struct Disk {
    /// How long a commit takes.
    pub commit_time: Range<Duration>,
    /// No commit that begins before this time ends before it.
    pub hangs_until: Option<Instant>,
    /// How many bytes the machine's directory may hold. The machine only reports its free space,
    /// and lets no write fail.
    pub capacity_bytes: Option<u64>,
}

impl Default for Disk {
    /// A large SSD.
    fn default() -> Disk {
        let commit_time = Duration::from_micros(500)..Duration::from_millis(2);
        Disk { commit_time, hangs_until: None, capacity_bytes: None }
    }
}

/// A simulated machine.
pub struct Machine {
    network: Network,
    address: IpAddr,
    directory: PathBuf,
    state: Mutex<MachineState>,
    observer: OnceLock<Box<dyn Any + Send + Sync>>,
    this: Weak<Machine>,
}

#[derive(Default)]
struct MachineState {
    /// The latest process, until all its tasks have ended.
    process: Option<Process>,
    is_running: bool,
    /// While the machine is paused, the tasks that want to run.
    paused: Option<Vec<Waker>>,
    disk: Disk,
}

/// Returns the total length of the files in and below `directory`.
fn bytes_in(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let bytes_of = |entry: fs::DirEntry| {
        let metadata = entry.metadata().ok()?;
        Some(if metadata.is_dir() { bytes_in(&entry.path()) } else { metadata.len() })
    };
    entries.filter_map(bytes_of).sum()
}

impl Machine {
    pub(crate) fn new(network: Network, address: IpAddr, directory: PathBuf) -> Arc<Machine> {
        Arc::new_cyclic(|this| Machine {
            network,
            address,
            directory,
            state: Mutex::default(),
            observer: OnceLock::new(),
            this: this.clone(),
        })
    }

    /// Returns the machine's IP address.
    pub fn address(&self) -> IpAddr {
        self.address
    }

    /// Returns the real directory that stands for the machine's disk.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Lets `observer` watch the machine's nodes. Only the first call has an effect.
    pub fn observe<M: RuntimeMachine>(&self, observer: Box<dyn Observer<M>>) {
        self.observer.get_or_init(|| Box::new(observer));
    }

    /// Starts a new process without tasks. The previous one must have [ended](Machine::ended).
    pub fn boot(&self) {
        let mut state = self.state.lock();
        assert!(state.process.is_none(), "the previous process on {} has not ended", self.address);
        state.process = self.this.upgrade().map(|this| Process::new(this));
        state.is_running = true;
        self.network.power_on(self.address);
    }

    /// Whether the machine has a process that has not been killed.
    pub fn is_running(&self) -> bool {
        self.state.lock().is_running
    }

    /// Starts a task in the machine's process.
    pub fn spawn<F>(&self, future: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let process = self.state.lock().process.clone().expect("the machine should have been booted");
        process.enter(|| host::spawn(future))
    }

    /// Kills the process. Its connections are closed, and its peers see that.
    pub fn kill(&self) {
        self.end_process(false);
    }

    /// Kills the process and silences the machine, until it is booted again.
    pub fn cut_power(&self) {
        self.end_process(true);
    }

    fn end_process(&self, loses_power: bool) {
        // Close the sockets first, so that the destructors of the tasks send nothing.
        self.network.close_sockets_of(self.address, loses_power);
        let mut state = self.state.lock();
        state.is_running = false;
        state.paused = None;
        let process = state.process.clone();
        drop(state);
        process.iter().for_each(Process::kill);
    }

    /// Waits until the process that was killed has released all its files.
    pub async fn ended(&self) {
        let process = self.state.lock().process.clone();
        if let Some(process) = process {
            process.ended().await;
        }
        self.state.lock().process = None;
    }

    /// Stops the process as `SIGSTOP` does. Its connections stay open, and fill their buffers.
    pub fn pause(&self) {
        let mut state = self.state.lock();
        if state.is_running {
            state.paused.get_or_insert_default();
        }
    }

    /// Lets a paused process go on.
    pub fn resume(&self) {
        let waiting = self.state.lock().paused.take();
        waiting.into_iter().flatten().for_each(Waker::wake);
    }

    /// Changes the properties of the disk.
    pub fn change_disk(&self, change: impl FnOnce(&mut Disk)) {
        change(&mut self.state.lock().disk);
    }

    /// Returns the total length of the machine's files.
    pub fn used_bytes(&self) -> u64 {
        bytes_in(&self.directory)
    }

    /// Returns the free space of the disk, if its size is limited.
    pub fn free_bytes(&self) -> Option<u64> {
        let capacity = self.state.lock().disk.capacity_bytes?;
        Some(capacity.saturating_sub(self.used_bytes()))
    }
}

impl Host for Machine {
    fn address(&self) -> IpAddr {
        self.address
    }

    fn poll_running(&self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(waiting) = &mut self.state.lock().paused else { return Poll::Ready(()) };
        waiting.push(cx.waker().clone());
        Poll::Pending
    }

    fn listen(&self, port: u16) -> io::Result<Box<dyn SimulatedListener>> {
        self.network.listen(self.address, port)
    }

    fn connect(&self, peer: SocketAddr) -> Connecting {
        Box::pin(self.network.clone().connect(self.address, peer))
    }

    fn bind_udp(&self, port: u16) -> io::Result<Arc<dyn SimulatedUdpSocket>> {
        UdpSocket::bind(&self.network, SocketAddr::new(self.address, port))
    }

    fn observer(&self) -> Option<&(dyn Any + Send + Sync)> {
        self.observer.get().map(|observer| &**observer)
    }

    fn duration_of(&self, work: Work) -> Duration {
        let Disk { commit_time, hangs_until, .. } = self.state.lock().disk.clone();
        let hang = hangs_until.map_or(Duration::ZERO, |end| end.saturating_duration_since(Instant::now()));
        match work {
            Work::Commit => hang + self.network.random_duration(&commit_time),
            Work::Checkpoint => hang + COMMITS_PER_CHECKPOINT * self.network.random_duration(&commit_time),
            Work::Blocking => self.network.random_duration(&BLOCKING_WORK_TIME),
        }
    }

    fn random(&self) -> u64 {
        self.network.random()
    }

    fn unix_time(&self) -> Duration {
        UNIX_TIME_AT_START + self.network.elapsed()
    }

    fn free_disk_bytes(&self, _: &Path) -> u64 {
        self.free_bytes().unwrap_or(AMPLE_FREE_BYTES)
    }
}
