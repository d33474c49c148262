//! Holds requests back until this node has applied the feature level at which the service works.
//!
//! A node is below that level until it has applied the first entry of a new cluster, and while a
//! quorum raises an old cluster. Both are short, so a request waits instead of being refused.

use super::local::Node;
use super::reads::AppliedState;
use crate::service::request::{Error, UnavailableReason};
use paxos_runtime::node::Consistency;
use paxos_store::LEVEL_MIN;
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

/// Returns `state`, which was taken after the gate. It can be below the gate only if the replica
/// has since restarted from an older state.
pub(super) fn require_serving_level(state: AppliedState) -> Result<AppliedState, Error> {
    if state.level() < LEVEL_MIN { Err(Error::replica_restarted()) } else { Ok(state) }
}

impl Node {
    pub(crate) fn has_passed_gate(&self) -> bool {
        self.status().borrow().level >= LEVEL_MIN
    }

    /// Waits until this node has applied [`LEVEL_MIN`]. After an error, nothing was changed.
    pub(crate) async fn wait_at_gate(self: &Arc<Self>, deadline: Instant) -> Result<(), Error> {
        if self.has_passed_gate() {
            return Ok(());
        }
        // Boxed, so that this rare path does not enlarge the future of every request.
        Box::pin(async {
            // The barrier's error names the cause if there is no quorum, or this node is fenced.
            self.state_after_shared_barrier(deadline, Consistency::Linearizable).await?;
            let mut status = self.status().clone();
            match timeout_at(deadline, status.wait_for(|status| status.level >= LEVEL_MIN)).await {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(_)) | Err(_) => Err(UnavailableReason::NotReady.into_error(
                    "the cluster is migrating the data of an earlier release; the request was not carried out",
                )),
            }
        })
        .await
    }

    /// Waits at the gate, and returns the applied state without a read barrier.
    pub(crate) async fn serving_state(self: &Arc<Self>, deadline: Instant) -> Result<AppliedState, Error> {
        self.wait_at_gate(deadline).await?;
        require_serving_level(self.applied_state(deadline, 0).await?)
    }
}
