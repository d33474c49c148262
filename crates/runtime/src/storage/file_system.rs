//! Refuses network file systems, because their locks and memory maps lack the guarantees that LMDB
//! needs.

use super::lmdb::file_names::DATA_FILE;
use crate::platform;
use std::path::Path;

/// Fails if the data directory `path` is on a network file system, unless `allows` is true. The
/// operator sets `allows` with `--allow-network-disk`.
///
/// If the directory already has a store, this only logs a warning, because a cluster that ran on
/// such a disk must be able to start after an upgrade.
pub fn refuse_network(path: &Path, allows: bool) -> Result<(), String> {
    let existing = path.ancestors().find(|part| part.exists()).unwrap_or(Path::new("."));
    check_file_system_type(path, platform::network_file_system(existing), allows)
}

fn check_file_system_type(path: &Path, network_type: Option<String>, allows: bool) -> Result<(), String> {
    let Some(kind) = network_type else { return Ok(()) };
    let why = format!(
        "{} is on a network file system ({kind}). LMDB does not work there: a network interruption can crash the node or damage its store, \
         and two nodes can open the same store",
        path.display()
    );
    if allows || path.join(DATA_FILE).exists() {
        tracing::warn!("{why}. Move the data directory to a local disk");
        return Ok(());
    }
    Err(format!("{why}. Use a directory on a local disk. Only the server can override this, with --allow-network-disk"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_file_system_is_refused_unless_a_store_exists_or_the_operator_allows_it() {
        let directory = tempfile::tempdir().unwrap();
        let nfs = || Some("NFS".to_owned());
        assert_eq!(check_file_system_type(directory.path(), None, false), Ok(()));
        let why = check_file_system_type(directory.path(), nfs(), false).unwrap_err();
        assert!(why.contains("(NFS)") && why.contains("--allow-network-disk"), "{why}");
        assert_eq!(check_file_system_type(directory.path(), nfs(), true), Ok(()));
        std::fs::write(directory.path().join(DATA_FILE), "").unwrap();
        assert_eq!(
            check_file_system_type(directory.path(), nfs(), false),
            Ok(()),
            "a cluster that ran there starts again"
        );
        assert_eq!(refuse_network(&directory.path().join("not/there"), false), Ok(()));
    }
}
