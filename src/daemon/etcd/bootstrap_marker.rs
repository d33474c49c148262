//! `--bootstrap-once FILE`: a file outside the data directory that records a member's first start.
//!
//! An empty data directory means either a first start or a lost disk. Operators normally
//! distinguish the two by changing `--initial-cluster-state` from `new` to `existing` after the
//! first start, but a Docker Compose file has the same flags at every start. With this flag, the
//! state is `new` until the marker file exists, and `existing` afterwards.
//! [`crate::model::identity`] has the rules for each state.

use super::flags::Flags;
use crate::daemon::files;
use std::path::{Path, PathBuf};

const BOOTSTRAP_ONCE_FLAG: &str = "bootstrap-once";
const MARKER_TEXT: &str = "This member has started before. While this file exists, it does not bootstrap a cluster.\n";

/// Returns the path that `--bootstrap-once` names, if the flag is given and that marker file does
/// not exist yet.
pub(crate) fn missing_marker_path(flags: &Flags) -> Result<Option<PathBuf>, String> {
    let Some(path) = flags.explicit_value(BOOTSTRAP_ONCE_FLAG).map(crate::typed::path) else { return Ok(None) };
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

/// Creates the marker file of `--bootstrap-once` and syncs it. Call this before the member can
/// vote.
pub(crate) fn create(path: &Path) -> Result<(), String> {
    files::write(path, MARKER_TEXT.as_bytes())
        .map_err(|error| format!("--{BOOTSTRAP_ONCE_FLAG} {}: {error}", path.display()))
}
