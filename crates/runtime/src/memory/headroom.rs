//! How far this process is from the limit at which the system kills it.
//!
//! The quota does not protect a node that has less memory than a quorum: the data can outgrow it.
//! Such a node goes on while it has headroom, and then stays out of its cluster. To its peers that
//! is a lost message or a node that is down, so only progress depends on this file. All of it is
//! off unless the program calls [`measure`] often.

use super::{of_system, used_and_mapped};
use rlimit::Resource;
use std::cell::Cell;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8};
use std::sync::{LazyLock, OnceLock};

/// Why a node stays out, with the remedy.
pub const TOO_SMALL: &str = "it has too little memory for the data, so it neither votes nor serves. Its store is \
                             intact: start it again with more memory, and a higher --memory-max-mib if that is set";

/// What a node needs beside the loaded data, in bytes.
const RUNNING_BYTES: u64 = 24 << 20;
/// The memory is measured whenever so many bytes of records are loaded.
const LOAD_STEP_BYTES: usize = 256 << 10;

/// What is left below the system's limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Headroom {
    Enough,
    /// Less than twice the margin, which is a fifth of a small limit and a 16th of a large one.
    Low,
    /// Less than the margin.
    Spent,
}

/// Set by the first measurement.
static HEADROOM: OnceLock<AtomicU8> = OnceLock::new();
static HAS_FAILED_TO_LOAD: AtomicBool = AtomicBool::new(false);
static RESIDENT_MAX: LazyLock<u64> = LazyLock::new(|| {
    let (machine, of_group) = of_system();
    of_group.unwrap_or(machine).min(machine)
});

thread_local! {
    /// While this thread loads a store, the bytes since the last measurement.
    static UNMEASURED: Cell<Option<usize>> = const { Cell::new(None) };
}

/// The bytes that are left below the nearest limit, and that limit.
fn left() -> (u64, u64) {
    let (used, mapped) = used_and_mapped().unwrap_or_default();
    let mapped_max = Resource::DATA.get().map_or(u64::MAX, |(soft, _)| soft);
    (RESIDENT_MAX.saturating_sub(used), *RESIDENT_MAX).min((mapped_max.saturating_sub(mapped), mapped_max))
}

fn margin(limit: u64) -> u64 {
    (limit / 16).max((limit / 5).min(48 << 20)).max(1)
}

/// The size of a journal that fits into the margin, in bytes. It is in memory whole when it grows.
pub(crate) fn journal_bytes_max() -> usize {
    HEADROOM.get().map_or(usize::MAX, |_| ((left().1 >> 20) as usize / 32).max(1) << 20)
}

/// Whether work that can be left undone may take so many `bytes`.
pub(crate) fn can_spare(bytes: usize) -> bool {
    HEADROOM.get().map(|_| left()).is_none_or(|(left, limit)| left >= bytes as u64 + margin(limit))
}

/// Whether entries of so many `bytes`, with their copies on the way to the disk, leave half of the
/// margin. A node that has just managed to load its data must not drop out at the first put.
pub(crate) fn fits_margin(bytes: usize) -> bool {
    let (left, limit) = left();
    left >= super::COPIES * bytes as u64 + margin(limit) / 2
}

/// Measures the headroom. Returns the bytes that the process can take before it is low.
pub fn measure() -> u64 {
    let (left, limit) = left();
    let margin = margin(limit);
    HEADROOM.get_or_init(|| 2.into()).store((left / margin).min(2) as u8, Relaxed);
    left.saturating_sub(2 * margin)
}

/// The headroom as of the last [`measure`].
pub(crate) fn now() -> Headroom {
    match HEADROOM.get().map(|margins| margins.load(Relaxed)) {
        Some(0) => Headroom::Spent,
        Some(1) => Headroom::Low,
        _ => Headroom::Enough,
    }
}

/// Fails unless the process can take so many more `bytes` for the store that it loads.
pub(crate) fn check_load(bytes: u64) -> Result<(), String> {
    if HEADROOM.get().is_some() && left().0 < bytes {
        HAS_FAILED_TO_LOAD.store(true, Relaxed);
        return Err(TOO_SMALL.into());
    }
    Ok(())
}

/// Runs `read`, in which [`note_record`] may fail. If it does, so does this call, since the error
/// of `read` would pass for damage.
pub(crate) fn load<T>(read: impl FnOnce() -> T) -> Result<T, String> {
    UNMEASURED.set(Some(0));
    let loaded = read();
    UNMEASURED.take().map(|_| loaded).ok_or_else(|| TOO_SMALL.into())
}

/// Call this before a record of so many `bytes` is decoded. It fails only within [`load`].
pub(crate) fn note_record(bytes: usize) -> Result<(), String> {
    let Some(unmeasured) = UNMEASURED.take().map(|before| before + bytes) else { return Ok(()) };
    if unmeasured >= LOAD_STEP_BYTES {
        check_load(RUNNING_BYTES + bytes as u64)?;
    }
    UNMEASURED.set(Some(unmeasured % LOAD_STEP_BYTES));
    Ok(())
}

/// Whether a store did not fit. A node that starts afterwards only tells its status.
pub fn has_failed_to_load() -> bool {
    HAS_FAILED_TO_LOAD.load(Relaxed)
}
