//! Sets up the node's memory allocator (jemalloc), returns freed memory to the operating system,
//! and measures how much memory is in use.

use paxos_runtime::host;
use paxos_runtime::memory::Gauge;
use std::ffi::{CStr, c_char, c_int, c_void};
use std::ptr::null_mut;
use std::time::Duration;

pub use tikv_jemallocator::Jemalloc;

/// Makes jemalloc the allocator of a binary. It is a macro because a library must not choose the
/// allocator of its users.
#[macro_export]
macro_rules! use_jemalloc {
    () => {
        #[global_allocator]
        static ALLOCATOR: $crate::daemon::allocator::Jemalloc = $crate::daemon::allocator::Jemalloc;

        #[allow(unsafe_code, reason = "jemalloc reads its options before `main`")]
        mod jemalloc_options {
            #[unsafe(export_name = "_rjem_malloc_conf")]
            static mut OPTIONS: *const std::ffi::c_char = std::ptr::null();

            paxos_runtime::before_main!(set_options);

            extern "C" fn set_options() {
                paxos_runtime::platform::disable_huge_pages();
                // SAFETY: no other thread exists yet.
                unsafe { OPTIONS = $crate::daemon::allocator::options().as_ptr() };
            }
        }
    };
}

#[allow(unsafe_code, reason = "jemalloc has no other interface for this")]
unsafe extern "C" {
    fn _rjem_mallctl(name: *const c_char, old: *mut c_void, size: *mut usize, new: *mut c_void, bytes: usize) -> c_int;
}

/// Returns the options for jemalloc. This runs before `main`, and must not allocate.
///
/// By default, jemalloc keeps pages mapped after it has returned their memory to the system. Such
/// pages still count toward the data size limit (`ulimit -d`). So if that limit is set,
/// `retain:false` makes jemalloc unmap them. Otherwise they stay mapped, because unmapping could
/// split a large heap into more mappings than the kernel allows.
pub fn options() -> &'static CStr {
    if rlimit::Resource::DATA.get().is_ok_and(|(soft, _)| soft != rlimit::INFINITY) { c"retain:false" } else { c"" }
}

/// Runs the jemalloc command `name`, and returns its error code. In a command such as
/// `arena.4096.purge`, the number 4096 selects all arenas.
fn mallctl(name: &CStr) -> c_int {
    // SAFETY: the name is a C string, and no value is read or written.
    #[allow(unsafe_code, reason = "see above")]
    unsafe {
        _rjem_mallctl(name.as_ptr(), null_mut(), null_mut(), null_mut(), 0)
    }
}

/// Starts a thread that measures the memory use of this process until the process exits.
pub(crate) fn spawn_memory_monitor(memory: Gauge) -> std::io::Result<()> {
    memory.measure_and_update_pressure(|| {});
    let measure = move || {
        loop {
            // If memory is scarce, `measure` first makes jemalloc release its cached free pages, so
            // that they do not count as memory in use.
            let spare_bytes = memory.measure_and_update_pressure(|| _ = mallctl(c"arena.4096.purge"));
            // Sleep until the spare memory could be used up, assuming that a node allocates at most
            // one byte per nanosecond.
            let until_tight = Duration::from_nanos(spare_bytes);
            #[allow(clippy::disallowed_methods, reason = "nothing announces that memory has grown")]
            std::thread::sleep(until_tight.clamp(Duration::from_millis(20), Duration::from_secs(1)));
        }
    };
    std::thread::Builder::new().name("memory".into()).spawn(measure).map(drop)
}

/// Returns pages to the system that have been free for some seconds. Runs until the task is
/// aborted.
///
/// jemalloc returns pages only during later allocations, so an idle node would keep them.
/// jemalloc's own background thread does not help: it also delays the return of large blocks, which
/// raises the peak memory use.
pub(crate) async fn release_free_memory_periodically() {
    let mut seconds = tokio::time::interval(Duration::from_secs(1));
    seconds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        seconds.tick().await;
        let decay = || {
            // LMDB uses the C library's `malloc` rather than jemalloc, so trim that heap too.
            paxos_runtime::platform::trim_c_heap();
            mallctl(c"arena.4096.decay")
        };
        // Use a blocking thread, because unmapping many pages can take a long time.
        if let Ok(error @ 1..) = host::spawn_blocking(decay).await {
            return tracing::warn!(
                error,
                "jemalloc failed to release free pages, so the node will keep them while it is idle"
            );
        }
    }
}
