//! The memory of the machine and of this process.

use super::process::own_process_task_info;
use super::{c_status_to_io_result, sysctl};
use crate::platform::ProcessMemory;
use std::mem;
use std::path::PathBuf;

pub(crate) fn machine_memory_bytes() -> Option<u64> {
    sysctl(c"hw.memsize").map(u64::from_ne_bytes)
}

pub(crate) fn cgroup_limits() -> Vec<(PathBuf, Option<u64>)> {
    Vec::new()
}

/// Returns `None`: macOS has no control groups, and swaps before it kills a process.
pub(crate) fn free_memory_bytes() -> Option<u64> {
    None
}

/// Returns the memory use of this process. Reports its physical footprint, as macOS calls it, which
/// includes compressed pages and excludes unmodified pages of mapped files.
pub(crate) fn process_memory() -> Option<ProcessMemory> {
    // SAFETY: all zeros are a valid `rusage_info_v0`, which is the struct that the call fills in
    // for `RUSAGE_INFO_V0`.
    let anonymous = unsafe {
        let mut usage: libc::rusage_info_v0 = mem::zeroed();
        c_status_to_io_result(libc::proc_pid_rusage(libc::getpid(), libc::RUSAGE_INFO_V0, (&raw mut usage).cast()))
            .ok()?;
        usage.ri_phys_footprint
    };
    Some(ProcessMemory {
        anonymous,
        data: anonymous,
        address_space: own_process_task_info().ok()?.ptinfo.pti_virtual_size,
    })
}

/// Does nothing: macOS has no transparent huge pages.
pub fn disable_huge_pages() {}

/// Does nothing: the allocator of macOS returns free pages by itself.
pub fn trim_c_heap() {}
