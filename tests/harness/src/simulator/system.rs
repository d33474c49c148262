//! Replaces the C library's clock, random numbers and disk writes for the thread of a run.
//!
//! Then `HashMap`, `select!`, `h2` and all wall-clock times repeat with the seed. A binary that
//! runs seeds must call [`replace_c_library`](crate::replace_c_library). Its other threads get the
//! system's own functions.

#![allow(unsafe_code, reason = "these functions are called from C, with raw pointers")]

use super::disk;
use crate::random::Random;
use libc::{c_int, c_uint, c_void, clockid_t, iovec, off_t, size_t, ssize_t, timespec};
use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub use libc;

/// The monotonic clock at the start of a run.
const UPTIME: Duration = Duration::from_secs(100_000);
/// The wall clock at the start of a run: 1 January 2030.
const UNIX_TIME: Duration = Duration::from_secs(1_893_456_000);

#[derive(Clone, Copy)]
enum Clock {
    Real,
    /// Each reading is a second after the last, which ends any loop that waits for time to pass.
    Racing(Duration),
    /// The time since the start of the run.
    Simulated(Duration),
}

static ELAPSED_MS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static CLOCK: Cell<Clock> = const { Cell::new(Clock::Real) };
    static RANDOM: RefCell<Option<Random>> = const { RefCell::new(None) };
}

/// Makes the calling thread's clock and random numbers depend only on `seed`. The thread must not
/// have drawn a random number yet.
pub(super) fn take_over_thread(seed: u64) -> Result<(), String> {
    RANDOM.set(Some(Random::new(seed, u64::MAX)));
    // The library of metrics calibrates its own clock once, and would spin on one that stands
    // still.
    CLOCK.set(Clock::Racing(Duration::ZERO));
    drop(metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder());
    set_elapsed(Duration::ZERO);

    let state = || RANDOM.with_borrow(|random| format!("{random:?}"));
    RANDOM.set(Some(Random::new(seed, u64::MAX - 1)));
    let before = state();
    let _: u64 = rand::random();
    let since_epoch = std::time::UNIX_EPOCH.elapsed().ok();
    if state() == before || since_epoch != Some(UNIX_TIME) {
        return Err("this binary has not replaced the C library's `getrandom` and `clock_gettime`".into());
    }
    Ok(())
}

/// Returns the simulated time since the start of the run.
pub(super) fn elapsed() -> Duration {
    if let Clock::Simulated(elapsed) = CLOCK.get() { elapsed } else { Duration::ZERO }
}

pub(super) fn set_elapsed(elapsed: Duration) {
    CLOCK.set(Clock::Simulated(elapsed));
    ELAPSED_MS.store(elapsed.as_millis() as u64, Ordering::Relaxed);
}

/// Like [`elapsed`], for any thread of the run's process.
pub(super) fn elapsed_in_run() -> Duration {
    Duration::from_millis(ELAPSED_MS.load(Ordering::Relaxed))
}

/// Returns the CPU time of this process.
pub(super) fn cpu_time() -> Duration {
    let mut time = timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call writes one `timespec`.
    unsafe { libc::syscall(libc::SYS_clock_gettime, libc::CLOCK_PROCESS_CPUTIME_ID, &raw mut time) };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

fn is_simulated_thread() -> bool {
    matches!(CLOCK.get(), Clock::Simulated(_))
}

fn fail(errno: c_int) -> c_int {
    // SAFETY: the address of `errno` is valid for the thread's life.
    unsafe { *libc::__errno_location() = errno };
    -1
}

/// # Safety
///
/// As for the C function.
pub unsafe fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    let elapsed = match CLOCK.get() {
        // SAFETY: the caller's arguments are passed on.
        Clock::Real => return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) as c_int },
        Clock::Racing(elapsed) => {
            CLOCK.set(Clock::Racing(elapsed + Duration::from_secs(1)));
            elapsed
        }
        Clock::Simulated(elapsed) => elapsed,
    };
    let now =
        elapsed + if [libc::CLOCK_REALTIME, libc::CLOCK_REALTIME_COARSE].contains(&clock) { UNIX_TIME } else { UPTIME };
    // SAFETY: the caller provides space for one `timespec`.
    unsafe { time.write(timespec { tv_sec: now.as_secs() as _, tv_nsec: now.subsec_nanos().into() }) };
    0
}

/// # Safety
///
/// As for the C function.
pub unsafe fn getrandom(buffer: *mut c_void, length: size_t, flags: c_uint) -> ssize_t {
    RANDOM.with_borrow_mut(|random| match random {
        Some(random) => {
            // SAFETY: the caller provides `length` bytes.
            (0..length).for_each(|at| unsafe { buffer.cast::<u8>().add(at).write((random.next_u64() >> 32) as u8) });
            length as ssize_t
        }
        // SAFETY: the caller's arguments are passed on.
        None => unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) as ssize_t },
    })
}

/// Stands for both `fsync` and `fdatasync`.
pub fn fsync(file: c_int) -> c_int {
    if is_simulated_thread() {
        return disk::sync(file).map_or_else(fail, |()| 0);
    }
    // SAFETY: the call takes no pointer.
    unsafe { libc::syscall(libc::SYS_fsync, file) as c_int }
}

/// # Safety
///
/// As for the C function.
pub unsafe fn pwrite(file: c_int, bytes: *const c_void, length: size_t, offset: off_t) -> ssize_t {
    if is_simulated_thread()
        && let Err(errno) = disk::before_write(file, offset as u64..offset as u64 + length as u64)
    {
        return fail(errno) as ssize_t;
    }
    // SAFETY: the caller's arguments are passed on.
    unsafe { libc::syscall(libc::SYS_pwrite64, file, bytes, length, offset) as ssize_t }
}

/// Prepares for a write of `length` bytes at the position of `file`. The error is its `errno`.
fn before_write_at_position(file: c_int, length: usize) -> Result<(), c_int> {
    // SAFETY: the call takes no pointer. It fails for a pipe.
    let position = is_simulated_thread().then(|| unsafe { libc::lseek(file, 0, libc::SEEK_CUR) });
    match position.and_then(|position| u64::try_from(position).ok()) {
        Some(offset) => disk::before_write(file, offset..offset + length as u64),
        None => Ok(()),
    }
}

/// Small files, such as `identity.json`, are written with this call.
///
/// # Safety
///
/// As for the C function.
pub unsafe fn write(file: c_int, bytes: *const c_void, length: size_t) -> ssize_t {
    if let Err(errno) = before_write_at_position(file, length) {
        return fail(errno) as ssize_t;
    }
    // SAFETY: the caller's arguments are passed on.
    unsafe { libc::syscall(libc::SYS_write, file, bytes, length) as ssize_t }
}

/// LMDB writes several pages with this call, after a seek.
///
/// # Safety
///
/// As for the C function.
pub unsafe fn writev(file: c_int, buffers: *const iovec, count: c_int) -> ssize_t {
    // SAFETY: the caller provides `count` buffers.
    let length = (0..count as usize).map(|at| unsafe { (*buffers.add(at)).iov_len }).sum();
    if let Err(errno) = before_write_at_position(file, length) {
        return fail(errno) as ssize_t;
    }
    // SAFETY: the caller's arguments are passed on.
    unsafe { libc::syscall(libc::SYS_writev, file, buffers, count) as ssize_t }
}

/// Defines the C functions of [`system`](crate::simulator::system) in the calling binary, where
/// they take precedence over those of the C library.
#[macro_export]
macro_rules! replace_c_library {
    () => {
        #[allow(unsafe_code, unused_unsafe, reason = "C calls these functions")]
        mod replaced_c_library {
            use $crate::simulator::system::libc::{c_int, c_uint, c_void, clockid_t, iovec, off_t, size_t, ssize_t, timespec};

            $crate::replace_c_library! {
                clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int = clock_gettime;
                getrandom(buffer: *mut c_void, length: size_t, flags: c_uint) -> ssize_t = getrandom;
                fsync(file: c_int) -> c_int = fsync;
                fdatasync(file: c_int) -> c_int = fsync;
                pwrite(file: c_int, bytes: *const c_void, length: size_t, offset: off_t) -> ssize_t = pwrite;
                pwrite64(file: c_int, bytes: *const c_void, length: size_t, offset: off_t) -> ssize_t = pwrite;
                write(file: c_int, bytes: *const c_void, length: size_t) -> ssize_t = write;
                writev(file: c_int, buffers: *const iovec, count: c_int) -> ssize_t = writev;
            }
        }
    };
    ($($name:ident($($parameter:ident: $type:ty),*) -> $result:ty = $replacement:ident;)+) => {$(
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($parameter: $type),*) -> $result {
            // SAFETY: the replacement has the contract of the C function.
            unsafe { $crate::simulator::system::$replacement($($parameter),*) }
        }
    )+};
}
