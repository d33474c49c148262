//! The feature level: a cluster-wide number that enables the features of newer releases. Until it
//! is raised, any node can still be downgraded to the previous release.
//!
//! A new cluster starts at the newest level. [`paxos_model::replica::founding`] has the rule; the
//! node only marks the store that it creates.
//!
//! An existing cluster is raised automatically if `raise_level_after_ms` is set. The leader waits
//! until all peers are connected and support the new level. Once that has been true for
//! `raise_level_after_ms` without interruption, it requests the change. Its replica then asks every
//! member to confirm its support, and only then proposes the change.

use crate::cluster::maintenance::submit_apart;
use crate::machine::Hosted;
use crate::node::NodeHandle;
use crate::storage::Store;
use crate::transport::PeerVersions;
use crate::transport::pins;
use paxos_model::replica::durable::Durable;
use paxos_model::replica::message::Act;
use paxos_model::replica::settings::{LEVEL, Settings};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time between two looks at what the peers support.
const INTERVAL: Duration = Duration::from_secs(1);

/// Returns whether the node with the directory `data` starts for the first time. If so, and if new
/// clusters start above level 0, saves the founder's mark in `store`.
///
/// Call this before [`pins::Pins::open`]. Every release creates the file of the pins at its first
/// start, so a store beside that file is never marked, even if it is empty. A crash before the file
/// exists leaves a first start.
pub(crate) fn prepare_store<M: Hosted>(store: &mut impl Store<M>, data: &Path, level: u32) -> Result<bool, String> {
    let file = data.join(pins::FILE);
    if file.try_exists().map_err(|error| format!("{} cannot be read: {error}", file.display()))? {
        return Ok(false);
    }
    let marked = Arc::new(Durable::of_founder(store.identity().store.0 as u64));
    match store.load().map_err(|error| error.to_string())? {
        Some(stored) => return Ok(stored == marked),
        None if level > 0 => store.commit(&marked).map_err(|error| format!("the store cannot be written: {error}"))?,
        None => {}
    }
    Ok(true)
}

/// Returns the peers that are not connected, or do not support this program's feature level. The
/// nodes are numbered `0..members`, and `this_node` is skipped.
pub fn behind(versions: &PeerVersions, members: u64, this_node: u64) -> Vec<u64> {
    let levels = versions.levels();
    let supports = |peer: &u64| levels.get(peer).is_some_and(|level| *level >= LEVEL);
    (0..members).filter(|peer| *peer != this_node && !supports(peer)).collect()
}

/// Builds the initial cluster-wide settings from `file`, the settings in this node's configuration
/// file. Caps `snapshot_every` to fit the smallest store among the members, and draws a random
/// cluster ID.
pub fn first_settings(file: &Settings, versions: &PeerVersions) -> Arc<Settings> {
    let members = file.latest().members.keys().map(|node| usize::from(*node) as u64);
    let snapshot_every = file.snapshot_every.min(versions.snapshot_every_max(members));
    let cluster_id = rand::random::<u64>().max(1);
    Arc::new(Settings { snapshot_every, cluster_id, ..file.clone() })
}

/// Raises the feature level once all nodes have supported the new level for `time`, if this node
/// leads. Runs until the level is raised or the task is aborted. `settings` come from this node's
/// configuration file.
pub(crate) async fn run<M: Hosted>(
    node: NodeHandle<M>,
    versions: Arc<PeerVersions>,
    (members, this_node): (u64, u64),
    settings: Arc<Settings>,
    time: Duration,
) {
    let mut since = None;
    loop {
        sleep(time.min(INTERVAL)).await;
        let (leads, level) = {
            let status = node.status();
            let status = status.borrow();
            (status.role == "leader", status.level)
        };
        if level >= LEVEL {
            return;
        }
        if !leads || !behind(&versions, members, this_node).is_empty() {
            since = None;
            continue;
        }
        if since.get_or_insert_with(Instant::now).elapsed() >= time {
            submit_apart(&node, Act::RaiseLevel(first_settings(&settings, &versions))).await;
        }
    }
}
