//! Classifies a data directory without `identity.json`. Such a directory is new, or an earlier
//! release created it.

use super::{History, Origin, Record, StoreNumber};
use crate::machine::StateMachine;
use crate::replica::durable::Durable;

/// What a node finds in its data directory when it opens it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Opened {
    history: History,
    /// Whether the disk has only the bootstrap marker: see [`crate::replica::founding`].
    is_marked: bool,
    joins: bool,
}

impl Opened {
    /// Classifies a disk that holds `stored`. If a slot is decided, the other fields of `stored`
    /// are ignored. `joins` says whether the node was told to join a cluster.
    pub fn of<S: StateMachine>(stored: &Durable<S>, joins: bool) -> Opened {
        let history = History::of_stored(stored);
        Opened { history, is_marked: history == History::Blank && !stored.accepted.is_empty(), joins }
    }

    /// What the disk has done in a cluster so far.
    pub fn history(self) -> History {
        self.history
    }
}

impl Record {
    /// Resets the record for the disk `store`, unless it already belongs to that disk. Keeps the
    /// peers' disk IDs, which are all that earlier releases saved. `now` is the time by any clock,
    /// and must not be 0.
    pub fn adopt(&mut self, store: StoreNumber, opened: Opened, now: u64) {
        if self.store == store {
            return;
        }
        let is_empty = opened.history == History::Blank;
        let origin = if is_empty && !opened.joins { Origin::Implicit } else { Origin::Existing };
        *self = Record {
            pins: std::mem::take(&mut self.pins),
            // The disk's log may still register the disk that it replaced or was recovered from.
            // That registration must not fence this disk.
            is_admitted_by_release: !is_empty,
            ..Record::new(store, origin, opened.is_marked, if is_empty { now } else { 0 })
        };
    }
}
