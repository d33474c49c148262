//! Classifies a data directory without `identity.json`: a new one, or one of an earlier release.

use super::{History, Origin, Record, StoreNumber};
use crate::machine::StateMachine;
use crate::replica::durable::Durable;

/// What a node finds when it opens its disk.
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
    /// pins, which are all that earlier releases saved. `now` is the time, by any clock, and is not
    /// 0.
    pub fn adopt(&mut self, store: StoreNumber, opened: Opened, now: u64) {
        if self.store == store {
            return;
        }
        let is_blank = opened.history == History::Blank;
        let origin = if is_blank && !opened.joins { Origin::Implicit } else { Origin::Existing };
        *self = Record {
            pins: std::mem::take(&mut self.pins),
            // Its log may still register the disk that it replaced or was recovered from, which
            // must not fence it.
            is_admitted_by_release: !is_blank,
            ..Record::new(store, origin, opened.is_marked, if is_blank { now } else { 0 })
        };
    }
}
