//! `--bootstrap-once FILE`: a file outside the data directory that records a member's first start.
//!
//! An empty data directory means either a first start or a lost disk. Operators tell the two apart
//! by changing `--initial-cluster-state` from `new` to `existing`, but a Compose file has the same
//! flags at every start. The marker makes that change for them. It only selects the state: the
//! rules for each state are those of [`paxos::model::identity`].

use super::flags::Flags;
use paxos::daemon::files;
use std::path::{Path, PathBuf};

const FLAG: &str = "bootstrap-once";
const CONTENT: &str = "This member has started before. While this file exists, it does not bootstrap a cluster.\n";

/// Returns the path of the marker, if the flag is given and the marker does not exist yet.
pub(crate) fn missing(flags: &Flags) -> Result<Option<PathBuf>, String> {
    let Some(path) = flags.given(FLAG).map(paxos::typed::path) else { return Ok(None) };
    let unusable = |why: String| format!("--{FLAG} {}: {why}", path.display());
    if path.try_exists().map_err(|error| unusable(error.to_string()))? {
        return Ok(None);
    }
    // If the marker's volume is not mounted, that must not be mistaken for a first start.
    if !path.with_file_name(".").is_dir() {
        return Err(unusable("its directory does not exist. Mount its volume, or create the directory".into()));
    }
    Ok(Some(path))
}

/// Creates the marker durably. Call this before the member can vote.
pub(crate) fn create(path: &Path) -> Result<(), String> {
    files::write(path, CONTENT.as_bytes()).map_err(|error| format!("--{FLAG} {}: {error}", path.display()))
}
