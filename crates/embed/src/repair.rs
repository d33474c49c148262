//! Lets the peers repair a node whose files are damaged or reverted, before that node starts.

use crate::Hosted;
use crate::advice::{LOST_DISK_ADVICE, LibraryCalls};
use crate::node::{NodeStart, StartError, bind_node_sockets};
use crate::shared::SharedMachine;
use paxos_runtime::cluster::repair::{Repair, StartedRepair, save_successor};
use paxos_runtime::cluster::reverted_disk;
use paxos_runtime::errors::Failure;
use paxos_runtime::running::Running;
use std::path::Path;
use std::time::Duration;
use tokio::time::timeout;

/// How long a damaged node waits for its peers, on a fast network. They need an election and a few
/// handshakes. The wait must end, because the program may start those peers only afterwards.
const REPAIR_GRANT_TIMEOUT: Duration = Duration::from_secs(10);

/// A node that its constructor has not returned yet. It ends when it is dropped, as by a cancelled
/// start.
pub(crate) struct StartingNode<M: Hosted>(Option<Running<SharedMachine<M>>>);

impl<M: Hosted> StartingNode<M> {
    pub(crate) fn new(running: Running<SharedMachine<M>>) -> StartingNode<M> {
        StartingNode(Some(running))
    }

    pub(crate) fn into_running(mut self) -> Running<SharedMachine<M>> {
        self.0.take().expect("a node that was stopped for a repair is not used again")
    }

    /// Stops a node whose store is about to be replaced, so that a failure does not matter.
    async fn stop(&mut self) {
        if let Some(running) = &mut self.0 {
            let _ = running.stop().await;
        }
        if let Some(running) = self.0.take() {
            running.close().await;
        }
    }

    /// If the peers find that this node's disk has gone back, asks them for a repair. If they
    /// agree, stops the node and returns true. The next start then sets the old files in `data`
    /// aside.
    pub(crate) async fn repair_if_reverted(&mut self, data: &Path) -> Result<bool, StartError> {
        let Some(Running { peer_disk_ids, node, .. }) = &self.0 else { return Ok(false) };
        if !reverted_disk::is_found_at_start(peer_disk_ids).await {
            return Ok(false);
        }
        if let Err(why) = reverted_disk::ask_for_repair(peer_disk_ids, data, true) {
            tracing::warn!("{why}");
            return Ok(false);
        }
        let wait_max = node.timeouts().add_request_latency(REPAIR_GRANT_TIMEOUT);
        let Ok(record) = timeout(wait_max, reverted_disk::wait_for_grant(peer_disk_ids)).await else {
            return Ok(false);
        };
        self.stop().await;
        save_successor(data, record).map(|()| true).map_err(StartError::Storage)
    }
}

impl<M: Hosted> Drop for StartingNode<M> {
    fn drop(&mut self) {
        self.0.iter().for_each(Running::end);
    }
}

/// Asks the peers to replace the store of a node whose start has failed with `damage`. If they
/// agree, the next start sets the damaged files aside and creates an empty store. Otherwise no file
/// is changed.
pub(crate) async fn ask_peers<M: Hosted>(start: &NodeStart<'_>, mut damage: Failure) -> Result<(), StartError> {
    let cause = damage.message_mut().clone();
    let bound = bind_node_sockets(start.config, &start.options, start.index).await?;
    let (mut repair, running) = start.enter::<M, _>(&bound.thread, || {
        let StartedRepair { repair, store, peer_disk_ids } =
            Repair::begin(&start.options, start.index, start.number(), true, damage, &LibraryCalls)
                .map_err(StartError::Storage)?;
        let running = start.run(Box::new(store), peer_disk_ids, bound.sockets);
        Ok::<_, StartError>((repair, running.map_err(|failure| StartError::Launch(failure.to_string()))?))
    })?;
    let wait_max = running.node.timeouts().add_request_latency(REPAIR_GRANT_TIMEOUT);
    let mut node = StartingNode::<M>::new(running);
    let grant = timeout(wait_max, repair.wait_for_repair_grant()).await;
    node.stop().await;
    let record = grant.map_err(|_| {
        StartError::Storage(format!(
            "{cause}. The peers have not agreed to repair this node within {wait_max:.0?}, and no file was changed. \
             Start the node again when a majority of the voters runs without it. {LOST_DISK_ADVICE}"
        ))
    })?;
    repair.save_new_identity(record).map_err(StartError::Storage)
}
