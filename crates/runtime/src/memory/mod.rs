//! The memory quota of a process, and how close the process is to it and to the system's limit.
//!
//! What counts is what the kernel counts: the anonymous pages of the process. A program that wants
//! the quota kept calls [`Gauge::measure`] often. Queues and buffers are sized by the quota in any
//! case: see [`shares`]. The quota changes with the limit of the cgroup, so keep no copy of it.
//!
//! The data can outgrow the quota of a node that has less memory than a quorum. Such a node goes on
//! while it has headroom, and then stays out of its cluster. To its peers that is a lost message or
//! a node that is down, so only progress depends on this module.

pub mod connections;
mod limits;
pub mod shares;

use crate::platform;
use crate::util::mutex::Mutex;
use crossbeam_utils::atomic::AtomicCell;
use limits::{Limits, Sources};
use rlimit::Resource;
use std::any::Any;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use tokio::sync::watch;

/// Why a node stays out, with the remedy.
pub const INSUFFICIENT_MEMORY: &str = "it has too little memory for the data, so it neither votes nor serves. Its store is \
                             intact: start it again with more memory, and a higher --memory-max-mib if that is set";

/// What a node needs beside the loaded data, in bytes.
const RUNNING_BYTES: u64 = 24 << 20;
/// The memory is measured whenever so many bytes of records are loaded.
const LOAD_STEP_BYTES: usize = 256 << 10;
/// How often the largest request is in memory beyond what the pressure has seen: as a body, a
/// message, a record and a page, and for a few requests at once.
pub(crate) const REQUEST_COPIES: u64 = 12;
/// The memory that the deletion of a short key takes until the history is trimmed, in bytes.
pub const DELETION_BYTES: u64 = 512;

/// The same for any `key`.
pub fn deletion_bytes(key: &[u8]) -> u64 {
    DELETION_BYTES + paxos_model::mvcc::long_key_bytes(key)
}

/// What a node does to stay within its quota. Each step includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pressure {
    /// Nothing.
    #[default]
    Low,
    /// From 5/8 on, it takes snapshots early, which frees its log.
    Tight,
    /// From 7/8 on, it trims its history, and drops clients that don't read their answers.
    Short,
    /// From 15/16 on, it takes no values.
    Exhausted,
}

/// What is left below the system's limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Headroom {
    Enough,
    /// Less than twice the margin, which is a fifth of a small limit and a 16th of a large one.
    Low,
    /// Less than the margin.
    Spent,
}

fn pressure_of(bytes: u64, limit: u64) -> Pressure {
    match bytes / (limit / 16).max(1) {
        ..10 => Pressure::Low,
        10..14 => Pressure::Tight,
        14 => Pressure::Short,
        15.. => Pressure::Exhausted,
    }
}

fn margin(limit: u64) -> u64 {
    (limit / 16).max((limit / 5).min(48 << 20)).max(1)
}

/// The bytes that the process uses, if the system tells.
pub fn used() -> Option<u64> {
    platform::process_memory().map(|memory| memory.anonymous)
}

/// The memory of a process. All its nodes get copies of one gauge, which lives as long as it does.
#[derive(Clone, Copy, Debug)]
pub struct Gauge(&'static Shared);

#[derive(Debug, Default)]
struct Shared {
    limits: AtomicCell<Limits>,
    sources: Mutex<Sources>,
    /// Held by the task that reads the limit of the cgroup.
    follower: tokio::sync::Mutex<()>,
    is_enforced: AtomicBool,
    reserved: AtomicU64,
    /// The size of the largest request or message lately. It fades with each measurement.
    largest: AtomicU64,
    /// The last measurement. Without any, no limit of the system is kept.
    reading: watch::Sender<Option<(Pressure, Headroom)>>,
    has_refused_load: AtomicBool,
    pools: Mutex<Vec<&'static (dyn Any + Send + Sync)>>,
}

impl PartialEq for Gauge {
    fn eq(&self, other: &Gauge) -> bool {
        std::ptr::eq(self.0, other.0)
    }
}

impl Eq for Gauge {}
impl std::panic::RefUnwindSafe for Shared {}

impl Gauge {
    /// The default `quota` is 3/4 of the limit of the process, or else 4/5 of the machine.
    pub fn new(quota: Option<u64>) -> Gauge {
        let sources = Sources::read(quota);
        let limits = AtomicCell::new(sources.limits());
        Gauge(Box::leak(Box::new(Shared { limits, sources: Mutex::new(sources), ..Shared::default() })))
    }

    /// The quota in bytes.
    pub fn quota(self) -> u64 {
        self.0.limits.load().quota
    }

    /// The one pool of type `T` that all nodes with this gauge share.
    pub fn pool<T: Any + Send + Sync>(self, create: impl FnOnce() -> T) -> &'static T {
        let mut pools = self.0.pools.lock();
        pools.iter().find_map(|pool| pool.downcast_ref()).unwrap_or_else(|| {
            let pool: &'static T = Box::leak(Box::new(create()));
            pools.push(pool);
            pool
        })
    }

    /// Says whether the store has had a quota from its beginning. Until then, and for one that has
    /// not, only a quota that was set holds. Returns the quota if it holds.
    pub(crate) fn enforce(self, is_new_store: bool) -> Option<u64> {
        self.0.is_enforced.store(is_new_store, Relaxed);
        let limits = self.0.limits.load();
        Some(limits.quota).filter(|quota| *quota == self.limit_under(limits))
    }

    /// The bytes that the process may use.
    pub fn limit(self) -> u64 {
        self.limit_under(self.0.limits.load())
    }

    fn limit_under(self, Limits { quota, ceiling, .. }: Limits) -> u64 {
        // The system counts more than `used` does, and ends the process without a word.
        let most = ceiling.saturating_sub((ceiling / 16).max(48 << 20));
        if self.0.is_enforced.load(Relaxed) { quota } else { quota.max(most) }
    }

    /// The bytes that the process can take before the system may end it.
    pub fn left(self) -> u64 {
        let ceiling = self.0.limits.load().ceiling;
        ceiling.saturating_sub(used().unwrap_or(0) + (ceiling / 10).min(24 << 20))
    }

    /// The bytes that are left below the nearest limit of the system, and that limit.
    fn below_system(self) -> (u64, u64) {
        let (used, mapped) = platform::process_memory().map_or((0, 0), |memory| (memory.anonymous, memory.data));
        let used_max = self.system_limit();
        let mapped_max = Resource::DATA.get().map_or(u64::MAX, |(soft, _)| soft);
        (used_max.saturating_sub(used), used_max).min((mapped_max.saturating_sub(mapped), mapped_max))
    }

    /// Counts `bytes` as used from now on, for something that cannot be refused when it comes.
    pub(crate) fn reserve(self, bytes: u64) {
        self.0.reserved.store(bytes, Relaxed);
    }

    /// Notes a request or a message of `bytes`. Those that are in flight with it cannot be refused
    /// any more, so memory is kept free for them.
    pub(crate) fn note_arrival(self, bytes: usize) {
        if bytes as u64 > self.0.largest.load(Relaxed) {
            self.0.largest.fetch_max(bytes as u64, Relaxed);
        }
    }

    /// Measures the process, and calls `purge` first if memory is not plentiful. Returns about how
    /// many bytes the process can take before anything changes.
    pub fn measure(self, purge: impl FnOnce()) -> u64 {
        let limit = self.limit();
        let largest = self.0.largest.load(Relaxed);
        // The last 16th is free in any case.
        let expected =
            (REQUEST_COPIES * largest).saturating_sub(limit / 16).min(limit / 3) + self.0.reserved.load(Relaxed);
        self.0.largest.fetch_sub(largest / 128, Relaxed);
        if pressure_of(used().unwrap_or(0) + expected, limit) > Pressure::Low || self.headroom() != Headroom::Enough {
            purge();
        }
        let used = used().unwrap_or(0);
        let (left, of_system) = self.below_system();
        // A quota that was set may be above the system's limit.
        let (least, headroom) = match left / margin(of_system) {
            0 => (Pressure::Exhausted, Headroom::Spent),
            1 => (Pressure::Tight, Headroom::Low),
            _ => (Pressure::Low, Headroom::Enough),
        };
        let reading = Some((pressure_of(used + expected, limit).max(least), headroom));
        self.0.reading.send_if_modified(|before| std::mem::replace(before, reading) != reading);
        (limit / 2).saturating_sub(used).min(left.saturating_sub(2 * margin(of_system)))
    }

    /// The pressure at the last measurement.
    pub fn pressure(self) -> Pressure {
        self.0.reading.borrow().map_or(Pressure::Low, |(pressure, _)| pressure)
    }

    pub(crate) fn headroom(self) -> Headroom {
        self.0.reading.borrow().map_or(Headroom::Enough, |(_, headroom)| headroom)
    }

    /// Resolves once the pressure is as `wanted`.
    pub async fn until(self, wanted: impl Fn(Pressure) -> bool) {
        let _ = self.0.reading.subscribe().wait_for(|it| wanted(it.unzip().0.unwrap_or_default())).await;
    }

    /// Whether the system is about to end the process, or it is at a quota that was set.
    pub(crate) fn is_at_hard_limit(self) -> bool {
        self.pressure() == Pressure::Exhausted
            && used().is_some_and(|used| used / 15 >= self.0.limits.load().ceiling / 16)
    }

    /// Whether the process can take `bytes`, and keep so many `halves` of the margin.
    pub(crate) fn can_allocate(self, bytes: u64, halves: u64) -> bool {
        let (left, limit) = self.below_system();
        self.0.reading.borrow().is_none() || left >= bytes + margin(limit) / 2 * halves
    }

    /// The size of a journal that fits into the margin. It is in memory whole when it grows.
    pub(crate) fn journal_bytes_max(self) -> usize {
        self.0.reading.borrow().map_or(usize::MAX, |_| ((self.below_system().1 >> 20) as usize / 32).max(1) << 20)
    }

    /// Fails unless the process can take `bytes` for the store that it loads.
    pub(crate) fn check_load(self, bytes: u64) -> Result<(), String> {
        self.0.has_refused_load.fetch_or(!self.can_allocate(bytes, 0), Relaxed);
        if self.has_refused_load() { Err(INSUFFICIENT_MEMORY.into()) } else { Ok(()) }
    }

    /// The same check for the size of each record that is loaded.
    pub(crate) fn check_records(self) -> impl FnMut(usize) -> Result<(), String> {
        let mut unmeasured = 0;
        move |bytes| {
            unmeasured = unmeasured % LOAD_STEP_BYTES + bytes;
            if unmeasured >= LOAD_STEP_BYTES { self.check_load(RUNNING_BYTES + bytes as u64) } else { Ok(()) }
        }
    }

    /// Whether a store did not fit. No other one is loaded then: see [`Gauge::allow_load_above`].
    pub(crate) fn has_refused_load(self) -> bool {
        self.0.has_refused_load.load(Relaxed)
    }
}
