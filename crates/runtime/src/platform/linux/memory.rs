//! The memory of the machine and of this process.

use crate::platform::ProcessMemory;
use procfs::process::StatM;
use procfs::{Current, FromRead, Meminfo};
use std::path::{Path, PathBuf};

/// Version 1 of cgroups reports the absence of a limit as a number above this one.
const UNLIMITED_BYTES_MIN: u64 = 1 << 62;

/// Reads the memory limit from one file of a control group. `u64::MAX` means unlimited.
fn read_cgroup_limit(file: &Path) -> Option<u64> {
    let text = std::fs::read_to_string(file).ok()?;
    let limit = if file.ends_with("memory.stat") {
        // In cgroups v1, this field has the limit of the parent groups, even if they are not
        // visible.
        text.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "))?
    } else {
        &text
    };
    match limit.trim() {
        "max" => Some(u64::MAX),
        number => number.parse().ok(),
    }
}

/// Returns the limit files of the control groups in `listed` and of their parents, with their
/// limits. `listed` is the content of `/proc/self/cgroup`.
fn limits_of_cgroups(root: &Path, listed: &str) -> Vec<(PathBuf, Option<u64>)> {
    let groups = listed.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let groups = groups.filter(|(names, _)| names.is_empty() || names.split(',').any(|name| name == "memory"));
    let files = groups.flat_map(|(names, path)| {
        // Look in the group's folder and in every folder above it. A container may see its own
        // group as the root folder.
        let folders = Path::new(path.trim_start_matches('/')).ancestors().map(move |it| root.join(names).join(it));
        folders.flat_map(|folder| {
            ["memory.max", "memory.high", "memory.limit_in_bytes", "memory.stat"].map(|name| folder.join(name))
        })
    });
    files.map(|file| (file.clone(), read_cgroup_limit(&file))).collect()
}

/// Returns the bytes that a control group can still allocate below one of its `limits`, for the
/// group with the fewest. Cached files count as free, because the kernel evicts them.
fn free_bytes_in_cgroups(limits: Vec<(PathBuf, Option<u64>)>) -> Option<u64> {
    // Version 2 of cgroups has the first two fields, and version 1 the other two. Version 1 also
    // has `shmem`, which then counts twice: that errs on the safe side.
    const USED_FIELDS: [&str; 4] = ["anon", "shmem", "total_rss", "total_shmem"];
    let free_below = |(file, limit): (PathBuf, Option<u64>)| {
        let limit = limit.filter(|limit| *limit < UNLIMITED_BYTES_MIN)?;
        let statistics = std::fs::read_to_string(file.with_file_name("memory.stat")).ok()?;
        let fields = statistics.lines().filter_map(|line| line.split_once(' '));
        let used =
            fields.filter(|(name, _)| USED_FIELDS.contains(name)).filter_map(|(_, bytes)| bytes.parse::<u64>().ok());
        Some(limit.saturating_sub(used.sum()))
    };
    limits.into_iter().filter_map(free_below).min()
}

/// Returns the total memory of the machine, in bytes.
pub(crate) fn machine_memory_bytes() -> Option<u64> {
    Some(Meminfo::current().ok()?.mem_total)
}

/// Returns the bytes that this process and its neighbours can together still allocate before the
/// kernel kills one of them.
pub(crate) fn free_memory_bytes() -> Option<u64> {
    let available = Meminfo::current().ok().and_then(|memory| memory.mem_available);
    available.into_iter().chain(free_bytes_in_cgroups(cgroup_limits())).min()
}

/// Returns each file that may limit the memory of this process, with its limit in bytes if it can
/// be read.
pub(crate) fn cgroup_limits() -> Vec<(PathBuf, Option<u64>)> {
    limits_of_cgroups(Path::new("/sys/fs/cgroup"), &std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default())
}

pub(crate) fn process_memory() -> Option<ProcessMemory> {
    let StatM { size, resident, shared, data, .. } = StatM::from_file("/proc/self/statm").ok()?;
    let page = rustix::param::page_size() as u64;
    Some(ProcessMemory {
        anonymous: resident.saturating_sub(shared) * page,
        data: data * page,
        address_space: size * page,
    })
}

/// Turns transparent huge pages off for this process. With huge pages, each thread's allocator
/// arena uses 2 MiB of the memory quota as soon as one byte is touched. The kernel also repopulates
/// pages that jemalloc has returned to the system.
pub fn disable_huge_pages() {
    let disable: libc::c_ulong = 1;
    let unused: libc::c_ulong = 0;
    // SAFETY: this option takes no pointers.
    unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, disable, unused, unused, unused) };
}

/// Gives the free pages of the C library's heap back to the system. By itself, glibc gives back
/// only those at the end of the heap.
pub fn trim_c_heap() {
    // SAFETY: the function takes no pointers, and any thread may call it.
    #[cfg(target_env = "gnu")]
    unsafe {
        libc::malloc_trim(0)
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_free_memory_of_a_group_is_its_limit_minus_what_cannot_be_evicted() {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("a/memory.max", "300\n"),
            ("a/memory.stat", "anon 200\nfile 90\nshmem 10\nanon_thp 50\n"),
            ("a/b/memory.max", "max\n"),
            ("a/b/memory.stat", "anon 5\n"),
            ("memory/memory.limit_in_bytes", "500\n"),
            ("memory/memory.stat", "rss 7\ntotal_cache 300\ntotal_rss 100\n"),
        ] {
            std::fs::create_dir_all(root.path().join(file).parent().unwrap()).unwrap();
            std::fs::write(root.path().join(file), text).unwrap();
        }
        let free = |listed| free_bytes_in_cgroups(limits_of_cgroups(root.path(), listed));
        assert_eq!([free("0::/a/b"), free("4:memory:/"), free("0::/")], [Some(90), Some(400), None]);
    }

    #[test]
    fn the_lowest_limit_of_a_group_and_its_parents_counts_in_both_versions_of_cgroups() {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("a/memory.max", "300\n"),
            ("a/b/memory.max", "max\n"),
            ("a/c/memory.high", "200\n"),
            ("memory/memory.limit_in_bytes", "500\n"),
            ("memory/task/memory.stat", "cache 1\nhierarchical_memory_limit 400\nhierarchical_memsw_limit 2\n"),
            ("cpu/memory.max", "1\n"),
        ] {
            let file = root.path().join(file);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
        }
        let least = |listed| limits_of_cgroups(root.path(), listed).into_iter().filter_map(|(_, limit)| limit).min();
        assert_eq!(least("4:memory:/task\n"), Some(400));
        let found = ["0::/a/b\n", "0::/a/c\n", "0::/\n", "3:cpu:/\n2:memory:/docker/unseen\n", ""];
        assert_eq!(found.map(least), [Some(300), Some(200), None, Some(500), None]);
        assert_eq!(
            read_cgroup_limit(&root.path().join("a/b/memory.max")),
            Some(u64::MAX),
            "\"max\" means unlimited, not unreadable"
        );
    }
}
