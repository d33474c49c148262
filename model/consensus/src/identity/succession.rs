//! Fences the nodes of a cluster that `node recover` has replaced.
//!
//! The lost hosts may come back and form a quorum of the old cluster. Clients would then reach two
//! clusters under one list of addresses. So each node of the new cluster knows its *predecessors*,
//! and names them when it refuses a connection. An old node that gets this answer at the address of
//! one of its members is fenced.
//!
//! Nobody dials a recovered copy at another address, as in a disaster drill, so such a copy fences
//! nobody. For the same reason, the survivor's old disk is retired only by a recovered node that
//! takes over its address.

use super::{Fence, Identity, Standing, StoreNumber, View};
use serde::{Deserialize, Serialize};
use stateright::actor::Id;

/// How many predecessors a cluster remembers. A handshake carries them all.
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
    /// The disk ID of the survivor. It identifies a cluster that has no ID.
    pub store: StoreNumber,
}

/// The clusters that a cluster has replaced, the latest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Predecessors(Vec<Predecessor>);

impl Predecessors {
    /// The predecessors of a cluster that is recovered from `latest`, where `self` lists the
    /// predecessors of `latest`.
    pub fn after(&self, latest: Predecessor) -> Predecessors {
        Predecessors([latest].into_iter().chain(self.0.iter().copied()).take(PREDECESSORS_MAX).collect())
    }

    /// The disks from which the cluster has descended, the latest first.
    pub fn disks(&self) -> Vec<StoreNumber> {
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

/// Whether a recovered node that starts at `address` retires the disk from which it was recovered.
/// `before` lists the addresses at which that disk last ran.
pub fn retires_survivor(address: &str, before: &[String]) -> bool {
    before.iter().any(|old| old == address)
}

/// Whether the operator may admit new disks without a quorum, in a cluster at feature `level`. A
/// cluster with revisions may not: it would continue from the survivor's revision, and so assign
/// later revisions a second time.
pub fn may_accept_lost_writes(level: u32) -> bool {
    level < LEVEL_OF_REVISIONS
}
