//! Contains all code that differs between Linux and macOS. The rest of the project uses only
//! features that both systems have.
//!
//! Both implementations provide the items that are re-exported here. The Linux versions document
//! the contract, and the macOS versions document only what differs.
//!
//! `File::sync_all` and `File::sync_data` need no wrapper: on macOS the standard library issues
//! `F_FULLFSYNC` for them, which flushes the drive's cache. A plain `fsync` would not.

#![allow(clippy::disallowed_types, reason = "this module wraps the file system calls")]
#![allow(unsafe_code, reason = "some system calls have no safe wrapper")]

#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "linux")]
use linux as system;
#[cfg(target_os = "macos")]
mod macos;
#[cfg(target_os = "macos")]
use macos as system;
#[cfg(not(any(target_os = "linux", target_os = "macos")))]
compile_error!("a node runs only on Linux and macOS");

pub(crate) use system::files::{
    DSYNC_IS_DURABLE, allocate_disk_blocks, clone_file, evict_from_page_cache, is_on_copy_on_write_file_system,
    mount_id, network_file_system, open_uncached,
};
pub(crate) use system::memory::{cgroup_limits, free_memory_bytes, machine_memory_bytes, process_memory};
pub use system::memory::{disable_huge_pages, trim_c_heap};
pub(crate) use system::process::process_statistics;
pub use system::process::{
    adopt_orphans, boot_id, children_outside_group, descendants, kill_with_parent, set_process_name,
};
pub(crate) use system::sockets::set_stall_timeout;
pub use system::sockets::{limit_unsent_bytes, parse_unix_socket_address, remote_host_silence_duration};

/// Creates a named pipe that only its owner may open.
pub fn create_named_pipe(path: &std::path::Path) -> std::io::Result<()> {
    let path = std::ffi::CString::new(path.as_os_str().as_encoded_bytes())?;
    // SAFETY: `path` is a string that ends with a zero byte, and outlives the call.
    let status = unsafe { libc::mkfifo(path.as_ptr(), 0o600) };
    if status == 0 { Ok(()) } else { Err(std::io::Error::last_os_error()) }
}

/// The memory of this process, in bytes.
pub(crate) struct ProcessMemory {
    /// The resident pages that no file backs.
    pub(crate) anonymous: u64,
    /// The size of the data segment, which `ulimit -d` limits.
    pub(crate) data: u64,
    /// The size of the virtual address space, which `ulimit -v` limits.
    pub(crate) address_space: u64,
}

/// The values of the standard process metrics.
pub(crate) struct ProcessStatistics {
    /// The start time of the process, in seconds since the Unix epoch.
    pub(crate) start_seconds: u64,
    pub(crate) cpu_seconds: u64,
    pub(crate) resident_bytes: u64,
    pub(crate) open_files: usize,
}

/// Runs an `extern "C" fn()` before `main`. On Linux, the function also runs before the
/// constructors of C libraries.
#[macro_export]
macro_rules! before_main {
    ($function:ident) => {
        #[used]
        #[cfg_attr(target_os = "linux", unsafe(link_section = ".init_array.00000"))]
        #[cfg_attr(target_os = "macos", unsafe(link_section = "__DATA,__mod_init_func,mod_init_funcs"))]
        static BEFORE_MAIN: extern "C" fn() = $function;
    };
}
