//! Admits a node that lost its disk and comes back with a new one.
//!
//! The operator declares the loss with `node replace` at a peer. When the node with the new disk,
//! the *newcomer*, dials that peer, this module takes the steps that [`paxos_consensus::identity`]
//! requires before the newcomer may vote.

use crate::cluster::maintenance::{submit_in_own_session, submit_in_shared_session};
use crate::identity::peer_disk_ids::PeerDiskIds;
use crate::machine::RuntimeMachine;
use crate::node::{Consistency, NodeHandle};
use crate::storage::identity::StoreId;
use crate::telemetry::log_throttle;
use paxos_consensus::identity::Step;
use paxos_consensus::replica::message::{Act, Done};
use stateright::actor::Id;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The timeout, in milliseconds, of the linearizable read that this node makes before it accepts a
/// peer's replacement disk.
const READ_BARRIER_TIMEOUT_MS: u32 = 2000;
/// The maximum number of steps (waits and log writes) in one attempt to accept a peer's replacement
/// disk. If they do not suffice, the next attempt begins when that peer connects again.
const DISK_ADMISSION_STEPS_MAX: usize = 16;
/// While this node is accepting a peer's replacement disk, it may have to wait for a membership
/// change or a migration to complete. This is the interval at which it checks.
const MEMBER_CHANGE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Admits the new disk of each peer that the operator has declared replaced, as soon as that is
/// safe. Runs until the task is aborted.
pub(crate) async fn run_replacement_disk_admission<M: RuntimeMachine>(
    peer_disk_ids: Arc<PeerDiskIds>,
    node: NodeHandle<M>,
) {
    loop {
        peer_disk_ids.wake_replacement_task.notified().await;
        let waiting = peer_disk_ids.newcomers().borrow().clone();
        for (peer, store) in waiting {
            if catch_up(&node).await {
                admit_replacement_disk(peer, store, &peer_disk_ids, &node).await;
            } else {
                let why = format_args!(
                    "node {peer} was replaced and is back, but its new disk cannot be admitted until this node \
                     reaches a majority of the other nodes. If those nodes are lost for good, stop this node and run \
                     `node recover`"
                );
                log_throttle::warn("not admitted yet", "newcomer", why);
            }
        }
        let owes_write = peer_disk_ids.apply_identity_rule(|identity, view| {
            identity.owes_vote(view)
                || identity.record().peer_disk_ids.keys().any(|peer| identity.owes_save(*peer, view))
        });
        if owes_write {
            persist_progress_by_noop_writes(&node).await;
        }
    }
}

/// Takes the steps that admit `peer` with its new disk ID `store`.
async fn admit_replacement_disk<M: RuntimeMachine>(
    peer: u64,
    store: StoreId,
    peer_disk_ids: &PeerDiskIds,
    node: &NodeHandle<M>,
) {
    for _ in 0..DISK_ADMISSION_STEPS_MAX {
        // Stop if the peer has meanwhile lost this disk too, and has connected with another disk
        // ID.
        if peer_disk_ids.newcomers().borrow().get(&peer) != Some(&store) {
            return;
        }
        match peer_disk_ids
            .apply_identity_rule(|identity, view| identity.replace(Id::from(peer as usize), store.0, view))
        {
            Step::Wait => sleep(MEMBER_CHANGE_POLL_INTERVAL).await,
            Step::Submit(act) => drop(submit_in_own_session(node, act).await),
            _ => return,
        }
    }
}

/// Makes this node save its progress to disk, by writing two log entries that have no lasting
/// effect. When the node saves its vote for the second entry, it also saves that the first is
/// decided.
async fn persist_progress_by_noop_writes<M: RuntimeMachine>(node: &NodeHandle<M>) {
    if let Some(Done::Opened(session)) = submit_in_shared_session(node, Act::OpenSession).await {
        submit_in_shared_session(node, Act::ExpireSession(session)).await;
    }
}

/// Applies what the cluster has decided, by a linearizable read. Returns whether a quorum answered.
async fn catch_up<M: RuntimeMachine>(node: &NodeHandle<M>) -> bool {
    let timeout_ms = node.timeouts().add_request_latency_ms(READ_BARRIER_TIMEOUT_MS);
    let Ok(barrier) = node.queue_read_barrier(Consistency::Linearizable, timeout_ms) else { return false };
    node.ring();
    barrier.await.is_ok()
}
