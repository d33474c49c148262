//! `node init`: creates a node's store for a new cluster.
//!
//! An empty data directory can mean either a first start or a lost disk. By running this command,
//! the operator declares that it is a first start; see [`paxos_consensus::identity`].

use crate::daemon::directory::nothing_changed;
use crate::daemon::output::print_line;
use crate::daemon::serve::SafetyOverrides;
use crate::daemon::serve::{LocalNodeId, open_store};
use paxos_runtime::storage::location::{check_can_create_store, check_no_broken_link};
use paxos_runtime::storage::{STORE_FILE, identity_in, resolve_data_directory};
use paxos_runtime::transport::peer_disk_ids::unfence_directory;
use std::path::Path;

/// Creates the store of node `index` of the configuration in `file`. If the node has stopped voting
/// and serving (is fenced) because it detected another cluster with the same name, `force` lets it
/// resume.
pub fn init(file: &Path, index: usize, force: bool, overrides: SafetyOverrides) -> Result<(), String> {
    if file.is_dir() {
        return Err(super::token::unexpected_directory_error(file));
    }
    let mut config = crate::daemon::config_file::read(file).map_err(|error| error.to_string())?;
    let data = &config.node(index).map_err(|error| error.to_string())?.data;
    if !data.join(STORE_FILE).exists() {
        check_can_create_store(data)
            .map_err(|why| nothing_changed(format!("{}: {why}", config.field(index, "data"))))?;
    }
    config.limit_store(1)?;
    let (_store, peer_disk_ids) = open_store(&config, LocalNodeId::InFile(index), overrides.allow_network_disk)?;
    if peer_disk_ids.init(force)? {
        print_line(format_args!("node {index} of cluster {:?} is ready to start", config.cluster));
    } else {
        print_line(format_args!(
            "node {index} has data already, so its data directory needs no initialization; nothing was changed"
        ));
    }
    Ok(())
}

/// Lets the node in the data directory `from` vote and serve again, after it fenced itself because
/// it detected another cluster with the same name. This function takes a directory because nodes
/// that joined later, and members of `paxos-etcd`, are not listed in any configuration file.
pub fn unfence(from: &Path) -> Result<(), String> {
    check_no_broken_link(from)?;
    let data = resolve_data_directory(from);
    let with_path = |why: String| format!("{}: {why}", data.display());
    if !data.join(STORE_FILE).exists() {
        return Err(with_path("this directory holds no store (no node's data), so there is no node to unfence (allow to vote and serve again)".into()));
    }
    let identity = identity_in(&data).map_err(|error| with_path(error.to_string()))?;
    let node = identity.node;
    let cluster = identity.cluster;
    if unfence_directory(&data).map_err(with_path)? {
        print_line(format_args!("node {node} of cluster {cluster:?} is ready to start"));
    } else {
        print_line(format_args!("node {node} is not fenced (barred from voting and serving); nothing was changed"));
    }
    Ok(())
}
