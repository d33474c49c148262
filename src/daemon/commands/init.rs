//! `node init`: makes the store of a node for a new cluster.
//!
//! An empty directory may be a first start or a lost disk. With this command the operator says
//! which it is; see [`crate::model::identity`].

use crate::daemon::output::print_line;
use crate::daemon::serve::Allowed;
use crate::daemon::serve::{Seat, open_store};
use paxos_runtime::storage::{STORE_FILE, data_directory, identity_in};
use paxos_runtime::transport::pins::unfence_in;
use std::path::Path;

/// Makes the store of node `index` of the configuration in `file`. `force` overrules the evidence
/// of another cluster.
pub fn init(file: &Path, index: usize, force: bool, allowed: Allowed) -> Result<(), String> {
    if file.is_dir() {
        return Err(super::token::no_file(file));
    }
    let mut config = crate::daemon::config_file::read(file).map_err(|error| error.to_string())?;
    config.node(index).map_err(|error| error.to_string())?;
    config.limit_store(1)?;
    let (_store, pins) = open_store(&config, Seat::InFile(index), allowed.allow_network_disk)?;
    if pins.init(force)? {
        print_line(format_args!("node {index} of cluster {:?} is ready to start", config.cluster));
    } else {
        print_line(format_args!("node {index} has data already; nothing was changed"));
    }
    Ok(())
}

/// Overrules the evidence of another cluster at the node whose data directory is `from`. A node
/// that has joined, or a member of `paxos-etcd`, is in no configuration file.
pub fn unfence(from: &Path) -> Result<(), String> {
    let data = data_directory(from);
    let in_data = |why: String| format!("{}: {why}", data.display());
    if !data.join(STORE_FILE).exists() {
        return Err(in_data("this directory holds no store, so nothing in it is fenced".into()));
    }
    let identity = identity_in(&data).map_err(|error| in_data(error.to_string()))?;
    let node = identity.node;
    let cluster = identity.cluster;
    if unfence_in(&data).map_err(in_data)? {
        print_line(format_args!("node {node} of cluster {cluster:?} is ready to start"));
    } else {
        print_line(format_args!("node {node} is not fenced; nothing was changed"));
    }
    Ok(())
}
