//! The nodes of other clusters of this name that were heard lately. Two clusters only refuse each
//! other, so both must tell the operator enough to see which one has the data.

use super::refused_stores::REPEATED_WITHIN;
use crate::advice::Setup;
use crate::machine::{DataSummary, Hosted};
use crate::node::NodeHandle;
use crate::util::mutex::Mutex;
use std::fmt;
use std::sync::MutexGuard;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

/// Anybody can claim an address.
const NODES_MAX: usize = 16;

/// What tells the cluster of one node from another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSummary {
    /// The node's address for peers.
    pub address: String,
    /// `None` at feature level 0.
    pub cluster_id: Option<u64>,
    /// `None` until the node has counted, and from earlier releases.
    pub extent: Option<DataSummary>,
}

impl fmt::Display for ClusterSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.cluster_id.map_or("no cluster ID".into(), |id| format!("cluster ID {id:x}"));
        write!(f, "{} ({id}", self.address.escape_debug())?;
        match self.extent {
            Some(DataSummary { revision, keys: 1 }) => write!(f, ", revision {revision}, 1 key)"),
            Some(DataSummary { revision, keys }) => write!(f, ", revision {revision}, {keys} keys)"),
            None => write!(f, ", unknown data)"),
        }
    }
}

#[derive(Debug, Default)]
struct Heard {
    own: Option<ClusterSummary>,
    /// This node's, and when it was counted.
    extent: Option<(Instant, DataSummary)>,
    others: Vec<(Instant, ClusterSummary)>,
}

#[derive(Debug, Default)]
pub struct OtherClusters {
    heard: Mutex<Heard>,
    noted: Notify,
}

impl OtherClusters {
    fn recent(&self) -> MutexGuard<'_, Heard> {
        let mut heard = self.heard.lock();
        heard.others.retain(|(at, _)| at.elapsed() < REPEATED_WITHIN);
        heard
    }

    /// Counts the keys of `node` while another cluster is heard. Runs until the task is aborted.
    pub(crate) async fn count_keys<M: Hosted>(&self, node: NodeHandle<M>) {
        loop {
            self.noted.notified().await;
            let Ok(state) = node.applied().await else { return };
            let extent = spawn_blocking(move || state.machine.extent()).await.ok().flatten();
            self.recent().extent = extent.map(|extent| (Instant::now(), extent));
            sleep(REPEATED_WITHIN / 2).await;
        }
    }

    /// An old count could make the real cluster look empty.
    pub fn own_data_summary(&self) -> Option<DataSummary> {
        self.recent().extent.filter(|(at, _)| at.elapsed() < REPEATED_WITHIN).map(|(_, extent)| extent)
    }

    /// Makes the next handshakes tell this node's extent.
    pub(crate) fn want_extent(&self) {
        self.noted.notify_one();
    }

    pub(crate) fn note(&self, setup: Option<&Setup>, own: ClusterSummary, other: ClusterSummary) {
        let heard = &mut *self.recent();
        let before = heard.others.extract_if(.., |(_, known)| known.address == other.address).last();
        if heard.others.len() < NODES_MAX {
            if before.is_none_or(|(_, known)| known.extent.is_none() && other.extent.is_some()) {
                let hint = if setup.is_some_and(|it| it.is_embedded) { "" } else { ": see `kv doctor`" };
                tracing::warn!(
                    "this node, {own}, refuses a node of another cluster, {other}. Either may have your data{hint}"
                );
            }
            heard.others.push((Instant::now(), other));
            heard.others.sort_by_key(|(_, known)| known.address.clone());
        }
        heard.own = Some(own);
    }

    /// Notes that the node at `address` was admitted.
    pub(crate) fn forget(&self, address: &str) {
        self.recent().others.retain(|(_, known)| known.address != address);
    }

    pub fn nodes(&self) -> Vec<ClusterSummary> {
        self.recent().others.iter().map(|(_, other)| other.clone()).collect()
    }

    /// `message`, and a sentence that shows both sides, if another cluster is heard.
    pub fn appended_to(&self, message: &str) -> String {
        let Heard { own, others, .. } = &*self.recent();
        match own.as_ref().zip(others.first()) {
            Some((own, (_, other))) => format!("{message}. This node is {own}; the other is {other}"),
            None => message.into(),
        }
    }
}
