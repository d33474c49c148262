//! Queries and controls this process and its children, and identifies the host.

use crate::platform::ProcessStatistics;
use procfs::WithCurrentSystemInfo;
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

/// Returns the process IDs of this process's children that belong to its session, except those in
/// the process group `group`.
pub fn children_outside_group(group: i32) -> Vec<i32> {
    let Ok(own) = procfs::process::Process::myself().and_then(|it| it.stat()) else { return Vec::new() };
    // If `/proc` belongs to another PID namespace, the PIDs in it mean different processes here.
    // Return no children in that case.
    let all = procfs::process::all_processes().into_iter().filter(|_| own.pid as u32 == std::process::id());
    let all = all.flatten().filter_map(|process| process.ok()?.stat().ok());
    all.filter(|it| (it.ppid, it.session) == (own.pid, own.session) && it.pgrp != group).map(|it| it.pid).collect()
}
