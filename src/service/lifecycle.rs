//! Tracks a member of `paxos-etcd` from its start to its removal, and writes the etcd log lines
//! that scripts wait for. `docs/reference/log.md` lists these lines.
//!
//! A third-party container image erases the data directory when it sees a log line about an ID
//! mismatch or a removal. These lines are therefore logged only about this member, never about
//! another node that connects to it.

use super::admin::seed;
use super::assembly::Service;
use super::node::{INTERNAL_OPERATION_TIMEOUT, Node};
use paxos_consensus::identity::Fence;
use paxos_runtime::advice::NodeSetup;
use paxos_runtime::node::Consistency;
use paxos_store::MemberLabelKind;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The pause between readiness checks while the member has a leader but is not serving yet.
const READINESS_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The pause between checks of whether this member was removed, or has a disk ID or cluster ID that
/// its peers reject.
const REMOVAL_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a starting member waits for its name and client URLs to appear in the member list
/// before it serves anyway. They may never appear, because a full store may refuse the write that
/// publishes them.
const MEMBER_ATTRIBUTES_PUBLISH_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a member waits for the last initial members before it reports that it has started.
/// Members that are started together form their cluster sooner.
const BOOTSTRAP_WAIT_BEFORE_REPORT: Duration = Duration::from_secs(3);

/// The stage that a member has reached in its lifecycle.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LifecyclePhase {
    Starting,
    /// A majority of the initial members runs, and has waited for the others for a while.
    AwaitingMembers,
    /// The member has completed a linearizable read, and any restore of a snapshot has finished.
    Serving,
    Removed,
}

/// Waits until a linearizable read succeeds, any restore of a backup or an etcd snapshot is
/// complete, and the member list shows this member's name and client URLs.
async fn wait_until_serving(node: &Arc<Node>) {
    seed::wait_until_ready_for_clients(node).await;
    let mut status = node.status().clone();
    let mut first_read = None;
    let labels = node.deployment.store.labels.iter();
    let own_labels =
        Vec::from_iter(labels.filter(|it| it.node == node.about.node && it.kind != MemberLabelKind::PeerUrls));
    loop {
        let _ = status.wait_for(|status| status.leader.is_some()).await;
        if let Ok(state) = node
            .state_after_shared_barrier(node.deadline_after(INTERNAL_OPERATION_TIMEOUT), Consistency::Linearizable)
            .await
            && state.machine.check_no_unfinished_restore().is_ok()
            && (state.machine.has_finished_initial_load() || node.deployment.serving.seed.is_none())
            && (own_labels.iter().all(|it| state.machine.label(it.node, it.kind).is_some_and(|text| *text == it.text))
                || first_read.get_or_insert_with(Instant::now).elapsed()
                    > node.timeouts().add_request_latency(MEMBER_ATTRIBUTES_PUBLISH_TIMEOUT))
        {
            return;
        }
        sleep(READINESS_POLL_INTERVAL).await;
    }
}

impl Service {
    /// Whether this node has lost its quorum to another cluster: nodes of that cluster answer at
    /// the addresses of some voters, and the remaining voters do not form a quorum.
    fn is_displaced_by_other_cluster(&self) -> bool {
        let displaced = self.node.deployment.refused_stores.peers_with_other_cluster_at_address();
        let settings = self.node.cluster_settings().borrow().settings.clone();
        let membership = self.node.settings_or_initial(settings);
        let remaining_voters =
            membership.latest().voters().filter(|voter| !displaced.contains(&(usize::from(*voter) as u64)));
        !displaced.is_empty() && !membership.latest().is_majority(&remaining_voters.collect())
    }

    /// Logs a warning if this node's disk ID or cluster ID is not the one that its peers expect.
    /// Returns whether it logged one.
    fn warn_if_id_mismatch(&self) -> bool {
        let fence = self.node.deployment.transport.as_ref().and_then(|(_, peer_disk_ids)| peer_disk_ids.fence());
        if matches!(fence, Some(Fence::OtherStore { .. } | Fence::Copy { .. })) {
            tracing::warn!("ignored streaming request; ID mismatch: the member has another data directory");
        } else if matches!(fence, Some(Fence::Succeeded { .. })) || self.is_displaced_by_other_cluster() {
            tracing::warn!(error = "cluster ID mismatch", "another cluster answers at the addresses of the peers");
        } else {
            return false;
        }
        true
    }

    /// Updates `phase` and logs each transition. Returns when the member is removed.
    pub(crate) async fn publish_lifecycle_phases(self, phase: watch::Sender<LifecyclePhase>) {
        let node = &self.node;
        let start = async {
            let report_wait = async {
                sleep(BOOTSTRAP_WAIT_BEFORE_REPORT).await;
                while !node
                    .deployment
                    .transport
                    .as_ref()
                    .is_some_and(|(_, peer_disk_ids)| peer_disk_ids.waits_beside_a_majority())
                {
                    sleep(REMOVAL_POLL_INTERVAL).await;
                }
                phase.send_replace(LifecyclePhase::AwaitingMembers);
                std::future::pending().await
            };
            tokio::select! {
                () = wait_until_serving(node) => {}
                () = report_wait => {}
            }
            // Scripts written for etcd take the following log line as proof that this node is a
            // member. So log it only once the node serves, and not whenever a peer connects.
            if node.members.all().len() > 1 {
                tracing::info!("established TCP streaming connection with remote peer");
            }
            tracing::info!("ready to serve client requests");
            phase.send_replace(LifecyclePhase::Serving);
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = start => {}
            () = self.wait_until_member_removed() => phase.send_modify(|phase| *phase = LifecyclePhase::Removed),
        }
    }

    /// Waits until this member is removed from the cluster. Meanwhile, logs the first ID mismatch.
    async fn wait_until_member_removed(&self) {
        let node = &self.node;
        let mut has_logged_mismatch = false;
        let mut was_removed = false;
        loop {
            let is_removed = node.is_removed();
            if is_removed && !was_removed {
                let steps = node
                    .deployment
                    .refused_stores
                    .setup
                    .get()
                    .map(NodeSetup::add_member_instructions)
                    .unwrap_or_default();
                tracing::warn!(
                    "the member has been permanently removed from the cluster. If you want to add this node again, {steps}"
                );
                // A node with an empty log cannot tell whether the removal notice came from its own
                // cluster or from an unrelated one. If it has configured members, it keeps running,
                // since it may still serve later.
                if node.status().borrow().decided > 0 || node.about.members.is_empty() {
                    return;
                }
            }
            was_removed = is_removed;
            if !has_logged_mismatch && !is_removed {
                has_logged_mismatch = self.warn_if_id_mismatch();
            }
            sleep(REMOVAL_POLL_INTERVAL).await;
        }
    }
}
