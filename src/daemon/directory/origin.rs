//! Keeps the old command line of a recovered node from starting the old cluster again.
//!
//! `node recover` records in the new data directory where the data came from. When the new node
//! first starts at the old node's address, it writes a marker file into the old directory. The old
//! node then exits at startup, before it binds its ports. A recovery drill at another address
//! writes no marker.

use super::survivor::OldStore;
use crate::daemon::files::write;
use crate::daemon::started_with::absolute_or_unchanged;
use crate::join_command::option;
use paxos_consensus::identity::succession::must_retire_survivor_directory;
use paxos_runtime::cluster::recovery::{RETIREMENT_MARKER_FILE, digest, retirement_marker_checksum};
use paxos_runtime::cluster::retirement::{Successor, directory_in_marker};
use paxos_runtime::storage::location::is_same_file;
use paxos_runtime::storage::{ETCD_SUBDIRECTORY, resolve_data_directory};
use paxos_runtime::transport::peer_disk_ids::{last_configured_peer_address, was_ever_started};
use paxos_runtime::util::text_file;
use paxos_storage::planner::Source;
use paxos_store::Revision;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The name of the file that records the [`RecoveryOrigin`] of a recovered node. The file stays in
/// the new data directory until the old directory has been marked so that no node can start on it.
pub(super) const ORIGIN_FILE: &str = "recovered_from.json";

/// The data directory from which a node was recovered.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct RecoveryOrigin {
    pub(crate) data: PathBuf,
    /// The disk ID of the old data directory. The path alone does not identify the data: the
    /// directory may have been emptied or replaced since the recovery.
    pub(crate) store: String,
    /// The peer addresses at which the old node last ran.
    pub(crate) addresses: Vec<String>,
    /// The command that starts the recovered node.
    pub(crate) command: String,
    /// How far the old node's log went at the time of the recovery. Releases up to 0.4.0 write
    /// neither this field nor `jump`.
    pub(crate) source: Option<Source>,
    /// The two `node recover` options that determined the new cluster's first revision. The first
    /// is `--etcd-revisions`, which keeps revisions within 14 digits. The second is
    /// `--revision-floor`, which the first revision had to exceed.
    pub(crate) jump: Option<(bool, Revision)>,
}

impl RecoveryOrigin {
    /// Reads the origin file in the data directory `data`. Returns `None` if it is missing or
    /// unreadable, since a node can run without it.
    pub(super) fn read(data: &Path) -> Option<RecoveryOrigin> {
        let read = || io::Result::Ok(serde_json::from_slice(&text_file::read_bytes(data.join(ORIGIN_FILE))?)?);
        let warn = |error: &io::Error| {
            if data.join(ORIGIN_FILE).exists() {
                tracing::warn!(%error, "{ORIGIN_FILE} cannot be read, so the data directory from which this node was \
                    recovered cannot be marked as replaced. Do not start a node on that old directory");
            }
        };
        read().inspect_err(warn).ok()
    }

    pub(super) fn write_to_directory(&self, into: &Path) -> io::Result<()> {
        write(&into.join(ORIGIN_FILE), &serde_json::to_vec(self)?)
    }

    /// Returns the command that starts the recovered node on the directory `data`, for the marker
    /// in the old directory. If `data` was moved or copied after `node recover`, first corrects the
    /// path in the recorded command. A later start compares that command with the marker.
    pub(super) fn update_command(data: &Path) -> String {
        let origin = RecoveryOrigin::read(data).unwrap_or_default();
        let recorded = origin.command.clone();
        let Some(old) = directory_in_marker(&recorded).filter(|old| !is_same_file(&resolve_data_directory(old), data))
        else {
            return recorded;
        };
        let data = absolute_or_unchanged(data);
        let flag = |name, path: &Path| option(name, &path.to_string_lossy());
        let command = recorded.replacen(&flag("data", &old), &flag("data", &data), 1).replacen(
            &flag("data-dir", &old),
            &flag("data-dir", given_directory(&data)),
            1,
        );
        let updated = RecoveryOrigin { command, ..origin };
        if updated.write_to_directory(&data).is_ok() { updated.command } else { recorded }
    }
}

/// Looks for a store that has taken the place of the `old` one but could not mark it as retired,
/// for example on a read-only disk. Such a store keeps its origin file. Only the directories beside
/// `old` and beside `new`, the target of another recovery, are searched.
pub(super) fn find_unmarked_successor(old: &OldStore, new: &Path) -> Option<Successor> {
    let has_taken_over = |directory: &PathBuf| {
        let data = resolve_data_directory(directory);
        let origin = RecoveryOrigin::read(&data).filter(|it| it.source.as_ref() == Some(&old.facts.source));
        origin.is_some_and(|origin| {
            was_ever_started(&data) == Ok(true)
                && last_configured_peer_address(&data, old.identity.node)
                    .is_some_and(|address| must_retire_survivor_directory(&address, &origin.addresses))
        })
    };
    let parents = [new, &old.data].map(|data| given_directory(&absolute_or_unchanged(data)).with_file_name(""));
    let entries = parents.iter().flat_map(fs::read_dir).flatten().flatten();
    let directory = entries.map(|entry| entry.path()).find(has_taken_over)?;
    let later = Successor::find(&resolve_data_directory(&directory));
    let later = later.unwrap_or(Successor { present: None, missing: None, command: None });
    Some(Successor { present: later.present.or(Some(directory)), ..later })
}

/// Returns the store that has taken the place of the directory from which `data` was recovered, if
/// that is not `data` itself. `data` is then an abandoned attempt, and lacks that store's writes.
pub(super) fn find_successor_of_source(data: &Path) -> Option<Successor> {
    let origin = RecoveryOrigin::read(data)?;
    let retired_for = retirement_marker_checksum(&origin.data)?;
    // An attempt that the operator has insisted on was made after the marker was written.
    let is_known = origin.source.is_some_and(|source| source.retired_for == Some(retired_for));
    let is_own = retired_for == digest(origin.command.as_bytes());
    Successor::find(&origin.data).filter(|_| !is_own && !is_known)
}

/// Returns the directory that a command line names for the store in `data`. For `paxos-etcd`, that
/// is its `--data-dir`.
fn given_directory(data: &Path) -> &Path {
    data.ancestors().nth(2).filter(|_| data.ends_with(ETCD_SUBDIRECTORY)).unwrap_or(data)
}

/// Fails if `data` is the old data directory of a node that a recovery has replaced.
pub(crate) fn refuse_retired_directory(data: &Path) -> Result<(), String> {
    Successor::find(data).map_or(Ok(()), |successor| Err(retirement_message(data, &successor)))
}

pub(super) fn retirement_message(data: &Path, successor: &Successor) -> String {
    let marker = data.join(RETIREMENT_MARKER_FILE);
    if !marker.exists() {
        return format!("{} belongs to a cluster that --force-new-cluster has replaced. {successor}", data.display());
    }
    format!(
        "{} belongs to a cluster that `node recover` has replaced. {successor}. To go back to the old cluster, switch \
         the new cluster off for good, and move the file {} aside. Otherwise start this host's node with: {}",
        data.display(),
        marker.display(),
        successor.command.as_deref().unwrap_or("the command that `node recover` has printed")
    )
}
