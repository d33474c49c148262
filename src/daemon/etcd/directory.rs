//! Finds etcd's data directory, and reads which member it belongs to.

use super::bootstrap::{BootstrapIdentity, own_peer_urls};
use super::flags::Flags;
use super::urls;
use crate::daemon::directory::{EtcdDirectory, has_store};
use crate::daemon::placeholders;
use paxos_runtime::migration::image_paths;
use paxos_runtime::storage::identity_in;
use paxos_runtime::storage::{BOOTSTRAP_FILE as FILE, ETCD_SUBDIRECTORY, STORE_FILE};
use paxos_runtime::transport::peer_disk_ids::joined_existing_cluster;
use paxos_runtime::util::text_file;
use std::io::ErrorKind;
use std::path::Path;

/// Resolves the paths of the data directory from the flags. Refuses a directory that was created by
/// the `node` binary. Nothing is written.
pub(crate) fn resolve_from_flags(flags: &Flags) -> Result<EtcdDirectory, String> {
    let given = flags.explicit_value("data-dir").map_or(format!("{}.etcd", flags.value_or_default("name")), Into::into);
    image_paths::check_data_directory_is_unambiguous(given.as_ref())?;
    let path = crate::typed::path(given);
    if path.join(STORE_FILE).exists() {
        return Err(format!(
            "{} is a data directory of the `node` binary: start it with `node`, not with `paxos-etcd`",
            path.display()
        ));
    }
    let wal = flags.explicit_value("wal-dir").map_or(path.join("member/wal"), crate::typed::path);
    Ok(EtcdDirectory { member: path.join("member"), path, wal })
}

/// Fails if the directory contains the placeholder files that `paxos-etcd` puts in place of etcd's
/// files, but not the real store. This happens when only etcd's usual files were backed up and
/// restored. The member would otherwise start without data.
pub(crate) fn fail_if_only_placeholder_files(directory: &EtcdDirectory) -> Result<(), String> {
    let store = directory.path.join(ETCD_SUBDIRECTORY);
    if store.exists() || !placeholders::is_placeholder(&directory.member.join("snap/db")) {
        return Ok(());
    }
    Err(format!(
        "{} is missing, and member/snap/db is a placeholder without data. Restore the missing folder, or restore a \
             snapshot. To start this member without data, move {} aside",
        store.display(),
        directory.member.display()
    ))
}

/// Reads the member's identity from `bootstrap.json` in the directory `store`. Returns `None` at a
/// first start.
pub(crate) fn read_bootstrap(store: &Path, flags: &Flags) -> Result<Option<BootstrapIdentity>, String> {
    let path = store.join(FILE);
    let unusable =
        |why: String| format!("{}: {why}. Restore this file from a backup, or replace this member", path.display());
    if !has_store(store) {
        return Ok(None);
    }
    match text_file::read_bytes(&path) {
        Ok(bytes) => serde_json::from_slice(&bytes).map(Some).map_err(|error| unusable(error.to_string())),
        Err(error) if error.kind() != ErrorKind::NotFound => Err(unusable(error.to_string())),
        Err(_) if !store.join(STORE_FILE).exists() => Ok(None),
        // `node recover` and `node join` create stores without `bootstrap.json`.
        Err(_) if joined_existing_cluster(store)? => {
            let identity = identity_in(store).map_err(|error| error.to_string())?;
            let cluster = identity.cluster;
            let node = identity.node;
            let peer_urls = urls::to_comma_list(&own_peer_urls(flags)?);
            Ok(Some(BootstrapIdentity { cluster, node, peer_urls, ..BootstrapIdentity::default() }))
        }
        Err(error) => Err(unusable(error.to_string())),
    }
}
