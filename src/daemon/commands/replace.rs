//! `node replace`: lets a stopped node accept a peer that has lost its disk.
//!
//! A node remembers the identity of each peer's store, and refuses a peer whose store has changed.
//! This command tells the node to expect a new store from the peer. It first queries the other
//! nodes to check that no acknowledged write would be lost. The node does a check of its own when
//! the peer connects with the new store; see [`paxos_runtime::cluster::replacement`].

use super::stopped_node::StoppedNode;
use crate::daemon::directory::{has_store, nothing_changed, origin};
use crate::daemon::output::print_line;
use crate::daemon::serve::{LocalNodeId, open_store};
use crate::daemon::started_with::LastStartOptions;
use crate::join_command::shell_quote;
use paxos_runtime::options::{Listen, NodeConfig, Options};
use paxos_runtime::storage::location::{check_no_broken_link, check_writable_store};
use paxos_runtime::storage::{Store, identity_in};
use paxos_runtime::transport::peer_disk_ids::joined_existing_cluster;
use std::path::Path;

/// Builds the configuration of node `index`, which was started with `node join` and has the data
/// directory `data`. If `options` is given, it is read instead of the `--config` file with which
/// the node was last started.
fn config_of_joined_node(data: &Path, index: usize, options: Option<&Path>) -> Result<Options, String> {
    let path = data.display();
    let identity = identity_in(data).map_err(|error| format!("{path}: {error}"))?;
    if identity.node != index as u64 {
        return Err(format!("the directory {path} has the data of node {}, not of node {index}", identity.node));
    }
    if !joined_existing_cluster(data)? {
        return Err(format!(
            "node {index} is listed in a configuration file, as an initial member: name that file instead of the data directory {path}"
        ));
    }
    // These addresses are placeholders: the command does not listen, and reads the addresses of all
    // nodes from the log.
    let [rpc, store] = ["127.0.0.1:1", "127.0.0.1:2"].map(str::to_owned);
    let own = NodeConfig { data: data.into(), rpc, store, transport: None };
    let options = LastStartOptions::read(data, options)?.read_config_file()?;
    options.of_joining(identity.cluster, own, Listen::default()).map_err(|error| error.to_string())
}

/// Makes node `index` expect a new store from `peer`.
///
/// `from` is the configuration file, or the data directory of a node that joined later. With a data
/// directory, `options` may name the node's configuration file.
pub fn replace(from: &Path, options: Option<&Path>, index: usize, peer: usize) -> Result<(), String> {
    let has_joined = from.is_dir();
    let (config, local_node) = if has_joined {
        (config_of_joined_node(from, index, options)?, LocalNodeId::Joining { number: index as u64, cluster_id: 0 })
    } else if options.is_some() {
        return Err(format!("--config requires a data directory, but {} is not one", from.display()));
    } else {
        (crate::daemon::config_file::read(from).map_err(|error| error.to_string())?, LocalNodeId::InFile(index))
    };
    let own = config.node(local_node.index()).map_err(|error| {
        format!("{error}. If node {index} was started with `node join`, name its data directory instead of the configuration file")
    })?;
    let data = &own.data;
    let field = config.field(local_node.index(), "data");
    let peer_in_file = match has_joined {
        true => Err(format!("node {peer} is not a member of the cluster, as far as node {index} knows")),
        false => config.node(peer).map(drop).map_err(|error| error.to_string()),
    };
    if peer == index {
        return Err(format!("node {peer} cannot replace itself: run this command at one of its peers"));
    }
    if !data.is_dir() {
        peer_in_file?;
        check_no_broken_link(data).map_err(|why| format!("{field}: {why}"))?;
        return Err(format!("{field}: there is no directory {}", data.display()));
    }
    // Opening an empty directory, such as a mount point without its disk, would create a store.
    if !has_store(data) {
        peer_in_file?;
        return Err(nothing_changed(format!(
            "{field}: {} holds no store. Mount the disk of node {index}, or run this command at another node",
            data.display()
        )));
    }
    origin::refuse_retired_directory(data)?;
    check_writable_store(data).map_err(|why| nothing_changed(format!("{field}: {why}")))?;
    // The node must be stopped, because a running node would not notice this command's change.
    // Opening the node's store enforces that: it fails if the node is running, and it keeps the
    // node from starting until this command ends.
    let (mut store, peer_disk_ids) = open_store(&config, local_node, true)?;
    let stored = store.load().map_err(|error| format!("{field}: {error}"))?;
    let node = StoppedNode::new(&config, index, has_joined, stored.as_ref());
    // A peer that joined later is listed only in the log, not in the configuration file.
    if peer_in_file.is_err() && !node.is_member(peer as u64) {
        return peer_in_file;
    }
    if !peer_disk_ids.is_whole(stored.as_ref().map_or(0, |stored| stored.decided)) {
        return Err(format!(
            "node {peer} is not replaced, because acknowledged writes could be lost: node {index} is fenced \
             (barred from voting), or is itself on a new data directory that has not caught up. \
             Run the command at another node. If no other node is left, run `node recover`"
        ));
    }
    if let Some(known) = peer_disk_ids.known(peer as u64) {
        // The operator may run this command at each node in turn. By then, this node may already
        // have learned of the peer's new store from the replicated log, and there is nothing left
        // to do.
        if peer_disk_ids.is_successor(peer as u64) && node.fetch_peer_status_if_disk_matches(peer, known)?.is_some() {
            print_line(format_args!(
                "node {index} has already admitted the new data directory that node {peer} runs on"
            ));
            return Ok(());
        }
        node.check_peer_disk_is_lost(peer, known).map_err(|why| format!("node {peer} is not replaced: {why}"))?;
        let checked = match peer_disk_ids.expected().find(|other| *other != peer as u64 && node.is_member(*other)) {
            Some(other) => {
                Err(format!("node {other} was replaced as well, and is not back yet. Wait until node {other} is ready"))
            }
            None => node.check(peer, known),
        };
        checked.map_err(|why| {
            let remedy = format!(
                "If a majority is lost for good, run `node recover {}{} --into DIRECTORY`",
                shell_quote(&from.display().to_string()),
                if has_joined { String::new() } else { format!(" {index}") }
            );
            format!("node {peer} is not replaced, because acknowledged writes could be lost: {why}. {remedy}")
        })?;
    }
    let known =
        if node.is_pair(peer) { peer_disk_ids.forget(peer as u64) } else { peer_disk_ids.expect_new(peer as u64) };
    match known {
        Ok(true) => {
            print_line(format_args!("node {index} will accept the next data directory with which node {peer} connects"))
        }
        Ok(false) => print_line(format_args!(
            "node {index} had recorded no disk ID for node {peer}, so there is nothing to replace"
        )),
        Err(error) => return Err(format!("cannot write {}: {error}", data.display())),
    }
    Ok(())
}
