//! Fences the nodes of a cluster that `node recover` has replaced.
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

/// How many of the clusters from which it was successively recovered a cluster remembers. A
/// handshake carries them all.
const PREDECESSORS_MAX: usize = 8;
/// The first feature level at which a cluster assigns revisions.
const LEVEL_OF_REVISIONS: u32 = 2;

/// A cluster from which another one was recovered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Predecessor {
    /// The cluster's ID; `None` at feature level 0.
    pub cluster: Option<u64>,
    /// The node from whose data the new cluster was recovered.
    pub survivor: Id,
    /// The disk ID of the node `survivor`. It identifies the old cluster if that had no cluster ID.
    pub store: StoreNumber,
}

/// The clusters that a cluster has replaced, the latest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Predecessors(Vec<Predecessor>);

impl Predecessors {
    /// Returns this list with `latest` added at the front, without the oldest entry if the list is
    /// full. `self` lists the predecessors of the cluster `latest`, so the result is the list for a
    /// cluster that is recovered from `latest`.
    pub fn with_latest(&self, latest: Predecessor) -> Predecessors {
        Predecessors([latest].into_iter().chain(self.0.iter().copied()).take(PREDECESSORS_MAX).collect())
    }

    /// Returns the ID of the disk from which each recovery took its data, the latest recovery
    /// first.
    pub fn survivor_disk_ids(&self) -> Vec<StoreNumber> {
        self.0.iter().map(|old| old.store).collect()
    }

    /// Whether the cluster has no predecessor.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adopts the predecessors that an admitted peer has reported, if this node knows none. Returns
    /// whether the list has changed, and so must be saved.
    pub fn adopt(&mut self, reported: &Predecessors) -> bool {
        let is_new = self.is_empty() && !reported.is_empty();
        if is_new {
            self.0 = reported.0.iter().copied().take(PREDECESSORS_MAX).collect();
        }
        is_new
    }
}

impl Identity {
    /// Handles a refusal by the node at `address`, which this node has dialed as member `dialed`.
    /// Fences this node if its own cluster is among the `predecessors` in the refusal.
    pub fn heed_successor(&mut self, (dialed, address): (Id, &str), predecessors: &Predecessors, view: &View) {
        let record = &self.record;
        let is_own = |old: &Predecessor| match old.cluster.zip(record.cluster) {
            Some((old, own)) => old == own,
            None => record.pins.get(&old.survivor).is_some_and(|pin| pin.holder.store() == Some(old.store)),
        };
        // The configuration file may still have an address that the member has left, and a disaster
        // drill may be using that address.
        let in_log = view.settings.as_ref().and_then(|settings| settings.registration(dialed));
        let is_current_address =
            in_log.is_none_or(|registration| registration.rpc.is_empty() || *registration.rpc == *address);
        let has_run = view.standing(dialed, false) == Standing::Member && record.pins.contains_key(&dialed);
        if has_run && is_current_address && predecessors.0.iter().any(is_own) {
            self.record.fence = record.fence.or(Some(Fence::Succeeded { witness: dialed }));
        }
    }
}

/// Whether a recovered node that starts at `address` retires the old data directory from which it
/// was recovered. It does if it takes over one of the addresses at which that directory last ran,
/// which are listed in `before`.
pub fn retires_survivor(address: &str, before: &[String]) -> bool {
    before.iter().any(|old| old == address)
}

/// Whether the operator may admit replacement disks without a quorum, which can lose acknowledged
/// writes, in a cluster at feature `level`. A cluster that assigns revisions does not allow that:
/// it would continue from the surviving node's revision, and so assign the revisions of lost writes
/// a second time.
pub fn may_accept_lost_writes(level: u32) -> bool {
    level < LEVEL_OF_REVISIONS
}
