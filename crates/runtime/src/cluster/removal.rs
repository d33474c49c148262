//! Handles the report of a peer that this node was removed. The node may never receive the log
//! entry of its own removal.

use crate::machine::RuntimeMachine;
use crate::node::NodeHandle;
use crate::transport::PeerVersions;
use tokio::sync::watch;

/// Whether to trust a peer's report that this node was removed from the cluster.
///
/// If this node has the cluster's settings from the log, it knows the cluster ID and checks peers
/// against it, so the report is trusted. Otherwise the report could come from an unrelated cluster
/// with the same name. It is then trusted only if no peer is connected, since a connected peer
/// still treats this node as a member.
pub fn is_credible<M: RuntimeMachine>(node: &NodeHandle<M>, versions: &PeerVersions) -> bool {
    node.common().borrow().settings.is_some() || versions.levels().is_empty()
}

/// Interrupts pending client requests once peers report this node as removed, since a removed node
/// will never learn the outcomes of those requests.
pub(crate) async fn interrupt_requests_on_removal<M: RuntimeMachine>(
    node: NodeHandle<M>,
    versions: impl AsRef<PeerVersions>,
    mut removed: watch::Receiver<bool>,
) {
    if removed.wait_for(|removed| *removed).await.is_ok() && is_credible(&node, versions.as_ref()) {
        // If the node has applied the log entry of its own removal, other code has already logged
        // the removal.
        if !node.is_removed() {
            tracing::warn!("peers report that this node was removed from the cluster, and can be switched off");
        }
        node.fail_admitted_as_unknown();
    }
}
