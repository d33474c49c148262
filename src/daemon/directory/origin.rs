//! Keeps the old command line of a recovered node from starting the old cluster again.
//!
//! `node recover` notes in the new data directory where its data came from. When the new node first
//! starts at the old one's address, it leaves a file in the old directory. The old node then ends
//! at its start, before it takes the ports. A drill at another address leaves no such file.

use crate::daemon::files::write;
use paxos_model::mvcc::Revision;
use paxos_model::storage::planner::Source;
use paxos_runtime::cluster::recovery::{RETIRED_FILE, retired_for};
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// In the new data directory, until the old one is retired.
pub(super) const ORIGIN_FILE: &str = "recovered_from.json";

/// The data directory from which a node was recovered.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(crate) data: PathBuf,
    /// Its disk ID: the directory may have been emptied or replaced since.
    pub(crate) store: String,
    /// The addresses for peers at which its node has last run.
    pub(crate) addresses: Vec<String>,
    /// The command that starts the recovered node.
    pub(crate) command: String,
    /// How far its log went. Up to 0.4.0, this field and the next are missing.
    pub(crate) source: Option<Source>,
    /// Whether the new revision is a short one, and its floor.
    pub(crate) jump: Option<(bool, Revision)>,
}

impl Origin {
    /// The note in the data directory `data`. A node can run without it.
    pub(super) fn read(data: &Path) -> Option<Origin> {
        let read = || io::Result::Ok(serde_json::from_slice(&fs::read(data.join(ORIGIN_FILE))?)?);
        let warn = |error: &io::Error| {
            if data.join(ORIGIN_FILE).exists() {
                tracing::warn!(%error, "{ORIGIN_FILE} cannot be read: start no node on the survivor's old directory");
            }
        };
        read().inspect_err(warn).ok()
    }

    pub(super) fn record(&self, into: &Path) -> io::Result<()> {
        write(&into.join(ORIGIN_FILE), &serde_json::to_vec(self)?)
    }
}

/// Fails if a recovered node has taken the place of the one in `data`.
pub(crate) fn refuse_retired(data: &Path) -> Result<(), String> {
    retired_for(data).map_or(Ok(()), |_| Err(why_retired(data)))
}

pub(super) fn why_retired(data: &Path) -> String {
    let path = data.join(RETIRED_FILE);
    let command = fs::read(&path).unwrap_or_else(|_| "the command that `node recover` has printed".into());
    format!(
        "{} belongs to a cluster that `node recover` has replaced. To go back to that cluster, switch the new one off for \
         good, and move the file {} aside. Otherwise start this host's node with: {}",
        data.display(),
        path.display(),
        String::from_utf8_lossy(&command)
    )
}
