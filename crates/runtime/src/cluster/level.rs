//! The feature level: a cluster-wide number that enables the features of newer releases. Until it
//! is raised, any node can still be downgraded to the previous release.
//!
//! A new cluster starts at the newest level, by the rule in
//! [`paxos_consensus::replica::bootstrap`]. This module only marks a newly created store as that of
//! an initial member.
//!
//! A cluster below its machine's lowest level is raised to it by any node that reaches a quorum.
//!
//! Above that level, a cluster is raised automatically only if `raise_level_after_ms` is set. The
//! leader waits until all peers are connected and support the next level. Once that has been true
//! for `raise_level_after_ms` without interruption, it requests the change. Its replica then asks
//! every member to confirm its support, and only then proposes the change.

use crate::cluster::maintenance::submit_in_own_session;
use crate::errors::Failure;
use crate::host;
use crate::identity::peer_disk_ids;
use crate::machine::RuntimeMachine;
use crate::node::{Common, Consistency, NodeHandle};
use crate::storage::Store;
use crate::transport::PeerVersions;
use paxos_consensus::replica::configuration::Configurations;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::Act;
use paxos_consensus::replica::settings::Settings;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often the leader checks which feature level its peers support.
const FEATURE_LEVEL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The timeout of the read by which a node learns its cluster's level, in milliseconds.
const CATCH_UP_TIMEOUT_MS: u32 = 2000;
const RAISE_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Returns whether the node with the data directory `data` is starting for the first time.
///
/// At a first start, also marks `store` as belonging to an initial member of a new cluster.
///
/// Call this before the identity files are opened. Every release creates `peers.json` at its first
/// start, so a store next to that file is never marked, even if it is empty. After a crash before
/// the file exists, the next start counts as the first again.
pub(crate) fn mark_store_if_first_start<M: RuntimeMachine>(
    store: &mut impl Store<M>,
    data: &Path,
) -> Result<bool, Failure> {
    let file = data.join(peer_disk_ids::FILE);
    if file.try_exists().map_err(|error| format!("{} cannot be read: {error}", file.display()))? {
        return Ok(false);
    }
    let number = store.identity().store.0 as u64;
    let marked = |level: u32| Arc::new(Durable::of_initial_member_at(number, level));
    if let Some(stored) = store.load()? {
        return Ok((1..=M::highest_level()).any(|level| stored == marked(level)));
    }
    store.commit(&marked(M::highest_level())).map_err(|error| format!("the store cannot be written: {error}"))?;
    Ok(true)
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
fn first_settings(file: &Settings, versions: &PeerVersions) -> Arc<Settings> {
    let members = file.latest().members.keys().map(|node| usize::from(*node) as u64);
    let snapshot_every = file.snapshot_every.min(versions.snapshot_interval_slots_max(members));
    let cluster_id = host::random::<u64>().max(1);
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

/// Returns the settings that raise the feature level by one. `log` has the replicated settings. If
/// there are none yet, they come from `file`, the settings of this node's configuration file.
fn next_settings(log: &Common, versions: &PeerVersions, file: &Settings) -> Arc<Settings> {
    let Some(present) = log.settings.as_deref() else { return first_settings(file, versions) };
    let mut raised = Settings { level: present.level + 1, ..present.clone() };
    // The leader waits for every node of every configuration in the settings. Keep only the latest
    // configuration, so that it does not wait for a removed node.
    if log.is_complete {
        raised.configurations = Configurations::new(present.latest().clone());
    }
    Arc::new(raised)
}

/// Raises the cluster to the lowest level at which `M` serves, one level at a time. Every node runs
/// this, since any of them may be down. Returns once this node has applied that level.
pub(crate) async fn raise_to_lowest_level<M: RuntimeMachine>(
    node: NodeHandle<M>,
    versions: Arc<PeerVersions>,
    file: Arc<Settings>,
) {
    let mut status = node.status();
    let is_raised = |level: u32| level >= M::lowest_level();
    while status.wait_for(|it| is_raised(it.level) || it.leader.is_some()).await.is_ok_and(|it| !is_raised(it.level)) {
        // A node that is new or behind has a lower level than its cluster. So catch up first.
        let timeout_ms = node.timeouts().add_request_latency_ms(CATCH_UP_TIMEOUT_MS);
        let has_caught_up = match node.queue_read_barrier(Consistency::Linearizable, timeout_ms) {
            Ok(barrier) => barrier.await.is_ok(),
            Err(_) => false,
        };
        let log = node.common().borrow().clone();
        let settings = next_settings(&log, &versions, &file);
        let is_due = has_caught_up && settings.level <= M::lowest_level() && settings.are_valid();
        if !is_due || submit_in_own_session(&node, Act::RaiseLevel(settings)).await.is_none() {
            sleep(RAISE_RETRY_DELAY).await;
        }
    }
}

/// Checks whether all members are ready for the next feature level. For `log` and `file`, see
/// `next_settings`.
pub fn next(log: &Common, versions: &PeerVersions, file: &Settings, this_node: u64) -> Next {
    let settings = next_settings(log, versions, file);
    if settings.level > versions.own().level {
        return Next::Reached;
    }
    let members = settings.members_from(0).into_iter().map(|member| usize::from(member) as u64);
    match peers_not_ready_for_level(settings.level, versions, members, this_node) {
        behind if behind.is_empty() => Next::Ready(settings),
        behind => Next::Behind(behind),
    }
}

/// While this node leads, raises the feature level by one whenever all members have supported the
/// next level for the duration `time`. Runs until the highest level is reached or the task is
/// aborted. `file` has the settings of this node's configuration file.
pub(crate) async fn run_feature_level_upgrades<M: RuntimeMachine>(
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
    use paxos_consensus::replica::Options;
    use paxos_consensus::replica::configuration::Configuration;

    #[test]
    fn the_level_rises_by_one_if_all_members_in_the_log_support_it() {
        let settings_of = |members| Settings::of_file(&Configuration::of_voters(members), &Options::default());
        let log = |level, members| Common {
            settings: Some(Arc::new(Settings { level, ..settings_of(members) })),
            is_complete: true,
        };
        let released = PeerVersions::default();
        let versions = PeerVersions::default();
        versions.set_supported_feature_level(2);
        let level = |next| if let Next::Ready(settings) = next { Some(settings.level) } else { None };
        assert_eq!(level(next(&Common::default(), &versions, &settings_of(1), 0)), Some(1));
        assert_eq!(level(next(&log(1, 1), &versions, &settings_of(3), 0)), Some(2));
        assert_eq!(next(&log(1, 3), &versions, &settings_of(1), 0), Next::Behind(vec![1, 2]));
        assert_eq!(next(&log(2, 1), &versions, &settings_of(1), 0), Next::Reached);
        assert_eq!(next(&log(1, 1), &released, &settings_of(1), 0), Next::Reached);
    }
}
