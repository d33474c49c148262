//! Follows a member of `paxos-etcd` from its start to its removal, and logs the lines of etcd that
//! scripts wait for. `docs/reference/log.md` lists them.
//!
//! One image erases the data directory after a line about a mismatch or a removal. So those lines
//! are only about this member, never about a stranger that calls it.

use super::admin::seed;
use super::assembly::Service;
use super::node::{Node, OWN_TIMEOUT};
use paxos_model::identity::Fence;
use paxos_model::mvcc::LabelKind;
use paxos_runtime::advice::Setup;
use paxos_runtime::node::Consistency;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The time between two reads of a member that has a leader, and does not serve yet.
const READ_INTERVAL: Duration = Duration::from_millis(50);
/// The time between two looks for a fence or a removal.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a member waits for the member list to show it. A full store may refuse that write.
const PUBLISH_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Starting,
    /// It has read through a quorum, and has its data.
    Serving,
    Removed,
}

async fn until_serving(node: &Arc<Node>) {
    seed::until_begun(node).await;
    let mut status = node.status().clone();
    let mut first_read = None;
    let labels = node.deployment.serving.labels.iter();
    let own = Vec::from_iter(labels.filter(|it| it.node == node.about.node && it.kind != LabelKind::PeerUrls));
    loop {
        let _ = status.wait_for(|status| status.leader.is_some()).await;
        if let Ok(state) = node.state_until(node.deadline_after(OWN_TIMEOUT), Consistency::Linearizable).await
            && state.machine.check_restored().is_ok()
            && (state.machine.is_seeded() || node.deployment.serving.seed.is_none())
            && (own.iter().all(|it| state.machine.label(it.node, it.kind).is_some_and(|text| *text == it.text))
                || first_read.get_or_insert_with(Instant::now).elapsed() > node.timeouts().extend(PUBLISH_TIME))
        {
            return;
        }
        sleep(READ_INTERVAL).await;
    }
}

impl Service {
    /// Whether another cluster answers for so many voters that the rest is no quorum.
    fn is_displaced(&self) -> bool {
        let displaced = self.node.deployment.refused_stores.displaced_peers();
        let settings = self.node.common().borrow().settings.clone();
        let membership = self.gate.membership(settings);
        let rest = membership.latest().voters().filter(|voter| !displaced.contains(&(usize::from(*voter) as u64)));
        !displaced.is_empty() && !membership.latest().is_quorum(&rest.collect())
    }

    /// Logs why this node is no member, and returns whether it is none.
    fn log_mismatch(&self) -> bool {
        let fence = self.node.deployment.transport.as_ref().and_then(|(_, pins)| pins.fence());
        if matches!(fence, Some(Fence::OtherStore { .. } | Fence::Copy { .. })) {
            tracing::warn!("ignored streaming request; ID mismatch: the member has another data directory");
        } else if matches!(fence, Some(Fence::Succeeded { .. })) || self.is_displaced() {
            tracing::warn!(error = "cluster ID mismatch", "another cluster answers at the addresses of the peers");
        } else {
            return false;
        }
        true
    }

    /// Keeps `phase` up to date.
    pub(crate) async fn follow_lifecycle(self, phase: watch::Sender<Phase>) {
        let node = &self.node;
        let start = async {
            until_serving(node).await;
            // Scripts take this line for proof of membership, which a connection alone is not.
            if node.members.all().len() > 1 {
                tracing::info!("established TCP streaming connection with remote peer");
            }
            tracing::info!("ready to serve client requests");
            phase.send_replace(Phase::Serving);
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = start => {}
            () = self.until_removed() => phase.send_modify(|phase| *phase = Phase::Removed),
        }
    }

    async fn until_removed(&self) {
        let node = &self.node;
        let mut has_logged = false;
        let mut was_removed = false;
        loop {
            let is_removed = node.is_removed();
            if is_removed && !was_removed {
                let steps = node.deployment.refused_stores.setup.get().map(Setup::add).unwrap_or_default();
                tracing::warn!(
                    "the member has been permanently removed from the cluster. If you want it back, {steps}"
                );
                // An empty disk may have heard that from another cluster, and serve later.
                if node.status().borrow().decided > 0 || node.about.members.is_empty() {
                    return;
                }
            }
            was_removed = is_removed;
            has_logged = has_logged || !is_removed && self.log_mismatch();
            sleep(CHECK_INTERVAL).await;
        }
    }
}
