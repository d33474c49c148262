//! The final checks, after all faults have ended: every node must make progress, all nodes must
//! have the same state and the same log, and `check` must be able to replay their traces.

use super::nodes::Nodes;
use super::request::{Attempt, HttpRequest, Sender};
use crate::checker::history::{Backup, History};
use crate::workload::keys::fetch_backup;
use crate::workload::{Load, block_on};
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// The timeout for every node to complete a write. The same timeout then applies for all nodes to
/// reach the same slot.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// Calls `attempt` until it returns a value, or fails after the timeout `RECOVERY_TIMEOUT`. The
/// error message is then "30s after the last fault", followed by `what`.
fn until<T>(what: &str, nodes: &mut Nodes<'_>, mut attempt: impl FnMut() -> Option<T>) -> Result<T, String> {
    let end = Instant::now() + RECOVERY_TIMEOUT;
    loop {
        nodes.reap_exited()?;
        if let Some(value) = attempt() {
            return Ok(value);
        }
        if Instant::now() > end {
            return Err(format!("{RECOVERY_TIMEOUT:?} after the last fault {what}"));
        }
        std::thread::park_timeout(Duration::from_millis(20));
    }
}

/// Sends a write to each node in turn, and fails if a node does not acknowledge one in time.
/// Returns the total duration in microseconds.
pub(crate) fn check_progress(load: &Load, nodes: &mut Nodes<'_>) -> Result<u64, String> {
    let sender = Sender::of(load);
    let begin = load.now();
    for (node, &address) in load.http_addresses[..nodes.count()].iter().enumerate() {
        let write = HttpRequest::new("PUT", "/kvstore/filling-progress", r#"{"val": "x"}"#);
        until(&format!("node {node} does no write"), nodes, || {
            matches!(sender.send(address, write, &[], 2000), Attempt::Answer(200, _)).then_some(())
        })?;
    }
    Ok(load.now() - begin)
}

/// Takes a backup from each node, and fails unless all show the same state at the same slot. Must
/// be called after all clients have stopped writing. The backups are added to the history as the
/// last reads.
pub(crate) fn check_agreement(load: &Load, nodes: &mut Nodes<'_>, history: &mut History) -> Result<(), String> {
    let sender = Sender::of(load);
    let count = nodes.count();
    let backups = until("the nodes show no common slot", nodes, || {
        let backups: Vec<Backup> =
            (0..count).map(|node| block_on(fetch_backup(load, &sender.0, node, 5000))).collect::<Option<_>>()?;
        backups.iter().all(|backup| backup.slot == backups[0].slot).then_some(backups)
    })?;
    let checksums: Vec<&String> = backups.iter().map(|backup| &backup.checksum).collect();
    if checksums.iter().any(|checksum| *checksum != checksums[0]) {
        return Err(format!("the nodes have different states at slot {}: {checksums:?}", backups[0].slot));
    }
    history.backups.extend(backups);
    Ok(())
}

/// Kills the nodes and runs the `check` binary to replay their traces. Fails if the replay finds a
/// violation or the traces are incomplete. Returns the summary line that `check` prints.
pub(crate) fn replay(nodes: &mut Nodes<'_>, check: &Path) -> Result<String, String> {
    for node in 0..nodes.count() {
        nodes.kill(node).map_err(|error| error.to_string())?;
    }
    replay_in(&nodes.traces(), check)
}

/// Replays the traces in a directory, as [`replay`] does. The nodes must have exited.
pub(crate) fn replay_in(traces: &Path, check: &Path) -> Result<String, String> {
    let output = Command::new(check).arg("replay").arg(traces).output();
    let output = output.map_err(|error| format!("{}: {error}", check.display()))?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    let error = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() {
        return Err(format!("{stdout}{error}"));
    }
    // The output of `check` contains the word "checked" when traces are missing. It has then seen
    // only a part of the run, and could have overlooked a broken rule.
    if stdout.contains("checked") {
        return Err(format!("the traces are not whole: {stdout}{error}"));
    }
    Ok(stdout.lines().next().unwrap_or_default().to_owned())
}

/// Checks that the nodes' logs on disk have the same entry in each decided slot. Returns the number
/// of comparisons made.
pub(crate) fn check_logs(nodes: &Nodes<'_>, logcat: &Path) -> Result<u64, String> {
    let mut slots: BTreeMap<u64, String> = BTreeMap::new();
    let mut compared = 0;
    for node in 0..nodes.count() {
        let output = Command::new(logcat).arg(nodes.data(node)).output().map_err(|error| error.to_string())?;
        if !output.status.success() {
            return Err(format!("logcat of node {node}: {}", String::from_utf8_lossy(&output.stderr)));
        }
        let text = String::from_utf8_lossy(&output.stdout);
        let mark = text.lines().find_map(|line| line.split_once("decided below ")?.1.split(',').next()?.parse().ok());
        let decided: u64 = mark.ok_or("logcat does not say what is decided")?;
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            // A line reads "slot: state: entry".
            let mut parts = line.splitn(3, ": ");
            let slot = parts.next().and_then(|slot| slot.parse().ok());
            let entry = parts.nth(1);
            let (Some(slot), Some(entry)) = (slot, entry) else { return Err(format!("logcat says {line:.200}")) };
            if slot >= decided {
                continue;
            }
            match slots.get(&slot) {
                Some(other) if other != entry => {
                    return Err(format!("slot {slot} has two entries: {other:.300} and, at node {node}, {entry:.300}"));
                }
                Some(_) => compared += 1,
                None => drop(slots.insert(slot, entry.to_owned())),
            }
        }
    }
    Ok(compared)
}
