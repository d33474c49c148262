//! Keeps the old command line of a recovered node from starting the old cluster again.
//!
//! `node recover` records in the new data directory where the data came from. When the new node
//! first starts at the old node's address, it writes a marker file into the old directory. The old
//! node then exits at startup, before it binds its ports. A recovery drill at another address
//! writes no marker.

use crate::daemon::files::write;
use paxos_model::mvcc::Revision;
use paxos_model::storage::planner::Source;
use paxos_runtime::cluster::recovery::{RETIREMENT_MARKER_FILE, retirement_marker_checksum};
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
        let read = || io::Result::Ok(serde_json::from_slice(&fs::read(data.join(ORIGIN_FILE))?)?);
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
}

/// Fails if `data` is the old data directory of a node that `node recover` has replaced.
pub(crate) fn refuse_retired_directory(data: &Path) -> Result<(), String> {
    retirement_marker_checksum(data).map_or(Ok(()), |_| Err(retirement_message(data)))
}

pub(super) fn retirement_message(data: &Path) -> String {
    let path = data.join(RETIREMENT_MARKER_FILE);
    let command = fs::read(&path).unwrap_or_else(|_| "the command that `node recover` has printed".into());
    format!(
        "{} belongs to a cluster that `node recover` has replaced. To go back to that cluster, switch the new \
         cluster off for good, and move the file {} aside. Otherwise start this host's node with: {}",
        data.display(),
        path.display(),
        String::from_utf8_lossy(&command)
    )
}
