//! Derives the memory quota from the system's limits, and tracks a limit that changes while the
//! process runs, for example after `docker update` or the resize of a pod.
//!
//! Changes are not broadcast. Code that depends on the quota must query the [`Gauge`] each time.

use super::{Gauge, used};
use crate::host;
use crate::platform;
use rlimit::Resource;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::sleep;

/// The default quota leaves at least this many bytes of the machine's memory to other programs.
const SYSTEM_RESERVE_BYTES: u64 = 384 << 20;
/// How often the cgroup's limit is polled. The kernel sends no notification when it changes.
const CGROUP_LIMIT_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The limits that are in force, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct MemoryLimits {
    pub(super) quota: u64,
    /// The hard memory limit, at which the system kills the process. If the operator has configured
    /// a memory quota, this field equals that quota instead.
    pub(super) ceiling: u64,
    /// The cgroup's limit, or else the machine's total memory.
    pub(super) resident_max: u64,
}

/// The inputs from which [`MemoryLimits`] are computed, in bytes.
#[derive(Debug, Default)]
pub(super) struct LimitSources {
    /// The memory limit that the operator has configured for the node, if any.
    explicit_quota: Option<u64>,
    /// The machine's total memory.
    machine: u64,
    /// Two thirds of the data segment limit (`ulimit -d`), which is the part that the process can
    /// count on using.
    data_max: Option<u64>,
    /// The last limit that was read from each cgroup file, keyed by path.
    cgroups: BTreeMap<PathBuf, u64>,
}

impl LimitSources {
    pub(super) fn read_from_system(explicit_quota: Option<u64>) -> LimitSources {
        let mut sources = LimitSources {
            explicit_quota,
            machine: platform::machine_memory_bytes().unwrap_or(16 << 30),
            // Use only two thirds, because this limit also counts pages that are mapped but unused.
            data_max: Resource::DATA.get().ok().map(|(soft, _)| soft / 3 * 2),
            cgroups: BTreeMap::new(),
        };
        sources.update_cgroups(platform::cgroup_limits());
        sources
    }

    fn refresh(&mut self) {
        let before = self.cgroup_limit();
        self.update_cgroups(platform::cgroup_limits());
        // In a container with LXCFS, the machine's memory is reported as the container's limit. So
        // read it again when that limit has changed.
        if self.cgroup_limit() != before {
            self.machine = platform::machine_memory_bytes().unwrap_or(self.machine);
        }
    }

    /// Stores the limits that were read from the cgroup files. A file that could not be read keeps
    /// its last limit. Otherwise, a process that has run out of file descriptors would assume that
    /// it may use the whole machine.
    fn update_cgroups(&mut self, files: Vec<(PathBuf, Option<u64>)>) {
        if files.iter().all(|(_, limit)| limit.is_none()) {
            return;
        }
        let known = files.into_iter().filter_map(|(file, limit)| {
            let limit = limit.or_else(|| self.cgroups.get(&file).copied())?;
            Some((file, limit))
        });
        self.cgroups = known.collect();
    }

    fn cgroup_limit(&self) -> Option<u64> {
        self.cgroups.values().copied().min()
    }

    pub(super) fn limits(&self) -> MemoryLimits {
        let machine = self.machine;
        let resident_max = self.cgroup_limit().unwrap_or(machine).min(machine);
        let lowest_limit = resident_max.min(self.data_max.unwrap_or(u64::MAX));
        match self.explicit_quota {
            Some(quota) => MemoryLimits { quota, ceiling: quota, resident_max },
            // Use three quarters of the limit as the quota. The rest is left for the binary's code,
            // socket buffers and dirty pages.
            None if lowest_limit < machine => {
                MemoryLimits { quota: lowest_limit / 4 * 3, ceiling: lowest_limit, resident_max }
            }
            None => {
                let quota = machine.saturating_sub(SYSTEM_RESERVE_BYTES).clamp(machine / 4, machine / 5 * 4);
                MemoryLimits { quota, ceiling: machine, resident_max }
            }
        }
    }
}

impl Gauge {
    /// Polls the cgroup's limit until the task is aborted. Every node in the process runs this
    /// task, but only one of them polls at a time.
    pub async fn poll_cgroup_limit(self) {
        if host::is_simulated() {
            return;
        }
        let _poller_guard = self.0.poller.lock().await;
        loop {
            // Use a blocking thread: to report a cgroup's statistics, the kernel sums them over all
            // descendant cgroups, which may be slow.
            let _ = host::spawn_blocking(move || self.update_limits()).await;
            sleep(CGROUP_LIMIT_POLL_INTERVAL).await;
        }
    }

    fn update_limits(self) {
        let mut sources = self.0.sources.lock();
        sources.refresh();
        let limits = sources.limits();
        let before = self.0.limits.swap(limits);
        if limits == before {
            return;
        }
        tracing::info!(
            previous_limit_mib = before.resident_max >> 20,
            limit_mib = limits.resident_max >> 20,
            previous_quota_mib = before.quota >> 20,
            quota_mib = limits.quota >> 20,
            "the memory limit has changed"
        );
        let allowed = self.limit().min(limits.resident_max);
        if let Some(used) = used().filter(|used| *used > allowed) {
            tracing::warn!(
                used_mib = used >> 20,
                allowed_mib = allowed >> 20,
                "this process uses more memory than its new limit allows: raise the limit, or delete keys"
            );
        } else if sources.explicit_quota.is_some_and(|quota| quota > limits.resident_max) {
            tracing::warn!(
                "--memory-max-mib is above the new memory limit: raise the limit, or lower --memory-max-mib"
            );
        }
    }

    /// Returns the cgroup's limit, or else the machine's total memory, in bytes.
    pub fn system_limit_bytes(self) -> u64 {
        self.0.limits.load().resident_max
    }

    /// Waits until the [system's limit](Gauge::system_limit_bytes) exceeds `bytes`, and then lets
    /// a load of the data succeed again. Pass the limit at which loading a node's data failed
    /// for lack of memory.
    pub async fn wait_until_limit_exceeds(self, bytes: u64) {
        while self.system_limit_bytes() <= bytes {
            sleep(CGROUP_LIMIT_POLL_INTERVAL).await;
        }
        self.0.load_failed_for_lack_of_memory.store(false, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn limits_after_reading(sources: &mut LimitSources, files: &[(&str, Option<u64>)]) -> MemoryLimits {
        sources.update_cgroups(files.iter().map(|(file, limit)| (file.into(), *limit)).collect());
        sources.limits()
    }

    #[test]
    fn the_quota_follows_the_limit_when_it_changes_or_the_process_moves_to_another_cgroup() {
        let mut sources = LimitSources { machine: 20 * GIB, ..LimitSources::default() };
        assert_eq!(limits_after_reading(&mut sources, &[("own", Some(8 * GIB))]).quota, 6 * GIB);
        assert_eq!(limits_after_reading(&mut sources, &[("own", Some(4 * GIB))]).quota, 3 * GIB);
        assert_eq!(limits_after_reading(&mut sources, &[("other", Some(12 * GIB))]).quota, 9 * GIB);
        assert_eq!(limits_after_reading(&mut sources, &[("other", Some(u64::MAX))]).quota, 16 * GIB);
    }

    #[test]
    fn a_limit_that_cannot_be_read_stays_in_force() {
        let mut sources = LimitSources { machine: 20 * GIB, ..LimitSources::default() };
        let first = limits_after_reading(&mut sources, &[("own", Some(4 * GIB)), ("parent", Some(8 * GIB))]);
        assert_eq!(limits_after_reading(&mut sources, &[("own", None), ("parent", Some(8 * GIB))]), first);
        assert_eq!(limits_after_reading(&mut sources, &[("own", None), ("parent", None)]), first);
        assert_eq!(limits_after_reading(&mut sources, &[]), first);
        assert_eq!(limits_after_reading(&mut sources, &[("own", None), ("parent", Some(2 * GIB))]).ceiling, 2 * GIB);
    }

    #[test]
    fn an_explicit_quota_is_kept_and_the_system_limit_is_still_tracked() {
        let mut sources = LimitSources { explicit_quota: Some(2 * GIB), machine: 20 * GIB, ..LimitSources::default() };
        for resident_max in [8 * GIB, GIB] {
            let limits = limits_after_reading(&mut sources, &[("own", Some(resident_max))]);
            assert_eq!(limits, MemoryLimits { quota: 2 * GIB, ceiling: 2 * GIB, resident_max });
        }
    }
}
