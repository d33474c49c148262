//! Ends a cluster that `node recover` has replaced.
//!
//! The hosts that were given up may come back, and be a quorum of the old cluster. Clients would
//! then reach two clusters under one list of addresses. So each node of the new cluster knows its
//! *predecessors*, and names them when it refuses a caller. An old node that gets this answer at
//! the address of one of its members is fenced.
//!
//! A recovered copy at another address, as in a drill, is dialed by nobody, and fences nobody. For
//! the same reason the survivor's old disk is retired only by a successor that takes its address.

use super::{Fence, Identity, Standing, StoreNumber, View};
use serde::{Deserialize, Serialize};
use stateright::actor::Id;

/// How many predecessors a cluster remembers. A handshake carries them all.
const PREDECESSORS_MAX: usize = 8;
/// The feature level from which a cluster gives out revisions.
const LEVEL_OF_REVISIONS: u32 = 2;

/// A cluster from which another one was recovered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Predecessor {
    /// Its ID; `None` at feature level 0.
    pub cluster: Option<u64>,
    /// The node whose data was taken.
    pub survivor: Id,
    /// The disk of that node. It identifies a cluster without an ID.
    pub store: StoreNumber,
}

/// The clusters that a cluster has replaced, the latest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Predecessors(Vec<Predecessor>);

impl Predecessors {
    /// The predecessors of a cluster that is recovered from `latest`, which had these.
    pub fn after(&self, latest: Predecessor) -> Predecessors {
        Predecessors([latest].into_iter().chain(self.0.iter().copied()).take(PREDECESSORS_MAX).collect())
    }

    /// The disks from which the cluster has descended, the latest first.
    pub fn disks(&self) -> Vec<StoreNumber> {
        self.0.iter().map(|old| old.store).collect()
    }

    /// Whether the cluster has replaced none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes over what an admitted peer has `told`. Returns whether the node must save that.
    pub fn adopt(&mut self, told: &Predecessors) -> bool {
        let is_new = self.is_empty() && !told.is_empty();
        if is_new {
            self.0 = told.0.iter().copied().take(PREDECESSORS_MAX).collect();
        }
        is_new
    }
}

impl Identity {
    /// This node has dialed node `dialed` at `address`, and was refused by a node with these
    /// `predecessors`.
    pub fn heed_successor(&mut self, (dialed, address): (Id, &str), predecessors: &Predecessors, view: &View) {
        let record = &self.record;
        let is_own = |old: &Predecessor| match old.cluster.zip(record.cluster) {
            Some((old, own)) => old == own,
            None => record.pins.get(&old.survivor).is_some_and(|pin| pin.holder.store() == Some(old.store)),
        };
        // A file may keep the address from which a member has moved away, and a drill may use it.
        let in_log = view.settings.as_ref().and_then(|settings| settings.registration(dialed));
        let is_present = in_log.is_none_or(|known| known.rpc.is_empty() || *known.rpc == *address);
        let has_run = view.standing(dialed, false) == Standing::Member && record.pins.contains_key(&dialed);
        if has_run && is_present && predecessors.0.iter().any(is_own) {
            self.record.fence = record.fence.or(Some(Fence::Succeeded { witness: dialed }));
        }
    }
}

/// Whether a recovered node that starts at `address` ends the use of the disk from which it was
/// made. That disk had last run at one of the addresses `before`.
pub fn retires_survivor(address: &str, before: &[String]) -> bool {
    before.iter().any(|old| old == address)
}

/// Whether the operator may admit new disks without a quorum, in a cluster at feature `level`. The
/// cluster would go on from the survivor's revision, and so give later ones out a second time.
pub fn may_accept_lost_writes(level: u32) -> bool {
    level < LEVEL_OF_REVISIONS
}
