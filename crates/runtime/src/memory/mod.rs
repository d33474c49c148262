//! Tracks the memory quota of a process, and how close its memory use is to that quota and to the
//! operating system's limit.
//!
//! Memory use is measured as the kernel measures it: as the anonymous pages of the process. To
//! enforce the quota, a program must call [`Gauge::measure_and_update_pressure`] frequently. Queues
//! and buffers are sized by the quota even if it never does: see [`shares`]. The quota changes with
//! the cgroup's limit, so do not cache the quota.
//!
//! If a quorum of nodes has more memory than this node, the data can outgrow this node's quota. The
//! node then keeps running until it nears the operating system's limit, at which point it stops
//! voting and serving. Its peers see only lost messages or a node that is down, so this module
//! affects liveness but not safety.

mod beside_node;
pub mod connections;
mod limits;
pub mod shares;

pub use beside_node::run_beside_node;

use crate::host;
use crate::platform;
use crossbeam_utils::atomic::AtomicCell;
use limits::{LimitSources, MemoryLimits};
use parking_lot::Mutex;
use rlimit::Resource;
use std::any::Any;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use tokio::sync::watch;

/// The message, with a remedy, for a node that has stopped voting and serving for lack of memory.
pub const INSUFFICIENT_MEMORY_MESSAGE: &str = "the node has too little memory for the data, so it neither votes nor serves. \
    Its store is intact: restart the node with more memory, and raise --memory-max-mib if that flag is set";

/// The memory that a running node needs in addition to its loaded data, in bytes.
const BASE_MEMORY_OVERHEAD_BYTES: u64 = 24 << 20;
/// While a node loads its data, memory use is measured each time this many bytes have been loaded.
const LOAD_CHECK_INTERVAL_BYTES: usize = 256 << 10;
/// How many copies of the largest request may be allocated between two measurements of memory use.
/// Each request is copied several times (as a request body, a peer message, a stored record and a
/// database page), and several requests may be in flight.
pub(crate) const REQUEST_COPIES_IN_MEMORY: u64 = 12;

/// How close memory use is to the quota. Each variant describes what a node does to save memory at
/// that pressure, in addition to what it does at the lower pressures.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemoryPressure {
    /// Less than 5/8 of the quota is used. The node does nothing to save memory.
    #[default]
    Low,
    /// At least 5/8 of the quota is used. The node takes snapshots early, to free its log.
    Tight,
    /// At least 7/8 of the quota is used. The node compacts old revisions, and disconnects clients
    /// that do not read their responses.
    Short,
    /// At least 15/16 of the quota is used. The node refuses writes that add values.
    Exhausted,
}

/// How much memory is left below the operating system's limit, compared with the
/// safety margin that the process tries to keep free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryHeadroom {
    /// The free memory is at least twice the safety margin.
    Enough,
    /// The free memory is less than twice the safety margin.
    Low,
    /// The free memory is less than the safety margin.
    Exhausted,
}

/// The memory pressure and the remaining headroom, as found by one call of
/// [`Gauge::measure_and_update_pressure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct MemoryReading {
    pressure: MemoryPressure,
    headroom: MemoryHeadroom,
}

/// A memory limit of the system, and the bytes that are free below it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SystemLimit {
    /// The bytes that are still free below the limit. This field comes first, so that the derived
    /// `Ord` sorts the limit with the fewest free bytes lowest.
    free: u64,
    limit: u64,
}

fn pressure_for_usage(bytes: u64, limit: u64) -> MemoryPressure {
    match bytes / (limit / 16).max(1) {
        ..10 => MemoryPressure::Low,
        10..14 => MemoryPressure::Tight,
        14 => MemoryPressure::Short,
        15.. => MemoryPressure::Exhausted,
    }
}

/// Returns how many bytes the process tries to keep free below the system's memory `limit`: a fifth
/// of the limit up to 48 MiB, but at least a 16th of the limit.
fn safety_margin_bytes(limit: u64) -> u64 {
    (limit / 16).max((limit / 5).min(48 << 20)).max(1)
}

/// Returns the bytes of anonymous memory that the process uses, if the system reports them.
pub fn used() -> Option<u64> {
    measure_process().map(|memory| memory.anonymous)
}

/// Measures the memory of this process. Simulated nodes share one process, so they get `None`.
fn measure_process() -> Option<platform::ProcessMemory> {
    if host::is_simulated() { None } else { platform::process_memory() }
}

/// Tracks the memory use and the quota of a process. All nodes in the process hold copies of one
/// gauge, which is never freed.
#[derive(Clone, Copy, Debug)]
pub struct Gauge(&'static GaugeState);

#[derive(Debug, Default)]
struct GaugeState {
    limits: AtomicCell<MemoryLimits>,
    sources: Mutex<LimitSources>,
    /// Held by the task that polls the cgroup's limit.
    poller: tokio::sync::Mutex<()>,
    /// Whether the default quota is enforced: see [`Gauge::enforce_default_quota`].
    is_enforced: AtomicBool,
    /// Bytes that count as used although they are not allocated yet: see
    /// [`Gauge::set_reserved_bytes`].
    reserved: AtomicU64,
    /// The size of the largest recent request or message, in bytes. Each measurement lowers the
    /// value by 1/128, so that old requests are gradually forgotten.
    largest_recent_bytes: AtomicU64,
    /// The latest memory measurement. Before the first one, the node does not react to the system's
    /// memory limit.
    reading: watch::Sender<Option<MemoryReading>>,
    load_failed_for_lack_of_memory: AtomicBool,
    pools: Mutex<Vec<&'static (dyn Any + Send + Sync)>>,
}

impl PartialEq for Gauge {
    fn eq(&self, other: &Gauge) -> bool {
        std::ptr::eq(self.0, other.0)
    }
}

impl Eq for Gauge {}
impl std::panic::RefUnwindSafe for GaugeState {}

impl Gauge {
    /// Creates a gauge. If `quota` is `None`, the quota is 3/4 of the process's memory limit or, if
    /// it has no limit, at most 4/5 of the machine's memory.
    pub fn new(quota: Option<u64>) -> Gauge {
        let sources = LimitSources::read_from_system(quota);
        let limits = AtomicCell::new(sources.limits());
        Gauge(Box::leak(Box::new(GaugeState { limits, sources: Mutex::new(sources), ..GaugeState::default() })))
    }

    /// Returns the memory quota of the process, in bytes. [`Gauge::limit`] is the limit that is
    /// actually enforced.
    pub fn quota_bytes(self) -> u64 {
        self.0.limits.load().quota
    }

    /// Returns a process-wide shared object of type `T`, such as a pool of buffers. All nodes that
    /// use this gauge get the same object. The first call for a type builds the object with
    /// `create`.
    pub fn get_or_create_shared_pool<T: Any + Send + Sync>(self, create: impl FnOnce() -> T) -> &'static T {
        let mut pools = self.0.pools.lock();
        pools.iter().find_map(|pool| pool.downcast_ref()).unwrap_or_else(|| {
            let pool: &'static T = Box::leak(Box::new(create()));
            pools.push(pool);
            pool
        })
    }

    /// Decides whether the node enforces the default memory quota, which is derived from the
    /// system's limits. Pass true for `is_new_store` if the store has had a quota since its
    /// creation: the default quota is then enforced. Otherwise, and before this call, only a quota
    /// that the operator has set is enforced.
    ///
    /// Returns the quota if the process is now limited to it, and `None` if the process may use
    /// more.
    pub fn enforce_default_quota(self, is_new_store: bool) -> Option<u64> {
        self.0.is_enforced.store(is_new_store, Relaxed);
        let limits = self.0.limits.load();
        Some(limits.quota).filter(|quota| *quota == self.effective_limit(limits))
    }

    /// Returns the number of bytes that the process may use.
    pub fn limit(self) -> u64 {
        self.effective_limit(self.0.limits.load())
    }

    fn effective_limit(self, MemoryLimits { quota, ceiling, .. }: MemoryLimits) -> u64 {
        // Stay below the system's limit by a margin. The system charges the process for more memory
        // than [`used`] reports, and kills the process without warning.
        let safe_max = ceiling.saturating_sub((ceiling / 16).max(48 << 20));
        if self.0.is_enforced.load(Relaxed) { quota } else { quota.max(safe_max) }
    }

    /// Returns the number of bytes that the process can still allocate before the system may kill
    /// it.
    pub fn allocatable_bytes(self) -> u64 {
        let ceiling = self.0.limits.load().ceiling;
        ceiling.saturating_sub(used().unwrap_or(0) + (ceiling / 10).min(24 << 20))
    }

    /// Returns the system limit that is closest to being reached: the limit on resident memory, or
    /// the limit on the data segment.
    fn nearest_system_limit(self) -> SystemLimit {
        let (used, mapped) = measure_process().map_or((0, 0), |memory| (memory.anonymous, memory.data));
        let used_max = self.system_limit_bytes();
        let mapped_max = Resource::DATA.get().map_or(u64::MAX, |(soft, _)| soft);
        let resident = SystemLimit { free: used_max.saturating_sub(used), limit: used_max };
        let data_segment = SystemLimit { free: mapped_max.saturating_sub(mapped), limit: mapped_max };
        resident.min(data_segment)
    }

    /// Counts `bytes` as used from now on, for a future allocation that cannot be refused. Replaces
    /// the previous reservation.
    pub fn set_reserved_bytes(self, bytes: u64) {
        self.0.reserved.store(bytes, Relaxed);
    }

    /// Records that a request or a message of `bytes` bytes has arrived. Only the largest recent
    /// size is kept. Further messages of that size may be in flight and can no longer be refused,
    /// so [`Gauge::measure_and_update_pressure`] keeps memory free for such messages.
    pub(crate) fn record_message_size(self, bytes: usize) {
        if bytes as u64 > self.0.largest_recent_bytes.load(Relaxed) {
            self.0.largest_recent_bytes.fetch_max(bytes as u64, Relaxed);
        }
    }

    /// Measures memory use and updates the [`MemoryPressure`]. If memory is scarce, first calls
    /// `purge`, which should return unused memory to the system. Returns roughly how many bytes the
    /// process can allocate before the pressure may rise.
    pub fn measure_and_update_pressure(self, purge: impl FnOnce()) -> u64 {
        let limit = self.limit();
        let largest_recent_bytes = self.0.largest_recent_bytes.load(Relaxed);
        // Estimate the memory that will be allocated soon: several copies of the largest recent
        // request. These copies can use the last 1/16 of the limit, which is kept free anyway, so
        // count only the excess.
        let expected = (REQUEST_COPIES_IN_MEMORY * largest_recent_bytes).saturating_sub(limit / 16).min(limit / 3)
            + self.0.reserved.load(Relaxed);
        self.0.largest_recent_bytes.fetch_sub(largest_recent_bytes / 128, Relaxed);
        if pressure_for_usage(used().unwrap_or(0) + expected, limit) > MemoryPressure::Low
            || self.headroom() != MemoryHeadroom::Enough
        {
            purge();
        }
        let used = used().unwrap_or(0);
        let SystemLimit { free, limit: system_limit } = self.nearest_system_limit();
        // A quota that the operator has set may exceed the system's limit. So the pressure also
        // rises when little memory is free below the system's limit.
        let (pressure_min, headroom) = match free / safety_margin_bytes(system_limit) {
            0 => (MemoryPressure::Exhausted, MemoryHeadroom::Exhausted),
            1 => (MemoryPressure::Tight, MemoryHeadroom::Low),
            _ => (MemoryPressure::Low, MemoryHeadroom::Enough),
        };
        let reading =
            Some(MemoryReading { pressure: pressure_for_usage(used + expected, limit).max(pressure_min), headroom });
        self.0.reading.send_if_modified(|before| std::mem::replace(before, reading) != reading);
        (limit / 2).saturating_sub(used).min(free.saturating_sub(2 * safety_margin_bytes(system_limit)))
    }

    /// Returns how close memory use was to the quota when it was last measured.
    pub fn pressure(self) -> MemoryPressure {
        self.0.reading.borrow().map_or(MemoryPressure::Low, |reading| reading.pressure)
    }

    /// Returns how much memory was left at the last measurement.
    pub fn headroom(self) -> MemoryHeadroom {
        self.0.reading.borrow().map_or(MemoryHeadroom::Enough, |reading| reading.headroom)
    }

    /// Waits until `wanted` returns true for the current pressure.
    pub async fn wait_for_pressure(self, wanted: impl Fn(MemoryPressure) -> bool) {
        let _ = self
            .0
            .reading
            .subscribe()
            .wait_for(|last| wanted(last.map_or(MemoryPressure::Low, |reading| reading.pressure)))
            .await;
    }

    /// Returns whether the system is about to kill the process for its memory use, or the process
    /// has reached a quota that the operator has set.
    pub(crate) fn is_at_hard_limit(self) -> bool {
        self.pressure() == MemoryPressure::Exhausted
            && used().is_some_and(|used| used / 15 >= self.0.limits.load().ceiling / 16)
    }

    /// Returns whether the process can allocate `bytes` and still have a reserve below the system's
    /// limit. `half_margins` is the size of that reserve: 0 for none, 1 for half the
    /// [`safety_margin_bytes`], and 2 for the whole margin.
    pub(crate) fn can_allocate(self, bytes: u64, half_margins: u64) -> bool {
        let SystemLimit { free, limit } = self.nearest_system_limit();
        self.0.reading.borrow().is_none() || free >= bytes + safety_margin_bytes(limit) / 2 * half_margins
    }

    /// Returns the maximum size of the journal (the write-ahead log), in bytes. The whole journal
    /// is held in memory while it is enlarged, so it must fit into the [`safety_margin_bytes`].
    pub(crate) fn journal_bytes_max(self) -> usize {
        self.0.reading.borrow().map_or(usize::MAX, |_| {
            let limit_mib = (self.nearest_system_limit().limit >> 20) as usize;
            (limit_mib / 32).max(1) << 20
        })
    }

    /// Fails unless the process can allocate `bytes` for the data that it is loading.
    pub(crate) fn check_memory_for_loading(self, bytes: u64) -> Result<(), String> {
        self.0.load_failed_for_lack_of_memory.fetch_or(!self.can_allocate(bytes, 0), Relaxed);
        if self.load_failed_for_lack_of_memory() { Err(INSUFFICIENT_MEMORY_MESSAGE.into()) } else { Ok(()) }
    }

    /// Returns a callback that the loader calls with the size of each record that it reads from
    /// disk. Each time another `LOAD_CHECK_INTERVAL_BYTES` have been read, the callback runs
    /// [`Gauge::check_memory_for_loading`].
    pub(crate) fn memory_checker_for_loading(self) -> impl FnMut(usize) -> Result<(), String> {
        let mut unmeasured = 0;
        move |bytes| {
            unmeasured = unmeasured % LOAD_CHECK_INTERVAL_BYTES + bytes;
            if unmeasured >= LOAD_CHECK_INTERVAL_BYTES {
                self.check_memory_for_loading(BASE_MEMORY_OVERHEAD_BYTES + bytes as u64)
            } else {
                Ok(())
            }
        }
    }

    /// Returns whether loading a node's data from disk has failed for lack of memory. If so,
    /// [`Gauge::check_memory_for_loading`] keeps failing until [`Gauge::wait_until_limit_exceeds`]
    /// returns.
    pub(crate) fn load_failed_for_lack_of_memory(self) -> bool {
        self.0.load_failed_for_lack_of_memory.load(Relaxed)
    }
}

/// The gauge of nodes that were given none. They all share it, and nothing updates its
/// measurements.
impl Default for Gauge {
    fn default() -> Gauge {
        static SHARED: std::sync::OnceLock<Gauge> = std::sync::OnceLock::new();
        *SHARED.get_or_init(|| Gauge::new(None))
    }
}
