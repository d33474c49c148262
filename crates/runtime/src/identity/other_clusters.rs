//! Tracks recent handshakes with nodes of other clusters that have the same name as this one. Two
//! such clusters refuse each other, but both keep running. So each node shows a summary of both
//! sides, from which the operator can see which cluster has the right data.

use super::advice::{Advice, Remedy};
use super::refused_stores::DISK_REFUSAL_RECORD_TTL;
use crate::host;
use crate::machine::{DataSummary, RuntimeMachine};
use crate::node::NodeHandle;
use parking_lot::Mutex;
use parking_lot::MutexGuard;
use std::fmt;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// The maximum number of nodes of other clusters that are remembered. The limit is needed because a
/// handshake can claim any address.
const FOREIGN_NODES_MAX: usize = 16;

/// Describes one node's cluster, so that the operator can tell it from another cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSummary {
    /// The node's address for peers.
    pub address: String,
    /// The ID of the node's cluster. `None` at feature level 0, which has no cluster IDs.
    pub cluster_id: Option<u64>,
    /// The node's revision and key count. `None` until the node has counted its keys.
    pub data_summary: Option<DataSummary>,
}

impl fmt::Display for ClusterSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.cluster_id.map_or("no cluster ID".into(), |id| format!("cluster ID {id:x}"));
        write!(f, "{} ({id}", self.address.escape_debug())?;
        match self.data_summary {
            Some(DataSummary { revision, keys: 1 }) => write!(f, ", revision {revision}, 1 key)"),
            Some(DataSummary { revision, keys }) => write!(f, ", revision {revision}, {keys} keys)"),
            None => write!(f, ", unknown data)"),
        }
    }
}

#[derive(Debug, Default)]
struct RecentClusterSummaries {
    own: Option<ClusterSummary>,
    /// The summary of this node's data, and the time when it was computed.
    data_summary: Option<(Instant, DataSummary)>,
    /// The nodes of other clusters, each with the time of its last handshake.
    others: Vec<(Instant, ClusterSummary)>,
}

/// The nodes of other clusters that this node has recently refused, or was refused by.
#[derive(Debug, Default)]
pub struct OtherClusters {
    summaries: Mutex<RecentClusterSummaries>,
    /// Wakes the task that counts this node's keys.
    summary_wanted: Notify,
}

impl OtherClusters {
    fn lock_unexpired_summaries(&self) -> MutexGuard<'_, RecentClusterSummaries> {
        let mut summaries = self.summaries.lock();
        summaries.others.retain(|(at, _)| at.elapsed() < DISK_REFUSAL_RECORD_TTL);
        summaries
    }

    /// Runs the background task that counts the keys of `node` on request, for the data summary
    /// that handshakes send to nodes of other clusters. Runs until the task is aborted.
    pub(crate) async fn serve_data_summary_requests<M: RuntimeMachine>(&self, node: NodeHandle<M>) {
        loop {
            self.summary_wanted.notified().await;
            let Ok(state) = node.applied().await else { return };
            let data_summary = host::spawn_blocking(move || state.machine.data_summary()).await.ok().flatten();
            self.lock_unexpired_summaries().data_summary =
                data_summary.map(|data_summary| (Instant::now(), data_summary));
            sleep(DISK_REFUSAL_RECORD_TTL / 2).await;
        }
    }

    /// Returns the summary of this node's data, if it is recent. Summaries of two clusters are
    /// compared, and an outdated one could make this cluster look empty although it has data.
    pub fn own_data_summary(&self) -> Option<DataSummary> {
        self.lock_unexpired_summaries()
            .data_summary
            .filter(|(at, _)| at.elapsed() < DISK_REFUSAL_RECORD_TTL)
            .map(|(_, data_summary)| data_summary)
    }

    /// Asks [`OtherClusters::serve_data_summary_requests`] to compute a summary of this node's
    /// data, so that the next handshakes can include it.
    pub(crate) fn request_data_summary(&self) {
        self.summary_wanted.notify_one();
    }

    /// Records a handshake with `other`, a node of another cluster. Warns when that node is first
    /// seen, and again when it first reports its data.
    pub(crate) fn record_handshake(&self, advice: &dyn Advice, own: ClusterSummary, other: ClusterSummary) {
        let summaries = &mut *self.lock_unexpired_summaries();
        let before = summaries.others.extract_if(.., |(_, known)| known.address == other.address).last();
        if summaries.others.len() < FOREIGN_NODES_MAX {
            if before.is_none_or(|(_, known)| known.data_summary.is_none() && other.data_summary.is_some()) {
                let hint = advice.remedy(Remedy::CompareClusters);
                tracing::warn!(
                    "this node, {own}, refuses a node of another cluster, {other}. Either cluster may have your \
                     data{hint}"
                );
            }
            summaries.others.push((Instant::now(), other));
            summaries.others.sort_by_key(|(_, known)| known.address.clone());
        }
        summaries.own = Some(own);
    }

    /// Removes the node at `address` from the list of other clusters' nodes. Call this when this
    /// node has admitted it as a peer.
    pub(crate) fn forget_node_at_address(&self, address: &str) {
        self.lock_unexpired_summaries().others.retain(|(_, known)| known.address != address);
    }

    pub fn nodes(&self) -> Vec<ClusterSummary> {
        self.lock_unexpired_summaries().others.iter().map(|(_, other)| other.clone()).collect()
    }

    /// Returns `message`. If a node of another cluster was seen recently, appends the summaries of
    /// this node and of that node.
    pub fn append_cluster_summaries(&self, message: &str) -> String {
        let RecentClusterSummaries { own, others, .. } = &*self.lock_unexpired_summaries();
        match own.as_ref().zip(others.first()) {
            Some((own, (_, other))) => format!("{message}. This node is {own}; the other is {other}"),
            None => message.into(),
        }
    }
}
