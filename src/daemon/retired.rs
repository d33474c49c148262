//! Keeps the old command line of a recovered node from starting the old cluster again.
//!
//! `node recover` notes in the new data directory where its data came from. When the new node first
//! starts at the old one's address, it leaves a file in the old directory. The old node then ends
//! at its start, before it takes the ports. A drill at another address leaves no such file.

use super::files::write;
use crate::config::NodeConfig;
use crate::storage::identity_in;
use paxos_model::identity::succession::retires_survivor;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// In the new data directory, until the old one is retired.
const ORIGIN_FILE: &str = "recovered_from.json";
/// In the old data directory. It holds the command that starts the new node.
const RETIRED_FILE: &str = "retired";

/// The data directory from which a node was recovered.
#[derive(Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(crate) data: PathBuf,
    /// Its disk ID: the directory may have been emptied or replaced since.
    pub(crate) store: String,
    /// The addresses for peers at which its node has last run.
    pub(crate) addresses: Vec<String>,
    /// The command that starts the recovered node.
    pub(crate) command: String,
}

impl Origin {
    pub(crate) fn record(&self, into: &Path) -> io::Result<()> {
        write(&into.join(ORIGIN_FILE), &serde_json::to_vec(self)?)
    }
}

/// Retires the directory from which `node` was recovered, if it takes the place of that one's node.
pub(crate) fn retire_origin(node: &NodeConfig) {
    let path = node.data.join(ORIGIN_FILE);
    let retire = || -> io::Result<()> {
        let origin: Origin = serde_json::from_slice(&fs::read(&path)?)?;
        if !retires_survivor(&node.rpc, &origin.addresses) {
            return Ok(());
        }
        if identity_in(&origin.data).is_ok_and(|identity| identity.store.to_string() == origin.store) {
            write(&origin.data.join(RETIRED_FILE), origin.command.as_bytes())?;
            tracing::info!(data = %origin.data.display(), "the old data directory is retired: no node starts on it");
        }
        fs::remove_file(&path)
    };
    if let Some(Err(error)) = path.exists().then(retire) {
        tracing::warn!(%error, "the data directory that this node was recovered from is not retired: start no node on it");
    }
}

/// Fails if a recovered node has taken the place of the one in `data`.
pub(crate) fn refuse(data: &Path) -> Result<(), String> {
    let path = data.join(RETIRED_FILE);
    if !path.exists() {
        return Ok(());
    }
    let command = fs::read(&path).unwrap_or_else(|_| "the command that `node recover` has printed".into());
    Err(format!(
        "{} belongs to a cluster that `node recover` has replaced. To go back to that cluster, switch the new one off for \
         good, and move the file {} aside. Otherwise start this host's node with: {}",
        data.display(),
        path.display(),
        String::from_utf8_lossy(&command)
    ))
}
