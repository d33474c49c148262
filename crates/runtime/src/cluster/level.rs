//! The feature level: a cluster-wide number that enables the features of newer releases. Until it
//! is raised, any node can still be downgraded to the previous release.
//!
//! A new cluster starts at the newest level, by the rule in [`paxos_model::replica::founding`].
//! This module only marks a newly created store as that of an initial member.
//!
//! An existing cluster is raised automatically if `raise_level_after_ms` is set. The leader waits
//! until all peers are connected and support the next level. Once that has been true for
//! `raise_level_after_ms` without interruption, it requests the change. Its replica then asks every
//! member to confirm its support, and only then proposes the change.

use crate::cluster::maintenance::submit_in_own_session;
use crate::identity::pins;
use crate::machine::Hosted;
use crate::node::{Common, NodeHandle};
use crate::storage::Store;
use crate::transport::PeerVersions;
use paxos_model::replica::configuration::Configurations;
use paxos_model::replica::durable::Durable;
use paxos_model::replica::message::Act;
use paxos_model::replica::settings::Settings;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often the leader checks which feature level its peers support.
const FEATURE_LEVEL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Returns whether the node with the data directory `data` is starting for the first time.
///
/// At a first start, also marks `store` as belonging to an initial member of a new cluster. `level`
/// is the feature level at which new clusters start; at level 0, no mark is written.
///
/// Call this before [`pins::Pins::open`]. Every release creates `peers.json` at its first start, so
/// a store next to that file is never marked, even if it is empty. After a crash before the file
/// exists, the next start counts as the first again.
pub(crate) fn mark_store_if_first_start<M: Hosted>(
    store: &mut impl Store<M>,
    data: &Path,
    level: u32,
) -> Result<bool, String> {
    let file = data.join(pins::FILE);
    if file.try_exists().map_err(|error| format!("{} cannot be read: {error}", file.display()))? {
        return Ok(false);
    }
    let number = store.identity().store.0 as u64;
    let marked = |level: u32| Arc::new(Durable::of_founder_at(number, level.min(M::highest_level())));
    match store.load().map_err(|error| error.to_string())? {
        Some(stored) => return Ok((1..=M::highest_level()).any(|level| stored == marked(level))),
        None if level > 0 => {
            store.commit(&marked(level)).map_err(|error| format!("the store cannot be written: {error}"))?
        }
        None => {}
    }
    Ok(true)
}

/// Returns the peers that are not connected, or do not support feature level 1. The nodes are
/// numbered `0..members`, and `this_node` is skipped.
pub fn behind(versions: &PeerVersions, members: u64, this_node: u64) -> Vec<u64> {
    peers_not_ready_for_level(1, versions, 0..members, this_node)
}

/// Returns the nodes among `members` that are not connected, or do not support the feature level
/// `level`. Never includes `this_node`.
fn peers_not_ready_for_level(
    level: u32,
    versions: &PeerVersions,
    members: impl Iterator<Item = u64>,
    this_node: u64,
) -> Vec<u64> {
    let levels = versions.levels();
    let supports = |peer: &u64| levels.get(peer).is_some_and(|supported| *supported >= level);
    members.filter(|peer| *peer != this_node && !supports(peer)).collect()
}

/// Builds the initial cluster-wide settings from `file`, the settings in this node's configuration
/// file. Caps `snapshot_every` to fit the smallest store among the members, and draws a random
/// cluster ID.
pub fn first_settings(file: &Settings, versions: &PeerVersions) -> Arc<Settings> {
    let members = file.latest().members.keys().map(|node| usize::from(*node) as u64);
    let snapshot_every = file.snapshot_every.min(versions.snapshot_interval_slots_max(members));
    let cluster_id = rand::random::<u64>().max(1);
    Arc::new(Settings { snapshot_every, cluster_id, ..file.clone() })
}

/// Whether the feature level can be raised by one.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// The cluster already has the highest feature level that this node supports.
    Reached,
    /// The feature level cannot be raised yet, because these members are not connected or do not
    /// support the next level.
    Behind(Vec<u64>),
    /// The feature level can be raised: submit [`Act::RaiseLevel`] with these settings.
    Ready(Arc<Settings>),
}

/// Checks whether the cluster's feature level can be raised by one. `log` has the replicated
/// settings. At feature level 0 there are none, so `file`, the settings from this node's
/// configuration file, is used instead.
pub fn next(log: &Common, versions: &PeerVersions, file: &Settings, this_node: u64) -> Next {
    let settings = match log.settings.as_deref() {
        None => first_settings(file, versions),
        Some(present) if present.level >= versions.own().level => return Next::Reached,
        Some(present) => {
            let mut raised = Settings { level: present.level + 1, ..present.clone() };
            // Before it raises the feature level, the leader waits for every node of every
            // membership configuration in the settings. Keep only the latest configuration, so that
            // the leader does not wait for a removed node.
            if log.is_complete {
                raised.configurations = Configurations::new(present.latest().clone());
            }
            Arc::new(raised)
        }
    };
    let members = settings.members_from(0).into_iter().map(|member| usize::from(member) as u64);
    match peers_not_ready_for_level(settings.level, versions, members, this_node) {
        behind if behind.is_empty() => Next::Ready(settings),
        behind => Next::Behind(behind),
    }
}

/// While this node leads, raises the feature level by one whenever all members have supported the
/// next level for the duration `time`. Runs until the highest level is reached or the task is
/// aborted. `file` has the settings of this node's configuration file.
pub(crate) async fn run_feature_level_upgrades<M: Hosted>(
    node: NodeHandle<M>,
    versions: Arc<PeerVersions>,
    this_node: u64,
    file: Arc<Settings>,
    time: Duration,
) {
    // The next feature level, and the time since which all members have supported that level.
    let mut supported: Option<(u32, Instant)> = None;
    loop {
        sleep(time.min(FEATURE_LEVEL_CHECK_INTERVAL)).await;
        let leads = node.status().borrow().role == "leader";
        let log = node.common().borrow().clone();
        match next(&log, &versions, &file, this_node) {
            Next::Reached => return,
            Next::Ready(settings) if leads => {
                supported.take_if(|(level, _)| *level != settings.level);
                let (_, since) = supported.get_or_insert_with(|| (settings.level, Instant::now()));
                if since.elapsed() >= time {
                    submit_in_own_session(&node, Act::RaiseLevel(settings)).await;
                }
            }
            Next::Ready(_) | Next::Behind(_) => supported = None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_model::replica::Options;
    use paxos_model::replica::configuration::Configuration;

    #[test]
    fn the_level_rises_by_one_if_all_members_in_the_log_support_it() {
        let settings_of = |members| Settings::of_file(&Configuration::of_voters(members), &Options::default());
        let log = |level, members| Common {
            settings: Some(Arc::new(Settings { level, ..settings_of(members) })),
            is_complete: true,
        };
        let released = PeerVersions::default();
        let versions = PeerVersions::default();
        versions.set_supported_feature_level(2, 0);
        let level = |next| if let Next::Ready(settings) = next { Some(settings.level) } else { None };
        assert_eq!(level(next(&Common::default(), &versions, &settings_of(1), 0)), Some(1));
        assert_eq!(level(next(&log(1, 1), &versions, &settings_of(3), 0)), Some(2));
        assert_eq!(next(&log(1, 3), &versions, &settings_of(1), 0), Next::Behind(vec![1, 2]));
        assert_eq!(next(&log(2, 1), &versions, &settings_of(1), 0), Next::Reached);
        assert_eq!(next(&log(1, 1), &released, &settings_of(1), 0), Next::Reached);
    }
}
