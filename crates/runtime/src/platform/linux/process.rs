//! Queries and controls this process and its children, and identifies the host.

use crate::platform::ProcessStatistics;
use procfs::WithCurrentSystemInfo;
use std::ffi::CStr;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

pub(crate) fn process_statistics() -> procfs::ProcResult<ProcessStatistics> {
    let process = procfs::process::Process::myself()?;
    let stat = process.stat()?;
    let ticks = procfs::ticks_per_second();
    Ok(ProcessStatistics {
        start_seconds: procfs::boot_time_secs()? + stat.starttime / ticks,
        cpu_seconds: (stat.utime + stat.stime) / ticks,
        resident_bytes: stat.rss_bytes().get(),
        open_files: process.fd_count()?,
    })
}

/// Returns an ID that identifies this host until it reboots.
pub fn boot_id() -> Option<String> {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()
}

/// Makes the kernel kill the process of `command` when the thread that spawns it ends.
pub fn kill_with_parent(command: &mut Command) {
    let parent = std::process::id() as libc::pid_t;
    // SAFETY: the closure only makes system calls, which is safe between fork and exec.
    unsafe {
        command.pre_exec(move || {
            libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as libc::c_ulong);
            if libc::getppid() == parent { Ok(()) } else { Err(io::ErrorKind::Interrupted.into()) }
        });
    }
}

/// Makes this process the parent of each descendant whose own parent exits. This process must then
/// reap those descendants.
pub fn adopt_orphans() {
    // SAFETY: the call touches no memory.
    unsafe { libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1 as libc::c_ulong) };
}

/// Returns the process IDs of this process's children that belong to `session`, except those in the
/// process group `group`.
pub fn children_outside_group(session: i32, group: i32) -> Vec<i32> {
    let own = std::process::id() as i32;
    let children = all_processes().into_iter().filter(|it| it.ppid == own);
    children.filter(|it| it.session == session && it.pgrp != group).map(|it| it.pid).collect()
}

/// Returns the process IDs of this process's descendants, each after its parent.
pub fn descendants() -> Vec<i32> {
    let mut others = all_processes();
    let mut found = vec![std::process::id() as i32];
    let mut visited = 0;
    while let Some(&parent) = found.get(visited) {
        found.extend(others.extract_if(.., |it| it.ppid == parent).map(|it| it.pid));
        visited += 1;
    }
    found.split_off(1)
}

/// Sets the name by which `ps`, `pkill` and `killall` know this process.
pub fn set_process_name(name: &CStr) {
    // SAFETY: the call reads at most 16 bytes of a string that ends with a zero.
    unsafe { libc::prctl(libc::PR_SET_NAME, name.as_ptr()) };
}

/// Returns nothing if `/proc` belongs to another PID namespace, because the PIDs in it mean
/// different processes here.
fn all_processes() -> Vec<procfs::process::Stat> {
    if !procfs::process::Process::myself().is_ok_and(|own| own.pid as u32 == std::process::id()) {
        return Vec::new();
    }
    procfs::process::all_processes().into_iter().flatten().filter_map(|process| process.ok()?.stat().ok()).collect()
}
