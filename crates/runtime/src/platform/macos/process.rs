//! Queries and controls this process and its children, and identifies the host.

use super::{c_status_to_io_result, sysctl};
use crate::platform::ProcessStatistics;
use std::ffi::{CStr, c_int};
use std::process::Command;
use std::{fs, io, mem};

pub(super) fn own_process_task_info() -> io::Result<libc::proc_taskallinfo> {
    let bytes = size_of::<libc::proc_taskallinfo>() as c_int;
    // SAFETY: zeros are a valid value of the struct, and the call writes at most `bytes` bytes.
    unsafe {
        let mut info: libc::proc_taskallinfo = mem::zeroed();
        let written = libc::proc_pidinfo(libc::getpid(), libc::PROC_PIDTASKALLINFO, 0, (&raw mut info).cast(), bytes);
        if written == bytes { Ok(info) } else { Err(io::Error::last_os_error()) }
    }
}

pub(crate) fn process_statistics() -> io::Result<ProcessStatistics> {
    let info = own_process_task_info()?;
    // Read the CPU time from a clock, because the unit of the CPU times in `info` depends on the
    // machine.
    let mut cpu = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call writes one `timespec`.
    c_status_to_io_result(unsafe { libc::clock_gettime(libc::CLOCK_PROCESS_CPUTIME_ID, &mut cpu) })?;
    Ok(ProcessStatistics {
        start_seconds: info.pbsd.pbi_start_tvsec,
        cpu_seconds: cpu.tv_sec as u64,
        resident_bytes: info.ptinfo.pti_resident_size,
        open_files: fs::read_dir("/dev/fd")?.count(),
    })
}

/// Returns an ID that identifies this host until it reboots.
pub fn boot_id() -> Option<String> {
    let uuid: [u8; 64] = sysctl(c"kern.bootsessionuuid")?;
    Some(CStr::from_bytes_until_nul(&uuid).ok()?.to_string_lossy().into_owned())
}

/// Does nothing, because macOS cannot signal a child process when its parent exits.
pub fn kill_with_parent(_command: &mut Command) {}

/// Does nothing, because on macOS a process cannot become the parent of its orphaned descendants:
/// `launchd` always does.
pub fn adopt_orphans() {}

/// Returns an empty list. Callers look only for orphans that this process has adopted, and on macOS
/// it never adopts any.
pub fn children_outside_group(_session: i32, _group: i32) -> Vec<i32> {
    Vec::new()
}

/// Misses a descendant whose parent has exited, and looks at no more than 1,024 children of each
/// process.
pub fn descendants() -> Vec<i32> {
    let mut found = vec![std::process::id() as i32];
    let mut visited = 0;
    while let Some(&parent) = found.get(visited) {
        let mut children = [0_i32; 1024];
        // SAFETY: the call writes at most as many bytes as `children` has.
        unsafe { libc::proc_listchildpids(parent, children.as_mut_ptr().cast(), size_of_val(&children) as c_int) };
        found.extend(children.into_iter().take_while(|child| *child > 0));
        visited += 1;
    }
    found.split_off(1)
}

/// Does nothing, because macOS names a process after its program.
pub fn set_process_name(_name: &CStr) {}
