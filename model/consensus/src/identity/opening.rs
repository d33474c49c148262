//! Classifies a data directory without `identity.json`. Such a directory is new, or an earlier
//! release created it.

use super::{History, Origin, Record, Runs, StoreNumber};
use crate::machine::StateMachine;
use crate::replica::durable::Durable;

/// What a node finds in its data directory when it opens it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Opened {
    history: History,
    /// Whether the disk holds nothing but the bootstrap marker, the placeholder vote with which the
    /// disks of a new cluster are created: see [`crate::replica::bootstrap`].
    has_bootstrap_marker: bool,
    joins: bool,
}

impl Opened {
    /// Classifies a data directory by its durable state `stored`. If `stored` has a decided slot,
    /// its other fields are ignored. `joins` says whether the node was told to join a cluster.
    pub fn of<S: StateMachine>(stored: &Durable<S>, joins: bool) -> Opened {
        let history = History::of_stored(stored);
        Opened { history, has_bootstrap_marker: history == History::Empty && !stored.accepted.is_empty(), joins }
    }

    /// Returns [`History::Voted`] if the disk holds a vote or a decision, and [`History::Empty`] if
    /// it counts as empty.
    pub fn history(self) -> History {
        self.history
    }
}

impl Record {
    /// Resets this identity record so that it describes the disk whose ID is `store`. Does nothing
    /// if the record already belongs to that disk.
    ///
    /// The recorded disk IDs of the peers are kept, because a record from an earlier release holds
    /// only those. `now` is the current time by the node's clock; the caller must not pass 0.
    pub fn adopt(&mut self, store: StoreNumber, opened: Opened, now: u64) {
        if self.store == store {
            return;
        }
        let is_empty = opened.history == History::Empty;
        if is_empty {
            // An empty disk has accepted no peer, whatever files were left beside it.
            self.peer_disk_ids.values_mut().for_each(|pin| pin.runs = Runs::default());
        }
        let origin = if is_empty && !opened.joins { Origin::Implicit } else { Origin::Existing };
        *self = Record {
            peer_disk_ids: std::mem::take(&mut self.peer_disk_ids),
            // The log on this disk may still name an older disk as this node's: the one that this
            // disk replaced, or was recovered from. This flag keeps the node from being barred from
            // voting because of that mismatch.
            is_admitted_by_release: !is_empty,
            ..Record::new(store, origin, opened.has_bootstrap_marker, if is_empty { now } else { 0 })
        };
    }
}
