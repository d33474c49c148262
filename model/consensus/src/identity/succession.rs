//! Fences the nodes of a cluster that `node recover` has replaced: they stop voting and serving
//! clients.
//!
//! The lost hosts may come back and form a quorum of the old cluster. Clients would then reach two
//! clusters under one list of addresses. So each node of the new cluster knows its *predecessors*,
//! the clusters from which it was recovered, and names them when it refuses a connection. A node of
//! the old cluster is fenced if it dials one of its members and gets this answer.
//!
//! A cluster may also be recovered at other addresses, as in a disaster drill. The old nodes never
//! dial those addresses, so none of them is fenced. Likewise, the data directory from which the
//! cluster was recovered is retired only if the recovered node takes over its address.

use super::{Fence, Identity, Standing, StoreNumber, View};
use serde::{Deserialize, Serialize};
use stateright::actor::Id;

/// The maximum number of predecessors that a cluster remembers. Each `node recover` adds one: the
/// cluster whose data was recovered. A handshake carries the whole list.
const PREDECESSORS_MAX: usize = 8;

/// An earlier cluster that `node recover` has replaced with a new one, using the data of one
/// surviving node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Predecessor {
    /// The old cluster's ID. `None` if that cluster was at feature level 0, where clusters have no
    /// ID.
    pub cluster: Option<u64>,
    /// The node from whose data the new cluster was recovered.
    pub survivor: Id,
    /// The disk ID of the node `survivor`. It identifies the old cluster if that had no cluster ID.
    pub store: StoreNumber,
}

/// The earlier clusters from which this cluster descends through successive runs of `node recover`,
/// the most recent first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Predecessors(Vec<Predecessor>);

impl Predecessors {
    /// Returns the predecessors of a new cluster that is recovered from the cluster `latest`, whose
    /// own predecessors are `self`. The result is `latest` followed by `self`. If the list is full,
    /// its oldest entry is dropped.
    pub fn with_newest_predecessor(&self, latest: Predecessor) -> Predecessors {
        Predecessors([latest].into_iter().chain(self.0.iter().copied()).take(PREDECESSORS_MAX).collect())
    }

    /// Returns the ID of the disk from which each recovery took its data, the latest recovery
    /// first.
    pub fn survivor_disk_ids(&self) -> Vec<StoreNumber> {
        self.0.iter().map(|old| old.store).collect()
    }

    /// Returns whether the list is empty, that is, no recovery from an earlier cluster is known.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Copies the list of earlier clusters that a verified peer has `reported`, if this node's own
    /// list is empty. Returns whether the list has changed, in which case the caller must save it.
    pub fn adopt(&mut self, reported: &Predecessors) -> bool {
        let is_new = self.is_empty() && !reported.is_empty();
        if is_new {
            self.0 = reported.0.iter().copied().take(PREDECESSORS_MAX).collect();
        }
        is_new
    }
}

impl Identity {
    /// Handles a refused connection to member `dialed` at `address`. The refusal lists
    /// `predecessors`, the clusters that the refusing node's cluster has replaced by recovery. If
    /// this node's cluster is among them, this node is fenced: it stops voting and serving clients.
    pub fn heed_successor(&mut self, (dialed, address): (Id, &str), predecessors: &Predecessors, view: &View) {
        let record = &self.record;
        let is_own = |old: &Predecessor| match old.cluster.zip(record.cluster) {
            Some((old, own)) => old == own,
            None => record.peer_disk_ids.get(&old.survivor).is_some_and(|pin| pin.holder.store() == Some(old.store)),
        };
        // Believe the refusal only if it comes from the member's current address in the log. The
        // configuration file may still list an earlier address, at which someone may be running a
        // recovered cluster as a test.
        let in_log = view.settings.as_ref().and_then(|settings| settings.registration(dialed));
        let is_current_address =
            in_log.is_none_or(|registration| registration.rpc.is_empty() || *registration.rpc == *address);
        let has_run = view.standing(dialed, false) == Standing::Member && record.peer_disk_ids.contains_key(&dialed);
        if has_run && is_current_address && predecessors.0.iter().any(is_own) {
            self.record.fence = record.fence.or(Some(Fence::Succeeded { witness: dialed }));
        }
    }
}

/// Returns whether a recovery must retire its source directory, so that it is never started again.
/// It must if the recovered node takes over an address of that directory. `address` is the
/// recovered node's address, and `before` lists the old ones.
pub fn must_retire_survivor_directory(address: &str, before: &[String]) -> bool {
    before.iter().any(|old| old == address)
}
