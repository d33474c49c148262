//! The memory quota of this process, and how close the process is to it.
//!
//! What counts is what the kernel counts: the anonymous pages of the process. The page cache does
//! not, since the kernel takes it back. A program that wants the quota kept calls [`note_usage`]
//! often. Queues and buffers are sized by the quota in any case: see [`shares`].

#[doc(hidden)]
pub mod headroom;
pub mod shares;

use crate::platform;
use headroom::Headroom;
use rlimit::Resource;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{LazyLock, OnceLock};
use tokio::sync::watch;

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

/// The memory that the deletion of a short key takes until the history is trimmed, in bytes.
pub const DELETION_BYTES: u64 = 512;

/// The same for any `key`.
pub fn deletion_bytes(key: &[u8]) -> u64 {
    DELETION_BYTES + paxos_model::mvcc::long_key_bytes(key)
}

/// How often the largest request is in memory beyond what the pressure has seen: as a body, a
/// message, a record and a page, and for a few requests at once.
const COPIES: u64 = 12;

/// The default quota leaves at least this much of a machine to other programs.
const SYSTEM_BYTES: u64 = 384 << 20;

struct Limits {
    quota: u64,
    /// Where the system ends the process, if the quota was not set.
    all: u64,
}

static LIMITS: OnceLock<Limits> = OnceLock::new();
static IS_ENFORCED: AtomicBool = AtomicBool::new(false);
static RESERVED: AtomicU64 = AtomicU64::new(0);
/// The size of the largest request or message lately. It fades with each [`note_usage`].
static LARGEST: AtomicU64 = AtomicU64::new(0);
static PRESSURE: LazyLock<watch::Sender<Pressure>> = LazyLock::new(watch::Sender::default);

/// The memory of the machine, and the limit of this process's control group.
fn of_system() -> (u64, Option<u64>) {
    (platform::machine_memory().unwrap_or(16 << 30), platform::cgroup_memory())
}

fn limits() -> &'static Limits {
    LIMITS.get_or_init(|| {
        let (machine, of_group) = of_system();
        // This limit also counts pages that are mapped and unused.
        let of_data = Resource::DATA.get().ok().map(|(soft, _)| soft / 3 * 2);
        match of_group.into_iter().chain(of_data).min() {
            // The rest is for the program's code, sockets, and pages on their way to the disk.
            Some(all) if all < machine => Limits { quota: all / 4 * 3, all },
            _ => {
                Limits { quota: machine.saturating_sub(SYSTEM_BYTES).clamp(machine / 4, machine / 5 * 4), all: machine }
            }
        }
    })
}

/// Sets the quota, in bytes. Call this before anything else here.
pub fn set_quota(quota: u64) {
    LIMITS.get_or_init(|| Limits { quota, all: quota });
}

/// The quota in bytes: as it was set, or three quarters of the limit of the process, or else
/// four fifths of the machine.
pub fn quota() -> u64 {
    limits().quota
}

/// Says whether the store has had a quota from its beginning. Until then, and for one that has
/// not, only a quota that was set holds. Returns the quota if it holds.
pub fn enforce(is_new_store: bool) -> Option<u64> {
    IS_ENFORCED.store(is_new_store, Relaxed);
    (limit() == quota()).then(quota)
}

/// The bytes that the process may use.
pub fn limit() -> u64 {
    let Limits { quota, all } = *limits();
    // The system counts more than `used` does, and ends the process without a word.
    if IS_ENFORCED.load(Relaxed) { quota } else { quota.max(all.saturating_sub((all / 16).max(48 << 20))) }
}

/// The bytes that the process can take before the system may end it.
pub fn left() -> u64 {
    let all = limits().all;
    all.saturating_sub(used().unwrap_or(0) + (all / 10).min(24 << 20))
}

/// The bytes that it uses, if the system tells.
pub fn used() -> Option<u64> {
    used_and_mapped().map(|(used, _)| used)
}

/// The same, and the bytes that `ulimit -d` counts.
fn used_and_mapped() -> Option<(u64, u64)> {
    platform::process_memory().map(|memory| (memory.anonymous, memory.data))
}

/// Counts so many `bytes` as used from now on, for something that cannot be refused when it comes.
pub fn reserve(bytes: u64) {
    RESERVED.store(bytes, Relaxed);
}

/// Notes a request or a message of so many `bytes`. Those that are under way with it cannot be
/// refused any more, so memory is kept free for them.
pub(crate) fn note_arrival(bytes: usize) {
    if bytes as u64 > LARGEST.load(Relaxed) {
        LARGEST.fetch_max(bytes as u64, Relaxed);
    }
}

/// The pressure at which the process is with `used` bytes.
pub fn pressure_at(used: u64) -> Pressure {
    // The last 16th is free in any case.
    let under_way = (COPIES * LARGEST.load(Relaxed)).saturating_sub(limit() / 16).min(limit() / 3);
    pressure_of(used + under_way + RESERVED.load(Relaxed), limit())
}

fn pressure_of(bytes: u64, limit: u64) -> Pressure {
    match bytes / (limit / 16).max(1) {
        ..10 => Pressure::Low,
        10..14 => Pressure::Tight,
        14 => Pressure::Short,
        15.. => Pressure::Exhausted,
    }
}

/// Whether the system is about to end the process, or it is at a quota that was set.
pub fn is_at_last_limit() -> bool {
    pressure() == Pressure::Exhausted && used().is_some_and(|used| used / 15 >= limits().all / 16)
}

/// Notes that the process uses `used` bytes.
pub fn note_usage(used: u64) {
    // A quota that was set may be above the system's limit.
    let now = pressure_at(used).max(match headroom::now() {
        Headroom::Enough => Pressure::Low,
        Headroom::Low => Pressure::Tight,
        Headroom::Spent => Pressure::Exhausted,
    });
    LARGEST.fetch_sub(LARGEST.load(Relaxed) / 128, Relaxed);
    PRESSURE.send_if_modified(|before| std::mem::replace(before, now) != now);
}

/// The pressure as of the last [`note_usage`].
pub fn pressure() -> Pressure {
    *PRESSURE.borrow()
}

/// Resolves once the pressure is as `wanted`.
pub async fn until(wanted: impl Fn(Pressure) -> bool) {
    // The sender is never dropped.
    let _ = PRESSURE.subscribe().wait_for(|pressure| wanted(*pressure)).await;
}
