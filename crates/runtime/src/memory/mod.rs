//! The memory quota of a process, and how close the process is to it and to the system's limit.
//!
//! Memory use is measured as the kernel measures it: as the anonymous pages of the process. To
//! enforce the quota, a program must call [`Gauge::measure`] frequently. Queues and buffers are
//! sized by the quota even without that: see [`shares`]. The quota changes with the cgroup's limit,
//! so do not cache it.
//!
//! The data can outgrow the quota of a node that has less memory than the nodes of a quorum. Such a
//! node keeps running while it has headroom, and then stops taking part in its cluster. Its peers
//! see only lost messages or a node that is down, so this module affects liveness but not safety.

pub mod connections;
mod limits;
pub mod shares;

use crate::platform;
use crate::util::mutex::Mutex;
use crossbeam_utils::atomic::AtomicCell;
use limits::{LimitSources, Limits};
use rlimit::Resource;
use std::any::Any;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use tokio::sync::watch;

/// The message, with a remedy, for a node that has stopped taking part for lack of memory.
pub const INSUFFICIENT_MEMORY: &str = "it has too little memory for the data, so it neither votes nor serves. Its store is \
                             intact: start it again with more memory, and a higher --memory-max-mib if that is set";

/// The memory that a running node needs in addition to its loaded data, in bytes.
const BASE_OVERHEAD_BYTES: u64 = 24 << 20;
/// While a node loads its data, memory use is measured each time this many bytes have been loaded.
const LOAD_CHECK_INTERVAL_BYTES: usize = 256 << 10;
/// The number of copies of the largest request that may appear in memory between two measurements.
/// A request exists as a body, a message, a record and a page, and several may be in flight.
pub(crate) const REQUEST_COPIES: u64 = 12;
/// The memory that the deletion of a short key occupies until the history is trimmed, in bytes.
pub const DELETION_BYTES: u64 = 512;

/// Returns the memory that the deletion of `key` occupies until the history is trimmed, in bytes.
pub fn deletion_bytes(key: &[u8]) -> u64 {
    DELETION_BYTES + paxos_model::mvcc::long_key_bytes(key)
}

/// How close memory use is to the quota. At each level, a node also takes the measures of the lower
/// levels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pressure {
    /// The node takes no measures.
    #[default]
    Low,
    /// At least 5/8 of the quota is used. The node takes snapshots early, to free its log.
    Tight,
    /// At least 7/8 is used. The node trims its history, and disconnects clients that do not read
    /// their responses.
    Short,
    /// At least 15/16 is used. The node refuses writes that add values.
    Exhausted,
}

/// How much memory is left below the system's limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Headroom {
    Enough,
    /// Less than twice the safety margin is left.
    Low,
    /// Less than the safety margin is left.
    Exhausted,
}

/// The result of one measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Reading {
    pressure: Pressure,
    headroom: Headroom,
}

/// A memory limit of the system, and the bytes that are free below it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SystemLimit {
    /// Comes first, so that the smallest value is the limit that will be reached first.
    free: u64,
    limit: u64,
}

fn pressure_of(bytes: u64, limit: u64) -> Pressure {
    match bytes / (limit / 16).max(1) {
        ..10 => Pressure::Low,
        10..14 => Pressure::Tight,
        14 => Pressure::Short,
        15.. => Pressure::Exhausted,
    }
}

/// Returns the safety margin below `limit`, in bytes: a fifth of a small limit, or a 16th of a
/// large one.
fn safety_margin(limit: u64) -> u64 {
    (limit / 16).max((limit / 5).min(48 << 20)).max(1)
}

/// Returns the bytes of anonymous memory that the process uses, if the system reports them.
pub fn used() -> Option<u64> {
    platform::process_memory().map(|memory| memory.anonymous)
}

/// Tracks the memory use and the quota of a process. All nodes in the process hold copies of one
/// gauge, which is never freed.
#[derive(Clone, Copy, Debug)]
pub struct Gauge(&'static GaugeState);

#[derive(Debug, Default)]
struct GaugeState {
    limits: AtomicCell<Limits>,
    sources: Mutex<LimitSources>,
    /// Held by the task that polls the cgroup's limit.
    poller: tokio::sync::Mutex<()>,
    /// Whether the default quota is enforced: see [`Gauge::enforce`].
    is_enforced: AtomicBool,
    /// Bytes that count as used although they are not allocated yet.
    reserved: AtomicU64,
    /// The size of the largest recent request or message, in bytes. It decays with each
    /// measurement.
    largest_recent_bytes: AtomicU64,
    /// The last measurement. Until there is one, the system's limit is not enforced.
    reading: watch::Sender<Option<Reading>>,
    has_refused_load: AtomicBool,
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
        let sources = LimitSources::read(quota);
        let limits = AtomicCell::new(sources.limits());
        Gauge(Box::leak(Box::new(GaugeState { limits, sources: Mutex::new(sources), ..GaugeState::default() })))
    }

    /// Returns the quota in bytes.
    pub fn quota(self) -> u64 {
        self.0.limits.load().quota
    }

    /// Returns the pool of type `T` that all nodes with this gauge share. The first call creates
    /// it.
    pub fn pool<T: Any + Send + Sync>(self, create: impl FnOnce() -> T) -> &'static T {
        let mut pools = self.0.pools.lock();
        pools.iter().find_map(|pool| pool.downcast_ref()).unwrap_or_else(|| {
            let pool: &'static T = Box::leak(Box::new(create()));
            pools.push(pool);
            pool
        })
    }

    /// Enforces the default quota if `is_new_store` is set, that is, if the store has had a quota
    /// since its creation. Before this call, and for older stores, only an explicit quota is
    /// enforced. Returns the quota if it is the effective limit.
    pub(crate) fn enforce(self, is_new_store: bool) -> Option<u64> {
        self.0.is_enforced.store(is_new_store, Relaxed);
        let limits = self.0.limits.load();
        Some(limits.quota).filter(|quota| *quota == self.limit_under(limits))
    }

    /// Returns the number of bytes that the process may use.
    pub fn limit(self) -> u64 {
        self.limit_under(self.0.limits.load())
    }

    fn limit_under(self, Limits { quota, ceiling, .. }: Limits) -> u64 {
        // Keep a margin: the system counts more memory than `used` does, and kills the process
        // without warning.
        let safe_max = ceiling.saturating_sub((ceiling / 16).max(48 << 20));
        if self.0.is_enforced.load(Relaxed) { quota } else { quota.max(safe_max) }
    }

    /// Returns the number of bytes that the process can still allocate before the system may kill
    /// it.
    pub fn left(self) -> u64 {
        let ceiling = self.0.limits.load().ceiling;
        ceiling.saturating_sub(used().unwrap_or(0) + (ceiling / 10).min(24 << 20))
    }

    /// Returns the system limit that is closest to being reached: the limit on resident memory, or
    /// the limit on the data segment.
    fn nearest_system_limit(self) -> SystemLimit {
        let (used, mapped) = platform::process_memory().map_or((0, 0), |memory| (memory.anonymous, memory.data));
        let used_max = self.system_limit();
        let mapped_max = Resource::DATA.get().map_or(u64::MAX, |(soft, _)| soft);
        let resident = SystemLimit { free: used_max.saturating_sub(used), limit: used_max };
        let data_segment = SystemLimit { free: mapped_max.saturating_sub(mapped), limit: mapped_max };
        resident.min(data_segment)
    }

    /// Counts `bytes` as used from now on, for a future allocation that cannot be refused. Replaces
    /// the previous reservation.
    pub(crate) fn reserve(self, bytes: u64) {
        self.0.reserved.store(bytes, Relaxed);
    }

    /// Records the arrival of a request or a message of `bytes` bytes. Others that are already in
    /// flight can no longer be refused, so memory is kept free for more of this size.
    pub(crate) fn note_arrival(self, bytes: usize) {
        if bytes as u64 > self.0.largest_recent_bytes.load(Relaxed) {
            self.0.largest_recent_bytes.fetch_max(bytes as u64, Relaxed);
        }
    }

    /// Measures memory use and updates the pressure. Calls `purge` first if memory is scarce.
    /// Returns roughly how many bytes the process can allocate before the result may change.
    pub fn measure(self, purge: impl FnOnce()) -> u64 {
        let limit = self.limit();
        let largest_recent_bytes = self.0.largest_recent_bytes.load(Relaxed);
        // The last 16th of the limit is always kept free, so it already covers some of the copies.
        let expected = (REQUEST_COPIES * largest_recent_bytes).saturating_sub(limit / 16).min(limit / 3)
            + self.0.reserved.load(Relaxed);
        self.0.largest_recent_bytes.fetch_sub(largest_recent_bytes / 128, Relaxed);
        if pressure_of(used().unwrap_or(0) + expected, limit) > Pressure::Low || self.headroom() != Headroom::Enough {
            purge();
        }
        let used = used().unwrap_or(0);
        let SystemLimit { free, limit: system_limit } = self.nearest_system_limit();
        // An explicit quota may exceed the system's limit, so low headroom also raises the
        // pressure.
        let (pressure_min, headroom) = match free / safety_margin(system_limit) {
            0 => (Pressure::Exhausted, Headroom::Exhausted),
            1 => (Pressure::Tight, Headroom::Low),
            _ => (Pressure::Low, Headroom::Enough),
        };
        let reading = Some(Reading { pressure: pressure_of(used + expected, limit).max(pressure_min), headroom });
        self.0.reading.send_if_modified(|before| std::mem::replace(before, reading) != reading);
        (limit / 2).saturating_sub(used).min(free.saturating_sub(2 * safety_margin(system_limit)))
    }

    /// Returns the pressure at the last measurement.
    pub fn pressure(self) -> Pressure {
        self.0.reading.borrow().map_or(Pressure::Low, |reading| reading.pressure)
    }

    pub(crate) fn headroom(self) -> Headroom {
        self.0.reading.borrow().map_or(Headroom::Enough, |reading| reading.headroom)
    }

    /// Waits until `wanted` returns true for the current pressure.
    pub async fn until(self, wanted: impl Fn(Pressure) -> bool) {
        let _ = self
            .0
            .reading
            .subscribe()
            .wait_for(|last| wanted(last.map_or(Pressure::Low, |reading| reading.pressure)))
            .await;
    }

    /// Returns whether the system is about to kill the process, or the process has reached an
    /// explicit quota.
    pub(crate) fn is_at_hard_limit(self) -> bool {
        self.pressure() == Pressure::Exhausted
            && used().is_some_and(|used| used / 15 >= self.0.limits.load().ceiling / 16)
    }

    /// Returns whether the process can allocate `bytes`, and still keep `half_margins` halves of
    /// the safety margin free.
    pub(crate) fn can_allocate(self, bytes: u64, half_margins: u64) -> bool {
        let SystemLimit { free, limit } = self.nearest_system_limit();
        self.0.reading.borrow().is_none() || free >= bytes + safety_margin(limit) / 2 * half_margins
    }

    /// Returns the maximum size of the journal, in bytes. The journal must fit into the safety
    /// margin, because all of it is held in memory when it grows.
    pub(crate) fn journal_bytes_max(self) -> usize {
        self.0.reading.borrow().map_or(usize::MAX, |_| {
            let limit_mib = (self.nearest_system_limit().limit >> 20) as usize;
            (limit_mib / 32).max(1) << 20
        })
    }

    /// Fails unless the process can allocate `bytes` for the data that it is loading.
    pub(crate) fn check_load(self, bytes: u64) -> Result<(), String> {
        self.0.has_refused_load.fetch_or(!self.can_allocate(bytes, 0), Relaxed);
        if self.has_refused_load() { Err(INSUFFICIENT_MEMORY.into()) } else { Ok(()) }
    }

    /// Returns a callback to call with the size of each loaded record. It runs
    /// [`Gauge::check_load`] after every `LOAD_CHECK_INTERVAL_BYTES`.
    pub(crate) fn check_records(self) -> impl FnMut(usize) -> Result<(), String> {
        let mut unmeasured = 0;
        move |bytes| {
            unmeasured = unmeasured % LOAD_CHECK_INTERVAL_BYTES + bytes;
            if unmeasured >= LOAD_CHECK_INTERVAL_BYTES {
                self.check_load(BASE_OVERHEAD_BYTES + bytes as u64)
            } else {
                Ok(())
            }
        }
    }

    /// Returns whether a node's data did not fit into memory. If so, all further loads are refused
    /// until [`Gauge::allow_load_above`] returns.
    pub(crate) fn has_refused_load(self) -> bool {
        self.0.has_refused_load.load(Relaxed)
    }
}
