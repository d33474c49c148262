//! The node's allocator, and the return of the memory that it has freed.

use std::ffi::{c_char, c_int, c_void};
use std::ptr::null_mut;
use std::time::Duration;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

#[allow(unsafe_code, reason = "jemalloc has no other interface for this")]
unsafe extern "C" {
    fn _rjem_mallctl(name: *const c_char, old: *mut c_void, size: *mut usize, new: *mut c_void, bytes: usize) -> c_int;
}

/// Returns pages to the system that have been free for some seconds. Runs until the task is
/// aborted.
///
/// jemalloc does that only during later allocations, so an idle node would keep them. Its own
/// background thread is no remedy: it also delays the return of large blocks, which raises the
/// peak.
pub(crate) async fn return_memory() {
    let mut seconds = tokio::time::interval(Duration::from_secs(1));
    seconds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        seconds.tick().await;
        // SAFETY: the name is a C string, and this command reads and writes no value. The number
        // stands for all arenas.
        #[allow(unsafe_code, reason = "see above")]
        let decay = || unsafe { _rjem_mallctl(c"arena.4096.decay".as_ptr(), null_mut(), null_mut(), null_mut(), 0) };
        // The system may take long to unmap many pages.
        if let Ok(error @ 1..) = tokio::task::spawn_blocking(decay).await {
            return tracing::warn!(error, "the allocator does not return free memory while the node is idle");
        }
    }
}
