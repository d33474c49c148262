//! Turns the durable state of one node into a backup, with the entries that it has only voted for.

use super::backups::{BackupFormat, start_backup_of_state};
use super::format::Parts;
use paxos_consensus::identity::History;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::{Options, Replica};
use paxos_runtime::StoredOf;
use paxos_store::Mvcc;
use serde::{Deserialize, Serialize};
use std::io::Read;
use std::path::Path;

/// A backup that was created from a data directory.
pub struct DirectoryBackup {
    /// What the backup's own text does not say.
    pub origin: BackupOrigin,
    /// The text of the backup.
    pub stream: Box<dyn Read + Send>,
}

/// Describes the state from which a [`DirectoryBackup`] was taken.
#[derive(Serialize, Deserialize)]
pub struct BackupOrigin {
    /// The ID of the cluster. The first release's clusters have none.
    pub cluster_id: Option<u64>,
    /// The number of included log entries that the node does not know to be decided.
    pub undecided_entries: usize,
}

/// Starts a backup of `stored`, the durable state of the node with the data directory `data`.
/// For `is_guarded`, see [`start_backup_of_state`].
pub(super) fn start_backup_with_votes(
    data: &Path,
    cluster: &str,
    node: u64,
    stored: StoredOf<Mvcc>,
    is_guarded: bool,
) -> Result<(BackupOrigin, Parts), String> {
    if History::of_stored(&stored) == History::Empty {
        return Err(format!("the data directory {} has no data", data.display()));
    }
    let undecided_entries = stored.accepted.len();
    let replica = Replica::new(Configuration::of_voters(0), Options::default());
    let state = replica.state_with_votes_applied((node as usize).into(), stored);
    // The members are no part of a backup.
    let state = state.raised_to_lowest_level(&Settings::of_file(&Configuration::of_voters(1), &Options::default()));
    state.machine.check_no_unfinished_restore().map_err(|error| error.to_string())?;
    let parts = start_backup_of_state(BackupFormat::Full, cluster, &state, None, is_guarded)
        .map_err(|error| error.to_string())?;
    let cluster_id = state.settings.as_ref().map(|settings| settings.cluster_id).filter(|id| *id != 0);
    Ok((BackupOrigin { cluster_id, undecided_entries }, parts))
}
