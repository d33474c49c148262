//! `--bootstrap-once PATH`: a file outside the data directory that records a member's first start.
//!
//! An empty data directory means either a first start or a lost disk. If all disks are lost, no
//! peer can tell the difference. Operators normally change `--initial-cluster-state` from `new` to
//! `existing` after the first start, but a Docker Compose file has the same flags at every start.
//! With this flag, the state is `new` until the marker file exists, and `existing` afterwards.
//! [`paxos_consensus::identity`] has the rules for each state.

use super::flags::Flags;
use crate::daemon::files;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

const BOOTSTRAP_ONCE_FLAG: &str = "bootstrap-once";
const MARKER_TEXT: &str = "This member has started before. While this file exists, it does not bootstrap a cluster.\n";
/// The variable that names a directory for [`share_directory`].
pub(crate) const SHARE_DIRECTORY_ENV_VAR: &str = "PAXOS_SHARE_DIRECTORY";

/// Returns the path of this member's marker file, if the flag is given. In a directory, the file
/// has the member's name.
fn marker_path(flags: &Flags) -> Option<PathBuf> {
    let given = flags.explicit_value(BOOTSTRAP_ONCE_FLAG).map(crate::typed::path)?;
    Some(if given.is_dir() { given.join(flags.value_or_default("name").replace('/', "%2F")) } else { given })
}

/// Returns the path of the marker file, if the flag is given and that file does not exist yet.
pub(crate) fn missing_marker_path(flags: &Flags) -> Result<Option<PathBuf>, String> {
    let Some(path) = marker_path(flags) else { return Ok(None) };
    let unusable = |why: String| format!("--{BOOTSTRAP_ONCE_FLAG} {}: {why}", path.display());
    if path.try_exists().map_err(|error| unusable(error.to_string()))? {
        return Ok(None);
    }
    // A missing directory suggests that the marker's volume is not mounted. Do not mistake that for
    // a first start.
    if !path.with_file_name(".").is_dir() {
        return Err(unusable(
            "the marker file's directory does not exist. Mount the volume that holds the \
         directory, or create the directory"
                .into(),
        ));
    }
    Ok(Some(path))
}

/// Says why a member without data does not bootstrap, if its marker file is the reason.
pub(crate) fn explain_missing_data(flags: &Flags) {
    if let Some(marker) = marker_path(flags).filter(|path| path.exists()) {
        tracing::warn!(
            "this member has no data, but {} shows that it has started before. So it creates no empty cluster, and can \
             only join a running one. Under Compose, the project's folder may have been renamed: set \
             COMPOSE_PROJECT_NAME to the old name, which `docker volume ls` shows. If the data of all members is gone, \
             move their markers aside to start afresh. Under Compose, the markers are in .compose-started",
            marker.display()
        );
    }
}

/// Makes `directory` writable for every user.
///
/// Docker creates the host's folder for the marker files as root. The members, which run as another
/// user, must write to it, and the project's owner must be able to remove it. The image has no
/// `chmod`.
pub(crate) fn share_directory(directory: &Path) -> Result<(), String> {
    fs::set_permissions(directory, Permissions::from_mode(0o777))
        .map_err(|error| format!("{SHARE_DIRECTORY_ENV_VAR} {}: {error}", directory.display()))
}

/// Creates the marker file of `--bootstrap-once` and syncs it. Call this before the member can
/// vote.
pub(crate) fn create(path: &Path) -> Result<(), String> {
    files::write(path, MARKER_TEXT.as_bytes())
        .map_err(|error| format!("--{BOOTSTRAP_ONCE_FLAG} {}: {error}", path.display()))
}
