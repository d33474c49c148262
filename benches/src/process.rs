//! Reads a server's use of processor time, disk and memory from `/proc`.

use anyhow::{Context, Result, anyhow};
use std::fs;
use std::time::Duration;

/// The resident memory of a process.
pub(crate) struct MemoryUsage {
    /// The peak size, including mapped files.
    pub(crate) peak_bytes: u64,
    /// The current size, excluding mapped files.
    pub(crate) anonymous_bytes: u64,
}

/// The unit in which Linux reports processor time, in milliseconds.
const TICK_MS: u64 = 10;

/// The threads of our nodes: their names in `/proc`, and their names in the report. etcd's
/// processes have none of them.
pub(crate) const THREADS: [(&str, &str); 4] =
    [("tokio-rt-worker", "clients"), ("peers", "peers"), ("actor", "loop"), ("disk", "disk")];

/// A running server, by its process ID.
pub(crate) struct Server(pub(crate) u32);

impl Server {
    /// The CPU time that the process has used so far.
    pub(crate) fn cpu(&self) -> Result<Duration> {
        cpu_of(&format!("/proc/{}/stat", self.0))
    }

    /// The processor time that each of its [`THREADS`] has used so far.
    pub(crate) fn cpu_of_threads(&self) -> Result<[Duration; THREADS.len()]> {
        let directory = format!("/proc/{}/task", self.0);
        let mut cpu = [Duration::ZERO; THREADS.len()];
        for thread in fs::read_dir(&directory).with_context(|| directory.clone())? {
            let path = thread?.path();
            // The read fails if the thread has ended since the directory was listed. Such a thread
            // is not one of [`THREADS`], which run as long as the process does, so it can be
            // skipped.
            let Ok(name) = fs::read_to_string(path.join("comm")) else { continue };
            if let Some(place) = THREADS.iter().position(|(thread, _)| *thread == name.trim_end()) {
                cpu[place] += cpu_of(&path.join("stat").to_string_lossy())?;
            }
        }
        Ok(cpu)
    }

    /// The number of bytes that the process has written to disk.
    pub(crate) fn written_bytes(&self) -> Result<u64> {
        let path = format!("/proc/{}/io", self.0);
        field(&fs::read_to_string(&path).with_context(|| path.clone())?, "write_bytes:")
    }

    /// Reads the memory usage of the process from `/proc`.
    pub(crate) fn memory(&self) -> Result<MemoryUsage> {
        let path = format!("/proc/{}/status", self.0);
        let status = fs::read_to_string(&path).with_context(|| path.clone())?;
        Ok(MemoryUsage {
            peak_bytes: field(&status, "VmHWM:")? << 10,
            anonymous_bytes: field(&status, "RssAnon:")? << 10,
        })
    }

    /// Lowers the recorded peak of the resident memory to its current size. See `proc(5)`.
    pub(crate) fn reset_peak_memory(&self) -> Result<()> {
        let path = format!("/proc/{}/clear_refs", self.0);
        fs::write(&path, "5").context(path)
    }
}

/// The processor time that this process, the load generator, has used so far.
pub(crate) fn own_cpu() -> Result<Duration> {
    cpu_of("/proc/self/stat")
}

/// The processor time that the whole machine has used so far, including interrupts.
pub(crate) fn machine_cpu() -> Result<Duration> {
    let stat = fs::read_to_string("/proc/stat")?;
    let line = stat.lines().next().and_then(|line| line.strip_prefix("cpu ")).ok_or_else(|| anyhow!("/proc/stat"))?;
    let ticks: Vec<u64> = line.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
    // The columns are: user, nice, system, idle, iowait, irq, softirq.
    let busy = ticks.iter().zip([1, 1, 1, 0, 0, 1, 1]).map(|(ticks, counts)| ticks * counts);
    Ok(Duration::from_millis(busy.sum::<u64>() * TICK_MS))
}

fn cpu_of(path: &str) -> Result<Duration> {
    let stat = fs::read_to_string(path).with_context(|| path.to_owned())?;
    // The program's name comes first, in parentheses, and may contain any character.
    let fields = stat.rsplit_once(')').ok_or_else(|| anyhow!("{path} has another form"))?.1.split_whitespace();
    let ticks: Vec<u64> = fields.skip(11).take(2).map(str::parse).collect::<Result<_, _>>()?;
    Ok(Duration::from_millis(ticks.iter().sum::<u64>() * TICK_MS))
}

fn field(text: &str, name: &str) -> Result<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name)).ok_or_else(|| anyhow!("there is no {name}"))?;
    Ok(rest.trim().trim_end_matches("kB").trim().parse()?)
}
