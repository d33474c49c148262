//! Refuses network file systems. Their locks and memory maps do not do what LMDB relies on.

use super::lmdb::file_names::FILE;
use crate::platform;
use std::path::Path;

/// Refuses a data directory on a network file system, unless the operator `allows` it.
///
/// If the directory already has a store, this only logs a warning, because a cluster that ran on
/// such a disk must be able to start after an upgrade.
pub fn refuse_network(path: &Path, allows: bool) -> Result<(), String> {
    let existing = path.ancestors().find(|part| part.exists()).unwrap_or(Path::new("."));
    check(path, platform::network_file_system(existing), allows)
}

fn check(path: &Path, network: Option<String>, allows: bool) -> Result<(), String> {
    let Some(kind) = network else { return Ok(()) };
    let why = format!(
        "{} lies on a network file system ({kind}). LMDB does not work there: an interruption can end the node or damage its store, \
         and two nodes can open the same store",
        path.display()
    );
    if allows || path.join(FILE).exists() {
        tracing::warn!("{why}. Move the data directory to a local disk");
        return Ok(());
    }
    Err(format!("{why}. Name a directory on a local disk. Only the server can insist, with --allow-network-disk"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_file_system_is_refused_unless_a_store_is_there_or_the_operator_insists() {
        let directory = tempfile::tempdir().unwrap();
        let nfs = || Some("NFS".to_owned());
        assert_eq!(check(directory.path(), None, false), Ok(()));
        let why = check(directory.path(), nfs(), false).unwrap_err();
        assert!(why.contains("(NFS)") && why.contains("--allow-network-disk"), "{why}");
        assert_eq!(check(directory.path(), nfs(), true), Ok(()));
        std::fs::write(directory.path().join(FILE), "").unwrap();
        assert_eq!(check(directory.path(), nfs(), false), Ok(()), "a cluster that ran there starts again");
        assert_eq!(refuse_network(&directory.path().join("not/there"), false), Ok(()));
    }
}
