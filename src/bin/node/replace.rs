//! `node replace`: lets a stopped node accept a peer that has lost its disk.
//!
//! A node remembers the identity of each peer's store, and refuses a peer whose store has changed.
//! This command tells the node to expect a new store from the peer. It first queries the other
//! nodes to check that no acknowledged write would be lost. The node does a check of its own when
//! the peer connects with the new store; see [`paxos::replacement`].

use super::output::print_line;
use super::serve::{Seat, open_store};
use paxos::config::Config;
use paxos::replacement;
use paxos::storage::Store;
use std::path::Path;

/// Makes node `index` of the configuration in `file` expect a new store of `peer`. With
/// `accept_lost_writes`, the node accepts that store even if acknowledged writes may be lost.
pub(crate) fn replace(file: &Path, index: usize, peer: usize, accept_lost_writes: bool) -> Result<(), String> {
    let config = Config::read(file).map_err(|error| error.to_string())?;
    let data = &config.node(index).map_err(|error| error.to_string())?.data;
    let in_file = config.node(peer).map(drop).map_err(|error| error.to_string());
    if peer == index {
        return Err(format!("node {peer} is told about its peers, not about itself"));
    }
    if !data.is_dir() {
        in_file?;
        return Err(format!("{}: there is no directory {}", config.field(index, "data"), data.display()));
    }
    // A running node would not notice that it should expect a new store. Opening the node's own
    // store fails if the node is running, and keeps the node from starting during this command.
    let (mut store, pins) = open_store(&config, Seat::InFile(index), true)?;
    let stored = store.load().map_err(|error| format!("{}: {error}", config.field(index, "data")))?;
    let is_member = |node: &u64| replacement::is_member(&config, index, *node, stored.as_ref());
    // A peer that joined is in the log only.
    if in_file.is_err() && !is_member(&(peer as u64)) {
        return in_file;
    }
    if !accept_lost_writes && !pins.is_whole(stored.as_ref().map_or(0, |stored| stored.decided)) {
        return Err(format!(
            "node {peer} is not replaced, because answered writes could be lost: node {index} is fenced, or has a new store itself \
             that has not caught up. Run the command at another node"
        ));
    }
    if let Some(known) = pins.known(peer as u64)
        && !accept_lost_writes
    {
        let checked = match pins.expected().filter(is_member).find(|other| *other != peer as u64) {
            Some(other) => {
                Err(format!("node {other} was replaced as well, and is not back yet. Wait until it is ready"))
            }
            None => replacement::check(&config, index, peer, known, stored.as_ref()),
        };
        checked.map_err(|why| {
            format!(
                "node {peer} is not replaced, because answered writes could be lost: {why}. If nothing else is possible, \
                 --accept-lost-writes replaces it at this price"
            )
        })?;
    }
    let is_safe = replacement::is_pair(&config, index, peer, stored.as_ref());
    let known = if accept_lost_writes || is_safe { pins.forget(peer as u64) } else { pins.expect_new(peer as u64) };
    match known {
        Ok(true) => print_line(format_args!("node {index} will take the next store that node {peer} comes with")),
        Ok(false) => print_line(format_args!("node {index} knew no store of node {peer}")),
        Err(error) => return Err(format!("cannot write {}: {error}", data.display())),
    }
    Ok(())
}
